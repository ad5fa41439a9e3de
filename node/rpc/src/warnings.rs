//! The warnings that follow from parameters and results. The command line and the dashboard show the same ones.

use crate::{SiteChange, ZonePurge};

/// The next step after a retrieval that has kept its blocks. The command line adds it only to hints that lack it.
pub const CONTINUE_HINT: &str = "run the same command again to continue";

/// The warning for a node that has sites, but cannot serve them.
pub const NO_GATEWAY: &str = "this node has no gateway, so it serves no site itself: run `pop config set gateway_listen \
                              127.0.0.1:8080`, or 0.0.0.0:8080 for other machines";

/// Returns the reasons why visitors may not get a change yet. They are not among its own warnings.
pub fn delivery_warnings(change: &SiteChange) -> Vec<String> {
    let no_gateway = change.current.url.is_none().then(|| NO_GATEWAY.to_owned());
    unconfirmed_warning(&change.missing).into_iter().chain(no_gateway).collect()
}

/// Returns the warning that names the members which lack a change, if there are any.
pub fn unconfirmed_warning(missing: &[String]) -> Option<String> {
    (!missing.is_empty())
        .then(|| format!("not confirmed by {}; the change follows as soon as possible", missing.join(", ")))
}

/// Returns the warning that names the members which lack a purge, if there are any.
pub fn unconfirmed_purge_warning(purge: &ZonePurge) -> Option<String> {
    let outdated = purge.outdated.as_deref().unwrap_or_default();
    let absent: Vec<String> = purge.missing.iter().filter(|name| !outdated.contains(name)).cloned().collect();
    let mut parts = Vec::new();
    if !absent.is_empty() {
        parts.push(format!("not confirmed by {}; the purge follows on reconnection", absent.join(", ")));
    }
    if !outdated.is_empty() {
        parts.push(format!(
            "not confirmed by {}, whose version purges a group only by Cache-Groups; upgrade pop there, or purge by path",
            outdated.join(", ")
        ));
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// Returns a warning if the path or the prefix of a purge looks like a pattern, but is none.
pub fn wildcard_warning(path: &str) -> Option<&'static str> {
    let has_inner_star = path.trim_end_matches('*').contains('*');
    has_inner_star.then_some("only a final * is a wildcard; any other matches only itself")
}

/// The note on top paths that are incomplete.
pub const INCOMPLETE_PATHS: &str =
    "there were too many different paths to count each, so the lists can lack some";

/// Returns the warning for sums that lack what some members have served.
pub fn unreported_warning(websites: &crate::Websites) -> Option<String> {
    let members = websites.unreported.as_ref()?.join(", ");
    Some(format!(
        "zones without `--cluster` are not reported by {members}, so the sums lack their requests there"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outdated_member_needs_an_upgrade_and_no_reconnection() {
        const ABSENT: &str = "not confirmed by member 1; the purge follows on reconnection";
        const OUTDATED: &str = "not confirmed by member 2, whose version purges a group only by Cache-Groups; \
                                upgrade pop there, or purge by path";
        let names = |list: &str| list.split_terminator(',').map(str::to_owned).collect::<Vec<_>>();
        for (missing, outdated, expected) in [
            ("", None, None),
            ("member 1", None, Some(ABSENT.to_owned())),
            ("member 2", Some("member 2"), Some(OUTDATED.to_owned())),
            ("member 1,member 2", Some("member 2"), Some(format!("{ABSENT}; {OUTDATED}"))),
        ] {
            let purge =
                ZonePurge { missing: names(missing), outdated: outdated.map(names), ..ZonePurge::default() };
            assert_eq!(unconfirmed_purge_warning(&purge), expected);
        }
    }
}
