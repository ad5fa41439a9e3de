//! The policies of zones: how they reach their origins, and their rules by path.
//!
//! A [`Zone`](super::Zone) is the identity of a cache, and its policy can change while the cache stays. In `config.toml`,
//! policies are in the tables of hosts. Flags and variables have the same structure in JSON.

pub(crate) mod access;
mod check;
pub(crate) mod fingerprint;
pub(crate) mod mirror;
pub(crate) mod origin_login;
pub(crate) mod request_headers;
mod rule;
pub(crate) mod tables;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use pop_rpc::AccessEntry;
use pop_units::HumanDuration;
use pop_web_rules::{Remark, SiteRedirects};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

pub use self::access::entries_of_policies;
pub use self::mirror::MirrorKind;
pub use self::rule::ZoneRule;
use super::zone::{Zone, normalize_label};

/// The value of [`ZonePolicy::host`] that stands for the visitor's host.
const KEEP: &str = "keep";

/// The policies of all zones that have one, by the [labels](Zone::label) of the zones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ZonePolicies(BTreeMap<String, ZonePolicy>);

/// How a zone reaches its origins, and what it does for some paths.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ZonePolicy {
    /// The URLs of the origins that take over in this order if the first one does not answer.
    pub fallback_origins: Vec<String>,
    /// The name in `Host` and for TLS: `keep` for the visitor's, or a host name. Without one, that of the origin's URL.
    pub host: Option<String>,
    /// Whether the origin is an application, of which only public responses are stored.
    pub app: bool,
    /// How long an origin may be silent.
    pub timeout: Option<HumanDuration>,
    /// Further names of the zone, such as `example.org` or `*.example.org`.
    pub aliases: Vec<String>,
    /// The headers that origins get instead of the client's, each as `Name: value`.
    pub request_headers: Vec<String>,
    /// A file with more such lines, for secrets.
    pub request_headers_file: Option<PathBuf>,
    /// Whether the origins are private S3 buckets.
    pub s3: bool,
    /// Whether text is compressed before it is stored.
    pub compress: bool,
    /// The short form of an access entry that demands signed URLs for this zone. Read it with [`entries_of_policies`].
    pub signed: bool,
    /// Whether all members of the cluster serve the zone, and send this node what needs the origin.
    pub cluster: bool,
    /// The protocol of the origin, if the zone is a mirror.
    pub kind: Option<MirrorKind>,
    /// The URL below which the files of a package index lie, if that is on another host.
    pub files: Option<String>,
    /// A file with the login of a mirror at its first origin.
    pub origin_login_file: Option<PathBuf>,
    /// The repositories or projects, like `team/*`, that a mirror stores even if only its login can read them.
    pub private_repositories: Vec<String>,
    /// How long the client of a mirror waits for the origin if there is a stored answer.
    pub stale_after: Option<HumanDuration>,
    /// Whether requests are spread over all origins. This includes the checks of [`Self::health_path`].
    pub balance: bool,
    /// The path at which the origins are checked. With it, a read that gets 502, 503 or 504 goes to the next origin.
    pub health_path: Option<String>,
    /// Whether the origins get HTTP/2, as gRPC needs.
    pub http2: bool,
    /// Whether HTTP/1.1 origins get header names like `Content-Type`, instead of lower case.
    pub title_case_headers: bool,
    /// The SHA-256 fingerprints of the only certificates that the origins may have. No authority is asked then.
    pub pinned_certificates: Vec<String>,
    /// Whether the node takes uploads and unstored responses at the pace of the origin, instead of that of the client.
    pub buffer: bool,
    /// Whether text that is not stored is compressed on its way to the client.
    pub compress_unstored: bool,
    /// Whether a request with several ranges goes past the cache, instead of getting the whole stored file.
    pub forward_multi_range: bool,
    /// Whether a path with `/./` uses the cache if it has the same rule without that segment.
    pub cache_dot_segments: bool,
    /// The headers that are set in all responses, each as `Name: value`. Those of a rule apply after them.
    pub set_headers: Vec<String>,
    /// The names of the headers that are removed from all responses.
    pub remove_headers: Vec<String>,
    /// The redirects, each as a line of `_redirects`. The first one that matches applies.
    pub redirects: Vec<String>,
    /// Whether all visitors get 503 and the error page.
    pub maintenance: bool,
    /// The public site whose start page browsers get while the origin is down or in maintenance.
    pub error_page: Option<String>,
    /// The name of a further header in which the origins get the visitor's address.
    pub client_address_header: Option<String>,
    /// Whether `PURGE` from the address of an origin purges its URL.
    pub accept_purge: bool,
    /// The AWS profile whose credentials sign the requests for the buckets.
    pub s3_profile: Option<String>,
    /// The region of the buckets.
    pub s3_region: Option<String>,
    /// The share of the time, like `25%`, for which the misses of each group of clients may occupy the origin.
    pub protect: Option<String>,
    /// The short form of access entries of the host. Read it with [`entries_of_policies`].
    pub access: Vec<AccessEntry>,
    /// The rules. The first one whose path matches applies.
    pub rules: Vec<ZoneRule>,
}

