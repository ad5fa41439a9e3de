//! The zones for a whole cluster: publishing those of this node, and serving those of the other members.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::{Request, Response, StatusCode};
use pop_api_error::ApiError;
use pop_gateway::hosts::Body;
use pop_records::Record;
use pop_records::internal::ClusterRecords;
use pop_rpc::internal::SubjectFinding;
use pop_rpc::{ErrorCode, ZoneEntry};
use tokio::sync::{Mutex, watch};

use super::{Zones, empty, unmatched_rules};
use crate::holders::PASS_HEADER;
use crate::host_entries::HostEntries;
use crate::members::ClusterLinks;
use crate::published::{self, FOLDER, Holder, Publication};
use crate::request::MEMBER_HEADER;
use crate::zone::Role;
use crate::{holder_conflicts, lost_entries, purge};

/// A handle to the zones of a node as a member of a cluster. Clones share them.
#[derive(Clone)]
pub struct ClusterZones {
    zones: Zones,
    /// The peer ID of this node.
    own: String,
    /// Whether this node serves the zones of others. Without a gateway, it makes no request for them.
    is_serving: Arc<AtomicBool>,
    /// The stamps of the records that this repo had at its start or has written, by their keys.
    publishing: Arc<Mutex<BTreeMap<String, pop_records::Stamp>>>,
    following: Arc<parking_lot::Mutex<()>>,
}

impl ClusterZones {
    /// Connects the zones to the members. Call it before [`Zones::set_zones`].
    pub fn new(zones: &Zones, own: String, is_serving: bool, links: Arc<dyn ClusterLinks>) -> Self {
        *zones.cache.upstream.holders.0.write() = Some(links);
        let stamps = zones
            .cache
            .records
            .list(FOLDER)
            .iter()
            .map(|record| (record.key.clone(), record.stamp))
            .collect();
        let cluster = Self {
            zones: zones.clone(),
            own,
            is_serving: Arc::new(AtomicBool::new(is_serving)),
            publishing: Arc::new(Mutex::new(stamps)),
            following: Arc::default(),
        };
        cluster.read_records();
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
        let _following = self.following.lock();
        if self.read_records() {
            self.zones.activate(None);
            for SubjectFinding { finding, .. } in
                unmatched_rules(&self.zones).into_iter().chain(self.holder_conflicts())
            {
                tracing::warn!(next = finding.next_step, "{}", finding.message);
            }
        }
    }

    /// Makes the records of this node equal its zones for the cluster, and returns whether that has changed any. If the future
    /// is dropped, the next call continues.
    ///
    /// # Errors
    /// A record cannot be stored.
    pub async fn publish(&self) -> Result<bool, ApiError> {
        let mut stamps = self.publishing.lock().await;
        let records = &self.zones.cache.records;
        let failed = |error| ApiError::of(ErrorCode::Storage, &error);
        let mut known: BTreeMap<_, _> =
            self.records_of(&self.own).into_iter().map(|record| (record.key.clone(), record)).collect();
        let lost = lost_entries::all(records);
        let wanted = self.publications();
        // A record that this repo has neither had nor written is newer than its backup.
        let is_ending =
            |old: &&Arc<Record>| !wanted.contains_key(&old.key) || stamps.get(&old.key) != Some(&old.stamp);
        let ending: Vec<_> = known.values().filter(is_ending).cloned().collect();
        let mut remaining = Vec::new();
        if !ending.is_empty() {
            remaining = self.zones_without(&self.own);
            remaining.extend(wanted.into_values().filter_map(|zone| zone.into_holder(&self.own)));
            lost_entries::keep(records, &ending, &remaining).await.map_err(failed)?;
            self.follow();
        }
        let mut has_changed = false;
        for (key, publication) in self.publications() {
            let old = known.remove(&key);
            let value = serde_json::to_vec(&publication).unwrap_or_default();
            if let Some(same) = old.as_ref().filter(|old| old.value == value) {
                stamps.insert(key, same.stamp);
                continue;
            }
            let source =
                old.and_then(|old| Some(serde_json::from_slice::<Publication>(&old.value).ok()?.source));
            if source.is_some_and(|source| source != publication.source) {
                purge::record_all(records, &publication.name).await?;
            }
            let written = records.put(&key, value).await.map_err(failed)?;
            stamps.insert(key, written.stamp);
            has_changed = true;
        }
        // A zone that was removed meanwhile is left to the next call.
        for old in ending.iter().filter(|old| known.contains_key(&old.key)) {
            records.delete(&old.key).await.map_err(failed)?;
            has_changed = true;
        }
        lost_entries::drop_unused(records, &ending, &remaining).await.map_err(failed)?;
        lost_entries::drop_replaced(records, &self.records_of(&self.own)).await.map_err(failed)?;
        if lost_entries::all(records) != lost {
            self.follow();
            has_changed = true;
        }
        Ok(has_changed)
    }

