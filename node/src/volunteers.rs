//! The volunteers of sites: followers with a public HTTPS name, from which browsers fetch large files.
//!
//! A follower offers its gateway to the publisher (`address`). The publisher compares samples of its blocks (`samples`), and names
//! it to browsers while it passes.

mod address;
mod samples;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use pop_dag::Cid;
use pop_exchange::wire::follow::GatewayOffer;
use pop_net::PeerId;
use pop_rpc::VolunteerEntry;
use pop_task::{error_chain, unix_seconds};
use rand::seq::SliceRandom;
use tokio::time::{MissedTickBehavior, interval};

pub(crate) use self::address::own_gateway;
use self::samples::LargeFiles;
use crate::daemon_error::DaemonError;
use crate::node::{Component, NodeState};
use crate::tasks::Tasks;

/// The pause after a first failed check, which doubles, and that after a passed one.
const PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(60)];
/// The time for one sample.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of checks at once.
const MAX_RUNNING: usize = 16;
/// The maximum number of volunteers that a browser gets.
const MAX_NAMED: usize = 4;

/// The volunteers of each public site that has an invitation. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Volunteers(Arc<Mutex<BTreeMap<String, SiteVolunteers>>>);

/// The volunteers for one version of a site.
struct SiteVolunteers {
    files: Arc<LargeFiles>,
    by_peer: BTreeMap<PeerId, Volunteer>,
}

struct Volunteer {
    offer: GatewayOffer,
    /// The time of the last check in seconds since 1970, and its result.
    checked: Option<(u64, Result<(), String>)>,
    /// `None` while a check runs.
    due: Option<Instant>,
    pause: Duration,
}

/// A check of one volunteer for one version.
struct Check {
    site: String,
    peer: PeerId,
    url: String,
    files: Arc<LargeFiles>,
}

/// The component that checks volunteers.
pub(crate) struct VolunteersComponent;

impl Component for VolunteersComponent {
    async fn start(&self, node: &NodeState, tasks: &mut Tasks) -> Result<(), DaemonError> {
        let node = node.clone();
        tasks.spawn_endless("volunteers", async move {
            let mut running = FuturesUnordered::new();
            let mut ticks = interval(PAUSES[0]);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                update(&node);
                let due = node.volunteers.start_due(MAX_RUNNING - running.len(), Instant::now());
                running.extend(due.into_iter().map(|check| async { (check.run(&node).await, check) }));
                tokio::select! {
                    Some((result, check)) = running.next() => node.volunteers.finish(&check, result, Instant::now()),
                    _ = ticks.tick() => {}
                }
            }
        });
        Ok(())
    }
}

/// Takes the current versions of the sites, and the current offers of their followers.
pub(crate) fn update(node: &NodeState) {
    let feeds = node.trade.follows().list();
    let names = if feeds.is_empty() { Vec::new() } else { node.names.list() };
    let mut offers = BTreeMap::<String, (Cid, BTreeMap<_, _>)>::new();
    for name in names {
        let Some(site) = name.owner.and_then(|owner| owner.site) else { continue };
        let Some(root) = node.sites.roots().borrow().get(&site).copied() else { continue };
        if let Some((status, _)) = feeds
            .iter()
            .find(|(status, _)| status.feed.name == name.record.key() && status.feed.version().is_some())
        {
            offers.entry(site).or_insert((root, BTreeMap::new())).1.extend(status.offers.clone());
        }
    }
    node.volunteers.replace(offers, Instant::now());
}

impl Volunteers {
    /// Returns some of the volunteers that have passed for this version, or `None` if the site has no invitation.
    pub(crate) fn choose(&self, site: &str, root: &Cid) -> Option<Vec<String>> {
        let sites = self.0.lock();
        let known = sites.get(site)?;
        let passed =
            known.by_peer.values().filter(|volunteer| volunteer.has_passed() && known.files.root == *root);
        let mut urls: Vec<_> = passed.filter_map(|volunteer| address::origin(&volunteer.offer.url)).collect();
        urls.sort();
        urls.dedup();
        urls.shuffle(&mut rand::rng());
        urls.truncate(MAX_NAMED);
        Some(urls)
    }

