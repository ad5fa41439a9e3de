//! API methods for content.

use pop_api_error::{ApiError, Result};
use pop_config::PeerAccess;
use pop_content::archive::CarVersion;
use pop_content::commit::{CommitOptions, OtherAudience};
use pop_content::open_tx::{self, TxSelector};
use pop_content::output::OutputRecord;
use pop_content::price_check::NewPublication;
use pop_content::{
    add as adding, archive, commit as committing, find as finding, import as importing, listing,
    put as putting, remove as removing, site,
};
use pop_dag::{Cid, DagScope};
use pop_rpc::{
    AddParams, AddResult, CommitParams, CommitResult, DispatchParams, DispatchResult, ErrorCode,
    ExportParams, ExportResult, FindParams, FindResult, FreedSpace, GcParams, GetParams, ImportParams,
    ImportResult, KeyParams, PinState, PutParams, PutResult, RefEntry, Replication, Reporter, RootParams,
    Scope, StoreStatistics, Ticket, TxStatus,
};
use pop_store::Store;
use pop_task::Cancel;
use pop_trade::{DispatchOptions, Recipients};
use pop_units::{ByteCount, ReplicationFactor};
use pop_zones::Mirrors;

use super::gc_hint::with_gc_hint;
use super::inner_content;
use super::peers::parse_peer;
use crate::node::NodeState;
use crate::publication;
use crate::resources::is_disk_full;

/// The number of copies of a root for which the caller names none.
const DEFAULT_COPIES: ReplicationFactor = ReplicationFactor::new(2);
/// The reason why content with a price gets no copies by default.
const NO_FREE_COPIES: &str =
    "this content has a price, so the node sends no copies, which a dishonest holder could give away";

/// Runs blocking work with the store of public content in the thread pool.
pub(super) async fn run_on_store<T: Send + 'static>(
    node: &NodeState,
    work: impl FnOnce(&Store) -> Result<T> + Send + 'static,
) -> Result<T> {
    let store = node.store.clone();
    node.pool.run(move || work(&store)).await?
}

/// Like [`run_on_store`], but uses the store that contains this root or block: that of private content, or the public
/// one. A small body of a zone first becomes a ref.
pub(super) async fn run_on_store_of<T: Send + 'static>(
    node: &NodeState,
    cid: &Cid,
    work: impl FnOnce(&Store) -> Result<T> + Send + 'static,
) -> Result<T> {
    let (private, cid) = (node.private.clone(), *cid);
    let choose = move |public: &Store| match private.store() {
        Some(store) if !public.has(&cid)? && store.has(&cid)? => work(store),
        Some(_) | None => {
            public.objects().promote_body(&cid, pop_task::unix_seconds())?;
            work(public)
        }
    };
    run_on_store(node, choose).await
}

/// Like [`run_on_store`], but uses the store that a `get` or `ls` with these parameters reads: that of private content,
/// or the public one.
pub(super) async fn blocking_for<T: Send + 'static>(
    node: &NodeState,
    params: &GetParams,
    work: impl FnOnce(&Store) -> Result<T> + Send + 'static,
) -> Result<T> {
    if !params.ticket.as_ref().is_some_and(Ticket::is_private) {
        return run_on_store_of(node, &params.cid.cid, work).await;
    }
    let private = node.private.clone();
    node.pool.run(move || work(&private.create_store()?)).await?
}

/// Like [`run_on_store`], for work that changes a transaction. Such work takes turns for each transaction.
async fn run_on_tx<T: Send + 'static>(
    node: &NodeState,
    tx: Option<String>,
    work: impl FnOnce(&Store, &TxSelector) -> Result<T> + Send + 'static,
) -> Result<T> {
    let selector = TxSelector::parse(tx)?;
    let lock = node.tx.lock(&selector.staging_name()).await;
    run_on_store(node, move |store| {
        let _lock = lock;
        work(store, &selector)
    })
    .await
}

/// Returns the entries of an open transaction.
pub(super) async fn status(node: &NodeState, params: pop_rpc::StatusParams) -> Result<TxStatus> {
    let selector = TxSelector::parse(params.tx)?;
    run_on_store(node, move |store| putting::tx_status(store, &selector)).await
}

