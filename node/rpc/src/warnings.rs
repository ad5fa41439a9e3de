//! The warnings that follow from parameters and results. The command line and the dashboard show the same ones.

use crate::{SiteChange, ZonePurge};

/// The warning for a node that has sites, but cannot serve them.
pub const NO_GATEWAY: &str = "this node has no gateway, so it serves no site itself: run `pop config set gateway_listen \
                              127.0.0.1:8080`, or 0.0.0.0:8080 for other machines, and then `pop restart`";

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
    (!purge.missing.is_empty())
        .then(|| format!("not confirmed by {}; the purge follows on reconnection", purge.missing.join(", ")))
}

/// Returns a warning if the path or the prefix of a purge looks like a pattern, but is none.
pub fn wildcard_warning(path: &str) -> Option<&'static str> {
    let has_inner_star = path.trim_end_matches('*').contains('*');
    has_inner_star.then_some("only a final * is a wildcard; any other matches only itself")
}
