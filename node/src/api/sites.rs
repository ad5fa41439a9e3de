//! API methods for sites.

use pop_api_error::{ApiError, Result};
use pop_config::Zone;
use pop_content::secrets::SecretPaths;
use pop_rpc::{
    ErrorCode, ListedSite, Reporter, SiteAlias, SiteAliasParams, SiteChange, SiteDeployOptions,
    SiteDeployParams, SiteEntry, SiteFileParams, SiteFileRemoval, SiteParams, SitePromoteParams,
    SiteRollbackParams,
};
use pop_sites::{DeployOptions, DeploySource, open_archive};

use crate::claims::ClaimKind;
use crate::cluster::dns;
use crate::host_change::deploy_flags::DeployFlags;
use crate::hosts::Target;
use crate::hosts::list::{audience, is_restricted, protection_of};
use crate::hosts::takeover::{self, HostRoute};
use crate::node::NodeState;

impl NodeState {
    /// Deploys a site, for the control API and for the gateway.
    pub(crate) async fn deploy_site(
        &self,
        site: &str,
        source: DeploySource,
        no_fallback: bool,
        options: SiteDeployOptions,
        progress: Reporter,
    ) -> Result<SiteChange> {
        if options.skip_private_files == Some(false) {
            let error = ApiError::new(
                ErrorCode::Usage,
                "no deploy publishes private keys or the parts of a server unless they are listed",
            );
            return Err(error.with_hint("to publish such a file, list it in _publish"));
        }
        let site = pop_sites::parse_name(site)?;
        self.records.caught_up().await;
        let claim = if self.sites.is_site(&site) {
            None
        } else {
            Some(self.claims.claim(&self.roster, vec![site.clone()], ClaimKind::Site).await?)
        };
        self.free_site_name(&site)?;
        if options.preview.is_none() {
            self.check_takeover(&site, options.take_over)?;
        }
        let preview =
            options.preview.as_ref().map(|name| self.free_site_name(&pop_sites::preview_host(&site, name)?));
        let target = Target { host: site.clone(), preview: preview.transpose()? };
        let mut flags = Box::pin(DeployFlags::prepare(self, target, &options)).await?;
        // A preview gets the warnings of its site, because it can be promoted.
        let zones = crate::sites::zone_paths(&self.zones.claims(), &site);
        let is_local = matches!(source, DeploySource::Directory(..));
        let skips_certificate = options.skip_certificate == Some(true);
        let options = DeployOptions {
            requested: options,
            no_fallback,
            zones,
            before_switch: flags.before_switch.take(),
            differences: self.update_options(&site),
        };
        let mut change = self.sites.deploy(&site, source, options, progress).await?;
        drop(claim);
        change.warnings.extend(Box::pin(flags.finish(self)).await?);
        if skips_certificate {
            return Ok(self.with_site_url(change));
        }
        Ok(self.after_deploy(change, is_local).await)
    }

    /// Fails if a site or an alias would take its name from another member, unless it `may_take` it.
    fn check_takeover(&self, name: &str, may_take: Option<bool>) -> Result<()> {
        let is_new = !self.sites.is_site(name) && self.sites.alias_target(name).is_none();
        if is_new && may_take != Some(true) {
            takeover::check(self, &[HostRoute::of_site(name)])
        } else {
            Ok(())
        }
    }

    /// Returns what a deploy needs for differences, unless they are off.
    fn update_options(&self, site: &str) -> Option<pop_sites::UpdateOptions> {
        let node = self.clone();
        let site = site.to_owned();
        let has_same_readers =
            Box::new(move |old: &str, new: &str| node.guards.of_host(&site).treats_alike(old, new));
        let is_on = self.settings.borrow().differences == pop_config::Toggle::On;
        is_on.then(|| pop_sites::UpdateOptions { cache: self.differences.clone(), has_same_readers })
    }

    /// Makes an earlier version of a site the current one, for the control API and for the gateway.
    pub(crate) async fn roll_back_site(
        &self,
        site: &str,
        version: Option<u64>,
        progress: Reporter,
    ) -> Result<SiteChange> {
        let mut change = self.sites.rollback(site, version, progress).await?;
        let hidden = self.free_site_name(site).err();
        change.warnings.extend(
            hidden.map(|why| format!("this node does not serve the site, because {}", why.0.message)),
        );
        Ok(self.with_site_url(change))
    }

