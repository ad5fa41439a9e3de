//! Names with followers: those that this node has invited to, and those that it follows.
//!
//! Each name has a task that exchanges announcements and addresses (`contact`), keeps or serves the latest version (`versions`)
//! and stores its changes (`table`).

mod contact;
mod table;
mod versions;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use pop_api_error::{ApiError, Result};
use pop_dag::{Audience, Cid, Scope};
use pop_exchange::follow::{Contacts, Feed, FollowStep};
use pop_exchange::wire::follow::{Contact, GatewayOffer, Version};
use pop_exchange::wire::{AccessKey, FOLLOW};
use pop_net::PeerId;
use pop_rpc::{ErrorCode, Reporter};
use pop_task::error_chain;
use pop_units::ByteCount;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::provider::{ProviderState, offers};
use crate::replication::leases::Leases;
use crate::router::{InboundProtocol, Router};
use crate::shared::{Shared, StreamLimits};
use crate::swarm::Swarms;

/// The maximum number of names that a node follows or has invited to.
const MAX_FEEDS: usize = 256;

/// The stored rows of a name, by their keys.
type Rows = HashMap<Vec<u8>, Vec<u8>>;

/// A handle to the names with followers. Clones share them.
#[derive(Clone)]
pub struct Follows(Arc<FollowParts>);

/// The parts of [`Follows`].
struct FollowParts {
    shared: Arc<Shared>,
    provider: Arc<ProviderState>,
    swarms: Arc<Swarms>,
    leases: Leases,
    feeds: Mutex<BTreeMap<PeerId, Arc<LiveFeed>>>,
    /// Held while a name is added or removed, or its space changes.
    changing: tokio::sync::Mutex<()>,
    /// Notified when a newer announcement has arrived.
    announced: Notify,
}

/// A name whose task runs.
struct LiveFeed {
    status: watch::Sender<FeedStatus>,
    fetch: watch::Sender<FetchStatus>,
    /// Held while the rows change.
    saved: Arc<tokio::sync::Mutex<Rows>>,
    /// Held while a lease of the name changes.
    leasing: tokio::sync::Mutex<()>,
    /// Ends the pause after a failed attempt.
    retry: Notify,
    removed: CancellationToken,
}

/// What a node knows about a name with followers.
#[derive(Clone, Debug)]
pub struct FeedStatus {
    /// The name, its latest version and the held ones.
    pub feed: Feed,
    /// The other nodes with the invitation.
    pub contacts: Contacts,
    /// At the publisher, the gateways that its contacts have offered since the start.
    pub offers: BTreeMap<PeerId, GatewayOffer>,
    /// At a follower, the URL of the gateway that it offers.
    pub gateway: Option<String>,
    /// The number of changes that contacts learn at once: new followers at the publisher, and new URLs at a follower.
    changes: u64,
    /// Whether a contact has answered since the start.
    has_heard: bool,
}

/// The state of the running or last attempt to get the latest version.
#[derive(Clone, Debug, Default)]
pub struct FetchStatus {
    /// The bytes that have arrived.
    pub received: ByteCount,
    /// The bytes of the version that are stored.
    stored: ByteCount,
    /// The code and the message of its failure.
    pub problem: Option<(ErrorCode, String)>,
}

impl LiveFeed {
    fn new(feed: Feed, contacts: Contacts, saved: Rows) -> Arc<Self> {
        Arc::new(Self {
            status: watch::Sender::new(FeedStatus {
                feed,
                contacts,
                offers: BTreeMap::new(),
                gateway: None,
                changes: 0,
                has_heard: false,
            }),
            fetch: watch::Sender::default(),
            saved: Arc::new(tokio::sync::Mutex::new(saved)),
            leasing: tokio::sync::Mutex::default(),
            retry: Notify::new(),
            removed: CancellationToken::new(),
        })
    }

    /// Returns a copy of the feed.
    fn feed(&self) -> Feed {
        self.status.borrow().feed.clone()
    }
}

