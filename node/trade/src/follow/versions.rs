//! The versions of a name: the publisher serves the latest one; a follower fetches it, leases it and releases the others.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use pop_api_error::{ApiError, Result};
use pop_content::archive::ref_entries;
use pop_content::retrieval::staging::stage;
use pop_dag::{Audience, Cid};
use pop_exchange::follow::{Feed, FollowStep};
use pop_exchange::replicate::LeaseTerms;
use pop_exchange::wire::follow::Version;
use pop_rpc::{Error, ErrorCode};
use pop_store::{Ref, Reservation, Staging};
use pop_task::unix_seconds;
use pop_units::ByteCount;
use tokio::sync::watch;
use tokio::time::sleep;

use super::{FeedStatus, FetchStatus, Follows, LiveFeed, table};
use crate::swarm::{Role, Swarm, SwarmError, SwarmPeer, SwarmProgress};

/// The pauses after the first and after later failed attempts.
const RETRY: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(300)];
/// How often a follower checks that its leases still exist.
const LEASE_CHECK: Duration = Duration::from_secs(30);
/// The space that is freed before a fetch. Further content is evicted only as blocks arrive.
const RESERVE_STEP: ByteCount = ByteCount::MIB;

/// The state of the task of a follower.
struct Follower<'a> {
    follows: &'a Follows,
    live: &'a LiveFeed,
    /// The held roots and the latest one.
    swarms: HashMap<Cid, Swarm>,
    /// The version whose lease was last taken since the start.
    leased: Option<Version>,
    /// Whether the last fetch has ended at a denied block.
    is_denied: bool,
}

/// Serves, and at a follower also fetches, the latest version. Never returns.
pub(super) async fn run(follows: &Follows, live: &LiveFeed) {
    if live.feed().space.is_none() {
        return serve_latest(follows, live).await;
    }
    let mut follower = Follower { follows, live, swarms: HashMap::new(), leased: None, is_denied: false };
    let mut status = live.status.subscribe();
    let [mut pause, longest] = RETRY;
    loop {
        let step = follower.next_step();
        let outcome = follower.take_step(&step).await;
        let is_failed = outcome.is_err();
        let problem = outcome.err().map(Error::from).map(|error| (error.code, error.message));
        if matches!(problem, Some((ErrorCode::Refused, _))) {
            // Only the owner or a new version can change that.
            pause = longest;
        }
        live.fetch.send_if_modified(|fetch| {
            if let Some((_, error)) = problem.as_ref().filter(|_| fetch.problem != problem) {
                tracing::warn!(error, "cannot follow a name");
            }
            std::mem::replace(&mut fetch.problem, problem.clone()) != problem
        });
        // Another attempt would only download the denied block again.
        let is_denied = std::mem::take(&mut follower.is_denied);
        let version = follower.leased.clone();
        let is_changed = |status: &FeedStatus| {
            status.feed.next_step() != step
                || (!is_failed && step == FollowStep::Complete && status.feed.version() != version.as_ref())
        };
        tokio::select! {
            () = async { drop(status.wait_for(is_changed).await) } => {}
            () = live.retry.notified() => {}
            () = sleep(if is_failed { pause } else { LEASE_CHECK }), if !is_denied => {}
        }
        pause = if is_failed { pause.saturating_mul(2).min(longest) } else { RETRY[0] };
    }
}

/// Returns the name of the staging area. All versions share it, so that a newer one uses what has arrived of an unfinished one.
fn staging_name(feed: &Feed) -> String {
    format!("follow:{}", feed.name)
}

/// Deletes what has arrived of an unfinished version. If that fails, or a fetch still has it open, it expires later.
pub(super) async fn discard_unfinished(follows: &Follows, feed: &Feed) {
    let name = staging_name(feed);
    let _ = follows.0.shared.with_store(move |store| store.discard_idle(&name)).await;
}

/// Ends the lease of a root, unless another followed name of the publisher holds it.
pub(super) async fn release(follows: &Follows, feed: &Feed, root: Cid) {
    if follows.0.leases.has(&feed.publisher, &root) && !is_held_for_another_name(follows, feed, &root) {
        follows.0.leases.end(feed.publisher, root).await;
    }
}

