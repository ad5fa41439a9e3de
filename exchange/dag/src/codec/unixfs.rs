//! The format of UnixFS blocks: the message inside a dag-pb node, and the kinds of directories.

pub(crate) mod cbor_directory;
pub(crate) mod murmur3;
pub(crate) mod shard;

use pop_units::ByteCount;

use super::proto::{
    FieldReader, FieldValue, PbError, put_bytes_field, put_fixed32_field, put_varint_field, split_varint,
};
use crate::Cid;

/// The bits of a mode that UnixFS stores: permissions, setuid, setgid and sticky.
const STORED: u32 = 0o7777;

/// An entry of a UnixFS directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The name.
    pub name: String,
    /// The root of the entry.
    pub cid: Cid,
    /// The cumulative size of the entry's DAG (`Tsize`).
    pub tsize: ByteCount,
}

/// The type of a UnixFS node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum UnixFsKind {
    /// A leaf of a file, as written by the oldest implementations and in the trickle layout.
    Raw,
    /// A directory in one block.
    Directory,
    /// A file or a part of one.
    File,
    /// Metadata of a file. Not used in practice.
    Metadata,
    /// A symlink.
    Symlink,
    /// A part of a sharded directory.
    HamtShard,
}

impl UnixFsKind {
    /// Returns the value of the UnixFS `Type` field.
    const fn to_number(self) -> u64 {
        match self {
            Self::Raw => 0,
            Self::Directory => 1,
            Self::File => 2,
            Self::Metadata => 3,
            Self::Symlink => 4,
            Self::HamtShard => 5,
        }
    }

    /// Returns the kind for a value of the UnixFS `Type` field; `None` if it is unknown.
    const fn from_number(number: u64) -> Option<Self> {
        match number {
            0 => Some(Self::Raw),
            1 => Some(Self::Directory),
            2 => Some(Self::File),
            3 => Some(Self::Metadata),
            4 => Some(Self::Symlink),
            5 => Some(Self::HamtShard),
            _ => None,
        }
    }
}

/// The optional attributes of a UnixFS file, directory or symlink.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    /// The lower twelve bits of a POSIX mode. Never zero, because other implementations write zero for a missing mode.
    pub mode: Option<u32>,
    /// The time of the last modification.
    pub mtime: Option<Mtime>,
}

/// The modification time of a file or directory, as UnixFS stores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mtime {
    /// Seconds since the Unix epoch; negative for earlier times.
    pub seconds: i64,
    /// Nanoseconds after `seconds`, less than 1,000,000,000.
    pub nanos: u32,
}

impl Attributes {
    /// No attributes, as required by all profiles.
    pub const NONE: Self = Self { mode: None, mtime: None };

    /// Returns the bits of `mode` to store; `None` if they are all zero.
    pub(crate) fn mode_to_store(mode: u64) -> Option<u32> {
        u32::try_from(mode & u64::from(STORED)).ok().filter(|mode| *mode != 0)
    }
}

impl Mtime {
    /// Decodes a UnixFS `UnixTime` message; `None` if it is invalid.
    pub(crate) fn decode(message: &[u8]) -> Option<Self> {
        let (mut seconds, mut nanos) = (None, 0);
        let mut fields = FieldReader::new(message);
        while let Some((field, value)) = fields.next().ok()? {
            match (field, value) {
                // The wire format is an int64 in two's complement.
                (1, FieldValue::Number(number)) => seconds = Some(i64::from_ne_bytes(number.to_ne_bytes())),
                (2, FieldValue::Fixed32(number)) => nanos = number,
                (_, _) => {}
            }
        }
        (nanos < 1_000_000_000).then_some(Self { seconds: seconds?, nanos })
    }

    /// Encodes the time as a UnixFS `UnixTime` message.
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut out = Vec::new();
        put_varint_field(&mut out, 1, u64::from_ne_bytes(self.seconds.to_ne_bytes()));
        if self.nanos > 0 {
            put_fixed32_field(&mut out, 2, self.nanos);
        }
        out
    }
}

/// A UnixFS message, which is the data field of a dag-pb node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FsNode<'a> {
    pub(crate) kind: UnixFsKind,
    pub(crate) data: Option<&'a [u8]>,
    pub(crate) filesize: Option<u64>,
    pub(crate) blocksizes: Vec<u64>,
    pub(crate) hash_type: Option<u64>,
    pub(crate) fanout: Option<u64>,
    /// The mode and modification time. Invalid ones are ignored.
    pub(crate) attributes: Attributes,
}

impl<'a> FsNode<'a> {
    /// Returns a node of this kind with all other fields unset.
    pub(crate) const fn new(kind: UnixFsKind) -> Self {
        Self {
            kind,
            data: None,
            filesize: None,
            blocksizes: Vec::new(),
            hash_type: None,
            fanout: None,
            attributes: Attributes::NONE,
        }
    }

    /// Decodes the data field of a dag-pb node.
    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self, PbError> {
        let mut node = Self::new(UnixFsKind::Raw);
        let mut kind = None;
        let mut fields = FieldReader::new(bytes);
        while let Some((field, value)) = fields.next()? {
            match (field, value) {
                (1, FieldValue::Number(number)) => {
                    kind = Some(UnixFsKind::from_number(number).ok_or(PbError::Kind)?)
                }
                (2, FieldValue::Bytes(data)) => node.data = Some(data),
                (3, FieldValue::Number(size)) => node.filesize = Some(size),
                (4, FieldValue::Number(size)) => node.blocksizes.push(size),
                // Some implementations write the sizes as a packed field.
                (4, FieldValue::Bytes(mut packed)) => {
                    while !packed.is_empty() {
                        let (size, rest) = split_varint(packed)?;
                        node.blocksizes.push(size);
                        packed = rest;
                    }
                }
                (5, FieldValue::Number(hash)) => node.hash_type = Some(hash),
                (6, FieldValue::Number(fanout)) => node.fanout = Some(fanout),
                (7, FieldValue::Number(mode)) => node.attributes.mode = Attributes::mode_to_store(mode),
                (8, FieldValue::Bytes(mtime)) => node.attributes.mtime = Mtime::decode(mtime),
                (1..=6, _) => return Err(PbError::WireType { field }),
                (_, _) => {}
            }
        }
        node.kind = kind.ok_or(PbError::Kind)?;
        Ok(node)
    }

    /// Encodes the node as the data field of a dag-pb node.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_varint_field(&mut out, 1, self.kind.to_number());
        if let Some(data) = self.data {
            put_bytes_field(&mut out, 2, data);
        }
        if let Some(size) = self.filesize {
            put_varint_field(&mut out, 3, size);
        }
        for size in &self.blocksizes {
            put_varint_field(&mut out, 4, *size);
        }
        if let Some(hash) = self.hash_type {
            put_varint_field(&mut out, 5, hash);
        }
        if let Some(fanout) = self.fanout {
            put_varint_field(&mut out, 6, fanout);
        }
        if let Some(mode) = self.attributes.mode {
            put_varint_field(&mut out, 7, mode.into());
        }
        if let Some(mtime) = self.attributes.mtime {
            put_bytes_field(&mut out, 8, &mtime.encode());
        }
        out
    }

    /// Returns the size of the file content in and below the node, as stated by the node; `None` if its sizes are
    /// inconsistent.
    pub(crate) fn content_size(&self) -> Option<u64> {
        let own = u64::try_from(self.data.unwrap_or_default().len()).ok()?;
        let sum = self.blocksizes.iter().try_fold(own, |sum, size| sum.checked_add(*size))?;
        self.filesize.is_none_or(|size| size == sum).then_some(sum)
    }
}
