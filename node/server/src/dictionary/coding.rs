//! The content coding `dcb`, and the codings in which files are stored. All functions block the thread.

use std::io::Read;

use brotli::enc::{BrotliEncoderParams, StandardAlloc};
use brotli::{IoReaderWrapper, IoWriterWrapper};
use pop_dag::hash::sha256;

use super::SIZES;
use crate::compression::Encoding;

/// The first bytes of a body, which the hash of its dictionary follows.
const MAGIC: [u8; 4] = [0xff, 0x44, 0x43, 0x42];
const BUFFER: usize = 64 << 10;
/// The bytes of a window that no distance reaches.
const WINDOW_GAP: usize = 16;

/// Returns the body that turns `old` into `new`, unless it does not decode to that. Chromium would cache a wrong result, because
/// brotli has no checksum.
pub(super) fn difference(old: &[u8], new: &[u8], quality: i32) -> Option<Vec<u8>> {
    // Only in a window that holds both do the distances equal those of a browser.
    let window = (old.len() + new.len() + WINDOW_GAP).next_power_of_two().ilog2().max(10);
    let lgwin = i32::try_from(window).ok().filter(|window| *window <= 24)?;
    let parameters = BrotliEncoderParams { quality, lgwin, size_hint: new.len(), ..Default::default() };
    let mut stream = Vec::new();
    brotli::BrotliCompressCustomIoCustomDict(
        &mut IoReaderWrapper(&mut &*new),
        &mut IoWriterWrapper(&mut stream),
        &mut vec![0; BUFFER],
        &mut vec![0; BUFFER],
        &parameters,
        StandardAlloc::default(),
        &mut |_, _, _, _| {},
        old,
        std::io::ErrorKind::UnexpectedEof.into(),
    )
    .ok()?;
    let decoded =
        read_file(brotli::Decompressor::new_with_custom_dict(&stream[..], BUFFER, old.to_vec().into()))?;
    (decoded == new).then(|| [&MAGIC[..], &sha256(old), &stream].concat())
}

/// Returns the plain bytes of a file, unless it is invalid or too large.
pub(super) fn decode(encoding: Encoding, data: &[u8]) -> Option<Vec<u8>> {
    read_file(encoding.decoder(data))
}

fn read_file(reader: impl Read) -> Option<Vec<u8>> {
    let mut plain = Vec::new();
    let size = reader.take(SIZES.end() + 1).read_to_end(&mut plain).ok()?;
    (u64::try_from(size).ok()? <= *SIZES.end()).then_some(plain)
}