impl Follows {
    /// Reads the stored names. Blocks the thread.
    pub(crate) fn new(provider: &Arc<ProviderState>, swarms: &Arc<Swarms>, leases: Leases) -> Self {
        let shared = Arc::clone(&provider.shared);
        let feeds = table::load(&shared.store.state()).unwrap_or_else(|error| {
            tracing::warn!(error = %error_chain(&error), "cannot read the followed names");
            BTreeMap::new()
        });
        for live in feeds.values() {
            contact::note_followers(&shared, &live.status.borrow());
        }
        Self(Arc::new(FollowParts {
            shared,
            provider: Arc::clone(provider),
            swarms: Arc::clone(swarms),
            leases,
            feeds: Mutex::new(feeds),
            changing: tokio::sync::Mutex::default(),
            announced: Notify::new(),
        }))
    }

    /// Registers the protocol.
    pub(crate) fn register(&self, router: &mut Router) {
        // The proof of the invitation decides, and no content travels on it.
        let protocol = InboundProtocol::new(FOLLOW, StreamLimits::new(256, 16)).open_to_strangers();
        router.serve(protocol, self, contact::on_stream);
    }

    /// Starts the tasks of the stored names.
    pub(crate) fn start(&self) {
        self.all().into_iter().for_each(|live| self.spawn(live));
    }

    /// Returns the names that this node follows or has invited to.
    pub fn list(&self) -> Vec<(FeedStatus, FetchStatus)> {
        let all = self.all();
        for live in &all {
            self.forget_ended_leases(live);
        }
        all.iter().map(|live| (live.status.borrow().clone(), live.fetch.borrow().clone())).collect()
    }

    /// Waits until a newer announcement has arrived since the last call. For one task only. Cancel safe.
    pub async fn wait_for_announcement(&self) {
        self.0.announced.notified().await;
    }

    /// Creates the secret of the invitation for an own name, unless it has one.
    ///
    /// # Errors
    /// There are too many names, or the store fails.
    pub async fn invite(&self, label: String, name: PeerId) -> Result<()> {
        let _changing = self.0.changing.lock().await;
        let feed = Feed::new(label, name, self.0.shared.net.local_peer_id(), AccessKey::new(rand::random()));
        let live = self.get_or_add(feed)?;
        table::save(&self.0.shared, &live).await
    }

