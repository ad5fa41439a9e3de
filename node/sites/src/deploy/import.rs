//! The first part of a deploy: lists the files, checks them, and stores those that the site serves.
//!
//! A directory is checked by its names before any file is imported. An archive is a stream, so its files come first.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use pop_api_error::{ApiError, Cancelled, Result};
use pop_content::archive::ref_entries;
use pop_content::commit::private_error;
use pop_content::secrets::SecretPaths;
use pop_content::site::{LocalFiles, SiteFiles, commit_new};
use pop_dag::Buf;
use pop_dag::unixfs::{ImportedRoot, Profile, write_directory};
use pop_rpc::{ErrorCode, Reporter};
use pop_store::{EvictionGuard, Ref, RetrievalPermit, Staging};
use pop_task::Cancel;
use pop_units::ByteCount;
use tokio::runtime::Handle;

use crate::archive::{self, Archive, BodyReader};
use crate::deploy::prepare::Preparation;
use crate::deploy_memory::DeployMemory;
use crate::files::file_tree::{FileTree, is_within};
use crate::files::listing::{ListedFile, Listing};
use crate::files::symlinks;
use crate::private_files::source::SourceFiles;
use crate::sites::Sites;
use crate::storage::overflow::DeployBlocks;
use crate::storage::room::Room;
use crate::walk::archive::{FilteredArchive, filter};
use crate::walk::directory::SiteDirectory;
use crate::walk::filter::to_path;
use crate::walk::local_site::LocalSite;

/// The number of top entries that the ref of a site names. Writing the row of each takes about 5 KiB of memory.
const MAX_NAMES: usize = 512;

/// The files of a deploy.
pub enum DeploySource {
    /// A directory on this machine, and the secrets to leave out.
    Directory(PathBuf, SecretPaths),
    /// The body of an HTTP request.
    Archive(Archive),
}

/// What the deploy of a watched directory leaves out instead of failing, besides the entries that it may not read.
#[derive(Clone, Copy, Default)]
pub(crate) struct Watched {
    /// The files that have changed since this time.
    pub(crate) changed_since: Option<SystemTime>,
    /// The matches of the table of private files that the site does not serve yet.
    pub(crate) new_matches: bool,
}

/// What the import of a deploy needs on its thread, besides the files.
pub(super) struct Import {
    pub(super) sites: Sites,
    /// The name of the site or the preview.
    pub(super) host: String,
    pub(super) preparation: Preparation,
    pub(super) watched: Option<Watched>,
    pub(super) memory: DeployMemory,
    pub(super) cancel: Cancel,
    pub(super) progress: Reporter,
}

/// The checked and committed files of a deploy.
pub(super) struct ImportedFiles {
    pub(super) files: SiteFiles,
    /// At least the folders, scripts, styles and fonts that the source has, but not the site.
    pub(super) left_out: BTreeSet<String>,
    /// The permit keeps the withdrawal of an earlier copy from deleting the files.
    pub(super) _guard: (EvictionGuard, RetrievalPermit),
}

/// The directory of a deploy, whose files cannot be read once the caller has gone.
struct DirectoryFiles<'a> {
    top: &'a PathBuf,
    left_out_marks: BTreeSet<String>,
    cancel: &'a Cancel,
}

impl SourceFiles for DirectoryFiles<'_> {
    fn has(&self, path: &str) -> bool {
        !self.cancel.is_cancelled() && SourceFiles::has(self.top, path)
    }

    fn left_out(&self) -> Vec<&str> {
        self.left_out_marks.iter().map(String::as_str).collect()
    }

    fn first_bytes(&self, path: &str, count: u64) -> Result<Vec<u8>> {
        if self.cancel.is_cancelled() {
            return Err(ApiError::of(ErrorCode::Interrupted, &Cancelled));
        }
        self.top.first_bytes(path, count)
    }
}

impl Import {
    /// Checks the files and commits them as a cached ref, which the owner can pin or share while the version is pinned. The work
    /// ends when `cancel` is set.
    pub(super) async fn run(self, source: DeploySource) -> Result<ImportedFiles> {
        let sites = self.sites.clone();
        let pool =
            if matches!(source, DeploySource::Archive(_)) { &sites.0.archives } else { &sites.0.parts.pool };
        let stop = sites.0.stop.child_token();
        let _stop = stop.clone().drop_guard();
        let runtime = Handle::current();
        let import = move || {
            let store = &self.sites.0.parts.store;
            let mut room = Room::new(&self.sites, &self.host);
            let imported = commit_new(store, |staging: &mut Staging| {
                let temp_dir = self.sites.0.temp_dir.get().cloned();
                let blocks = DeployBlocks::new(store, staging, &room, temp_dir, &self.cancel)?;
                let (files, left_out) = match source {
                    DeploySource::Directory(path, secrets) => {
                        self.read_directory(&path, &secrets, &blocks)?
                    }
                    DeploySource::Archive(Archive { body, limit }) => self.read_archive(
                        BodyReader { body, stop, runtime, piece: Buf::new() },
                        limit,
                        &blocks,
                    )?,
                };
                let root = files.root.cid;
                if self.sites.0.parts.private.contains(&root)? {
                    return Err(private_error(&root));
                }
                let _guard = (store.protect(&root), store.permit_retrieval(&root));
                blocks.stage_all(root, &mut room)?;
                let mut new_ref = Ref { keys: ref_entries(&root, staging), ..Ref::new(root) };
                new_ref.keys.truncate(MAX_NAMES);
                Ok((new_ref, ImportedFiles { files, left_out, _guard }))
            });
            let evicted = room.settle();
            let mut imported = imported?;
            imported.files.warnings.extend(evicted);
            Ok(imported)
        };
        pool.run(import).await?
    }

