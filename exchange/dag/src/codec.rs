//! Codecs: extract the links of blocks, and convert blocks to and from values.
//!
//! [`links`] is for walks: it allocates no values, and accepts old, non-canonical data where that cannot hide a link.
//! [`decode`] and [`encode`] convert whole values. Decoded dag-cbor, dag-json and raw blocks re-encode to the same
//! bytes, and so do dag-pb nodes whose links come before their data, as is usual.

pub mod cbor;
pub mod json;
pub mod pb;
pub(crate) mod proto;
pub(crate) mod unixfs;
mod value;

pub use self::value::{DuplicateKey, EncodeError, Map, Value};

use crate::Cid;

/// The maximum nesting depth inside one block, because the parsers are recursive. Filecoin and IPLD schemas need fewer
/// than ten levels.
const MAX_NESTING: u32 = 128;

/// An IPLD codec that this crate can decode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Codec {
    /// Raw bytes without links.
    Raw,
    /// The protobuf format that UnixFS uses.
    DagPb,
    /// CBOR with links.
    DagCbor,
    /// JSON with links.
    DagJson,
}

impl Codec {
    /// Returns the multicodec code.
    pub const fn code(self) -> u64 {
        match self {
            Self::Raw => 0x55,
            Self::DagPb => 0x70,
            Self::DagCbor => 0x71,
            Self::DagJson => 0x0129,
        }
    }

    /// Returns the codec with this multicodec code; `None` if this crate cannot decode it.
    pub const fn from_code(code: u64) -> Option<Self> {
        match code {
            0x55 => Some(Self::Raw),
            0x70 => Some(Self::DagPb),
            0x71 => Some(Self::DagCbor),
            0x0129 => Some(Self::DagJson),
            _ => None,
        }
    }
}

/// The multicodec code of plain CBOR, which has no links.
pub(crate) const PLAIN_CBOR: u64 = 0x51;
/// The multicodec code of plain JSON, which has no links.
pub(crate) const PLAIN_JSON: u64 = 0x0200;

/// Returns true if blocks with this multicodec code never have links.
pub(crate) const fn has_no_links(code: u64) -> bool {
    code == Codec::Raw.code() || code == PLAIN_CBOR || code == PLAIN_JSON
}

/// The multicodec codes of Filecoin's unsealed and sealed commitments. CIDs with these codecs identify sectors, not
/// blocks.
const COMMITMENTS: [u64; 2] = [0xf101, 0xf102];

/// An error from decoding an IPLD block.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CodecError {
    /// The codec is not supported.
    #[error("unsupported codec 0x{0:x}")]
    Unsupported(u64),
    /// The data is not a dag-pb node.
    #[error("invalid dag-pb node: {0}")]
    Pb(pb::PbError),
    /// The data is not a UnixFS message.
    #[error("invalid UnixFS node: {0}")]
    UnixFs(pb::PbError),
    /// The data is not a valid dag-cbor value.
    #[error("invalid dag-cbor value: {0}")]
    Cbor(cbor::CborError),
    /// The data is not a valid dag-json value.
    #[error("invalid dag-json value: {0}")]
    Json(json::JsonError),
}

impl From<cbor::CborError> for CodecError {
    fn from(error: cbor::CborError) -> Self {
        Self::Cbor(error)
    }
}

/// The result of resolving a path inside one block: a value, a link, or nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResolvedValue {
    /// The first `used` segments lead to a link.
    Link {
        /// The target of the link.
        cid: Cid,
        /// The number of path segments up to the link.
        used: usize,
    },
    /// The path ends at a value inside this block.
    Inside,
    /// The segment with this index does not exist.
    NotFound(usize),
    /// The value in which the segment with this index is looked up is neither a map nor a list.
    NoMembers(usize),
}

/// Returns the links of a block in the order in which they appear, including duplicates.
///
/// Links to Filecoin sectors are omitted, as in Lotus: no blocks exist for them, and a DAG is complete without them.
///
/// # Errors
/// The codec is not supported, or the data is invalid.
pub fn links(cid: &Cid, data: &[u8]) -> Result<Vec<Cid>, CodecError> {
    let mut links = match Codec::from_code(cid.codec()) {
        Some(Codec::Raw) => Vec::new(),
        Some(Codec::DagPb) => {
            let node = pb::Node::decode(data).map_err(CodecError::Pb)?;
            node.links.iter().map(|link| link.cid).collect()
        }
        Some(Codec::DagCbor) => cbor::links(data)?,
        Some(Codec::DagJson) => json::links(data).map_err(CodecError::Json)?,
        None if has_no_links(cid.codec()) => Vec::new(),
        None => return Err(CodecError::Unsupported(cid.codec())),
    };
    links.retain(|link| !COMMITMENTS.contains(&link.codec()));
    Ok(links)
}

/// Decodes a block in canonical form. In dag-pb, the data may also come before the links. A raw block is returned as
/// [`Value::Bytes`].
///
/// # Errors
/// The data is invalid or not canonical.
pub fn decode(codec: Codec, data: &[u8]) -> Result<Value, CodecError> {
    match codec {
        Codec::Raw => Ok(Value::Bytes(data.into())),
        Codec::DagPb => pb::decode(data).map_err(CodecError::Pb),
        Codec::DagCbor => Ok(cbor::decode(data)?),
        Codec::DagJson => json::decode(data).map_err(CodecError::Json),
    }
}

/// Encodes a value in the canonical form of the codec.
///
/// # Errors
/// The codec cannot represent the value.
pub fn encode(codec: Codec, value: &Value) -> Result<Vec<u8>, EncodeError> {
    match (codec, value) {
        (Codec::Raw, Value::Bytes(bytes)) => Ok(bytes.to_vec()),
        (Codec::Raw, _) => Err(EncodeError::Shape("a raw block is bytes")),
        (Codec::DagPb, value) => pb::encode(value),
        (Codec::DagCbor, value) => cbor::encode(value),
        (Codec::DagJson, value) => json::encode(value),
    }
}

/// Converts a length to the integer type that the encoders use.
fn to_u64(len: usize) -> u64 {
    u64::try_from(len).unwrap_or(u64::MAX)
}

/// Parses `bytes` as exactly one CID in canonical form; `None` if it is invalid.
pub(crate) fn parse_cid(bytes: &[u8]) -> Option<Cid> {
    let mut rest = bytes;
    let cid = Cid::read_bytes(&mut rest).ok()?;
    (rest.is_empty() && cid.encoded_len() == bytes.len()).then_some(cid)
}

#[cfg(test)]
mod tests;
