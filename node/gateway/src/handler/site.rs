//! Responses of a site and of its aliases, and their headers.
//!
//! A deploy changes what a URL means, so caches must revalidate every response unless `_headers` says otherwise.

mod decrypt;
mod dictionaries;
mod encoding;
mod files;
mod select;
mod volunteers;

use std::sync::Arc;

use axum::body::Body;
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, Uri, header};
use pop_server::headers::REVALIDATE;
use pop_server::hosts::ServedSite;
use pop_server::request::host::RequestHost;
use pop_server::request::redirect;
use pop_server::{
    CDN_CACHE_HEADERS, CacheResult, CacheStatus, Declined, ErrorCaching, HttpError, Visitor, headers,
};
use pop_web_rules::{HeaderChanges, RuleOutcome, decode_path, encode_path};

pub(super) use self::dictionaries::stored_dictionaries;
use self::files::{SiteFile, SiteFiles};
use self::select::{Selection, Variation};
use crate::content::media_type::{self, Charset};
use crate::request;
use crate::request::content_request::{
    ContentRequest, Format, QueryParameters, RequestTarget, UrlOrigin, UrlStyle,
};
use crate::response::file::{self, FileOverrides};
use crate::response::redirects;
use crate::sent_file::SentFile;
use crate::state::GatewayState;

/// The `Retry-After` value if a file of the site cannot be retrieved, in seconds.
const RETRY_AFTER: u64 = 5;

/// The check of the file that answers a request. The filters have seen only its URL.
struct FileAccess<'a> {
    state: &'a GatewayState,
    site: &'a ServedSite,
    visitor: &'a Visitor,
    uri: &'a Uri,
}

impl FileAccess<'_> {
    /// Returns whether further access entries apply, and fails if one of them refuses the visitor.
    async fn check(&self, file: &SiteFile, headers: &http::HeaderMap) -> Result<bool, HttpError> {
        let Some(guard) = self.site.terms.access.as_ref().filter(|guard| guard.is_active()) else {
            return Ok(false);
        };
        let path = encode_path(file.path.iter().map(String::as_str), false);
        guard.check_file(&self.state.filters, self.visitor, self.uri, headers, &path).await
    }

    /// Returns whether the requested URL needs a signature.
    fn is_signed(&self) -> bool {
        self.site.terms.access.as_ref().is_some_and(|guard| guard.needs_signature(self.uri.path()))
    }
}

/// Responds to a request for a site.
pub(super) async fn respond(
    state: &Arc<GatewayState>,
    site: &ServedSite,
    visitor: &Visitor,
    mut head: Parts,
) -> Response<Body> {
    let is_alias = site.terms.alias_of.is_some();
    if let Some(response) = volunteers::script_response(&head).filter(|_| !is_alias) {
        return if head.method == Method::HEAD { super::remove_body(response) } else { response };
    }
    let asked = if is_alias { None } else { volunteers::take_prefix(&mut head) };
    let host = RequestHost {
        is_https: visitor.is_https(),
        name: visitor.host_name().to_owned(),
        port: visitor.port(),
    };
    let path = match request::check_length(&head.uri).and_then(|()| Ok(decode_path(head.uri.path())?)) {
        Ok(path) => path,
        Err(error) => return error.into_response_for(&head.headers),
    };
    let encoded_path = encode_path(path.segments.iter().map(String::as_str), path.has_trailing_slash);
    let mut request = ContentRequest {
        client: visitor.client,
        target: RequestTarget::in_site(site.version.root, path.segments, path.has_trailing_slash),
        query: QueryParameters { raw: head.uri.query().map(str::to_owned), ..QueryParameters::default() },
        origin: UrlOrigin::of_gateway(&host, &[], UrlStyle::Path),
        method: head.method,
        headers: head.headers,
        format: Format::Default,
        may_fetch: true,
        spans: head.extensions.get().cloned().filter(|_| site.terms.key.is_none()),
    };
    let files = SiteFiles::new(state, site, &request);
    let rules = match files.rules().await {
        Ok(rules) => rules,
        Err(error) => return error_response(error, &request),
    };
    let url = visitor.rule_request(&head.uri, &request.headers);
    let outcome = rules.redirects.find(&url, is_alias);
    let mut changes = rules.headers.changes(&host.name, &encoded_path);
    let mut variation = Variation::default();
    let answer = if let Some(name) = &site.terms.alias_of {
        variation.by_conditions = outcome.varies;
        Err(redirect_from_alias(&outcome, &request, &RequestHost { name: name.clone(), ..host }, &head.uri))
    } else {
        let access = FileAccess { state, site, visitor, uri: &head.uri };
        if let Some(asked) = asked {
            let own = volunteers::respond(asked, &files, &access, &mut request, &outcome, &changes);
            return Box::pin(own).await.unwrap_or_else(|error| error_response(error, &request));
        }
        respond_to_method(&files, &access, &mut request, &outcome, &mut changes, &mut variation).await
    };
    let mut response = answer.unwrap_or_else(|error| {
        let mut response = error_response(error, &request);
        // The site's own policy would stop the script of the login page.
        let is_declined = response.extensions().get::<Declined>().is_some();
        changes.retain(|name, values| !is_declined && applies_to_substitute(name, values));
        apply_changes(&changes, &mut response);
        response
    });
    mark_own_answer(&mut response);
    if variation.by_conditions {
        ["Accept-Language", "Cookie"].iter().for_each(|name| headers::add_vary(response.headers_mut(), name));
    }
    if variation.by_conditions || variation.by_fallback || variation.by_access {
        response.extensions_mut().remove::<SentFile>();
    }
    if request.is_head() { super::remove_body(response) } else { response }
}

