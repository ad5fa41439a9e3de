//! The files of a site as dictionaries: which ones are offered, and where the one of a browser is found.

use std::sync::Arc;

use http::request::Parts;
use http::{HeaderMap, Uri, header};
use pop_dag::hash::sha256;
use pop_dag::unixfs::{self, EntryKind, ResolveError};
use pop_dag::{BlockSource, Cid};
use pop_server::dictionary::{self, DirectoryOffers, LASTING, SIZES, StoredDictionary, USE_AS_DICTIONARY};
use pop_server::hosts::ServedSite;
use pop_server::{Encoding, HttpError, Visitor};
use pop_web_rules::{HeaderChanges, decode_path};

use super::files::{SiteFile, SiteFiles};
use super::rule_request;
use crate::content::resolved_path::ContentKind;
use crate::reader::ReadError;
use crate::response::{body, file};
use crate::state::GatewayState;

/// How a file is offered.
#[derive(Clone, Copy)]
pub(super) struct Offer {
    is_named_by_content: bool,
}

impl Offer {
    /// Returns the offer for a file that the current version has at the path of `url`.
    pub(super) async fn find(
        state: &GatewayState,
        files: &SiteFiles<'_>,
        file: &SiteFile,
        url: &Uri,
    ) -> Option<Self> {
        let (name, directory) = file.path.split_last().filter(|(name, _)| dictionary::has_ending(name))?;
        let ContentKind::File(size) = file.resolved.kind else { return None };
        let is_fit = state.differences.is_some()
            && file.key.is_none()
            && file.root == files.version.root
            && SIZES.contains(&size.get())
            && decode_path(url.path()).is_ok_and(|path| path.segments == file.path);
        // A name without a hash can have a version in its query.
        if !dictionary::pattern(url).filter(|_| is_fit)?.contains('*') {
            return Some(Self { is_named_by_content: false });
        }
        let offers = directory_offers(state, files, file, directory).await.ok()?;
        let offered = offers.for_pattern_of(name).filter(|offered| offered.entry.name == *name)?;
        Some(Self { is_named_by_content: offered.is_named_by_content })
    }

    /// Adds the offer to a response if a browser keeps that. What `_headers` says stays.
    pub(super) fn apply(self, url: &Uri, changes: &HeaderChanges, response: &mut HeaderMap) {
        let mut own = HeaderMap::from_iter([(header::CACHE_CONTROL, LASTING)]);
        changes.apply(&mut own);
        if self.is_named_by_content && own.get(header::CACHE_CONTROL) == Some(&LASTING) {
            response.insert(header::CACHE_CONTROL, LASTING);
        }
        if dictionary::is_kept_by_browsers(response) && !response.contains_key(USE_AS_DICTIONARY) {
            response.extend(dictionary::offer(url).map(|offer| (USE_AS_DICTIONARY, offer)));
        }
    }
}

/// Returns the offers of a directory, which also depend on its earlier versions.
async fn directory_offers(
    state: &GatewayState,
    files: &SiteFiles<'_>,
    file: &SiteFile,
    directory: &[String],
) -> Result<Arc<DirectoryOffers>, HttpError> {
    let roots = files.version.with_earlier();
    let names = directory.iter().flat_map(|name| name.bytes().chain([0]));
    let key = sha256(&Vec::from_iter(roots.iter().flat_map(Cid::to_bytes).chain(names)));
    let (path, reader) = (directory.to_vec(), file.reader.stored_only());
    let read = reader.read(move |blocks| {
        let versions: Result<Vec<_>, _> = roots.iter().map(|root| list(root, &path, blocks)).collect();
        Ok(Arc::new(DirectoryOffers::new(&path, &versions?)))
    });
    state.sites.offers.get_or_insert_async(&key, read).await
}

fn list(root: &Cid, path: &[String], blocks: &dyn BlockSource) -> Result<Vec<unixfs::Entry>, ReadError> {
    match unixfs::resolve(root, path, blocks) {
        Ok(found) if found.kind == EntryKind::Directory => {
            dictionary::list_directory(&found.cid, blocks).map_err(body::read_error)
        }
        Ok(_) | Err(ResolveError::NotFound { .. } | ResolveError::NotADirectory { .. }) => Ok(Vec::new()),
        Err(_) => Err(ReadError::Missing(*root)),
    }
}

/// Returns the different files that the current version and the earlier ones have served at a URL. Nothing is retrieved.
pub(in crate::handler) async fn stored_dictionaries(
    state: &Arc<GatewayState>,
    site: &ServedSite,
    visitor: &Visitor,
    head: &Parts,
) -> Vec<StoredDictionary> {
    let (files, url) = (SiteFiles::stored(state, site), rule_request(visitor, &head.uri, &head.headers));
    let mut found: Vec<StoredDictionary> = Vec::new();
    let Ok(path) = decode_path(head.uri.path()) else { return found };
    for root in site.version.with_earlier() {
        let Ok(Some(file)) = files.find(root, path.segments.clone()).await else { continue };
        let (cid, id) = (file.resolved.cid, sha256(&file.resolved.cid.to_bytes()));
        if let ContentKind::File(size) = file.resolved.kind
            && SIZES.contains(&size.get())
            && found.iter().all(|other| other.id != id)
            && !files.is_withheld(root, &url).await
            && let Ok(body) = file::file_body(cid, file.reader, &(0..size.get()), size.get(), None).await
        {
            found.push(StoredDictionary { id, encoding: Encoding::Identity, size, body });
        }
    }
    found
}