fn is_held_for_another_name(follows: &Follows, feed: &Feed, root: &Cid) -> bool {
    let mut others =
        follows.all().into_iter().map(|live| live.feed()).filter(|other| other.name != feed.name);
    others.any(|other| other.publisher == feed.publisher && other.held.contains(root))
}

/// Serves the latest version of an own name to its followers. Never returns.
async fn serve_latest(follows: &Follows, live: &LiveFeed) {
    let mut status = live.status.subscribe();
    let root_of = |status: &FeedStatus| status.feed.version().map(|version| version.root);
    loop {
        let root = root_of(&status.borrow_and_update());
        let _swarm = root.map(|root| join(follows, live, root, Role::Publisher)).inspect(Swarm::serve_stored);
        // `live` has the sender.
        let _ = status.wait_for(|status| root_of(status) != root).await;
    }
}

/// Takes part in the swarm of a root, which only nodes with the invitation get blocks from.
fn join(follows: &Follows, live: &LiveFeed, root: Cid, role: Role) -> Swarm {
    let status = live.status.subscribe();
    let shared = Arc::clone(&follows.0.shared);
    follows
        .0
        .swarms
        .join(root, role, move |peer| shared.has_access(peer) && status.borrow().contacts.get(peer).is_some())
}

/// Returns the peers of a swarm, beginning with the publisher.
fn swarm_peers(status: &FeedStatus) -> Vec<SwarmPeer> {
    let contacts = status.contacts.list().iter();
    let mut peers: Vec<_> =
        contacts.map(|known| SwarmPeer { id: known.peer, addresses: known.addresses.clone() }).collect();
    peers.sort_by_key(|peer| (peer.id != status.feed.publisher, peer.id));
    peers
}

