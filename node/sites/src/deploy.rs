//! The deploy of a site.

pub(crate) mod drafts;
pub(crate) mod fallback;
pub(crate) mod import;
pub(crate) mod names;
pub(crate) mod prepare;
pub(crate) mod previews;
pub(crate) mod removed_files;
pub(crate) mod switch;
pub(crate) mod updates;
pub(crate) mod zone_paths;

use futures::future::BoxFuture;
use pop_api_error::{ApiError, Result};
use pop_dag::unixfs::ImportedRoot;
use pop_rpc::{ErrorCode, Reporter, SiteChange, SiteDeployOptions};
use pop_store::{EvictionGuard, RetrievalPermit, Store};
use pop_task::{Cancel, NameLock};

use self::import::{DeploySource, Import, ImportedFiles, Watched};
use self::prepare::Preparation;
use self::switch::Switch;
use self::updates::UpdateOptions;
use self::zone_paths::ZonePath;
use crate::bundle;
use crate::hosts::Privacy;
use crate::migrate::removed_sites::was_removed_while_private;
use crate::records::history::{Bundle, FileOrigin};
use crate::sites::{Sites, parse_name};
use crate::storage::pins;
use crate::storage::room::Room;

/// The options of a deploy.
#[derive(Default)]
pub struct DeployOptions {
    /// What the caller of the control API or the gateway has asked for.
    pub requested: SiteDeployOptions,
    /// Whether the scripts, styles and fonts of the previous version are withdrawn at once.
    pub no_fallback: bool,
    /// The zones that come before the site. The deploy warns of the files that they hide.
    pub zones: Vec<ZonePath>,
    /// What protects the host. It runs once the files are checked and stored, before any member or visitor gets them.
    pub before_switch: Option<BoxFuture<'static, Result<()>>>,
    /// `None` if no differences from the previous version are made.
    pub differences: Option<UpdateOptions>,
}

/// A bundle that is committed and protected, but not pinned yet.
pub(crate) struct PackedBundle {
    pub(crate) bundle: Bundle,
    _guard: (EvictionGuard, [RetrievalPermit; 2]),
    /// A warning for each version that was evicted for it.
    pub(crate) evicted: Vec<String>,
    pub(crate) lock: NameLock,
}

impl Sites {
    /// Makes files the current version of a site, which is created if necessary. If the future is dropped, the work
    /// ends, and the site has the old or the new version.
    ///
    /// # Errors
    /// The name or the files are invalid, the site has lost its protection, or the store or the backing store fails.
    pub async fn deploy(
        &self,
        site: &str,
        source: DeploySource,
        options: DeployOptions,
        progress: Reporter,
    ) -> Result<SiteChange> {
        self.deploy_files(site, source, options, None, progress).await
    }

    /// Like [`Self::deploy`], also for a watched directory.
    pub(crate) async fn deploy_files(
        &self,
        site: &str,
        source: DeploySource,
        options: DeployOptions,
        watched: Option<Watched>,
        progress: Reporter,
    ) -> Result<SiteChange> {
        let site = parse_name(site)?;
        let DeployOptions { requested: options, no_fallback, zones, before_switch, differences } = options;
        let (host, expires) = Self::deploy_target(&site, &options)?;
        self.prepare_change(&site).await?;
        self.check_deploy(&host, expires)?;
        if options.login != Some(true) && options.password.is_none() && options.signed.is_none() {
            self.check_protected(&site)?;
            self.check_protected(&host)?;
        }
        let cancel = Cancel::default();
        let _cancel = cancel.cancel_on_drop();
        // A file that is removed from now on is hidden in the new version too.
        let history = self.load(&host);
        let is_archive = matches!(source, DeploySource::Archive(_));
        // The later steps need the reservation too.
        let memory = self.deploy_memory();
        let mut preparation = Preparation::new(self, &site, &history, options.clone(), is_archive, zones);
        preparation.leave_out_new = watched.is_some_and(|watched| watched.new_matches);
        let import = Import {
            sites: self.clone(),
            host: host.clone(),
            preparation,
            watched,
            memory: memory.clone(),
            cancel: cancel.clone(),
            progress: progress.clone(),
        };
        let ImportedFiles { files, left_out, _guard } = import.run(source).await?;
        let lock = self.lock(&host).await;
        let (_, expires) = Self::deploy_target(&site, &options)?;
        self.check_deploy(&host, expires)?;
        let no_fallback = no_fallback || expires.is_some();
        let hidden = if no_fallback { None } else { self.find_hidden_script(&host, left_out).await? };
        let earlier = [self.load(&host).kept(), self.load(&site).kept()].concat();
        let differences = differences.filter(|_| !no_fallback && hidden.is_none());
        let update = differences.and_then(|options| self.begin_update(options, &host, files.root.cid));
        let packed = self.pack(lock, files.root, earlier, cancel, &progress).await?;
        self.pin(&host, packed.bundle).await?;
        if let Some(protect) = before_switch {
            protect.await?;
            // The members serve the new scripts from the announcement on.
            drop(self.0.parts.records.replicated().await);
        }
        let switch = Switch {
            bundle: packed.bundle,
            origin: FileOrigin { known_files: history.known_files(), packed_as: None },
            no_fallback: no_fallback || hidden.is_some(),
            is_filtered: true,
            rollback_to: None,
            expires,
            warnings: [files.warnings, packed.evicted, Vec::from_iter(hidden)].concat(),
        };
        let mut change = self.switch(packed.lock, switch, &progress).await?;
        if let Some(update) = update {
            self.finish_update(update, packed.bundle, &mut change).await;
        }
        Ok(change)
    }

