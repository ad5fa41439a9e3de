//! The calls of the control API for each page and action.

use std::time::Duration;

use futures::future::BoxFuture;
use maud::Markup;
use pop_rpc::{
    ClusterStatus, Diagnosis, Error, ErrorCode, History, HistoryParams, IncomeParams, ListPageParams,
    NoParams, PingParams, PurgeTarget, ReplicasParams, ReplicatedRoot, Result, RootOrder, RootPage,
    RootParams, SiteParams, SiteRollbackParams, TransfersParams, ZonePurgeParams,
};
use pop_units::HumanDuration;
use tokio::join;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::calls::Calls;
use crate::logins::Access;
use crate::pages::{self, ContentPage, MoneyPage, NetworkPage, OverviewPage, PageContext};
use crate::view::{Action, Page, View};

/// How long a page waits for a result. After that, only the panels that need it show an error.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);
/// How long the result of `doctor` is reused. Its checks ask the chain and the backing store.
const DOCTOR_AGE: Duration = Duration::from_secs(60);
/// How long other expensive results are reused.
const NETWORK_AGE: Duration = Duration::from_secs(10);

/// The node whose pages are shown.
pub(crate) struct NodeSource {
    calls: Box<dyn Calls>,
    doctor: Reused<Diagnosis>,
    replicas: Reused<Vec<ReplicatedRoot>>,
    cluster: Reused<ClusterStatus>,
}

/// The last result of a call, with its time.
struct Reused<T>(Mutex<Option<(Instant, Result<T>)>>);

impl NodeSource {
    pub(crate) fn new(calls: Box<dyn Calls>) -> Self {
        Self { calls, doctor: Reused::new(), replicas: Reused::new(), cluster: Reused::new() }
    }

    /// Makes the node index its roots, which takes seconds if it has many, so that no page has to wait for it.
    pub(crate) async fn prepare(&self) {
        // A page that needs the roots reports the error.
        let _ = self.roots(RootOrder::Served, 1, None).await;
    }

    /// Collects the results for a view, and renders it.
    pub(crate) async fn page(&self, view: &View, access: Access, now: u64) -> Markup {
        let api = &*self.calls;
        let context =
            PageContext::new(view.clone(), access, now, limit(api.ping(PingParams::default())).await.ok());
        let statistics = || limit(api.statistics(NoParams {}));
        let doctor = || self.doctor.get(DOCTOR_AGE, api.doctor(NoParams {}));
        let panels = match view.page.value {
            Page::Overview => {
                let (diagnosis, statistics, history, events, store) = join!(
                    doctor(),
                    statistics(),
                    self.history(view),
                    limit(api.events(NoParams {})),
                    limit(api.store(NoParams {})),
                );
                OverviewPage { diagnosis, statistics, history, events, store }.render(&context)
            }
            Page::Content => {
                let versions =
                    async { Some(limit(api.site_history(SiteParams { site: view.site.clone()? })).await) };
                let (roots, store, sites, versions, zones, certificates) = join!(
                    self.roots(view.order.value, 15, Some(view)),
                    limit(api.store(NoParams {})),
                    limit(api.site_list_with(NoParams {})),
                    versions,
                    limit(api.zone_list(NoParams {})),
                    limit(api.certificate_list(NoParams {})),
                );
                ContentPage { roots, store, sites, versions, zones, certificates }.render(&context)
            }
            Page::Network => {
                let (diagnosis, statistics, transfers, peers, replicas, cluster) = join!(
                    doctor(),
                    statistics(),
                    limit(api.transfers(TransfersParams::default())),
                    limit(api.peers(NoParams {})),
                    self.replicas.get(NETWORK_AGE, api.replicas(ReplicasParams::default())),
                    self.cluster.get(NETWORK_AGE, api.cluster(NoParams {})),
                );
                NetworkPage { diagnosis, statistics, transfers, peers, replicas, cluster }.render(&context)
            }
            Page::Money => {
                let (statistics, history, days, roots) = join!(
                    statistics(),
                    self.history(view),
                    limit(api.pay_income(IncomeParams::default())),
                    self.roots(RootOrder::Revenue, 10, None),
                );
                MoneyPage { statistics, history, days, roots }.render(&context)
            }
        };
        pages::layout(&context, &panels)
    }

    /// Performs an action, and returns a message about the outcome.
    pub(crate) async fn perform(&self, action: Action) -> Result<String> {
        let api = &*self.calls;
        let except = |missing: &[String]| match missing.len() {
            0 => String::new(),
            count => format!(", except on {count} of the other nodes, which will follow"),
        };
        match action {
            Action::Pin(root) => api.pin(RootParams { root }).await.map(|_| "pinned".to_owned()),
            Action::Unpin(root) => api.unpin(RootParams { root }).await.map(|_| "unpinned".to_owned()),
            Action::Remove(root) => {
                Ok(format!("removed; {} freed", api.rm(RootParams { root }).await?.freed))
            }
            Action::Rollback { site, version } => {
                let params = SiteRollbackParams { site, version: Some(version), no_fallback: false };
                let change = api.site_rollback(params).await?;
                let site = change.current.site;
                Ok(format!("the site {site} has the files of version {version}{}", except(&change.missing)))
            }
            Action::Purge { zone } => {
                let purge = api.zone_purge(ZonePurgeParams { zone, what: PurgeTarget::All }).await?;
                Ok(format!("purged {}{}", purge.zone, except(&purge.missing)))
            }
            Action::PurgePath { zone, path } => {
                let purge =
                    api.zone_purge(ZonePurgeParams { zone, what: PurgeTarget::Path(path.clone()) }).await?;
                Ok(format!("purged {path} of {}{}", purge.zone, except(&purge.missing)))
            }
        }
    }

    async fn history(&self, view: &View) -> Result<History> {
        limit(self.calls.history(HistoryParams::new(Some(HumanDuration::new(view.period.value)), None))).await
    }

    /// Returns `count` roots, with the search and the cursor of `view`.
    async fn roots(&self, order: RootOrder, count: u16, view: Option<&View>) -> Result<RootPage> {
        let mut params = ListPageParams::default();
        (params.order, params.limit) = (order, Some(count));
        if let Some(view) = view {
            (params.search, params.cursor) = (view.search.clone(), view.cursor.clone());
        }
        limit(self.calls.list_page(params)).await
    }
}

impl<T: Clone> Reused<T> {
    fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Returns the last result if it is younger than `age`, and else runs `call`. Concurrent requests share one call.
    async fn get(&self, age: Duration, call: BoxFuture<'_, Result<T>>) -> Result<T> {
        let mut last = self.0.lock().await;
        match &*last {
            Some((time, result)) if time.elapsed() < if result.is_ok() { age } else { NETWORK_AGE } => {
                result.clone()
            }
            Some(_) | None => {
                let result = limit(call).await;
                last.insert((Instant::now(), result)).1.clone()
            }
        }
    }
}

/// Runs a call with a deadline.
async fn limit<T>(call: BoxFuture<'_, Result<T>>) -> Result<T> {
    let late = |_| Err(Error::new(ErrorCode::TimedOut, "the node has not answered in time"));
    tokio::time::timeout(CALL_TIMEOUT, call).await.unwrap_or_else(late)
}