/// Lists the open transactions.
pub(super) async fn tx_list(node: &NodeState) -> Result<Vec<pop_rpc::ListedTx>> {
    run_on_store(node, open_tx::list).await
}

/// Deletes an open transaction with its blocks.
pub(super) async fn tx_discard(
    node: &NodeState,
    params: pop_rpc::TxDiscardParams,
) -> Result<pop_rpc::ListedTx> {
    run_on_tx(node, Some(params.tx), open_tx::discard).await
}

/// Lists the roots that are stored on this node, the least recently used first.
pub(super) async fn list(node: &NodeState) -> Result<Vec<RefEntry>> {
    let private = node.private.clone();
    let mut pins = Mirrors(&node.zones).pinned_roots().await?;
    let rows = move |public: &Store| {
        let mut refs = public.refs()?;
        refs.extend(public.objects().list_bodies());
        refs.sort_by_key(|found| (found.frequency, found.last_used));
        let mut rows: Vec<RefEntry> = refs.into_iter().map(listing::ref_entry).collect();
        rows.iter_mut().for_each(|row| row.published = public.is_published(&row.root.0));
        // The bodies of zones are recorded as incomplete, so that they are not announced.
        for row in rows.iter_mut().filter(|row| !row.complete) {
            row.complete = public.is_unlisted(&row.root.0)?;
        }
        for row in rows.iter_mut().filter(|row| row.keys.is_empty()) {
            row.keys.extend(pins.remove(&row.root.0));
        }
        let hidden = private.store().map(Store::refs).transpose()?.unwrap_or_default();
        let private_row = |found| RefEntry { private: true, ..listing::ref_entry(found) };
        rows.extend(hidden.into_iter().map(private_row));
        rows.iter_mut().for_each(|row| row.price = listing::listed_price(public, &row.root.0));
        Ok(rows)
    };
    let mut rows = run_on_store(node, rows).await?;
    super::leases::add_publishers(node, &mut rows);
    Ok(rows)
}

/// Returns the store's disk usage and the hit statistics of its eviction policies.
pub(super) async fn store(node: &NodeState) -> Result<StoreStatistics> {
    let private = node.private.clone();
    let backing_store = match &node.backed {
        Some(backed) => Some(backed.current_status().await),
        None => None,
    };
    let statistics = move |store: &Store| {
        let used = private.store().map_or(ByteCount::ZERO, Store::used);
        Ok(StoreStatistics { private: used, backing_store, ..listing::store_statistics(store.stats()) })
    };
    run_on_store(node, statistics).await
}

/// Pins or unpins a root. A pin publishes it until it ends, unless it is private or the bundle of a site.
pub(super) async fn set_pinned(node: &NodeState, params: RootParams, pinned: bool) -> Result<PinState> {
    let root = params.root;
    let checked_prices = node.store.prices_version();
    if pinned {
        run_on_store(node, move |store| Ok(store.keep_price(&root.0)?)).await?;
        publication::prepare(node, root.0).await?;
        publication::check_prices(node, root.0).await?;
        inner_content::make_root(node, root.0).await?;
    } else {
        Mirrors(&node.zones).check_unused(&root.0).await?;
    }
    publication::on_owner_pin(node, root.0, pinned).await?;
    node.sites.on_owner_pin(root.0, pinned).await?;
    let public = node.store.clone();
    let private = node.private.clone();
    let pin = move |store: &Store| {
        let _hold = public.hold_prices(false);
        if pinned {
            if public.prices_version() != checked_prices {
                NewPublication::pinned(&root.0, &public, private.store()).check_keeps_prices()?;
            }
            site::publish_pin(store, &root.0)?;
        } else {
            store.end_pin_publication(&root.0)?;
        }
        Ok(store.set_pinned(&root.0, pinned)?)
    };
    run_on_store_of(node, &root.0, pin).await?;
    let published = run_on_store(node, move |store| Ok(store.is_published(&root.0))).await?;
    Ok(PinState { root, pinned, published })
}

