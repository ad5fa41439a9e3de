//! The comparison of an upload with the files that its site has now, by which the form asks about each new one.

use std::sync::Arc;

use futures::future::BoxFuture;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use pop_rpc::{Error, ErrorCode, Result};

/// The size of the paths of an upload, in JSON.
const MAX_BYTES: usize = 64 << 20;

/// Takes a host and paths. If the host has a site, returns the paths that this lacks, and those that only it has.
pub type ComparePaths =
    Arc<dyn Fn(String, Vec<String>) -> BoxFuture<'static, Result<Option<[Vec<String>; 2]>>> + Send + Sync>;

/// Returns the comparison of the paths in a body, in JSON. Cancel safe.
pub(crate) async fn compare(with: Option<&ComparePaths>, host: String, body: Incoming) -> Result<String> {
    let invalid =
        |why: String| Error::new(ErrorCode::BadInput, format!("cannot read the list of files: {why}"));
    let with = with.ok_or_else(|| Error::new(ErrorCode::Refused, "this dashboard has no sites"))?;
    let body = Limited::new(body, MAX_BYTES).collect().await.map_err(|error| invalid(error.to_string()))?;
    let paths = serde_json::from_slice(&body.to_bytes()).map_err(|error| invalid(error.to_string()))?;
    Ok(serde_json::json!(with(host, paths).await?).to_string())
}