    /// Writes the site of a directory. Returns it with [`ImportedFiles::left_out`]. Blocks the thread.
    fn read_directory(
        &self,
        path: &Path,
        secrets: &SecretPaths,
        mut blocks: &DeployBlocks<'_>,
    ) -> Result<(SiteFiles, BTreeSet<String>)> {
        let mut directory = SiteDirectory::open(path, secrets)?;
        directory.changed_since = self.watched.and_then(|watched| watched.changed_since);
        let mut site =
            LocalSite::list(&directory, self.watched.is_some(), self.memory.clone(), &self.cancel)?;
        let left_out_marks = std::mem::take(&mut site.left_out_marks);
        let source = DirectoryFiles { top: &directory.top, left_out_marks, cancel: &self.cancel };
        let matches = self.preparation.check_listing(site.paths(), &source)?;
        let LocalSite { mut listing, empty_folders, entries, left_out, withheld, names, .. } = site;
        listing.files.retain(|path, _| !is_within(path, &matches));
        listing.links.retain(|path, _| !is_within(path, &matches));
        let mut listing = self.import_files(&directory.top, listing, entries, blocks)?;
        // The next request finds the changes of a watched directory.
        if self.watched.is_none() {
            names.check_unchanged(&directory, &self.cancel)?;
        }
        symlinks::make_relative(&mut listing, path);
        let mut tree = FileTree::new(blocks, listing);
        let mut warnings = left_out.into_warnings();
        self.preparation.run(&mut tree, &source, &mut warnings, &mut blocks)?;
        // With these, a directory in which nothing is left out has the CID that `pop add` gives it.
        if !empty_folders.is_empty() {
            let (block, tsize) = write_directory(Vec::new(), &Profile::default(), &mut blocks)?;
            let empty = ImportedRoot { cid: *block.cid(), size: ByteCount::ZERO, tsize };
            for folder in &empty_folders {
                let folder = folder.trim_end_matches('/');
                tree.listing.admit(folder)?;
                tree.listing.files.entry(folder.to_owned()).or_insert_with(|| empty.into());
            }
        }
        Ok((SiteFiles { root: tree.write(&mut blocks)?, warnings }, withheld))
    }

    /// Imports the listed files below `top`, which has this number of `entries`. Blocks the thread.
    fn import_files(
        &self,
        top: &Path,
        listing: Listing<ByteCount>,
        entries: u64,
        blocks: &DeployBlocks<'_>,
    ) -> Result<Listing> {
        listing.with_files(|sizes| {
            let files = LocalFiles {
                paths: sizes.keys().map(|path| top.join(to_path(path))),
                size: sizes.values().fold(ByteCount::ZERO, |sum, size| sum.saturating_add(*size)),
                entries,
                cancel: &self.cancel,
                progress: &self.progress,
            };
            let mut roots = Vec::with_capacity(sizes.len());
            blocks.add_files(&files, &mut |root| roots.push(ListedFile::from(root)))?;
            Ok(sizes.into_keys().zip(roots).collect())
        })
    }

    /// Writes the site of an archive that has at most `limit` bytes. Returns it with [`ImportedFiles::left_out`]. Blocks the thread.
    fn read_archive(
        &self,
        input: BodyReader,
        limit: ByteCount,
        mut blocks: &DeployBlocks<'_>,
    ) -> Result<(SiteFiles, BTreeSet<String>)> {
        let temp_dir = self.sites.0.temp_dir.get().cloned();
        let mut unpacked =
            archive::unpack(input, limit, temp_dir, Listing::new(self.memory.clone()), &mut blocks)?;
        if self.preparation.options.strip_folder != Some(false) {
            unpacked.strip_folder();
        }
        let FilteredArchive { mut tree, rest, mut warnings } =
            filter(blocks, unpacked.listing, &unpacked.extras)?;
        self.preparation.run(&mut tree, &rest, &mut warnings, &mut blocks)?;
        Ok((SiteFiles { root: tree.write(&mut blocks)?, warnings }, rest.paths))
    }
}
