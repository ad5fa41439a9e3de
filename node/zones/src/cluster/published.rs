//! The records by which a member, the holder, publishes a zone for the cluster. A private origin is never in them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use http::Uri;
use pop_cluster::records::{ClusterRecords, MemberRole, Record, Records};
use pop_config::{Zone, ZonePolicies, ZonePolicy};
use pop_task::limiter::is_public_address;
use serde::{Deserialize, Serialize};

use crate::key::short_hash;
use crate::migrate::publication::convert_options;

/// The folder of the records. A key goes on with the label of the zone, a slash and the peer ID of its holder.
pub(crate) const FOLDER: &str = "zone/";
/// The origin of a zone that only its holders reach. It is never dialled.
const NO_ORIGIN: &str = "http://holder.invalid";
/// The endings of names that exist only in a private network.
const PRIVATE_ENDINGS: [&str; 7] =
    [".localhost", ".local", ".internal", ".home.arpa", ".lan", ".home", ".svc"];

/// The options that do not decide whether a response is only for its own visitor.
const HARMLESS_OPTIONS: [&str; 11] = [
    "aliases",
    "buffer",
    "compress",
    "compress_unstored",
    "error_page",
    "forward_multi_range",
    "maintenance",
    "protect",
    "redirects",
    "share",
    "timeout",
];

/// The value of a record.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Publication {
    name: String,
    path: String,
    share: bool,
    /// The origin, if it looks public and needs nothing that only the holder has.
    origin: Option<String>,
    /// A hash of the origin and the headers for it. Stored responses are purged when it changes.
    pub(crate) source: u64,
    options: serde_json::Value,
    /// A mark without which the migration would take the record for one that lifts restrictions. A shared backing store can bring
    /// a record to a member that has yet to migrate.
    #[serde(default)]
    upgraded: bool,
}

/// A zone that other members hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HeldZone {
    pub(crate) zone: Zone,
    pub(crate) policy: ZonePolicy,
    pub(crate) holders: Vec<Holder>,
}

/// A member that publishes a zone, with the zone as it wants it served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Holder {
    /// Its peer ID.
    pub(crate) id: String,
    pub(crate) zone: Zone,
    pub(crate) policy: ZonePolicy,
}

impl Publication {
    pub(crate) fn new(zone: &Zone, policy: &ZonePolicy, has_forward_auth: bool) -> Self {
        let needs_holder = policy.s3
            || !policy.request_headers.is_empty()
            || policy.secret_file().is_some()
            || has_forward_auth
            || policy.http2
            || policy.title_case_headers
            || !policy.pinned_certificates.is_empty()
            || policy.client_address_header.is_some();
        Self {
            name: zone.name().to_owned(),
            path: zone.path().to_owned(),
            share: zone.is_shared(),
            origin: (!needs_holder && looks_public(zone.origin())).then(|| zone.origin().to_owned()),
            source: short_hash(format!("{} {:?}", zone.origin(), policy.request_headers).as_bytes()),
            options: policy.published_options(),
            upgraded: true,
        }
    }

    /// Returns the value of the record.
    pub(crate) fn to_value(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Returns the zone as another member serves it. Whatever the record says, it gets no file and no credential of that member.
    pub(crate) fn into_holder(self, id: &str) -> Option<Holder> {
        let policy =
            serde_json::from_value::<ZonePolicy>(convert_options(self.options)).ok()?.without_origins();
        ZonePolicies::default().set(&self.name, policy.clone()).ok()?;
        let origin = self.origin.filter(|origin| !policy.s3 && looks_public(origin));
        let zone =
            Zone::new(&self.name, origin.as_deref().unwrap_or(NO_ORIGIN), Some(&self.path), self.share)
                .ok()?;
        let is_valid = zone.name().contains('.');
        is_valid.then(|| Holder { id: id.to_owned(), zone, policy })
    }
}

impl HeldZone {
    /// Returns whether this node may ask the origin itself.
    pub(crate) fn has_origin(&self) -> bool {
        self.zone.origin() != NO_ORIGIN
    }
}

impl Holder {
    /// Reads a record whose key ends with the peer ID.
    pub(crate) fn parse(record: &Record) -> Option<Self> {
        serde_json::from_slice::<Publication>(&record.value).ok()?.into_holder(holder_id(record))
    }

    /// Returns the name and the aliases of the zone.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        [self.zone.name()].into_iter().chain(self.policy.aliases.iter().map(String::as_str))
    }

    /// Returns the names of the options in which this holder differs from a zone with a policy.
    pub(crate) fn differences(&self, zone: &Zone, policy: &ZonePolicy) -> Vec<String> {
        let [own, other] = [&self.policy, policy].map(ZonePolicy::published_options);
        let keys =
            [&own, &other].into_iter().filter_map(|options| options.as_object()).flat_map(|map| map.keys());
        let mut names: BTreeSet<_> = keys.filter(|key| own[*key] != other[*key]).cloned().collect();
        names.extend((self.zone.is_shared() != zone.is_shared()).then(|| "share".to_owned()));
        names.into_iter().collect()
    }

    /// Returns whether a zone with a policy could store a response that this holder keeps out of the cache.
    pub(crate) fn forbids_storing(&self, zone: &Zone, policy: &ZonePolicy) -> bool {
        let is_harmless =
            |name: &String| HARMLESS_OPTIONS.contains(&name.as_str()) || (name == "app" && policy.app);
        !self.differences(zone, policy).iter().all(is_harmless)
    }

    pub(crate) fn laxness(&self) -> [bool; 2] {
        laxness(&self.zone, &self.policy)
    }
}

