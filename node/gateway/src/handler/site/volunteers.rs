//! What a browser needs to fetch a site's large files from volunteers: the script, the list of a file's blocks, and the
//! file that a player has begun.

use std::io::Read as _;
use std::sync::LazyLock;
use std::time::SystemTime;

use axum::body::Body;
use flate2::Compression;
use flate2::read::GzEncoder;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use pop_dag::hash::sha256;
use pop_dag::unixfs::{RawLeaf, raw_leaves};
use pop_server::{CDN_CACHE_HEADERS, HttpError, Target, headers};
use pop_web_rules::{HeaderChanges, RuleOutcome, RulePath, RuleRequest, encode_path};
use serde_json::{Value, json};

use super::files::{SiteFile, SiteFiles};
use super::select::{self, Selection, Variation};
use super::{FileAccess, respond_with_file};
use crate::content::resolved_path::ContentKind;
use crate::request::content_request::ContentRequest;
use crate::response::{body, redirects};
use crate::router::{MIN_VOLUNTEER_FILE, SiteVolunteers};
use crate::sent_file::SentFile;

/// The path of the script, which is also the service worker.
const SCRIPT_PATH: &str = "/.pop/volunteers.js";
/// What comes before the path of a file in the path of its list.
const LIST_PREFIX: &str = "/.pop/blocks";
/// What comes before the token and the path of a file in the URL that outlasts a deploy.
const FILE_PREFIX: &str = "/.pop/files/";
/// The request header with the offset of the first byte that a list covers.
const OFFSET: &str = "pop-offset";
/// The maximum number of blocks in one list.
const MAX_BLOCKS: usize = 1024;
/// The smallest block for which a request of its own pays. The last block of a file can be smaller.
const MIN_BLOCK: u64 = 256 << 10;

/// The parts share one block, so they add no name to a page.
const SOURCE: &str = concat!(
    "\"use strict\";\n{\n",
    include_str!("volunteers/blocks.js"),
    include_str!("volunteers/page.js"),
    include_str!("volunteers/worker.js"),
    "}\n",
);

/// The script without its lines of comments.
static SCRIPT: LazyLock<String> = LazyLock::new(|| {
    let is_code = |line: &&str| !["//", "/**", "*"].iter().any(|start| line.trim_start().starts_with(start));
    SOURCE.split_inclusive('\n').filter(is_code).collect()
});

static GZIP_SCRIPT: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut packed = Vec::new();
    let mut encoder = GzEncoder::new(SCRIPT.as_bytes(), Compression::best());
    encoder.read_to_end(&mut packed).expect("memory is always read");
    packed
});

