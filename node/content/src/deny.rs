//! `deny`: finds content in both stores, puts it on the deny list, and deletes it.

mod default_chunks;

use std::collections::BTreeSet;

use pop_api_error::{ApiError, Result};
use pop_dag::unixfs::{self, ResolveError};
use pop_dag::{Cid, identity_data};
use pop_rpc::{CidPath, CidText, DenyResult, ErrorCode, SharedBlocksChoice};
use pop_store::{DenialPlan, Store};
use pop_task::{error_chain, unix_seconds};
use pop_units::ByteCount;

use self::default_chunks::DefaultChunks;
use crate::private::PrivateContent;
use crate::remove::list_roots;

/// Returns the CID at the end of a path, whose own block need not be stored. Blocks the thread.
///
/// # Errors
/// Neither store has the directories along the path, or the path does not exist.
pub fn resolve_target(public: &Store, private: &PrivateContent, target: &CidPath) -> Result<Cid> {
    let Some((name, folder)) = target.path.split_last() else { return Ok(target.cid) };
    let lookup = |store: &Store| match unixfs::resolve(&target.cid, &target.path, store) {
        Ok(found) => Some(found.cid),
        Err(_) => {
            let folder = unixfs::resolve(&target.cid, folder, store).ok()?.cid;
            Some(unixfs::lookup(&folder, name, store).ok()??.cid)
        }
    };
    stores(public, private).iter().find_map(lookup).ok_or_else(|| {
        ApiError::new(ErrorCode::NotFound, format!("this node has no {target}")).with_hint(
            "`pop ls ROOT` shows the entries; the CID of a file can be denied even if it is not stored",
        )
    })
}

/// Fails if a path leads to or through denied content, as far as the store has its directories. Blocks the thread.
pub(crate) fn check_path(store: &Store, root: &Cid, path: &[String]) -> Result<(), pop_store::Error> {
    match unixfs::resolve(root, path, store) {
        Err(ResolveError::Missing { cid }) => store.check_not_denied(&cid),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Returns the blocks of some content in both stores, and those of its files in the default chunks, which zones use. Tells
/// `on_read` the number of bytes that it has read for that, and blocks the thread.
///
/// # Errors
/// The CID contains its data, or a store cannot be read.
pub fn plan(public: &Store, private: &PrivateContent, cid: Cid, on_read: &dyn Fn(u64)) -> Result<DenialPlan> {
    if identity_data(&cid).is_some() {
        let message = format!("{cid} contains its own data, so no block can be refused");
        return Err(ApiError::new(ErrorCode::BadInput, message).with_hint("deny the directory that lists it"));
    }
    let stores = stores(public, private);
    let mut plan = DenialPlan::new(cid, stores.clone())?;
    let mut chunks = DefaultChunks::new(on_read);
    for store in &stores {
        let mut forms = BTreeSet::from([cid]);
        // With its bytes, the plan finds the other encodings of each chunk.
        if !stores.iter().any(|store| store.has(&cid).unwrap_or(false)) {
            forms.extend(chunks.find_forms(store, &cid)?);
        }
        for form in forms {
            if form != cid {
                plan.add(form)?;
            }
            chunks.add_to_plan(store, &form, &mut plan)?;
        }
    }
    Ok(plan)
}

/// Denies the blocks of a plan, and deletes them from both stores. A second call continues after an error. Blocks the thread.
///
/// # Errors
/// Other files have some of the blocks and `choice` is `None`; nothing was changed then. Or a store fails.
pub fn deny(
    public: &Store,
    private: &PrivateContent,
    mut plan: DenialPlan,
    choice: Option<SharedBlocksChoice>,
) -> Result<DenyResult> {
    let cid = plan.cid();
    let shared = plan.search_refs()?;
    let mut warnings = Vec::new();
    if shared.count() > 0 {
        let overlap = format!(
            "{cid} shares blocks with other files, in {}",
            list_roots(&shared.roots.iter().copied().collect())
        );
        match choice {
            Some(SharedBlocksChoice::Keep) => {
                plan.keep(&shared);
                warnings.push(format!("{overlap}; these blocks are still stored and served"));
            }
            Some(SharedBlocksChoice::Delete) => plan.delete(&shared),
            None => {
                let hint = "nothing was changed; `--shared keep` leaves these blocks and files as they are, and \
                            `--shared delete` denies the blocks too, which breaks these files";
                return Err(ApiError::new(ErrorCode::Refused, overlap).with_hint(hint));
            }
        }
    }
    public.deny(&plan, unix_seconds())?;
    let blocks = u64::try_from(plan.count()).unwrap_or(u64::MAX);
    let mut deleted = ByteCount::ZERO;
    let mut partial = Vec::new();
    let mut removed = Vec::new();
    for store in stores(public, private) {
        let dropped = store.drop_denied()?;
        if let Err(error) = store.erase(&dropped) {
            let error = error_chain(&error);
            warnings
                .push(format!("the bytes cannot be read, but are still on the disk: {error}; run `pop gc`"));
        }
        deleted = deleted.saturating_add(dropped.size);
        partial.extend(dropped.partial.into_iter().map(CidText));
        removed.extend(dropped.removed.into_iter().map(CidText));
    }
    removed.iter().try_for_each(|root| private.end_access(&root.0))?;
    Ok(DenyResult { cid: cid.into(), blocks, deleted, partial, removed, responses: 0, warnings })
}

/// Returns the stores to which the deny list applies.
pub fn stores(public: &Store, private: &PrivateContent) -> Vec<Store> {
    [Some(public), private.store()].into_iter().flatten().cloned().collect()
}
