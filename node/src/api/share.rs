//! Tickets for local content.

use pop_api_error::{ApiError, Result};
use pop_content::commit::private_error;
use pop_content::get as getting;
use pop_content::private::PrivateContent;
use pop_content::twins::{find_public, find_versions, same_source};
use pop_dag::{Cid, DagScope, Scope};
use pop_net::{Multiaddr, dialable_addresses};
use pop_rpc::{
    CidPath, ErrorCode, Reporter, ShareParams, SharePrivateParams, ShareResult, ShareWatchParams, Ticket,
    TicketAccess,
};
use pop_store::Store;
use pop_units::ByteCount;

use super::content::{run_on_store, run_on_store_of};
use super::peers::parse_peer;
use crate::node::NodeState;
use crate::publication::{needs_publishing, publish_stored};

/// Creates a ticket, with which others can retrieve public content. All of the content must be stored on this node.
pub(super) async fn share(node: &NodeState, params: ShareParams) -> Result<ShareResult> {
    let (target, private) = (params.cid, node.private.clone());
    let wanted = target.clone();
    let size = run_on_store(node, move |store| {
        if !getting::is_complete(store, &wanted)? && private.contains(&wanted.cid)? {
            return Err(private_error(&wanted.cid));
        }
        let size = stored_size(store, &wanted)?;
        if !store.is_public(&wanted.cid) {
            let message = format!("this node has not published {}", wanted.cid);
            return Err(ApiError::new(ErrorCode::Refused, message)
                .with_hint("`pop share ROOT --public` publishes its root, which `pop list` shows"));
        }
        Ok(size)
    })
    .await?;
    create_ticket(node, target, size, TicketAccess::Public).await
}

/// Publishes private or fetched content, and creates a ticket for it.
pub(super) async fn share_public(node: &NodeState, params: ShareParams) -> Result<ShareResult> {
    let (root, private) = (params.cid.cid, node.private.clone());
    let wanted = params.cid.clone();
    if !needs_publishing(node, root, &wanted.path).await? {
        node.sites.check_publishable(root).await?;
    }
    run_on_store(node, move |store| match private.contains(&root)? {
        true => private.make_public(&root, store),
        false => {
            stored_size(store, &wanted)?;
            publish_stored(store, &private, &root).map(drop)
        }
    })
    .await?;
    share(node, params).await
}

/// Makes content private, and creates a ticket for all who have it, or for the named peers. Those replace all earlier access.
pub(super) async fn share_private(node: &NodeState, params: SharePrivateParams) -> Result<ShareResult> {
    let peers = params.to.iter().map(|text| parse_peer(text)).collect::<Result<Vec<_>>>()?;
    let (target, private) = (params.cid, node.private.clone());
    node.sites.check_unused(&target.cid)?;
    let wanted = target.clone();
    let (size, access, twins, similar) = run_on_store(node, move |public| {
        let root = wanted.cid;
        if !private.contains(&root)? {
            check_only_content(public, &wanted)?;
        }
        let store = private.make_private(&root, public)?;
        check_only_content(&store, &wanted)?;
        check_not_public(public, &store, &root)?;
        let size = stored_size(&store, &wanted)?;
        let twins = find_public(public, &store, &root)?;
        if peers.is_empty() {
            return Ok((
                size,
                TicketAccess::Key(*private.key(&root)?.as_bytes()),
                twins,
                SimilarShares::default(),
            ));
        }
        let was_shared = private.is_shared_beyond(&root, &peers)?;
        let mut similar = find_similar_shares(&private, &store, &root)?;
        private.allow_peers(&root, &peers)?;
        similar.earlier.iter().try_for_each(|other| private.end_shares(other).map(drop))?;
        similar.earlier.extend(was_shared.then_some(root));
        Ok((size, TicketAccess::NamedPeers, twins, similar))
    })
    .await?;
    node.trade.cancel_copies(target.cid).await;
    let mut shared = create_ticket(node, target, size, access).await?;
    shared.public_twins = twins.into_iter().map(Into::into).collect();
    shared.ended = similar.earlier.into_iter().map(Into::into).collect();
    shared.still_shared = similar.others.into_iter().map(Into::into).collect();
    Ok(shared)
}

/// The shared roots with a name and a file of another root.
#[derive(Default)]
struct SimilarShares {
    /// Those from its paths, whose shares end.
    earlier: Vec<Cid>,
    /// Those from other paths, whose shares stay.
    others: Vec<Cid>,
}