    /// Returns the followers of a site that offer a gateway.
    pub(crate) fn list(&self, site: &str) -> Vec<VolunteerEntry> {
        let to_entry = |(peer, volunteer): (&PeerId, &Volunteer)| VolunteerEntry {
            peer_id: peer.to_string(),
            url: volunteer.offer.url.clone(),
            passed: volunteer.has_passed(),
            checked_s: volunteer.checked.as_ref().map(|(time, _)| *time),
            problem: volunteer.checked.clone().and_then(|(_, result)| result.err()),
            delivered: volunteer.offer.delivered,
        };
        self.0.lock().get(site).into_iter().flat_map(|known| &known.by_peer).map(to_entry).collect()
    }

    /// Replaces all offers. A result stays while the version and the URL do.
    fn replace(&self, offers: BTreeMap<String, (Cid, BTreeMap<PeerId, GatewayOffer>)>, now: Instant) {
        let mut sites = self.0.lock();
        let mut earlier = std::mem::take(&mut *sites);
        for (site, (root, offers)) in offers {
            let same = earlier.remove(&site).filter(|known| known.files.root == root);
            let (files, mut known) = same.map_or_else(
                || (Arc::new(LargeFiles::new(root)), BTreeMap::new()),
                |known| (known.files, known.by_peer),
            );
            let renew = |(peer, offer): (PeerId, GatewayOffer)| match known.remove(&peer) {
                Some(volunteer) if volunteer.offer.url == offer.url => {
                    (peer, Volunteer { offer, ..volunteer })
                }
                Some(_) | None => {
                    (peer, Volunteer { offer, checked: None, due: Some(now), pause: PAUSES[0] })
                }
            };
            sites.insert(site, SiteVolunteers { files, by_peer: offers.into_iter().map(renew).collect() });
        }
    }

    /// Returns up to `count` checks that begin now, the most overdue first.
    fn start_due(&self, count: usize, now: Instant) -> Vec<Check> {
        let mut sites = self.0.lock();
        let mut due = Vec::new();
        for (site, SiteVolunteers { files, by_peer }) in sites.iter_mut() {
            let own = by_peer.iter_mut().filter(|(_, volunteer)| volunteer.due.is_some_and(|due| due <= now));
            due.extend(own.map(|(peer, volunteer)| (site, Arc::clone(files), *peer, volunteer)));
        }
        due.sort_by_key(|(_, _, _, volunteer)| volunteer.due);
        let start = |(site, files, peer, volunteer): (&String, _, _, &mut Volunteer)| {
            volunteer.due = None;
            Check { site: site.clone(), peer, url: volunteer.offer.url.clone(), files }
        };
        due.into_iter().take(count).map(start).collect()
    }

    /// Records the result of a check, unless the version or the URL has changed meanwhile.
    fn finish(&self, check: &Check, result: Result<(), String>, now: Instant) {
        let mut sites = self.0.lock();
        let site = sites.get_mut(&check.site).filter(|known| Arc::ptr_eq(&known.files, &check.files));
        let volunteer = site.and_then(|known| known.by_peer.get_mut(&check.peer));
        if let Some(volunteer) = volunteer.filter(|volunteer| volunteer.offer.url == check.url) {
            let [first, longest] = PAUSES;
            volunteer.due = Some(now + if result.is_ok() { longest } else { volunteer.pause });
            volunteer.pause =
                if result.is_ok() { first } else { volunteer.pause.saturating_mul(2).min(longest) };
            volunteer.checked = Some((unix_seconds(), result));
        }
    }
}

impl Volunteer {
    const fn has_passed(&self) -> bool {
        matches!(self.checked, Some((_, Ok(()))))
    }
}

impl Check {
    /// Returns why browsers should not use the volunteer. The text is for the owner.
    async fn run(&self, node: &NodeState) -> Result<(), String> {
        let is_near = address::is_on_this_machine(node, &self.peer).await;
        let gateway = address::check(&self.site, &self.url, is_near).map_err(|error| error.to_string())?;
        let files = Arc::clone(&self.files);
        let store = node.store.clone();
        let samples = node.pool.run(move || files.choose_samples(&store)).await;
        let samples = samples.map_err(|error| error.to_string())?.map_err(|error| error_chain(&error))?;
        let client = node.upstream.http().await.map_err(|error| error.to_string())?;
        let client = if gateway.is_private() { client.clone() } else { client.for_strangers() };
        for sample in &samples {
            let checked = client.check_sample(&gateway, sample, SAMPLE_TIMEOUT).await;
            checked.map_err(|error| format!("its gateway {}", error_chain(&error)))?;
        }
        Ok(())
    }
}
