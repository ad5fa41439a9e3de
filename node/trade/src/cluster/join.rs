//! Joining a cluster with an invitation.
//!
//! Only the member that has made an invitation checks it, so the members need not agree on anything.

mod rejoin;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pop_api_error::{ApiError, Result};
use pop_cluster::hosts::{ENTRY_FOLDER, entries_by_name, is_shared_entry};
use pop_cluster::records::{MEMBER_FOLDER, MemberRole, Record, Records};
use pop_dag::hash::sha256;
use pop_exchange::wire::JOIN;
use pop_net::{Multiaddr, PeerId, Stream, read_request, respond};
use pop_rpc::ErrorCode;
use pop_store::{Batch, KeyValueError, KeyValueStore};
use pop_task::{error_chain, unix_seconds};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::profile::{MemberProfile, is_public, to_member_name};
use super::rights::{record_error, refusal, removed_error, seed_limit_error};
use super::roster::{MAX_MEMBERS, PRIVATE_TABLE, Roster};
use crate::router::{InboundProtocol, Router};
use crate::shared::{OtherVersion, RemotePeer, StreamLimits};

/// The table with the time at which each open invitation was made, by the hash of its secret. A further byte limits the new
/// member to serving. Backups leave it out.
const INVITATIONS: &str = "store/cluster-invitations";
/// Any peer can send a request, so few are read at once.
const LIMITS: StreamLimits = StreamLimits { total: 32, per_network: 8, per_peer: 2 };
/// The maximum size of a message: enough for the names of ten thousand sites.
pub(super) const MAX_MESSAGE: usize = 1 << 20;
/// The time for a connection, and for a request with its response.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);
/// The start of the folders whose records belong to the name that follows.
const SITE_FOLDERS: &str = "site";
/// The folder of the files that were removed from sites.
const REMOVED_FILES: &str = "site-removed/";

/// The permission for one node to join a cluster.
#[derive(Clone)]
pub struct Invitation {
    /// The member that has made it.
    pub peer: PeerId,
    /// The addresses of that member.
    pub addresses: Vec<Multiaddr>,
    /// The secret, of which that member has only the hash.
    pub secret: [u8; 32],
}

