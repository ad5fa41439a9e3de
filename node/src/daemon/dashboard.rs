//! Opens the dashboard on a socket that stays open during a restart.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use pop_config::Config;
use pop_dashboard::Dashboard;
use pop_dashboard::internal::{Binder, CompareUpload, open_with_binder, run_with_sites};
use pop_platform::internal::KeptSockets;
use tokio_util::sync::CancellationToken;

use crate::daemon_error::DaemonError;
use crate::node::NodeState;

#[derive(Debug)]
struct KeptBinder(KeptSockets);

impl Binder for KeptBinder {
    fn bind(&self, wanted: SocketAddr, candidates: &[SocketAddr]) -> io::Result<TcpListener> {
        self.0.tcp("dashboard", wanted, || TcpListener::bind(candidates))
    }
}

/// Opens the dashboard, which takes its listener from `sockets`.
pub(super) fn open(repo: &Path, config: &Config, sockets: KeptSockets) -> Result<Dashboard, DaemonError> {
    open_with_binder(repo, config, Arc::new(KeptBinder(sockets))).map_err(DaemonError::Dashboard)
}

/// Returns the task that serves the pages until `stop` is cancelled.
pub(super) fn run(node: &NodeState, stop: CancellationToken) -> BoxFuture<'static, ()> {
    let sites = node.sites.clone();
    let compare: CompareUpload = Arc::new(move |host, files| {
        let sites = sites.clone();
        Box::pin(async move {
            Ok(serde_json::json!(pop_sites::internal::compare_upload(&sites, &host, files).await?))
        })
    });
    run_with_sites(&node.dashboard, node.clone(), compare, stop)
}