/// Responds with the script, if the request is for it.
pub(super) fn script_response(head: &Parts) -> Option<Response<Body>> {
    if head.uri.path() != SCRIPT_PATH || !matches!(head.method, Method::GET | Method::HEAD) {
        return None;
    }
    let is_gzip = headers::has_directive(&head.headers, &header::ACCEPT_ENCODING, "gzip");
    let mut response = Response::new(Body::from(if is_gzip { &GZIP_SCRIPT[..] } else { SCRIPT.as_bytes() }));
    let fields = [
        ("content-type", "text/javascript; charset=utf-8"),
        ("cache-control", "max-age=3600"),
        ("service-worker-allowed", "/"),
        ("vary", "Accept-Encoding"),
    ];
    for (name, value) in fields.into_iter().chain(is_gzip.then_some(("content-encoding", "gzip"))) {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    Some(response)
}

/// What the script asks about a URL of the site.
pub(super) enum Asked {
    /// The list of its blocks.
    List,
    /// The file with this token, also if a deploy has replaced or deleted it.
    File(String),
}

/// Returns what a request of the script asks for, and leaves only the URL of the site in `head`.
pub(super) fn take_prefix(head: &mut Parts) -> Option<Asked> {
    let target = head.uri.path_and_query()?.as_str();
    let (asked, url) = match (target.strip_prefix(LIST_PREFIX), &head.method) {
        (Some(url), &Method::GET | &Method::POST) if url.starts_with('/') => (Asked::List, url),
        (None, &Method::GET) => {
            let rest = target.strip_prefix(FILE_PREFIX)?;
            let (token, url) = rest.split_at(rest.find('/')?);
            (Asked::File(token.to_owned()), url)
        }
        _ => return None,
    };
    head.uri = url.parse().ok()?;
    Some(asked)
}

/// Responds to a request of the script. A list is empty if the browser should ask for the URL itself.
///
/// # Errors
/// The site has no invitation or is not public (404), or a block cannot be read.
pub(super) async fn respond(
    asked: Asked,
    files: &SiteFiles<'_>,
    access: &FileAccess<'_>,
    request: &mut ContentRequest,
    rules: &RuleOutcome,
    changes: &HeaderChanges,
) -> Result<Response<Body>, HttpError> {
    let router = &access.state.router;
    let host = access.visitor.host_name();
    let Some(volunteers) = router.volunteers(host, &files.version.root) else {
        return Ok(json_response(StatusCode::NOT_FOUND, &json!({ "volunteers": [] })));
    };
    // A zone can have a path of the site's host.
    let is_own =
        router.route(host, access.uri.path()).is_some_and(|route| matches!(route.target, Target::Site(_)));
    if let Asked::File(token) = asked {
        let file =
            if is_own { find_begun_file(&token, &volunteers, files, access, request).await } else { None };
        let Some(file) = file else { return Ok(json_response(StatusCode::NOT_FOUND, &json!({}))) };
        return respond_with_begun_file(files, access, request, file, changes).await;
    }
    let has_objected = request.headers.get("sec-gpc").is_some_and(|value| value == "1");
    let list = if is_own && !has_objected && !volunteers.urls.is_empty() {
        list_blocks(files, access, request, rules, changes, volunteers).await?
    } else {
        None
    };
    Ok(json_response(StatusCode::OK, &list.unwrap_or_else(|| json!({ "volunteers": [] }))))
}

/// Returns what only those have who got the list of a file during this invitation.
fn token_of(volunteers: &SiteVolunteers, file: &SiteFile) -> String {
    let named = sha256(&[&file.resolved.cid.to_bytes(), file.path.join("/").as_bytes()].concat());
    hex::encode(sha256(&[volunteers.key, named].concat()))
}

/// Finds the file with a token in the current version or in an earlier one. The worker cuts one response into many, and a deploy
/// ends no running response.
async fn find_begun_file(
    token: &str,
    volunteers: &SiteVolunteers,
    files: &SiteFiles<'_>,
    access: &FileAccess<'_>,
    request: &ContentRequest,
) -> Option<SiteFile> {
    let url = RuleRequest { query: "", ..access.visitor.rule_request(access.uri, &request.headers) };
    let earlier = files.version.earlier.iter().filter(|one| SystemTime::now() < one.until);
    let roots: Vec<_> = [files.version.root].into_iter().chain(earlier.map(|one| one.root)).collect();
    for root in roots {
        if let Ok(Some(file)) = files.find(root, request.target.segments.clone()).await
            && sha256(token_of(volunteers, &file).as_bytes()) == sha256(token.as_bytes())
        {
            return (!files.is_withheld(root, &url).await).then_some(file);
        }
    }
    None
}

/// Responds with such a file. No cache may store it, because its owner can withdraw it.
async fn respond_with_begun_file(
    files: &SiteFiles<'_>,
    access: &FileAccess<'_>,
    request: &mut ContentRequest,
    file: SiteFile,
    changes: &HeaderChanges,
) -> Result<Response<Body>, HttpError> {
    access.check(&file, &request.headers).await?;
    let mut response = respond_with_file(files, request, file, changes).await?;
    response.extensions_mut().remove::<SentFile>();
    for name in CDN_CACHE_HEADERS {
        response.headers_mut().remove(name);
    }
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Returns the list, if the URL leads to a large file of the current version that is sent as it is stored.
async fn list_blocks(
    files: &SiteFiles<'_>,
    access: &FileAccess<'_>,
    request: &mut ContentRequest,
    rules: &RuleOutcome,
    changes: &HeaderChanges,
    volunteers: SiteVolunteers,
) -> Result<Option<Value>, HttpError> {
    let offset = text(&request.headers, OFFSET).and_then(|offset| offset.parse().ok()).unwrap_or(0);
    let url = access.visitor.rule_request(access.uri, &request.headers);
    let selected = select::select(files, request, &url, rules, false, &mut Variation::default()).await;
    let Ok(Selection { file, status: StatusCode::OK, is_substitute: false }) = selected else {
        return Ok(None);
    };
    let ContentKind::File(size) = file.resolved.kind else { return Ok(None) };
    let is_plain = file.root == files.version.root && file.key.is_none();
    if size < MIN_VOLUNTEER_FILE
        || !is_plain
        || has_rate(access, &file)
        || access.check(&file, &request.headers).await.is_err()
    {
        return Ok(None);
    }
    let cid = file.resolved.cid;
    let leaves = file
        .reader
        .read(move |blocks| raw_leaves(&cid, offset, MAX_BLOCKS, blocks).map_err(body::read_error));
    let is_large = |leaf: &RawLeaf| leaf.size >= MIN_BLOCK || leaf.start + leaf.size == size.get();
    let Some(leaves) = leaves.await?.filter(|leaves| leaves.iter().all(is_large)) else { return Ok(None) };
    let path = encode_path(file.path.iter().map(String::as_str), false);
    if files.is_withheld(file.root, &RuleRequest { path: RulePath::new(&path), query: "", ..url }).await {
        return Ok(None);
    }
    let lasting = format!("{FILE_PREFIX}{}{path}", token_of(&volunteers, &file));
    request.method = Method::HEAD;
    for name in redirects::PRECONDITION_HEADERS.into_iter().chain([header::ACCEPT_ENCODING]) {
        request.headers.remove(name);
    }
    let sent = respond_with_file(files, request, file, changes).await?.into_parts().0.headers;
    let is_renamed = text(&sent, "content-disposition").is_some_and(|value| value.contains('='));
    let Some(first) = leaves.first().filter(|_| !is_renamed && !sent.contains_key(header::CONTENT_ENCODING))
    else {
        return Ok(None);
    };
    let to_pair = |leaf: &RawLeaf| (hex::encode(leaf.cid.hash().digest()), leaf.size);
    Ok(Some(json!({
        "volunteers": volunteers.urls,
        "root": files.version.root.to_string(),
        "cid": cid.to_string(),
        "file": lasting,
        "size": size.get(),
        "type": text(&sent, "content-type"),
        "etag": text(&sent, "etag"),
        "start": first.start,
        "blocks": leaves.iter().map(to_pair).collect::<Vec<_>>(),
    })))
}

/// Returns whether a rate counts the requests for a file, of which the script would make many.
fn has_rate(access: &FileAccess<'_>, file: &SiteFile) -> bool {
    let Some(guard) = &access.site.terms.access else { return false };
    let paths = [file.path.join("/"), access.uri.path().trim_start_matches('/').to_owned()];
    let mut rates = guard.rules.all().iter().enumerate().filter(|(_, rule)| rule.rate.is_some());
    rates.any(|(index, _)| paths.iter().any(|path| guard.covers_file(index, path)))
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

fn json_response(status: StatusCode, list: &Value) -> Response<Body> {
    let mut response = Response::new(Body::from(list.to_string()));
    *response.status_mut() = status;
    let fields = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
    response.headers_mut().extend(fields.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_script_has_at_most_8_kb_with_gzip() {
        assert!(super::GZIP_SCRIPT.len() <= 8000, "{}", super::GZIP_SCRIPT.len());
    }
}
