//! The files of a site as dictionaries: which ones are offered, and where the one of a browser is found.

use std::sync::Arc;

use http::HeaderValue;
use http::request::Parts;
use pop_dag::hash::sha256;
use pop_dag::unixfs;
use pop_server::dictionary::{self, DirectoryOffers, SIZES, StoredDictionary};
use pop_server::hosts::ServedSite;
use pop_server::{Encoding, Visitor};
use pop_web_rules::{HeaderChanges, decode_path};

use super::FileAccess;
use super::files::{SiteFile, SiteFiles};
use crate::content::resolved_path::ContentKind;
use crate::reader::ReadError;
use crate::response::{body, file};
use crate::state::GatewayState;

/// Returns the value that offers a file, if the current version has it at the requested path.
pub(super) async fn find_offer(
    files: &SiteFiles<'_>,
    access: &FileAccess<'_>,
    file: &SiteFile,
    changes: &HeaderChanges,
) -> Option<HeaderValue> {
    let (name, _) = file.path.split_last().filter(|(name, _)| dictionary::has_ending(name))?;
    let ContentKind::File(size) = file.resolved.kind else { return None };
    let is_fit = access.state.differences.is_some()
        && file.key.is_none()
        && file.root == files.version.root
        && SIZES.contains(&size.get())
        && !access.is_signed()
        && decode_path(access.uri.path()).is_ok_and(|path| path.segments == file.path);
    // A name without a hash can have a version in its query.
    let has_hash = dictionary::pattern(access.uri).filter(|_| is_fit)?.contains('*');
    let offer = dictionary::offer_of_site(access.uri, changes)?;
    if has_hash {
        let offers = directory_offers(access.state, file).await?;
        offers.for_pattern_of(name).filter(|offered| offered.name == *name)?;
    }
    Some(offer)
}

/// Returns the offers of the directory of a file.
async fn directory_offers(state: &GatewayState, file: &SiteFile) -> Option<Arc<DirectoryOffers>> {
    let root = file.root;
    let path = file.path.split_last()?.1.to_vec();
    let key = sha256(&[root.to_bytes(), path.join("/").into_bytes()].concat());
    let reader = file.reader.stored_only();
    let read = reader.read(move |blocks| {
        let directory = unixfs::resolve(&root, &path, blocks).map_err(|_| ReadError::Missing(root))?;
        let entries = dictionary::list_directory(&directory.cid, blocks).map_err(body::read_error)?;
        Ok(Arc::new(DirectoryOffers::new(&entries)))
    });
    state.sites.offers.get_or_insert_async(&key, read).await.ok()
}

/// Returns the different files that the current version and the earlier ones have served at a URL. Nothing is retrieved.
pub(in crate::handler) async fn stored_dictionaries(
    state: &Arc<GatewayState>,
    site: &ServedSite,
    visitor: &Visitor,
    head: &Parts,
) -> Vec<StoredDictionary> {
    let files = SiteFiles::stored(state, site);
    let url = visitor.rule_request(&head.uri, &head.headers);
    let mut found: Vec<StoredDictionary> = Vec::new();
    let Ok(path) = decode_path(head.uri.path()) else { return found };
    if files.is_withheld(site.version.root, &url).await {
        return found;
    }
    for root in site.version.with_earlier() {
        let Ok(Some(file)) = files.find(root, path.segments.clone()).await else { continue };
        let cid = file.resolved.cid;
        let id = sha256(&file.resolved.cid.to_bytes());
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
