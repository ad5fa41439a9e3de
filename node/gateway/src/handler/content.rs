//! Content responses: resolves the path, checks the deny list and the price, and selects the module for the format.

use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use pop_dag::{Audience, Cid};
use pop_server::{CacheStatus, ErrorCaching, HttpError, ServedRoot, headers};
use pop_web_rules::RetrievalRequest;

use crate::content::PriceUnknown;
use crate::content::resolved_path::{ContentKind, ResolvedPath};
use crate::reader::denials::to_whole_chunks;
use crate::reader::{ContentReader, resolve};
use crate::request::accept::{self, FormatChoice};
use crate::request::content_request::{ContentRequest, Format, RequestTarget, UrlStyle};
use crate::response::redirects::{self, RedirectAction};
use crate::response::{car, codec, directory, file, raw, tar};
use crate::sent_file::SentFile;
use crate::state::GatewayState;

/// The `Cache-Control` of content, which is immutable because it is addressed by CID. Other gateways use the same
/// value.
const CONTENT_CACHING: HeaderValue = HeaderValue::from_static("public, max-age=29030400, immutable");

/// The `Cache-Control` of redirects to other URLs of this gateway, whose format may change.
const REDIRECT_CACHING: HeaderValue = HeaderValue::from_static("public, max-age=604800");

/// The `Cache-Control` directive with which a client requests only local content.
const ONLY_CACHED: &str = "only-if-cached";

/// Responds with content in the negotiated format, or in the default format if the content is not available in the
/// negotiated one and the client accepts both.
pub(super) async fn respond(
    state: &Arc<GatewayState>,
    request: &ContentRequest,
    choice: &FormatChoice,
) -> Result<Response<Body>, HttpError> {
    let only_cached = headers::has_directive(&request.headers, &header::CACHE_CONTROL, ONLY_CACHED);
    let audience = audience_of(state, request).await;
    let reader = content_reader(state, request, audience.unwrap_or(Audience::Everyone), only_cached);
    if audience.is_none() {
        // The client must not learn whether the content is stored.
        state.lists.check(&request.target.root, &request.target.segments)?;
        let missing = reader.not_stored_error(&request.target.root);
        return if only_cached { Ok(not_cached_response()) } else { Err(missing) };
    }
    match respond_in_format(state, request, choice, &reader).await {
        Err(error) if error.status == StatusCode::NOT_ACCEPTABLE && choice.accepts_default => {
            let default_request = ContentRequest { format: Format::Default, ..request.clone() };
            let reader = if default_request.what() == request.what() {
                reader
            } else {
                reader.for_path(default_request.target.segments.clone(), default_request.what())
            };
            respond_in_format(state, &default_request, &FormatChoice::default(), &reader).await
        }
        response => response,
    }
}

/// Returns the audience whose blocks the client gets. The operator has chosen the content of a DNSLink host for all, but whoever
/// controls its DNS must not get the bytes of other hosts.
async fn audience_of(state: &GatewayState, request: &ContentRequest) -> Option<Audience> {
    let RequestTarget { root, name, .. } = &request.target;
    if name.as_ref().is_some_and(|name| name.is_host) {
        return Some(Audience::NamedNodes);
    }
    match state.content.known_audience(root, request.may_fetch) {
        Some(audience) => Some(audience),
        None => state.content.audience(root, request.may_fetch).await,
    }
}

