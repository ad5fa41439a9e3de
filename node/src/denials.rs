//! The findings of `pop doctor` about pinned and private roots that have lost denied content, and so cannot be backed up.

use pop_dag::Cid;
use pop_rpc::{CheckStatus, Finding, SubjectFinding};

use crate::daemon_error::DaemonError;
use crate::node::{Component, DoctorReport, NodeState};
use crate::tasks::Tasks;

/// The component for denied content.
pub(crate) struct DenialsComponent;

impl Component for DenialsComponent {
    async fn start(&self, _: &NodeState, _: &mut Tasks) -> Result<(), DaemonError> {
        Ok(())
    }

    async fn diagnose(&self, node: &NodeState, diagnosis: &mut DoctorReport) {
        let owned = node.clone();
        diagnosis.extend(node.pool.run(move || findings(&owned)).await.unwrap_or_default());
    }
}

/// Returns an error for each site whose current version is partial, and a warning for the other partial roots. Blocks the thread.
pub(crate) fn findings(node: &NodeState) -> Vec<SubjectFinding> {
    if node.store.denials().is_empty() {
        return Vec::new();
    }
    let pinned = node.store.pinned_ref_metas().unwrap_or_default().into_iter();
    let private = node.private.store().and_then(|store| store.ref_metas().ok()).unwrap_or_default();
    let partial =
        pinned.chain(private).filter(|found| !found.complete && node.store.lacks_denied(&found.root));
    let mut partial: Vec<Cid> = partial.map(|found| found.root).collect();
    let finding = |status, message, step: String| Finding {
        check: "deny".to_owned(),
        status,
        message,
        next_step: Some(step),
    };
    let mut findings = Vec::new();
    for (site, _) in node.sites.current_bundles().into_iter().filter(|(_, bundle)| partial.contains(bundle)) {
        let message = format!("backups fail, because the current version of {site} lacks a denied file");
        let step = format!("deploy {site} without that file");
        findings.push(SubjectFinding::about(&site, finding(CheckStatus::Error, message, step)));
    }
    let versions = node.sites.needed_roots();
    partial.retain(|root| !versions.contains(root));
    if let Some(first) = partial.first() {
        let others =
            if partial.len() > 1 { format!(" and {} more", partial.len() - 1) } else { String::new() };
        let message = format!("backups leave out the roots that lack a denied file: {first}{others}");
        let step = "add their other files again, and remove these roots with `pop rm`".to_owned();
        findings.push(SubjectFinding::new(Vec::new(), finding(CheckStatus::Warning, message, step)));
    }
    findings
}
