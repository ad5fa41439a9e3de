//! The part of the Octet Encoding Rules (ITU-T X.696) that Interledger uses, as described in IL-RFC-30.
//!
//! Each method takes the name of the field that it reads, for the error.

use crate::field_error::{FieldError, Problem};

/// The largest length that is encoded in one byte.
const MAX_SHORT_LENGTH: usize = 127;
/// The bit of the first byte that distinguishes a length of a length from a length.
const LONG_FORM: u8 = 0x80;

/// A reader for the fields of an encoded packet (OER, ITU-T X.696). It borrows from the packet and never allocates.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Creates a reader at the start of `bytes`.
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// Returns the bytes that have not been read.
    pub const fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Reads `length` bytes.
    ///
    /// # Errors
    /// Fewer bytes are left.
    pub fn bytes(&mut self, field: &'static str, length: usize) -> Result<&'a [u8], FieldError> {
        let (bytes, rest) = self.rest.split_at_checked(length).ok_or(Problem::Truncated.in_field(field))?;
        self.rest = rest;
        Ok(bytes)
    }

    /// Reads an octet string with the fixed length `N`.
    ///
    /// # Errors
    /// Fewer bytes are left.
    pub fn array<const N: usize>(&mut self, field: &'static str) -> Result<[u8; N], FieldError> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or(Problem::Truncated.in_field(field))?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// Reads an 8-bit integer.
    ///
    /// # Errors
    /// No bytes are left.
    pub fn u8(&mut self, field: &'static str) -> Result<u8, FieldError> {
        self.array(field).map(u8::from_be_bytes)
    }

    /// Reads a 16-bit integer.
    ///
    /// # Errors
    /// Fewer bytes are left.
    pub fn u16(&mut self, field: &'static str) -> Result<u16, FieldError> {
        self.array(field).map(u16::from_be_bytes)
    }

    /// Reads a 32-bit integer.
    ///
    /// # Errors
    /// Fewer bytes are left.
    pub fn u32(&mut self, field: &'static str) -> Result<u32, FieldError> {
        self.array(field).map(u32::from_be_bytes)
    }

    /// Reads a 64-bit integer.
    ///
    /// # Errors
    /// Fewer bytes are left.
    pub fn u64(&mut self, field: &'static str) -> Result<u64, FieldError> {
        self.array(field).map(u64::from_be_bytes)
    }

    /// Reads an octet string with a length prefix.
    ///
    /// # Errors
    /// The length is not in canonical form, or fewer bytes are left.
    pub fn octets(&mut self, field: &'static str) -> Result<&'a [u8], FieldError> {
        let length = self.length(field)?;
        self.bytes(field, length)
    }

    /// Reads an octet string with a length prefix and at most `maximum` bytes.
    ///
    /// # Errors
    /// As for [`octets`](Self::octets), or it is longer.
    pub fn octets_up_to(&mut self, field: &'static str, maximum: usize) -> Result<&'a [u8], FieldError> {
        let octets = self.octets(field)?;
        if octets.len() > maximum {
            return Err(Problem::TooLong { maximum }.in_field(field));
        }
        Ok(octets)
    }

    /// Reads ASCII text with a length prefix.
    ///
    /// # Errors
    /// As for [`octets`](Self::octets), or it contains other characters.
    pub fn ascii(&mut self, field: &'static str) -> Result<&'a str, FieldError> {
        let text = std::str::from_utf8(self.octets(field)?).ok().filter(|text| text.is_ascii());
        text.ok_or(Problem::Ascii.in_field(field))
    }

    /// Reads UTF-8 text with a length prefix.
    ///
    /// # Errors
    /// As for [`octets`](Self::octets), or it is not UTF-8.
    pub fn utf8(&mut self, field: &'static str) -> Result<&'a str, FieldError> {
        std::str::from_utf8(self.octets(field)?).map_err(|_| Problem::Utf8.in_field(field))
    }

    /// Reads an integer with a length prefix.
    ///
    /// # Errors
    /// It is not in canonical form, or larger than 64 bits.
    pub fn integer(&mut self, field: &'static str) -> Result<u64, FieldError> {
        self.big_integer(field)?.ok_or(Problem::TooLarge.in_field(field))
    }

    /// Reads an integer with a length prefix. Returns the maximum for integers larger than 64 bits.
    ///
    /// # Errors
    /// It is not in canonical form.
    pub fn saturating_integer(&mut self, field: &'static str) -> Result<u64, FieldError> {
        Ok(self.big_integer(field)?.unwrap_or(u64::MAX))
    }

    /// Reads an integer with a length prefix. Returns `None` if it is larger than 64 bits.
    fn big_integer(&mut self, field: &'static str) -> Result<Option<u64>, FieldError> {
        match self.octets(field)? {
            [] | [0, _, ..] => Err(Problem::Integer.in_field(field)),
            digits => Ok(integer(digits)),
        }
    }

    /// Reads a length prefix.
    fn length(&mut self, field: &'static str) -> Result<usize, FieldError> {
        let first = self.u8(field)?;
        if first & LONG_FORM == 0 {
            return Ok(usize::from(first));
        }
        let digits = self.bytes(field, usize::from(first & !LONG_FORM))?;
        // A length that does not fit is also longer than the packet.
        let length = integer(digits).and_then(|length| usize::try_from(length).ok()).unwrap_or(usize::MAX);
        if digits.first().is_none_or(|digit| *digit == 0) || length <= MAX_SHORT_LENGTH {
            return Err(Problem::Length.in_field(field));
        }
        Ok(length)
    }
}

/// Returns the value of a big-endian integer, or `None` if it has more than eight bytes.
fn integer(digits: &[u8]) -> Option<u64> {
    let mut bytes = [0; 8];
    let start = bytes.len().checked_sub(digits.len())?;
    bytes.get_mut(start..)?.copy_from_slice(digits);
    Some(u64::from_be_bytes(bytes))
}

/// A writer for the fields of a packet (OER, ITU-T X.696).
#[derive(Clone, Debug, Default)]
pub struct Writer {
    bytes: Vec<u8>,
}

impl Writer {
    /// Creates an empty writer.
    pub const fn new() -> Self {
        Self { bytes: Vec::new() }
    }

    /// Creates an empty writer with space for `capacity` bytes.
    pub fn with_capacity(capacity: usize) -> Self {
        Self { bytes: Vec::with_capacity(capacity) }
    }

    /// Returns the encoded fields.
    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// Writes bytes without a length prefix. Integers of a fixed size are written as `to_be_bytes()`.
    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.bytes.extend_from_slice(bytes);
        self
    }

    /// Writes a length prefix and the bytes.
    pub fn octets(&mut self, octets: &[u8]) -> &mut Self {
        self.length(octets.len()).bytes(octets)
    }

    /// Writes an integer with a length prefix.
    pub fn integer(&mut self, value: u64) -> &mut Self {
        self.octets(without_leading_zeros(&value.to_be_bytes()))
    }

    /// Writes the number of elements of a list.
    pub fn count(&mut self, count: usize) -> &mut Self {
        self.octets(without_leading_zeros(&count.to_be_bytes()))
    }

    /// Writes a length prefix.
    pub fn length(&mut self, length: usize) -> &mut Self {
        let length = length.to_be_bytes();
        match without_leading_zeros(&length) {
            [short] if *short & LONG_FORM == 0 => self.bytes(&[*short]),
            long => {
                let [length_of_length, ..] = long.len().to_le_bytes();
                self.bytes(&[LONG_FORM | length_of_length]).bytes(long)
            }
        }
    }
}

/// Returns the number of bytes of an octet string with `length` bytes and its length prefix.
pub(crate) fn octets_size(length: usize) -> usize {
    let digits =
        if length <= MAX_SHORT_LENGTH { 0 } else { without_leading_zeros(&length.to_be_bytes()).len() };
    1 + digits + length
}

/// Returns the digits of a big-endian integer without leading zeros; for zero, one digit.
fn without_leading_zeros(digits: &[u8]) -> &[u8] {
    let last = digits.len().saturating_sub(1);
    let start = digits.iter().take(last).take_while(|digit| **digit == 0).count();
    digits.get(start..).unwrap_or_default()
}

#[cfg(test)]
mod tests;