/// Returns the other shared roots that have a name and a file of `root`. Each change of a time makes a
/// new root, so an earlier ticket for the same path rarely has the same one. Blocks the thread.
///
/// # Errors
/// A root with the same name and a common file is shared, and the path of one of them is unknown.
fn find_similar_shares(private: &PrivateContent, store: &Store, root: &Cid) -> Result<SimilarShares> {
    let mut similar = SimilarShares::default();
    for other in find_versions(store, root)? {
        if !private.is_shared(&other)? {
            continue;
        }
        let Some(is_same) = same_source(store, root, &other)? else {
            let message = format!(
                "{other} is shared too, and may be an earlier version: it has the same name and a common file"
            );
            return Err(ApiError::new(ErrorCode::Refused, message).with_hint(format!(
                "end that share first with `pop rm {other}`; to keep it, give this one another name with --name"
            )));
        };
        if is_same { similar.earlier.push(other) } else { similar.others.push(other) }
    }
    Ok(similar)
}

/// Reports the downloads of stored content, and serves its link.
pub(super) async fn watch(node: &NodeState, params: ShareWatchParams, progress: Reporter) -> Result<String> {
    let target = params.cid.clone();
    let check =
        move |store: &Store| stored_size(store, &target).map(|_| (store.clone(), store.protect(&target.cid)));
    let (store, _guard) = run_on_store_of(node, &params.cid.cid, check).await?;
    crate::shares::watch(node, store, params, &progress).await
}

/// Returns the size of content. Fails if it is not stored locally, or lacks more than a denial has deleted.
fn stored_size(store: &Store, target: &CidPath) -> Result<ByteCount> {
    if getting::is_complete(store, target)? {
        let scope = Scope::new(target.path.clone(), DagScope::All);
        return getting::target_and_size(store, &target.cid, &scope).map(|(_, size)| size);
    }
    if let Some(found) = store.ref_meta(&target.cid)?
        && store.has_lost_denied(&target.cid)
        && check_only_content(store, target).is_ok()
    {
        return Ok(found.size);
    }
    let error = ApiError::new(ErrorCode::NotFound, format!("{target} is not stored here, or not completely"));
    Err(error.with_hint("fetch it first with `pop get CID --keep-only`"))
}

/// Returns an error if `target` is only a part of its root. A client that may fetch a part of a private root may fetch
/// all of it.
fn check_only_content(store: &Store, target: &CidPath) -> Result<()> {
    let names = store.get_ref(&target.cid)?.map(|found| found.keys).unwrap_or_default();
    let is_all = match &target.path[..] {
        [] => true,
        [name] => matches!(&names[..], [only] if only.name == *name),
        _ => false,
    };
    if is_all {
        return Ok(());
    }
    let message =
        format!("{target} is only a part of the root {}, which can be private only as a whole", target.cid);
    Err(ApiError::new(ErrorCode::Usage, message)
        .with_hint("share the file or directory itself: `pop share PATH`"))
}

/// Fails if the public store has content of a private root, because the content belongs to another root too.
fn check_not_public(public: &Store, private: &Store, root: &Cid) -> Result<()> {
    let entries = private.get_ref(root)?.map(|found| found.keys).unwrap_or_default();
    for cid in entries.iter().map(|entry| &entry.cid).chain([root]) {
        if public.has(cid)? && pop_dag::identity_data(cid).is_none() {
            let message =
                format!("{cid} is also a part of another root on this node, which all nodes can fetch");
            return Err(ApiError::new(ErrorCode::Refused, message)
                .with_hint("find that root with `pop list`, remove it with `pop rm ROOT`, and try again"));
        }
    }
    Ok(())
}

/// Creates a ticket with the addresses of this node and, for public content, of its holders.
async fn create_ticket(
    node: &NodeState,
    target: CidPath,
    size: ByteCount,
    access: TicketAccess,
) -> Result<ShareResult> {
    let listening = node.net.reachable_addresses().await?;
    let addresses = dialable_addresses(&node.config.announce, &listening);
    let root = target.cid.into();
    let peer = node.net.local_peer_id().to_bytes();
    let ticket = Ticket::new(target, peer, addresses.iter().map(Multiaddr::to_vec).collect(), access);
    let ticket = ticket.map_err(|error| {
        ApiError::of(ErrorCode::BadInput, &error)
            .with_hint("share the content by its own CID instead of a path")
    })?;
    let ticket = super::ticket_peers::add_holders(node, ticket).await;
    Ok(ShareResult {
        root,
        size,
        ticket,
        public_twins: Vec::new(),
        ended: Vec::new(),
        still_shared: Vec::new(),
    })
}
