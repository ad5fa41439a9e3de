//! The removal of a whole site, or of an alias.

use pop_api_error::{ApiError, Result};
use pop_records::Confirmations;
use pop_rpc::{ErrorCode, SiteRemoval};

use crate::access_records::access_folder;
use crate::history::{folder, removals, unknown_site};
use crate::sites::{Sites, parse_name, record_error};

impl Sites {
    /// Fails if a declared site has no versions because they were deleted, and not because they were lost.
    pub(crate) fn check_not_removed(&self, site: &str) -> Result<()> {
        let deletion = folder(site);
        if self.0.parts.records.lasting().records.iter().all(|record| record.key != deletion) {
            return Ok(());
        }
        Err(ApiError::new(ErrorCode::Refused, "another member has removed the site")
            .with_hint("a change of its directory publishes all files there again"))
    }

    /// Removes an alias, or a site with all its versions, aliases and previews. If the future is dropped, it may still be removed.
    ///
    /// # Errors
    /// The site does not exist or is in the setting `sites`, or the store fails.
    pub async fn remove(&self, site: &str) -> Result<SiteRemoval> {
        let (site, records) = (parse_name(site)?, &self.0.parts.records);
        // It would come back, and without its password.
        if self.is_declared(&site) {
            return Err(ApiError::new(ErrorCode::Refused, format!("{site} is in the setting sites"))
                .with_hint("take it out of that setting, and run `pop reload`"));
        }
        let lock = self.lock(&site).await;
        let is_alias = self.load(&site).stamp.is_none() && self.alias_target(&site).is_some();
        if is_alias {
            self.remove_alias(&site).await?;
        } else {
            self.load(&site).stamp.ok_or_else(|| unknown_site(&site))?;
        }
        for alias in self.aliases_of(&site) {
            self.remove_alias(&alias).await?;
        }
        let hosts =
            if is_alias { Vec::new() } else { [self.previews_of(&site), vec![site.clone()]].concat() };
        for host in &hosts {
            records.delete(&folder(host)).await.map_err(record_error)?;
            if records.last(&removals(host)).is_some() {
                records.delete(&removals(host)).await.map_err(record_error)?;
            }
        }
        if records.last(&access_folder(&site)).is_some() {
            records.delete(&access_folder(&site)).await.map_err(record_error)?;
        }
        drop(lock);
        self.publish_roots();
        for host in &hosts {
            self.release(host).await?;
        }
        let Confirmations { confirmed, missing } = records.replicated().await;
        Ok(SiteRemoval { site, confirmed, missing })
    }
}
