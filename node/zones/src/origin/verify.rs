//! A body that ends only if it matches its digest. It continues after a cut connection, because a part cannot be verified.

use std::time::Duration;

use aws_lc_rs::digest::Context;
use bytes::Bytes;
use futures::stream;
use http::header;
use http_body_util::BodyExt;
use pop_gateway::hosts::Body;
use pop_rpc::OriginCause;
use pop_units::ByteCount;

use super::follow::MirrorRequest;
use super::report;
use crate::failure::Failure;
use crate::mirror::ContentDigest;
use crate::rules::range::{ContentRange, WantedRange};

/// The number of digests that are remembered after a mismatch.
pub(super) const MAX_MISMATCHES: usize = 1024;
/// The number of requests for the rest of a body that bring no byte.
const MAX_ATTEMPTS: u32 = 3;
/// The pause before the first of them. Later ones are longer.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The digests whose content has arrived with wrong bytes.
pub(super) type Mismatches = quick_cache::sync::Cache<Vec<u8>, ()>;

struct Verifier {
    request: MirrorRequest,
    body: Body,
    digest: ContentDigest,
    /// `None` after the end.
    hasher: Option<Context>,
    received: u64,
    /// The last bytes that have arrived.
    held: Bytes,
}

/// Returns a body that holds back its last bytes until all match the digest, and fails otherwise.
pub(super) fn verified(request: MirrorRequest, body: Body, digest: ContentDigest) -> Body {
    let hasher = Some(Context::new(digest.algorithm));
    let verifier = Verifier { request, body, digest, hasher, received: 0, held: Bytes::new() };
    Body::from_stream(stream::try_unfold(Box::new(verifier), |mut verifier| async move {
        Ok::<_, Failure>(verifier.next().await?.map(|data| (data, verifier)))
    }))
}

impl Verifier {
    async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        let Some(mut hasher) = self.hasher.take() else { return Ok(None) };
        while let Some(data) = self.receive().await? {
            hasher.update(&data);
            self.received += ByteCount::of(&data).get();
            let earlier = std::mem::replace(&mut self.held, data);
            if !earlier.is_empty() {
                self.hasher = Some(hasher);
                return Ok(Some(earlier));
            }
        }
        if hasher.finish().as_ref() != self.digest.bytes {
            self.request.origins.mismatches.insert(self.digest.bytes.clone(), ());
            report(
                &self.request.zone,
                OriginCause::MirrorOrigin,
                format!("the origin sent wrong bytes for {}", self.digest.text),
            );
            return Err(Failure::WrongDigest);
        }
        Ok(Some(std::mem::take(&mut self.held)))
    }

    /// Returns at least one byte, or `None` at the end. The reader of the body has the deadline.
    async fn receive(&mut self) -> Result<Option<Bytes>, Failure> {
        let mut attempts = 1..=MAX_ATTEMPTS;
        loop {
            match self
                .body
                .frame()
                .await
                .map(|frame| frame.map(|frame| frame.into_data().unwrap_or_default()))
            {
                None => return Ok(None),
                Some(Ok(data)) if data.is_empty() => {}
                Some(Ok(data)) => return Ok(Some(data)),
                Some(Err(_)) => {
                    self.body =
                        Box::pin(self.request_rest(&mut attempts)).await.ok_or(Failure::WrongLength)?
                }
            }
        }
    }

    async fn request_rest(&mut self, attempts: impl Iterator<Item = u32>) -> Option<Body> {
        self.request.headers.insert(header::RANGE, WantedRange::Between(self.received, u64::MAX).to_value());
        for attempt in attempts {
            tokio::time::sleep(RETRY_PAUSE * attempt * attempt).await;
            if let Ok(followed) = self.request.send().await
                && ContentRange::parse(followed.response.headers())
                    .is_some_and(|part| part.range == (self.received..part.size))
            {
                return Some(followed.response.into_body());
            }
        }
        None
    }
}
