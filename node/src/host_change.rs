//! The one way in which a running node changes a host.
//!
//! [`pop_config::host::apply`] decides. The difference is then stored in [an order](order) in which no moment is open.

mod checks;
pub(crate) mod deploy_flags;
mod file;
mod former_names;
pub(crate) mod order;
mod rename;

use std::collections::BTreeSet;

use pop_api_error::{ApiError, Result};
use pop_cluster::hosts::OpenedMark;
use pop_cluster::records::Confirmations;
use pop_config::Config;
use pop_config::host::{self, Host};
use pop_rpc::{
    AccessChange, AccessEdit, ChangedHost, Error, ErrorCode, HostChange, HostChangeParams, Reporter,
    SiteAccessParams,
};
use pop_trade::record_error;
use pop_web_rules::{PasswordHash, Protection, Source};

use self::file::{HostFile, NamedSettings};
use self::order::{Plan, SaveError};
use crate::claims::ClaimKind;
use crate::hosts::{self, Target, list, model};
use crate::node::NodeState;

/// The length of the shortest password. A client with many addresses can still guess often.
const MIN_PASSWORD: usize = 12;

/// The steps for a host or a preview. Their passwords are hashes.
#[derive(Clone)]
struct Request {
    target: Target,
    changes: Vec<HostChange>,
    /// Whether a deploy gives the host a site.
    gets_site: bool,
    mark: OpenedMark,
    /// The result of [`model::find_declaring`].
    declaring: BTreeSet<String>,
}

/// Changes a host. If the future is dropped, the change goes on.
pub(crate) async fn change(node: &NodeState, params: HostChangeParams) -> Result<ChangedHost> {
    let node = node.clone();
    let task = tokio::spawn(Box::pin(async move { change_named(&node, params).await }));
    task.await.map_err(|error| ApiError::of(ErrorCode::Internal, &error))?
}

/// Changes one entry of a host. If the future is dropped, the change goes on.
pub(crate) async fn change_entry(
    node: &NodeState,
    params: SiteAccessParams,
    _: Reporter,
) -> Result<AccessChange> {
    let edit = match (params.remove, params.replace) {
        (Some(true), _) => AccessEdit::Remove,
        (_, Some(true)) => AccessEdit::Replace,
        _ => AccessEdit::Add,
    };
    let changes = vec![HostChange::Access { edit, entry: params.entry }];
    let changed = change(node, HostChangeParams { host: params.site, changes }).await?;
    Ok(AccessChange::new(changed.confirmed, changed.missing, changed.warnings))
}

async fn change_named(node: &NodeState, params: HostChangeParams) -> Result<ChangedHost> {
    node.records.caught_up().await;
    let HostChangeParams { host: name, changes } = params;
    let (plan, warnings) = if let Some(plan) = rename::resume(node, &name, &changes).await? {
        (plan, Vec::new())
    } else {
        let request = Request::new(node, find_target(node, &name, &changes)?, changes).await?;
        let plan = run(node, &request).await?;
        let mut warnings = host::notes(&plan.before, &plan.after, &request.changes);
        warnings.extend(checks::warnings(node, &plan).await);
        (plan, warnings)
    };
    let Confirmations { confirmed, missing } =
        if plan.concerns_members() { node.records.replicated().await } else { Confirmations::default() };
    let host = list::describe_one(node, &plan.after.name, plan.after.previews.keys().cloned().collect());
    Ok(ChangedHost { host, confirmed, missing, warnings })
}

/// Returns what the steps change. A removal takes an alias for its host only where that cannot remove more than it names.
fn find_target(node: &NodeState, name: &str, changes: &[HostChange]) -> Result<Target> {
    let literal = Target::literal(name);
    let found = Target::find(node, name);
    let is_alias = found.preview.is_none() && found != literal;
    let has_own = is_alias && hosts::has_protection(node, &literal.host);
    match changes {
        [] => Err(ApiError::new(ErrorCode::Usage, "a change of a host needs a step")),
        [HostChange::Remove | HostChange::Access { edit: AccessEdit::Remove, .. }] if has_own => Ok(literal),
        [HostChange::Remove] if is_alias => {
            let message = format!("{} is an alias of {}", literal.host, found.host);
            Err(ApiError::new(ErrorCode::Usage, message).with_hint(format!(
                "`pop host rm {}` removes that host; `pop site rm` and `pop zone add --unset alias` remove aliases",
                found.host
            )))
        }
        [HostChange::Remove | HostChange::Rename { .. }] if !hosts::exists(node, &found.host) => {
            Err(list::unknown_host(name))
        }
        _ if changes
            .iter()
            .any(|step| matches!(step, HostChange::Zone(_) | HostChange::RemoveZone { .. })) =>
        {
            Ok(literal)
        }
        _ => Ok(found),
    }
}