/// Removes a root from the store.
pub(super) async fn rm(node: &NodeState, params: RootParams) -> Result<FreedSpace> {
    let (root, private) = (params.root.0, node.private.clone());
    node.sites.check_unused(&root)?;
    Mirrors(&node.zones).check_unused(&root).await?;
    let remove = move |public: &Store| match private.contains(&root)? {
        true => private.remove_root(&root),
        false => removing::remove_root(public, &root),
    };
    let freed = match run_on_store(node, remove).await {
        Ok(freed) => freed,
        Err(error) => return Err(inner_content::explain_removal(node, root, error).await),
    };
    node.trade.cancel_copies(root).await;
    run_on_store(node, move |public| Ok(public.forget_price(&root)?)).await?;
    Ok(FreedSpace { freed, verified: None })
}

/// Frees the disk space of unused blocks and, if requested, verifies every block.
pub(super) async fn gc(node: &NodeState, params: GcParams, progress: Reporter) -> Result<FreedSpace> {
    if params.verify && params.dry_run {
        let message =
            "--verify and --dry-run cannot be used together, because verifying removes damaged blocks";
        return Err(ApiError::new(ErrorCode::Usage, message).with_hint("use either --verify or --dry-run"));
    }
    let cancel = Cancel::default();
    let _guard = cancel.cancel_on_drop();
    let private = node.private.clone();
    let zones = node.zones.clone();
    let repo = node.repo.clone();
    run_on_store(node, move |public| {
        let stores = || [Some(public), private.store()].into_iter().flatten();
        let verify = || {
            let verified = removing::verify_stores(stores(), &cancel, &progress)?;
            stores()
                .try_for_each(|store| crate::in_place::verify(store, &cancel, &progress))
                .map(|()| verified)
        };
        let verified = params.verify.then(verify);
        // A sweep drops damaged responses without a report, so it comes second.
        if !params.dry_run {
            zones.sweep_until(|| cancel.is_cancelled());
        }
        // Space is freed even if damaged blocks were found. The error about them takes precedence.
        let freed = stores().map(|store| removing::reclaim_space(store, params.dry_run));
        let freed = freed.reduce(|sum, freed| Ok(sum?.saturating_add(freed?)));
        let freed =
            freed.unwrap_or(Ok(ByteCount::ZERO)).map_err(|error| with_gc_hint(error, is_disk_full(&repo)));
        Ok(FreedSpace { verified: verified.transpose()?, freed: freed? })
    })
    .await
}

/// Makes all paths in the parameters of `put` absolute.
fn resolve_paths(node: &NodeState, params: &mut PutParams) -> Result<()> {
    for path in params.paths.iter_mut().chain(params.pipes.iter_mut().map(|pipe| &mut pipe.path)) {
        *path = node.resolve_path(path)?;
    }
    Ok(())
}

/// Adds files and directories to the open transaction.
pub(super) async fn put(node: &NodeState, mut params: PutParams, progress: Reporter) -> Result<PutResult> {
    resolve_paths(node, &mut params)?;
    putting::check_paths(&params.paths)?;
    let tx = params.tx.take();
    let job = putting::PutJob::from_params(params)?.without(node.secret_paths());
    let cancel = Cancel::default();
    let _guard = cancel.cancel_on_drop();
    run_on_tx(node, tx, move |store, selector| job.run(store, selector, &cancel, &progress)).await
}

/// Removes an entry from an open transaction.
pub(super) async fn unput(node: &NodeState, KeyParams { key, tx }: KeyParams) -> Result<TxStatus> {
    run_on_tx(node, tx, move |store, selector| putting::remove_entry(store, selector, &key)).await
}

/// Adds files and directories under a new root, and asks other nodes to store copies. Does not change the open
/// transaction.
pub(super) async fn add(node: &NodeState, params: AddParams, progress: Reporter) -> Result<AddResult> {
    add_root(node, params, false, progress).await
}

/// Like [`add`], but the store refers to the files.
pub(super) async fn add_in_place(
    node: &NodeState,
    params: AddParams,
    progress: Reporter,
) -> Result<AddResult> {
    add_root(node, params, true, progress).await
}

