//! The sites of a node as a component: the task that keeps their versions stored, their checks, and their readiness.

use pop_rpc::internal::SubjectFinding;
use pop_sites::Sites;

use crate::daemon_error::DaemonError;
use crate::node::{Component, DoctorReport, NodeParts, NodeState};
use crate::problems::{self, Problem};
use crate::resources::is_disk_full;
use crate::tasks::Tasks;

/// The component for sites.
pub(crate) struct SitesComponent;

/// Returns the handle through which the gateway and the control API use the sites.
pub(crate) fn open(node: &NodeParts) -> Sites {
    Sites::new(pop_sites::Parts {
        store: node.store.clone(),
        private: node.private.clone(),
        pool: node.pool.clone(),
        records: node.records.clone(),
        retriever: node.retriever.clone(),
        members: Some(node.roster.links().clone()),
        backed: node.backed.clone(),
    })
    .with_temp_dir(node.repo.join("tmp"))
}

impl Component for SitesComponent {
    async fn start(&self, node: &NodeState, tasks: &mut Tasks) -> Result<(), DaemonError> {
        tasks.spawn("sites", node.sites.clone().run(tasks.workers.clone()));
        Ok(())
    }

    /// Returns a problem if the node lacks the current version of a site, and has no disk space to fetch it.
    async fn readiness_problem(&self, node: &NodeState) -> Option<String> {
        let is_full = is_disk_full(&node.repo);
        if !is_full || !node.records.is_caught_up() {
            return None;
        }
        let missing = node.sites.list().await.ok()?.into_iter().find(|site| !site.stored)?;
        Some(format!("the disk is full, and the node lacks the current version of {}", missing.site))
    }

    async fn diagnose(&self, node: &NodeState, diagnosis: &mut DoctorReport) {
        let finding = |problem: Problem| Some(SubjectFinding::about(&problem.subject, problem.finding()?));
        diagnosis.extend(problems::of_sites(node).into_iter().filter_map(finding));
        diagnosis.extend(pop_sites::internal::site_findings(&node.sites).await);
    }
}
