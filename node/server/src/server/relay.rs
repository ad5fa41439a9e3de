//! Copies a WebSocket or another upgraded connection between a client and the origin of a zone.

use std::time::Duration;

use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use pop_task::limiter::{Meter, ShapedStream};
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional};
use tokio::time::sleep;
use tokio_util::compat::{FuturesAsyncReadCompatExt, TokioAsyncReadCompatExt};

use crate::access::revocation::Revocation;
use crate::extensions::OriginSocket;
use crate::server::ServerState;
use crate::server::metered_stream::ConnectionStats;

/// The interval at which a connection is checked for traffic.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The number of checks without traffic after which it is closed: an hour.
const MAX_QUIET_CHECKS: u32 = 60;

/// Copies bytes until both sides have closed, the connection is quiet for an hour, the access is revoked, or the server stops.
/// `meter` is `None` for a client on this machine.
pub(super) async fn relay(
    state: &ServerState,
    stats: &ConnectionStats,
    client: TokioIo<Upgraded>,
    origin: OriginSocket,
    revocation: Revocation,
    meter: Option<Meter>,
) {
    let Some(origin) = origin.take() else { return };
    let _stream = stats.open_streams.enter();
    let copied = async {
        match meter {
            Some(meter) => copy(ShapedStream::new(client.compat(), meter).compat(), origin).await,
            None => copy(client, origin).await,
        }
    };
    // A WebSocket has no end that a shutdown could wait for, and its client connects again.
    tokio::select! {
        biased;
        () = state.stop.cancelled() => {}
        () = revocation.occurs() => {}
        () = copied => {}
        () = until_quiet(|| stats.snapshot().read.wrapping_add(stats.snapshot().written)) => {}
    }
}

async fn copy(
    mut client: impl AsyncRead + AsyncWrite + Unpin,
    mut origin: impl AsyncRead + AsyncWrite + Unpin,
) {
    if let Err(error) = copy_bidirectional(&mut client, &mut origin).await {
        tracing::debug!(%error, "upgraded connection of a zone failed");
    }
}

/// Returns when a count of bytes has not changed for an hour.
async fn until_quiet(count: impl Fn() -> u64) {
    let (mut last, mut checks) = (count(), 0);
    while checks < MAX_QUIET_CHECKS {
        sleep(CHECK_INTERVAL).await;
        let now = count();
        checks = if now == last { checks + 1 } else { 0 };
        last = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_connection_ends_an_hour_after_its_last_byte() {
        let start = tokio::time::Instant::now();
        until_quiet(|| start.elapsed().as_secs().min(7200)).await;
        assert_eq!(start.elapsed().as_secs(), 7200 + 3600);
    }
}