/// Responds with content in exactly the format of the request.
async fn respond_in_format(
    state: &Arc<GatewayState>,
    request: &ContentRequest,
    choice: &FormatChoice,
    reader: &ContentReader,
) -> Result<Response<Body>, HttpError> {
    let started = Instant::now();
    reader.set_must_fit(matches!(request.format, Format::Car(_)));
    state.lists.check(&request.target.root, &request.target.segments)?;
    if is_whole_dag(request)? {
        state.lists.check_below(&request.target.root, &request.target.segments)?;
    }
    let only_cached = headers::has_directive(&request.headers, &header::CACHE_CONTROL, ONLY_CACHED);
    let response = match respond_at_path(state, request, reader).await {
        Err(error) if redirects::applies_to(request, &error) => {
            apply_redirects(state, request, reader, error).await
        }
        response => response,
    };
    let PathResponse { resolved, resolved_at, mut response, status, is_fetched } = match response {
        Ok(response) => response,
        Err(error) if only_cached && is_not_available(&error) => return Ok(not_cached_response()),
        Err(error) => return Err(error),
    };
    // The client could raise the statistics of such a root by reading it, too.
    let is_open = |root: &Cid| state.content.known_audience(root, false) == Some(Audience::Members);
    if let Some(root) = request.query.root.filter(|root| response.status().is_success() && is_open(root)) {
        response.extensions_mut().insert(ServedRoot(root));
    }
    add_content_headers(&mut response, request, &resolved, choice);
    let resolve_time = resolved_at.saturating_duration_since(started).as_secs_f64() * 1e3;
    insert_header(response.headers_mut(), "server-timing", &format!("resolve;dur={resolve_time:.1}"));
    let is_fetched = is_fetched || reader.has_started_retrieval();
    CacheStatus::of_content(is_fetched).apply(&mut response);
    if is_fetched || request.target.name.is_some() {
        response.extensions_mut().remove::<SentFile>();
    }
    if let Some(status) = status {
        *response.status_mut() = status;
        response.headers_mut().insert(header::CONTENT_TYPE, redirects::ERROR_PAGE_TYPE);
    }
    Ok(response)
}

/// The response for a content path, with the values that are needed for its headers.
struct PathResponse {
    resolved: ResolvedPath,
    resolved_at: Instant,
    response: Response<Body>,
    /// The status that a `_redirects` rule sets for its error page.
    status: Option<StatusCode>,
    /// Whether content was retrieved from other nodes.
    is_fetched: bool,
}

/// Resolves the path of a request and responds with the content at this path.
async fn respond_at_path(
    state: &Arc<GatewayState>,
    request: &ContentRequest,
    reader: &ContentReader,
) -> Result<PathResponse, HttpError> {
    // Checked first, so that the node does not buy content for a client that still has to pay for it.
    check_payment(state, request).await?;
    let resolved = resolve::resolve(reader, &request.target).await?;
    let resolved_at = Instant::now();
    check_deny_list(state, request, &resolved)?;
    let response = respond_by_kind(request, &resolved, reader.clone()).await?;
    reader.set_head_complete();
    let is_fetched = reader.has_started_retrieval();
    Ok(PathResponse { resolved, resolved_at, response, status: None, is_fetched })
}

/// Responds to a request for a missing path according to the `_redirects` file of the content. Returns `error` if no
/// rule matches the path.
async fn apply_redirects(
    state: &Arc<GatewayState>,
    request: &ContentRequest,
    reader: &ContentReader,
    error: HttpError,
) -> Result<PathResponse, HttpError> {
    let (rewritten, status) = match redirects::find_action(request, reader).await? {
        None => return Err(error),
        Some(RedirectAction::Redirect(redirect)) => return Err(redirect),
        Some(RedirectAction::Rewrite(rewritten, status)) => (rewritten, status),
    };
    state.lists.check(&rewritten.target.root, &rewritten.target.segments)?;
    let reader = reader.for_path(rewritten.target.segments.clone(), rewritten.what());
    match respond_at_path(state, &rewritten, &reader).await {
        Ok(response) => Ok(PathResponse { status: (status != StatusCode::OK).then_some(status), ..response }),
        // The target of the rule does not exist either.
        Err(missing) if redirects::is_path_not_found(&missing) => Err(error),
        Err(error) => Err(error),
    }
}

/// Creates the reader for the content of a request. If `only_cached` is true, it reads only stored blocks.
fn content_reader(
    state: &Arc<GatewayState>,
    request: &ContentRequest,
    audience: Audience,
    only_cached: bool,
) -> ContentReader {
    let RequestTarget { root, segments, .. } = &request.target;
    let cdn_loop = headers::joined(&request.headers, "cdn-loop");
    let (path, what, mut bytes) = (segments.clone(), request.what(), request.needed_bytes());
    if state.content.has_denials() {
        bytes = bytes.map(to_whole_chunks);
    }
    let retrieval = RetrievalRequest { root: *root, path, what, bytes, cdn_loop, only_backing_store: true };
    let reader = ContentReader::for_client(Arc::clone(state), retrieval, audience, request.may_fetch);
    if only_cached { reader.stored_only() } else { reader }
}

