//! The subset of the protobuf wire format that dag-pb and UnixFS need.

/// An error from decoding a dag-pb node or UnixFS message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PbError {
    /// The data ends inside a field.
    #[error("cut short")]
    Truncated,
    /// A varint is not minimally encoded or does not fit in 64 bits.
    #[error("number is not minimal or above 64 bits")]
    Varint,
    /// A field has a wire type that its message does not allow.
    #[error("wrong wire type of field {field}")]
    WireType {
        /// The field number.
        field: u64,
    },
    /// The message has no such field.
    #[error("unknown field {field}")]
    Unknown {
        /// The field number.
        field: u64,
    },
    /// A field is repeated or in the wrong order.
    #[error("field {field} repeated or out of order")]
    Order {
        /// The field number.
        field: u64,
    },
    /// A link has no valid CID.
    #[error("link without a valid CID")]
    Hash,
    /// The type of a UnixFS node is missing or unknown.
    #[error("missing or unknown type")]
    Kind,
    /// The sizes of a file node do not add up.
    #[error("sizes do not add up")]
    Size,
    /// A directory uses unsupported sharding parameters.
    #[error("sharding other than murmur3-x64-64 with a fanout of 8 to 1024")]
    Sharding,
    /// The links of a shard do not match its bitfield.
    #[error("links of a shard out of place")]
    Shard,
    /// A link of a file node has a name.
    #[error("part of a file has a name")]
    Named,
}

/// The value of a protobuf field.
pub(crate) enum FieldValue<'a> {
    Number(u64),
    Bytes(&'a [u8]),
    Fixed32(u32),
    /// A fixed-width 64-bit number. No known field uses this type, so the number is not parsed.
    Fixed64,
}

/// A reader for the fields of a protobuf message.
pub(crate) struct FieldReader<'a>(&'a [u8]);

impl<'a> FieldReader<'a> {
    pub(crate) const fn new(message: &'a [u8]) -> Self {
        Self(message)
    }

    /// Returns the bytes that have not been read.
    pub(crate) const fn rest(&self) -> &'a [u8] {
        self.0
    }

    /// Returns the field number and value of the next field; `None` at the end of the message.
    pub(crate) fn next(&mut self) -> Result<Option<(u64, FieldValue<'a>)>, PbError> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let tag = self.read_varint()?;
        let value = match tag & 7 {
            0 => FieldValue::Number(self.read_varint()?),
            1 => self.read_bytes(8).map(|_| FieldValue::Fixed64)?,
            2 => {
                let len = usize::try_from(self.read_varint()?).map_err(|_| PbError::Truncated)?;
                FieldValue::Bytes(self.read_bytes(len)?)
            }
            5 => {
                let bytes = self.read_bytes(4)?.try_into().map_err(|_| PbError::Truncated)?;
                FieldValue::Fixed32(u32::from_le_bytes(bytes))
            }
            _ => return Err(PbError::WireType { field: tag >> 3 }),
        };
        Ok(Some((tag >> 3, value)))
    }

    /// Reads a varint.
    fn read_varint(&mut self) -> Result<u64, PbError> {
        let (value, rest) = split_varint(self.0)?;
        self.0 = rest;
        Ok(value)
    }

    /// Reads `len` bytes.
    fn read_bytes(&mut self, len: usize) -> Result<&'a [u8], PbError> {
        let (bytes, rest) = self.0.split_at_checked(len).ok_or(PbError::Truncated)?;
        self.0 = rest;
        Ok(bytes)
    }
}

/// Decodes a minimally encoded varint of up to 64 bits, and returns it with the remaining bytes.
pub(crate) fn split_varint(bytes: &[u8]) -> Result<(u64, &[u8]), PbError> {
    let (value, rest) = unsigned_varint::decode::u64(bytes).map_err(|error| match error {
        unsigned_varint::decode::Error::Insufficient => PbError::Truncated,
        _ => PbError::Varint,
    })?;
    let used = bytes.len() - rest.len();
    // The tenth byte contains only bit 63; the decoder ignores higher bits.
    if used == 10 && bytes[9] > 1 {
        return Err(PbError::Varint);
    }
    Ok((value, rest))
}

/// Appends a varint.
pub(crate) fn put_varint(out: &mut Vec<u8>, value: u64) {
    out.extend_from_slice(unsigned_varint::encode::u64(value, &mut unsigned_varint::encode::u64_buffer()));
}

/// Appends a field with a varint.
pub(crate) fn put_varint_field(out: &mut Vec<u8>, field: u64, value: u64) {
    put_varint(out, field << 3);
    put_varint(out, value);
}

/// Appends a field with a byte string.
pub(crate) fn put_bytes_field(out: &mut Vec<u8>, field: u64, bytes: &[u8]) {
    put_varint(out, field << 3 | 2);
    put_varint(out, pop_units::ByteCount::of(bytes).get());
    out.extend_from_slice(bytes);
}

/// Appends a field with a 32-bit number.
pub(crate) fn put_fixed32_field(out: &mut Vec<u8>, field: u64, value: u32) {
    put_varint(out, field << 3 | 5);
    out.extend_from_slice(&value.to_le_bytes());
}
