//! The zones for a whole cluster: publishing those of this node, and serving those of the other members.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::{Request, Response, StatusCode};
use pop_api_error::ApiError;
use pop_cluster::records::{ClusterRecords, Record, RecordError, Stamp};
use pop_config::{Zone, ZonePolicy};
use pop_rpc::{ErrorCode, SubjectFinding, ZoneEntry};
use pop_server::hosts::Body;
use tokio::sync::{Mutex, watch};

use super::{Zones, empty};
use crate::cluster::members::ClusterLinks;
use crate::cluster::published::{FOLDER, Holder, Publication};
use crate::cluster::{holder_conflicts, published};
use crate::request::MEMBER_HEADER;
use crate::storage::purge;
use crate::upstream::holders::PASS_HEADER;
use crate::zone::{ActiveZone, Role};

/// A handle to the zones of a node as a member of a cluster. Clones share them.
#[derive(Clone)]
pub struct ClusterZones {
    zones: Zones,
    /// The peer ID of this node.
    own: String,
    /// Whether this node serves the zones of others. Without a gateway, it makes no request for them.
    is_serving: Arc<AtomicBool>,
    publishing: Arc<Mutex<()>>,
    /// The records of the other members' zones that this node serves, as of the last look.
    following: Arc<parking_lot::Mutex<Vec<Arc<Record>>>>,
}

/// A zone as one member publishes it.
#[derive(Clone, Debug)]
pub struct PublishedZone {
    /// The peer ID of the member.
    pub peer: String,
    /// The zone, without a private origin.
    pub zone: Zone,
    /// Its options, without those that only its holder needs.
    pub policy: ZonePolicy,
    /// The stamp of its record.
    pub stamp: Stamp,
}

pop_os::thread_safe!(ClusterZones { zones, own, is_serving, publishing, following });

impl ClusterZones {
    /// Connects the zones to the members. Call it before [`Zones::set_zones`].
    pub fn new(zones: &Zones, own: String, is_serving: bool, links: Arc<dyn ClusterLinks>) -> Self {
        *zones.cache.upstream.holders.0.write() = Some(links);
        zones.cache.upstream.own_id.get_or_init(|| own.as_str().into());
        let cluster = Self {
            zones: zones.clone(),
            own,
            is_serving: Arc::new(AtomicBool::new(is_serving)),
            publishing: Arc::default(),
            following: Arc::default(),
        };
        cluster.read_records(&mut cluster.following.lock());
        cluster
    }

    /// Starts or stops serving the zones of the other members.
    pub fn set_serving(&self, is_serving: bool) {
        if self.is_serving.swap(is_serving, Ordering::Relaxed) != is_serving {
            self.follow();
        }
    }

    /// Activates the zones that the records of the other members name now.
    pub fn follow(&self) {
        // A caller that finds no change must not return before another has activated it.
        let mut following = self.following.lock();
        if self.read_records(&mut following) {
            self.zones.activate(None);
            for SubjectFinding { finding, .. } in
                self.zones.unmatched_rules().into_iter().chain(self.holder_conflicts())
            {
                tracing::warn!(next = finding.next_step, "{}", finding.message);
            }
        }
    }

