//! Serves the last whole version of a site while no member delivers the current one.

use pop_api_error::{ApiError, Result};
use pop_rpc::ErrorCode;
use pop_trade::MemberLinks;

use crate::history::{Bundle, Substitute};
use crate::sites::Sites;

impl Sites {
    /// Chooses what to serve after an attempt to store the `current` bundle. Cancel safe.
    pub(crate) async fn update_substitute(&self, site: &str, current: Bundle, failure: Option<&ApiError>) {
        let has_members = self.0.parts.members.as_ref().is_some_and(MemberLinks::has_members);
        // A member without room fetches the files that clients ask for.
        let substitute = if has_members && failure.is_some_and(|error| error.0.code != ErrorCode::Storage) {
            self.find_substitute(site, current).await.unwrap_or_default()
        } else {
            None
        };
        let mut states = self.0.states.write();
        let Some(state) = states.get_mut(site).filter(|state| state.substitute != substitute) else { return };
        state.substitute = substitute;
        state.served = None;
        drop(states);
        if substitute.is_some() {
            tracing::warn!(site, "serving an earlier version until the current one has arrived");
        }
        self.0.served_changed.send_replace(());
        self.publish_roots();
    }

    async fn find_substitute(&self, site: &str, current: Bundle) -> Result<Option<Substitute>> {
        let versions = self.load(site).substitutes();
        self.with_store(move |store| {
            // A pinned bundle was whole once, and one damaged file must not bring back an earlier version.
            if store.ref_meta(&current.cid.0)?.is_some_and(|found| found.pinned) {
                return Ok(None);
            }
            for version in versions {
                if store.ref_meta(&version.bundle.cid.0)?.is_some_and(|found| found.complete) {
                    return Ok(Some(Substitute { missing: current.cid, stored: version.bundle.cid }));
                }
            }
            Ok(None)
        })
        .await
    }
}
