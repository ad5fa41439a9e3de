//! API methods for inviting followers, and for following a name.

use std::collections::BTreeMap;

use pop_api_error::{ApiError, Result};
use pop_config::PeerAccess;
use pop_exchange::follow::{Feed, FollowStep};
use pop_exchange::wire::AccessKey;
use pop_exchange::wire::follow::Contact;
use pop_ipfs::names::{IpnsName, KeptName};
use pop_net::{Multiaddr, PeerId, dialable_addresses};
use pop_rpc::{
    CommunityEntry, CommunityInvitation, CommunityInviteParams, ErrorCode, FollowEntry, FollowList,
    FollowParams, FollowRmParams, FollowState, FollowTicket, NamePublishParams, Reporter,
};
use pop_trade::{FeedStatus, FetchStatus};
use pop_units::ByteCount;

use crate::follow::{followable_root, unfollow, update_all};
use crate::node::NodeState;

/// The maximum length of the label in an invitation, which is that of the label of a key.
const MAX_LABEL: usize = 200;
/// The number of addresses of each follower in an invitation.
const FOLLOWER_ADDRESSES: usize = 2;
/// The number of followers in an invitation.
const FOLLOWERS: usize = 3;

/// Returns the invitation for an own name, a public site or a followed name. A site gets a name if it has none.
pub(super) async fn invite(node: &NodeState, params: CommunityInviteParams) -> Result<CommunityInvitation> {
    if node.settings.borrow().peer_access == PeerAccess::Members {
        return Err(ApiError::new(ErrorCode::Refused, "this node gives content only to members")
            .with_hint("run `pop config set peer_access named`"));
    }
    let status = match own_name(node, &params.name).await? {
        Some(name) => open(node, name).await?,
        None => find_followed(node, &params.name).map(|(status, _)| status).map_err(|_| {
            ApiError::new(
                ErrorCode::NotFound,
                format!("this node has no name or public site {:?}", params.name),
            )
            .with_hint("run `pop add PATH --name NAME --invite`; a protected site cannot be followed")
        })?,
    };
    let FeedStatus { feed, contacts, .. } = status;
    let listening = node.net.reachable_addresses().await?;
    let own = Contact::new(node.net.local_peer_id(), dialable_addresses(&node.config.announce, &listening));
    let mut peers: Vec<_> = std::iter::once(&own).chain(contacts.list()).collect();
    peers.sort_by_key(|known| known.peer != feed.publisher);
    let mut ticket = FollowTicket::new(feed.label.clone(), feed.name.to_bytes(), *feed.secret.as_bytes());
    for known in peers.into_iter().take(1 + FOLLOWERS) {
        let count = if known.peer == feed.publisher { usize::MAX } else { FOLLOWER_ADDRESSES };
        let addresses = known.addresses.iter().take(count).map(Multiaddr::to_vec);
        ticket.add_peer(&known.peer.to_bytes(), addresses.collect());
    }
    let invitation = ticket.to_text().map_err(|error| ApiError::of(ErrorCode::Internal, &error))?;
    Ok(CommunityInvitation { name: feed.label, invitation })
}

/// Returns the own names that have an invitation and have not ended.
pub(super) async fn list_own(node: &NodeState) -> Result<Vec<CommunityEntry>> {
    update_all(node).await;
    crate::volunteers::update(node);
    let names = node.names.list();
    let to_entry = |(FeedStatus { feed, contacts, .. }, _): (FeedStatus, FetchStatus)| {
        let owner = names.iter().find(|name| name.record.key() == feed.name)?.owner.clone()?;
        Some(CommunityEntry {
            name: owner.label,
            volunteers: owner.site.as_ref().map(|site| node.volunteers.list(site)).unwrap_or_default(),
            site: owner.site,
            root: feed.version().map(|version| version.root.into()),
            followers: contacts.list().iter().map(|known| known.peer.to_string()).collect(),
        })
    };
    Ok(node.trade.follows().list().into_iter().filter_map(to_entry).collect())
}