/// A mistake in a policy, with its place.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ZonePolicyError {
    zone: Option<String>,
    /// The index of the rule.
    rule: Option<usize>,
    key: Option<String>,
    why: String,
}

impl ZonePolicies {
    /// Returns the policy of a zone, unless it has none.
    pub fn get(&self, zone: &str) -> Option<&ZonePolicy> {
        self.0.get(zone)
    }

    /// Returns the hosts of a zone: its name and its aliases, or none if it applies to every host.
    pub fn hosts<'a>(&'a self, zone: &'a Zone) -> impl Iterator<Item = &'a str> {
        let policy = self.get(&zone.label());
        let aliases = policy.into_iter().flat_map(|policy| &policy.aliases).map(String::as_str);
        zone.host().filter(|_| !policy.is_some_and(ZonePolicy::is_registry)).into_iter().chain(aliases)
    }

    /// Returns all policies with the labels of their zones.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &ZonePolicy)> {
        self.0.iter().map(|(label, policy)| (label.as_str(), policy))
    }

    /// Replaces the policy of a zone. The default policy is the same as none.
    ///
    /// # Errors
    /// The policy is invalid.
    pub fn set(&mut self, zone: &str, policy: ZonePolicy) -> Result<(), ZonePolicyError> {
        policy.check().map_err(|error| error.in_zone(zone))?;
        if policy == ZonePolicy::default() {
            self.0.remove(zone);
        } else {
            self.0.insert(zone.to_owned(), policy);
        }
        Ok(())
    }

    /// Removes the policy of a zone, and returns it.
    pub(crate) fn remove(&mut self, zone: &str) -> Option<ZonePolicy> {
        self.0.remove(zone)
    }

    /// Sets a policy that has passed its checks.
    pub(crate) fn insert_checked(&mut self, zone: String, policy: ZonePolicy) {
        self.0.insert(zone, policy);
    }

    /// Removes `access` and `signed` from the policies of these zones.
    pub(crate) fn remove_entries(&mut self, zones: &[Zone]) {
        for label in zones.iter().map(Zone::label) {
            let Some(options) =
                self.get(&label).filter(|policy| policy.has_entries()).map(ZonePolicy::without_entries)
            else {
                continue;
            };
            self.0.remove(&label);
            if options != ZonePolicy::default() {
                self.0.insert(label, options);
            }
        }
    }

    /// Returns the policies without the hashes of passwords.
    pub(crate) fn with_hidden_passwords(&self) -> Self {
        let mut hidden = self.clone();
        for entry in hidden.0.values_mut().flat_map(|policy| &mut policy.access) {
            *entry = entry.with_hidden_password();
        }
        hidden
    }

    /// Checks that each policy belongs to one of the zones, so that a misspelt name does not leave a zone without its rules.
    pub(crate) fn check_zones(&self, zones: &[Zone]) -> Result<(), String> {
        let by_label: HashMap<String, &Zone> = zones.iter().map(|zone| (zone.label(), zone)).collect();
        for (name, policy) in &self.0 {
            let Some(&zone) = by_label.get(name) else {
                let labels =
                    zones.iter().filter(|zone| zone.name() == name).map(Zone::label).collect::<Vec<_>>();
                let next = if labels.is_empty() {
                    "correct the name".to_owned()
                } else {
                    format!("write {}", labels.join(" or "))
                };
                return Err(format!("there is no zone {name:?}: {next}, or remove its policy"));
            };
            policy.check_zone(zone)?;
        }
        let mut places = HashSet::new();
        for zone in zones {
            if let Some(host) = self.hosts(zone).find(|host| !places.insert((*host, zone.path()))) {
                return Err(format!(
                    "{host}{} is named twice as a zone or an alias: remove one",
                    zone.path()
                ));
            }
        }
        Ok(())
    }

    fn from_json(zones: Value) -> Result<Self, ZonePolicyError> {
        let mut policies = Self::default();
        for (written, policy) in into_table(zones)? {
            let name = normalize_label(&written);
            if policies.0.contains_key(&name) {
                return Err(ZonePolicyError::new("the zone has two policies").in_zone(&written));
            }
            let added = ZonePolicy::from_json(policy).and_then(|policy| policies.set(&name, policy));
            added.map_err(|error| error.in_zone(&written))?;
        }
        Ok(policies)
    }
}

