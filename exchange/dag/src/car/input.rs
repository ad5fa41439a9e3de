//! A buffered reader that tracks its position.

use std::io::{self, BufRead, BufReader, Read, Seek};

use pop_units::ByteCount;

use super::CarError;

/// The size of the read buffer. Larger reads bypass it.
pub(super) const BUFFER: usize = 64 << 10;

/// The buffered input of a CAR reader, with its offset.
#[derive(Debug)]
pub(super) struct CarInput<R> {
    input: BufReader<R>,
    pub(super) offset: u64,
}

impl<R: Read> CarInput<R> {
    pub(super) fn new(input: R) -> Self {
        Self { input: BufReader::with_capacity(BUFFER, input), offset: 0 }
    }

    /// Reads a varint; `None` at the end of the input.
    pub(super) fn read_varint(&mut self) -> Result<Option<u64>, CarError> {
        let offset = self.offset;
        let mut bytes = [0; 10];
        for at in 0..bytes.len() {
            let Some(byte) = self.read_byte()? else {
                return if at == 0 { Ok(None) } else { Err(CarError::Truncated { offset: self.offset }) };
            };
            bytes[at] = byte;
            if byte & 0x80 == 0 {
                let decoded = crate::codec::proto::split_varint(&bytes[..=at]);
                return decoded.map(|(value, _)| Some(value)).map_err(|_| CarError::Varint { offset });
            }
        }
        Err(CarError::Varint { offset })
    }

    /// Reads one byte; `None` at the end of the input.
    fn read_byte(&mut self) -> Result<Option<u8>, CarError> {
        let byte = self.fill_buffer()?.first().copied();
        if byte.is_some() {
            self.consume(1);
        }
        Ok(byte)
    }

    /// Reads exactly `len` bytes. Callers must limit `len`, because the memory is allocated up front.
    pub(super) fn read_exact(&mut self, len: u64) -> Result<Vec<u8>, CarError> {
        let mut bytes = Vec::with_capacity(ByteCount::new(len).as_usize());
        let whole = self.read_to(len, &mut bytes)?;
        if whole { Ok(bytes) } else { Err(CarError::Truncated { offset: self.offset }) }
    }

    /// Reads `len` bytes and appends them to `bytes`; returns false if the input ends early.
    pub(super) fn read_to(&mut self, len: u64, bytes: &mut Vec<u8>) -> Result<bool, CarError> {
        let before = ByteCount::of(bytes).get();
        let read = self.input.by_ref().take(len).read_to_end(bytes);
        let read = read.map(|_| ByteCount::of(bytes).get() - before);
        let read = read.map_err(|source| CarError::Read { offset: self.offset, source })?;
        self.offset = self.offset.saturating_add(read);
        Ok(read == len)
    }

    /// Reads and discards `len` bytes.
    pub(super) fn skip(&mut self, len: u64) -> Result<(), CarError> {
        let mut left = len;
        while left > 0 {
            let available = ByteCount::of(self.fill_buffer()?).get().min(left);
            if available == 0 {
                return Err(CarError::Truncated { offset: self.offset });
            }
            self.consume(ByteCount::new(available).as_usize());
            left -= available;
        }
        Ok(())
    }

    /// Returns the buffered bytes, reading more if the buffer is empty. Returns an empty slice at the end of the input.
    pub(super) fn fill_buffer(&mut self) -> Result<&[u8], CarError> {
        let offset = self.offset;
        // The borrow checker does not allow returning the result of `fill_buf` from inside the loop.
        while let Err(source) = self.input.fill_buf() {
            if source.kind() != io::ErrorKind::Interrupted {
                return Err(CarError::Read { offset, source });
            }
        }
        Ok(self.input.buffer())
    }

    /// Consumes `len` buffered bytes.
    pub(super) fn consume(&mut self, len: usize) {
        self.input.consume(len);
        self.offset = self.offset.saturating_add(u64::try_from(len).unwrap_or(u64::MAX));
    }
}

impl<R: Seek> CarInput<R> {
    /// Skips `len` bytes without reading them, also beyond the end of the input.
    pub(super) fn seek_forward(&mut self, len: u64) -> Result<(), CarError> {
        let moved = self.input.seek_relative(i64::try_from(len).unwrap_or(i64::MAX));
        moved.map_err(|source| CarError::Read { offset: self.offset, source })?;
        self.offset = self.offset.saturating_add(len);
        Ok(())
    }
}
