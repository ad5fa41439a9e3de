//! Limits on connections and requests, in total and for each client.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pop_os::SocketPurpose;
use pop_task::limiter::{KeyedLimiter, LimitReached, Overload, Permit, RateLimiter, client_network};

use crate::eviction::OpenConnections;
use crate::metrics::{GatewayMetrics, RejectReason};
use crate::settings::Limits;

/// The size of a burst: a client may send ten seconds' worth of requests at once.
const BURST: Duration = Duration::from_secs(10);

/// The `Retry-After` value if a concurrency limit is reached.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The time after which an upload to a handler counts as a connection if it waits for its client.
pub(super) const SLOW_UPLOAD: Duration = Duration::from_secs(1);

/// The same while many requests are open. A flood of slow uploads would take all permits within [`SLOW_UPLOAD`].
const SLOW_UPLOAD_WHEN_BUSY: Duration = Duration::from_millis(20);

/// The interval at which memory is freed while no new client asks for it.
const MEMORY_INTERVAL: Duration = Duration::from_millis(500);

/// The server's limits on connections and requests, in total and for each client.
pub(super) struct ClientLimits {
    connections: Arc<KeyedLimiter<IpAddr>>,
    /// The connections that can give way.
    pub(super) open: OpenConnections,
    /// The number of connection permits in use from which streams get none, so that new visitors can still connect.
    stream_ceiling: usize,
    /// The open streams of clients behind trusted proxies, whose connections have no limit for an address.
    proxied_streams: Arc<KeyedLimiter<IpAddr>>,
    requests: Arc<KeyedLimiter<IpAddr>>,
    /// The number of open requests above which [`SLOW_UPLOAD_WHEN_BUSY`] applies.
    busy_requests: usize,
    /// `None` if the rate is not limited.
    request_rate: Option<RateLimiter<IpAddr>>,
    overload: Overload,
    metrics: GatewayMetrics,
}

/// A permit for one connection. Dropping it releases it.
pub(super) struct ConnectionPermit {
    _permit: Permit<IpAddr>,
    metrics: GatewayMetrics,
}

/// A permit for one request. Dropping it releases it.
pub(super) struct RequestPermit {
    permit: Permit<IpAddr>,
    metrics: GatewayMetrics,
}

/// The reason why a connection or request is rejected, and the time after which the client may retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rejection {
    pub(super) reason: RejectReason,
    pub(super) retry_after: Duration,
}

impl ClientLimits {
    pub(super) fn new(limits: &Limits, metrics: GatewayMetrics) -> Self {
        let limiter = |total: usize, per_client| {
            let total = total.max(1);
            KeyedLimiter::new(total, effective_client_limit(per_client, total))
        };
        Self {
            connections: limiter(limits.connections, limits.connections_per_address),
            open: OpenConnections::default(),
            stream_ceiling: effective_client_limit(usize::MAX, limits.connections),
            proxied_streams: limiter(limits.connections, limits.connections_per_address),
            requests: limiter(limits.requests, limits.requests_per_address),
            busy_requests: limits.requests.div_ceil(4),
            request_rate: NonZeroU32::new(limits.rate_per_address).map(|rate| RateLimiter::new(rate, BURST)),
            overload: limits.overload.clone(),
            metrics,
        }
    }

    /// Returns whether the total limit allows another connection.
    pub(super) fn has_free_connection(&self) -> bool {
        !self.connections.is_full()
    }

    /// Makes connections give way whenever the process lacks memory. Never returns. Cancel safe.
    pub(super) async fn watch_memory(&self) {
        loop {
            tokio::time::sleep(MEMORY_INTERVAL).await;
            self.find_memory();
        }
    }

    /// Makes connections give way if the process lacks memory. Returns false if it does, and none can.
    fn find_memory(&self) -> bool {
        self.overload.check().is_ok() || self.open.free_memory(&self.metrics, Instant::now())
    }

