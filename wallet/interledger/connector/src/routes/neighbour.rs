//! The exchange of routes with one neighbour.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use pop_ilp::ccp::{RouteControl, RouteMode, RouteUpdate, RoutingTableId};
use pop_ilp::{Amount, IlpAddress, Milliseconds};

use super::exchange_rate::Asset;
use super::payable_share::PayableShare;
use super::table::Relation;
use crate::debt::DebtLimits;

/// The time after which all routes are sent again, although nothing has changed.
pub(super) const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// The time after which the routes of this node are invalid. It allows for two lost updates.
pub(super) const HOLD_DOWN: Milliseconds = Milliseconds(150_000);
/// The longest time for which the routes of a neighbour stay valid without an update.
const MAX_HOLD_DOWN: Duration = Duration::from_secs(600);
/// The time after which a message without response is sent again.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time after which a rejected message is sent again. It doubles with each one.
const FIRST_RETRY: Duration = Duration::from_secs(1);

/// The ID of a message about routes to a neighbour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId(pub(super) u64);

/// The account of a neighbour with which this node exchanges packets, with what routing needs to know of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteAccount {
    /// The relation of the other node to this one.
    pub relation: Relation,
    /// The address of the other node, if it is known. Then routes from this node must begin with it.
    pub address: Option<IlpAddress<'static>>,
    /// The asset of the amounts in packets.
    pub asset: Asset,
    /// The largest amount of a packet from this account.
    pub max_packet: Amount,
}

/// A neighbour, and which routes this node and the neighbour have exchanged.
#[derive(Clone, Debug)]
pub(super) struct Neighbour {
    pub(super) account: RouteAccount,
    pub(super) limits: DebtLimits,
    pub(super) payable: PayableShare,
    /// The prefixes of the static routes through it.
    pub(super) static_routes: BTreeSet<String>,
    pub(super) sender: UpdateSender,
    pub(super) receiver: UpdateReceiver,
}

/// The delivery of messages about routes to a neighbour. A message is repeated until the neighbour accepts it. At most
/// one is in progress.
#[derive(Clone, Debug, Default)]
struct Delivery {
    in_progress: Option<(MessageId, Instant)>,
    retry_at: Option<Instant>,
    failures: u32,
}

impl Delivery {
    /// Returns whether a message can be sent now: no other one is in progress, and the delay after a failure has
    /// passed.
    fn can_send(&self, now: Instant) -> bool {
        self.in_progress.is_none_or(|(_, deadline)| deadline <= now)
            && self.retry_at.is_none_or(|at| at <= now)
    }

    /// Records that a message is being sent.
    fn start(&mut self, id: MessageId, now: Instant) {
        self.in_progress = Some((id, now + RESPONSE_TIMEOUT));
    }

    /// Records the response to a message. Returns false if it is too late, because the message was sent again.
    fn finish(&mut self, id: MessageId, is_accepted: bool, now: Instant) -> bool {
        if self.in_progress.is_none_or(|(expected, _)| expected != id) {
            return false;
        }
        self.in_progress = None;
        if is_accepted {
            *self = Self::default();
        } else {
            let delay = FIRST_RETRY.saturating_mul(1 << self.failures.min(6)).min(REFRESH_INTERVAL);
            self.failures = self.failures.saturating_add(1);
            self.retry_at = Some(now + delay);
        }
        true
    }
}

/// Which route changes a neighbour has received from this node, and which ones to send next.
#[derive(Clone, Debug, Default)]
pub(super) struct UpdateSender {
    /// Whether the neighbour wants updates.
    is_enabled: bool,
    /// The table and the epoch that it has accepted.
    accepted: (RoutingTableId, u32),
    refresh_at: Option<Instant>,
    delivery: Delivery,
    /// The epoch after the update in progress.
    sent: (RoutingTableId, u32),
}

impl UpdateSender {
    /// Handles a neighbour's request to send routes, or to stop.
    pub(super) fn control(&mut self, control: &RouteControl<'_>) {
        *self = Self {
            is_enabled: control.mode == RouteMode::Sync,
            accepted: (control.last_known_table, control.last_known_epoch),
            ..Self::default()
        };
    }

    /// Returns the epoch after which the next update begins, if one is due.
    pub(super) fn next_update(&mut self, table: RoutingTableId, epoch: u32, now: Instant) -> Option<u32> {
        if !self.is_enabled || !self.delivery.can_send(now) {
            return None;
        }
        if self.accepted.0 != table || self.accepted.1 > epoch {
            self.accepted = (table, 0);
        }
        let is_due = self.refresh_at.is_none_or(|at| at <= now);
        // The first update follows the request of the neighbour, which says what it knows.
        if is_due && self.refresh_at.is_some() {
            self.accepted.1 = 0;
        }
        (is_due || self.accepted.1 < epoch).then_some(self.accepted.1)
    }