/// What a node brings into a cluster.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct JoiningHosts {
    /// See [`site_names`].
    sites: BTreeMap<String, bool>,
    /// See [`entries_by_name`].
    entries: BTreeMap<String, String>,
    /// The name of one of its zones for the cluster.
    cluster_zone: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum JoinRequest {
    Join {
        secret: [u8; 32],
        profile: Box<MemberProfile>,
        #[serde(flatten)]
        hosts: JoiningHosts,
        /// Whether the invitation has only private addresses.
        is_private: bool,
        /// Whether the sender has a cluster, to which the receiver belongs even if it has lost its records.
        has_members: bool,
    },
    /// Like `Join`, from a node that has a cluster. The response is `null` unless the receiver knows it, and the ticket then stays valid.
    Rejoin { secret: [u8; 32], profile: Box<MemberProfile>, is_private: bool },
    /// The grants by which a member that has returned keeps the receiver in the cluster. The response tells whether they are stored.
    Grants(Vec<Arc<Record>>),
    /// A member of a cluster without tickets tells the receiver that it was removed.
    Removed,
    /// The decisions of a node that has no link to the receiver. The response has those of the receiver.
    Decisions(Vec<Arc<Record>>),
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum JoinResponse {
    /// The new member has this name.
    Accepted {
        name: String,
        inviter: Box<MemberProfile>,
        /// Who the members are.
        roster: Vec<Arc<Record>>,
    },
    Refused {
        why: String,
        hint: String,
    },
}

impl Invitation {
    /// How long an invitation is valid.
    pub const LIFETIME: Duration = Duration::from_secs(3600);

    /// Returns whether it works only in the network of the member that has made it.
    pub fn is_private(&self) -> bool {
        !self.addresses.iter().any(is_public)
    }
}

impl Roster {
    pub(super) fn register_joins(&self, router: &mut Router) {
        router.serve(InboundProtocol::new(JOIN, LIMITS).open_to_strangers(), self, Self::answer);
        self.observe_excluded(router);
    }

    /// Makes an invitation that works once. If the future is dropped, it may still be stored.
    ///
    /// # Errors
    /// This node was removed, only serves or has no address, or the store fails.
    pub async fn invite(&self, role: MemberRole) -> Result<Invitation> {
        self.check_rights()?;
        let own = self.0.own.lock().clone();
        let [mut public, all] =
            [false, true].map(|allows_private| own.clone().with_usable_addresses(allows_private).addresses);
        if let Some(address) = own.web_socket_address().filter(|_| !public.is_empty()) {
            public.truncate(pop_rpc::MAX_ADDRESSES - 1);
            public.push(address);
        }
        let addresses = if public.is_empty() { all } else { public };
        if addresses.is_empty() {
            return Err(refusal(
                "this node has no address for other members",
                "set listen or announce, and restart it",
            ));
        }
        let secret: [u8; 32] = rand::random();
        let mut row = unix_seconds().to_be_bytes().to_vec();
        row.extend((role == MemberRole::Serve).then_some(1));
        let store = move |state: &KeyValueStore| {
            let expired = state.scan(INVITATIONS, &[])?.into_iter().filter(|(_, made)| !is_open(made));
            let rows = expired.fold(Batch::new(), |rows, (key, _)| rows.delete(INVITATIONS, key));
            state.apply(rows.put(INVITATIONS, sha256(&secret), row)).map(drop)
        };
        self.on_state(store).await?;
        Ok(Invitation { peer: self.own_id(), addresses, secret })
    }

    /// Returns the number of invitations that can still be used. Cancel safe.
    ///
    /// # Errors
    /// The store fails.
    pub async fn open_invitations(&self) -> Result<usize> {
        self.on_state(|state| {
            Ok(state.scan(INVITATIONS, &[])?.iter().filter(|(_, made)| is_open(made)).count())
        })
        .await
    }

    /// Joins the cluster of an invitation, and waits until both sides have the records of the other. `name` replaces the one
    /// that this node has published. `zones` are the names of its zones. Returns the name that it has got. If the future is dropped, the call can be repeated.
    ///
    /// # Errors
    /// The member cannot be reached, has another version or refuses, this node belongs to another cluster, or the store fails.
    pub async fn join(
        &self,
        invitation: Invitation,
        name: Option<String>,
        zones: &BTreeSet<String>,
    ) -> Result<String> {
        let (_changing, peer) = (self.0.changing.lock().await, invitation.peer);
        if self.cluster().is_removed(&self.own_id().to_string()) {
            return Err(removed_error());
        }
        if peer == self.own_id() {
            return Err(refusal(
                "this node has made the ticket itself",
                "run the command on the node that joins",
            ));
        }
        if self.cluster().is_removed(&peer.to_string()) {
            return Err(refusal(
                "the member that has made the ticket was removed",
                "make a ticket on another member",
            ));
        }
        self.reach(&invitation).await?;
        let name = match self.rejoin(&invitation).await? {
            Some(name) => name,
            None => self.join_as_new(&invitation, name, zones).await?,
        };
        self.apply_records();
        let holder = self.links().link(&peer).map(|link| link.name.clone()).unwrap_or_default();
        if !self.records().received_from(&holder).await {
            let error = ApiError::new(
                ErrorCode::TimedOut,
                "this node has joined, but has not got all sites and zones yet",
            );
            return Err(error.with_hint(
                "they follow by themselves; `pop cluster` shows whether the members are connected",
            ));
        }
        self.apply_records();
        self.records().replicated_to(&holder).await;
        Ok(name)
    }

    /// Has this node admitted to a cluster that need not know it, and returns its name there.
    async fn join_as_new(
        &self,
        invitation: &Invitation,
        name: Option<String>,
        zones: &BTreeSet<String>,
    ) -> Result<String> {
        // The removal of a site here must not remove the site of the cluster with the same name.
        let is_of_site = |record: &Record| {
            site_of(record).is_some_and(|name| !(zones.contains(name) && is_shared_entry(record)))
        };
        let sites = site_names(self.records(), is_of_site);
        let all = self.records().lasting().records;
        let entries = entries_by_name(self.records());
        let is_removed = |record: &Record| {
            let is_kept = |name: &str| entries.contains_key(name) && is_shared_entry(record);
            is_of_site(record)
                && site_of(record).is_some_and(|name| sites.get(name) == Some(&false) && !is_kept(name))
        };
        let removed = all.iter().filter(|record| is_removed(record));
        self.records().discard(removed.map(|record| record.key.clone()).collect()).await;
        let (own, is_private) = (self.own_profile(), invitation.is_private());
        let profile =
            Box::new(MemberProfile { name: name.unwrap_or(own.name), addresses: Vec::new(), ..own });
        let cluster_zone =
            zones.iter().find(|name| !self.records().list(&format!("zone/{name}/")).is_empty()).cloned();
        let request = JoinRequest::Join {
            secret: invitation.secret,
            profile,
            hosts: JoiningHosts { sites: site_names(self.records(), is_of_site), entries, cluster_zone },
            is_private,
            has_members: self.links().has_members(),
        };
        let (name, roster) = match self.ask(invitation, &request).await? {
            JoinResponse::Accepted { name, roster, .. } => (name, roster),
            JoinResponse::Refused { why, hint } => return Err(refusal(why, hint)),
        };
        if is_private {
            self.allow_private().await?;
        }
        self.cluster().join(roster).await.map_err(record_error)?;
        let own = MemberProfile { name: name.clone(), ..self.own_profile() };
        self.write_profile(self.own_id(), &own).await.map_err(record_error)?;
        Ok(name)
    }

    /// Returns what a new member needs before it can check the records of this node.
    fn roster_for_new_member(&self) -> Vec<Arc<Record>> {
        let own = self.records().get(&format!("{MEMBER_FOLDER}{}", self.own_id()));
        self.cluster().roster().into_iter().chain(own).collect()
    }

    /// Connects to the member that has made an invitation, and checks that it has the version of this node.
    async fn reach(&self, invitation: &Invitation) -> Result<()> {
        let connect = async {
            let connected = self.net().connect(invitation.peer, invitation.addresses.clone()).await;
            connected.map_err(|error| error_chain(&error))
        };
        within_timeout(invitation, connect).await?;
        self.check_version(invitation.peer).await
    }

    /// Waits until a connected node has identified itself, and checks that it has the protocol number of this node.
    pub(super) async fn check_version(&self, peer: PeerId) -> Result<()> {
        let identity = timeout(TIMEOUT, self.net().identity(peer)).await.ok().flatten().ok_or_else(|| {
            ApiError::new(ErrorCode::TimedOut, format!("{peer} has not said which version it has"))
                .with_hint("run the command again")
        })?;
        let Some(OtherVersion { agent, is_newer }) = OtherVersion::of(&identity) else { return Ok(()) };
        Err(refusal(
            format!("the member that has made the ticket runs another version ({agent}) than this node"),
            upgrade_hint(is_newer),
        ))
    }

    async fn ask<T: DeserializeOwned>(&self, invitation: &Invitation, request: &JoinRequest) -> Result<T> {
        let exchange = async {
            let request = serde_json::to_vec(request).unwrap_or_default();
            let response = self.net().request(invitation.peer, JOIN, &request, MAX_MESSAGE).await;
            serde_json::from_slice(&response.map_err(|error| error_chain(&error))?)
                .map_err(|_| "no valid answer".to_owned())
        };
        within_timeout(invitation, exchange).await
    }

    async fn answer(self, peer: RemotePeer, mut stream: Stream) {
        let Ok(Ok(request)) = timeout(TIMEOUT, read_request(&mut stream, MAX_MESSAGE)).await else { return };
        let Ok(Some(identity)) = timeout(TIMEOUT, self.net().identity(peer.id)).await else { return };
        if let Some(OtherVersion { is_newer, .. }) = OtherVersion::of(&identity) {
            // The other node shows these texts.
            let why = "the member that has made the ticket runs another version than this node".to_owned();
            let hint = upgrade_hint(!is_newer);
            let response = serde_json::to_vec(&JoinResponse::Refused { why, hint }).unwrap_or_default();
            let _ = timeout(TIMEOUT, respond(stream, &response)).await;
            return;
        }
        let response = match serde_json::from_slice(&request) {
            Ok(JoinRequest::Join { secret, profile, hosts, is_private, has_members }) => {
                let admitted =
                    self.admit(peer.id, sha256(&secret), *profile, &hosts, is_private, has_members).await;
                serde_json::to_vec(&self.to_response(admitted)).unwrap_or_default()
            }
            Ok(JoinRequest::Rejoin { secret, profile, is_private }) => {
                let response = self.on_rejoin(peer.id, sha256(&secret), *profile, is_private).await;
                serde_json::to_vec(&response).unwrap_or_default()
            }
            Ok(JoinRequest::Grants(grants)) => {
                let is_stored = self.links().link(&peer.id).is_some()
                    && self.cluster().receive_ahead(peer.id.to_string(), grants).await.is_ok();
                serde_json::to_vec(&is_stored).unwrap_or_default()
            }
            Ok(JoinRequest::Removed) if self.links().link(&peer.id).is_some() => {
                self.on_removal_notice(peer.id).await;
                Vec::new()
            }
            Ok(JoinRequest::Decisions(decisions)) => {
                serde_json::to_vec(&self.on_decisions(peer.id, decisions).await).unwrap_or_default()
            }
            Ok(JoinRequest::Removed) | Err(_) => return,
        };
        let _ = timeout(TIMEOUT, respond(stream, &response)).await;
    }

    fn to_response(&self, admitted: Result<String>) -> JoinResponse {
        match admitted {
            Ok(name) => {
                let roster = self.roster_for_new_member();
                JoinResponse::Accepted { name, inviter: self.own_profile().into(), roster }
            }
            Err(ApiError(error)) => {
                JoinResponse::Refused { why: error.message, hint: error.hint.unwrap_or_default() }
            }
        }
    }

    /// Makes a peer a member if it has the secret with this hash, and returns its name.
    async fn admit(
        &self,
        peer: PeerId,
        hash: [u8; 32],
        mut profile: MemberProfile,
        hosts: &JoiningHosts,
        is_private: bool,
        has_members: bool,
    ) -> Result<String> {
        // Its first response may have been lost.
        if let Some(known) = self.profile(&peer).filter(|_| self.links().link(&peer).is_some()) {
            return Ok(known.name);
        }
        let invalid = || {
            refusal(
                "the ticket was used already, or has expired",
                "make a new ticket on a member of the cluster, with `cluster invite`",
            )
        };
        let read = move |state: &KeyValueStore| {
            let row = state.get(INVITATIONS, &hash)?.filter(|made| is_open(made));
            Ok(row.map(|row| if row.len() > size_of::<u64>() { MemberRole::Serve } else { MemberRole::All }))
        };
        // Strangers do not wait for the lock, and learn nothing about the store.
        self.on_state(read).await.unwrap_or(None).ok_or_else(invalid)?;
        let _changing = self.0.changing.lock().await;
        let role = self.on_state(read).await?.filter(|_| !self.is_removed()).ok_or_else(invalid)?;
        if self.cluster().is_removed(&peer.to_string()) {
            return Err(removed_error());
        }
        let members = self.members();
        if members.len() >= MAX_MEMBERS {
            return Err(refusal(format!("the cluster has {MAX_MEMBERS} members"), "first remove one"));
        }
        self.cluster().check_rights().map_err(|_| {
            refusal(
                "the member that made the ticket only serves now",
                "get a ticket from a member with all rights",
            )
        })?;
        // Entries of the cluster conflict only with other entries.
        let own_sites = site_names(self.records(), |record| !record.key.starts_with(ENTRY_FOLDER));
        check_sites(&hosts.sites, &own_sites, role)
            .and_then(|()| check_zone(hosts.cluster_zone.as_deref(), role))
            .and_then(|()| check_entries(&hosts.entries, &entries_by_name(self.records())))
            .map_err(|error| if has_members { lost_cluster_error() } else { error })?;
        if role == MemberRole::Serve && profile.has_seed {
            return Err(seed_limit_error());
        }
        let wanted = to_member_name(&profile.name);
        let names = std::iter::once(wanted.clone())
            .chain((2..=MAX_MEMBERS + 1).map(|count| format!("{wanted}-{count}")));
        let mut free = names.filter(|name| members.iter().all(|member| member.profile.name != *name));
        (profile.name, profile.has_seed) = (free.next().unwrap_or_default(), false);
        self.on_state(move |state| state.apply(Batch::new().delete(INVITATIONS, hash)).map(drop)).await?;
        if is_private {
            self.allow_private().await?;
        }
        self.write_profile(self.own_id(), &self.own_profile()).await.map_err(record_error)?;
        self.cluster().admit(peer.to_string(), role).await.map_err(record_error)?;
        self.write_profile(peer, &profile).await.map_err(record_error)?;
        self.apply_records();
        tracing::info!(name = profile.name, %peer, "a member has joined");
        Ok(profile.name)
    }

    async fn allow_private(&self) -> Result<()> {
        self.on_state(|state| state.apply(Batch::new().put(PRIVATE_TABLE, [], [])).map(drop)).await?;
        self.0.allows_private.store(true, Ordering::Relaxed);
        Ok(())
    }

    pub(super) async fn on_state<T: Send + 'static>(
        &self,
        work: impl FnOnce(&KeyValueStore) -> Result<T, KeyValueError> + Send + 'static,
    ) -> Result<T> {
        let shared = &self.cache().client.shared;
        let state = shared.store.state();
        Ok(shared.pool.run(move || work(&state)).await??)
    }
}

