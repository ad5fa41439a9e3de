//! The gateway's access to sites: deploys over HTTP, and retrievals of blocks that this node does not have yet.

use std::path::PathBuf;
use std::sync::Arc;

use pop_api_error::ApiError;
use pop_gateway::hosts::{DeployBody, DeployOptions, HostError, HostService, ServedSite};
use pop_gateway::{Retrieval, RetrievalError, RetrievalRequest, UploadError};
use pop_retrieval::shared::RetrievalManager;
use pop_rpc::{ErrorCode, Reporter, SiteDeployOptions};
use pop_sites::{Archive, DeploySource};
use pop_units::{AttoFil, PricePerByte};
use pop_wire::cluster::RetrievalTerms;

use crate::node::NodeState;

/// How long a request waits for the next block, in seconds.
const TIMEOUT_S: u16 = 30;

impl HostService for NodeState {
    fn site(&self, host: &str) -> Option<ServedSite> {
        self.sites.served_with_key(host)
    }

    fn signing_key_file(&self) -> Option<PathBuf> {
        self.settings.borrow().signing_key_file.clone()
    }
}

/// Starts or joins the retrieval of a part of a site. Any client can cause it, so it pays nothing and asks no strangers.
pub(super) fn retrieve(
    node: &NodeState,
    retrievals: &Arc<RetrievalManager>,
    wanted: RetrievalRequest,
) -> Result<Retrieval, RetrievalError> {
    if node.upstream.is_loop(&wanted.cdn_loop) {
        return Err(RetrievalError::Loop);
    }
    retrieve_for_free(retrievals, node.sites.locate(wanted).ok_or(RetrievalError::NotAllowed)?)
}

/// Starts or joins a retrieval that pays nothing and asks no strangers, whatever `gateway_fetch` is.
pub(super) fn retrieve_for_free(
    retrievals: &Arc<RetrievalManager>,
    wanted: RetrievalRequest,
) -> Result<Retrieval, RetrievalError> {
    let terms = RetrievalTerms {
        from_peers: false,
        max_price: PricePerByte::FREE,
        max_spend: AttoFil::ZERO,
        timeout_s: TIMEOUT_S,
        cdn_loop: String::new(),
    };
    retrievals.start_for_member(RetrievalRequest { only_backing_store: false, ..wanted }, terms)
}

/// Deploys the archive in the body of a request, and returns the JSON of `pop site deploy`.
pub(super) async fn deploy(
    node: &NodeState,
    site: &str,
    options: DeployOptions,
    body: DeployBody,
) -> Result<serde_json::Value, HostError> {
    let source = DeploySource::Archive(Archive { body, limit: node.config.upload_limit });
    let deployed = node
        .deploy_site(site, source, options.no_fallback, SiteDeployOptions::default(), Reporter::mute())
        .await;
    let change = deployed.map_err(|error| host_error(site, error))?;
    serde_json::to_value(change).map_err(|error| HostError::Failed { why: error.to_string() })
}

/// Converts the error of a deploy to one that the client may see, without paths of this machine.
fn host_error(site: &str, ApiError(error): ApiError) -> HostError {
    if matches!(error.code, ErrorCode::Usage | ErrorCode::BadInput | ErrorCode::Refused) {
        return HostError::Invalid { why: error.message };
    }
    tracing::warn!(site, error = error.message, hint = error.hint, "cannot deploy a site");
    let why = match error.code {
        ErrorCode::Interrupted => return UploadError::Stopped.into(),
        // The messages about the backing store name it only in their hints.
        ErrorCode::TimedOut => error.message,
        _ => "the store is full or has failed; the log of the node has the cause".to_owned(),
    };
    HostError::Failed { why }
}
