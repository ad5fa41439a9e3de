//! Options for splitting content into blocks: a profile, and optionally a different chunker or layout.

use std::fmt;
use std::str::FromStr;

use pop_units::ByteCount;

use super::ImportError;
use super::profile::{MAX_CHUNK, Profile, is_valid_chunk_size};

/// Options for splitting content into blocks.
///
/// With only a profile, the CIDs are the same as in all other implementations of the profile. A different chunker or
/// layout results in different CIDs.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ChunkingOptions {
    /// The parameters of nodes, leaves and directories.
    pub profile: Profile,
    /// How to split files into chunks.
    pub chunker: Chunker,
    /// How to arrange the leaves of a file.
    pub layout: Layout,
}

/// The method for splitting a file into chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum Chunker {
    /// Chunks of the size in the profile.
    #[default]
    Profile,
    /// Chunks of this size, which must be between one byte and [`MAX_CHUNK`].
    Size(ByteCount),
    /// Content-defined chunks of about 16 KiB. Files with common content share chunks, even if data was inserted before
    /// it.
    Buzhash,
    /// Depends on the type of the file: chunks of 1 MiB for audio, video, images and archives, [`Chunker::Buzhash`] for
    /// text, source code and fonts, and [`Chunker::Profile`] for all others.
    Auto,
}

/// The arrangement of the leaves of a file in its DAG.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum Layout {
    /// Balanced, except for audio and video with [`Chunker::Auto`], which use the trickle layout.
    #[default]
    Profile,
    /// All leaves have the same depth.
    Balanced,
    /// The first leaves are directly below the root, and later ones are deeper. Suited to streaming a file from the
    /// start.
    Trickle,
}

/// The error for a string that is not the name of a chunker.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseChunkerError {
    /// No chunker has this name.
    #[error("unknown chunker {text:?}: expected profile, size-N, buzhash or auto")]
    Unknown {
        /// The invalid name.
        text: String,
    },
    /// The chunk size is invalid.
    #[error("invalid chunk size {text:?}: expected a number from 1 to {}", MAX_CHUNK.get())]
    Size {
        /// The invalid name.
        text: String,
    },
}

impl ChunkingOptions {
    /// Returns options with the default chunker and layout of a profile.
    pub const fn new(profile: Profile) -> Self {
        Self { profile, chunker: Chunker::Profile, layout: Layout::Profile }
    }

    /// Checks that the options result in valid blocks of an accepted size.
    pub(super) fn check(&self) -> Result<(), ImportError> {
        self.profile.check()?;
        match self.chunker {
            Chunker::Size(size) if !is_valid_chunk_size(size) => Err(ImportError::Profile),
            Chunker::Size(_) | Chunker::Profile | Chunker::Buzhash | Chunker::Auto => Ok(()),
        }
    }
}

impl From<Profile> for ChunkingOptions {
    fn from(profile: Profile) -> Self {
        Self::new(profile)
    }
}

impl FromStr for Chunker {
    type Err = ParseChunkerError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "profile" => Ok(Self::Profile),
            "buzhash" => Ok(Self::Buzhash),
            "auto" => Ok(Self::Auto),
            _ => {
                let fail = || ParseChunkerError::Size { text: text.to_owned() };
                let unknown = || ParseChunkerError::Unknown { text: text.to_owned() };
                let digits = text.strip_prefix("size-").ok_or_else(unknown)?;
                // `parse` would accept a sign.
                let plain = digits.bytes().all(|byte| byte.is_ascii_digit());
                let size = digits.parse().ok().filter(|_| plain).map(ByteCount::new).ok_or_else(fail)?;
                if is_valid_chunk_size(size) { Ok(Self::Size(size)) } else { Err(fail()) }
            }
        }
    }
}

impl fmt::Display for Chunker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Profile => f.write_str("profile"),
            Self::Size(size) => write!(f, "size-{}", size.get()),
            Self::Buzhash => f.write_str("buzhash"),
            Self::Auto => f.write_str("auto"),
        }
    }
}