/// Returns a key that is least for the options that give visitors the fewest responses of others.
pub(crate) fn laxness(zone: &Zone, policy: &ZonePolicy) -> [bool; 2] {
    [!policy.app, zone.is_shared()]
}

/// Returns the key of a record.
pub(crate) fn key(zone: &Zone, holder: &str) -> String {
    format!("{FOLDER}{}/{holder}", zone.label())
}

/// Returns the zones that the members other than `own` hold.
pub(crate) fn held_zones(records: &Records, own: &str) -> Vec<HeldZone> {
    to_held_zones(by_label(records, own).into_values().flatten().filter(|holder| holder.id != own))
}

/// Joins the holders of each zone. The one with the strictest options decides.
pub(crate) fn to_held_zones(holders: impl Iterator<Item = Holder>) -> Vec<HeldZone> {
    let mut zones = BTreeMap::<_, Vec<_>>::new();
    for holder in holders {
        zones.entry(holder.zone.label()).or_default().push(holder);
    }
    let decide = |holders: Vec<Holder>| {
        let Holder { zone, policy, .. } = holders.iter().min_by_key(|holder| holder.laxness())?.clone();
        Some(HeldZone { zone, policy, holders })
    };
    zones.into_values().filter_map(decide).collect()
}

/// Returns all holders by the labels of their zones, in the order of their peer IDs. An excluded node `own` knows none.
pub(crate) fn by_label(records: &Records, own: &str) -> BTreeMap<String, Vec<Holder>> {
    let mut zones = BTreeMap::<_, Vec<_>>::new();
    for holder in all(records).into_iter().filter(|_| !ClusterRecords(records).is_excluded(own)) {
        zones.entry(holder.zone.label()).or_default().push(holder);
    }
    zones
}

/// Returns the zones of all members that may publish one.
pub(crate) fn all(records: &Records) -> Vec<Holder> {
    self::records(records).iter().filter_map(|record| Holder::parse(record)).collect()
}

/// Returns their records.
pub(crate) fn records(records: &Records) -> Vec<Arc<Record>> {
    records_below(records, FOLDER)
}

/// Returns those of these records whose keys have a beginning.
pub(crate) fn records_below(records: &Records, start: &str) -> Vec<Arc<Record>> {
    let cluster = ClusterRecords(records);
    let mut rights = BTreeMap::<String, bool>::new();
    let mut all = records.list(start);
    all.retain(|record| {
        let id = holder_id(record);
        if let Some(may_publish) = rights.get(id) {
            return *may_publish;
        }
        let may_publish = !cluster.is_excluded(id) && cluster.role(id) != Some(MemberRole::Serve);
        rights.insert(id.to_owned(), may_publish);
        may_publish
    });
    all
}

/// Returns the peer ID at the end of the key of a record.
pub(crate) fn holder_id(record: &Record) -> &str {
    record.key.rsplit('/').next().unwrap_or_default()
}

/// Returns whether the host of a URL can be one on the internet. A name is checked again when it is resolved.
pub(crate) fn looks_public(url: &str) -> bool {
    let Some(host) = url.parse::<Uri>().ok().and_then(|url| Some(url.host()?.to_ascii_lowercase())) else {
        return false;
    };
    match host.trim_matches(['[', ']']).parse() {
        Ok(address) => is_public_address(address),
        Err(_) => host.contains('.') && !PRIVATE_ENDINGS.iter().any(|ending| host.ends_with(ending)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_public_origin_without_credentials_is_published() {
        let (plain, mut with_header) = (ZonePolicy::default(), ZonePolicy::default());
        with_header.request_headers = vec!["X-Key: secret".to_owned()];
        for (origin, policy, is_published) in [
            ("https://origin.example.org", &plain, true),
            ("https://origin.example.org", &with_header, false),
            ("http://127.0.0.1:2283", &plain, false),
            ("http://[fd00::7]", &plain, false),
            ("http://nas", &plain, false),
            ("unix:/run/app.example.org", &plain, false),
            ("http://nas.local", &plain, false),
        ] {
            let zone = Zone::new("a.example", origin, None, false).unwrap();
            let value = serde_json::to_string(&Publication::new(&zone, policy, false)).unwrap();
            assert_eq!((value.contains(origin), value.contains("secret")), (is_published, false), "{value}");
        }
        let zone = Zone::new("a.example", "https://origin.example.org", None, false).unwrap();
        assert_eq!(Publication::new(&zone, &plain, true).origin, None, "forward auth needs the holder");
    }

    #[test]
    fn a_record_cannot_name_a_private_origin_or_use_files_and_credentials_of_this_node() {
        for (origin, options, has_origin) in [
            ("http://192.168.1.1", json!({}), false),
            ("unix:/run/app.example.org", json!({}), false),
            ("http://1.1.1.1", json!({"s3": true}), false),
            (
                "http://1.1.1.1",
                json!({"request_headers_file": "/a", "fallback_origins": ["http://10.0.0.1"]}),
                true,
            ),
        ] {
            let value = json!({"name": "a.example", "path": "/", "share": false, "origin": origin, "source": 1, "options": options});
            let Holder { zone, policy, .. } =
                serde_json::from_value::<Publication>(value).unwrap().into_holder("a").unwrap();
            let held = HeldZone { zone, policy, holders: Vec::new() };
            assert_eq!(held.has_origin(), has_origin);
            assert_eq!((held.policy.request_headers_file, held.policy.fallback_origins), (None, Vec::new()));
        }
    }
}
