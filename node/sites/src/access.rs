//! The commands that change the access entries of a site.

use std::collections::BTreeSet;
use std::sync::Arc;

use pop_api_error::{ApiError, Result};
use pop_gateway::internal::AccessGuard;
use pop_records::Confirmations;
use pop_rpc::{AccessChange, AccessEntry, ErrorCode, Reporter};
use pop_serving::internal::{AccessEdit, AccessRules, PasswordHash};

use crate::access_records::{
    delete_entry, delete_left_entries, entry_key, entry_records, has_restriction, is_opened, opened_key,
    put_entry, read_entries, split_public,
};
use crate::history::Bundle;
use crate::older_members::EXPECTED_ABSENCE;
use crate::sites::{Sites, parse_name, record_error};

impl Sites {
    /// Changes the entry for a path of the locked site, whose files have the terms of `bundle`.
    pub(crate) async fn write_entry(
        &self,
        site: &str,
        edit: AccessEdit,
        entry: AccessEntry,
        bundle: Bundle,
    ) -> Result<()> {
        let records = &self.0.parts.records;
        delete_left_entries(records, site).await.map_err(record_error)?;
        let path = entry.path.clone();
        let mut replaced = entry_records(records, site);
        replaced.retain(|old| {
            serde_json::from_slice::<AccessEntry>(&old.value).is_ok_and(|old| old.path == path)
        });
        let mut entries = read_entries(records, site).ok_or_else(|| {
            ApiError::new(ErrorCode::Refused, format!("{site} has an entry of a newer release"))
                .with_hint("update this node")
        })?;
        let was_restricted = entries.iter().any(AccessEntry::restricts);
        let command = entry.clone();
        edit.apply(&mut entries, entry).map_err(ApiError)?;
        if edit != AccessEdit::Remove {
            AccessRules::check_shared_size(&entries).map_err(|why| ApiError::new(ErrorCode::Usage, why))?;
        }
        let restricts = entries.iter().any(AccessEntry::restricts);
        if edit != AccessEdit::Remove && restricts {
            let previews = self.previews_of(site).into_iter().filter_map(|host| self.load(&host).terms());
            let mut private = previews.chain([bundle]).filter(|terms| terms.key.is_some());
            private.try_for_each(|terms| self.check_restrictable(site, terms.password))?;
        } else if edit != AccessEdit::Remove {
            self.check_no_member_ignores_entries(site)?;
        }
        if was_restricted && !restricts {
            records.put(&opened_key(site), Vec::new()).await.map_err(record_error)?;
        }
        // Another member may have removed entries without this one knowing. A new restriction must not be the only one that is left,
        // and a public path must not come back.
        for part in entries.iter().flat_map(split_public) {
            let key = entry_key(site, &part);
            let is_named =
                part.path == path && (command.public || !part.public || records.get(&key).is_none());
            if is_named || (command.restricts() && part.restricts()) {
                put_entry(records, &key, &part).await.map_err(record_error)?;
            }
            replaced.retain(|old| old.key != key);
        }
        for old in replaced {
            delete_entry(records, &old.key).await.map_err(record_error)?;
        }
        if restricts && records.get(&opened_key(site)).is_some() {
            records.delete(&opened_key(site)).await.map_err(record_error)?;
        }
        Ok(())
    }

    /// Fails if a member runs an earlier release. That serves a site without its rates.
    fn check_no_member_ignores_entries(&self, site: &str) -> Result<()> {
        let outdated = self.outdated_members().join(", ");
        if outdated.is_empty() {
            return Ok(());
        }
        let message = format!("{outdated} would serve {site} without its access entries");
        Err(ApiError::new(ErrorCode::Refused, message)
            .with_hint("upgrade these members first, or run `pop cluster remove` for those that are gone"))
    }

    /// Like [`check_fails_closed`], and names the members that prevent the slow hash.
    pub(crate) fn check_restrictable(&self, site: &str, password: Option<PasswordHash>) -> Result<()> {
        let older = self.older_holders(EXPECTED_ABSENCE).join(", ");
        check_fails_closed(site, password).map_err(|error| match password {
            Some(_) if !older.is_empty() => error.with_hint(format!(
                "upgrade {older}, or run `pop cluster remove` for one that is gone; then remove the previews, and deploy with \
                 --password-file first"
            )),
            _ => error,
        })
    }

    /// Fails if a private site has lost its history, so that a deploy without options would be public.
    pub(crate) fn check_not_lost(&self, site: &str) -> Result<()> {
        let was_private = self.0.lost_private.read().contains(site);
        if was_private && !is_site(self, site) {
            let message =
                format!("{site} has lost its access entries, password or signed URLs, and would be public");
            return Err(ApiError::new(ErrorCode::Refused, message).with_hint(
                "run `pop site deploy` once with --login, --password-file, --signed or --no-password",
            ));
        }
        Ok(())
    }

    /// Returns the names of the members that know neither entries nor slow hashes.
    pub(crate) fn outdated_members(&self) -> Vec<String> {
        self.0.outdated_members.get().map(|list| list()).unwrap_or_default()
    }
}

