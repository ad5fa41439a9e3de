//! The listing of a directory for a deploy, before any file is read.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use pop_api_error::{ApiError, Result, file_error};
use pop_dag::unixfs::ImportError;
use pop_rpc::ErrorCode;
use pop_task::Cancel;
use pop_units::{ByteCount, name};
use pop_web_rules::outlasts_deploy;

use crate::deploy_memory::DeployMemory;
use crate::files::file_tree::is_directory;
use crate::files::listing::{Listing, check_size};
use crate::private_files::protections::counts_when_left_out;
use crate::walk::directory::{Found, SiteDirectory};
use crate::walk::filter::{Omission, may_have_rules};
use crate::walk::left_out::{FirstPaths, LeftOut, PATH_MEMORY};

/// What a walk has found in the directory of a site.
pub(crate) struct LocalSite {
    /// The files with their sizes, and the symlinks.
    pub(crate) listing: Listing<ByteCount>,
    /// The folders that stop a deploy whatever they contain.
    undecided: Vec<String>,
    /// The folders that have no entries, or only such that are left out.
    pub(crate) empty_folders: Vec<String>,
    /// The number of files, folders and symlinks.
    pub(crate) entries: u64,
    pub(crate) left_out: LeftOut,
    /// The paths of the folders, scripts, styles and fonts that are left out. No earlier version may go on serving them.
    pub(crate) withheld: BTreeSet<String>,
    /// The paths of the files that are left out, and can still mark a project.
    pub(crate) left_out_marks: BTreeSet<String>,
    pub(crate) names: Names,
}

/// A hash of the paths of all entries of a site.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Names(u64);

impl Names {
    fn add(&mut self, path: &str) {
        self.0 = self.0.wrapping_add(BuildHasherDefault::<DefaultHasher>::default().hash_one(path));
    }

    /// Fails if a directory has gained or lost an entry since it was listed, as it does during a build. Blocks the thread.
    pub(crate) fn check_unchanged(self, directory: &SiteDirectory, cancel: &Cancel) -> Result<()> {
        let mut now = Self::default();
        directory.walk(cancel, &mut |path, _, found| {
            if matches!(found, Found::Entry(_)) {
                now.add(path);
            }
            Ok(())
        })?;
        if now == self { Ok(()) } else { Err(ImportError::Changed { path: directory.top.clone() }.into()) }
    }
}

impl LocalSite {
    /// Lists a directory. An entry that the node may not read is an error, unless `skips_unreadable` and it cannot have rules.
    /// Blocks the thread.
    pub(crate) fn list(
        directory: &SiteDirectory,
        skips_unreadable: bool,
        memory: DeployMemory,
        cancel: &Cancel,
    ) -> Result<Self> {
        let mut site = Self {
            listing: Listing::new(memory),
            undecided: Vec::new(),
            empty_folders: Vec::new(),
            entries: 0,
            left_out: LeftOut::default(),
            withheld: BTreeSet::new(),
            left_out_marks: BTreeSet::new(),
            names: Names::default(),
        };
        let mut unreadable = FirstPaths::default();
        directory.walk(cancel, &mut |path, on_disk, found| match found {
            Found::Entry(metadata) => site.add(path, on_disk, metadata),
            Found::Undecided => {
                site.undecided.push(path.to_owned());
                site.listing.reserve(PATH_MEMORY + path.len())
            }
            Found::LeftOut(Omission::Unreadable) if !skips_unreadable || may_have_rules(path) => {
                unreadable.add(&on_disk.display().to_string(), String::new());
                Ok(())
            }
            Found::LeftOut(omission) => site.leave_out(path, omission),
        })?;
        check_readable(unreadable)?;
        Ok(site)
    }

    /// Returns the paths that the table of private files must check.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &str> + Clone {
        let Listing { files, links, .. } = &self.listing;
        files.keys().chain(links.keys()).chain(&self.undecided).map(String::as_str)
    }

    fn add(&mut self, path: &str, on_disk: &Path, found: &Metadata) -> Result<()> {
        self.entries += 1;
        self.names.add(path);
        // A folder comes right before its entries.
        let is_first_entry = self.empty_folders.pop_if(|folder| path.starts_with(folder.as_str())).is_some();
        if found.is_dir() {
            self.empty_folders.push(path.to_owned());
            return if is_first_entry { Ok(()) } else { self.listing.reserve(PATH_MEMORY + path.len()) };
        }
        self.listing.admit(path)?;
        if found.is_symlink() {
            let target = on_disk.read_link().map_err(|io| file_error(on_disk, "read", &io))?;
            let target = name::to_text(target.as_os_str().as_bytes()).into_owned();
            self.listing.reserve(target.len())?;
            self.listing.links.insert(path.to_owned(), target);
        } else {
            let size = ByteCount::new(found.len());
            check_size(path, size)?;
            self.listing.files.insert(path.to_owned(), size);
        }
        Ok(())
    }

    fn leave_out(&mut self, path: &str, omission: Omission) -> Result<()> {
        self.left_out.add(path, omission);
        if is_directory(path) || outlasts_deploy(path) {
            self.listing.reserve(PATH_MEMORY + path.len())?;
            self.withheld.insert(path.to_owned());
        }
        if omission.keeps_mark() && counts_when_left_out(path) {
            self.listing.reserve(PATH_MEMORY + path.len())?;
            self.left_out_marks.insert(path.to_owned());
        }
        Ok(())
    }
}

/// Fails with the names of the entries that the node may not read.
fn check_readable(FirstPaths { first, more }: FirstPaths) -> Result<()> {
    if first.is_empty() {
        return Ok(());
    }
    let paths = Vec::from_iter(first.into_keys()).join(", ");
    let others = if more > 0 { format!(" and {more} more") } else { String::new() };
    Err(ApiError::new(ErrorCode::BadInput, format!("cannot read {paths}{others}: Permission denied"))
        .with_hint("the site is unchanged; change the permissions, or leave them out with a .popignore file"))
}