impl Request {
    /// Hashes the passwords of the steps. Cancel safe.
    async fn new(node: &NodeState, target: Target, mut changes: Vec<HostChange>) -> Result<Self> {
        for change in &mut changes {
            if let HostChange::Access { edit: AccessEdit::Add | AccessEdit::Replace, entry } = change
                && let Some(password) = entry.password.take()
            {
                entry.password = Some(hash_password(node, &target, &entry.path, password).await?);
            }
        }
        let declaring = model::find_declaring(node, &target.host).await;
        Ok(Self { target, changes, gets_site: false, mark: OpenedMark::IfEnded, declaring })
    }

    /// Applies the steps to the host as the node serves it. Nothing is stored.
    fn draft(&self, node: &NodeState) -> Result<Plan> {
        let host = Host::from_config(&node.settings.borrow(), &self.target.host);
        self.plan(node, host)
    }

    /// Applies the steps to the host as the file has it.
    fn plan_in(&self, node: &NodeState, file: &HostFile) -> Result<Plan> {
        let host = Host::from_config(&file.config, &self.target.host);
        self.plan(node, Host { settings_refusal: file.refusal(), ..host })
    }

    fn plan(&self, node: &NodeState, host: Host) -> Result<Plan> {
        let mut before = model::complete(node, host, &self.target, &self.declaring);
        before.has_site |= self.gets_site;
        let after = match &self.target.preview {
            Some(preview) => host::apply_to_preview(&before, preview, &self.changes),
            None => host::apply(&before, &self.changes),
        };
        Ok(Plan { after: after.map_err(Error::from)?, before })
    }

    fn has_only_entries(&self) -> bool {
        self.changes.iter().all(|change| matches!(change, HostChange::Access { .. }))
    }
}

/// Checks and stores a change. If the future is dropped, only a part that closes may be stored.
async fn run(node: &NodeState, request: &Request) -> Result<Plan> {
    let _lock = node.host_locks.lock(&request.target.host).await;
    let names = match request.draft(node) {
        Ok(plan) if request.has_only_entries() && !plan.changes_settings() => {
            if !plan.after.has_site {
                write_settings(node, &mut node.stated_settings(), request, &plan)?;
            }
            checks::check_entries(node, request, &plan).await?;
            store_entries(node, request, &plan).await?;
            return Ok(plan);
        }
        Ok(plan) => plan.claimed_names(),
        // The file can have what the node does not serve yet.
        Err(_) => request.plan_in(node, &HostFile::open(node).await?)?.claimed_names(),
    };
    let _claim = if names.is_empty() {
        None
    } else {
        Some(node.claims.claim(&node.roster, names, ClaimKind::Exclusive).await?)
    };
    let mut file = HostFile::open(node).await?;
    let plan = request.plan_in(node, &file)?;
    let known_jobs = file.config.jobs_without_clients();
    let named = |config: &Config, name: &str| NamedSettings {
        name: name.to_owned(),
        settings: config.host_settings(name),
    };
    let old = named(&file.config, &plan.before.name);
    write_settings(node, &mut file.config, request, &plan)?;
    let new = named(&file.config, &plan.after.name);
    checks::check_settings(&file.config, &known_jobs, &plan)?;
    checks::check_zones(node, request, &plan).await?;
    checks::check_entries(node, request, &plan).await?;
    // Declared entries that the file has lost must be forgotten before it names their host again.
    node.hosts.declare().await.map_err(record_error)?;
    match request.changes.as_slice() {
        [HostChange::Rename { .. }] => rename::rename(node, &plan, save(node, file, old, new, &plan)).await?,
        [HostChange::Remove] => rename::remove(node, &plan, save(node, file, old, new, &plan)).await?,
        _ => {
            store_previews(node, request, &plan).await?;
            order::store_around(&node.hosts, &plan, request.mark, save(node, file, old, new, &plan)).await?;
        }
    }
    Ok(plan)
}