/// Follows a name, and returns when this node holds its latest version. After an error or a cancellation, it keeps following.
pub(super) async fn follow(
    node: &NodeState,
    params: FollowParams,
    progress: Reporter,
) -> Result<FollowEntry> {
    let (mut feed, contacts) = parse(&params.invitation)?;
    feed.space = Some(params.space);
    let name = feed.name;
    let follows = node.trade.follows();
    follows.follow(feed, contacts).await?;
    follows.catch_up(&name, &progress).await;
    update_all(node).await;
    let (status, fetch) = find_followed(node, &IpnsName::Key(name).to_string())?;
    let entry = to_entry(&status, &fetch, &follows.delivered().await);
    let FollowEntry { name, size, space, .. } = &entry;
    let (code, message, hint) = match (entry.state, fetch.problem) {
        (FollowState::Complete, _) => return Ok(entry),
        (FollowState::Waiting, _) => (
            ErrorCode::TimedOut,
            format!("neither the publisher of {name} nor a follower answers"),
            "this node keeps trying; a publisher behind a NAT needs a relay",
        ),
        (FollowState::TooLarge, _) => (
            ErrorCode::Refused,
            format!("the latest version of {name} has {size}, but the space is {space}"),
            "repeat the command with a larger --space; this node keeps following",
        ),
        (FollowState::Ended, _) => (
            ErrorCode::NotFound,
            format!("the publisher has withdrawn {name}"),
            "this node fetches it if it is published again",
        ),
        (FollowState::Fetching, problem) => {
            let (code, why) = problem.unwrap_or((ErrorCode::Interrupted, "it is still arriving".to_owned()));
            (code, format!("{name} is not complete: {why}"), "this node keeps following")
        }
    };
    Err(ApiError::new(code, message).with_hint(format!("{hint}; `pop follow rm {name}` ends that")))
}

/// Returns the followed names.
pub(super) async fn list(node: &NodeState) -> Result<FollowList> {
    let delivered = node.trade.follows().delivered().await;
    let mut follows: Vec<_> =
        followed(node).map(|(status, fetch)| to_entry(&status, &fetch, &delivered)).collect();
    follows.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(FollowList { follows })
}

/// Stops following a name, and ends its leases.
pub(super) async fn remove(node: &NodeState, params: FollowRmParams) -> Result<FollowEntry> {
    let (status, fetch) = find_followed(node, &params.name)?;
    unfollow(node, status.feed.name).await?;
    Ok(to_entry(&status, &fetch, &node.trade.follows().delivered().await))
}

/// Returns the own name with this label, or that of this site.
async fn own_name(node: &NodeState, text: &str) -> Result<Option<KeptName>> {
    let site = pop_sites::parse_name(text).ok();
    let is_site = site.as_ref().is_some_and(|site| node.sites.is_site(site));
    let is_match = |name: &KeptName| {
        // A renamed site keeps its former host as the label.
        name.owner.as_ref().is_some_and(|owner| {
            if is_site && owner.site.is_some() { owner.site == site } else { owner.label == text }
        })
    };
    let find = || node.names.list().into_iter().find(is_match);
    if find().is_none() && site.as_ref().is_some_and(|site| node.sites.roots().borrow().contains_key(site)) {
        let params = NamePublishParams { site: site.clone(), ..NamePublishParams::default() };
        super::names::publish(node, params, &Reporter::mute()).await?;
    }
    Ok(find())
}

/// Lets an own name have followers, and announces its version.
async fn open(node: &NodeState, name: KeptName) -> Result<FeedStatus> {
    let key = name.record.key();
    let follows = node.trade.follows();
    let label = name.owner.as_ref().map(|owner| owner.label.clone()).unwrap_or_default();
    let refusal = || {
        ApiError::new(
            ErrorCode::Refused,
            format!("{label} is not a public root that this node has completely"),
        )
        .with_hint(
            "point the name to a root of `pop add`, without a path; a site must be public, and deployed again after `site rm --file`",
        )
    };
    let root = followable_root(node, &name).await.ok_or_else(refusal)?;
    follows.invite(label.clone(), key).await?;
    if follows.list().iter().any(|(status, _)| status.feed.name == key && status.feed.version().is_none()) {
        follows.accept_latest(&key);
    }
    update_all(node).await;
    let status = follows.list().into_iter().map(|(status, _)| status).find(|status| status.feed.name == key);
    status
        .filter(|FeedStatus { feed, .. }| {
            feed.newer_version().is_some() || feed.version().is_some_and(|latest| latest.root == root)
        })
        .ok_or_else(refusal)
}

