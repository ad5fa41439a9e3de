//! The mode and modification time of files, directories and symlinks (UnixFS 1.5). They are optional and not part of
//! any profile.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;

use rustix::fd::AsFd;
use rustix::fs::{Mode, Timespec, Timestamps, UTIME_OMIT};

use super::node::FsNode;
use crate::Cid;
use crate::codec::proto::{FieldReader, FieldValue, put_fixed32_field, put_varint_field};
use crate::codec::{Codec, pb};

/// The bits of a mode that UnixFS stores: permissions, setuid, setgid and sticky.
const STORED: u32 = 0o7777;
/// The bits of a mode that are restored: only the permissions, because setuid and setgid would be a security risk.
const RESTORED: u32 = 0o777;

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

/// Returns the mode and modification time that are stored in a UnixFS block. Ignores invalid ones.
pub fn read_attributes(cid: &Cid, data: &[u8]) -> Attributes {
    if cid.codec() != Codec::DagPb.code() {
        return Attributes::NONE;
    }
    let node = pb::Node::decode(data).unwrap_or_default();
    FsNode::decode(node.data.unwrap_or_default()).map_or(Attributes::NONE, |fs| fs.attributes)
}

impl Attributes {
    /// No attributes, as required by all profiles.
    pub const NONE: Self = Self { mode: None, mtime: None };

    /// Returns the attributes to store for a file or directory.
    pub(super) fn from_metadata(metadata: &Metadata) -> Self {
        Self { mode: Self::mode_to_store(metadata.mode().into()), ..Self::from_symlink_metadata(metadata) }
    }

    /// Returns the attributes to store for a symlink: only the modification time, because the mode of a symlink has no
    /// meaning.
    pub(super) fn from_symlink_metadata(metadata: &Metadata) -> Self {
        let nanos = u32::try_from(metadata.mtime_nsec()).unwrap_or_default();
        Self { mode: None, mtime: Some(Mtime { seconds: metadata.mtime(), nanos }) }
    }

    /// Returns the bits of `mode` to store; `None` if they are all zero.
    pub(super) fn mode_to_store(mode: u64) -> Option<u32> {
        u32::try_from(mode & u64::from(STORED)).ok().filter(|mode| *mode != 0)
    }

    /// Sets the mode and modification time of an open file or directory, except for the setuid, setgid and sticky bits.
    ///
    /// Errors are ignored, because not every file system supports attributes, and the content is complete without them.
    pub fn apply_to(&self, file: impl AsFd) {
        if let Some(mtime) = self.mtime {
            let _ = rustix::fs::futimens(&file, &mtime.to_timestamps());
        }
        if let Some(mode) = self.mode {
            let _ =
                rustix::fs::fchmod(&file, Mode::from_raw_mode(pop_platform::to_raw_mode(mode & RESTORED)));
        }
    }
}

impl Mtime {
    /// Returns the timestamps for `utimensat`, which leave the access time unchanged.
    pub(super) fn to_timestamps(self) -> Timestamps {
        Timestamps {
            last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
            last_modification: Timespec { tv_sec: self.seconds, tv_nsec: self.nanos.into() },
        }
    }

    /// Decodes a UnixFS `UnixTime` message; `None` if it is invalid.
    pub(super) fn decode(message: &[u8]) -> Option<Self> {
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
    pub(super) fn encode(self) -> Vec<u8> {
        let mut out = Vec::new();
        put_varint_field(&mut out, 1, u64::from_ne_bytes(self.seconds.to_ne_bytes()));
        if self.nanos > 0 {
            put_fixed32_field(&mut out, 2, self.nanos);
        }
        out
    }
}

#[cfg(test)]
mod tests;
