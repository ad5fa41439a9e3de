//! The deploy of a site.

use std::path::PathBuf;

use pop_api_error::{ApiError, Result};
use pop_content::archive::ref_entries;
use pop_content::commit::private_error;
use pop_content::secrets::SecretPaths;
use pop_content::site::{SiteFiles, commit_new, stage_directory};
use pop_dag::Buf;
use pop_dag::unixfs::ImportedRoot;
use pop_rpc::{AccessEntry, CidText, ErrorCode, Reporter, SiteChange, SiteDeployOptions};
use pop_serving::internal::AccessEdit;
use pop_store::{EvictionGuard, Ref, RetrievalPermit, Staging, Store};
use pop_task::{Cancel, NameLock};
use tokio::runtime::Handle;

use crate::access_records::has_restriction;
use crate::archive::{self, Archive, BodyReader};
use crate::bundle::PreviousBundle;
use crate::deployed_roots::Deployer;
use crate::ended_roots::Cause;
use crate::file_tree::FileTree;
use crate::history::{Bundle, Inheritance};
use crate::host_files::{IGNORE_FILES, ignore_warning};
use crate::prepare::Preparation;
use crate::room::{Room, RoomSink};
use crate::sealing::DeployKeys;
use crate::sites::{Sites, parse_name};
use crate::switch::Switch;
use crate::unprotected::explain_unprotected;
use crate::version_files::extended_root;
use crate::zone_paths::ZonePath;
use crate::{bundle, deployed_roots, pins, symlinks};

/// The files of a deploy.
pub enum DeploySource {
    /// A directory on this machine, and the secrets to leave out.
    Directory(PathBuf, SecretPaths),
    /// The body of an HTTP request.
    Archive(Archive),
}

/// The checked and committed files of a deploy. The permit keeps the withdrawal of an earlier copy from deleting them.
struct ImportedFiles {
    files: SiteFiles,
    /// The paths of the private files that are left out.
    left_out: Vec<String>,
    /// As [`Switch::extends`].
    extends: Option<CidText>,
    _guard: (EvictionGuard, RetrievalPermit),
}

/// A bundle that is committed and protected, but not pinned yet.
pub(crate) struct PackedBundle {
    pub(crate) bundle: Bundle,
    _guard: (EvictionGuard, [RetrievalPermit; 2]),
    /// A warning for each version that was evicted for it.
    pub(crate) evicted: Vec<String>,
    pub(crate) lock: NameLock,
}

/// Like [`Sites::deploy_with`], and warns of the files that `zones` hide. If the future is dropped, the site has either version.
///
/// # Errors
/// As [`Sites::deploy`].
pub async fn deploy_beside_zones(
    sites: &Sites,
    site: &str,
    source: DeploySource,
    no_fallback: bool,
    options: SiteDeployOptions,
    zones: Vec<ZonePath>,
    progress: Reporter,
) -> Result<SiteChange> {
    let site = parse_name(site)?;
    let (host, _) = Sites::deploy_target(&site, &options)?;
    let is_first_restriction = options.login == Some(true) && !has_restriction(&sites.0.parts.records, &site);
    let was_closed = sites.is_closed(&site);
    let outcome =
        sites.deploy_to(site.clone(), source, no_fallback, options.clone(), zones, progress.clone()).await;
    // A restriction may have come before this node knew the root.
    if outcome.is_err()
        && !was_closed
        && sites.is_closed(&site)
        && let Err(error) = sites.sweep_ended(&site, Cause::AllEnded).await
    {
        tracing::warn!(site, %error, "cannot delete the public files of a failed deploy");
    }
    let mut change =
        outcome.map_err(|error| explain_unprotected(error, &host, &sites.load(&host), &options))?;
    change.warnings.extend(Box::pin(sites.encrypt_if_restricted(&host, &progress)).await?);
    if is_first_restriction {
        sites.remove_unlisted(&host).await?;
    }
    Ok(change)
}

impl Sites {
    /// Returns whether the next deploy of a site would be encrypted.
    pub(crate) fn is_closed(&self, site: &str) -> bool {
        has_restriction(&self.0.parts.records, site)
            || self.load(site).terms().is_some_and(|terms| terms.key.is_some())
    }

    /// Makes files the current version of a site, which is created if necessary. If the future is dropped, the site has
    /// the old or the new version.
    ///
    /// # Errors
    /// The name or the files are invalid, or the store or the backing store fails.
    pub async fn deploy(
        &self,
        site: &str,
        source: DeploySource,
        no_fallback: bool,
        progress: Reporter,
    ) -> Result<SiteChange> {
        self.deploy_with(site, source, no_fallback, SiteDeployOptions::default(), progress).await
    }

    /// Like [`Self::deploy`], with further options. If the future is dropped, the site has the old or the new version.
    ///
    /// # Errors
    /// As [`Self::deploy`].
    pub async fn deploy_with(
        &self,
        site: &str,
        source: DeploySource,
        no_fallback: bool,
        options: SiteDeployOptions,
        progress: Reporter,
    ) -> Result<SiteChange> {
        deploy_beside_zones(self, site, source, no_fallback, options, Vec::new(), progress).await
    }