    /// Makes a preview the current version of its site, for the control API and for the gateway.
    pub(crate) async fn promote_site(
        &self,
        params: SitePromoteParams,
        is_local: bool,
        progress: Reporter,
    ) -> Result<SiteChange> {
        let (site, no_fallback) = (self.free_site_name(&params.site)?, params.no_fallback.unwrap_or(false));
        self.check_takeover(&site, None).map_err(|error| {
            error.with_hint(format!(
                "to take the name from that zone, run `pop site deploy {site} DIRECTORY --take-over`"
            ))
        })?;
        let change = self.sites.promote(&site, &params.preview, no_fallback, progress).await?;
        Ok(self.after_deploy(change, is_local).await)
    }

    /// Adds the URL to a change, and the problem of its certificate.
    async fn after_deploy(&self, mut change: SiteChange, is_local: bool) -> SiteChange {
        change.warnings.extend(crate::cluster::own_names::ignored_by_member(
            &self.roster.members(),
            &change.current.site,
        ));
        if self.roster.is_removed() {
            change.warnings.push(
                "this node was removed from its cluster, so no other member serves this version".to_owned(),
            );
        }
        change.warnings.extend(crate::cluster::wildcards::advice_for_preview(self, &change.current));
        change.warnings.extend(crate::certificates::after_deploy(self, &change.current.site, is_local).await);
        self.with_site_url(change)
    }

    /// Adds the URL of its site to a change.
    pub(crate) fn with_site_url(&self, change: SiteChange) -> SiteChange {
        SiteChange { current: with_url(self, change.current), ..change }
    }

    /// Returns the files that must not become content, with the settings that apply now.
    pub(crate) fn secret_paths(&self) -> SecretPaths {
        SecretPaths::new(&self.repo, &self.stated_settings())
    }

    /// Parses the name of a site, and fails if the gateway uses it for something else.
    pub(crate) fn free_site_name(&self, site: &str) -> Result<String> {
        let site = pop_sites::parse_name(site)?;
        if self.settings.borrow().gateway_hosts.iter().any(|host| host.eq_ignore_ascii_case(&site)) {
            let error = ApiError::new(ErrorCode::Usage, format!("{site} is a name of the gateway itself"));
            return Err(error.with_hint(format!("choose another one, like www.{site}")));
        }
        if let Some(name) = dns::delegated_name(&self.records).filter(|name| dns::is_below(&site, name))
            && self.sites.served(&site).is_none()
        {
            let message = format!("{site} cannot resolve, because the members answer only for {name} itself");
            return Err(ApiError::new(ErrorCode::Usage, message)
                .with_hint("choose a name that is not below that one"));
        }
        let config = self.settings.borrow();
        let is_named =
            |zone: &&Zone| zone.path() == "/" && config.zone_policy.hosts(zone).any(|host| host == site);
        if let Some(zone) = config.zones.iter().find(is_named) {
            let error = ApiError::new(ErrorCode::Usage, format!("{site} is the name of a zone"));
            return Err(error.with_hint(format!("remove it first: `pop zone rm {}`", zone.name())));
        }
        drop(config);
        if let Some(zone) =
            self.cluster_zones.published_aliases().remove(&site).filter(|zone| !zone.contains('/'))
            && !self.sites.is_site(&site)
        {
            let error = ApiError::new(ErrorCode::Usage, format!("{site} is an alias of the zone {zone}"));
            return Err(
                error.with_hint(format!("remove it first on its holder; `pop host {zone}` names that"))
            );
        }
        let mut held = self.cluster_zones.published(Some(&site));
        held.retain(|found| found.zone.path() == "/" && !found.policy.is_registry());
        if !held.is_empty() {
            let error = ApiError::new(ErrorCode::Usage, format!("{site} is the name of a zone"));
            let members = crate::hosts::model::MemberNames::of(self);
            let holders = held.iter().map(|found| members.get(&found.peer)).collect::<Vec<_>>().join(" and ");
            return Err(error.with_hint(format!("remove it first: `pop zone rm {site}` on {holders}")));
        }
        Ok(site)
    }
}

/// Makes a directory the current version of a site.
pub(super) async fn deploy(
    node: &NodeState,
    params: SiteDeployParams,
    progress: Reporter,
) -> Result<SiteChange> {
    let path = node.resolve_path(&params.path)?;
    let capacity = node.settings.borrow().capacity;
    let source = match open_archive(&path, capacity).await? {
        Some(archive) => DeploySource::Archive(archive),
        None => DeploySource::Directory(path, node.secret_paths()),
    };
    node.deploy_site(&params.site, source, params.no_fallback, params.options, progress).await
}

/// Makes an earlier version of a site the current one.
pub(super) async fn rollback(
    node: &NodeState,
    params: SiteRollbackParams,
    progress: Reporter,
) -> Result<SiteChange> {
    let SiteRollbackParams { site, version, keep_access, .. } = params;
    if keep_access == Some(false) {
        let error =
            ApiError::new(ErrorCode::Usage, "a rollback keeps the password or the signed URLs of a site");
        return Err(error
            .with_hint(format!("to make it public, run `pop site deploy {site} DIRECTORY --no-password`")));
    }
    node.roll_back_site(&site, version, progress).await
}