async fn add_root(
    node: &NodeState,
    mut params: AddParams,
    is_in_place: bool,
    progress: Reporter,
) -> Result<AddResult> {
    if params.put.tx.is_some() {
        return Err(
            ApiError::new(ErrorCode::Usage, "add takes no transaction").with_hint("use put and commit")
        );
    }
    resolve_paths(node, &mut params.put)?;
    putting::check_paths(&params.put.paths)?;
    let dispatch = Copies::new(&params.replication, params.named_only, DEFAULT_COPIES)?;
    if params.private && dispatch.options.factor.get() > 0 {
        return Err(private_copies_error());
    }
    // A pipe, or a copy of the files that a command has made in the repo, does not show where they are from.
    let mut sources = params.put.paths.clone();
    sources.retain(|path| params.private && !path.starts_with(&node.repo));
    let private = node.private.clone();
    let other = if params.private {
        OtherAudience::Public(node.store.clone())
    } else {
        OtherAudience::Private(private.clone())
    };
    let options = CommitOptions {
        pin: params.replication.pin,
        price: params.replication.price,
        node_price: node.trade.prices().node_price(),
        other: Some(other),
    };
    let job = putting::PutJob::from_params(params.put)?.without(node.secret_paths()).in_place(is_in_place);
    let cancel = Cancel::default();
    let guard = cancel.cancel_on_drop();
    let reporter = progress.clone();
    let add = move |public: &Store| {
        let store = if params.private { &private.create_store()? } else { public };
        let (root, read) = adding::add(store, &job, &options, &cancel, &reporter)?;
        pop_content::twins::record_source(store, &root, &sources)?;
        Ok((root, read))
    };
    let (root, read) = run_on_store(node, add).await?;
    drop(guard);
    let mut committed = publish(node, root, dispatch, &progress).await?;
    committed.warnings.extend(read.warnings.iter().cloned());
    if params.private {
        // The gateway does not serve it.
        committed.website = None;
    }
    Ok(AddResult { entries: read.entries(), excluded: read.excluded, skipped: read.skipped, committed })
}

/// Finds local content by name.
pub(super) async fn find(node: &NodeState, params: FindParams) -> Result<Vec<FindResult>> {
    let private = node.private.clone();
    run_on_store(node, move |public| {
        let mut found = finding::find_by_name(public, &params.name)?;
        if let Some(store) = private.store() {
            found.extend(finding::find_by_name(store, &params.name)?);
        }
        Ok(found)
    })
    .await
}

/// Commits the open transaction, and asks other nodes to store copies of its root.
pub(super) async fn commit(
    node: &NodeState,
    params: CommitParams,
    progress: Reporter,
) -> Result<CommitResult> {
    let options = Copies::new(&params.replication, params.named_only, DEFAULT_COPIES)?;
    let commit = CommitOptions {
        node_price: node.trade.prices().node_price(),
        pin: params.replication.pin,
        price: params.replication.price,
        other: Some(OtherAudience::Private(node.private.clone())),
    };
    let root = run_on_tx(node, params.tx.clone(), move |store, selector| {
        committing::commit_open_tx(store, selector, &commit)
    })
    .await?;
    publish(node, root, options, &progress).await
}

/// Asks other nodes to store copies of a new root. If it is a website, the result also has its URL and warnings about
/// it.
async fn publish(node: &NodeState, root: Cid, copies: Copies, progress: &Reporter) -> Result<CommitResult> {
    let (size, site, mut warnings) = run_on_store_of(node, &root, move |store| {
        let site = site::find_site(store, &root);
        let warnings = site::redirects_warnings(store, &site.unwrap_or(root));
        Ok((committing::ref_size(store, &root)?, site, warnings))
    })
    .await?;
    node.trade.prices().note_sales();
    let gateway = node.gateway.get();
    let website = site.and_then(|site| gateway.as_ref()?.website_url(&site));
    if site.is_some() && website.is_none() {
        warnings.extend(gateway.and_then(|urls| urls.note));
    }
    let dispatched = replicate(node, root, size, copies.clone(), progress).await?;
    copies.check(&dispatched)?;
    Ok(CommitResult { dispatched, website, warnings })
}