/// Checks a change against the other hosts, and puts it into settings.
fn write_settings(node: &NodeState, config: &mut Config, request: &Request, plan: &Plan) -> Result<()> {
    let protection_of = |name: &str| Some(node.hosts.access(name).distinct.clone());
    Ok(host::write(config, &plan.before, &plan.after, &request.changes, protection_of)
        .map_err(Error::from)?)
}

/// Writes and applies the file, and fails unless the records of this node's zones have followed.
async fn save(
    node: &NodeState,
    file: HostFile,
    old: NamedSettings,
    new: NamedSettings,
    plan: &Plan,
) -> Result<(), SaveError> {
    file.save(node, old, new).await?;
    drop(file);
    let saved = |error: ApiError| SaveError { error, is_undone: false };
    node.hosts.declare().await.map_err(record_error).map_err(saved)?;
    let is_published = plan.before.zones.iter().chain(&plan.after.zones).any(|own| own.policy.cluster);
    if is_published && plan.before.shared_refusal.is_none() {
        node.cluster_zones.publish(node.hosts.declare()).await.map_err(saved)?;
    }
    Ok(())
}

/// Stores a change that needs no settings. If the future is dropped, only that of the previews may be stored.
async fn store_entries(node: &NodeState, request: &Request, plan: &Plan) -> Result<()> {
    store_previews(node, request, plan).await?;
    if request.target.preview.is_some() {
        return Ok(());
    }
    let Plan { before, after } = plan;
    node.hosts
        .store(&after.name, &before.protection, &after.protection, request.mark)
        .await
        .map_err(record_error)
}

/// Takes the name from a host that has had it, converts the site, and stores the own entries of its previews.
async fn store_previews(node: &NodeState, request: &Request, plan: &Plan) -> Result<()> {
    let Plan { before, after } = plan;
    // A change that a rename has overtaken finds no route, and must reach the new name.
    if hosts::has_routes(node, &before.name) || !after.zones.is_empty() {
        for name in after.previews.keys() {
            former_names::separate(node, name, false).await?;
        }
        former_names::separate(node, &before.name, !after.zones.is_empty()).await?;
    }
    if before.has_site && before.shared_refusal.is_none() && !node.hosts.access(&before.name).is_converted() {
        crate::protection::convert(&node.hosts, &node.records, &before.name).await?;
    }
    for (preview, entries) in &after.previews {
        let mut old =
            Protection::new(Source::Shared, before.previews.get(preview).cloned().unwrap_or_default());
        let new = Protection::new(Source::Shared, entries.clone());
        let is_named = request.target.preview.as_ref() == Some(preview);
        let mark = if is_named { request.mark } else { OpenedMark::IfEnded };
        let replaces_lost = is_named && (new.is_private() || mark == OpenedMark::Always);
        old.is_unreadable = replaces_lost && node.hosts.access(preview).protection.is_unreadable;
        if is_named || old != new {
            node.hosts.store(preview, &old, &new, mark).await.map_err(record_error)?;
        }
    }
    Ok(())
}

/// Checks a new password for an access entry.
///
/// # Errors
/// It is too short.
pub fn check_password(password: &str) -> Result<(), Error> {
    if password.chars().count() < MIN_PASSWORD {
        let message = format!("the password of a site needs at least {MIN_PASSWORD} characters");
        return Err(Error::new(ErrorCode::Usage, message));
    }
    Ok(())
}

/// Returns the hash that the path has for a password, or a new one. So a script that repeats its password changes nothing.
async fn hash_password(node: &NodeState, target: &Target, path: &str, password: String) -> Result<String> {
    check_password(&password)?;
    let access = node.hosts.access(target.name());
    let texts =
        access.entries().filter(|entry| entry.path == path).filter_map(|entry| entry.password.as_deref());
    let known: Vec<PasswordHash> = texts.filter_map(|text| text.parse().ok()).collect();
    let hash = move || {
        let kept = known.into_iter().find(|hash| hash.is_slow() && hash.matches(&password));
        kept.unwrap_or_else(|| PasswordHash::new(&password)).to_string()
    };
    Ok(node.pool.run(hash).await?)
}