/// Makes a preview the current version of its site.
pub(super) async fn promote(
    node: &NodeState,
    params: SitePromoteParams,
    progress: Reporter,
) -> Result<SiteChange> {
    node.promote_site(params, true, progress).await
}

/// Makes a further name redirect to a site, and orders its certificate.
pub(super) async fn alias(node: &NodeState, params: SiteAliasParams) -> Result<SiteAlias> {
    let mut names = [pop_sites::parse_name(&params.site)?, pop_sites::parse_name(&params.alias)?];
    // Only one of the names can be a site, so their order does not matter.
    node.records.caught_up().await;
    names.sort_by_key(|name| !node.sites.is_site(name));
    let claim = node.claims.claim(&node.roster, vec![names[1].clone()], ClaimKind::Exclusive).await?;
    let alias = node.free_site_name(&names[1])?;
    node.check_takeover(&alias, params.take_over)?;
    let mut added = node.sites.add_alias(&names[0], &alias).await?;
    drop(claim);
    added.warnings.extend(crate::certificates::after_deploy(node, &added.alias, true).await);
    Ok(added)
}

/// Removes an earlier version of a site.
pub(super) async fn remove_version(node: &NodeState, site: &str, version: u64) -> Result<SiteChange> {
    Ok(node.with_site_url(node.sites.remove_version(site, version).await?))
}

/// Removes a file from all versions and previews of a site.
pub(super) async fn remove_file(
    node: &NodeState,
    params: SiteFileParams,
    progress: Reporter,
) -> Result<SiteFileRemoval> {
    let unpublish = async {
        // If the pin of a name stays, a warning of the removal names the file.
        let _ = crate::publication::update_name_pins(node, |_| false).await;
        crate::follow::update_all(node).await;
    };
    node.sites.remove_file(&params.site, &params.file, progress, Box::pin(unpublish)).await
}

/// Lists the sites with their current versions and certificates.
pub(super) async fn list(node: &NodeState) -> Result<Vec<ListedSite>> {
    let counters = node.sites.counters();
    let listed = |entry: SiteEntry| {
        let preview = node.sites.preview_details(&entry.site);
        let (preview_of, expires_s) = preview.map(|(site, expires)| (site.to_owned(), expires)).unzip();
        ListedSite {
            counts: Some(counters.get(&entry.site).map(|own| own.total()).unwrap_or_default()),
            certificate: crate::certificates::find(node, &entry.site),
            aliases: Some(node.sites.aliases_of(&entry.site)).filter(|aliases| !aliases.is_empty()),
            preview_of,
            expires_s,
            ..with_access(node, entry)
        }
    };
    Ok(node.sites.list().await?.into_iter().map(listed).collect())
}

/// Lists the versions of a site, and who can read them.
pub(super) async fn history(node: &NodeState, params: SiteParams) -> Result<Vec<ListedSite>> {
    let versions = node.sites.history(&params.site).await?.into_iter();
    Ok(versions.map(|entry| with_access(node, entry)).collect())
}

/// Takes over the named sites of other nodes in the backing store, or all of them.
pub(super) async fn adopt(node: &NodeState, names: &[String]) -> Result<Vec<SiteChange>> {
    let mut changes = Vec::new();
    let foreign = node.sites.select_foreign_sites(names).await?;
    foreign.iter().try_for_each(|found| node.free_site_name(&found.site).map(drop))?;
    for found in foreign {
        changes.push(node.with_site_url(node.sites.adopt(found).await?));
    }
    Ok(changes)
}

/// Adds its URL to a version, and who can read its host.
fn with_access(node: &NodeState, entry: SiteEntry) -> ListedSite {
    let protection = protection_of(node, &entry.site);
    let restricted = is_restricted(&protection).then_some(true);
    ListedSite { access: audience(&protection), restricted, ..ListedSite::from(with_url(node, entry)) }
}

/// Adds the URL of its site to a version, if the node has a gateway.
fn with_url(node: &NodeState, entry: SiteEntry) -> SiteEntry {
    let url = node.gateway.get().and_then(|urls| {
        let (scheme, authority) = urls.https.as_ref().unwrap_or(&urls.http).split_once("://")?;
        let port = authority.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
        let port = port.filter(|port| (scheme, *port) != ("http", 80)).map(|port| format!(":{port}"));
        Some(format!("{scheme}://{}{}/", entry.site, port.unwrap_or_default()))
    });
    SiteEntry { url, ..entry }
}