/// Returns the next step for a node that cannot join because of its version, or that of the inviter.
fn upgrade_hint(is_inviter_newer: bool) -> String {
    format!("upgrade {}, and join again", if is_inviter_newer { "this node" } else { "that member" })
}

/// Runs a step with the member that has made an invitation. The error of the step says why that member was not reached.
async fn within_timeout<T>(
    invitation: &Invitation,
    step: impl Future<Output = Result<T, String>>,
) -> Result<T> {
    timeout(TIMEOUT, step).await.unwrap_or_else(|_| Err("no answer".to_owned())).map_err(|why| {
        let addresses: Vec<_> = invitation.addresses.iter().map(ToString::to_string).collect();
        ApiError::new(ErrorCode::TimedOut, format!("cannot reach the member that has made the ticket: {why}"))
            .with_hint(format!(
                "check that it runs, and that its firewall lets in one of {}",
                addresses.join(", ")
            ))
    })
}

/// Returns whether an invitation that was made at the time in a row is valid. None is after the clock was set back.
fn is_open(row: &[u8]) -> bool {
    let age = row.first_chunk().and_then(|made| unix_seconds().checked_sub(u64::from_be_bytes(*made)));
    age.is_some_and(|age| age < Invitation::LIFETIME.as_secs())
}

/// Returns the names of the sites and aliases that have records, and whether they still exist.
fn site_names(records: &Records, counts: impl Fn(&Record) -> bool) -> BTreeMap<String, bool> {
    let mut names = BTreeMap::<String, bool>::new();
    for record in &records.lasting().records {
        let key = &record.key;
        let is_name = ["site/", "site-alias/"].iter().any(|folder| key.starts_with(folder));
        let exists = is_name && !key.ends_with('/') && records.get(key).is_some();
        if let Some(name) = site_of(record).filter(|_| counts(record)) {
            *names.entry(name.to_owned()).or_default() |= exists;
        }
    }
    names
}

