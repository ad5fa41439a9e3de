//! Hubs of models and data sets, as `huggingface_hub` reads them.
//!
//! The URL of a file is a pointer. Its content has the same path at a commit, with a query that the origin does not get.

use http::{HeaderMap, HeaderName, StatusCode, header};
use serde_json::{Map, Value};

use super::{Class, ContentDigest, Kind, Resource, SIZE, TARGET, is_hex, text};

/// The size above which the client refuses plain HTTP. Any sign of Xet makes it leave the mirror, so only these files keep it.
const MAX_PLAIN: u64 = 50_000_000_000;
const XET_HASH: HeaderName = HeaderName::from_static("x-xet-hash");
/// The start of the query of content. The SHA-256 follows if the hub knows it.
const CONTENT: &str = "content=";
/// The fields of an index with the checksum of a file.
const CHECKSUMS: [&str; 4] = ["oid", "xetHash", "sha256", "blobId"];

#[derive(Debug)]
pub(super) struct HuggingFace;

impl Kind for HuggingFace {
    fn classify(&self, path: &str, query: &str) -> Option<Resource> {
        let segments: Vec<_> = path.split('/').collect();
        let rest = match segments.as_slice() {
            ["api", "models" | "datasets" | "spaces", _, rest @ ..] => rest,
            ["api", ..] => return None,
            _ => {
                let is_fixed = is_commit(segments[revision_index(&segments)?]);
                return Some(match query.strip_prefix(CONTENT).filter(|_| is_fixed) {
                    Some(digits) => Resource::file(ContentDigest::parse("file", digits)),
                    None => Resource { class: Class::Pointer, is_fixed },
                });
            }
        };
        // The names of old repositories have no owner.
        [rest.get(1..).unwrap_or_default(), rest].into_iter().find_map(|action| match action {
            ["tree", revision, ..] => Some(Resource { class: Class::Index, is_fixed: is_commit(revision) }),
            [] | ["refs"] | ["revision" | "commits", _] => Some(Resource::moving(Class::Index)),
            ["xet-read-token", _] | ["auth-check"] => Some(Resource::moving(Class::Relayed)),
            _ => None,
        })
    }

    fn pointer(&self, path: &str, origin: &HeaderMap, _: Option<&str>) -> Option<Vec<(HeaderName, String)>> {
        let mut segments: Vec<_> = path.split('/').collect();
        let index = revision_index(&segments)?;
        segments[index] = text(origin, "x-repo-commit")?;
        let tag = text(origin, "x-linked-etag").or(text(origin, header::ETAG))?;
        let tag = tag.trim_start_matches("W/").trim_matches('"');
        let size = text(origin, "x-linked-size").or(text(origin, header::CONTENT_LENGTH));
        let digits = if origin.contains_key("x-linked-etag") && is_hex(tag, 64) { tag } else { "" };
        let mut headers = vec![
            (header::ETAG, format!("\"{tag}\"")),
            (TARGET, format!("{}?{CONTENT}{digits}", segments.join("/"))),
        ];
        headers.extend(size.map(|size| (SIZE, size.to_owned())));
        let needs_xet = size.and_then(|size| size.parse().ok()) > Some(MAX_PLAIN);
        headers.extend(text(origin, XET_HASH).filter(|_| needs_xet).map(|hash| (XET_HASH, hash.to_owned())));
        Some(headers)
    }

    fn revision_of(&self, path: &str) -> Option<String> {
        let segments: Vec<_> = path.split('/').collect();
        let index = revision_index(&segments).filter(|index| !is_commit(segments[*index]))?;
        let kind = if matches!(segments[0], "datasets" | "spaces") { "" } else { "models/" };
        Some(format!("api/{kind}{}/revision/{}", segments[..index - 1].join("/"), segments[index]))
    }

    fn at_revision(&self, path: &str, index: &[u8]) -> Option<String> {
        let revision: Value = serde_json::from_slice(index).ok()?;
        let mut segments: Vec<_> = path.split('/').collect();
        let index = revision_index(&segments)?;
        segments[index] = revision["sha"].as_str().filter(|commit| is_commit(commit))?;
        Some(segments.join("/"))
    }

    fn allows_html(&self, _: &Class, response: &HeaderMap) -> bool {
        response.contains_key("x-repo-commit")
    }

    fn edit(&self, _: &str, index: &str, _: &dyn Fn(&str) -> Option<String>) -> Option<String> {
        let mut files: Vec<Map<String, Value>> = serde_json::from_str(index).ok()?;
        for file in
            files.iter_mut().filter(|file| file.get("size").and_then(Value::as_u64) <= Some(MAX_PLAIN))
        {
            file.remove("xetHash");
        }
        serde_json::to_string(&files).ok()
    }

    fn can_redact(&self) -> bool {
        true
    }

    /// The hub lists a gated repository for all clients, but replaces its checksums by stars.
    fn is_redacted(&self, index: &[u8]) -> bool {
        String::from_utf8_lossy(index).contains("\"*")
            && serde_json::from_slice::<Value>(index).is_ok_and(|index| has_hidden_checksum(&index))
    }

    fn has_verifying_clients(&self) -> bool {
        false
    }

    fn needs_login(&self, status: StatusCode, response: &HeaderMap) -> bool {
        let is_missing = matches!(text(response, "x-error-code"), Some("EntryNotFound" | "RevisionNotFound"));
        // Users with a token have higher rate limits.
        matches!(status.as_u16(), 401 | 403 | 404 | 429) && !is_missing
    }
}

/// Returns the index of the revision in `[TYPE/][OWNER/]NAME/resolve/REVISION/FILE`.
fn revision_index(segments: &[&str]) -> Option<usize> {
    let start = usize::from(matches!(segments.first(), Some(&("datasets" | "spaces"))));
    let has_file =
        |at: &usize| matches!(segments.get(at - 1..), Some(["resolve", _, .., file]) if !file.is_empty());
    [start + 3, start + 2].into_iter().find(has_file)
}

/// Returns whether stars replace a checksum anywhere in an index. The parser limits the depth.
fn has_hidden_checksum(index: &Value) -> bool {
    let is_hidden = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte == b'*');
    match index {
        Value::Array(items) => items.iter().any(has_hidden_checksum),
        Value::Object(fields) => {
            CHECKSUMS.iter().filter_map(|name| fields.get(*name)?.as_str()).any(is_hidden)
                || fields.values().any(has_hidden_checksum)
        }
        _ => false,
    }
}

fn is_commit(revision: &str) -> bool {
    is_hex(revision, 40)
}
