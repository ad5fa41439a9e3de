//! API methods for the deny list.

use pop_api_error::{ApiError, Result};
use pop_content::deny as denying;
use pop_rpc::{DenyEntry, DenyParams, DenyResult, DenyRmParams, ErrorCode, Reporter};
use pop_store::Denial;

use super::content::run_on_store;
use crate::node::NodeState;

/// Deletes content with its compressed forms in sites and zones, and refuses it from then on.
pub(super) async fn deny(node: &NodeState, params: DenyParams, reporter: Reporter) -> Result<DenyResult> {
    let private = node.private.clone();
    let sites = node.sites.clone();
    let zones = node.zones.clone();
    let mut result = run_on_store(node, move |public| {
        let cid = denying::resolve_target(public, &private, &params.cid)?;
        let mut plan = denying::plan(public, &private, cid, &|read| reporter.report("read", read, None))?;
        for variant in sites.find_variants(&|file| plan.contains(file)) {
            plan.add(variant)?;
        }
        let mut result = denying::deny(public, &private, plan, params.shared)?;
        let search = zones.drop_denied(&|checked| reporter.report("check", checked, None))?;
        result.responses = search.responses;
        for root in search.roots {
            if public.ref_meta(&root)?.is_some() && public.is_public(&root) {
                let step = format!("run `pop deny {root}` too");
                result
                    .warnings
                    .push(format!("a compressed form is pinned or being read, and stays public; {step}"));
            }
        }
        Ok(result)
    })
    .await?;
    tracing::info!(cid = %result.cid, roots = result.partial.len() + result.removed.len(), "denied content");
    let warnings = describe_remains(node, &result);
    result.warnings.extend(warnings);
    for root in &result.partial {
        if node.trade.replicas(Some(root.0)).await.iter().any(|found| !found.replicas.is_empty()) {
            let step = "`pop rm` of that root, or a new version of its name, ends their copies";
            result.warnings.push(format!("the holders and followers of {root} still serve it; {step}"));
        }
    }
    Ok(result)
}

/// Returns the deny list.
pub(super) async fn list(node: &NodeState) -> Result<Vec<DenyEntry>> {
    run_on_store(node, |store| Ok(store.denials().into_iter().map(to_entry).collect())).await
}

/// Takes content off the deny list.
pub(super) async fn rm(node: &NodeState, params: DenyRmParams) -> Result<DenyEntry> {
    let private = node.private.clone();
    let zones = node.zones.clone();
    run_on_store(node, move |public| {
        let cid = denying::resolve_target(public, &private, &params.cid)?;
        let ended = public.end_denial(&cid)?;
        zones.on_denial_end();
        ended.map(to_entry).ok_or_else(|| {
            ApiError::new(ErrorCode::NotFound, format!("{cid} is not on the deny list"))
                .with_hint("`pop deny list` shows the entries")
        })
    })
    .await
}

/// Returns what the owner must still do about the roots that have lost the content.
fn describe_remains(node: &NodeState, result: &DenyResult) -> Vec<String> {
    let versions = result.partial.iter().filter_map(|root| node.sites.version_of(&root.0));
    let describe = |(site, version)| format!("version {version} of the site {site} lacks it now");
    let mut warnings: Vec<String> = versions.map(describe).collect();
    if node.backed.as_ref().is_some_and(|backed| result.partial.iter().any(|root| backed.has(&root.0))) {
        let warning = "the backing store keeps it in the copies of the partial roots, until you remove these with `pop rm`";
        warnings.push(warning.to_owned());
    }
    if node.trade.cluster().is_some() {
        warnings.push("the deny list is only this node's; run the command on each member".to_owned());
    }
    warnings
}

fn to_entry(denial: Denial) -> DenyEntry {
    DenyEntry { cid: denial.cid.into(), since_s: denial.since }
}
