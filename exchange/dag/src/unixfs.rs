//! UnixFS: imports files, directories and symlinks as blocks, and exports them again.
//!
//! The same content and profile (IPIP-0499) always result in the same CIDs. An export writes only below its
//! destination. The memory usage of an import is limited to one batch of chunks, one unfinished node for each level of
//! a file, and the entries of the directories above the current file.

mod attributes;
mod chunker;
mod chunking;
mod compact_entry;
mod destination;
pub(crate) mod deviations;
pub(crate) mod directory;
mod exclude;
mod export;
mod file;
mod file_node;
mod hamt;
mod holes;
mod listing;
mod open;
mod profile;
mod queue;
mod raw_leaves;
mod read;
pub(crate) mod read_only;
mod reader;
pub(crate) mod reuse;
mod sniff;
mod symlink;
mod tree;
mod write;

pub mod tx_root;

use pop_units::ByteCount;
use serde::{Deserialize, Serialize};

pub use self::attributes::read_attributes;
pub use self::chunking::{Chunker, ChunkingOptions, Layout, ParseChunkerError};
pub use self::compact_entry::CompactEntry;
pub use self::destination::{Destination, NewFileAccess, is_partial_name, partial_path};
pub use self::directory::{MAX_NAME, write_compact_directory, write_directory};
pub use self::exclude::{ExcludePatterns, IGNORE_FILE, IgnoreFiles, PatternError, PatternMatch};
pub use self::export::{OutsideSymlinks, PendingTree, TreeOptions, TreeStats, write_tree};
pub use self::file::{FileInput, add_content, add_file, leaf_cids, link_file_parts};
pub use self::file_node::{ByteLocation, FileNode};
pub use self::holes::{SparseWriter, write_sparse_at};
pub use self::listing::{DirectorySummary, Listing, ListingCursor, MAX_LIST, list, lookup};
pub use self::profile::{MAX_CHUNK, Profile, SizeEstimate};
pub use self::raw_leaves::{RawLeaf, raw_leaves};
pub use self::read::{EntryKind, ResolveError, Resolved, resolve, symlink_target};
pub use self::reader::{FileReader, MAX_FILE_DEPTH, read_range, write_file};
pub use self::tree::{AddOptions, SkippedEntries, SourceTree, add_files, add_path, add_tree};
pub use crate::codec::unixfs::{Attributes, Entry, Mtime, UnixFsKind};

use crate::Cid;
use crate::codec::CodecError;
use crate::source::{SinkError, SourceError};

/// The maximum depth of a directory tree that is imported, which is recursive. An export may be one level deeper, for
/// the root that contains the tree.
pub const MAX_TREE_DEPTH: u32 = 128;

/// The root of imported content: its CID and its sizes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImportedRoot {
    /// The root of the added content.
    pub cid: Cid,
    /// The total size of the file content.
    pub size: ByteCount,
    /// The cumulative size of the DAG (`Tsize`), in which each block counts as often as it is linked.
    pub tsize: ByteCount,
}

/// The root of imported content, with its name in a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedRoot {
    /// The name.
    #[serde(rename = "key")]
    pub name: String,
    /// The root of the content.
    pub cid: Cid,
    /// The total size of the file content.
    pub size: ByteCount,
    /// The cumulative size of the DAG (`Tsize`).
    pub tsize: ByteCount,
}

impl NamedRoot {
    /// Returns an entry called `name` for imported content.
    pub const fn new(name: String, ImportedRoot { cid, size, tsize }: ImportedRoot) -> Self {
        Self { name, cid, size, tsize }
    }
}

impl From<&NamedRoot> for Entry {
    fn from(entry: &NamedRoot) -> Self {
        Self { name: entry.name.clone(), cid: entry.cid, tsize: entry.tsize }
    }
}

