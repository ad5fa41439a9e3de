//! The bodies that are read whole before a client gets them: for their compression, or for their difference.

use std::time::Duration;

use bytes::Bytes;
use http::{StatusCode, header};
use pop_server::dictionary;
use pop_units::ByteCount;
use tokio::time::{Instant, timeout_at};

use crate::cache::Cache;
use crate::failure::Failure;
use crate::request::ZoneRequest;
use crate::rules::compression;
use crate::rules::compression::SIZES;
use crate::rules::range::ContentRange;
use crate::upstream::download::{BodyEnd, Download};
use crate::upstream::reply::Reply;

/// How long a client waits for the end of a body that is to be compressed. After that, it gets the plain one.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// The same for a body of unknown length, before its first byte. It may be a page that the origin streams while it renders it.
const STREAM_WAIT: Duration = Duration::from_millis(300);
/// The number of bytes of such a body that earn it another millisecond. A file arrives faster than that.
const BYTES_PER_MILLISECOND: u64 = 256;
/// The memory in MiB that an encoder needs besides the body.
const ENCODER_MIB: u64 = 4;

/// Replaces the body of a reply that will be stored, if that is text and the client accepts a compression.
pub(crate) async fn compress(cache: &Cache, request: &ZoneRequest, reply: &mut Reply) -> Result<(), Failure> {
    // A comparison with the response to a user has read a small body already.
    let rest = reply.body.expected.map(|expected| expected + reply.body.unread_size());
    let size = ContentRange::parse(&reply.headers).map(|part| part.size).or(rest);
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
            let pack = move || (encoding.compress(&plain, false), dictionary::first_leaf(&plain));
            let (packed, block) = cache.pool.run(pack).await?;
            compression::mark_done(&mut reply.headers, encoding, packed.len(), &block);
            reply.body.replace(packed.into());
        }
        Some(plain) => reply.body.unread(plain),
        None if reply.body.unread_size() <= *SIZES.end() => compression::mark_postponed(&mut reply.headers),
        None => {}
    }
    Ok(())
}

/// States the length of a script that is passed to a user, if it arrives in time. Only then can it be a dictionary or a difference.
pub(crate) async fn measure_script(
    cache: &Cache,
    request: &ZoneRequest,
    reply: &mut Reply,
) -> Result<(), Failure> {
    let is_wanted = request.zone.behaviour.compresses
        && reply.status == StatusCode::OK
        && reply.body.expected.is_none()
        && reply.body.end == BodyEnd::Strict
        && dictionary::pattern(&request.target.clone().into()).is_some();
    if !is_wanted {
        return Ok(());
    }
    let deadline = Instant::now() + MAX_WAIT;
    let permit = timeout_at(Instant::now() + STREAM_WAIT, cache.compression.reserve(SIZES.end() >> 20)).await;
    if let Ok(Some(_permit)) = permit
        && let Some(whole) = read_in_time(&mut reply.body, deadline).await?
    {
        reply.headers.insert(header::CONTENT_LENGTH, whole.len().into());
        reply.body.replace(whole);
    }
    Ok(())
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