    /// Checks that the socket of a new connection has none of the reserved file descriptors.
    ///
    /// # Errors
    /// It has one.
    pub(super) fn check_socket(&self, socket: &impl AsFd) -> Result<(), Rejection> {
        let admitted = SocketPurpose::Client.admit(socket);
        admitted.map_err(|_| self.count_rejection(RejectReason::Connections, RETRY_AFTER))
    }

    /// Acquires a permit for a new connection. Only the total limit applies to connections from trusted proxies, which
    /// serve many clients.
    ///
    /// # Errors
    /// A limit is reached, or the process lacks memory that no connection can free.
    pub(super) fn acquire_connection(
        &self,
        peer: IpAddr,
        is_proxy: bool,
    ) -> Result<ConnectionPermit, Rejection> {
        if !self.find_memory() {
            return Err(self.count_rejection(RejectReason::Connections, RETRY_AFTER));
        }
        self.try_acquire_connection(peer, is_proxy).map_err(|limit| match limit {
            LimitReached::Total => self.count_rejection(RejectReason::Connections, RETRY_AFTER),
            LimitReached::Key => self.count_rejection(RejectReason::AddressConnections, RETRY_AFTER),
        })
    }

    /// Acquires a connection permit for an HTTP/2 stream that stays open, unless few are left.
    pub(super) fn acquire_stream(&self, peer: IpAddr, is_proxy: bool) -> Option<ConnectionPermit> {
        let open = usize::try_from(self.metrics.open_connections().get()).unwrap_or_default();
        if open >= self.stream_ceiling {
            return None;
        }
        self.try_acquire_connection(peer, is_proxy).ok()
    }

    /// Acquires a permit for an open stream of a client behind a trusted proxy, unless it has as many as an address may
    /// have connections.
    pub(super) fn acquire_proxied_stream(&self, client: IpAddr) -> Option<Permit<IpAddr>> {
        self.proxied_streams.try_acquire(client_network(client)).ok()
    }

    /// Acquires the same permit for an upgrade, which has no other way to go on.
    ///
    /// # Errors
    /// The client has as many streams as an address may have connections.
    pub(super) fn acquire_proxied_upgrade(&self, client: IpAddr) -> Result<Permit<IpAddr>, Rejection> {
        let permit = self.acquire_proxied_stream(client);
        permit.ok_or_else(|| self.count_rejection(RejectReason::AddressConnections, RETRY_AFTER))
    }

    fn try_acquire_connection(&self, peer: IpAddr, is_proxy: bool) -> Result<ConnectionPermit, LimitReached> {
        let permit = if is_proxy {
            self.connections.try_acquire_unkeyed()?
        } else {
            self.connections.try_acquire(client_network(peer))?
        };
        self.metrics.open_connections().inc();
        Ok(ConnectionPermit { _permit: permit, metrics: self.metrics.clone() })
    }

    /// Acquires a permit for a request.
    ///
    /// # Errors
    /// A limit is reached.
    pub(super) fn acquire_request(&self, client: IpAddr, now: Instant) -> Result<RequestPermit, Rejection> {
        if let Some(rate) = &self.request_rate {
            let checked = rate.check(client_network(client), now);
            checked.map_err(|retry_after| self.count_rejection(RejectReason::Rate, retry_after))?;
        }
        let mut acquired = self.requests.try_acquire_fairly(client_network(client));
        if matches!(acquired, Err(LimitReached::Total)) {
            self.open.release_slow_downloads(now);
            acquired = self.requests.try_acquire_fairly(client_network(client));
        }
        let permit = acquired.map_err(|limit| match limit {
            LimitReached::Total => self.count_rejection(RejectReason::Requests, RETRY_AFTER),
            LimitReached::Key => self.count_rejection(RejectReason::AddressRequests, RETRY_AFTER),
        })?;
        self.metrics.open_requests().inc();
        Ok(RequestPermit { permit, metrics: self.metrics.clone() })
    }

