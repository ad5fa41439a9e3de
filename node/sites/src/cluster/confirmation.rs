//! What a command waits for after it has written a record: the confirmations of the members, and their simultaneous claims of a name.
//!
//! A member decides on a change and records it under the lock of the name. So once it has the new record, only the holder
//! of that lock can still write without knowing of it. The member waits for that holder, and then sends its own records.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use pop_api_error::{ApiError, Result};
use pop_cluster::records::{BACKING_STORE, Confirmations};
use pop_dag::Buf;
use pop_rpc::{ErrorCode, SiteChange};

use crate::records::history::Version;
use crate::sites::{Sites, parse_name};

/// The name of the calls between members. The request is a host name, and the response is empty.
const SERVICE: &str = "sites-barrier";
/// How long a command waits for the running changes of members. A member can wait ten seconds for other holders.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(20);

impl Sites {
    /// Answers the calls of [`Self::wait_for_members`] from now on.
    pub(crate) fn serve_barriers(&self) {
        let Some(members) = &self.0.parts.members else { return };
        let shared = Arc::downgrade(&self.0);
        members.serve_calls(SERVICE, move |_, request: Buf| {
            let sites = shared.upgrade().map(Self);
            async move {
                if let Some(sites) = sites {
                    sites.on_barrier(&request).await;
                }
                Buf::new()
            }
        });
    }

    /// Waits for the running changes of a host, and until the members have their records.
    async fn on_barrier(&self, request: &[u8]) {
        let Ok(host) = parse_name(&String::from_utf8_lossy(request)) else { return };
        drop(self.0.locks.lock(&host).await);
        drop(self.0.parts.records.replicated().await);
    }

    /// Waits until this node has the records of the changes that members are making to a host. Returns the members that
    /// are late. The caller must not hold the lock of the host, because two members can wait for each other here. Cancel safe.
    pub async fn wait_for_members(&self, host: &str) -> Vec<String> {
        let Some(members) = &self.0.parts.members else { return Vec::new() };
        let mut late = Vec::new();
        for (member, response) in members.call_all(SERVICE, Buf::from(host.to_owned()), BARRIER_TIMEOUT).await
        {
            if response.is_err_and(|error| error.kind() == ErrorKind::TimedOut) {
                late.push(member);
            }
        }
        late
    }

    /// Waits for the holders to confirm a version, and describes the change. `fetched` has the outcomes of its announcement.
    pub(crate) async fn confirm(
        &self,
        site: String,
        version: Version,
        is_new: bool,
        fetched: Vec<(String, Result<(), String>)>,
        mut warnings: Vec<String>,
    ) -> Result<SiteChange> {
        let Confirmations { mut confirmed, mut missing } = self.0.parts.records.replicated().await;
        if self.writable_backing_store().is_some() && !confirmed.iter().any(|holder| holder == BACKING_STORE)
        {
            let message = format!(
                "{site} serves version {}, but the backing store has not recorded that yet",
                version.number
            );
            return Err(ApiError::new(ErrorCode::TimedOut, message)
                .with_hint("the node keeps trying; `pop doctor` checks the backing store"));
        }
        if self.load(&site).removed().contains(&version.bundle) {
            let message = format!(
                "the new version of {site} is not served, because another member has just removed its files"
            );
            return Err(ApiError::new(ErrorCode::Refused, message)
                .with_hint(format!("`pop site history {site}` shows what is served")));
        }
        let has_files =
            |holder: &String| fetched.iter().any(|(member, outcome)| member == holder && outcome.is_ok());
        missing.extend(confirmed.extract_if(.., |holder| holder != BACKING_STORE && !has_files(holder)));
        let failure =
            |(member, outcome): (String, Result<(), String>)| Some(format!("{member}: {}", outcome.err()?));
        warnings.extend(fetched.into_iter().filter_map(failure));
        let current = self.describe(vec![(version, site)]).await?.remove(0);
        Ok(SiteChange { current, changed: is_new, confirmed, missing, warnings, update: None })
    }
}
