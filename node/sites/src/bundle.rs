//! Checks the files of a deploy, and packs them with their compressed variants into one directory.

use pop_api_error::{ApiError, Result};
use pop_content::archive::ref_entries;
use pop_content::site::{SiteFiles, commit_new, find_file, find_site};
use pop_dag::unixfs::{Entry, ImportedRoot, ListingCursor, Profile, read_range, write_directory};
use pop_dag::{BlockSink, BlockSource, Cid};
use pop_gateway::hosts::{HeaderRules, validate_redirects};
use pop_rpc::{ErrorCode, Reporter};
use pop_store::{EvictionGuard, Ref, Store};
use pop_task::Cancel;

use crate::file_tree::FileTree;
use crate::history::Bundle;
use crate::host_files::HostFiles;
use crate::variants::{Compressor, PreviousTree};

/// The entry of a bundle with the variants. The other entry has the name of the site, which cannot begin with a dot.
const VARIANTS: &str = ".pop-variants";
/// The maximum number of files or lines that a message names.
const MAX_NAMED: usize = 10;

/// Leaves out what other hosts keep from visitors, and fails if the files protect pages. Blocks the thread.
pub(crate) fn keep_public(
    blocks: &dyn BlockSource,
    files: &mut SiteFiles,
    sink: &mut dyn BlockSink,
) -> Result<()> {
    let tree = FileTree::read(blocks, files.root.cid)?;
    let found = HostFiles::find(&tree)?;
    if !found.protections.is_empty() {
        let message = format!(
            "{}, but all files of a site are public; remove that and the pages that it protects",
            summarize(found.protections.into_iter())
        );
        return Err(ApiError::new(ErrorCode::BadInput, message).with_hint("the site is unchanged"));
    }
    files.root = tree.write_without(files.root, &found.private, sink)?;
    files.warnings.extend(found.warnings().take(MAX_NAMED));
    let more = found.private.len().saturating_sub(MAX_NAMED);
    files.warnings.extend((more > 0).then(|| format!("left out {more} more files for another host")));
    Ok(())
}

/// Joins the first texts, and counts the rest.
pub(crate) fn summarize(mut texts: impl Iterator<Item = String>) -> String {
    let first = texts.by_ref().take(MAX_NAMED).collect::<Vec<_>>().join(", ");
    match texts.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// Checks the files of a site, and returns warnings about them. Blocks the thread.
pub(crate) fn check(blocks: &dyn BlockSource, root: &Cid) -> Result<Vec<String>> {
    let invalid = |why: String| ApiError::new(ErrorCode::BadInput, why).with_hint("the site is unchanged");
    if ListingCursor::open(root, blocks)?.next(blocks)?.is_none() {
        return Err(invalid(
            "there are no files to deploy, apart from hidden ones and server code".to_owned(),
        ));
    }
    let read = |name: &str| {
        // One more byte than either parser accepts.
        let (mut text, range) = (Vec::new(), 0..HeaderRules::MAX_SIZE.get() + 1);
        let file = find_file(blocks, root, name);
        file.map(|file| read_range(&file, range, blocks, &mut text, &mut |_| {})).transpose().map(|_| text)
    };
    HeaderRules::parse(&read(HeaderRules::FILE_NAME)?).map_err(|error| invalid(error.to_string()))?;
    let mut warnings = validate_redirects(&read("_redirects")?).map_err(invalid)?;
    match find_site(blocks, root) {
        Some(site) if site == *root => {}
        Some(_) => warnings.push("index.html is in a subdirectory; deploy that to serve it at /".to_owned()),
        None => warnings.push("there is no index.html, so the site has no page at /".to_owned()),
    }
    Ok(warnings)
}

/// Commits the bundle for stored files, without a pin, but protected from eviction from its first moment. `previous` is a
/// stored bundle whose variants can be used again. Blocks the thread.
pub(crate) fn pack(
    store: &Store,
    site: &str,
    files: ImportedRoot,
    previous: Option<Bundle>,
    cancel: &Cancel,
    progress: &Reporter,
) -> Result<(Bundle, EvictionGuard)> {
    commit_new(store, |staging| {
        // Variants that are used again are not put, so a damaged one would stay.
        let previous = previous.filter(|bundle| store.is_intact(&bundle.cid.0));
        let previous =
            previous.map(|bundle| PreviousTree { files: bundle.root.0, variants: Some(bundle.variants.0) });
        let entries =
            Compressor::new(store, staging, cancel, progress).write_variants(&files.cid, previous)?;
        let (variants, tsize) = write_directory(entries, &Profile::default(), staging)?;
        let entries = vec![
            Entry { name: site.to_owned(), cid: files.cid, tsize: files.tsize },
            Entry { name: VARIANTS.to_owned(), cid: *variants.cid(), tsize },
        ];
        let cid = *write_directory(entries, &Profile::default(), staging)?.0.cid();
        let bundle = Bundle {
            cid: cid.into(),
            root: files.cid.into(),
            variants: (*variants.cid()).into(),
            size: files.size,
            key: None,
        };
        Ok((Ref { keys: ref_entries(&cid, staging), ..Ref::new(cid) }, (bundle, store.protect(&cid))))
    })
}

/// Returns the name of the entry of a bundle that has this CID.
pub(crate) fn entry_name<'a>(bundle: &Bundle, site: &'a str, cid: &Cid) -> Option<&'a str> {
    let entries = [(bundle.root, site), (bundle.variants, VARIANTS)];
    entries.into_iter().find(|(entry, _)| entry.0 == *cid).map(|(_, name)| name)
}
