//! File responses, and responses with the target of a symlink.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::future::ready;
use std::ops::Range;
use std::sync::Arc;

use axum::body::Body;
use futures::TryStreamExt;
use http::{HeaderValue, Response, StatusCode, header};
use pop_dag::hash::sha256;
use pop_dag::{Buf, Cid, unixfs};
use pop_server::{DenialScreen, Encoding, FileSpans, HttpError, ScreenedFile};
use pop_units::{ByteCount, name};

use super::content_range::ContentRange;
use crate::content::media_type::{self, Charset};
use crate::content::resolved_path::{ContentKind, ResolvedPath};
use crate::reader::ContentReader;
use crate::reader::request_blocks::RequestBlocks;
use crate::request::content_request::ContentRequest;
use crate::response::body::{self, ReadAheadBody};
use crate::response::disposition::DispositionType;
use crate::sent_file::SentFile;

/// The maximum size of a file that is read in a single job and can come from the cache.
const SMALL: ByteCount = ByteCount::new(64 << 10);

/// Properties of the response for an index page or a compressed copy, which replace those that would come from the file.
#[derive(Clone, Debug, Default)]
pub(crate) struct FileOverrides {
    /// The file name that determines the media type, instead of the path's last segment.
    pub(crate) name: Option<String>,
    /// The CID for the entity tag, instead of the file's CID.
    pub(crate) tag: Option<Cid>,
    /// A text that is appended to the entity tag.
    pub(crate) tag_suffix: Option<String>,
    /// The `Content-Type`, instead of the detected one.
    pub(crate) content_type: Option<Cow<'static, str>>,
}

/// Responds with a file, or with the target of a symlink.
///
/// # Errors
/// The content is neither a file nor a symlink, its first bytes cannot be retrieved, or a precondition or the range
/// fails.
pub(crate) async fn respond(
    request: &ContentRequest,
    resolved: &ResolvedPath,
    reader: ContentReader,
    overrides: FileOverrides,
) -> Result<Response<Body>, HttpError> {
    let suffix = overrides.tag_suffix.as_ref().map(|suffix| format!(".{suffix}")).unwrap_or_default();
    let tag = format!("\"{}{suffix}\"", overrides.tag.as_ref().unwrap_or(&resolved.cid));
    let size = match resolved.kind {
        ContentKind::File(size) => Some(size.get()),
        ContentKind::Symlink => None,
        ContentKind::Malformed => return Err(resolved.malformed_error()),
        ContentKind::Directory | ContentKind::Value | ContentKind::Other => {
            let what = format!("{} is not a file", resolved.cid);
            return Err(HttpError::new(StatusCode::NOT_ACCEPTABLE, what)
                .with_hint("Its block is available with format=raw."));
        }
    };
    if let Some(response) = super::check_preconditions(request, &tag)? {
        return Ok(response);
    }
    let Some(size) = size else { return respond_with_symlink(request, resolved, &reader, &tag).await };
    let range = ContentRange::select(request, &tag, size)?;
    let content_type = detect_content_type(
        request,
        resolved,
        &reader,
        &overrides,
        range.range.start == 0 && !request.is_head(),
    )
    .await?;
    let needs_screen = reader.needs_screen(&resolved.cid);
    // The type of a file whose beginning is missing is only a guess.
    let sent =
        (!needs_screen && known_content_type(request, resolved, &reader, &overrides).is_ok()).then(|| {
            SentFile {
                key: None,
                cid: resolved.cid,
                size: ByteCount::new(size),
                path: resolved.roots.clone(),
                retrieval: Some(Box::new(reader.request().clone())),
            }
        });
    let content = if request.is_head() {
        Body::empty()
    } else if needs_screen {
        Box::pin(screened_body(resolved.cid, reader, &range.range, size)).await?
    } else {
        file_body(resolved.cid, reader, &range.range, size, request.spans.as_ref()).await?
    };
    let mut response = range.new_response(content);
    let headers = response.headers_mut();
    let value = HeaderValue::from_bytes(content_type.as_bytes()).expect("media types are ASCII");
    headers.insert(header::CONTENT_TYPE, value);
    add_common_headers(request, resolved, &tag, &mut response);
    if let Some(sent) = sent {
        response.extensions_mut().insert(sent);
    }
    Ok(response)
}

/// Returns the `Content-Type` of a file, derived from the file name in the query, the one in the path, or the content.
///
/// The encoding of text is always detected from the content. Missing content is retrieved only if `may_wait` is set.
///
/// # Errors
/// The content is needed and cannot be retrieved.
pub(crate) async fn detect_content_type(
    request: &ContentRequest,
    resolved: &ResolvedPath,
    reader: &ContentReader,
    overrides: &FileOverrides,
    may_wait: bool,
) -> Result<Cow<'static, str>, HttpError> {
    let named = match known_content_type(request, resolved, reader, overrides) {
        Ok(content_type) => return Ok(content_type),
        Err(named) => named,
    };
    let cid = resolved.cid;
    let detect = move |blocks: &RequestBlocks<'_>| {
        let (head, is_all) = body::read_head(blocks, &cid, media_type::HEAD)?;
        Ok(media_type::from_content(&head, is_all))
    };
    let detected = if may_wait {
        reader.read_cached(detect).await
    } else {
        reader.stored_only().read_cached(detect).await
    };
    match detected {
        Ok(detected) => {
            reader.state().cache.insert_detected_type(&cid, detected);
            Ok(detected.content_type(named))
        }
        // The beginning of the file is not stored. Nearly all text is UTF-8 and starts with ASCII characters.
        Err(error) if !may_wait && error.status == StatusCode::NOT_FOUND => {
            Ok(named
                .map_or(media_type::UNKNOWN.into(), |kind| media_type::content_type(kind, Charset::Ascii)))
        }
        Err(error) => Err(error),
    }
}