/// Asks other nodes to store copies of a root. That publishes one that only members would get.
pub(super) async fn dispatch(
    node: &NodeState,
    params: DispatchParams,
    progress: Reporter,
) -> Result<DispatchResult> {
    if params.replication.price.is_some() {
        return Err(ApiError::new(ErrorCode::Usage, "dispatch does not change a price")
            .with_hint("run `pop price set ROOT PRICE` first"));
    }
    let copies = Copies::new(&params.replication, params.named_only, DEFAULT_COPIES)?;
    let (root, private) = (params.root.0, node.private.clone());
    let is_closed = copies.options.factor.get() > 0 && publication::needs_publishing(node, root, &[]).await?;
    let size = run_on_store(node, move |store| match private.contains(&root)? {
        true => Err(private_copies_error()),
        false => committing::ref_size(store, &root),
    })
    .await?;
    if copies.options.factor.get() == 0 {
        node.trade.forget_replicas(root).await?;
        node.trade.cancel_copies(root).await;
    } else if is_kept_for_sale(node, root, copies.options.recipients).await? {
        return Err(ApiError::new(ErrorCode::Refused, NO_FREE_COPIES)
            .with_hint("to send them anyway, add --cache-rf 2"));
    } else if is_closed && publication::publish(node, root).await? {
        progress.note("dispatch", format!("{root} is published now, so everyone who knows it can read it"));
    }
    let dispatched = replicate(node, root, size, copies.clone(), &progress).await?;
    copies.check(&dispatched)?;
    Ok(dispatched)
}

/// Returns the error for a request that other nodes should store copies of private content.
fn private_copies_error() -> ApiError {
    ApiError::new(
        ErrorCode::Refused,
        "private content has no copies at other nodes, which would offer it to all",
    )
    .with_hint("make it public first with `pop share ROOT --public`")
}

/// The copies that a call asks for, and the nodes that may get them.
#[derive(Clone)]
struct Copies {
    options: DispatchOptions,
    /// Whether the caller has asked for this number, so that fewer copies are an error.
    is_required: bool,
}

impl Copies {
    /// Converts the API's options for copies on other nodes.
    fn new(terms: &Replication, named_only: Option<bool>, default: ReplicationFactor) -> Result<Self> {
        let is_named_only = named_only.unwrap_or(terms.cache_rf.is_none());
        let options = DispatchOptions {
            recipients: if is_named_only { Recipients::Named } else { Recipients::Any },
            factor: terms.cache_rf.unwrap_or(default),
            peers: terms.peers.iter().map(|text| parse_peer(text)).collect::<Result<_>>()?,
            attempts: terms.attempts,
            backoff: terms.backoff.as_duration(),
        };
        Ok(Self { options, is_required: terms.cache_rf.is_some() && !is_named_only })
    }

    /// Fails if a root has fewer copies than the caller has asked for.
    fn check(&self, DispatchResult { root, requested, caches, .. }: &DispatchResult) -> Result<()> {
        if !self.is_required || caches.len() >= usize::from(*requested) {
            return Ok(());
        }
        let message = format!("{root} is stored, but has only {} of {requested} copies", caches.len());
        Err(ApiError::new(ErrorCode::Refused, message).with_hint(format!(
            "the node keeps asking; name more nodes with `pop connect ADDR`, and check with `pop replicas {root}`"
        )))
    }
}

/// Returns whether a root gets no copies, because it has a price and the owner has not asked for a number of them.
async fn is_kept_for_sale(node: &NodeState, root: Cid, recipients: Recipients) -> Result<bool> {
    let prices = node.trade.prices();
    Ok(recipients == Recipients::Named && !node.pool.run(move || prices.is_free(&root)).await?)
}

