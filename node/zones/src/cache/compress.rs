//! The bodies that are read whole before a client gets them: for their compression, or for a comparison.

use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use pop_units::ByteCount;
use tokio::time::{Instant, timeout_at};

use crate::cache::Cache;
use crate::failure::Failure;
use crate::request::ZoneRequest;
use crate::rules::compression;
use crate::rules::compression::SIZES;
use crate::rules::range::ContentRange;
use crate::upstream::download::Download;
use crate::upstream::reply::Reply;

/// How long a client waits for the end of a body that is to be compressed. After that, it gets the plain one.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// The same for a body of unknown length, before its first byte. It may be a page that the origin streams while it renders it.
const STREAM_WAIT: Duration = Duration::from_millis(300);
/// The number of bytes of such a body that earn it another millisecond. A file arrives faster than that.
const BYTES_PER_MILLISECOND: u64 = 256;
/// How long a client waits for the end of a large body that is compared.
const COMPARISON_WAIT: Duration = Duration::from_secs(1);
/// The memory in MiB that an encoder needs besides the body.
const ENCODER_MIB: u64 = 4;

/// Replaces the body of a reply that will be stored, if that is text and the client accepts a compression.
pub(crate) async fn compress(cache: &Cache, request: &ZoneRequest, reply: &mut Reply) -> Result<(), Failure> {
    let size = ContentRange::parse(&reply.headers).map(|part| part.size).or(reply.body.size());
    if !reply.status.is_success() || !compression::is_compressible(&reply.headers, size) {
        return Ok(());
    }
    compression::add_vary(&mut reply.headers);
    let encoding = compression::encoding_for(&request.headers).filter(|_| reply.status == StatusCode::OK);
    let Some(encoding) = encoding else { return Ok(()) };
    let deadline = Instant::now() + MAX_WAIT;
    let memory = (size.unwrap_or(*SIZES.end()) >> 20) + ENCODER_MIB;
    let permit = timeout_at(deadline, cache.compression.reserve(memory)).await.ok().flatten();
    let plain = if permit.is_some() { read_in_time(&mut reply.body, deadline).await? } else { None };
    match plain {
        Some(plain) if SIZES.contains(&ByteCount::of(&plain).get()) => {
            let packed = cache.pool.run(move || encoding.compress(&plain, false)).await?;
            compression::mark_done(&mut reply.headers, encoding, packed.len());
            reply.body.replace(packed.into());
        }
        Some(plain) => reply.body.unread(plain),
        None if reply.body.unread_size() <= *SIZES.end() => compression::mark_postponed(&mut reply.headers),
        None => {}
    }
    Ok(())
}

/// Returns a body for a comparison, if it arrives in time and there is memory for it. Otherwise it stays unread.
pub(crate) async fn read_for_comparison(
    cache: &Cache,
    body: &mut Download,
) -> Result<Option<Bytes>, Failure> {
    let size = body.size().unwrap_or(*SIZES.end());
    if size > *SIZES.end() {
        return Ok(None);
    }
    let deadline = Instant::now() + COMPARISON_WAIT;
    match timeout_at(Instant::now() + STREAM_WAIT, cache.compression.reserve((size >> 20) + 1)).await {
        Ok(Some(_permit)) => read_in_time(body, deadline).await,
        Ok(None) | Err(_) => Ok(None),
    }
}

/// Returns a whole body, unless it is too large or too slow. It then stays unread.
async fn read_in_time(body: &mut Download, deadline: Instant) -> Result<Option<Bytes>, Failure> {
    if body.expected.is_some() {
        return body.read_whole(*SIZES.end(), deadline).await;
    }
    let start = Instant::now();
    loop {
        let earned = Duration::from_millis(body.unread_size() / BYTES_PER_MILLISECOND);
        let until = deadline.min(start + STREAM_WAIT + earned);
        if Instant::now() >= until || body.unread_size() > *SIZES.end() {
            return Ok(None);
        }
        if let Some(whole) = body.read_whole(*SIZES.end(), until).await? {
            return Ok(Some(whole));
        }
    }
}
