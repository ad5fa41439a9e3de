//! The check that a gateway gives a block to the scripts of other origins.

use std::time::Duration;

use pop_dag::{Buf, Cid};

use crate::{BaseUrl, GatewayError, Upstreams};

/// A part of a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockSample {
    /// The block.
    pub cid: Cid,
    /// The offset of the part.
    pub start: usize,
    /// Its bytes, at least one.
    pub bytes: Buf,
}

impl Upstreams {
    /// Asks a gateway for a part of a block, and compares it. Cancel safe.
    ///
    /// # Errors
    /// The gateway does not send these bytes within `limit`, redirects, or does not allow other origins.
    pub async fn check_sample(
        &self,
        gateway: &BaseUrl,
        sample: &BlockSample,
        limit: Duration,
    ) -> Result<(), GatewayError> {
        let check = self.client.check_sample(gateway, sample);
        tokio::time::timeout(limit, check).await.map_err(|_| GatewayError::Stalled(limit))?
    }
}