/// Fails if an earlier release would serve a private version with this password, or without one. Any member can go back to such a
/// release, and would then ignore the restrictions.
pub(crate) fn check_fails_closed(site: &str, password: Option<PasswordHash>) -> Result<()> {
    let (terms, hint) = match password {
        Some(hash) if hash == PasswordHash::NO_PASSWORD || hash.is_slow() => return Ok(()),
        Some(_) => (
            "a password with the fast hash",
            "upgrade all members, remove the previews, and deploy with --password-file first",
        ),
        None => ("signed URLs", "deploy with --login --no-password instead, or sign the URLs of a zone"),
    };
    let message = format!("{site} and its previews cannot have both a restriction and {terms}");
    Err(ApiError::new(ErrorCode::Refused, message).with_hint(hint))
}

/// Changes the entry for a path of a site, and encrypts what a restriction would leave public by CID. If the future is dropped,
/// the entry may apply without that.
///
/// # Errors
/// There is no such site, the entry is invalid, or the store fails.
pub async fn change_access(
    sites: &Sites,
    site: &str,
    edit: AccessEdit,
    entry: AccessEntry,
    progress: Reporter,
) -> Result<AccessChange> {
    let site = parse_name(site)?;
    let records = &sites.0.parts.records;
    let lock = sites.lock(&site).await;
    sites.check_rights()?;
    if let Some((parent, _)) = sites.preview_details(&site) {
        return Err(ApiError::new(
            ErrorCode::Usage,
            format!("{site} is a preview, and has the entries of {parent}"),
        ));
    }
    if entry.forward_auth.is_some() {
        let error =
            ApiError::new(ErrorCode::Usage, format!("{site} is a site, but forward auth needs a zone"));
        return Err(error.with_hint("use --login"));
    }
    let history = sites.load(&site);
    let current = history.current_or_last().map_or_else(|| history.require_current(&site), Ok)?;
    let has_lost_all = current.bundle.password == Some(PasswordHash::NO_PASSWORD)
        && !has_restriction(records, &site)
        && !is_opened(records, &site);
    let closes_all = entry.path == "/*" && (entry.login || !entry.allow.is_empty());
    if has_lost_all && edit == AccessEdit::Add && entry.restricts() && !closes_all {
        let error = ApiError::new(
            ErrorCode::Refused,
            format!("{site} has lost its restrictions, and this one alone would open the rest"),
        );
        return Err(
            error.with_hint("first add a login for '/*'; --replace confirms that this entry is enough")
        );
    }
    let is_first = entry.restricts()
        && (!has_restriction(records, &site) || crate::restriction::has_public_versions(sites, &site));
    let is_without_effect = entry.public && edit != AccessEdit::Remove && current.bundle.needs_credentials();
    sites.write_entry(&site, edit, entry, current.bundle).await?;
    drop(lock);
    let mut warnings = sites.encrypt_if_restricted(&site, &progress).await?;
    if current.bundle.key.is_none() && has_restriction(records, &site) {
        warnings.push(format!("with a restriction, {site} has no compression and no fallback to earlier versions, until it is deployed without one"));
    }
    if is_without_effect {
        warnings.push(format!("--public does not lift the password or the signed URLs of {site}"));
    }
    if is_first {
        sites.remove_unlisted(&site).await?;
    }
    let Confirmations { confirmed, missing } = records.replicated().await;
    Ok(AccessChange::new(confirmed, missing, warnings))
}

/// Returns whether access entries keep files of a site or a preview from some visitors.
pub fn is_restricted(sites: &Sites, host: &str) -> bool {
    has_restriction(&sites.0.parts.records, sites.preview_details(host).map_or(host, |(site, _)| site))
}

/// Returns whether a site has signed URLs or a password with which an earlier release serves it, whatever its entries are.
pub fn has_older_credentials(sites: &Sites, site: &str) -> bool {
    let terms = sites.load(site).terms();
    terms.is_some_and(|terms| terms.key.is_some() && check_fails_closed(site, terms.password).is_err())
}

/// Returns the entries of each site and preview that is served.
pub fn site_guards(sites: &Sites) -> Vec<Arc<AccessGuard>> {
    sites.names().iter().filter_map(|site| Some(sites.current_under(site)?.guard)).collect()
}

/// Sets the function that names the members of earlier releases. Only the first call has an effect.
pub fn set_outdated_members(sites: &Sites, list: impl Fn() -> Vec<String> + Send + Sync + 'static) {
    sites.0.outdated_members.get_or_init(|| Box::new(list));
}

/// Returns whether a name has a history, even if nothing of it is served.
pub fn is_site(sites: &Sites, name: &str) -> bool {
    sites.load(name).stamp.is_some()
}

/// Returns whether the files of a site are encrypted, or `None` if it has no history.
pub fn is_private(sites: &Sites, name: &str) -> Option<bool> {
    Some(sites.load(name).terms()?.key.is_some())
}

/// Names the sites that were private before this start. Those without a history stay so until their owner deploys them again.
pub fn set_earlier_private_sites(sites: &Sites, mut names: BTreeSet<String>) {
    names.retain(|name| !is_site(sites, name));
    *sites.0.lost_private.write() = names;
}

/// Returns the private sites without their previews, also those that have lost their histories.
pub fn private_sites(sites: &Sites) -> BTreeSet<String> {
    let mut lost = sites.0.lost_private.read().clone();
    lost.retain(|name| !is_site(sites, name));
    sites.0.lost_private.write().clone_from(&lost);
    let mut names = sites.names();
    names.retain(|name| sites.preview_details(name).is_none() && is_private(sites, name) == Some(true));
    &names | &lost
}
