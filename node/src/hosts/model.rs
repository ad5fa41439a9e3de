//! All that this node knows about a host, in the form that [`pop_config::host::apply`] changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use pop_cluster::records::ClusterRecords;
use pop_config::host::{Declarer, Host, MemberZone};
use pop_trade::record_error;
use pop_web_rules::{ALL_PREVIEWS, Source};

use super::Target;
use crate::node::NodeState;

/// The name of the call that tells whether a member declares entries for a host. The request is its name.
const SERVICE: &str = "host-settings";
/// The name of the call that tells whether a member has a zone for a host that has records. The request is its name.
const ZONE_SERVICE: &str = "host-zone";
/// The time for an answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The names of the members, by their peer IDs.
pub(crate) struct MemberNames(BTreeMap<String, String>);

impl MemberNames {
    pub(crate) fn of(node: &NodeState) -> Self {
        let members = node.roster.members().into_iter();
        Self(members.map(|member| (member.peer.to_string(), member.profile.name)).collect())
    }

    /// Returns the name of a member, or the peer ID of a former one.
    pub(crate) fn get(&self, peer: &str) -> String {
        self.0.get(peer).cloned().unwrap_or_else(|| peer.to_owned())
    }
}

/// Adds what the records say to a host from the settings. `declaring` are the results of [`find_declaring`].
pub(crate) fn complete(
    node: &NodeState,
    mut host: Host,
    target: &Target,
    declaring: &BTreeSet<String>,
) -> Host {
    let name = host.name.clone();
    let own = node.roster.own_id().to_string();
    let members = MemberNames::of(node);
    let mut published = node.cluster_zones.published(Some(&name));
    published.retain(|found| found.peer != own);
    for found in &published {
        let path = found.zone.path().to_owned();
        host.member_zones.push(MemberZone {
            holder: members.get(&found.peer),
            path,
            kind: found.policy.kind,
        });
    }
    if node.sites.is_site(&name) {
        host.has_site = true;
        host.site_aliases.extend(node.sites.aliases_of(&name));
        host.site_aliases.sort();
        host.site_aliases.dedup();
    }
    for preview in node.sites.previews_of(&name).into_iter().chain(target.preview.clone()) {
        let entries = node.hosts.access(&preview).distinct.of(&Source::Shared);
        host.previews.insert(preview, entries);
    }
    host.all_previews.extend(node.hosts.access(&format!("{ALL_PREVIEWS}{name}")).distinct.all().cloned());
    let access = node.hosts.access(&name);
    host.protection.is_unreadable = access.protection.is_unreadable || node.sites.has_lost_protection(&name);
    for known in access.distinct.entries.iter().filter(|known| known.source != Source::Settings) {
        host.protection.entries.push(known.clone());
        if let Source::Member(peer) = &known.source {
            let name = members.get(peer);
            let has_route = declaring.contains(&format!("member {name}"))
                || published.iter().any(|found| found.peer == *peer);
            host.members.insert(peer.clone(), Declarer { name, has_route });
        }
    }
    host.shared_refusal =
        ClusterRecords(&node.records).check_rights().err().map(|error| record_error(error).0);
    host
}

/// Returns the connected members, like `member eu`, that would declare the entries of a host again at once. Cancel safe.
pub(crate) async fn find_declaring(node: &NodeState, name: &str) -> BTreeSet<String> {
    let access = node.hosts.access(name);
    if !access.distinct.entries.iter().any(|known| matches!(known.source, Source::Member(_))) {
        return BTreeSet::new();
    }
    ask_all(node, SERVICE, name).await.into_iter().collect()
}

/// Returns the connected members, like `member eu`, that have a zone with this name. Cancel safe.
pub(crate) async fn find_zone_holders(node: &NodeState, name: &str) -> Vec<String> {
    ask_all(node, ZONE_SERVICE, name).await
}

/// Returns whether another member has a protected zone with this name, or cannot say so. Cancel safe.
pub(crate) async fn may_have_other_zone(node: &NodeState, name: &str) -> bool {
    if node.roster.members().iter().any(|member| !member.is_own && !member.is_reachable) {
        return true;
    }
    let answers = node.roster.links().call_all(ZONE_SERVICE, Bytes::from(name.to_owned()), TIMEOUT).await;
    !answers.iter().all(|(_, answer)| answer.as_ref().is_ok_and(Bytes::is_empty))
}

/// Returns the connected members that answer a call about a host with yes. Cancel safe.
async fn ask_all(node: &NodeState, service: &'static str, name: &str) -> Vec<String> {
    let mut answers = node.roster.links().call_all(service, Bytes::from(name.to_owned()), TIMEOUT).await;
    answers.retain(|(_, answer)| answer.as_ref().is_ok_and(|answer| !answer.is_empty()));
    answers.into_iter().map(|(member, _)| member).collect()
}

/// Returns whether a host has other entries than those in the settings of this node.
pub(crate) fn has_recorded_entries(node: &NodeState, name: &str) -> bool {
    node.hosts.access(name).distinct.entries.iter().any(|known| known.source != Source::Settings)
}

/// Answers the calls. They tell nothing about a host that only this node has.
pub(super) fn serve(node: &NodeState) {
    let own = node.clone();
    node.roster.links().serve_calls(ZONE_SERVICE, move |_, request| {
        let name = String::from_utf8_lossy(&request);
        let has_zone = own.settings.borrow().zones.iter().any(|zone| zone.name() == name);
        let is_known = has_recorded_entries(&own, &name) || !own.users.names(&name).is_empty();
        std::future::ready(Bytes::from(if has_zone && is_known { "yes" } else { "" }))
    });
    let own = node.clone();
    node.roster.links().serve_calls(SERVICE, move |_, request| {
        let name = String::from_utf8_lossy(&request);
        let declares = ClusterRecords(&own.records).check_rights().is_ok()
            && is_shared(&own, &name)
            && !own.hosts.access(&name).distinct.of(&Source::Settings).is_empty();
        std::future::ready(Bytes::from(if declares { "yes" } else { "" }))
    });
}

/// Returns whether the records have a site or a zone with this name.
pub(crate) fn is_shared(node: &NodeState, name: &str) -> bool {
    node.sites.is_site(name) || !node.cluster_zones.published(Some(name)).is_empty()
}
