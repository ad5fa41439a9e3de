//! The whole setup of a node as one file for `--config`, without secrets.
//!
//! Whatever is left out gets a placeholder that admits nobody, so a node with this file is never more open than the original.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::Path;

use pop_rpc::{AccessEntry, HIDDEN_PASSWORD, ListedHost};
use pop_web_rules::{AUTH_AT_HOLDER, AccessRules, Protection, Source, without_auth_url};
use serde::Serialize;
use toml_edit::{DocumentMut, Item};

use crate::host_tables::write::HostEditor;
use crate::{Config, DeclaredAlias, HOST_SETTINGS, Origin, SETTINGS, Zone, ZonePolicy, file, migrate};

/// The host in place of that of a secret URL. RFC 2606 keeps it from ever being resolved.
const LEFT_OUT: &str = "left-out.invalid";
/// The length from which a segment of a path can be a token.
const MIN_TOKEN: usize = 16;
/// What no export has.
const NEVER_EXPORTED: &str =
    "keys, content, and the files that settings name: copy those files, or use `pop backup`";

/// The result of `pop config export`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ExportedSetup {
    /// The text of the file.
    pub toml: String,
    /// What the file lacks, each with the way to supply it. The file begins with these as comments.
    pub left_out: Vec<String>,
}

impl Config {
    /// Returns these settings as one file, with the entries and aliases that the `hosts` of a running node have beside them.
    pub fn export(&self, hosts: &[ListedHost]) -> ExportedSetup {
        let mut config = self.clone();
        config.move_entries_to_hosts();
        let mut left_out = vec![NEVER_EXPORTED.to_owned()];
        for host in hosts {
            add_host(&mut config, host, &mut left_out);
        }
        hide_in_entries(&mut config, &mut left_out);
        hide_in_zones(&mut config, &mut left_out);
        let mut document = DocumentMut::new();
        for (row, entry) in SETTINGS.iter().zip(self.entries()) {
            if entry.origin == Origin::Default || HOST_SETTINGS.contains(&row.key) {
                continue;
            }
            if row.is(crate::Mark::Hidden) && !entry.value.is_empty() {
                left_out.push(format!("{}: add it here, or set POP_{}", row.key, row.key.to_uppercase()));
                continue;
            }
            let mut parts: Vec<String> = entry.value.split(' ').map(str::to_owned).collect();
            if hide_urls(&mut parts) {
                left_out.push(format!("a URL in {}, which may have a key: replace {LEFT_OUT}", row.key));
            }
            document.insert(row.key, Item::Value(file::to_toml(row, &parts.join(" "))));
        }
        HostEditor::for_new_file(config).write(&mut document);
        // The name of a member is in some notes, and a line break in it would end the comment.
        let notes: String =
            left_out.iter().map(|note| format!("# - {}\n", note.replace(char::is_control, " "))).collect();
        let toml =
            format!("# The setup of a node, for `pop start --config FILE`. Left out:\n{notes}\n{document}");
        ExportedSetup { toml, left_out }
    }
}

/// Returns whether the node of a repo has run, or was restored. Its hosts can then have entries that only a daemon can list.
/// Blocks the thread.
pub fn may_have_records(repo: &Path) -> bool {
    let has = |name: &str| repo.join(name).exists();
    // `pop init` leaves a state too, but with the marker, which no backup has.
    has("config.last-run") || (has("state") && !has(migrate::MARKER))
}

/// Adds what the node has for a host outside of its settings.
fn add_host(config: &mut Config, listed: &ListedHost, left_out: &mut Vec<String>) {
    let host = listed.host.as_str();
    let mut sources = BTreeMap::<Option<&str>, Vec<AccessEntry>>::new();
    for found in &listed.access {
        sources.entry(found.settings_of.as_deref()).or_default().push(found.entry.clone());
    }
    let own = config.host_access.0.remove(host).unwrap_or_default();
    // The list has the entries of this node too, without their secrets.
    let plain = |entry: &AccessEntry| without_auth_url(&entry.with_hidden_password());
    let is_within = |part: &[AccessEntry], all: &[AccessEntry]| {
        part.iter().all(|entry| all.iter().any(|other| plain(other) == plain(entry)))
    };
    sources.retain(|_, entries| !(is_within(entries, &own) && is_within(&own, entries)));
    let (entries, closed) = join_sources([own].into_iter().chain(sources.into_values()));
    config.host_access.add(host, entries);
    left_out.extend(closed.iter().map(|path| {
        format!("the public path {path} of {host}, which would lift more entries in one list: add it if that is meant")
    }));
    for preview in listed.previews.iter().filter(|preview| !preview.access.is_empty()) {
        // The list has the entries of this node too, but without their secrets.
        if config.host_access.0.get(&preview.host).is_none_or(|own| own.len() != preview.access.len()) {
            config.host_access.0.insert(preview.host.clone(), preview.access.clone());
        }
    }
    if listed.routes.iter().any(|route| route.kind == "site") {
        let zones = config.zones.iter().filter(|zone| zone.name() == host);
        let of_zones: Vec<&str> = zones.flat_map(|zone| config.zone_policy.hosts(zone)).collect();
        let aliases = listed.aliases.iter().filter(|alias| !of_zones.contains(&alias.as_str()));
        for alias in aliases.filter_map(|alias| DeclaredAlias::new(alias, host).ok()) {
            if !config.site_aliases.contains(&alias) {
                config.site_aliases.push(alias);
            }
        }
        left_out.push(if config.sites.iter().any(|site| site.name() == host) {
            format!("the earlier versions and previews of {host}, and its removed files: delete those from its folder")
        } else {
            format!("the files of {host}, which a command has deployed: give it a folder, or run `pop site deploy {host} FOLDER`")
        });
    }
    for route in listed.routes.iter().filter(|route| !route.holders.is_empty()) {
        if !config.zones.iter().any(|zone| zone.name() == host && zone.path() == route.path) {
            left_out.push(format!(
                "the zone {host}{}: export it at {}",
                route.path,
                route.holders.join(" or ")
            ));
        }
    }
    if !listed.users.is_empty() {
        left_out.push(format!("the users of {host}: run `pop access user add {host} NAME` for each"));
    }
}