/// Asks other nodes to store copies of a root. The result lists the peers with a copy, which can be fewer than requested.
async fn replicate(
    node: &NodeState,
    root: Cid,
    size: pop_units::ByteCount,
    Copies { options, .. }: Copies,
    progress: &Reporter,
) -> Result<DispatchResult> {
    let recipients = options.recipients;
    let mut requested = options.factor.get();
    if requested > 0 && is_kept_for_sale(node, root, recipients).await? {
        progress.note("dispatch", format!("{NO_FREE_COPIES}; --cache-rf {requested} sends them"));
        requested = 0;
    }
    let caches = match requested {
        0 => Vec::new(),
        _ => node.trade.dispatch(root, size, options, progress.clone()).await?,
    };
    if caches.len() < usize::from(requested) {
        let access = node.settings.borrow().peer_access;
        let strangers =
            node.net.peers().await?.iter().filter(|known| !node.net.is_named(&known.peer)).count();
        match (access, strangers) {
            (PeerAccess::Members, _) => progress
                .note("dispatch", "copies go only to members of the cluster, because peer_access is members"),
            (PeerAccess::All, _) if recipients == Recipients::Any => {}
            (PeerAccess::All | PeerAccess::Named, 0) => {}
            (PeerAccess::All | PeerAccess::Named, count) => progress.note(
                "dispatch",
                format!(
                    "{count} connected {} not asked: copies go only to members and named nodes; to name a node of \
                     `pop peers`, run: pop connect PEER",
                    if count == 1 { "node was" } else { "nodes were" }
                ),
            ),
        }
    }
    let caches = caches.into_iter().map(Into::into).collect();
    Ok(DispatchResult { root: root.into(), size, requested, caches })
}

/// Imports a CAR archive.
pub(super) async fn import(
    node: &NodeState,
    params: ImportParams,
    progress: Reporter,
) -> Result<ImportResult> {
    let copies = Copies::new(&params.replication, None, ReplicationFactor::new(0))?;
    let cancel = Cancel::default();
    let guard = cancel.cancel_on_drop();
    let ImportParams { path, complete, allow_padding, framed, replication } = params;
    let commit = CommitOptions {
        node_price: node.trade.prices().node_price(),
        pin: replication.pin,
        price: replication.price,
        other: Some(OtherAudience::Private(node.private.clone())),
    };
    let order =
        importing::ImportOptions { path: node.resolve_path(&path)?, framed, commit, complete, allow_padding };
    let reporter = progress.clone();
    let imported =
        run_on_store(node, move |store| importing::import(store, &order, &cancel, &reporter)).await?;
    drop(guard);
    node.trade.prices().note_sales();
    let mut dispatched = Vec::new();
    // An archive can have thousands of roots, so their sizes are read only if they are replicated.
    let replicated = if copies.options.factor.get() == 0 { &[][..] } else { &imported.roots[..] };
    for root in replicated.iter().copied() {
        let size = run_on_store(node, move |store| committing::ref_size(store, &root)).await?;
        dispatched.push(replicate(node, root, size, copies.clone(), &progress).await?);
    }
    // All roots are dispatched first, so that the node keeps asking for the copies of each.
    dispatched.iter().try_for_each(|root| copies.check(root))?;
    Ok(ImportResult {
        missing: imported.missing.count,
        missing_first: imported.missing.to_api_list(),
        roots: imported.roots.into_iter().map(Into::into).collect(),
        blocks: imported.blocks,
        size: imported.size,
        caches: dispatched.into_iter().flat_map(|root| root.caches).collect(),
    })
}

/// Exports a CAR archive.
pub(super) async fn export(
    node: &NodeState,
    params: ExportParams,
    progress: Reporter,
) -> Result<ExportResult> {
    let output = node.resolve_path(&params.output)?;
    let version = match params.car_version {
        1 => CarVersion::V1,
        2 => CarVersion::V2,
        other => {
            let message = format!("unsupported CAR version {other}");
            return Err(ApiError::new(ErrorCode::Usage, message).with_hint("use version 1 or 2"));
        }
    };
    let what = match params.scope {
        Scope::Block => DagScope::Block,
        Scope::Entity => DagScope::Entity,
        Scope::All => DagScope::All,
    };
    let cancel = Cancel::default();
    let _guard = cancel.cancel_on_drop();
    let (tmp, umask) = (node.repo.join("tmp"), params.umask);
    let order =
        archive::ExportOptions { target: params.cid, what, output, umask, version, partial: params.partial };
    let root = order.target.cid;
    run_on_store_of(node, &root, move |store| {
        let _record = OutputRecord::create(&tmp, &order.output);
        archive::export(store, order, &cancel, &progress)
            .map_err(|error| pop_content::retrieval::repair::explain_missing(store, &root, error))
    })
    .await
}