    /// Records that an update with the changes up to `epoch` is being sent.
    pub(super) fn start(&mut self, id: MessageId, table: RoutingTableId, epoch: u32, now: Instant) {
        if self.refresh_at.is_none_or(|at| at <= now) {
            self.refresh_at = Some(now + REFRESH_INTERVAL);
        }
        self.sent = (table, epoch);
        self.delivery.start(id, now);
    }

    /// Records how the neighbour has responded to an update.
    pub(super) fn finish(&mut self, id: MessageId, is_accepted: bool, now: Instant) {
        if self.delivery.finish(id, is_accepted, now) && is_accepted {
            self.accepted = self.sent;
        }
    }
}

/// Whether an update of a neighbour's routes directly follows the ones that this node has received before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UpdateOrder {
    /// It contains the next changes, or repeats the last ones.
    Next,
    /// Its changes are known.
    Old,
    /// Changes before it are missing.
    Gap,
}

/// Which routes this node has received from a neighbour.
#[derive(Clone, Debug, Default)]
pub(super) struct UpdateReceiver {
    table: RoutingTableId,
    epoch: u32,
    /// The end of the hold-down time.
    expires_at: Option<Instant>,
    /// Whether the neighbour has accepted the request for updates.
    is_subscribed: bool,
    delivery: Delivery,
    /// The prefixes of the neighbour, with the table in which they were last seen.
    pub(super) prefixes: HashMap<String, RoutingTableId>,
}

impl UpdateReceiver {
    /// Returns the request that asks the neighbour for its routes, if one is due.
    pub(super) fn next_control(&self, now: Instant) -> Option<RouteControl<'static>> {
        (!self.is_subscribed && self.delivery.can_send(now)).then(|| RouteControl {
            mode: RouteMode::Sync,
            last_known_table: self.table,
            last_known_epoch: self.epoch,
            features: Vec::new(),
        })
    }

    /// Requests all routes again if the neighbour was restarted. Its request for routes then names no known table.
    /// A request that it has rejected is due at once, because it may have opened its account only now.
    pub(super) fn notice_restart(&mut self, control: &RouteControl<'_>) {
        const NONE: RoutingTableId = [0; 16];
        self.delivery.retry_at = None;
        if control.last_known_table == NONE && self.table != NONE {
            self.is_subscribed = false;
        }
    }

    /// Forgets everything but the routes, like a node that has started again.
    pub(super) fn restart(&mut self) {
        let prefixes = std::mem::take(&mut self.prefixes);
        *self = Self { prefixes, expires_at: self.expires_at, ..Self::default() };
    }

    /// Records that the request for routes is being sent.
    pub(super) fn start(&mut self, id: MessageId, now: Instant) {
        self.delivery.start(id, now);
    }

    /// Records how the neighbour has responded to the request for routes.
    pub(super) fn finish(&mut self, id: MessageId, is_accepted: bool, now: Instant) {
        if self.delivery.finish(id, is_accepted, now) && is_accepted {
            self.is_subscribed = true;
            // If no update follows, the request is repeated.
            self.expires_at.get_or_insert(now + Duration::from(HOLD_DOWN));
        }
    }

    /// Records an update of the neighbour's routes, and returns whether it follows the earlier ones.
    pub(super) fn receive(&mut self, update: &RouteUpdate<'_>, now: Instant) -> UpdateOrder {
        self.expires_at = Some(now + Duration::from(update.hold_down).min(MAX_HOLD_DOWN));
        if self.table != update.table {
            (self.table, self.epoch) = (update.table, 0);
        }
        if update.from_epoch > self.epoch {
            self.is_subscribed = false;
            return UpdateOrder::Gap;
        }
        if update.to_epoch < self.epoch {
            return UpdateOrder::Old;
        }
        self.epoch = update.to_epoch;
        UpdateOrder::Next
    }

    /// Returns the address prefixes of routes that the neighbour no longer has, once all of its current table was
    /// received.
    pub(super) fn take_stale(&mut self, update: &RouteUpdate<'_>) -> Vec<String> {
        if update.to_epoch < update.current_epoch {
            return Vec::new();
        }
        self.prefixes.extract_if(|_, table| *table != update.table).map(|(prefix, _)| prefix).collect()
    }

    /// Returns the address prefixes of all routes of the neighbour if it has sent no update in time, so that they must
    /// be removed. The next request starts again.
    pub(super) fn take_expired(&mut self, now: Instant) -> Vec<String> {
        if self.expires_at.is_none_or(|at| now < at) {
            return Vec::new();
        }
        let prefixes = std::mem::take(&mut self.prefixes).into_keys().collect();
        *self = Self::default();
        prefixes
    }

    /// Returns how long the neighbour's routes are valid without another update.
    pub(super) fn valid_for(&self, now: Instant) -> Duration {
        self.expires_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now))
    }
}
