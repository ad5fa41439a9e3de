//! Content with a site and a zone, which records deploys and purges.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use axum::body::Body;
use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt};
use http::{Request, Response};
use pop_dag::{Buf, MemoryBlocks};
use pop_server::hosts::{DeployBody, PurgeScope, ServedSite, SiteVersion};
use pop_server::{FilterSettings, HandlerContext, HostHandler, Route, SiteTerms};
use pop_web_rules::{Retrieval, RetrievalError, RetrievalRequest, SharedBlocks};
use serde_json::{Value, json};

use super::arriving::ArrivingContent;
use crate::content::Content;
use crate::host_service::{HostError, HostService, SiteCommand};
use crate::router::Router;
use crate::settings::GatewaySettings;
use crate::state::GatewayState;

/// Content whose host `www.example` is a site or a zone, except for paths that begin with `/bafk`.
pub(crate) struct HostingContent {
    pub(crate) blocks: ArrivingContent,
    pub(crate) hosted: Mutex<Option<Arc<Route>>>,
    /// The deploys and purges that have succeeded.
    pub(crate) commands: Mutex<Vec<String>>,
}

impl HostingContent {
    pub(crate) fn new(blocks: MemoryBlocks, hosted: Option<Arc<Route>>) -> Arc<Self> {
        Arc::new(Self {
            blocks: ArrivingContent::new(blocks),
            hosted: Mutex::new(hosted),
            commands: Mutex::default(),
        })
    }

    fn record(&self, command: String) -> Value {
        self.commands.lock().unwrap().push(command.clone());
        json!(command)
    }
}

#[async_trait]
impl Content for HostingContent {
    fn blocks(&self) -> SharedBlocks {
        self.blocks.blocks()
    }

    fn removal_count(&self) -> u64 {
        0
    }

    fn hosts(&self) -> Option<&dyn HostService> {
        Some(self)
    }

    fn is_trusted_by_zones(&self, client: IpAddr) -> bool {
        matches!(client, IpAddr::V4(address) if address.octets()[0] == 10)
    }

    async fn retrieve_site(&self, request: RetrievalRequest) -> Result<Retrieval, RetrievalError> {
        self.blocks.retrieve(request).await
    }

    async fn purge(&self, zone: &str, scopes: &[PurgeScope]) -> Result<Value, HostError> {
        Ok(self.record(format!("{zone} {scopes:?}")))
    }
}

#[async_trait]
impl HostService for HostingContent {
    fn signing_key_file(&self) -> Option<PathBuf> {
        None
    }

    async fn run(&self, command: SiteCommand, body: DeployBody) -> Result<Value, HostError> {
        let pieces: Vec<Buf> =
            body.try_collect().await.map_err(|error| HostError::Failed { why: error.to_string() })?;
        let text = String::from_utf8(pieces.concat())
            .map_err(|_| HostError::Invalid { why: "no archive".into() })?;
        Ok(self.record(format!("{} {} {text}", command.site, command.no_fallback)))
    }
}

impl Router for HostingContent {
    fn route(&self, host: &str, path: &str) -> Option<Arc<Route>> {
        self.hosted.lock().unwrap().clone().filter(|_| host == "www.example" && !path.starts_with("/bafk"))
    }
}

/// A zone that calls a closure.
struct FakeZone<F>(F);

impl<F, R> HostHandler for FakeZone<F>
where
    F: Fn(Request<Body>, HandlerContext) -> R + Send + Sync + 'static,
    R: Future<Output = Response<Body>> + Send + 'static,
{
    fn respond(
        self: Arc<Self>,
        request: Request<Body>,
        context: HandlerContext,
    ) -> BoxFuture<'static, Response<Body>> {
        (self.0)(request, context).boxed()
    }
}

/// Returns content with a zone that calls a closure.
pub(crate) fn zone<F, R>(respond: F) -> Arc<HostingContent>
where
    F: Fn(Request<Body>, HandlerContext) -> R + Send + Sync + 'static,
    R: Future<Output = Response<Body>> + Send + 'static,
{
    let route = Route::to_handler(Arc::new(FakeZone(respond)), FilterSettings::default(), None);
    HostingContent::new(MemoryBlocks::new(), Some(Arc::new(route)))
}

/// Returns the route to a public site.
pub(crate) fn site(version: SiteVersion) -> Arc<Route> {
    Arc::new(Route::to_site(ServedSite::new(Arc::new(version), SiteTerms::default())))
}

/// Returns a gateway whose content is also its router.
pub(crate) fn gateway<N: Content + Router>(settings: GatewaySettings, node: &Arc<N>) -> GatewayState {
    GatewayState::with_router(settings, Arc::<N>::clone(node), Arc::<N>::clone(node))
}
