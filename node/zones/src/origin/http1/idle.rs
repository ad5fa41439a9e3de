//! The HTTP/1.1 connections that all clients share, between their requests.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use super::connection::Http1Connection;
use crate::key::FastMap;
use crate::zone::server::OriginServer;

/// How long an unused connection must stay open to show that its origin keeps connections. uWSGI closes each one without
/// notice, once the application has cleaned up.
const PERSISTENCE_TIME: Duration = Duration::from_secs(3);
/// How often expired connections are closed, and those that their origins have closed.
const EXPIRY_PERIOD: Duration = Duration::from_secs(1);

/// The unused connections of one pool.
pub(in crate::origin) struct IdleConnections {
    /// The number of connections for each server. A further one closes the oldest.
    limit: usize,
    state: Mutex<IdleState>,
}

#[derive(Default)]
struct IdleState {
    /// The oldest first.
    by_server: FastMap<OriginServer, VecDeque<IdleConnection>>,
    has_expiry_task: bool,
}

struct IdleConnection {
    connection: Box<Http1Connection>,
    /// The end of its last response.
    since: Instant,
}

impl IdleConnections {
    pub(in crate::origin) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, state: Mutex::default() })
    }

    /// Returns the newest connection to a server that is fit for a request, if possible one of this thread. A request that
    /// cannot be repeated gets only one that the origin is not about to close.
    pub(in crate::origin) fn take(
        &self,
        server: &OriginServer,
        may_repeat: bool,
    ) -> Option<Box<Http1Connection>> {
        let now = Instant::now();
        let home = Handle::current().id();
        let mut state = self.state.lock();
        let idle = state.by_server.get_mut(server)?;
        let is_fit =
            |one: &IdleConnection| !one.has_expired(now) && (may_repeat || one.connection.is_recent(now));
        let may_take = may_repeat || shows_persistence(idle, now);
        loop {
            let own = idle.iter().rposition(|one| one.connection.home == home && is_fit(one));
            let index = own.or_else(|| idle.iter().rposition(is_fit))?;
            if !may_take {
                // The caller's new connection replaces this one, so that they do not pile up. The oldest stays to show persistence.
                if index > 0 {
                    idle.remove(index);
                }
                return None;
            }
            let mut connection = idle.remove(index)?.connection;
            if connection.is_quiet() {
                return Some(connection);
            }
        }
    }

    /// Keeps a connection whose response has ended.
    pub(super) fn insert(self: &Arc<Self>, connection: Box<Http1Connection>) {
        let mut state = self.state.lock();
        let idle = match state.by_server.get_mut(&connection.server) {
            Some(idle) => idle,
            None => state.by_server.entry(connection.server.clone()).or_default(),
        };
        idle.push_back(IdleConnection { connection, since: Instant::now() });
        if idle.len() > self.limit {
            idle.pop_front();
        }
        if !std::mem::replace(&mut state.has_expiry_task, true) {
            tokio::spawn(expire(Arc::downgrade(self)));
        }
    }

    /// Closes the connections that are of no use, and returns whether any are left.
    fn close_expired(&self) -> bool {
        let now = Instant::now();
        let mut state = self.state.lock();
        state.by_server.retain(|_, idle| {
            idle.retain_mut(|one| !one.has_expired(now) && one.connection.is_quiet());
            !idle.is_empty()
        });
        state.has_expiry_task = !state.by_server.is_empty();
        state.has_expiry_task
    }
}

impl IdleConnection {
    fn has_expired(&self, now: Instant) -> bool {
        now >= self.since + self.connection.idle_timeout()
    }
}

/// Returns whether an open connection shows that its origin keeps connections. Drops the closed ones that it meets.
fn shows_persistence(idle: &mut VecDeque<IdleConnection>, now: Instant) -> bool {
    let is_proof = |one: &IdleConnection| one.connection.is_persistent || now >= one.since + PERSISTENCE_TIME;
    while let Some(index) = idle.iter().position(is_proof) {
        if idle[index].connection.is_quiet() {
            return true;
        }
        idle.remove(index);
    }
    false
}

/// Closes expired connections until none is left, or the pool is dropped.
async fn expire(idle: Weak<IdleConnections>) {
    loop {
        sleep(EXPIRY_PERIOD).await;
        if !idle.upgrade().is_some_and(|idle| idle.close_expired()) {
            return;
        }
    }
}