    /// Runs the removal of a member, and keeps its restrictions for the zones that remain. If the future is dropped, they may be
    /// kept although the member stays.
    ///
    /// # Errors
    /// The removal fails. A record that cannot be stored does not stop it, because the member may be stolen.
    pub async fn remove_holder<T>(
        &self,
        id: &str,
        removal: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let records = &self.zones.cache.records;
        let ending = if id == self.own { Vec::new() } else { self.records_of(id) };
        let remaining = self.zones_without(id);
        let kept = lost_entries::keep(records, &ending, &remaining).await;
        if !lost_entries::all(records).is_empty() {
            // A removal overtakes other records.
            records.replicated().await;
        }
        let removed = removal.await?;
        if let Err(error) = kept.and(lost_entries::drop_unused(records, &ending, &remaining).await) {
            tracing::error!(%error, "cannot keep the access entries of a removed member");
        }
        self.follow();
        Ok(removed)
    }

    /// Returns the values that this node's records must have, by their keys.
    fn publications(&self) -> BTreeMap<String, Publication> {
        let table = self.zones.table.read();
        let held =
            table.handlers.iter().map(|handler| &handler.zone).filter(|zone| zone.role == Role::Holder);
        held.map(|zone| {
            let mut publication = Publication::new(&zone.config, &zone.policy);
            // A release without access entries refuses this option, and would not see those of the other zones.
            if let Some(options) = publication.options.as_object_mut().filter(|_| zone.access.restricts()) {
                options.entry("access").or_insert(serde_json::Value::Array(Vec::new()));
            }
            (published::key(&zone.config, &self.own), publication)
        })
        .collect()
    }

    fn records_of(&self, id: &str) -> Vec<Arc<Record>> {
        self.zones.cache.records.list(FOLDER).into_iter().filter(|record| record.key.ends_with(id)).collect()
    }

    fn zones_without(&self, id: &str) -> Vec<Holder> {
        published::all(&self.zones.cache.records).into_iter().filter(|zone| zone.id != id).collect()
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

    /// Returns whether another member holds a zone with this name, even if this node does not serve it.
    pub fn is_held_by_others(&self, name: &str) -> bool {
        self.zones
            .cache
            .records
            .list(&format!("{FOLDER}{name}/"))
            .iter()
            .any(|record| !record.key.ends_with(&self.own))
    }

    /// Returns the entries of the zones that other members hold, by their labels, even if this node does not serve them.
    pub fn entries_of_others(&self) -> BTreeMap<String, Vec<pop_rpc::AccessEntry>> {
        let held = published::held_zones(&self.zones.cache.records, &self.own).into_iter();
        held.map(|held| (held.zone.label(), held.policy.access)).collect()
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
        let mut findings = holder_conflicts::find(&self.holders_by_label(), |id| self.name_of(id));
        findings.extend(lost_entries::findings(&self.zones.cache.records, |id| self.name_of(id)));
        findings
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

    /// Reads the zones of the others, and returns whether they have changed.
    fn read_records(&self) -> bool {
        let held = if self.is_serving.load(Ordering::Relaxed) {
            published::held_zones(&self.zones.cache.records, &self.own)
        } else {
            Vec::new()
        };
        let records = &self.zones.cache.records;
        let is_member = !ClusterRecords(records).is_excluded(&self.own);
        let mut entries = HostEntries::default();
        // Entries move between the two kinds of records, so the copies are read before and after the zones.
        let lost = lost_entries::all(records);
        self.zones_without(&self.own)
            .iter()
            .for_each(|held| entries.add(&held.zone, &held.policy, is_member));
        lost.iter()
            .chain(&lost_entries::all(records))
            .for_each(|held| entries.add(&held.zone, &held.policy, false));
        let has_other_entries =
            std::mem::replace(&mut *self.zones.host_entries.write(), entries.clone()) != entries;
        std::mem::replace(&mut *self.zones.held.write(), held.clone()) != held || has_other_entries
    }
}