    async fn deploy_to(
        &self,
        site: String,
        source: DeploySource,
        no_fallback: bool,
        options: SiteDeployOptions,
        zones: Vec<ZonePath>,
        progress: Reporter,
    ) -> Result<SiteChange> {
        let cancel = Cancel::default();
        let (host, _) = Self::deploy_target(&site, &options)?;
        self.0.parts.records.caught_up().await;
        self.check_rights()?;
        let (is_private, password) = self.terms(&host, &site, &options).await?;
        let keys = is_private.then(|| DeployKeys::new(&self.load(&host), password));
        let _cancel = cancel.cancel_on_drop();
        let is_archive = matches!(source, DeploySource::Archive(_));
        let preparation = Preparation::new(self, &site, options.clone(), is_archive, zones);
        let removed = preparation.removed.clone();
        let ImportedFiles { mut files, left_out, extends, _guard } =
            self.import(&host, source, preparation, keys, cancel.clone(), progress.clone()).await?;
        let lock = self.lock(&host).await;
        let seen = self.seen(&host);
        let is_working_folder = options.skip_private_files == Some(true);
        if is_working_folder {
            self.check_removed_files(&site, &removed)?;
        }
        let (is_still_private, password) = self.terms(&host, &site, &options).await?;
        if is_still_private != is_private {
            let message = format!("{site} has become public or private during this deploy; deploy again");
            return Err(ApiError::new(ErrorCode::Refused, message).with_hint("the site is unchanged"));
        }
        let (kept, (_, expires)) = (self.load(&host).kept(), Self::deploy_target(&site, &options)?);
        files.warnings.extend(self.audience_warning(&site, is_private, &options));
        let earlier = kept.into_iter().chain(self.load(&site).kept()).map(PreviousBundle::from).collect();
        let packed = self.pack(lock, files.root, earlier, cancel, &progress).await?;
        let bundle = Bundle { key: keys.map(|keys| keys.key_of(files.root.cid)), password, ..packed.bundle };
        let mut warnings = [files.warnings, packed.evicted].concat();
        self.pin(&host, bundle).await?;
        let no_fallback = no_fallback || expires.is_some() || self.serves_any(&host, left_out).await?;
        let has_login = options.login == Some(true);
        if has_login {
            self.write_entry(&site, AccessEdit::Add, AccessEntry::login_below("/"), bundle).await?;
            // A new password ends the previews.
            if bundle.has_only_entries() {
                warnings.extend(self.encrypt_previews(&site, &progress).await);
            }
            self.remove_public_preview_files(&site).await?;
        }
        let is_chosen = has_login || options.password.is_some() || options.signed.is_some();
        let inheritance = if is_chosen { Inheritance::Nothing } else { Inheritance::Terms };
        let may_open = options.signed == Some(false);
        let switch = Switch {
            bundle,
            no_fallback,
            extends,
            may_open,
            inheritance,
            rollback_to: None,
            expires,
            warnings,
            seen,
        };
        let change = self.switch(packed.lock, switch, &progress).await?;
        if !is_working_folder
            && host == site
            && let Err(error) = self.admit_files(&removed, bundle).await
        {
            tracing::warn!(site, %error, "cannot record that a removed file is published again");
        }
        Ok(change)
    }

    /// Commits and pins a bundle of the locked site with the files that `write` makes of those of the stored bundle `old`.
    /// It has the key and the password of `terms`.
    pub(crate) async fn derive(
        &self,
        lock: NameLock,
        old: Bundle,
        terms: Bundle,
        write: impl Fn(&Store, &mut Staging, &Cancel) -> Result<ImportedRoot> + Send + 'static,
        progress: &Reporter,
    ) -> Result<PackedBundle> {
        let cancel = Cancel::default();
        let _cancel = cancel.cancel_on_drop();
        let (mut room, cancelled) = (Room::new(self, lock.name()), cancel.clone());
        let commit = move |store: &Store| {
            let _old_guard = store.protect(&old.cid.0);
            let committed = room.commit(store, |staging| {
                let root = write(store, staging, &cancelled)?;
                let files = Ref { keys: ref_entries(&root.cid, staging), ..Ref::new(root.cid) };
                Ok((files, (root, store.protect(&root.cid))))
            });
            let evicted = room.settle();
            Ok((committed?, evicted))
        };
        let ((root, _files_guard), evicted) = self.with_store(commit).await?;
        let previous = PreviousBundle { bundle: old, copy_key: terms.key.filter(|_| old.key.is_none()) };
        let mut packed = self.pack(lock, root, vec![previous], cancel, progress).await?;
        packed.bundle = Bundle { key: terms.key, password: terms.password, ..packed.bundle };
        packed.evicted.extend(evicted);
        self.pin(packed.lock.name(), packed.bundle).await?;
        Ok(packed)
    }