/// An error from importing files into a UnixFS DAG.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ImportError {
    /// The parameters are invalid, such as a chunk size of zero or a maximum of one link per node.
    #[error("invalid parameters of the import profile")]
    Profile,
    /// The reader returned an error.
    #[error("the content could not be read")]
    Read(#[source] std::io::Error),
    /// A file or directory could not be read.
    #[error("{path:?} could not be read")]
    Io {
        /// The file or directory.
        path: std::path::PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// An entry is neither a file, a directory nor a symlink.
    #[error("{path:?} is a {what}")]
    Special {
        /// The path of the entry.
        path: std::path::PathBuf,
        /// The kind of the entry.
        what: &'static str,
    },
    /// A line of a `.popignore` file is not a valid pattern.
    #[error("invalid pattern in line {line} of {path:?}")]
    Pattern {
        /// The file.
        path: std::path::PathBuf,
        /// The line number, or 0 if the error concerns the whole file.
        line: usize,
        /// The underlying error.
        #[source]
        source: PatternError,
    },
    /// A `.popignore` file and those above it exceed a limit.
    #[error(
        "{path:?} has more than {limit}, with those of the .popignore files above it; name directories instead of their files"
    )]
    TooManyPatterns {
        /// The file.
        path: std::path::PathBuf,
        /// The limit, with its unit.
        limit: String,
    },
    /// A file changed while it was read.
    #[error("{path:?} changed while it was read")]
    Changed {
        /// The file.
        path: std::path::PathBuf,
    },
    /// Directories are nested deeper than [`MAX_TREE_DEPTH`].
    #[error("{path:?} is nested deeper than {MAX_TREE_DEPTH} directories")]
    TooDeep {
        /// The directory.
        path: std::path::PathBuf,
    },
    /// The name of an entry is invalid.
    #[error("invalid entry name {name:?}")]
    Name {
        /// The name.
        name: String,
    },
    /// A name occurs more than once in a directory.
    #[error("duplicate entry name {name:?} in one directory")]
    Duplicate {
        /// The name.
        name: String,
    },
    /// A directory does not fit into one block and cannot be sharded.
    #[error("a directory with {entries} entries does not fit into one block")]
    TooLarge {
        /// The number of its entries.
        entries: usize,
    },
    /// The total size does not fit in 64 bits.
    #[error(transparent)]
    Overflow(#[from] pop_units::Overflow),
    /// A block cannot be stored.
    #[error("cannot store a block")]
    Sink(#[from] SinkError),
}

/// An error from listing or exporting a UnixFS DAG.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ExportError {
    /// A block is missing.
    #[error("block {cid} is missing")]
    Missing {
        /// The block.
        cid: Cid,
    },
    /// The source returned an error.
    #[error("blocks could not be read")]
    Source(#[from] SourceError),
    /// A block is not valid for its codec.
    #[error("block {cid} cannot be read")]
    Codec {
        /// The block.
        cid: Cid,
        /// The underlying error.
        #[source]
        source: CodecError,
    },
    /// A block is not of the expected kind.
    #[error("{cid} is not a {wanted}")]
    Kind {
        /// The block.
        cid: Cid,
        /// The expected kind.
        wanted: &'static str,
    },
    /// The sizes in a node are inconsistent or differ from the size that its parent states.
    #[error("{cid} does not have the stated size")]
    Size {
        /// The node.
        cid: Cid,
    },
    /// A shard is invalid or contains an entry in the wrong slot.
    #[error("sharded directory block {cid} is not well formed")]
    Shard {
        /// The shard.
        cid: Cid,
    },
    /// Nodes are nested too deeply, or traversing them takes too much memory.
    #[error("{cid} is nested too deep")]
    TooDeep {
        /// The node.
        cid: Cid,
    },
    /// An entry name is not a valid file name.
    #[error("cannot use the entry name {name:?} as a file name")]
    Name {
        /// The name.
        name: String,
    },
    /// A symlink could point outside the exported tree.
    #[error("the symlink {path:?} leads outside of the tree, to {target:?}")]
    Link {
        /// The symlink.
        path: std::path::PathBuf,
        /// The target of the symlink.
        target: String,
    },
    /// An existing file or directory must not be replaced.
    #[error("{path:?} already exists")]
    Exists {
        /// The existing file or directory.
        path: std::path::PathBuf,
    },
    /// Another entry has the same name, or one that the file system does not tell apart, such as `README` and `readme`.
    #[error("{path:?} would replace an entry with the same name, or with another spelling of it")]
    SameName {
        /// The entry that was not written.
        path: std::path::PathBuf,
    },
    /// The tree has more entries than the caller allows.
    #[error("there are more than {limit} entries")]
    TooMany {
        /// The limit.
        limit: u64,
    },
    /// A file or directory could not be written.
    #[error("{path:?} could not be written")]
    Io {
        /// The file or directory.
        path: std::path::PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The writer returned an error.
    #[error("the content could not be written")]
    Write(#[source] std::io::Error),
}

#[cfg(test)]
pub(crate) mod tests;