    /// Makes the records of this node equal its zones for the cluster, and returns whether that or `declare` has changed any. `declare`
    /// writes the entries of their hosts. It runs after the zones are read and before they are written, so that no member gets a
    /// zone without its entries. If the future is dropped, the next call continues.
    ///
    /// # Errors
    /// A record cannot be stored.
    pub async fn publish(
        &self,
        declare: impl Future<Output = Result<bool, RecordError>>,
    ) -> Result<bool, ApiError> {
        let _publishing = self.publishing.lock().await;
        let records = &self.zones.cache.records;
        let failed = |error: RecordError| ApiError::of(ErrorCode::Storage, &error);
        let mut known: BTreeMap<_, _> = records
            .list(FOLDER)
            .into_iter()
            .filter(|record| record.key.ends_with(&self.own))
            .map(|record| (record.key.clone(), record))
            .collect();
        self.zones.follow_guards();
        let handlers = self.zones.table.read().handlers.clone();
        let mut has_changed = declare.await.map_err(failed)?;
        for handler in &handlers {
            let zone = &handler.zone;
            if zone.role != Role::Holder {
                continue;
            }
            let key = published::key(&zone.config, &self.own);
            let old = known.remove(&key);
            let value = zone.record_value();
            if old.as_ref().is_some_and(|old| old.value == *value) {
                continue;
            }
            let source =
                |value: &[u8]| serde_json::from_slice::<Publication>(value).ok().map(|found| found.source);
            if old.and_then(|old| source(&old.value)).is_some_and(|old| Some(old) != source(value)) {
                purge::record_all(records, zone.config.name()).await?;
            }
            records.put(&key, value.to_vec()).await.map_err(failed)?;
            has_changed = true;
        }
        for key in known.keys() {
            records.delete(key).await.map_err(failed)?;
        }
        self.follow();
        Ok(has_changed || !known.is_empty())
    }

    /// Returns the zones that all holders publish, or those of one host. A node without a gateway knows them too.
    pub fn published(&self, host: Option<&str>) -> Vec<PublishedZone> {
        let records = &self.zones.cache.records;
        if ClusterRecords(records).is_excluded(&self.own) {
            return Vec::new();
        }
        let start = host.map_or_else(|| FOLDER.to_owned(), |host| format!("{FOLDER}{host}/"));
        let parse = |record: Arc<Record>| {
            let Holder { id, zone, policy } = Holder::parse(&record)?;
            Some(PublishedZone { peer: id, zone, policy, stamp: record.stamp })
        };
        published::records_below(records, &start).into_iter().filter_map(parse).collect()
    }

    /// Adds the zones of the other members to the entries of a node that does not serve them.
    pub fn add_unserved(&self, entries: &mut Vec<ZoneEntry>) {
        if self.is_serving.load(Ordering::Relaxed) {
            return;
        }
        let own: BTreeSet<_> = entries.iter().map(|entry| (entry.zone.clone(), entry.path.clone())).collect();
        let mut held = published::held_zones(&self.zones.cache.records, &self.own);
        held.retain(|held| !own.contains(&(held.zone.name().to_owned(), held.zone.path().to_owned())));
        let mut counts = BTreeMap::<String, usize>::new();
        for name in own.iter().map(|(name, _)| name.as_str()).chain(held.iter().map(|held| held.zone.name()))
        {
            *counts.entry(name.to_owned()).or_default() += 1;
        }
        for held in &held {
            let mut zone = ActiveZone::new(held.zone.clone(), Some(&held.policy));
            zone.guards.host = self.zones.guard(held.zone.name());
            let mut entry = zone.describe();
            if !held.has_origin() {
                entry.origin.clear();
            }
            entry.holders = held.holders.iter().map(|holder| self.name_of(&holder.id)).collect();
            let has_siblings = counts.get(&entry.zone).is_some_and(|count| *count > 1);
            entry.label = if has_siblings { held.zone.label() } else { entry.zone.clone() };
            entries.push(entry);
        }
    }

    /// Returns the names and aliases of the active zones that are for the cluster, or of the others.
    pub fn hosts(&self, is_for_cluster: bool) -> BTreeSet<String> {
        let table = self.zones.table.read();
        let zones = table
            .handlers
            .iter()
            .map(|handler| &handler.zone)
            .filter(|zone| zone.is_for_cluster() == is_for_cluster);
        zones.flat_map(|zone| zone.hosts()).map(str::to_owned).collect()
    }

    /// Returns the peer IDs of all members that hold a zone, also that of this node.
    pub fn holder_ids(&self) -> BTreeSet<String> {
        self.holders_by_label().into_values().flatten().map(|holder| holder.id).collect()
    }

