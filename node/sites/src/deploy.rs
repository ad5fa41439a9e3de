//! The changes of a site: deploy, rollback and removal.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use pop_api_error::{ApiError, Result};
use pop_content::archive::ref_entries;
use pop_content::commit::private_error;
use pop_content::secrets::SecretPaths;
use pop_content::site::{SiteFiles, commit_new, stage_directory};
use pop_dag::Buf;
use pop_records::{BACKING_STORE, Confirmations};
use pop_rpc::{ErrorCode, Reporter, SiteChange, SiteDeployOptions, SiteRemoval};
use pop_serving::internal::BodyKey;
use pop_store::{EvictionGuard, Ref, Staging, Store};
use pop_task::{Cancel, NameLock, PoolClosed, unix_seconds};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use crate::archive::{self, Archive, BodyReader};
use crate::bundle;
use crate::history::{Bundle, MAX_VERSIONS, Version, folder, removals, unknown_site};
use crate::host_files::{IGNORE_FILES, ignore_warning};
use crate::room::{Room, RoomSink};
use crate::sealing::seal;
use crate::sites::{AnnouncedBundle, Sites, parse_name, record_error};

/// The name of the calls between members.
const SERVICE: &str = "sites";
/// How long a deploy waits for members to fetch a bundle, in addition to a second for each MiB.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(30);
/// How much longer a member keeps an announced bundle. The upload to the backing store may take that time.
const ANNOUNCEMENT_GRACE: Duration = Duration::from_secs(300);
/// The pauses before a member tries again to fetch an announced bundle. A busy sender can miss a ping.
const MEMBER_RETRIES: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(1)];

/// The files of a deploy.
pub enum DeploySource {
    /// A directory on this machine, and the secrets to leave out.
    Directory(PathBuf, SecretPaths),
    /// The body of an HTTP request.
    Archive(Archive),
}

/// The request that a member fetches a bundle. The response is empty, or the text of an error.
#[derive(Serialize, Deserialize)]
struct Announcement {
    site: String,
    bundle: Bundle,
}

/// A change that makes a bundle the current version.
struct Switch {
    bundle: Bundle,
    no_fallback: bool,
    rollback_to: Option<u64>,
    warnings: Vec<String>,
}

