//! Rollbacks: new versions with the files of earlier ones.

use pop_api_error::{ApiError, Result};
use pop_rpc::{ErrorCode, Reporter, SiteChange};

use crate::access::check_fails_closed;
use crate::access_records::has_restriction;
use crate::history::{Bundle, Inheritance, Version, unknown_site};
use crate::sites::{Sites, parse_name};
use crate::switch::Switch;

/// What a rollback of a protected site does if the earlier version is public.
#[derive(Clone, Copy)]
enum OnPublicVersion {
    /// The site becomes public.
    Open,
    /// The site gets an encrypted copy of the files.
    Seal,
    /// The rollback fails.
    Refuse,
}

impl Sites {
    /// Adds a version with the files of an earlier one. If that one is public, the site becomes public. If the future is
    /// dropped, the site has either version.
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
        self.restore(site, number, no_fallback, OnPublicVersion::Open, progress).await
    }

    /// Like [`Self::rollback`], for a caller that must not change who can read the site.
    ///
    /// # Errors
    /// As [`Self::rollback`], or the site is private and that version has other terms.
    pub async fn rollback_on_same_terms(
        &self,
        site: &str,
        number: Option<u64>,
        no_fallback: bool,
    ) -> Result<SiteChange> {
        self.restore(site, number, no_fallback, OnPublicVersion::Refuse, Reporter::mute()).await
    }

    /// Returns an earlier encrypted bundle with its terms after a rollback. A password that another one or a login has
    /// replaced does not come back.
    fn with_restored_terms(&self, host: &str, earlier: Bundle, current: Bundle) -> Result<Bundle> {
        let site = self.preview_details(host).map_or(host, |(site, _)| site);
        if !self.would_expose(site, earlier, current) {
            return Ok(Bundle { password: current.password, ..earlier });
        }
        if has_restriction(&self.0.parts.records, site) {
            check_fails_closed(site, earlier.password).map_err(|error| {
                error.with_hint("the earlier version has that protection; deploy its files again, or run `pop access rm` first")
            })?;
        }
        Ok(earlier)
    }

    async fn restore(
        &self,
        site: &str,
        number: Option<u64>,
        no_fallback: bool,
        on_public: OnPublicVersion,
        progress: Reporter,
    ) -> Result<SiteChange> {
        let site = parse_name(site)?;
        let mut lock = self.lock(&site).await;
        let seen = self.seen(&site);
        let history = self.load(&site);
        let Version { number, mut bundle, rollback_to, .. } = history.rollback_target(&site, number)?;
        let current = history.current().ok_or_else(|| unknown_site(&site))?;
        let opens = current.bundle.key.is_some() && bundle.key.is_none();
        if opens && matches!(on_public, OnPublicVersion::Refuse) {
            let message =
                format!("version {number} would make {site} public; only `pop site rollback` can do that");
            return Err(ApiError::new(ErrorCode::Refused, message));
        }
        if current.bundle.key.is_some() && !opens {
            bundle = self.with_restored_terms(&site, bundle, current.bundle)?;
        }
        let mut warnings = self.pin_with_room(&site, bundle).await.map_err(|error| match error.0.code {
            ErrorCode::NotFound => {
                ApiError::new(ErrorCode::NotFound, format!("version {number} of {site} is no longer stored"))
                    .with_hint(
                        "a site keeps its last five versions while there is room; deploy the files again",
                    )
            }
            _ => error,
        })?;
        if history.next(bundle, no_fallback, 0).is_none() && history.conflicts.is_empty() {
            warnings.push(format!(
                "nothing has changed, because {site} already serves the files of version {number}"
            ));
        }
        let leak = self.leak(&site, bundle.root.0).await;
        warnings.extend(leak.map(|leak| format!("version {number} is public, but {leak}")));
        if opens && matches!(on_public, OnPublicVersion::Seal) {
            let sealed = self.encrypt(lock, bundle, current.bundle.password, &progress).await?;
            lock = sealed.lock;
            bundle = sealed.bundle;
            warnings.extend(sealed.evicted);
            let protection = if bundle.password.is_some() { "its password" } else { "signed URLs" };
            warnings.push(format!(
                "{site} still needs {protection}, although version {number} was public; \
                 `pop site rollback {site} {number} --public` makes the site public"
            ));
        }
        let rollback_to = rollback_to.or(Some(number));
        let switch = Switch {
            bundle,
            no_fallback,
            extends: None,
            may_open: opens,
            inheritance: Inheritance::Terms,
            rollback_to,
            expires: current.expires,
            warnings,
            seen,
        };
        let mut change = self.switch(lock, switch, &progress).await?;
        change.warnings.extend(Box::pin(self.encrypt_if_restricted(&site, &progress)).await?);
        Ok(change)
    }
}

/// Like [`Sites::rollback`], but a site keeps its password or its signed URLs. If the future is dropped, the site has either
/// version.
///
/// # Errors
/// As [`Sites::rollback`].
pub async fn rollback_keeping_access(
    sites: &Sites,
    site: &str,
    number: Option<u64>,
    no_fallback: bool,
    progress: Reporter,
) -> Result<SiteChange> {
    sites.restore(site, number, no_fallback, OnPublicVersion::Seal, progress).await
}