    /// Returns the aliases of the zones that other members have published, each with the shortest label that has it.
    pub fn published_aliases(&self) -> BTreeMap<String, String> {
        let mut holders = Vec::from_iter(self.holders_by_label().into_values().flatten());
        holders.retain(|holder| holder.id != self.own);
        holders.sort_by_key(|holder| holder.zone.path().len());
        let mut aliases = BTreeMap::new();
        for Holder { zone, policy, .. } in &holders {
            for alias in &policy.aliases {
                aliases.entry(alias.clone()).or_insert_with(|| zone.label());
            }
        }
        aliases
    }

    /// Adds the names of the other holders to the entries of the zones that this node holds.
    pub fn add_other_holders(&self, entries: &mut [ZoneEntry]) {
        let mut zones = self.holders_by_label();
        zones.retain(|_, holders| holders.len() > 1 && holders.iter().any(|holder| holder.id == self.own));
        for Holder { id, zone, .. } in zones.values().flatten().filter(|holder| holder.id != self.own) {
            let entry =
                entries.iter_mut().find(|entry| entry.zone == zone.name() && entry.path == zone.path());
            entry.into_iter().for_each(|entry| entry.other_holders.push(self.name_of(id)));
        }
    }

    /// Returns a warning for each holder that wants something else for a name than the members do.
    pub fn holder_conflicts(&self) -> Vec<SubjectFinding> {
        holder_conflicts::find(&self.holders_by_label(), |id| self.name_of(id))
    }

    /// Returns a receiver that is marked as changed after each change of the active zones.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.zones.changed.subscribe()
    }

    /// Answers a request that a member has sent with [`ClusterLinks::send_to_holder`]. If the future is dropped, a fetch goes on.
    ///
    /// # Errors
    /// The zones were closed before a read had its response. The member repeats a request that fails, but would take a 503 for
    /// a failure of the origin.
    pub async fn respond_as_holder(&self, mut request: Request<Body>) -> io::Result<Response<Body>> {
        match self.zones.find_for_member(&mut request).filter(|found| found.zone.role == Role::Holder) {
            Some(handler) if request.headers().contains_key(PASS_HEADER) => {
                Ok(handler.pass_for_member(request).await)
            }
            Some(handler) if matches!(request.method().as_str(), "GET" | "HEAD") => {
                let response = handler.respond_to_member(request.map(drop)).await;
                if self.zones.cache.stop.is_cancelled() && !response.headers().contains_key(MEMBER_HEADER) {
                    return Err(io::Error::other("the holder is stopping"));
                }
                Ok(response)
            }
            Some(handler) if request.method() == http::Method::TRACE => {
                let cache = &self.zones.cache;
                let limit = cache.upstream.silence(&handler.zone) + cache.limits.member;
                let is_recent =
                    handler.zone.state.last_interim.lock().is_some_and(|time| time.elapsed() < limit);
                Ok(empty(if is_recent { StatusCode::OK } else { StatusCode::NOT_FOUND }))
            }
            Some(_) | None => Ok(empty(StatusCode::NOT_FOUND)),
        }
    }

    fn holders_by_label(&self) -> BTreeMap<String, Vec<Holder>> {
        published::by_label(&self.zones.cache.records, &self.own)
    }

    fn name_of(&self, id: &str) -> String {
        self.zones
            .cache
            .upstream
            .holders
            .0
            .read()
            .as_ref()
            .and_then(|links| links.name_of(id))
            .unwrap_or_else(|| id.to_owned())
    }

    /// Reads the zones of the others unless their records are the `known` ones, and returns whether they have changed.
    fn read_records(&self, known: &mut Vec<Arc<Record>>) -> bool {
        let records = &self.zones.cache.records;
        let is_serving =
            self.is_serving.load(Ordering::Relaxed) && !ClusterRecords(records).is_excluded(&self.own);
        let mut current = if is_serving { published::records(records) } else { Vec::new() };
        current.retain(|record| published::holder_id(record) != self.own);
        if current.len() == known.len()
            && current.iter().zip(known.iter()).all(|(new, old)| Arc::ptr_eq(new, old))
        {
            return false;
        }
        let held = published::to_held_zones(current.iter().filter_map(|record| Holder::parse(record)));
        *known = current;
        let mut last = self.zones.held.write();
        let has_changed = *last != held;
        *last = held;
        has_changed
    }
}
