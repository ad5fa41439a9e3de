//! The results of the checks of volunteers, and when each is due. It does no I/O.

mod samples;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pop_dag::Cid;
use pop_dag::hash::Digest;
use pop_exchange::wire::follow::GatewayOffer;
use pop_gateway::SiteVolunteers;
use pop_net::PeerId;
use pop_rpc::VolunteerEntry;
use pop_task::unix_seconds;
use rand::seq::SliceRandom;

use self::samples::LargeFiles;

/// The pause after a first failed check, which doubles, and that after a passed one.
const PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(60)];
/// The maximum number of volunteers that a browser gets.
const MAX_NAMED: usize = 4;

/// The volunteers of each public site that has an invitation. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Volunteers(Arc<Mutex<BTreeMap<String, KnownVolunteers>>>);

/// The volunteers for one version of a site.
struct KnownVolunteers {
    key: Digest,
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

/// The offers of the followers of a site.
pub(crate) struct SiteOffers {
    pub(crate) root: Cid,
    /// See [`SiteVolunteers::key`].
    pub(crate) key: Digest,
    pub(crate) offers: BTreeMap<PeerId, GatewayOffer>,
}

/// A check of one volunteer for one version.
pub(crate) struct Check {
    pub(crate) site: String,
    pub(crate) peer: PeerId,
    pub(crate) url: String,
    pub(crate) files: Arc<LargeFiles>,
}

impl Volunteers {
    /// Returns some of the volunteers that have passed for this version, or `None` if the site has no invitation.
    pub(crate) fn choose(&self, site: &str, root: &Cid) -> Option<SiteVolunteers> {
        let sites = self.0.lock();
        let known = sites.get(site)?;
        let passed =
            known.by_peer.values().filter(|volunteer| volunteer.has_passed() && known.files.root == *root);
        let mut urls: Vec<_> = passed.map(|volunteer| volunteer.offer.url.clone()).collect();
        urls.sort();
        urls.dedup();
        urls.shuffle(&mut rand::rng());
        urls.truncate(MAX_NAMED);
        Some(SiteVolunteers { urls, key: known.key })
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
    pub(crate) fn replace(&self, offers: BTreeMap<String, SiteOffers>, now: Instant) {
        let mut sites = self.0.lock();
        let mut earlier = std::mem::take(&mut *sites);
        for (site, SiteOffers { root, key, offers }) in offers {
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
            sites.insert(
                site,
                KnownVolunteers { key, files, by_peer: offers.into_iter().map(renew).collect() },
            );
        }
    }

    /// Returns up to `count` checks that begin now, the most overdue first.
    pub(crate) fn start_due(&self, count: usize, now: Instant) -> Vec<Check> {
        let mut sites = self.0.lock();
        let mut due = Vec::new();
        for (site, KnownVolunteers { files, by_peer, .. }) in sites.iter_mut() {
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
    pub(crate) fn finish(&self, check: &Check, result: Result<(), String>, now: Instant) {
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
