//! The owner's ways to publish a root that only members get, such as the files of a site or the body of a zone.

use std::collections::BTreeSet;

use pop_api_error::{ApiError, Result};
use pop_content::archive::ref_entries;
use pop_content::price_check::NewPublication;
use pop_content::private::PrivateContent;
use pop_content::site::{commit_new, may_be_bundle, publish_pin};
use pop_dag::{Audience, Cid};
use pop_rpc::ErrorCode;
use pop_store::{Batch, Ref, Store};
use pop_task::unix_seconds;
use tokio::sync::Mutex;

use crate::node::NodeState;

/// The table of the roots that are pinned because a name follows their site. Its keys are the binary CIDs.
const NAME_PINS: &str = "names/pins";
/// The value in [`NAME_PINS`] for a root that the owner has pinned too. Other rows have no value.
const OWNER_TOO: &[u8] = b"owner";

/// Held while [`NAME_PINS`] and the pins of its roots change.
static NAME_PIN_CHANGE: Mutex<()> = Mutex::const_new(());

/// Checks that a root may be published, and gives the files of a site or the body of a zone the ref that this needs. Cancel safe.
pub(crate) async fn prepare(node: &NodeState, root: Cid) -> Result<()> {
    node.sites.check_publishable(root).await?;
    let is_of_site = node.sites.check_unused(&root).is_err();
    let store = node.store.clone();
    let add_ref = move || -> Result<()> {
        store.objects().promote_body(&root, unix_seconds())?;
        store.objects().list_body(&root, unix_seconds())?;
        // Only the member that has deployed a version has a ref for its files.
        if is_of_site && store.has(&root)? && !store.ref_meta(&root)?.is_some_and(|found| found.complete) {
            commit_new(&store, |staging| {
                Ok((Ref { keys: ref_entries(&root, staging), ..Ref::new(root) }, ()))
            })?;
        }
        Ok(())
    };
    node.pool.run(add_ref).await?
}

/// Fails if a stored root would give priced data away, once it is pinned and published. Cancel safe.
///
/// The name of a site has no such check, so that no deploy fails for it. Sold blocks keep their price there too.
pub(crate) async fn check_prices(node: &NodeState, root: Cid) -> Result<()> {
    let store = node.store.clone();
    let private = node.private.clone();
    node.pool.run(move || NewPublication::pinned(&root, &store, private.store()).check_keeps_prices()).await?
}

/// Returns whether a root is stored, but not even named nodes get it. In that case it is [prepared](prepare). Cancel safe.
///
/// # Errors
/// The root cannot be published, or the owner has named only a `path` below it.
pub(crate) async fn needs_publishing(node: &NodeState, root: Cid, path: &[String]) -> Result<bool> {
    let store = node.store.clone();
    let is_closed = move || -> Result<bool> {
        store.objects().promote_body(&root, unix_seconds())?;
        let is_closed = store.has(&root)? && !store.view(Audience::NamedNodes, root).allows(&root);
        if is_closed && store.ref_meta(&root)?.is_some() && may_be_bundle(&store, &root)? {
            let message = format!("{root} is the bundle of a site, which only members get");
            return Err(ApiError::new(ErrorCode::Refused, message).with_hint(
                "to publish the files of a version, use the root that `pop site history SITE` lists",
            ));
        }
        Ok(is_closed)
    };
    let is_closed = node.pool.run(is_closed).await??;
    if is_closed && !path.is_empty() {
        let message = format!("only members get {root}, and it can be published only as a whole");
        return Err(ApiError::new(ErrorCode::Refused, message)
            .with_hint(format!("add that part with `pop add`, or publish all of it with `pop pin {root}`")));
    }
    if is_closed {
        prepare(node, root).await?;
    }
    Ok(is_closed)
}

/// Publishes a root until its ref is deleted. Returns false if it has no ref. Cancel safe.
pub(crate) async fn publish(node: &NodeState, root: Cid) -> Result<bool> {
    let store = node.store.clone();
    let private = node.private.clone();
    node.pool.run(move || publish_stored(&store, &private, &root)).await?
}

