//! The methods of the control API for mirrors.

use pop_api_error::Result;
use pop_rpc::{MirrorUnpinParams, MirrorWarmParams, MirroredItem, Reporter};
use pop_zones::internal::Mirrors;

use crate::node::NodeState;

pub(crate) async fn pins(node: &NodeState) -> Result<Vec<MirroredItem>> {
    Mirrors(&node.zones).pins().await
}

pub(crate) async fn unpin(node: &NodeState, params: MirrorUnpinParams) -> Result<MirroredItem> {
    Mirrors(&node.zones).unpin(&params.name).await
}

pub(crate) async fn warm(
    node: &NodeState,
    params: MirrorWarmParams,
    progress: Reporter,
) -> Result<MirroredItem> {
    Box::pin(Mirrors(&node.zones).warm(&params, &progress)).await
}