/// Returns the `Content-Type` of a file if that needs no read, and otherwise the media type for its name, if any.
fn known_content_type(
    request: &ContentRequest,
    resolved: &ResolvedPath,
    reader: &ContentReader,
    overrides: &FileOverrides,
) -> Result<Cow<'static, str>, Option<&'static str>> {
    if let Some(content_type) = &overrides.content_type {
        return Ok(content_type.clone());
    }
    let last = request.target.segments.last();
    let names = [request.query.filename.as_ref(), overrides.name.as_ref(), last];
    let named = names.into_iter().flatten().find_map(|name| media_type::from_name(name));
    if let Some(kind) = named
        && !media_type::needs_charset(kind)
    {
        return Ok(kind.into());
    }
    reader
        .state()
        .cache
        .detected_type(&resolved.cid)
        .map(|detected| detected.content_type(named))
        .ok_or(named)
}

/// Returns the response body for a range of a file, once its first bytes are verified. With `spans`, the body must reach
/// their connection unchanged.
pub(crate) async fn file_body(
    cid: Cid,
    reader: ContentReader,
    range: &Range<u64>,
    size: u64,
    spans: Option<&Arc<FileSpans>>,
) -> Result<Body, HttpError> {
    if range.is_empty() {
        return Ok(Body::empty());
    }
    if size > SMALL.get() {
        if let Some(span) = spans.and_then(|spans| body::span_of_leaf(&reader, &cid, range.clone(), spans)) {
            return Ok(Body::from(span));
        }
        return Ok(Body::new(
            ReadAheadBody::for_file(reader, cid, range.clone()).await?.with_spans(cid, spans),
        ));
    }
    let range = range.clone();
    let mut pieces = reader.read_cached(move |blocks| body::read_range(blocks, &cid, range.clone())).await?;
    match pieces.len() {
        1 => Ok(Body::from(pieces.remove(0))),
        _ => Ok(Body::from(Buf::from(pieces.concat()))),
    }
}

/// Like [`file_body`], but only with bytes that have passed the deny list.
async fn screened_body(
    cid: Cid,
    reader: ContentReader,
    range: &Range<u64>,
    size: u64,
) -> Result<Body, HttpError> {
    let url = sha256(&cid.to_bytes());
    let chunk = DenialScreen::CHUNK;
    let chunks = range.start - range.start % chunk..range.end.next_multiple_of(chunk).min(size);
    let file = ScreenedFile {
        url,
        path: url,
        validator: None,
        size: Some(size),
        part: (chunks != (0..size)).then(|| chunks.clone()),
        wanted: Some(range.clone()),
        encoding: Encoding::Identity,
        // The store may just have refused the file.
        drops_on_error: true,
    };
    let body = file_body(cid, reader.clone(), &chunks, size, None).await?;
    let body = reader.state().screen.screen(file, body, VecDeque::new()).await;
    let body = body.map_err(|denied| HttpError::new(StatusCode::GONE, denied.to_string()))?;
    Ok(Body::from_stream(body.into_data_stream().try_filter(|data| ready(!data.is_empty()))))
}

/// Responds with the target of a symlink, which is not followed.
async fn respond_with_symlink(
    request: &ContentRequest,
    resolved: &ResolvedPath,
    reader: &ContentReader,
    tag: &str,
) -> Result<Response<Body>, HttpError> {
    let cid = resolved.cid;
    let target = reader
        .read_cached(move |blocks| unixfs::symlink_target(&cid, blocks).map_err(body::read_error))
        .await?;
    let target = name::to_bytes(&target).into_owned();
    let length = HeaderValue::from(target.len());
    let mut response = Response::new(if request.is_head() { Body::empty() } else { Body::from(target) });
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("inode/symlink"));
    headers.insert(header::CONTENT_LENGTH, length);
    add_common_headers(request, resolved, tag, &mut response);
    Ok(response)
}

/// Adds the headers that the responses for files and symlinks have in common.
fn add_common_headers(
    request: &ContentRequest,
    resolved: &ResolvedPath,
    tag: &str,
    response: &mut Response<Body>,
) {
    let headers = response.headers_mut();
    headers.insert(header::ETAG, super::etag_value(tag));
    let query = &request.query;
    let disposition = if query.download { DispositionType::Attachment } else { DispositionType::Inline };
    if query.download || query.filename.is_some() {
        let name = query.filename.as_ref().or(request.target.segments.last());
        let name = name.cloned().unwrap_or_else(|| resolved.cid.to_string());
        headers.insert(header::CONTENT_DISPOSITION, disposition.header_value(&name));
    }
}

#[cfg(test)]
mod tests;