impl Sites {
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
        let (site, cancel) = (parse_name(site)?, Cancel::default());
        self.0.parts.records.caught_up().await;
        let was_signed = self.is_signed(&site);
        let key = options.signed.unwrap_or(was_signed).then(BodyKey::random);
        let _cancel = cancel.cancel_on_drop();
        let (mut files, _files_guard) =
            self.import(&site, source, key, cancel.clone(), progress.clone()).await?;
        let lock = self.lock(&site).await;
        if key.is_none() && options.signed.is_none() && self.is_signed(&site) {
            let message = format!("{site} has begun to need signed URLs during this deploy; deploy again");
            return Err(ApiError::new(ErrorCode::Refused, message).with_hint("the site is unchanged"));
        }
        let (kept, reporter) = (self.load(&site).kept(), progress.clone());
        let (mut room, root) = (Room::new(self, &site), files.root);
        let pack = move |store: &Store| {
            let is_stored =
                |bundle: &&Bundle| matches!(store.ref_meta(&bundle.cid.0), Ok(Some(found)) if found.complete);
            let stored: Vec<_> = kept.iter().filter(is_stored).copied().collect();
            let previous = stored.iter().find(|bundle| bundle.root.0 == root.cid).or(stored.first());
            let _previous_guard = previous.map(|bundle| store.protect(&bundle.cid.0));
            let packed =
                room.retry(|| bundle::pack(store, lock.name(), root, previous.copied(), &cancel, &reporter));
            let evicted = room.settle();
            Ok((packed?, evicted, lock))
        };
        let ((bundle, _bundle_guard), evicted, lock) = self.with_store(pack).await?;
        let bundle = Bundle { key, ..bundle };
        files.warnings.extend(evicted);
        if key.is_some() && self.load(&site).kept().iter().any(|earlier| earlier.key.is_none()) {
            files.warnings.push(format!(
                "earlier versions stay public by their CIDs until `pop site rm {site} VERSION`"
            ));
        }
        self.pin(&site, bundle).await?;
        self.switch(
            lock,
            Switch { bundle, no_fallback, rollback_to: None, warnings: files.warnings },
            &progress,
        )
        .await
    }

    /// Adds a version with the files of an earlier one. If the future is dropped, the site has either version.
    ///
    /// # Errors
    /// The version does not exist or is no longer stored, or the store or the backing store fails.
    pub async fn rollback(
        &self,
        site: &str,
        number: Option<u64>,
        no_fallback: bool,
        progress: Reporter,
    ) -> Result<SiteChange> {
        let site = parse_name(site)?;
        let lock = self.lock(&site).await;
        let history = self.load(&site);
        let Version { number, bundle, rollback_to, .. } = history.rollback_target(&site, number)?;
        let mut warnings = self.pin_with_room(&site, bundle).await.map_err(|error| match error.0.code {
            ErrorCode::NotFound => {
                ApiError::new(ErrorCode::NotFound, format!("version {number} of {site} is no longer stored"))
                    .with_hint(
                        "a site keeps its last five versions while there is room; deploy the files again",
                    )
            }
            _ => error,
        })?;
        if history.next(bundle, no_fallback, 0).is_none() {
            warnings.push(format!(
                "nothing has changed, because {site} already serves the files of version {number}"
            ));
        }
        if bundle.key.is_none() && self.is_signed(&site) {
            warnings.push(format!("version {number} needs no signed URLs, so {site} is public again"));
        }
        let leak = self.leak(&site, bundle.root.0).await;
        warnings.extend(leak.map(|leak| format!("version {number} is public, but {leak}")));
        let rollback_to = rollback_to.or(Some(number));
        self.switch(lock, Switch { bundle, no_fallback, rollback_to, warnings }, &progress).await
    }

    /// Removes a site with all its versions. If the future is dropped, it may still be removed.
    ///
    /// # Errors
    /// The site does not exist, or the store fails.
    pub async fn remove(&self, site: &str) -> Result<SiteRemoval> {
        let (site, records) = (parse_name(site)?, &self.0.parts.records);
        let lock = self.lock(&site).await;
        self.load(&site).stamp.ok_or_else(|| unknown_site(&site))?;
        records.delete(&folder(&site)).await.map_err(record_error)?;
        if records.last(&removals(&site)).is_some() {
            records.delete(&removals(&site)).await.map_err(record_error)?;
        }
        drop(lock);
        self.publish_roots();
        self.release(&site).await?;
        let Confirmations { confirmed, missing } = records.replicated().await;
        Ok(SiteRemoval { site, confirmed, missing })
    }

    /// Answers the announcements of other members from now on.
    pub(crate) fn serve_members(&self) {
        let Some(members) = &self.0.parts.members else { return };
        let shared = Arc::downgrade(&self.0);
        members.serve_calls(SERVICE, move |request: Buf| {
            let sites = shared.upgrade().map(Self).ok_or(PoolClosed);
            async move {
                let fetched = async { sites?.on_announcement(&request).await };
                fetched.await.map_or_else(|error| Buf::from(error.to_string()), |()| Buf::new())
            }
        });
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
        key: Option<BodyKey>,
        cancel: Cancel,
        progress: Reporter,
    ) -> Result<(SiteFiles, EvictionGuard)> {
        let parts = &self.0.parts;
        let pool = if matches!(source, DeploySource::Archive(_)) { &self.0.archives } else { &parts.pool };
        let (store, private, stop) = (parts.store.clone(), parts.private.clone(), self.0.stop.child_token());
        let (_stop, runtime) = (stop.clone().drop_guard(), Handle::current());
        let mut room = Room::new(self, site);
        let import = move || {
            let imported = commit_new(&store, |staging: &mut Staging| {
                let mut files = match source {
                    DeploySource::Directory(path, secrets) => {
                        let mut files = room.retry(|| {
                            stage_directory(&store, staging, &path, secrets.clone(), &cancel, &progress)
                        })?;
                        let found = IGNORE_FILES.into_iter().filter(|name| path.join(name).exists());
                        files.warnings.extend(found.map(ignore_warning));
                        files
                    }
                    DeploySource::Archive(Archive { body, limit }) => archive::unpack(
                        BodyReader { body, stop, runtime, piece: Buf::new() },
                        limit,
                        &mut RoomSink { room: &mut room, staging },
                    )?,
                };
                let whole = files.root.cid;
                bundle::keep_public(staging, &mut files, &mut RoomSink { room: &mut room, staging })?;
                let root = files.root.cid;
                for root in [whole, root] {
                    if private.contains(&root)? {
                        return Err(private_error(&root));
                    }
                }
                files.warnings.extend(bundle::check(staging, &root)?);
                if let Some(key) = key {
                    files.root =
                        seal(staging, files.root, key, &mut RoomSink { room: &mut room, staging }, &cancel)?;
                }
                let root = files.root.cid;
                Ok((
                    Ref { keys: ref_entries(&root, staging), ..Ref::new(root) },
                    (files, store.protect(&root)),
                ))
            });
            let evicted = room.settle();
            let (mut files, guard) = imported?;
            files.warnings.extend(evicted);
            Ok((files, guard))
        };
        pool.run(import).await?
    }

    /// Copies a pinned bundle to the members and the backing store, and then makes it the current version.
    async fn switch(&self, lock: NameLock, switch: Switch, progress: &Reporter) -> Result<SiteChange> {
        let Switch { bundle, no_fallback, rollback_to, mut warnings } = switch;
        let (site, parts) = (lock.name().to_owned(), &self.0.parts);
        let upload = async {
            let Some(backed) = self.writable_backing_store() else { return Ok(()) };
            progress.note("upload", "copying to the backing store");
            match backed.upload(bundle.cid.0, &parts.retriever).await {
                Ok(_) => {}
                // The deploy of that version has uploaded it, and a rollback is urgent.
                Err(error) if rollback_to.is_some() => {
                    warnings.push(format!("the backing store has not confirmed the files: {error}"));
                }
                Err(error) => {
                    let message = "the backing store has not stored the files, so the site is unchanged";
                    return Err(ApiError::new(ErrorCode::TimedOut, message).with_hint(error.to_string()));
                }
            }
            Ok(())
        };
        let (fetched, ()) =
            tokio::try_join!(async { Ok(self.announce(&site, bundle, progress).await) }, upload)?;
        let history = self.load(&site);
        let next =
            history.next(bundle, no_fallback, unix_seconds()).map(|next| Version { rollback_to, ..next });
        if let Some(next) = next {
            self.append(lock, next).await?;
        }
        let version = next.or(history.current()).ok_or_else(|| unknown_site(&site))?;
        let Confirmations { mut confirmed, mut missing } = parts.records.replicated().await;
        if self.writable_backing_store().is_some() && !confirmed.iter().any(|holder| holder == BACKING_STORE)
        {
            let message = format!(
                "{site} serves version {}, but the backing store has not recorded that yet",
                version.number
            );
            return Err(ApiError::new(ErrorCode::TimedOut, message)
                .with_hint("the node keeps trying; `pop doctor` checks the backing store"));
        }
        let has_files =
            |holder: &String| fetched.iter().any(|(member, outcome)| member == holder && outcome.is_ok());
        missing.extend(confirmed.extract_if(.., |holder| holder != BACKING_STORE && !has_files(holder)));
        let failure =
            |(member, outcome): (String, Result<(), String>)| Some(format!("{member}: {}", outcome.err()?));
        warnings.extend(fetched.into_iter().filter_map(failure));
        let current = self.describe(vec![(version, site)]).await?.remove(0);
        Ok(SiteChange { current, changed: next.is_some(), confirmed, missing, warnings })
    }

    /// Appends a version to a history. That continues if the future is dropped, and the lock is held until it is done.
    pub(crate) async fn append(&self, lock: NameLock, version: Version) -> Result<()> {
        let sites = self.clone();
        let append = self.0.tasks.spawn(async move {
            let (site, records) = (lock.name(), &sites.0.parts.records);
            let value = serde_json::to_vec(&version).expect("a version has plain values");
            records.append(&folder(site), value).await.map_err(record_error)?;
            sites.publish_roots();
            tracing::info!(site, version = version.number, root = %version.bundle.root, "site deployed");
            if let Err(error) = records.trim(&folder(site), MAX_VERSIONS).await {
                tracing::warn!(site, %error, "cannot shorten the history of a site");
            }
            Ok(())
        });
        append.await.map_err(|_| PoolClosed)?
    }

    /// Asks the reachable members to fetch a bundle, and returns the outcome for each.
    async fn announce(
        &self,
        site: &str,
        bundle: Bundle,
        progress: &Reporter,
    ) -> Vec<(String, Result<(), String>)> {
        let Some(members) = &self.0.parts.members else { return Vec::new() };
        progress.note("send", "copying to the members of the cluster");
        let request = serde_json::to_vec(&Announcement { site: site.to_owned(), bundle });
        let request = Buf::from(request.expect("an announcement has plain values"));
        let responses = members.call_all(SERVICE, request, member_timeout(&bundle)).await;
        let outcome = |response: std::io::Result<Buf>| match response {
            Ok(text) if text.is_empty() => Ok(()),
            Ok(text) => Err(String::from_utf8_lossy(&text).into_owned()),
            Err(error) => Err(error.to_string()),
        };
        responses.into_iter().map(|(member, response)| (member, outcome(response))).collect()
    }

    /// Fetches and pins the bundle that another member has announced.
    async fn on_announcement(&self, request: &[u8]) -> Result<()> {
        let Announcement { site, bundle } =
            serde_json::from_slice(request).map_err(|error| ApiError::of(ErrorCode::BadInput, &error))?;
        let (site, until) =
            (parse_name(&site)?, SystemTime::now() + member_timeout(&bundle) + ANNOUNCEMENT_GRACE);
        let announced = Some(AnnouncedBundle { bundle, after: self.load(&site).stamp, until });
        {
            let mut states = self.0.states.write();
            let state = states.entry(site.clone()).or_default();
            (state.announced, state.served) = (announced, None);
        }
        // This task releases the bundle if the deploy is abandoned.
        self.update_pins(&site);
        for pause in MEMBER_RETRIES {
            if self.pin_with_room(&site, bundle).await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(pause).await;
        }
        self.pin_with_room(&site, bundle).await.map(drop)
    }
}

/// Returns how long a member may take to fetch a bundle: at most an hour more than for an empty one.
fn member_timeout(bundle: &Bundle) -> Duration {
    MEMBER_TIMEOUT + Duration::from_secs((bundle.size.get() >> 20).min(3600))
}
