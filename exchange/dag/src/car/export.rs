//! Exports a DAG, or a part of it, to an archive.

use std::fmt;
use std::io::{self, Write};

use bytes::Bytes as Buf;

use super::CarWriter;
use crate::Cid;
use crate::source::{BlockSource, SinkError};
use crate::walk::{self, LocalWalkError, Scope, WalkStats};

/// An error from exporting a DAG to a CAR.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CarExportError {
    /// A block is missing or cannot be read, or the path does not exist.
    #[error(transparent)]
    Walk(LocalWalkError),
    /// The output returned an error.
    #[error("the archive could not be written")]
    Write(#[from] io::Error),
}

impl From<LocalWalkError> for CarExportError {
    /// The walk reports I/O errors of the output as errors of the visitor. They are converted back to [`Self::Write`].
    fn from(error: LocalWalkError) -> Self {
        match error {
            LocalWalkError::Visit(SinkError(inner)) => match inner.downcast::<io::Error>() {
                Ok(io) => Self::Write(*io),
                Err(other) => Self::Walk(LocalWalkError::Visit(SinkError(other))),
            },
            other => Self::Walk(other),
        }
    }
}

/// How an export to a CAR handles missing blocks.
pub enum OnMissing<'a> {
    /// Fail with the CID of the first missing block.
    Fail,
    /// Skip the block and everything below it, and call the function with its CID. The target and the blocks on the
    /// path to it must not be missing.
    Skip(&'a mut dyn FnMut(&Cid)),
}

impl fmt::Debug for OnMissing<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Fail => "Fail",
            Self::Skip(_) => "Skip",
        })
    }
}

/// The part of a DAG to export to a CAR, and the source of its blocks.
#[derive(Clone, Copy)]
pub struct ExportSource<'a> {
    /// The root.
    pub root: Cid,
    /// The part of the DAG to export.
    pub scope: &'a Scope,
    /// The source of the blocks.
    pub source: &'a dyn BlockSource,
}

impl fmt::Debug for ExportSource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DagPart")
            .field("root", &self.root)
            .field("scope", &self.scope)
            .finish_non_exhaustive()
    }
}

impl<W: Write> CarWriter<W> {
    /// Writes the blocks of a part of a DAG in walk order, each block once. Calls `progress` for each written block; if
    /// it returns an error, the export stops.
    ///
    /// # Errors
    /// A block is missing and `on_missing` is [`OnMissing::Fail`], a block cannot be read, the path does not exist, or
    /// the output or `progress` returns an error.
    pub fn write_dag(
        &mut self,
        part: ExportSource<'_>,
        on_missing: OnMissing<'_>,
        progress: &mut dyn FnMut(&Cid, &Buf) -> Result<(), SinkError>,
    ) -> Result<WalkStats, CarExportError> {
        let ExportSource { root, scope, source } = part;
        let mut visit = |cid: &Cid, data: &Buf| {
            self.write_parts(cid, data).map_err(SinkError::new)?;
            progress(cid, data)
        };
        let on_missing = match on_missing {
            OnMissing::Fail => None,
            OnMissing::Skip(on_skip) => Some(on_skip),
        };
        Ok(walk::walk_for_export(root, scope, source, &mut visit, on_missing)?)
    }
}

/// Exports the part of the DAG of `root` that `scope` selects as a version 1 archive.
///
/// # Errors
/// A block is missing or cannot be read, the path does not exist, or the output returns an error.
pub fn export(
    root: Cid,
    scope: &Scope,
    source: &dyn BlockSource,
    output: &mut dyn Write,
) -> Result<WalkStats, CarExportError> {
    let mut writer = CarWriter::new(output, &[root])?;
    let totals =
        writer.write_dag(ExportSource { root, scope, source }, OnMissing::Fail, &mut |_, _| Ok(()))?;
    writer.finish()?;
    Ok(totals)
}
