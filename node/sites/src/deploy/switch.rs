//! The switch of a site to a stored bundle, with which each deploy, promotion and rollback ends.

use pop_api_error::{ApiError, Result};
use pop_rpc::{ErrorCode, Reporter, SiteChange};
use pop_task::{NameLock, PoolClosed, unix_seconds};

use crate::cluster::announcement::Announcement;
use crate::deploy::fallback::limit_warnings;
use crate::records::history::{Bundle, FileOrigin, MAX_VERSIONS, Version, VersionRecord, unknown_site};
use crate::records::keys::folder;
use crate::sites::{Sites, record_error};

/// How long a rollback waits for the backing store.
const URGENT_UPLOAD: std::time::Duration = std::time::Duration::from_secs(5);

/// A change that makes a bundle the current version.
pub(crate) struct Switch {
    pub(crate) bundle: Bundle,
    pub(crate) origin: FileOrigin,
    pub(crate) no_fallback: bool,
    /// As [`Version::is_filtered`].
    pub(crate) is_filtered: bool,
    pub(crate) rollback_to: Option<u64>,
    /// The end of a preview.
    pub(crate) expires: Option<u64>,
    pub(crate) warnings: Vec<String>,
}

impl Sites {
    /// Copies a pinned bundle to the members and the backing store, and then makes it the current version.
    pub(crate) async fn switch(
        &self,
        lock: NameLock,
        switch: Switch,
        progress: &Reporter,
    ) -> Result<SiteChange> {
        let Switch { bundle, origin, no_fallback, is_filtered, rollback_to, expires, mut warnings } = switch;
        let site = lock.name().to_owned();
        // A removal that arrives during the copy applies to the new version.
        let known_removals = self.load(&site).known_removals();
        let announcement = Announcement {
            site: site.clone(),
            bundle,
            known_files: origin.known_files.clone(),
            secrecy: self.privacy(&site).secrecy(),
        };
        let fetched = self.distribute(&announcement, rollback_to.is_some(), &mut warnings, progress).await?;
        let now = self.privacy(&site).secrecy();
        let secrecy = if announcement.secrecy.is_kept_by(&now) { now } else { announcement.secrecy };
        let is_private = self.has_private_file(bundle, &secrecy).await?;
        let history = self.load(&site);
        // Nothing of a version that is not served may return with the next one.
        let served = history.current().filter(|_| self.current_version(&site).is_some());
        // The same files give a preview a new lifetime, and open a site that serves nothing.
        let is_outdated = |current: &Version| {
            served.is_none()
                || current.expires != expires
                || history.hidden_in(current) != history.hidden_paths(&origin.known_files)
                || (is_filtered && self.hides_files(&site, &history, current))
        };
        let no_fallback = no_fallback || served.is_none();
        let renewed = history.current().filter(is_outdated).map(|current| Version {
            number: history.next_number(),
            time: unix_seconds(),
            fallback: None,
            extends: None,
            keeps_fallbacks: !no_fallback,
            ..current
        });
        let is_repeated =
            |current: Version| current.bundle == bundle && current.rollback_to.and(rollback_to).is_some();
        let next = history.next(bundle, no_fallback, unix_seconds());
        let mut next = next.filter(|_| !history.current().is_some_and(is_repeated)).or(renewed);
        if let (Some(next), Some(served)) = (&mut next, served) {
            self.continue_from(served, next).await?;
        }
        let next = next.map(|next| Version {
            is_filtered,
            rollback_to,
            expires,
            is_private,
            previous: served.map(|served| served.bundle.root),
            ..next
        });
        if let Some(version) = next {
            let record = VersionRecord {
                version,
                secrecy: secrecy.into_recorded(),
                origin,
                known_removals,
                is_removed: false,
                stamp: String::new(),
            };
            self.append(lock, record).await?;
            if !no_fallback {
                warnings.extend(limit_warnings(&site, &history, &self.load(&site)));
            }
        } else {
            self.sign_current(&history).await?;
            drop(lock);
        }
        self.resume(&site).await?;
        let version = next.or(history.current()).ok_or_else(|| unknown_site(&site))?;
        self.confirm(site, version, next.is_some(), fetched, warnings).await
    }

    /// Notes in a new version whether it needs the `served` one as a fallback, and whether members may go on serving that one.
    async fn continue_from(&self, served: Version, next: &mut Version) -> Result<()> {
        if next.fallback.is_none() && !self.has_members() {
            return Ok(());
        }
        let dropped = self.find_dropped(served.bundle, next.bundle).await?;
        next.fallback = next.fallback.filter(|_| dropped.lasting);
        let withdraws = dropped.others || (dropped.lasting && next.fallback.is_none());
        next.extends = (self.has_members() && !withdraws).then_some(served.bundle.root);
        Ok(())
    }

    /// Copies a pinned bundle to the members and the backing store, and returns the outcome for each member. For an urgent
    /// change, a failure of the backing store is only a warning.
    async fn distribute(
        &self,
        announcement: &Announcement,
        is_urgent: bool,
        warnings: &mut Vec<String>,
        progress: &Reporter,
    ) -> Result<Vec<(String, Result<(), String>)>> {
        let upload = async {
            let Some(backed) = self.writable_backing_store() else { return Ok(()) };
            progress.note("upload", "copying to the backing store");
            let bundle = announcement.bundle.cid.0;
            let outcome = tokio::select! {
                outcome = backed.upload(bundle, &self.0.parts.retriever) => outcome.map_err(|error| error.to_string()),
                () = tokio::time::sleep(URGENT_UPLOAD), if is_urgent => Err("the copy goes on".to_owned()),
            };
            match outcome {
                Ok(_) => {}
                Err(error) if is_urgent => {
                    warnings.push(format!("the backing store has not confirmed the files: {error}"));
                }
                Err(error) => {
                    let message = "the backing store has not stored the files, so the site is unchanged";
                    return Err(ApiError::new(ErrorCode::TimedOut, message).with_hint(error));
                }
            }
            Ok(())
        };
        let (fetched, ()) =
            tokio::try_join!(async { Ok(self.announce(announcement, progress).await) }, upload)?;
        Ok(fetched)
    }

    /// Appends a version to a history. That continues if the future is dropped, and the lock is held until it is done.
    async fn append(&self, lock: NameLock, record: VersionRecord) -> Result<()> {
        let sites = self.clone();
        let append = self.0.tasks.spawn(async move {
            let site = lock.name();
            let records = &sites.0.parts.records;
            records.append(&folder(site), record.encode()).await.map_err(record_error)?;
            sites.publish(site);
            let version = record.version;
            tracing::info!(site, version = version.number, root = %version.bundle.root, "site deployed");
            if let Err(error) = records.trim(&folder(site), MAX_VERSIONS).await {
                tracing::warn!(site, %error, "cannot shorten the history of a site");
            }
            Ok(())
        });
        append.await.map_err(|_| PoolClosed)?
    }
}
