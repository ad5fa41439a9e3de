//! Opens the dashboard on a socket that stays open during a restart.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;

use pop_config::Config;
use pop_dashboard::Dashboard;
use pop_dashboard::internal::{Binder, open_with_binder};
use pop_platform::internal::KeptSockets;

use crate::daemon_error::DaemonError;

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
