//! Responses of a site: from a path to a file, a redirect or an error page, and their headers.
//!
//! A deploy changes what a URL means, so caches must revalidate every response unless `_headers` says otherwise.

mod encoding;
mod files;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::SystemTime;

use axum::body::Body;
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, header};
use pop_serving::internal::{BodyKey, decode_path, encode_path};

use self::files::{SiteFile, SiteFiles};
use crate::compression::Encoding;
use crate::content::media_type::{self, Charset};
use crate::error::{ErrorCaching, HttpError};
use crate::extensions::SentFile;
use crate::headers;
use crate::hosts::{HeaderRules, SiteVersion};
use crate::request::content_request::{ContentRequest, Format, QueryParameters, UrlStyle};
use crate::request::host::{self, RequestHost};
use crate::request::{self, redirect};
use crate::response::directory::INDEX_PAGE;
use crate::response::file::{self, FileOverrides};
use crate::response::redirects::{self, RedirectAction};
use crate::state::GatewayState;

/// The `Cache-Control` that makes a deploy visible at once.
const REVALIDATE: HeaderValue = HeaderValue::from_static("public, max-age=0, must-revalidate");
/// The page for missing paths in its directory and below it.
const NOT_FOUND_PAGE: &str = "404.html";
/// The number of directory levels in which that page is looked up, so that a long path causes little work.
const NOT_FOUND_DEPTH: usize = 4;
/// The endings of the files that an open page of another deploy may still load.
const FALLBACK_ENDINGS: [&str; 4] = [".js", ".mjs", ".css", ".wasm"];
/// The `Retry-After` value if a file of the site cannot be retrieved, in seconds.
const RETRY_AFTER: u64 = 5;

/// Responds to a request for a site.
pub(super) async fn respond(
    state: &Arc<GatewayState>,
    version: &SiteVersion,
    key: Option<BodyKey>,
    host: RequestHost,
    head: Parts,
    peer: IpAddr,
) -> Response<Body> {
    let path = match request::check_length(&head.uri).and_then(|()| Ok(decode_path(head.uri.path())?)) {
        Ok(path) => path,
        Err(error) => return error.into_response_for(&head.headers),
    };
    // Rules match the decoded path, so that escapes and double slashes do not avoid them.
    let mut rule_path = format!("/{}", path.segments.join("/"));
    if path.has_trailing_slash && !path.segments.is_empty() {
        rule_path.push('/');
    }
    let mut request = ContentRequest {
        client: host::client_address(&state.settings, &head.headers, peer),
        target: files::target(version.root, path.segments, path.has_trailing_slash),
        query: QueryParameters { raw: head.uri.query().map(str::to_owned), ..QueryParameters::default() },
        origin: host.gateway_origin(&[], UrlStyle::Path),
        method: head.method,
        headers: head.headers,
        format: Format::Default,
        is_local: false,
        may_fetch: true,
    };
    let files = SiteFiles::new(state, version, key, &request);
    let rules = match files.header_rules().await {
        Ok(rules) => rules,
        Err(error) => return error_response(error, &request),
    };
    let (mut response, encoding) = match respond_to_method(&files, &mut request).await {
        Ok(answer) => answer,
        Err(error) => (error_response(error, &request), None),
    };
    apply_rules(&mut response, &rules, &host.name, &rule_path);
    // After the rules, which must not hide how the body is encoded.
    if let Some(encoding) = encoding {
        headers::add_vary(response.headers_mut(), "Accept-Encoding");
        if let Some(name) = encoding.name().filter(|_| response.status() != StatusCode::NOT_MODIFIED) {
            response.headers_mut().append(header::CONTENT_ENCODING, HeaderValue::from_static(name));
        }
    }
    if request.is_head() { super::remove_body(response) } else { response }
}

/// A response, and the encoding of its body if that depends on `Accept-Encoding`.
type Answer = (Response<Body>, Option<Encoding>);

/// Responds to a request according to its method. `OPTIONS` succeeds, so that `_headers` can allow preflight requests.
async fn respond_to_method(files: &SiteFiles<'_>, request: &mut ContentRequest) -> Result<Answer, HttpError> {
    let allowed = headers::allowed_methods(false);
    match request.method {
        Method::GET | Method::HEAD => {}
        Method::OPTIONS => {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::NO_CONTENT;
            response.headers_mut().insert(header::ALLOW, allowed);
            return Ok((response, None));
        }
        _ => return Err(super::method_not_allowed_error(false)),
    }
    let (file, status) = select_file(files, request).await?;
    if status != StatusCode::OK {
        for name in redirects::PRECONDITION_HEADERS {
            request.headers.remove(name);
        }
    }
    let (mut response, encoding) = respond_with_file(files, request, file).await?;
    if status != StatusCode::OK {
        *response.status_mut() = status;
    }
    Ok((response, encoding))
}