/// Counts redirects and missing files as hits, because they are the site's own answers too.
fn mark_own_answer(response: &mut Response<Body>) {
    let is_own_answer =
        response.status().is_redirection() || matches!(response.status().as_u16(), 204 | 404 | 410);
    if is_own_answer && response.extensions().get::<CacheResult>().is_none() {
        // The rules have run, so a header that they have set stays as it is.
        if response.headers().contains_key("cache-status") {
            response.extensions_mut().insert(CacheStatus::Hit.result());
        } else {
            CacheStatus::Hit.apply(response);
        }
    }
}

/// Returns the redirect of a rule that names the alias, or else the one to the same path of the site.
fn redirect_from_alias(
    rules: &RuleOutcome,
    request: &ContentRequest,
    site: &RequestHost,
    uri: &Uri,
) -> HttpError {
    if let Some(action) = &rules.action {
        return select::redirect_for(action, request);
    }
    let target = uri.path_and_query().map(|target| target.as_str()).filter(|target| target.starts_with('/'));
    let is_get = matches!(request.method, Method::GET | Method::HEAD);
    let status = if is_get { StatusCode::MOVED_PERMANENTLY } else { StatusCode::PERMANENT_REDIRECT };
    redirect::from_redirects_file(status, &format!("{}{}", site.to_url(), target.unwrap_or("/")))
}

/// Responds to a request according to its method. `OPTIONS` succeeds, so that `_headers` can allow preflight requests.
async fn respond_to_method(
    files: &SiteFiles<'_>,
    access: &FileAccess<'_>,
    request: &mut ContentRequest,
    rules: &RuleOutcome,
    changes: &mut HeaderChanges,
    variation: &mut Variation,
) -> Result<Response<Body>, HttpError> {
    match request.method {
        Method::GET | Method::HEAD => {}
        Method::OPTIONS => {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::NO_CONTENT;
            response.headers_mut().insert(header::ALLOW, headers::allowed_methods(false));
            apply_changes(changes, &mut response);
            return Ok(response);
        }
        _ => {
            // The other redirects would turn the request into a GET, and lose its body.
            let action = rules.action.as_ref().filter(|action| matches!(action.status.as_u16(), 307 | 308));
            let redirect = action.map(|action| select::redirect_for(action, request));
            return Err(
                redirect.unwrap_or_else(|| HttpError::method_not_allowed(headers::allowed_methods(false)))
            );
        }
    }
    let url = access.visitor.rule_request(access.uri, &request.headers);
    let Selection { file, status, is_substitute } =
        select::select(files, request, &url, rules, access.is_signed(), variation).await?;
    variation.by_access = access.check(&file, &request.headers).await?;
    if is_substitute || status != StatusCode::OK {
        changes.retain(applies_to_substitute);
    }
    if status == StatusCode::OK {
        let offer = dictionaries::find_offer(files, access, &file, changes).await;
        let mut response = respond_with_file(files, request, file, changes).await?;
        if let Some(offer) = offer.filter(|_| !is_substitute) {
            response.headers_mut().insert(pop_server::dictionary::USE_AS_DICTIONARY, offer);
        }
        return Ok(response);
    }
    for name in redirects::PRECONDITION_HEADERS {
        request.headers.remove(name);
    }
    let mut response = respond_with_file(files, request, file, changes).await?;
    *response.status_mut() = status;
    Ok(response)
}

