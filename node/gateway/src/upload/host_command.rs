//! The commands for sites and zones over HTTP, such as `POST /.pop/deploy/SITE`, on every host.
//!
//! Each needs a token that was granted for this name, also on loopback. A deploy has the limits of an upload.

use std::borrow::Cow;
use std::io;
use std::sync::Arc;

use axum::body::Body;
use futures::{StreamExt, stream};
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, header};
use pop_dag::Buf;
use pop_server::hosts::{DeployBody, PurgeScope, SiteAction};
use pop_server::request::{client, host};
use pop_server::{HostCommand, HttpError, Visitor, hosts};
use serde_json::Value;
use tokio::sync::mpsc;

use super::access;
use super::body::UploadBody;
use crate::admission::tokens::{Grant, Uploader};
use crate::admission::{UploadLimiter, UploadPermit};
use crate::host_service::{HostError, SiteCommand};
use crate::state::GatewayState;

/// Checks the token, runs the command and returns its result as JSON.
pub(crate) async fn respond(
    command: HostCommand<'_>,
    state: &Arc<GatewayState>,
    head: &Parts,
    body: Body,
    visitor: &Visitor,
) -> Result<Response<Body>, HttpError> {
    let admission = state.uploads.as_ref().ok_or_else(no_tokens_error)?;
    let mut body = super::limit_body(state, admission, head, body);
    let mut result = run(command, state, admission, head, &mut body).await;
    body.discard_rest(admission);
    if visitor.is_from_proxy
        && client::came_through_proxy(&head.headers)
        && let Ok(result) = &mut result
        && let Ok(proxy) = visitor.host()
    {
        use_proxy_in_urls(result, proxy);
    }
    let mut response = Response::new(Body::from(format!("{}\n", result?)));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

async fn run(
    command: HostCommand<'_>,
    state: &Arc<GatewayState>,
    admission: &Arc<UploadLimiter>,
    head: &Parts,
    body: &mut UploadBody,
) -> Result<Value, HttpError> {
    let tokens = &admission.tokens;
    let query = head.uri.query().unwrap_or_default();
    let (action, site) = match command {
        HostCommand::Site(action, name) => (action, hosts::parse_name(name).map_err(HostError::from)?),
        HostCommand::Purge(name) => {
            let zone = hosts::parse_zone_name(name).map_err(HostError::from)?;
            let client = access::authorize(tokens, head, &Grant::Purge(zone.clone())).await?;
            let result = state.content.purge(&zone, &read_purge_scopes(head, body).await?).await?;
            tracing::info!(client = client.name(), zone, "zone purged over HTTP");
            return Ok(result);
        }
    };
    let command = parse_site_command(action, &site, query);
    let is_for_preview =
        action != SiteAction::Promote && command.as_ref().is_ok_and(|command| command.preview.is_some());
    let grant = if is_for_preview { Grant::Preview(site.clone()) } else { Grant::Deploy(site.clone()) };
    // A client that may only make previews learns of a mistake in its query too.
    let least = if command.is_ok() { grant } else { Grant::Preview(site.clone()) };
    let (client, command) = (access::authorize(tokens, head, &least).await?, command?);
    if action != SiteAction::History && head.method == Method::GET {
        let error = HttpError::new(StatusCode::METHOD_NOT_ALLOWED, "this command needs POST");
        return Err(error.with_header(header::ALLOW, HeaderValue::from_static("POST, PUT")));
    }
    if action != SiteAction::Deploy {
        let result = run_on_node(state, command, stream::empty().boxed()).await?;
        tracing::info!(client = client.name(), site, ?action, "site command run over HTTP");
        return Ok(result);
    }
    let mut permit = super::admit(state, admission, client.clone(), head).await?;
    let result = deploy(state, command, body, &mut permit).await;
    permit.set_stored(result.is_ok());
    if result.is_ok() {
        record_deploy(state, admission, &client, &site, &permit).await;
    }
    result
}

/// Gives the URLs of sites in a result the scheme and the port of the proxy, which the node does not know.
fn use_proxy_in_urls(result: &mut Value, proxy: &host::RequestHost) {
    if let Value::Array(entries) = result {
        entries.iter_mut().for_each(|entry| use_proxy_in_urls(entry, proxy));
    } else if let (Some(site), true) = (result["site"].as_str(), result["url"].is_string()) {
        result["url"] = format!("{}/", host::RequestHost { name: site.to_owned(), ..*proxy }.to_url()).into();
    }
}

/// Returns the error of a gateway without a token file.
fn no_tokens_error() -> HttpError {
    let error = HttpError::new(StatusCode::FORBIDDEN, "this gateway has no tokens for deploys and purges");
    error.with_hint("the owner of this node has to set upload_token_file")
}

/// Passes a command to the node. One without a [`HostService`](crate::HostService) has no sites.
async fn run_on_node(
    state: &GatewayState,
    command: SiteCommand,
    body: DeployBody,
) -> Result<Value, HostError> {
    match state.content.hosts() {
        Some(hosts) => hosts.run(command, body).await,
        None => Err(HostError::NotFound { name: command.site }),
    }
}

/// Passes the body of a deploy to the node while it arrives.
async fn deploy(
    state: &GatewayState,
    command: SiteCommand,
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
        result = run_on_node(state, command, deploy_body(receiver)) => Ok(result?),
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

/// Parses the query of a command for a site.
fn parse_site_command(action: SiteAction, site: &str, query: &str) -> Result<SiteCommand, HttpError> {
    let known: &[&str] = match action {
        SiteAction::Deploy => &["no-fallback", "strict", "skip-invalid", "preview", "expires"],
        SiteAction::History => &["preview"],
        SiteAction::Rollback => &["no-fallback", "version"],
        SiteAction::Promote => &["no-fallback", "preview"],
        SiteAction::Remove => &["preview", "version"],
    };
    let invalid = || {
        let error = HttpError::bad_header(format!("invalid query {query:?}"));
        error.with_hint(format!("this command has only {}", known.join(", ")))
    };
    let mut command = SiteCommand { action, site: site.to_owned(), ..SiteCommand::default() };
    for (name, value) in form_urlencoded::parse(query.as_bytes()) {
        let flag = || if value.is_empty() { Ok(true) } else { value.parse().map_err(|_| invalid()) };
        match known.iter().copied().find(|known| *known == name).unwrap_or_default() {
            "no-fallback" => command.no_fallback = flag()?,
            // Every deploy fails if a rule would not be in effect.
            "strict" => _ = flag()?,
            "skip-invalid" => command.skip_invalid = flag()?,
            "preview" => command.preview = Some(value.into_owned()),
            "expires" => {
                command.expires =
                    Some(value.parse().map_err(|_| invalid().with_hint("write expires like 12h or 30d"))?)
            }
            "version" => {
                command.version =
                    Some(value.parse().map_err(|_| invalid().with_hint("a version is a number"))?)
            }
            _ => return Err(invalid()),
        }
    }
    Ok(command)
}

/// Reads the query and the form of a purge. Beside a query, any other body is ignored, because webhooks send their own.
async fn read_purge_scopes(head: &Parts, body: &mut UploadBody) -> Result<Vec<PurgeScope>, HttpError> {
    let Some(query) = head.uri.query().filter(|query| !query.is_empty()) else {
        return parse_purge_scopes(&body.read_form().await?);
    };
    let mut scopes = parse_purge_scopes(query.as_bytes())?;
    let kind = head.headers.get(header::CONTENT_TYPE);
    if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/x-www-form-urlencoded")) {
        let form = body.read_form().await?;
        if ["path=", "prefix=", "group="].iter().any(|start| form.starts_with(start.as_bytes())) {
            scopes.extend(parse_purge_scopes(&form)?);
        }
    }
    Ok(scopes)
}

/// Parses the query or the form of a purge. There is no default, so that a mistake does not empty the cache.
fn parse_purge_scopes(form: &[u8]) -> Result<Vec<PurgeScope>, HttpError> {
    let invalid = |text: &str| {
        HttpError::bad_header(format!("invalid query {:?}", text.split_at(text.floor_char_boundary(200)).0)).with_hint(
            "send ?all, or any of ?path=/PATH, ?prefix=/PATH and ?group=NAME. In a path, write % as %25, & as %26 and + as %2B",
        )
    };
    let pairs: Vec<_> = form_urlencoded::parse(form.trim_ascii()).collect();
    let parse = |(name, value): &(Cow<'_, str>, Cow<'_, str>)| {
        // Other text is in no URL, so its purge would succeed without an effect.
        let is_path = value.starts_with('/') && value.bytes().all(|byte| byte.is_ascii_graphic());
        match (name.as_ref(), value.as_ref()) {
            ("path", path) if is_path => Ok(PurgeScope::Path(path.to_owned())),
            ("prefix", prefix) if is_path => Ok(PurgeScope::Prefix(prefix.to_owned())),
            ("group", group) if !group.is_empty() => Ok(PurgeScope::Group(group.to_owned())),
            ("all", "" | "true") if pairs.len() == 1 => Ok(PurgeScope::All),
            _ => Err(invalid(&format!("{name}={value}"))),
        }
    };
    if pairs.is_empty() { Err(invalid("")) } else { pairs.iter().map(parse).collect() }
}

impl From<HostError> for HttpError {
    fn from(error: HostError) -> Self {
        let message = error.to_string();
        match error {
            HostError::NotFound { .. } | HostError::Missing(_) => Self::new(StatusCode::NOT_FOUND, message),
            HostError::Invalid { .. } => Self::bad_header(message),
            HostError::Undecided(error) => {
                let mut refusal = Self::bad_header(message).with_hint(error.hint.unwrap_or_default());
                refusal.members.insert("undecided".to_owned(), serde_json::json!(error.undecided));
                refusal
            }
            HostError::Failed { .. } => Self::new(StatusCode::INTERNAL_SERVER_ERROR, message),
            HostError::Upload(error) => error.into(),
        }
    }
}