/// Returns whether the response is an archive of the whole DAG below the path. Fails if the parameters of a CAR are
/// invalid.
fn is_whole_dag(request: &ContentRequest) -> Result<bool, HttpError> {
    match &request.format {
        Format::Car(parameters) => car::is_whole_dag(request, parameters),
        Format::Tar => Ok(true),
        _ => Ok(false),
    }
}

/// Checks all blocks along a path, including its target, against the deny list.
fn check_deny_list(
    state: &GatewayState,
    request: &ContentRequest,
    resolved: &ResolvedPath,
) -> Result<(), HttpError> {
    if state.lists.is_empty() {
        return Ok(());
    }
    let mut segments = request.target.segments.clone();
    if resolved.kind == ContentKind::Directory && request.format == Format::Default {
        // The response may be the index page.
        segments.push(directory::INDEX_PAGE.to_owned());
    }
    let is_whole_dag = is_whole_dag(request)?;
    for (root, start) in resolved.roots.iter().zip(&resolved.starts) {
        let below = segments.get(*start..).unwrap_or_default();
        if is_whole_dag {
            state.lists.check_below(root, below)?;
        } else {
            state.lists.check_block(root, below)?;
        }
    }
    Ok(state.lists.check_block(&resolved.cid, &[])?)
}

/// Checks whether the client has to pay for the content. A client on loopback does too, because a tunnel may end there.
///
/// # Errors
/// The client has to pay. The error is a 402 response that contains the offer, or a 503 response if the price is unknown.
async fn check_payment(state: &Arc<GatewayState>, request: &ContentRequest) -> Result<(), HttpError> {
    if !state.content.may_require_payment() {
        return Ok(());
    }
    let failed = || HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, "cannot read the price of the content");
    let root = request.target.root;
    let path = request.target.segments.clone();
    let content = Arc::clone(&state.content);
    let offer = state.read_pool.run(move || content.price_offer(&root, &path));
    let unknown = |error: PriceUnknown| HttpError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string());
    let Some(offer) = offer.await.map_err(|_| failed())?.map_err(unknown)? else { return Ok(()) };
    let mut error = HttpError::new(StatusCode::PAYMENT_REQUIRED, "payment required");
    error.json = Some(serde_json::to_value(&offer).map_err(|_| failed())?);
    Err(error)
}

/// Responds with resolved content, depending on its kind and the requested format.
async fn respond_by_kind(
    request: &ContentRequest,
    resolved: &ResolvedPath,
    reader: ContentReader,
) -> Result<Response<Body>, HttpError> {
    match (&request.format, resolved.kind) {
        (Format::Raw | Format::Tar, _) if !resolved.rest.is_empty() => {
            Err(HttpError::new(StatusCode::NOT_IMPLEMENTED, "the path ends inside a block"))
        }
        (Format::Raw, _) => raw::respond(request, resolved, reader).await,
        (Format::Car(parameters), _) => car::respond(request, resolved, reader, parameters).await,
        (Format::Tar, _) => tar::respond(request, resolved, reader).await,
        (_, ContentKind::Malformed) => Err(resolved.malformed_error()),
        (format, ContentKind::Value) => codec::respond(request, resolved, reader, format).await,
        (Format::Default, ContentKind::File(_) | ContentKind::Symlink) => {
            file::respond(request, resolved, reader, file::FileOverrides::default()).await
        }
        (Format::Default | Format::Json, ContentKind::Directory) => {
            directory::respond(request, resolved, reader).await
        }
        (Format::Json, ContentKind::File(_)) => respond_with_json_file(request, resolved, reader).await,
        (Format::Default, ContentKind::Other) => {
            Err(unsupported_conversion_error("the gateway cannot show blocks of this codec"))
        }
        (format @ (Format::DagJson | Format::DagCbor | Format::Cbor), ContentKind::Directory) => {
            codec::respond(request, resolved, reader, format).await
        }
        (Format::Json, ContentKind::Symlink | ContentKind::Other)
        | (
            Format::DagJson | Format::DagCbor | Format::Cbor,
            ContentKind::File(_) | ContentKind::Symlink | ContentKind::Other,
        ) => Err(unsupported_conversion_error("the content has another codec, and codecs are not converted")),
    }
}