impl FromStr for ZonePolicies {
    type Err = ZonePolicyError;

    fn from_str(json: &str) -> Result<Self, Self::Err> {
        if json.trim().is_empty() {
            return Ok(Self::default());
        }
        let invalid = |error| format!(r#"{error}; write JSON like {{"a.example": {{"host": "keep"}}}}"#);
        Self::from_json(serde_json::from_str(json).map_err(|error| ZonePolicyError::new(invalid(error)))?)
    }
}

impl fmt::Display for ZonePolicies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() { Ok(()) } else { Value::Object(changed_keys(&self.0)).fmt(f) }
    }
}

impl ZonePolicy {
    /// Returns whether the origin gets the visitor's `Host`.
    pub fn keeps_host(&self) -> bool {
        self.host.as_deref().map_or(self.app, |host| host == KEEP)
    }

    /// Returns whether the zone mirrors a registry. Its name is then that of the registry, and no host of this node.
    pub fn is_registry(&self) -> bool {
        self.kind == Some(MirrorKind::Oci)
    }

    /// Returns the file with secrets for the origins. Only a mirror has a login, and only another zone has headers.
    pub fn secret_file(&self) -> Option<&PathBuf> {
        self.request_headers_file.as_ref().or(self.origin_login_file.as_ref())
    }

    /// Returns the headers of `request_headers`, or none if one is invalid.
    pub fn headers_for_origin(&self) -> http::HeaderMap {
        self.parse_request_headers().unwrap_or_default()
    }

    /// Returns the rules of `redirects` for the zone with a name, and a remark for each line that is skipped.
    pub fn parse_redirects(&self, name: &str) -> (SiteRedirects, Vec<Remark>) {
        SiteRedirects::parse(&self.redirects.join("\n"), name)
    }

    /// Returns the options without the origins and the rules, and without the values of headers.
    pub fn summary(&self) -> String {
        let mut shown =
            Self { fallback_origins: Vec::new(), rules: Vec::new(), access: Vec::new(), ..self.clone() };
        shown.request_headers = self.headers_for_origin().keys().map(ToString::to_string).collect();
        describe(changed_keys(&shown))
    }

    fn parse_request_headers(&self) -> Result<http::HeaderMap, String> {
        request_headers::parse("header", (1..).zip(self.request_headers.iter().map(String::as_str)))
    }

    /// Returns the rule that has the same paths as another one.
    pub fn find_rule(&self, like: &ZoneRule) -> Option<&ZoneRule> {
        self.rules.iter().find(|rule| rule.covers(like) && like.covers(rule))
    }

    /// Adds a rule before the first one that would hide it, or replaces the one with its path. Returns its index.
    pub fn add_rule(&mut self, rule: ZoneRule) -> usize {
        let index = self.rules.iter().position(|other| other.covers(&rule)).unwrap_or(self.rules.len());
        match self.rules.get_mut(index).filter(|other| rule.covers(other)) {
            Some(same) => *same = rule,
            None => self.rules.insert(index, rule),
        }
        index
    }

    fn from_json(policy: Value) -> Result<Self, ZonePolicyError> {
        let policy = crate::migrate::without_former_options(policy);
        let rules = policy.get("rules").and_then(Value::as_array).into_iter().flatten();
        for (index, rule) in rules.enumerate() {
            read_table::<ZoneRule>(rule.clone()).map_err(|error| error.in_rule(index))?;
        }
        let mut policy: Self = read_table(policy)?;
        for origin in &mut policy.fallback_origins {
            *origin = crate::spelling::complete_origin(origin);
        }
        Ok(policy)
    }
}

