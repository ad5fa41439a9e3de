//! Deploys and purges over HTTP: `POST /.pop/deploy/SITE` and `POST /.pop/purge/ZONE`, on every host.
//!
//! Each needs a token that was granted for this name, also on loopback. A deploy has the limits of an upload.

use std::io;
use std::sync::Arc;

use axum::body::Body;
use futures::{StreamExt, stream};
use http::request::Parts;
use http::{HeaderValue, Response, StatusCode, header};
use pop_dag::Buf;
use serde_json::Value;
use tokio::sync::mpsc;

use super::access;
use super::body::UploadBody;
use crate::admission::tokens::{Grant, Uploader};
use crate::admission::{UploadLimiter, UploadPermit};
use crate::error::HttpError;
use crate::hosts::{self, DeployBody, DeployOptions, HostError, PurgeScope};
use crate::request::host_command::HostCommand;
use crate::state::GatewayState;

impl HostCommand<'_> {
    /// Checks the token, runs the command and returns its result as JSON.
    pub(crate) async fn respond(
        self,
        state: &Arc<GatewayState>,
        head: &Parts,
        body: Body,
    ) -> Result<Response<Body>, HttpError> {
        let admission = state.uploads.as_ref().ok_or_else(no_tokens_error)?;
        let mut body = super::limit_body(state, admission, head, body);
        let result = self.run(state, admission, head, &mut body).await;
        body.discard_rest(admission);
        let mut response = Response::new(Body::from(format!("{}\n", result?)));
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        Ok(response)
    }

    async fn run(
        self,
        state: &Arc<GatewayState>,
        admission: &Arc<UploadLimiter>,
        head: &Parts,
        body: &mut UploadBody,
    ) -> Result<Value, HttpError> {
        let grant = match self {
            Self::Deploy(name) => Grant::Deploy(hosts::parse_name(name)?),
            Self::Purge(name) => Grant::Purge(hosts::parse_zone_name(name)?),
        };
        let client =
            access::authorize(admission.tokens.as_ref().ok_or_else(no_tokens_error)?, head, &grant).await?;
        let query = head.uri.query().unwrap_or_default();
        match grant {
            Grant::Deploy(site) => {
                let options = parse_deploy_options(query)?;
                let mut permit = super::admit(state, admission, client.clone(), head).await?;
                let result = deploy(state, &site, options, body, &mut permit).await;
                permit.set_stored(result.is_ok());
                if result.is_ok() {
                    record_deploy(state, admission, &client, &site, &permit).await;
                }
                result
            }
            Grant::Purge(zone) => {
                let result = state.content.purge(&zone, parse_purge_scope(query)?).await?;
                tracing::info!(client = client.name(), zone, "zone purged over HTTP");
                Ok(result)
            }
        }
    }
}

/// Returns the error of a gateway without a token file.
fn no_tokens_error() -> HttpError {
    let error = HttpError::new(StatusCode::FORBIDDEN, "this gateway has no tokens for deploys and purges");
    error.with_hint("the owner of this node has to set upload_token_file")
}

/// Passes the body of a deploy to the node while it arrives.
async fn deploy(
    state: &GatewayState,
    site: &str,
    options: DeployOptions,
    body: &mut UploadBody,
    permit: &mut UploadPermit,
) -> Result<Value, HttpError> {
    let (sender, receiver) = mpsc::channel(1);
    let receive = async {
        while let Ok(slot) = sender.reserve().await {
            let data = body.next(permit).await?;
            let is_end = data.is_none();
            slot.send(data);
            if is_end {
                break;
            }
        }
        Ok::<_, HttpError>(())
    };
    tokio::select! {
        biased;
        result = state.content.deploy(site, options, deploy_body(receiver)) => Ok(result?),
        Err(error) = receive => Err(error),
    }
}

/// Returns a stream of the data in a queue. `None` marks the end; a queue that is closed before that is an error.
fn deploy_body(receiver: mpsc::Receiver<Option<Buf>>) -> DeployBody {
    let next = |receiver: Option<mpsc::Receiver<Option<Buf>>>| async move {
        let mut receiver = receiver?;
        match receiver.recv().await {
            Some(data) => Some((Ok(data?), Some(receiver))),
            None => {
                Some((Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the body is incomplete")), None))
            }
        }
    };
    stream::unfold(Some(receiver), next).fuse().boxed()
}

/// Logs a deploy, and records it for the quota.
async fn record_deploy(
    state: &GatewayState,
    admission: &UploadLimiter,
    client: &Uploader,
    site: &str,
    permit: &UploadPermit,
) {
    if admission.has_quotas() {
        state.content.record_upload(client.id(), permit.size()).await;
    }
    tracing::info!(client = client.name(), site, "site deployed over HTTP");
}

/// Parses the query of a deploy.
fn parse_deploy_options(query: &str) -> Result<DeployOptions, HttpError> {
    match query {
        "" | "no-fallback=false" => Ok(DeployOptions::default()),
        "no-fallback" | "no-fallback=true" => Ok(DeployOptions { no_fallback: true }),
        _ => Err(HttpError::bad_header(format!("invalid query {query:?}"))
            .with_hint("a deploy has only ?no-fallback")),
    }
}

/// Parses the query of a purge. There is no default, so that a mistake does not empty the cache.
fn parse_purge_scope(query: &str) -> Result<PurgeScope, HttpError> {
    let mut pairs = form_urlencoded::parse(query.as_bytes());
    let (name, value) = pairs.next().filter(|_| pairs.next().is_none()).unwrap_or_default();
    // Other text is in no URL, so its purge would succeed without an effect.
    let is_path = value.starts_with('/') && value.bytes().all(|byte| byte.is_ascii_graphic());
    match (name.as_ref(), value.as_ref()) {
        ("path", path) if is_path => Ok(PurgeScope::Path(path.to_owned())),
        ("prefix", prefix) if is_path => Ok(PurgeScope::Prefix(prefix.to_owned())),
        ("group", group) if !group.is_empty() => Ok(PurgeScope::Group(group.to_owned())),
        ("all", "" | "true") => Ok(PurgeScope::All),
        _ => Err(HttpError::bad_header(format!("invalid query {query:?}")).with_hint(
            "send one of ?path=/PATH, ?prefix=/PATH, ?group=NAME and ?all. In a path, write % as %25, & as %26 and + as %2B",
        )),
    }
}

impl From<HostError> for HttpError {
    fn from(error: HostError) -> Self {
        let message = error.to_string();
        match error {
            HostError::NotFound { .. } => Self::new(StatusCode::NOT_FOUND, message),
            HostError::Invalid { .. } => Self::bad_header(message),
            HostError::Failed { .. } => Self::new(StatusCode::INTERNAL_SERVER_ERROR, message),
            HostError::Upload(error) => error.into(),
        }
    }
}
