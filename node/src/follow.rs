//! The link between IPNS names and their followers: own names are announced, and the records of followed names are kept.

use std::time::Duration;

use pop_api_error::Result;
use pop_dag::Cid;
use pop_exchange::follow::{Feed, FollowStep};
use pop_ipfs::names::KeptName;
use pop_net::PeerId;
use pop_rpc::{CheckStatus, Finding};
use pop_trade::FetchStatus;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::daemon_error::DaemonError;
use crate::node::{Component, DoctorReport, NodeState};
use crate::tasks::Tasks;

/// How often the names are checked without an event, because prices change and content is removed.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Held from reading a name until it is announced, so that an earlier value is never announced after a later one.
static UPDATE: Mutex<()> = Mutex::const_new(());

/// The component for names with followers.
pub(crate) struct FollowComponent;

impl Component for FollowComponent {
    async fn start(&self, node: &NodeState, tasks: &mut Tasks) -> Result<(), DaemonError> {
        let node = node.clone();
        tasks.spawn_endless("followed names", async move {
            let follows = node.trade.follows();
            loop {
                update_all(&node).await;
                let _ = timeout(CHECK_INTERVAL, follows.wait_for_announcement()).await;
            }
        });
        Ok(())
    }

    async fn diagnose(&self, node: &NodeState, diagnosis: &mut DoctorReport) {
        let names = node.trade.follows().list();
        diagnosis.findings.extend(names.iter().filter_map(|(status, fetch)| check(&status.feed, fetch)));
        diagnosis.findings.extend(names.iter().filter_map(|(status, _)| check_own(&status.feed)));
    }
}

/// Returns a warning if the followers of an own name keep a version that is newer than this node's.
fn check_own(feed: &Feed) -> Option<Finding> {
    let root = feed.newer_version()?.root;
    let label = &feed.label;
    Some(Finding {
        check: "follow".to_owned(),
        status: CheckStatus::Warning,
        message: format!("the followers of {label} keep {root}, which is newer than this node's backup"),
        next_step: Some(format!(
            "follow {label} from another repo, get {root} there, and publish it here; any new version replaces it"
        )),
    })
}

/// Returns a warning if this node follows a name, and cannot get its latest version.
fn check(feed: &Feed, fetch: &FetchStatus) -> Option<Finding> {
    let space = feed.space?;
    let why = match (&fetch.problem, feed.next_step()) {
        (Some((_, problem)), _) => problem.clone(),
        (None, FollowStep::TooLarge) => format!("it exceeds the space of {space}"),
        (None, FollowStep::Wait) => "neither the publisher nor a follower has answered".to_owned(),
        (None, FollowStep::Fetch(_) | FollowStep::Release(_) | FollowStep::Ended | FollowStep::Complete) => {
            return None;
        }
    };
    let label = &feed.label;
    Some(Finding {
        check: "follow".to_owned(),
        status: CheckStatus::Warning,
        message: format!("this node lacks the latest version of {label}: {why}"),
        next_step: Some(format!("remove the cause and repeat `pop follow`, or run `pop follow rm {label}`")),
    })
}

/// Announces each own name with an invitation that has changed, and keeps the IPNS records of the followed names.
pub(crate) async fn update_all(node: &NodeState) {
    let _update = UPDATE.lock().await;
    follow_renamed_sites(node).await;
    for (status, _) in node.trade.follows().list() {
        let feed = status.feed;
        if feed.space.is_some() {
            keep_record(node, &feed).await;
            // The name of a site is called by its host.
            let gateway = feed.label.contains('.').then(|| crate::volunteers::own_gateway(node, &feed.label));
            node.trade.follows().offer_gateway(&feed.name, gateway.flatten());
        } else if let Err(error) = announce(node, &feed).await {
            tracing::warn!(name = feed.label, %error, "cannot announce a name to its followers");
        }
    }
}

/// Lets each name of a site that has become an alias follow the site that it leads to.
async fn follow_renamed_sites(node: &NodeState) {
    for name in node.names.list() {
        let Some(mut owner) = name.owner else { continue };
        let former = owner.site.take().filter(|site| !node.sites.roots().borrow().contains_key(site));
        owner.site = former.and_then(|site| node.sites.alias_target(&site));
        let root = owner.site.as_ref().and_then(|site| node.sites.roots().borrow().get(site).copied());
        if let Some(root) = root
            && let Err(error) =
                node.name_publisher.publish(owner, root.into(), name.record.fields().ttl).await
        {
            tracing::warn!(%error, "cannot move a name to its renamed site");
        }
    }
}

/// Stops following a name, and forgets its IPNS record.
pub(crate) async fn unfollow(node: &NodeState, name: PeerId) -> Result<()> {
    let _update = UPDATE.lock().await;
    node.trade.follows().unfollow(&name).await?;
    forget_record(node, name).await;
    Ok(())
}

/// Returns the root that the followers of an own name keep, or `None` if it cannot be followed.
pub(crate) async fn followable_root(node: &NodeState, name: &KeptName) -> Option<Cid> {
    let owner = name.owner.as_ref()?;
    let value = &name.record.fields().value;
    let root = *value.cid().filter(|_| value.segments.is_empty())?;
    let Some(site) = &owner.site else { return (!node.names.is_withheld(value).await).then_some(root) };
    // The name may be about to move on to this version.
    let current = *node.sites.roots().borrow().get(site)?;
    let checked = node.sites.check_publishable(current).await;
    let has_removed_file =
        checked.is_err_and(|error| pop_rpc::Error::from(error).code == pop_rpc::ErrorCode::Refused);
    (!has_removed_file).then_some(root)
}

async fn announce(node: &NodeState, feed: &Feed) -> Result<bool> {
    let name = find(node, feed.name);
    let value = match &name {
        Some(name) => followable_root(node, name).await.map(|root| (root, name.record.as_bytes().to_vec())),
        None => None,
    };
    // The removal of a restored root says nothing about the newer one that the followers keep.
    let is_of_root = name.and_then(|name| name.owner).is_some_and(|owner| owner.site.is_none());
    if value.is_none() && is_of_root && feed.newer_version().is_some() {
        return Ok(false);
    }
    node.trade.follows().announce(&feed.name, value).await
}

/// Lets this node resolve a followed name. A record that has expired is not kept; its version still is.
async fn keep_record(node: &NodeState, feed: &Feed) {
    match feed.version() {
        Some(version) => drop(node.names.import(feed.name, &version.record, true).await),
        None if feed.latest().is_some() => forget_record(node, feed.name).await,
        None => {}
    }
}

async fn forget_record(node: &NodeState, name: PeerId) {
    if find(node, name).is_some_and(|name| name.owner.is_none())
        && let Err(error) = node.names.remove(name).await
    {
        tracing::warn!(%error, "cannot remove the record of a followed name");
    }
}

fn find(node: &NodeState, key: PeerId) -> Option<KeptName> {
    node.names.list().into_iter().find(|name| name.record.key() == key)
}