impl ZonePolicyError {
    pub(crate) fn new(why: impl fmt::Display) -> Self {
        Self { why: why.to_string(), ..Self::default() }
    }

    fn in_zone(self, zone: &str) -> Self {
        Self { zone: Some(zone.to_owned()), ..self }
    }

    fn in_rule(self, index: usize) -> Self {
        Self { rule: Some(index), ..self }
    }
}

impl fmt::Display for ZonePolicyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let zone = self.zone.iter().map(|zone| format!("zone {}", zone.escape_debug()));
        let rule = self.rule.map(|index| format!("rule {}", index + 1));
        let key = self.key.iter().map(|key| key.escape_debug().to_string());
        let place = zone.chain(rule).chain(key).collect::<Vec<_>>().join(", ");
        write!(f, "{place}{}{}", if place.is_empty() { "" } else { ": " }, self.why)
    }
}

impl std::error::Error for ZonePolicyError {}

impl ZonePolicy {
    /// Returns the policy that the other members apply to a zone for the cluster: without what leads to its origins, and
    /// without entries, which belong to the host.
    pub fn without_origins(&self) -> Self {
        Self {
            fallback_origins: Vec::new(),
            request_headers: Vec::new(),
            request_headers_file: None,
            origin_login_file: None,
            balance: false,
            health_path: None,
            http2: false,
            title_case_headers: false,
            pinned_certificates: Vec::new(),
            client_address_header: None,
            accept_purge: false,
            s3_profile: None,
            s3_region: None,
            cluster: true,
            ..self.without_entries()
        }
    }

    /// Returns the options of [`Self::without_origins`] that do not have their default values.
    pub fn published_options(&self) -> Value {
        changed_keys(&self.without_origins()).into()
    }
}

/// Returns the error for the value of a key.
fn mistake(key: &str, why: impl fmt::Display) -> ZonePolicyError {
    ZonePolicyError { key: Some(key.to_owned()), ..ZonePolicyError::new(why) }
}

fn into_table(value: Value) -> Result<Map<String, Value>, ZonePolicyError> {
    match value {
        Value::Object(table) => Ok(table),
        _ => Err(ZonePolicyError::new(r#"expected a table, such as [zone_policy."a.example"]"#)),
    }
}

/// Reads a table whose keys are all optional. After an error, each is read alone, so that the error names it.
fn read_table<T: DeserializeOwned>(table: Value) -> Result<T, ZonePolicyError> {
    let table = into_table(table)?;
    let error = match serde_json::from_value(table.clone().into()) {
        Ok(read) => return Ok(read),
        Err(error) => error,
    };
    for (key, value) in &table {
        let alone = Map::from_iter([(key.clone(), value.clone())]);
        if let Err(error) = serde_json::from_value::<T>(alone.into()) {
            // TOML reads the dots in a name without quotes as nested tables.
            let advice = if value.is_object() { "; write a name with dots in quotes" } else { "" };
            return Err(mistake(key, format!("{error}{advice}")));
        }
    }
    Err(ZonePolicyError::new(error))
}

/// Formats options for a user.
fn describe(options: Map<String, Value>) -> String {
    let options = options.into_iter().map(|(key, value)| match value.as_str() {
        Some(text) => format!("{key} {text}"),
        None if value.is_boolean() => key,
        None => format!("{key} {value}"),
    });
    options.collect::<Vec<_>>().join(", ")
}

/// Returns the keys of a struct or map, and of all that it contains, which do not have their default values.
pub(crate) fn changed_keys(table: &impl Serialize) -> Map<String, Value> {
    let mut table = into_table(serde_json::to_value(table).unwrap_or_default()).unwrap_or_default();
    remove_defaults(&mut table);
    table
}

fn remove_defaults(table: &mut Map<String, Value>) {
    table.retain(|_, value| match value {
        Value::Null | Value::Bool(false) => false,
        Value::Array(items) => {
            items.iter_mut().filter_map(Value::as_object_mut).for_each(remove_defaults);
            !items.is_empty()
        }
        Value::Object(inner) => {
            remove_defaults(inner);
            true
        }
        Value::Bool(true) | Value::Number(_) | Value::String(_) => true,
    });
}