    /// Waits for the records, checks the rights of this node, and makes the protection of a site independent of its versions. If
    /// the future is dropped, the next call continues.
    pub(crate) async fn prepare_change(&self, host: &str) -> Result<()> {
        self.0.parts.records.caught_up().await;
        self.check_rights()?;
        let site = self.preview_details(host).map_or(host, |(site, _)| site);
        self.0.parts.hosts.convert(site).await
    }

    /// Fails if a name has lost its protection, so that a new version would be public although no command has asked for that.
    pub(crate) fn check_protected(&self, name: &str) -> Result<()> {
        let privacy = self.privacy(name);
        let was_removed = !privacy.is_decided()
            && !self.is_site(name)
            && was_removed_while_private(&self.0.parts.records, name);
        if privacy != Privacy::Lost && !was_removed && !self.has_lost_protection(name) {
            return Ok(());
        }
        let message =
            format!("{name} has lost its access entries, password or signed URLs, and would be public");
        Err(ApiError::new(ErrorCode::Refused, message)
            .with_hint("run `pop site deploy` once with --login, --password-file, --signed or --no-password"))
    }

    /// Commits the bundle of the locked site for stored files. One of the `earlier` bundles can lend its variants.
    pub(crate) async fn pack(
        &self,
        lock: NameLock,
        root: ImportedRoot,
        mut earlier: Vec<Bundle>,
        cancel: Cancel,
        progress: &Reporter,
    ) -> Result<PackedBundle> {
        let (mut room, progress) = (Room::new(self, lock.name()), progress.clone());
        let pack = move |store: &Store| {
            earlier.retain(|one| matches!(store.ref_meta(&one.cid.0), Ok(Some(found)) if found.complete));
            let previous = earlier.iter().find(|one| one.root.0 == root.cid).or(earlier.first());
            let _previous_guard = previous.map(|one| store.protect(&one.cid.0));
            let commit = |room: &mut Room, has_variants: bool| {
                room.commit(store, |staging| {
                    let variants = if has_variants {
                        bundle::stage_variants(store, staging, root, previous.copied(), &cancel, &progress)?
                    } else {
                        Vec::new()
                    };
                    let (bundle, packed) = bundle::pack(store, staging, lock.name(), root, variants)?;
                    pins::add_row(store, lock.name(), &bundle.root)?;
                    Ok((bundle, packed))
                })
            };
            let mut packed = commit(&mut room, true);
            let mut evicted = Vec::new();
            // Versions may be evicted by now, and the site works without variants.
            if room.is_exhausted() {
                packed = commit(&mut room, false);
                evicted.push(format!(
                    "{} is served without compression, because the store is full",
                    lock.name()
                ));
            }
            evicted.extend(room.settle());
            let (bundle, guard) = packed?;
            let _guard = (guard, [bundle.cid, bundle.root].map(|cid| store.permit_retrieval(&cid.0)));
            Ok(PackedBundle { bundle, _guard, evicted, lock })
        };
        self.with_store(pack).await
    }

    /// Locks a site once this node knows its history. The pins are checked when the lock is released, however that happens.
    pub(crate) async fn lock(&self, site: &str) -> NameLock {
        self.0.parts.records.caught_up().await;
        let lock = self.0.locks.lock(site).await;
        self.update_pins(site);
        lock
    }
}