    /// Tells the followers of an own name its root and IPNS record, or with `None` that it has ended. Returns false, and leaves
    /// the last announcement, if the root is not completely stored and public, or its price is unknown.
    ///
    /// # Errors
    /// The announcement cannot be signed or stored.
    pub async fn announce(&self, name: &PeerId, value: Option<(Cid, Vec<u8>)>) -> Result<bool> {
        let Some(live) = self.get(name) else { return Ok(false) };
        let shared = &self.0.shared;
        if let Some((root, price)) = live.feed().newer_price() {
            let prices = self.0.provider.prices();
            shared.pool.run(move || prices.set(&root, Some(price))).await??;
            self.accept_latest(name);
        }
        let mut version = None;
        if let Some((root, record)) = value {
            let known = live.feed().version().filter(|known| known.root == root).map(|known| known.size);
            let prices = self.0.provider.prices();
            let terms = shared.with_store(move |store| {
                let view = store.view(Audience::Everyone, root);
                let size = known.or_else(|| offers::complete_size(&view, &root, &Scope::all()))?;
                Some((size, prices.price_for_copies(&root)?))
            });
            let Some((size, price)) = terms.await? else { return Ok(false) };
            version = Some(Version { root, size, price, record });
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut signed = Ok(());
        let root = version.as_ref().map(|version| version.root);
        let is_same_root = |feed: &Feed| feed.version().map(|latest| latest.root) == root;
        live.status.send_if_modified(|status| {
            let before = status.feed.sequence();
            // After a restore, a renewed record must not replace a price that only the followers know.
            let terms = |version: &Version| (version.root, version.price);
            let is_renewal =
                version.is_some() && version.as_ref().map(terms) == status.feed.version().map(terms);
            if (is_renewal && !status.has_heard)
                || status.feed.newer_price().is_some() && is_same_root(&status.feed)
            {
                return false;
            }
            signed = status.feed.announce(version, now.as_millis().try_into().unwrap_or(0), &shared.key);
            status.feed.sequence() != before
        });
        signed.map_err(|error| ApiError::of(ErrorCode::Internal, &error))?;
        table::save(shared, &live).await.map(|()| true)
    }

    /// Lets the next announcement of an own name replace one that only the followers had, because the owner has decided so.
    pub fn accept_latest(&self, name: &PeerId) {
        self.get(name).inspect(|live| live.status.send_modify(|status| status.feed.catch_up()));
    }

    /// Sets the URL of the gateway that this node offers to the publisher of a followed name.
    pub fn offer_gateway(&self, name: &PeerId, url: Option<String>) {
        let Some(live) = self.get(name) else { return };
        live.status.send_if_modified(|status| {
            let is_changed = std::mem::replace(&mut status.gateway, url) != status.gateway;
            status.changes = status.changes.wrapping_add(u64::from(is_changed));
            is_changed
        });
    }

    /// Returns the bytes that the copies for each publisher have delivered, or nothing if the store fails.
    pub async fn delivered(&self) -> BTreeMap<PeerId, ByteCount> {
        let publishers = self.0.leases.try_list().await.unwrap_or_default();
        publishers.into_iter().map(|listed| (listed.publisher, listed.delivered)).collect()
    }

    /// Durably follows a name, or changes its space. `contacts` are the nodes in the invitation.
    ///
    /// # Errors
    /// The name is known with another publisher, a held version exceeds the space, there are too many names, or the store fails.
    pub async fn follow(&self, feed: Feed, contacts: Vec<Contact>) -> Result<()> {
        let _changing = self.0.changing.lock().await;
        let local = self.0.shared.net.local_peer_id();
        if feed.publisher == local {
            return Err(ApiError::new(ErrorCode::Usage, format!("this node publishes {}", feed.label))
                .with_hint("use the invitation on another node"));
        }
        let live = self.get_or_add(feed.clone())?;
        if live.feed().publisher != feed.publisher {
            return Err(ApiError::new(ErrorCode::Refused, "this node has that name from another publisher")
                .with_hint("`pop follow list` shows it, and `pop follow rm NAME` ends that"));
        }
        self.forget_ended_leases(&live);
        let held = live.feed().held;
        let largest = self.0.shared.with_store(move |store| {
            held.iter().filter_map(|root| store.ref_meta(root).ok().flatten()).map(|meta| meta.size).max()
        });
        if let Some(size) = largest.await?.filter(|size| Some(*size) > feed.space) {
            let message = format!("this node keeps {size} of {}, which exceeds that space", feed.label);
            let hint =
                format!("give a larger --space, or delete the copy with `pop follow rm {}`", feed.label);
            return Err(ApiError::new(ErrorCode::Refused, message).with_hint(hint));
        }
        live.status.send_modify(|status| {
            status.feed.space = feed.space;
            status.feed.secret = feed.secret;
            for contact in contacts.into_iter().filter(|contact| contact.peer != local) {
                if contact.peer == feed.publisher {
                    status.contacts.on_heard(contact, &feed.publisher);
                } else {
                    status.contacts.on_named(contact);
                }
            }
        });
        table::save(&self.0.shared, &live).await?;
        self.update_allowance(feed.publisher).await?;
        if live.fetch.send_if_modified(|fetch| fetch.problem.take().is_some()) {
            live.retry.notify_one();
        }
        Ok(())
    }

    /// Asks for the latest version of a followed name, and waits until this node holds it, cannot get it, or the name is removed.
    /// Cancel safe: the node goes on fetching.
    pub async fn catch_up(&self, name: &PeerId, progress: &Reporter) {
        let Some(live) = self.get(name) else { return };
        let mut status = live.status.subscribe();
        let mut fetch = live.fetch.subscribe();
        let wait = async {
            progress.report("route", 0, None);
            if !contact::refresh(self, &live).await && live.feed().latest().is_some() {
                progress.note("route", "the publisher does not answer, so there may be a newer version");
            }
            loop {
                let step = status.borrow_and_update().feed.next_step();
                let FetchStatus { stored, problem, .. } = fetch.borrow_and_update().clone();
                match step {
                    _ if problem.is_some() => return,
                    FollowStep::Fetch(version) => {
                        progress.report("transfer", stored.get(), Some(version.size.get()));
                    }
                    FollowStep::Release(_) => {}
                    FollowStep::Wait | FollowStep::TooLarge | FollowStep::Ended | FollowStep::Complete => {
                        return;
                    }
                }
                // `live` has both senders. A fetch that stalls ends with a problem.
                tokio::select! {
                    _ = status.changed() => {}
                    _ = fetch.changed() => {}
                }
            }
        };
        live.removed.run_until_cancelled(wait).await;
    }

    /// Stops following a name, and ends its leases.
    ///
    /// # Errors
    /// The store fails. The call can be repeated.
    pub async fn unfollow(&self, name: &PeerId) -> Result<()> {
        let _changing = self.0.changing.lock().await;
        let Some(live) = self.get(name) else { return Ok(()) };
        let _leasing = live.leasing.lock().await;
        live.removed.cancel();
        let feed = live.feed();
        // A lease that was taken just before a crash is not among the held ones.
        for root in feed.held.iter().copied().chain(feed.version().map(|version| version.root)) {
            versions::release(self, &feed, root).await;
        }
        table::delete(&self.0.shared, &live).await?;
        versions::discard_unfinished(self, &feed).await;
        self.0.feeds.lock().remove(name);
        self.update_allowance(feed.publisher).await?;
        contact::take_leave(self, &live).await;
        Ok(())
    }

    /// Removes the roots without a lease from the held ones. A lease also ends by its allowance, by the owner or by the publisher.
    fn forget_ended_leases(&self, live: &LiveFeed) {
        live.status.send_if_modified(|status| {
            let publisher = status.feed.publisher;
            let before = status.feed.held.len();
            status.feed.held.retain(|root| self.0.leases.has(&publisher, root));
            status.feed.held.len() != before
        });
    }

    /// Sets the allowance of a publisher to the total space of its followed names.
    async fn update_allowance(&self, publisher: PeerId) -> Result<()> {
        let feeds = self.all().into_iter().map(|live| live.feed()).filter(|feed| feed.publisher == publisher);
        let space = feeds.filter_map(|feed| feed.space).reduce(ByteCount::saturating_add);
        Ok(self.0.leases.set_follow_space(publisher, space).await?)
    }

    fn all(&self) -> Vec<Arc<LiveFeed>> {
        self.0.feeds.lock().values().cloned().collect()
    }

    fn get(&self, name: &PeerId) -> Option<Arc<LiveFeed>> {
        self.0.feeds.lock().get(name).cloned()
    }

    /// Returns the running name of `feed`, and starts it if it is new. The caller holds `changing`.
    fn get_or_add(&self, feed: Feed) -> Result<Arc<LiveFeed>> {
        if let Some(live) = self.get(&feed.name).filter(|live| !live.removed.is_cancelled()) {
            return Ok(live);
        }
        if self.0.feeds.lock().len() >= MAX_FEEDS {
            let message = format!("this node has {MAX_FEEDS} names with followers, which is the limit");
            return Err(ApiError::new(ErrorCode::Refused, message).with_hint("end one with `pop follow rm`"));
        }
        let name = feed.name;
        let live = LiveFeed::new(feed, Contacts::default(), HashMap::new());
        self.0.feeds.lock().insert(name, Arc::clone(&live));
        self.spawn(Arc::clone(&live));
        Ok(live)
    }

    fn spawn(&self, live: Arc<LiveFeed>) {
        let this = self.clone();
        self.0.shared.spawn_background(async move {
            let work = futures::future::join3(
                contact::keep_in_touch(&this, &live),
                versions::run(&this, &live),
                table::keep_saved(&this.0.shared, &live),
            );
            live.removed.run_until_cancelled(work).await;
        });
    }
}