    /// Commits the bundle of the locked site for stored files. One of the `earlier` bundles can lend its variants.
    pub(crate) async fn pack(
        &self,
        lock: NameLock,
        root: ImportedRoot,
        mut earlier: Vec<PreviousBundle>,
        cancel: Cancel,
        progress: &Reporter,
    ) -> Result<PackedBundle> {
        let (mut room, progress) = (Room::new(self, lock.name()), progress.clone());
        let pack = move |store: &Store| {
            earlier
                .retain(|one| matches!(store.ref_meta(&one.bundle.cid.0), Ok(Some(found)) if found.complete));
            let previous = earlier.iter().find(|one| one.bundle.root.0 == root.cid).or(earlier.first());
            let _previous_guard = previous.map(|one| store.protect(&one.bundle.cid.0));
            let packed = room.commit(store, |staging| {
                let (bundle, packed) =
                    bundle::pack(store, staging, lock.name(), root, previous.copied(), &cancel, &progress)?;
                pins::add_row(store, lock.name(), &bundle.root)?;
                Ok((bundle, packed))
            });
            let evicted = room.settle();
            let (bundle, guard) = packed?;
            let _guard = (guard, [bundle.cid, bundle.root].map(|cid| store.permit_retrieval(&cid.0)));
            deployed_roots::add(store, lock.name(), &root.cid, Deployer::ThisNode)?;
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

    /// Checks the files and commits them as a cached ref, which the owner can pin or share like any other root.
    async fn import(
        &self,
        site: &str,
        source: DeploySource,
        mut preparation: Preparation,
        keys: Option<DeployKeys>,
        cancel: Cancel,
        progress: Reporter,
    ) -> Result<ImportedFiles> {
        let parts = &self.0.parts;
        let pool = if matches!(source, DeploySource::Archive(_)) { &self.0.archives } else { &parts.pool };
        let (store, private, stop) = (parts.store.clone(), parts.private.clone(), self.0.stop.child_token());
        let (_stop, runtime) = (stop.clone().drop_guard(), Handle::current());
        let (mut room, temp_dir) = (Room::new(self, site), self.0.temp_dir.get().cloned());
        let is_working_folder = preparation.options.skip_private_files == Some(true);
        // `pop serve` and the setting `sites` ask for no fallback, even if they withdraw no file.
        let previous = self.load(site).current().filter(|_| is_working_folder && self.has_members());
        let site = site.to_owned();
        let import = move || {
            let imported = commit_new(&store, |staging: &mut Staging| {
                let (mut tree, imported, mut warnings) = match source {
                    DeploySource::Directory(path, secrets) => {
                        let SiteFiles { root, mut warnings } = room.retry(staging, || {
                            stage_directory(&store, staging, &path, secrets.clone(), &cancel, &progress)
                        })?;
                        warnings.extend(
                            IGNORE_FILES
                                .into_iter()
                                .filter(|name| path.join(name).exists())
                                .map(ignore_warning),
                        );
                        let mut tree = FileTree::read(staging, root.cid)?;
                        symlinks::make_relative(&mut tree.listing, &path);
                        preparation.surroundings =
                            preparation.surroundings.with_directory(&path, &tree, is_working_folder);
                        (tree, Some(root), warnings)
                    }
                    DeploySource::Archive(Archive { body, limit }) => {
                        let (input, sink) = (
                            BodyReader { body, stop, runtime, piece: Buf::new() },
                            &mut RoomSink { room: &mut room, staging },
                        );
                        let unpacked = archive::unpack(input, limit, temp_dir, sink)?;
                        let (tree, warnings) = preparation.read_archive(unpacked, staging)?;
                        (tree, None, warnings)
                    }
                };
                let sink = &mut RoomSink { room: &mut room, staging };
                let left_out = preparation.run(&mut tree, &mut warnings, sink)?;
                let extends = previous.and_then(|old| extended_root(&store, old.bundle, &tree));
                let mut files = SiteFiles { root: tree.write(imported, sink)?, warnings };
                for root in imported.into_iter().chain([files.root]) {
                    if private.contains(&root.cid)? {
                        return Err(private_error(&root.cid));
                    }
                }
                if let Some(keys) = keys {
                    let sink = &mut RoomSink { room: &mut room, staging };
                    files.root = keys.seal(staging, files.root, sink, &cancel)?;
                }
                let root = files.root.cid;
                let _guard = (store.protect(&root), store.permit_retrieval(&root));
                // The root stays cached if the deploy fails.
                if keys.is_none() {
                    deployed_roots::add(&store, &site, &root, Deployer::ThisNode)?;
                }
                Ok((
                    Ref { keys: ref_entries(&root, staging), ..Ref::new(root) },
                    ImportedFiles { files, left_out, extends, _guard },
                ))
            });
            let evicted = room.settle();
            let mut imported = imported?;
            imported.files.warnings.extend(evicted);
            Ok(imported)
        };
        pool.run(import).await?
    }
}