/// Reads an invitation.
fn parse(text: &str) -> Result<(Feed, Vec<Contact>)> {
    let ticket = FollowTicket::parse(text).map_err(|error| ApiError::of(ErrorCode::Usage, &error))?;
    let to_contact = |(peer, addresses): (&[u8], Vec<Vec<u8>>)| {
        let addresses = addresses.into_iter().filter_map(|address| Multiaddr::try_from(address).ok());
        Some(Contact::new(PeerId::from_bytes(peer).ok()?, addresses.collect()))
    };
    let read = || {
        let contacts: Vec<_> = ticket.peers().map(to_contact).collect::<Option<_>>()?;
        // The label appears in messages and in commands to copy.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        let label = Some(ticket.label.clone())
            .filter(|label| (1..=MAX_LABEL).contains(&label.len()) && label.bytes().all(is_plain))?;
        let name = PeerId::from_bytes(&ticket.name).ok()?;
        Some((Feed::new(label, name, contacts.first()?.peer, AccessKey::new(ticket.secret)), contacts))
    };
    read().ok_or_else(|| ApiError::new(ErrorCode::Usage, "the invitation has an invalid name or peer"))
}

fn followed(node: &NodeState) -> impl Iterator<Item = (FeedStatus, FetchStatus)> {
    node.trade.follows().list().into_iter().filter(|(status, _)| status.feed.space.is_some())
}

/// Returns the followed name with this label or IPNS name.
fn find_followed(node: &NodeState, text: &str) -> Result<(FeedStatus, FetchStatus)> {
    let is_match = |feed: &Feed| feed.label == text || IpnsName::Key(feed.name).to_string() == text;
    let mut found = followed(node).filter(|(status, _)| is_match(&status.feed));
    match (found.next(), found.next()) {
        (Some(one), None) => Ok(one),
        (None, _) => Err(ApiError::new(ErrorCode::NotFound, format!("this node does not follow {text:?}"))
            .with_hint("`pop follow list` shows the names")),
        (Some(_), Some(_)) => {
            Err(ApiError::new(ErrorCode::Usage, format!("several publishers have a name {text}"))
                .with_hint("use the ipns_name that `pop follow list --json` shows"))
        }
    }
}

fn to_entry(
    status: &FeedStatus,
    fetch: &FetchStatus,
    delivered: &BTreeMap<PeerId, ByteCount>,
) -> FollowEntry {
    let feed = &status.feed;
    let latest = feed.version();
    let state = match feed.next_step() {
        FollowStep::Wait => FollowState::Waiting,
        FollowStep::Fetch(_) => FollowState::Fetching,
        FollowStep::TooLarge => FollowState::TooLarge,
        FollowStep::Release(_) if latest.is_none() => FollowState::Ended,
        FollowStep::Ended => FollowState::Ended,
        FollowStep::Release(_) | FollowStep::Complete => FollowState::Complete,
    };
    FollowEntry {
        name: feed.label.clone(),
        ipns_name: IpnsName::Key(feed.name).to_string(),
        publisher: feed.publisher.to_string(),
        space: feed.space.unwrap_or_default(),
        state,
        root: feed.held.last().map(|root| (*root).into()),
        latest: latest.map(|version| version.root.into()),
        size: latest.map(|version| version.size).unwrap_or_default(),
        received: fetch.received,
        problem: fetch.problem.as_ref().map(|(_, message)| message.clone()),
        gateway: status.gateway.clone(),
        delivered: delivered.get(&feed.publisher).copied().unwrap_or_default(),
    }
}
