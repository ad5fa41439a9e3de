//! Previews: deploys with an address of their own, `NAME.preview.SITE`.
//!
//! A preview is a site whose version has an expiry, so it is stored, copied and served like any other.

use std::time::Duration;

use pop_api_error::{ApiError, Result};
use pop_dag::unixfs::{ImportedRoot, lookup};
use pop_dag::{Block, Codec};
use pop_rpc::{ErrorCode, Reporter, SiteChange, SiteDeployOptions};
use pop_task::{Cancel, unix_seconds};

use crate::deploy::drafts::Draft;
use crate::deploy::switch::Switch;
use crate::records::history::{Bundle, FileOrigin, Version};
use crate::records::keys::{PREVIEW_INFIX, preview_names, site_of};
use crate::sites::{Sites, parse_name};

/// The lifetime of a preview, unless its deploy names one.
const LIFETIME: Duration = Duration::from_secs(7 * 24 * 3600);
/// The longest lifetime, so that a token for previews cannot keep space for good.
const MAX_LIFETIME: Duration = Duration::from_secs(90 * 24 * 3600);
/// The maximum number of previews of a site. Each is pinned, and may get a certificate.
const MAX_PREVIEWS: usize = 100;
/// The length of the readable part of a derived label. With the hash, that has the 63 characters that DNS allows.
const MAX_READABLE: usize = 54;

/// Returns the host name of a preview. `name` can also be that host name itself, or the name of a branch like `fix/menu`.
///
/// # Errors
/// The name is none of these.
pub fn preview_host(site: &str, name: &str) -> Result<String> {
    let end = format!("{PREVIEW_INFIX}{}", parse_name(site)?);
    let label = name.strip_suffix(&end).unwrap_or(name);
    let is_label = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    let host = |label: &str| parse_name(&format!("{label}{end}")).ok();
    host(label).filter(|_| is_label).or_else(|| host(&branch_label(name)?)).ok_or_else(|| {
        let message = format!(
            "invalid name of a preview {name:?}: use one like pr-12, or that of a branch like fix/menu"
        );
        ApiError::new(ErrorCode::Usage, message)
    })
}