/// Returns the name of the site to which a record belongs. The files that must not be served again outlast their site.
fn site_of(record: &Record) -> Option<&str> {
    let is_removed_file = record.key.starts_with(REMOVED_FILES) && !record.key.ends_with('/');
    record.key.strip_prefix(SITE_FOLDERS)?.split('/').nth(1).filter(|_| !is_removed_file)
}

/// Returns the refusal for a member whose sites conflict. If it removed them, all members would lose them.
fn lost_cluster_error() -> ApiError {
    refusal(
        "the member that has made the ticket has lost its cluster",
        "run `pop cluster invite` on this node, and join there; that keeps all sites",
    )
}

/// Fails if a node with a zone for the cluster would only serve. No member would get that zone, nor its entries.
fn check_zone(zone: Option<&str>, role: MemberRole) -> Result<()> {
    let Some(name) = zone.filter(|_| role == MemberRole::Serve) else { return Ok(()) };
    Err(refusal(
        format!(
            "the ticket is for a member that only serves, but this node has the zone {name} for the cluster"
        ),
        format!("get a ticket with all rights, or first run `pop zone add {name} --unset cluster`"),
    ))
}

/// Fails if both sides have entries for a host, and not the same. In one list, a public path or a password of one side would open
/// what the other protects.
fn check_entries(entries: &BTreeMap<String, String>, own: &BTreeMap<String, String>) -> Result<()> {
    let differs = |(name, hash): &(&String, &String)| own.get(*name).is_some_and(|own| own != *hash);
    let Some((name, _)) = entries.iter().find(differs) else { return Ok(()) };
    Err(refusal(
        format!("this node and the cluster have different access entries for {name}"),
        format!("run `pop host rm {name}` on this node, join with the same ticket, and add its zones again"),
    ))
}

/// Checks that the sites of a node that joins can be merged with those of the cluster.
fn check_sites(
    sites: &BTreeMap<String, bool>,
    own_sites: &BTreeMap<String, bool>,
    role: MemberRole,
) -> Result<()> {
    let hint = |name: &str| format!("run `pop site rm {name}` on this node, and join with the same ticket");
    let is_conflict =
        |(name, exists): &(&String, &bool)| own_sites.get(*name).is_some_and(|own| *own || **exists);
    if let Some((name, exists)) = sites.iter().find(is_conflict) {
        let remembered = format!(
            "run `pop host rm {name}` on this node; if its backing store remembers the removal, join without it, or with a new repo"
        );
        let hint = if *exists { hint(name) } else { remembered };
        return Err(refusal(format!("both this node and the cluster have or had a site {name}"), hint));
    }
    match sites.iter().find(|(_, exists)| **exists && role == MemberRole::Serve) {
        Some((name, _)) => Err(refusal(
            format!("the ticket is for a member that only serves, but this node has the site {name}"),
            hint(name),
        )),
        None => Ok(()),
    }
}