/// Returns the error for content that cannot be converted to the requested format.
fn unsupported_conversion_error(why: &str) -> HttpError {
    accept::not_acceptable_error(why).with_hint("fetch the block with ?format=raw and convert it")
}

/// Responds with a file as JSON.
///
/// # Errors
/// The file is not JSON.
async fn respond_with_json_file(
    request: &ContentRequest,
    resolved: &ResolvedPath,
    reader: ContentReader,
) -> Result<Response<Body>, HttpError> {
    let mut response = file::respond(request, resolved, reader, file::FileOverrides::default()).await?;
    let media_type = response.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    // A 304 has no media type.
    let Some(media_type) = media_type else { return Ok(response) };
    if media_type.split(';').next() != Some("application/json") {
        return Err(unsupported_conversion_error("the file is not JSON"));
    }
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

/// Returns whether an error means that the content is unavailable, as opposed to an invalid request.
fn is_not_available(error: &HttpError) -> bool {
    match error.status {
        StatusCode::NOT_FOUND => error.caching != ErrorCaching::PathNotFound,
        status => matches!(status, StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT),
    }
}

/// Returns the response for `only-if-cached` if the content is not stored locally.
fn not_cached_response() -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::PRECONDITION_FAILED;
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Adds the headers that are common to all content responses.
fn add_content_headers(
    response: &mut Response<Body>,
    request: &ContentRequest,
    resolved: &ResolvedPath,
    choice: &FormatChoice,
) {
    let status = response.status();
    let is_redirect = status.is_redirection() && status != StatusCode::NOT_MODIFIED;
    let is_content = status.is_success() || status == StatusCode::NOT_MODIFIED;
    let caching = if is_redirect {
        REDIRECT_CACHING
    } else if is_content {
        CONTENT_CACHING
    } else {
        HeaderValue::from_static("no-store")
    };
    let headers = response.headers_mut();
    headers.entry(header::CACHE_CONTROL).or_insert(caching);
    if request.query.format.is_none()
        || accept::has_car_parameters_from_accept(&request.query, &request.format)
    {
        headers::add_vary(headers, "Accept");
    }
    if is_redirect {
        return;
    }
    if let Some(path) = request.target.content_path() {
        headers.insert("x-ipfs-path", path);
    }
    if !is_content {
        return;
    }
    insert_header(headers, "x-ipfs-roots", &path_roots(request, resolved));
    if choice.by_accept
        && let Some(location) =
            accept::content_location(&request.target.url_path(), &request.query, &request.format)
    {
        insert_header(headers, "content-location", &location);
    }
    if request.target.url_style != UrlStyle::Subdomain {
        headers::add_isolation_headers(headers);
    }
    if status.is_success() {
        response.extensions_mut().get_or_insert_with(|| ServedRoot(request.target.root));
    }
}

/// Returns the value of `X-Ipfs-Roots`: the CIDs of the path's segments, with the root as written by the client.
fn path_roots(request: &ContentRequest, resolved: &ResolvedPath) -> String {
    let depth = request.target.split_segments().0.len();
    let hidden = resolved.starts.iter().take_while(|start| **start < depth).count();
    let rest = resolved.roots.iter().skip(1).map(ToString::to_string);
    let all: Vec<String> =
        std::iter::once(request.target.root_text.clone()).chain(rest).skip(hidden).collect();
    all.join(",")
}

/// Sets a header of the response, unless the value contains characters that a header cannot.
fn insert_header(headers: &mut HeaderMap, name: &'static str, value: &str) {
    if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
        headers.insert(name, value);
    }
}
