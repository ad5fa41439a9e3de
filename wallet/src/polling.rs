//! When payment channels are read from a Filecoin node, without I/O.
//!
//! Public nodes allow about a hundred calls a minute, and a payee has twelve hours to notice that a channel settles. So idle
//! channels take turns, and only those with something to do are read often.

use pop_units::ChainEpoch;

use crate::records::{ChannelRecord, Records};
use crate::rows::Direction;

/// The number of epochs in which all channels have their turn: about two hours.
const ROUND: usize = 250;
/// The minimum number of channels that have their turn in an epoch.
const MIN_TURNS: usize = 2;
/// The number of epochs after which a channel is read out of turn, as after a downtime: three hours.
const MAX_IDLE: i64 = 360;
/// The number of epochs between two attempts to submit vouchers or to collect: five minutes.
pub(crate) const RETRY: i64 = 10;
/// The number of epochs before the end of settling at which a payer reads what the payee has redeemed.
const LAST_READ: i64 = 60;

impl Records {
    /// Returns the record IDs of the open channels that should be read in the latest epoch, the most urgent first.
    pub(crate) fn due_channels(&self) -> Vec<u64> {
        let open = self.open_channels().into_iter();
        let mut open: Vec<_> = open.filter_map(|id| Some((id, self.channels.get(&id)?))).collect();
        open.sort_by_key(|(_, channel)| channel.last_poll);
        let turns = open.len().div_ceil(ROUND).max(MIN_TURNS);
        let (mut due, idle): (Vec<_>, Vec<_>) =
            open.into_iter().partition(|(id, channel)| self.next_poll(*id, channel) <= self.epoch);
        due.sort_by_key(|(_, channel)| !channel.is_settling());
        due.into_iter().chain(idle.into_iter().take(turns)).map(|(id, _)| id).collect()
    }

    /// Returns the epoch in which a channel must be read, even if it is not its turn.
    fn next_poll(&self, channel_id: u64, channel: &ChannelRecord) -> ChainEpoch {
        let (row, last) = (&channel.row, channel.last_poll.get());
        let (end, is_inbound) = (row.settling_at.get(), row.direction == Direction::Inbound);
        let pause = if channel.hold.is_held() || (channel.is_on_chain && channel.confirmed < row.balance) {
            1
        } else if !channel.is_settling() {
            MAX_IDLE
        } else if last >= end {
            if is_inbound && row.to_send.is_zero() { MAX_IDLE } else { RETRY }
        } else if is_inbound && !self.unsubmitted_vouchers(channel_id).is_empty() {
            RETRY
        } else {
            MAX_IDLE
        };
        let marks = [end.saturating_sub(LAST_READ), end].into_iter().filter(|mark| *mark > last);
        ChainEpoch::new(marks.fold(last.saturating_add(pause), i64::min))
    }
}