/// Responds with a file, or with a compressed copy that the client accepts.
async fn respond_with_file(
    files: &SiteFiles<'_>,
    request: &mut ContentRequest,
    file: SiteFile,
    changes: &HeaderChanges,
) -> Result<Response<Body>, HttpError> {
    let name = file.path.last().map_or("", String::as_str);
    let is_svgz = name.ends_with(".svgz");
    let is_negotiated = encoding::may_be_compressed(name) && !is_svgz && file.key.is_none();
    let copy = if is_negotiated { encoding::find_copy(files, &file, &request.headers).await } else { None };
    // A 304 cannot remove a header that a browser has stored, so other headers need another tag.
    let mut overrides = FileOverrides { tag_suffix: changes.digest(), ..FileOverrides::default() };
    if file.is_page() {
        overrides.content_type = Some(files.page_type(&file).await?);
    } else if file.key.is_some() {
        let kind = media_type::from_name(name).unwrap_or(media_type::UNKNOWN);
        overrides.content_type = Some(media_type::content_type(kind, Charset::Ascii));
    }
    // The name of the file determines the media type.
    request.target.segments = file.path;
    let (encoding, resolved, reader) = match copy {
        Some((encoding, copy)) => {
            let detected = file::detect_content_type(request, &file.resolved, &file.reader, &overrides, true);
            overrides.content_type = Some(detected.await?);
            (encoding.name(), copy.resolved, copy.reader)
        }
        None => (None, file.resolved, file.reader),
    };
    let mut response = file::respond(request, &resolved, reader.clone(), overrides).await?;
    if let Some(key) = file.key {
        response = decrypt::decrypt(response, key);
    }
    reader.set_head_complete();
    if reader.has_started_retrieval() || files.has_failed() {
        response.extensions_mut().remove::<SentFile>();
    }
    CacheStatus::of_content(reader.has_started_retrieval()).apply(&mut response);
    response.headers_mut().insert(header::CACHE_CONTROL, REVALIDATE);
    if is_svgz {
        response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    apply_changes(changes, &mut response);
    // After the rules, which must not hide how the body is encoded.
    if is_negotiated {
        headers::add_vary(response.headers_mut(), "Accept-Encoding");
    }
    if let Some(name) = encoding.filter(|_| response.status() != StatusCode::NOT_MODIFIED) {
        response.headers_mut().append(header::CONTENT_ENCODING, HeaderValue::from_static(name));
    }
    Ok(response)
}

/// Converts an error or a redirect to a response that no cache reuses after a deploy.
fn error_response(error: HttpError, request: &ContentRequest) -> Response<Body> {
    let error = if error.status.is_redirection() || error.caching == ErrorCaching::PathNotFound {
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

/// Returns whether a header of `_headers` also applies to an error, a redirect, or a page for a missing file. The type and the
/// caching of a path are meant for its file: a missing script must not be cached for a year.
fn applies_to_substitute(name: &str, values: &[String]) -> bool {
    match name {
        "cache-control" => {
            values.iter().any(|value| value.contains("no-store") || value.contains("no-cache"))
        }
        "content-type" | "content-encoding" | "content-disposition" | "expires" => false,
        name => !CDN_CACHE_HEADERS.contains(&name),
    }
}

fn apply_changes(changes: &HeaderChanges, response: &mut Response<Body>) {
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    changes.apply(response.headers_mut());
}