    /// Returns the time for which an upload that waits for its client may keep its request permit.
    pub(super) fn slow_upload_time(&self) -> Duration {
        let open = usize::try_from(self.metrics.open_requests().get()).unwrap_or_default();
        if open > self.busy_requests { SLOW_UPLOAD_WHEN_BUSY } else { SLOW_UPLOAD }
    }

    /// Counts and returns a rejection.
    fn count_rejection(&self, reason: RejectReason, retry_after: Duration) -> Rejection {
        self.metrics.count_rejected(reason);
        Rejection { reason, retry_after }
    }
}

impl RequestPermit {
    /// Makes the request count only for its address.
    pub(super) fn release_total(&mut self) {
        self.permit.release_total();
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.metrics.open_connections().dec();
    }
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        self.metrics.open_requests().dec();
    }
}

/// Returns the limit for one client: the configured limit, but at most seven eighths of the total, and at least 1.
fn effective_client_limit(configured: usize, total: usize) -> usize {
    configured.min(total.saturating_sub(total.div_ceil(8))).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits() -> Limits {
        Limits {
            connections: 16,
            connections_per_address: 100,
            requests: 8,
            requests_per_address: 2,
            rate_per_address: 0,
            ..Limits::default()
        }
    }

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn one_address_never_gets_every_connection() {
        let limits = ClientLimits::new(&limits(), GatewayMetrics::new());
        let mut permits = Vec::new();
        let rejection = loop {
            match limits.acquire_connection(address("192.0.2.1"), false) {
                Ok(permit) => permits.push(permit),
                Err(rejection) => break rejection,
            }
        };
        assert_eq!((permits.len(), rejection.reason), (14, RejectReason::AddressConnections));
        let _other = limits.acquire_connection(address("192.0.2.2"), false).unwrap();
        let _proxy = limits.acquire_connection(address("192.0.2.1"), true).unwrap();
        let full = limits.acquire_connection(address("192.0.2.3"), false).err().unwrap();
        assert_eq!(full.reason, RejectReason::Connections);
        permits.clear();
        assert!(limits.acquire_connection(address("192.0.2.3"), false).is_ok());
        limits.overload.set(true);
        assert!(limits.acquire_connection(address("192.0.2.3"), false).is_err());
    }

    #[test]
    fn slow_uploads_keep_only_a_quarter_of_the_request_permits_for_long() {
        let limits = ClientLimits::new(&limits(), GatewayMetrics::new());
        let mut permits = Vec::new();
        for (host, expected) in [(1, SLOW_UPLOAD), (2, SLOW_UPLOAD), (3, SLOW_UPLOAD_WHEN_BUSY)] {
            permits.push(limits.acquire_request(IpAddr::from([192, 0, 2, host]), Instant::now()).unwrap());
            assert_eq!(limits.slow_upload_time(), expected, "{host}");
        }
        permits.clear();
        assert_eq!(limits.slow_upload_time(), SLOW_UPLOAD);
    }

    #[test]
    fn requests_are_limited_by_address_and_by_rate() {
        let now = Instant::now();
        let by_count = ClientLimits::new(&limits(), GatewayMetrics::new());
        let _permits = [(); 2].map(|()| by_count.acquire_request(address("192.0.2.1"), now).ok().unwrap());
        let rejection = by_count.acquire_request(address("192.0.2.1"), now).err().unwrap();
        assert_eq!(rejection.reason, RejectReason::AddressRequests);
        assert!(by_count.acquire_request(address("192.0.2.2"), now).is_ok());

        let by_rate = ClientLimits::new(&Limits { rate_per_address: 1, ..limits() }, GatewayMetrics::new());
        for _ in 0..10 {
            drop(by_rate.acquire_request(address("192.0.2.1"), now).ok().unwrap());
        }
        let rejection = by_rate.acquire_request(address("192.0.2.1"), now).err().unwrap();
        assert_eq!(rejection, Rejection { reason: RejectReason::Rate, retry_after: Duration::from_secs(1) });
        assert!(by_rate.acquire_request(address("192.0.2.2"), now).is_ok());
    }
}