/// Returns the file for the path of a request, and the status with which it is sent.
///
/// # Errors
/// The client is redirected, there is no file and no page for that case, or a block cannot be read.
async fn select_file(
    files: &SiteFiles<'_>,
    request: &ContentRequest,
) -> Result<(SiteFile, StatusCode), HttpError> {
    let (root, path) = (files.version.root, &request.target.segments);
    let has_slash = request.target.has_trailing_slash || path.is_empty();
    if let Some(file) = find_page(files, path, has_slash).await? {
        return Ok((file, StatusCode::OK));
    }
    // Relative links work only with the right ending.
    if !path.is_empty() && find_page(files, path, !has_slash).await?.is_some() {
        let other = encode_path(path.iter().map(String::as_str), !has_slash);
        return Err(redirect::permanent_redirect(&redirect::append_query(
            &other,
            request.query.raw.as_deref(),
        )));
    }
    if !has_slash && path.last().is_some_and(|name| FALLBACK_ENDINGS.iter().any(|end| name.ends_with(end))) {
        for fallback in files.version.fallbacks.iter().filter(|fallback| SystemTime::now() < fallback.until) {
            // An old deploy that is unavailable must not break the current one.
            if let Ok(Some(file)) = files.find(fallback.root, path.clone()).await {
                return Ok((file, StatusCode::OK));
            }
        }
    }
    match redirects::find_action(request, &files.reader(root, Vec::new())).await? {
        Some(RedirectAction::Redirect(redirect)) => return Err(redirect),
        Some(RedirectAction::Rewrite(rewritten, status)) => {
            for has_slash in [false, true] {
                if let Some(file) = find_page(files, &rewritten.target.segments, has_slash).await? {
                    return Ok((file, status));
                }
            }
        }
        None => {}
    }
    let directories = path.len().saturating_sub(usize::from(!has_slash));
    for depth in (0..=directories.min(NOT_FOUND_DEPTH)).rev() {
        let page = path.iter().take(depth).cloned().chain([NOT_FOUND_PAGE.to_owned()]);
        if let Some(file) = files.find(root, page.collect()).await? {
            return Ok((file, StatusCode::NOT_FOUND));
        }
    }
    Err(HttpError::new(StatusCode::NOT_FOUND, "not found").with_caching(ErrorCaching::PathNotFound))
}

/// Finds the file for a URL path: the index page if the path ends in a slash, else the file with its name or with `.html`
/// appended.
async fn find_page(
    files: &SiteFiles<'_>,
    path: &[String],
    has_slash: bool,
) -> Result<Option<SiteFile>, HttpError> {
    let root = files.version.root;
    if has_slash || path.is_empty() {
        return files.find(root, [path, &[INDEX_PAGE.to_owned()]].concat()).await;
    }
    match files.find(root, path.to_vec()).await? {
        Some(file) => Ok(Some(file)),
        None => files.find(root, files::with_ending(path, ".html")).await,
    }
}

/// Responds with a file, or with a compressed copy that the client accepts.
async fn respond_with_file(
    files: &SiteFiles<'_>,
    request: &mut ContentRequest,
    file: SiteFile,
) -> Result<Answer, HttpError> {
    let is_negotiated = file.path.last().is_some_and(|name| encoding::may_be_compressed(name));
    let is_negotiated = is_negotiated && file.key.is_none();
    let copy = if is_negotiated { encoding::find_copy(files, &file, &request.headers).await } else { None };
    // The name of the file determines the media type.
    request.target.segments = file.path;
    // An earlier deploy is used only for a time.
    let (is_current, mut overrides) = (file.root == files.version.root, FileOverrides::default());
    if file.key.is_some() {
        let kind = request.target.segments.last().and_then(|name| media_type::from_name(name));
        overrides.content_type =
            Some(media_type::content_type(kind.unwrap_or(media_type::UNKNOWN), Charset::Ascii));
    }
    let (encoding, resolved, reader) = match copy {
        Some((encoding, copy)) => {
            let detected = file::detect_content_type(request, &file.resolved, &file.reader, &overrides, true);
            overrides.content_type = Some(detected.await?);
            (encoding, copy.resolved, copy.reader)
        }
        None => (Encoding::Identity, file.resolved, file.reader),
    };
    let mut response = file::respond(request, &resolved, reader.clone(), overrides).await?;
    if let Some(key) = file.key {
        response = super::signed::decrypt(response, key);
    }
    reader.set_head_complete();
    let status = if reader.has_started_retrieval() { "pop; fwd=uri-miss; stored" } else { "pop; hit" };
    response.headers_mut().insert("cache-status", HeaderValue::from_static(status));
    response.headers_mut().insert(header::CACHE_CONTROL, REVALIDATE);
    if !is_current || reader.has_started_retrieval() || files.has_failed() {
        response.extensions_mut().remove::<SentFile>();
    }
    Ok((response, is_negotiated.then_some(encoding)))
}

/// Converts an error or a redirect to a response that no cache reuses after a deploy.
fn error_response(error: HttpError, request: &ContentRequest) -> Response<Body> {
    let error = if error.status.is_redirection() || redirects::is_path_not_found(&error) {
        error.with_header(header::CACHE_CONTROL, REVALIDATE)
    } else if matches!(error.status, StatusCode::NOT_FOUND | StatusCode::PAYMENT_REQUIRED) {
        // The page may exist, and 404 would remove it from search engines.
        let message = format!("this node lacks a part of the site: {}", error.message);
        HttpError::new(StatusCode::SERVICE_UNAVAILABLE, message).with_retry_after(RETRY_AFTER)
    } else {
        error.with_caching(ErrorCaching::Never)
    };
    error.into_response_for(&request.headers)
}

/// Applies `_headers`. An error or a redirect keeps its type and caching, because the rules for a path are meant for its
/// file: a missing script must not be cached for a year.
fn apply_rules(response: &mut Response<Body>, rules: &HeaderRules, host: &str, path: &str) {
    let is_file = response.status().is_success() || response.status() == StatusCode::NOT_MODIFIED;
    let headers = response.headers_mut();
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if is_file {
        return rules.apply(host, path, headers);
    }
    let kept = [header::CACHE_CONTROL, header::CONTENT_TYPE, header::CONTENT_ENCODING];
    let kept = kept.map(|name| (headers.remove(&name), name));
    rules.apply(host, path, headers);
    for (value, name) in kept {
        headers.remove(&name);
        headers.extend(value.map(|value| (name, value)));
    }
}
