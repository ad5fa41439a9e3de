//! Compresses a response of the origin before it is stored.

use std::time::Duration;

use http::StatusCode;
use pop_units::ByteCount;
use tokio::time::{Instant, timeout_at};

use crate::cache::Cache;
use crate::failure::Failure;
use crate::request::ZoneRequest;
use crate::rules::compression::{self, SIZES};
use crate::rules::range::ContentRange;
use crate::upstream::Reply;

/// How long a client waits for the end of a body that is to be compressed. After that, it gets the plain one.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// The memory in MiB that an encoder needs besides the body.
const ENCODER_MIB: u64 = 4;

/// Replaces the body of a reply that will be stored, if that is text and the client accepts a compression.
pub(crate) async fn compress(cache: &Cache, request: &ZoneRequest, reply: &mut Reply) -> Result<(), Failure> {
    let size = ContentRange::parse(&reply.headers).map(|part| part.size).or(reply.body.expected);
    if !reply.status.is_success() || !compression::is_compressible(&reply.headers, size) {
        return Ok(());
    }
    compression::add_vary(&mut reply.headers);
    let encoding = compression::encoding_for(&request.headers).filter(|_| reply.status == StatusCode::OK);
    let Some(encoding) = encoding else { return Ok(()) };
    let deadline = Instant::now() + MAX_WAIT;
    let memory = (size.unwrap_or(*SIZES.end()) >> 20) + ENCODER_MIB;
    let permit = cache.compression_mib.acquire_many(memory.try_into().unwrap_or(u32::MAX));
    let permit = timeout_at(deadline, permit).await;
    let plain = if permit.is_ok() { reply.body.read_whole(*SIZES.end(), deadline).await? } else { None };
    match plain {
        Some(plain) if SIZES.contains(&ByteCount::of(&plain).get()) => {
            let packed = cache.pool.run(move || encoding.compress(&plain, false)).await?;
            compression::mark_done(&mut reply.headers, encoding, packed.len());
            reply.body.replace(packed.into());
        }
        Some(plain) => reply.body.unread(plain),
        None if Instant::now() >= deadline => compression::mark_postponed(&mut reply.headers),
        None => {}
    }
    Ok(())
}
