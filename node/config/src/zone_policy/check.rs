//! The checks of a policy: its values, and the options that need or exclude each other.

use std::time::Duration;

use pop_serving::internal::is_host_name;

use super::{ZonePolicy, ZonePolicyError, mirror, mistake, published_options};
use crate::zone::{Zone, is_host_pattern};

/// The maximum number of further origins. A request can wait for each of them.
const MAX_FALLBACKS: usize = 7;
/// The maximum number of rules of a zone. A request that is not a repeated hit is compared with each of them.
const MAX_RULES: usize = 100;
/// The maximum size of the options of a zone for the cluster, in JSON. With its name and origin, they fit into a record.
const MAX_PUBLISHED: usize = 2400;
/// The shortest and the longest timeout.
const TIMEOUTS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(3600)];

impl ZonePolicy {
    pub(super) fn check(&self) -> Result<(), ZonePolicyError> {
        mirror::check(self)?;
        for origin in &self.fallback_origins {
            Zone::new("a", origin, None, false).map_err(|error| mistake("fallback_origins", error))?;
        }
        if self.fallback_origins.len() > MAX_FALLBACKS {
            return Err(mistake("fallback_origins", format!("a zone can have at most {MAX_FALLBACKS}")));
        }
        if let Some(host) = self.host.as_ref().filter(|host| !is_host_name(host)) {
            let why = format!("invalid host {host:?}: write keep, or a name without scheme or port");
            return Err(mistake("host", why));
        }
        let is_normal = |name: &&String| is_host_pattern(name) && **name == name.to_ascii_lowercase();
        if let Some(alias) = self.aliases.iter().find(|alias| !is_normal(alias)) {
            let why = format!(
                "invalid name {alias:?}: write it like example.org or *.example.org, in lower case and in ASCII"
            );
            return Err(mistake("aliases", why));
        }
        self.parse_request_headers().map_err(|why| mistake("request_headers", why))?;
        if self.request_headers_file.as_ref().is_some_and(|path| !path.is_absolute()) {
            return Err(mistake("request_headers_file", "write an absolute path"));
        }
        let has_headers = !self.request_headers.is_empty() || self.request_headers_file.is_some();
        if self.s3 && (self.app || self.host.is_some() || has_headers) {
            return Err(mistake(
                "s3",
                "a bucket gets signed requests, so it takes no host, app or request headers",
            ));
        }
        let [shortest, longest] = TIMEOUTS;
        if self.timeout.is_some_and(|timeout| !(shortest..=longest).contains(&timeout.as_duration())) {
            return Err(mistake("timeout", "choose a time from 1s to 1h"));
        }
        if self.rules.len() > MAX_RULES {
            return Err(mistake("rules", format!("a zone can have at most {MAX_RULES}")));
        }
        if self.cluster && published_options(self).to_string().len() > MAX_PUBLISHED {
            let why = format!("the aliases and rules have more than {MAX_PUBLISHED} bytes; remove some");
            return Err(mistake("cluster", why));
        }
        for (index, rule) in self.rules.iter().enumerate() {
            rule.check().map_err(|error| error.in_rule(index))?;
            if let Some(earlier) = self.rules.iter().take(index).find(|earlier| earlier.covers(rule)) {
                let why = format!("the rule for {} matches all its paths first; swap them", earlier.path);
                return Err(mistake("path", why).in_rule(index));
            }
        }
        Ok(())
    }
}
