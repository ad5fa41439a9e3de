//! The file `GENERATION`, which exists once the database was written: `POPSTATE`, the random `u64` that identifies the
//! database, and a CRC-32C.
//!
//! While this release opens the database, the file is named `GENERATION.opening`. Earlier releases write a missing
//! `GENERATION` again. So after a crash in that time, the names tell whether one of them has opened the database since.

use std::fs;
use std::path::Path;

use pop_platform::internal::{DEFAULT_MODE, replace_file};

use super::files::{at, if_exists, seal, unseal};
use crate::bytes_at::{sync_dir, u64_at};
use crate::error::KeyValueError;

const NAME: &str = "GENERATION";
const SET_ASIDE: &str = "GENERATION.opening";
const MAGIC: &[u8] = b"POPSTATE";

/// The content of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Marker {
    Missing,
    Invalid,
    Generation(u64),
}

impl Marker {
    pub(super) fn read(dir: &Path) -> Result<Self, KeyValueError> {
        let read = |name| if_exists(&dir.join(name), fs::read(dir.join(name)));
        let found = match read(NAME)? {
            None => read(SET_ASIDE)?,
            found => found,
        };
        let Some(bytes) = found else { return Ok(Self::Missing) };
        let body = unseal(MAGIC, &bytes).filter(|body| body.len() == 8);
        Ok(body.map_or(Self::Invalid, |body| Self::Generation(u64_at(body, 0))))
    }

    /// Writes the file. The database must have the generation durably, or a crash would look like a loss of data.
    pub(super) fn write(dir: &Path, generation: u64) -> Result<(), KeyValueError> {
        let path = dir.join(NAME);
        sync_dir(dir).map_err(at(dir))?;
        replace_file(&path, &seal(MAGIC, &generation.to_le_bytes()), DEFAULT_MODE).map_err(at(&path))?;
        pop_platform::internal::sync_parent(dir).map_err(at(dir))
    }

    pub(super) const fn generation(self) -> Option<u64> {
        match self {
            Self::Generation(generation) => Some(generation),
            Self::Missing | Self::Invalid => None,
        }
    }
}

/// What has happened since this release last began to open the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LastOpening {
    Finished,
    /// It has not finished, and no earlier release has opened the database since.
    Interrupted,
    /// It has not finished, and an earlier release has opened the database since.
    Overtaken,
}

impl LastOpening {
    pub(super) fn find(dir: &Path) -> Result<Self, KeyValueError> {
        let exists = |name| dir.join(name).try_exists().map_err(at(&dir.join(name)));
        Ok(match (exists(SET_ASIDE)?, exists(NAME)?) {
            (false, _) => Self::Finished,
            (true, false) => Self::Interrupted,
            (true, true) => Self::Overtaken,
        })
    }

    pub(super) fn begin(dir: &Path) -> Result<(), KeyValueError> {
        if_exists(&dir.join(NAME), fs::rename(dir.join(NAME), dir.join(SET_ASIDE))).map(drop)
    }

    pub(super) fn finish(dir: &Path) -> Result<(), KeyValueError> {
        if_exists(&dir.join(NAME), fs::rename(dir.join(SET_ASIDE), dir.join(NAME))).map(drop)
    }
}
