//! The version of the format of a backing store.

use std::sync::atomic::Ordering;

use object_store::path::Path;
use pop_units::{ByteCount, FormatVersion};

use crate::object_names::FORMAT_OBJECT;
use crate::{BackingStore, Error};

/// The format that this program reads and writes.
const FORMAT: u32 = 1;
/// The maximum size of the object, which leaves space for the fields of later formats.
const MAX_SIZE: ByteCount = ByteCount::new(64 << 10);

impl BackingStore {
    /// Checks that this program knows the format of the backing store, and returns whether the store states it. It does
    /// after the first upload of this program. Cancel safe.
    ///
    /// # Errors
    /// The backing store fails, or has a newer format.
    pub async fn check_format(&self) -> Result<bool, Error> {
        match self.read_format().await {
            Err(Error::Damaged { .. }) if self.is_backup().load(Ordering::Relaxed) => Ok(false),
            checked => checked,
        }
    }

    /// Like [`Self::check_format`], but a damaged statement is an error in a backup too.
    async fn read_format(&self) -> Result<bool, Error> {
        let path = Path::from(FORMAT_OBJECT);
        self.has_known_format().store(false, Ordering::Relaxed);
        let data = self.bucket().read(&path, None, MAX_SIZE).await?.unwrap_or_default();
        if data.trim_ascii().is_empty() {
            return Ok(false);
        }
        let reason = "it does not state a format; delete it, unless a newer version of pop has written there";
        let found: FormatVersion =
            serde_json::from_slice(&data).map_err(|_| self.bucket().damaged(&path, reason.to_owned()))?;
        found.check(FORMAT).map_err(|newer| Error::NewerFormat { url: self.url().clone(), newer })?;
        self.has_known_format().store(true, Ordering::Relaxed);
        Ok(true)
    }

    /// Prepares a change of the backing store: checks its format unless that is known, and states it if it is missing.
    pub(crate) async fn prepare_change(&self) -> Result<(), Error> {
        if self.has_known_format().load(Ordering::Relaxed) || self.read_format().await? {
            return Ok(());
        }
        let data = serde_json::to_vec(&FormatVersion::new(FORMAT)).expect("the version has plain values");
        self.bucket().write(&Path::from(FORMAT_OBJECT), vec![data.into()]).await?;
        self.has_known_format().store(true, Ordering::Relaxed);
        Ok(())
    }
}