/// Derives a label from the name of a branch. A hash keeps `fix/a` from replacing the preview of `fix_a`.
fn branch_label(name: &str) -> Option<String> {
    let is_refused_by_git =
        |sign: char| sign.is_whitespace() || sign.is_control() || "~^:?*[\\".contains(sign);
    if !name.contains(char::is_alphanumeric)
        || name.contains(is_refused_by_git)
        || name.contains(PREVIEW_INFIX)
    {
        return None;
    }
    let words = name.split(|sign: char| !sign.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut readable = words.collect::<Vec<_>>().join("-");
    readable.truncate(MAX_READABLE);
    let block = Block::of(Codec::Raw, name.as_bytes().to_vec().into());
    let hash = hex::encode(block.cid().hash().digest().get(..4)?);
    Some(format!("{}-{hash}", readable.trim_end_matches('-')).trim_start_matches('-').to_owned())
}

impl Sites {
    /// Returns the site and the expiry of a preview in seconds since 1970; `None` for another name.
    pub fn preview_details<'a>(&self, host: &'a str) -> Option<(&'a str, u64)> {
        Some((site_of(host)?, self.load(host).current_or_last()?.expires?))
    }

    /// Returns whether a name is that of a preview of one of the sites, even if that preview does not exist. Does not block.
    pub fn is_preview_name(&self, host: &str) -> bool {
        site_of(host).is_some_and(|site| self.is_site(site))
    }

    /// Returns the host name of a preview that exists. Cancel safe.
    ///
    /// # Errors
    /// The name is invalid, or there is no such preview.
    pub async fn find_preview(&self, site: &str, name: &str) -> Result<String> {
        let host = preview_host(site, name)?;
        self.0.parts.records.caught_up().await;
        self.live_preview(&host).map(|_| host)
    }

    /// Makes the files of a preview the current version of its site. If the future is dropped, the site has either version.
    ///
    /// # Errors
    /// There is no such preview, it would get readers that it has never had, or the store or the backing store fails.
    pub async fn promote(
        &self,
        site: &str,
        name: &str,
        no_fallback: bool,
        progress: Reporter,
    ) -> Result<SiteChange> {
        let host = self.find_preview(site, name).await?;
        let site = parse_name(site)?;
        self.prepare_change(&site).await?;
        let lock = self.lock(&site).await;
        self.check_deploy(&site, None)?;
        let cancel = Cancel::default();
        let _cancel = cancel.cancel_on_drop();
        let version = self.live_preview(&host)?;
        let preview = version.bundle;
        let _guard = self.with_store(move |store| Ok(store.protect(&preview.cid.0))).await?;
        self.pin(&host, preview).await?;
        let FileOrigin { known_files, packed_as } = self.check_promotion(&site, &host, version).await?;
        let name = packed_as.unwrap_or(host);
        let tsize = self
            .with_store(move |store| Ok(lookup(&preview.cid.0, &name, store)?.map(|entry| entry.tsize)))
            .await?;
        let root =
            ImportedRoot { cid: preview.root.0, size: preview.size, tsize: tsize.unwrap_or(preview.size) };
        let packed = self.pack(lock, root, vec![preview], cancel, &progress).await?;
        let bundle = Bundle { key: preview.key, ..packed.bundle };
        self.pin(&site, bundle).await?;
        let switch = Switch {
            bundle,
            origin: FileOrigin { known_files, packed_as: None },
            no_fallback,
            is_filtered: version.is_filtered,
            rollback_to: None,
            expires: None,
            warnings: packed.evicted,
        };
        self.switch(packed.lock, switch, &progress).await
    }

    /// Fails if a site would show what its preview keeps from visitors. Returns the origin of the preview's files. Cancel safe.
    async fn check_promotion(&self, site: &str, host: &str, preview: Version) -> Result<FileOrigin> {
        self.check_protected(site)?;
        self.check_protected(host)?;
        let own = self.load(host);
        let origin = own.origin_of(&preview);
        let hidden = own.hidden_in(&preview);
        let shown = own.showings(preview.bundle.root, &self.privacy(host).secrecy());
        let draft = Draft { bundle: preview.bundle, shown, hidden: hidden.clone() };
        let why = if let Some(file) = self.find_opened_file(site, draft).await? {
            format!("{host} is private, and {site} would open {file}")
        } else if hidden != self.load(site).hidden_paths(&origin.known_files) {
            format!("a file was removed only from {host}, and {site} would serve it")
        } else {
            return Ok(origin);
        };
        Err(ApiError::new(ErrorCode::Refused, why).with_hint("deploy the files to the site instead"))
    }

    /// Returns the host name that a deploy changes, and the expiry if that is a preview.
    pub(crate) fn deploy_target(site: &str, options: &SiteDeployOptions) -> Result<(String, Option<u64>)> {
        let Some(name) = &options.preview else {
            let misplaced =
                || ApiError::new(ErrorCode::Usage, "only a preview can expire; give it a name with preview");
            return options.expires.map_or_else(|| Ok((site.to_owned(), None)), |_| Err(misplaced()));
        };
        let lifetime = options.expires.map_or(LIFETIME, pop_units::HumanDuration::as_duration).as_secs();
        if !(1..=MAX_LIFETIME.as_secs()).contains(&lifetime) {
            return Err(ApiError::new(ErrorCode::Usage, "a preview can last from a second to 90 days"));
        }
        Ok((preview_host(site, name)?, Some(unix_seconds().saturating_add(lifetime))))
    }

    /// Fails if a deploy would change the kind of a name: a token for previews must not replace a site. Also fails for a preview
    /// that this node would not serve.
    pub(crate) fn check_deploy(&self, host: &str, expires: Option<u64>) -> Result<()> {
        let current = self.load(host).current_or_last();
        let mut names = [Some(host), site_of(host).filter(|_| expires.is_some())].into_iter().flatten();
        let alias = names.find_map(|name| Some((name, self.alias_target(name)?)));
        let is_stopped = site_of(host).is_some_and(|site| self.0.folders.read().is_stopped(site));
        let message = match (current.map(|current| current.expires), expires, alias) {
            (None, _, Some((host, site))) => {
                format!("{host} is an alias of {site}; deploy that, or run `pop site rm {host}`")
            }
            (_, Some(_), _) if is_stopped => {
                format!(
                    "the site of {host} was taken out of the setting sites; put it back or deploy it before its previews"
                )
            }
            (Some(None), Some(_), _) => format!("{host} is a site; choose another name for the preview"),
            (Some(Some(_)), None, _) => {
                format!("{host} is a preview; deploy to its site with the option preview")
            }
            (None, Some(_), None)
                if self.previews_of(site_of(host).unwrap_or(host)).len() >= MAX_PREVIEWS =>
            {
                format!("a site can have {MAX_PREVIEWS} previews; remove one, or wait until one expires")
            }
            _ => return Ok(()),
        };
        Err(ApiError::new(ErrorCode::Refused, message))
    }

    /// Returns the host names of the previews of a site.
    pub fn previews_of(&self, site: &str) -> Vec<String> {
        let mut names = preview_names(&self.0.parts.records, site);
        names.retain(|host| self.preview_details(host).is_some());
        names
    }

    /// Returns the name of a site, followed by those of its previews.
    pub(crate) fn with_previews(&self, site: &str) -> Vec<String> {
        [vec![site.to_owned()], self.previews_of(site)].concat()
    }

    fn live_preview(&self, host: &str) -> Result<Version> {
        let current =
            self.load(host).current().filter(|current| current.expires.is_some_and(|at| at > unix_seconds()));
        current.ok_or_else(|| {
            ApiError::new(ErrorCode::NotFound, format!("there is no preview {host}"))
                .with_hint("`pop site list` shows the previews")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_branch_gets_a_label_of_its_own() {
        let label =
            |name: &str| preview_host("a.test", name).ok().map(|host| host.replace(".preview.a.test", ""));
        for (name, expected) in [
            ("PR-12", "pr-12"),
            ("pr-12.preview.a.test", "pr-12"),
            ("fix/menu", "fix-menu-9be1a121"),
            ("fix_menu", "fix-menu-9e770b1d"),
            ("Release/1.2", "release-1-2-f8edf3d9"),
            ("修正", "a05e98af"),
        ] {
            assert_eq!(label(name).unwrap(), expected);
            assert_eq!(label(expected).unwrap(), expected);
        }
        assert_eq!(label(&"a".repeat(200)).unwrap().len(), 63);
        for name in ["", "/", "a b", "a*", "pr-12.preview.b.test"] {
            assert_eq!(label(name), None, "{name}");
        }
    }
}