/// Returns the entries of several sources as one list, and the paths that are no longer public in it. A public path lifts only
/// the entries of its own source, and in one list it would lift those of the others too.
fn join_sources(sources: impl Iterator<Item = Vec<AccessEntry>>) -> (Vec<AccessEntry>, Vec<String>) {
    let mut apart = Protection::default();
    for (index, entries) in sources.enumerate() {
        apart.add(Source::Member(index.to_string()), entries);
    }
    let rules = AccessRules::of(&apart);
    let written = |entries: &[AccessEntry]| -> Vec<AccessEntry> {
        entries.iter().filter(|entry| entry.has_conditions()).cloned().collect()
    };
    let mut joined: Vec<_> =
        apart.all().map(|entry| AccessEntry { public: false, ..entry.clone() }).collect();
    let mut closed = Vec::new();
    for (index, entry) in apart.all().enumerate().filter(|(_, entry)| entry.public) {
        joined[index].public = true;
        if !AccessRules::new(&written(&joined)).is_ok_and(|after| rules.openings(&after).is_empty()) {
            joined[index].public = false;
            closed.push(entry.path.clone());
        }
    }
    (written(&joined), closed)
}

fn hide_in_entries(config: &mut Config, left_out: &mut Vec<String>) {
    for (host, entries) in &mut config.host_access.0 {
        for entry in entries {
            let path = &entry.path;
            if let Some(password) = &mut entry.password {
                HIDDEN_PASSWORD.clone_into(password);
                left_out.push(format!(
                    "the password for {host}{path}, where nobody passes until you run `pop access add {host} '{path}' --password-file FILE`"
                ));
            }
            if let Some(url) =
                entry.forward_auth.as_mut().filter(|url| url.as_str() == AUTH_AT_HOLDER || is_secret_url(url))
            {
                AUTH_AT_HOLDER.clone_into(url);
                left_out.push(format!("the URL for forward auth of {host}{path}, where nobody passes until you replace {AUTH_AT_HOLDER}"));
            }
        }
    }
}

fn hide_in_zones(config: &mut Config, left_out: &mut Vec<String>) {
    for zone in &mut config.zones {
        let label = zone.label();
        let mut policy = config.zone_policy.remove(&label).unwrap_or_default();
        let mut origin = [zone.origin().to_owned()];
        if hide_urls(&mut origin)
            | hide_urls(&mut policy.fallback_origins)
            | hide_urls(policy.files.as_mut_slice())
        {
            left_out.push(format!("an origin of {label}, which may have a key: replace {LEFT_OUT}"));
            let [origin] = origin;
            *zone = Zone::new(zone.name(), &origin, Some(zone.path()), zone.is_shared())
                .expect("only the host of the origin is new");
        }
        if !policy.request_headers.is_empty() {
            // Without the headers, the origin could answer more. A zone whose file is missing asks no origin.
            let path = format!("/etc/pop/{}.headers", label.trim_end_matches('/').replace(['/', '*'], "_"));
            let names: Vec<_> = policy.headers_for_origin().keys().map(ToString::to_string).collect();
            let further = policy.request_headers_file.replace(path.clone().into());
            let further =
                further.map(|file| format!(", and the lines of {}", file.display())).unwrap_or_default();
            policy.request_headers.clear();
            left_out.push(format!(
                "the request headers of {label}: write {}{further} to {path}, each as `Name: value`",
                names.join(", ")
            ));
        }
        if policy != ZonePolicy::default() {
            config.zone_policy.insert_checked(label, policy);
        }
    }
}

/// Replaces each secret URL by a placeholder with its scheme. Returns whether there was one.
fn hide_urls(texts: &mut [String]) -> bool {
    let mut has_secret = false;
    for text in texts.iter_mut().filter(|text| is_secret_url(text)) {
        *text = format!("{}://{LEFT_OUT}", text.split("://").next().unwrap_or_default());
        has_secret = true;
    }
    has_secret
}

/// Returns whether a text has an HTTP URL with a login, a query, or a part of its path that looks like a token.
fn is_secret_url(text: &str) -> bool {
    let is_token = |segment: &str| {
        segment.len() >= MIN_TOKEN
            && !segment.contains('.')
            && segment.contains(|letter: char| letter.is_ascii_digit() || letter.is_ascii_uppercase())
    };
    text.split_once("://").is_some_and(|(scheme, rest)| {
        scheme.trim_end_matches('s').ends_with("http")
            && (rest.contains(['@', '?']) || rest.split('/').skip(1).any(is_token))
    })
}