/// Like [`publish`], but blocks the thread.
///
/// # Errors
/// The root would give priced data away.
pub(crate) fn publish_stored(store: &Store, private: &PrivateContent, root: &Cid) -> Result<bool> {
    let _hold = store.hold_prices(false);
    let is_pinned = store.ref_meta(root)?.is_some_and(|found| found.pinned);
    NewPublication { is_pinned, ..NewPublication::pinned(root, store, private.store()) }
        .check_keeps_prices()?;
    Ok(store.publish(root)?)
}

/// Records that the owner pins or unpins a root. The owner's pin outlasts that of a name.
///
/// # Errors
/// The root must stay pinned for a name, or the store fails.
pub(crate) async fn on_owner_pin(node: &NodeState, root: Cid, is_pinned: bool) -> Result<()> {
    let _change = NAME_PIN_CHANGE.lock().await;
    let state = node.store.state();
    let record = move || -> Result<()> {
        if state.get(NAME_PINS, &root.to_bytes())?.is_none() {
            return Ok(());
        }
        state.apply(Batch::new().put(NAME_PINS, root.to_bytes(), if is_pinned { OWNER_TOO } else { &[] }))?;
        if is_pinned {
            return Ok(());
        }
        Err(ApiError::new(
            ErrorCode::Refused,
            format!("{root} is published for a name that follows its site"),
        )
        .with_hint("`pop name list` shows the names, and `pop name remove` ends one"))
    };
    node.pool.run(record).await?
}

/// Pins the current root of each public site that a name follows, and takes that back for all other roots.
///
/// # Errors
/// A root that `concerns` the caller cannot be published, or the store fails. The other roots are still changed.
pub(crate) async fn update_name_pins(
    node: &NodeState,
    concerns: impl Fn(&Cid) -> bool + Send + 'static,
) -> Result<()> {
    let _change = NAME_PIN_CHANGE.lock().await;
    let current = node.sites.roots().borrow().clone();
    let sites = node.names.list().into_iter().filter_map(|name| name.owner?.site);
    let followed: BTreeSet<Cid> = sites.filter_map(|site| current.get(&site).copied()).collect();
    let mut wanted = BTreeSet::new();
    let mut outcome = Ok(());
    for root in followed {
        let prepared = prepare(node, root).await;
        wanted.extend(prepared.is_ok().then_some(root));
        if concerns(&root) {
            outcome = outcome.and(prepared);
        }
    }
    let store = node.store.clone();
    let update = move || -> Result<()> {
        for (key, value) in store.state().scan(NAME_PINS, &[])? {
            if let Some(root) = Cid::try_from(key).ok().filter(|root| !wanted.contains(root)) {
                release_name_pin(&store, &root, value == OWNER_TOO)?;
            }
        }
        let pin = |root| {
            pin_for_name(&store, root).or_else(|error| if concerns(root) { Err(error) } else { Ok(()) })
        };
        wanted.iter().map(pin).reduce(Result::and).unwrap_or(Ok(()))
    };
    node.pool.run(update).await?.and(outcome)
}

/// Writes the row first, so that a crash leaves no pin without it. Blocks the thread.
fn pin_for_name(store: &Store, root: &Cid) -> Result<()> {
    let found = store.ref_meta(root)?.ok_or(pop_store::Error::NoRef { root: *root })?;
    if store.state().get(NAME_PINS, &root.to_bytes())?.is_none() {
        let value = if found.pinned { OWNER_TOO } else { &[] };
        store.state().apply(Batch::new().put(NAME_PINS, root.to_bytes(), value))?;
    }
    publish_pin(store, root)?;
    if !found.pinned {
        store.set_pinned(root, true)?;
    }
    Ok(())
}

/// Blocks the thread.
fn release_name_pin(store: &Store, root: &Cid, has_owner_pin: bool) -> Result<()> {
    if !has_owner_pin && store.ref_meta(root)?.is_some() {
        store.end_pin_publication(root)?;
        store.set_pinned(root, false)?;
    }
    Ok(store.state().apply(Batch::new().delete(NAME_PINS, root.to_bytes()).use_reserve())?)
}
