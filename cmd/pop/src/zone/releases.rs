//! The settings of zones that nodes of earlier releases refuse.

use pop_node::config::{Config, ZonePolicy, ZoneRule};

/// The warning for a zone that [`excludes_earlier_members`].
pub(super) const EARLIER_MEMBERS_WARNING: &str = "members of earlier releases do not serve a zone with --buffer, \
    --compress-unstored, --set-header, --remove-header, --protect, --private-repository, --stale-if-refused, \
    --cache-dot-segments, --forward-multi-range, \
    --stale-after, --revalidate-commits, --unnamed or a rule by extension; update all members";

/// Returns whether a zone for the cluster publishes an option that members of earlier releases do not know.
pub(super) fn excludes_earlier_members(policy: &ZonePolicy) -> bool {
    policy.cluster && has_new_published_option(policy)
}

/// Returns whether a daemon of an earlier release refuses these zones.
pub(super) fn excludes_earlier_daemon(config: &Config) -> bool {
    config.zones.iter().any(|zone| is_socket(zone.origin()))
        || config.zone_policy.iter().any(|(_, policy)| {
            has_new_published_option(policy) || has_new_origin_option(policy) || !policy.access.is_empty()
        })
}

fn has_new_published_option(policy: &ZonePolicy) -> bool {
    let has_extension = |rule: &ZoneRule| rule.path.contains('*') && !rule.path.ends_with('*');
    policy.buffer
        || policy.stale_after.is_some()
        || policy.stale_if_refused
        || policy.revalidate_commits
        || policy.unnamed.is_some()
        || !policy.private_repositories.is_empty()
        || policy.protect.is_some()
        || policy.compress_unstored
        || policy.forward_multi_range
        || policy.cache_dot_segments
        || !policy.set_headers.is_empty()
        || !policy.remove_headers.is_empty()
        || policy.rules.iter().any(|rule| rule.unprotected || has_extension(rule))
}

fn has_new_origin_option(policy: &ZonePolicy) -> bool {
    let texts = [&policy.health_path, &policy.client_address_header, &policy.s3_profile, &policy.s3_region];
    policy.balance
        || policy.origin_login_file.is_some()
        || policy.http2
        || policy.title_case_headers
        || policy.accept_purge
        || !policy.pinned_certificates.is_empty()
        || texts.iter().any(|text| text.is_some())
        || policy.fallback_origins.iter().any(|origin| is_socket(origin))
}

fn is_socket(origin: &str) -> bool {
    origin.starts_with("unix:")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn earlier_members_refuse_only_the_new_options_that_are_published() {
        for (options, by_members, by_daemon) in [
            (json!({"cluster": true, "compress": true, "rules": [{"path": "/a/*"}]}), false, false),
            (json!({"cluster": true, "balance": true}), false, true),
            (json!({"cluster": true, "buffer": true}), true, true),
            (json!({"cluster": true, "rules": [{"path": "/*.css"}]}), true, true),
            (json!({"set_headers": ["X-A: 1"]}), false, true),
        ] {
            let policy: ZonePolicy = serde_json::from_value(options.clone()).unwrap();
            assert_eq!(excludes_earlier_members(&policy), by_members, "{options}");
            let mut config = Config::default();
            config.zone_policy.set("a.example", policy).unwrap();
            assert_eq!(excludes_earlier_daemon(&config), by_daemon, "{options}");
        }
    }
}