impl Follower<'_> {
    /// Forgets the roots whose leases have ended, serves the others, and returns the next step.
    fn next_step(&mut self) -> FollowStep {
        let follows = self.follows;
        let live = self.live;
        follows.forget_ended_leases(live);
        let held = live.feed().held;
        self.swarms.retain(|root, _| held.contains(root));
        for root in held {
            self.swarms
                .entry(root)
                .or_insert_with(|| join(follows, live, root, Role::Follower))
                .serve_stored();
        }
        live.feed().next_step()
    }

    async fn take_step(&mut self, step: &FollowStep) -> Result<()> {
        let follows = self.follows;
        let live = self.live;
        match step {
            FollowStep::Fetch(version) => {
                live.fetch.send_replace(FetchStatus::default());
                // The allowance lags behind while the space changes, or after a crash at that time.
                let changing = follows.0.changing.lock().await;
                follows.update_allowance(live.feed().publisher).await?;
                drop(changing);
                let previous = live.feed().held.last().copied();
                let swarm = join(follows, live, version.root, Role::Follower).replacing(previous);
                let Some((staging, _space)) = self.download(&swarm, version).await? else { return Ok(()) };
                self.commit(staging, version).await?;
                self.lease(version).await?;
                self.swarms.insert(version.root, swarm);
            }
            FollowStep::Release(root) => {
                let _leasing = live.leasing.lock().await;
                release(follows, &live.feed(), *root).await;
                live.status.send_modify(|status| status.feed.held.retain(|held| held != root));
            }
            FollowStep::Complete => {
                // The terms may have changed, or the publisher may have lost its records.
                let feed = live.feed();
                let version = feed.version().filter(|version| feed.held.contains(&version.root));
                if let Some(version) = version.filter(|version| self.leased.as_ref() != Some(*version)) {
                    self.lease(version).await?;
                }
            }
            FollowStep::Ended => discard_unfinished(follows, &live.feed()).await,
            FollowStep::Wait | FollowStep::TooLarge => {}
        }
        Ok(())
    }

    /// Fetches the missing blocks of a version. Returns `None` if it is not wanted any more.
    async fn download(&mut self, swarm: &Swarm, version: &Version) -> Result<Option<(Staging, Reservation)>> {
        let follows = self.follows;
        let shared = &follows.0.shared;
        let live = self.live;
        let feed = self.live.feed();
        let root = version.root;
        let size = version.size;
        let private = shared.private.clone();
        let name = staging_name(&feed);
        let begun = shared.with_store(move |store| -> Result<_> {
            if private.is_withheld(&root, store) {
                let message = format!("{root} is removed, denied or private on this node");
                return Err(ApiError::new(ErrorCode::Refused, message));
            }
            if size > store.capacity() {
                let message = format!("{size} exceed the setting capacity, which is {}", store.capacity());
                return Err(ApiError::new(ErrorCode::Refused, message));
            }
            let space = store.reserve(&root, size.min(RESERVE_STEP))?;
            let staging = stage(store, &name, root, Audience::NamedNodes)?;
            staging.use_reservation(&space);
            Ok((staging, space))
        });
        let (staging, space) = begun.await??;
        follows.0.leases.check_size(feed.publisher, size).await?;
        let mut status = live.status.subscribe();
        let (peers, receiver) = watch::channel(swarm_peers(&status.borrow()));
        let superseded = async {
            loop {
                let now = status.borrow_and_update().clone();
                if !matches!(now.feed.next_step(), FollowStep::Fetch(wanted) if wanted.root == root) {
                    return;
                }
                let current = swarm_peers(&now);
                peers.send_if_modified(|old| std::mem::replace(old, current.clone()) != current);
                // `live` has the sender.
                let _ = status.changed().await;
            }
        };
        let on_progress = |SwarmProgress { received, stored }| {
            live.fetch.send_replace(FetchStatus { received, stored, problem: None });
        };
        let received = tokio::select! {
            done = swarm.complete(&staging, feed.space.unwrap_or_default(), receiver, &on_progress) => done,
            () = superseded => return Ok(None),
        };
        self.is_denied = matches!(received, Err(SwarmError::Store(pop_store::Error::Denied { .. })));
        let received = received.map_err(swarm_error)?;
        live.fetch.send_modify(|fetch| fetch.received = received);
        Ok(Some((staging, space)))
    }

    /// Commits a complete version, unless it is larger than its publisher has said and exceeds the space.
    async fn commit(&self, staging: Staging, version: &Version) -> Result<()> {
        let Version { root, price, .. } = version.clone();
        let prices = self.follows.0.provider.prices();
        let commit = self.follows.0.shared.with_store(move |store| -> Result<_> {
            prices.set_floor(&root, price, None)?;
            let keys = ref_entries(&root, &staging);
            staging.commit(Ref { keys, complete: true, last_used: unix_seconds(), ..Ref::new(root) })?;
            Ok(store.ref_meta(&root)?.map_or(ByteCount::ZERO, |known| known.size))
        });
        let size = commit.await??;
        if Some(size) > self.live.feed().space {
            let message = format!("{root} has {size}, which exceeds the space; it was announced as smaller");
            return Err(ApiError::new(ErrorCode::Refused, message));
        }
        Ok(())
    }

    /// Takes the lease of a stored version in place of the previous one.
    async fn lease(&mut self, version: &Version) -> Result<()> {
        let follows = self.follows;
        let live = self.live;
        let root = version.root;
        let _leasing = live.leasing.lock().await;
        if live.removed.is_cancelled() {
            return Ok(());
        }
        let feed = live.feed();
        let is_replaced = |old: &Cid| *old != root && !is_held_for_another_name(follows, &feed, old);
        let replaces = feed.held.iter().copied().find(is_replaced);
        let terms = LeaseTerms { min_price: version.price, is_public: true };
        follows.0.leases.take(feed.publisher, root, terms, replaces).await?;
        self.leased = Some(version.clone());
        live.status.send_modify(|status| {
            status.feed.held.retain(|held| *held != root && Some(*held) != replaces);
            status.feed.held.push(root);
        });
        table::save(&follows.0.shared, live).await
    }
}

/// Adds the code to the error of a fetch.
fn swarm_error(error: SwarmError) -> ApiError {
    match error {
        SwarmError::Store(error) => error.into(),
        SwarmError::TooLarge { .. } | SwarmError::TooManyBlocks => ApiError::of(ErrorCode::Refused, &error),
        SwarmError::Stalled { .. } => ApiError::of(ErrorCode::TimedOut, &error),
        SwarmError::Invalid(_) => ApiError::of(ErrorCode::BadInput, &error),
        SwarmError::Stopped => ApiError::of(ErrorCode::Interrupted, &error),
    }
}
