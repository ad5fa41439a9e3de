//! The warnings about zones that are in maintenance, or whose error page visitors would not get.

use pop_config::ZonePolicy;
use pop_rpc::{CheckStatus, Finding, SubjectFinding};

use crate::node::NodeState;

/// Returns those for the zones in the settings of this node.
pub(crate) fn findings(node: &NodeState) -> Vec<SubjectFinding> {
    let policies = node.settings.borrow().zone_policy.clone();
    policies.iter().flat_map(|(label, policy)| findings_of(node, label, policy)).collect()
}

/// Returns those for the zone with a label.
pub(crate) fn findings_of(node: &NodeState, label: &str, policy: &ZonePolicy) -> Vec<SubjectFinding> {
    let warning = |message: String, next_step: String| {
        let finding = Finding {
            check: "zones".to_owned(),
            status: CheckStatus::Warning,
            message,
            next_step: Some(next_step),
        };
        SubjectFinding::about(label, finding)
    };
    let maintenance = policy.maintenance.then(|| {
        let message = format!("the zone {label} is in maintenance, so its visitors get 503");
        warning(message, "`--unset maintenance` of `pop zone add` ends that".to_owned())
    });
    let is_public = |name: &str| {
        let site = node.sites.alias_target(name).unwrap_or_else(|| name.to_owned());
        node.sites.is_site(&site) && !node.hosts.access(&site).is_private()
    };
    let missing_page = policy.error_page.as_deref().filter(|name| !is_public(name)).map(|name| {
        let message = format!("the error page of the zone {label} is {name}, which is no public site");
        warning(message, format!("run `pop site deploy {name} DIRECTORY`, or name another with --error-page"))
    });
    maintenance.into_iter().chain(missing_page).collect()
}
