//! When payment channels are read from a Filecoin node, without I/O.
//!
//! Public nodes allow about a hundred calls a minute, and a payee has twelve hours to notice that a channel settles. So idle
//! channels take turns, and only those with something to do are read often.

use pop_units::ChainEpoch;

use crate::channel_record::ChannelRecord;
use crate::records::Records;
use crate::rows::Direction;

/// The number of epochs in which all channels have their turn: about two hours.
const ROUND: usize = 250;
/// The minimum number of channels that have their turn in an epoch.
const MIN_TURNS: usize = 2;
/// The number of epochs after which a channel is read out of turn, as after a downtime: three hours.
const MAX_IDLE: i64 = 360;
/// The number of epochs between two attempts to read a channel, to submit vouchers or to collect: five minutes.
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
        } else if channel.has_poll_failed {
            RETRY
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

#[cfg(test)]
mod tests {
    use pop_units::AttoFil;

    use super::*;
    use crate::alarm::tests::settling_channel;

    /// Changes a channel that has a voucher, was read in epoch 1000, and can be collected from epoch 2440.
    type Change = fn(&mut ChannelRecord);

    #[test]
    fn a_channel_is_read_as_soon_as_there_is_something_to_do() {
        let table: [(&str, bool, Change, i64); 9] = [
            ("idle", false, |_| {}, 1360),
            ("the last read has failed", false, |channel| channel.has_poll_failed = true, 1010),
            ("unconfirmed deposit", false, |channel| channel.is_on_chain = true, 1001),
            ("a voucher to submit", true, |_| {}, 1010),
            ("nothing to submit", true, |channel| channel.best.clear(), 1360),
            ("just before the end", true, |channel| channel.last_poll = ChainEpoch::new(2435), 2440),
            ("nothing to collect", true, |channel| channel.last_poll = ChainEpoch::new(2440), 2800),
            (
                "money to collect",
                true,
                |channel| (channel.last_poll, channel.row.to_send) = (ChainEpoch::new(2440), AttoFil::new(1)),
                2450,
            ),
            (
                "the last read of a payer",
                true,
                |channel| {
                    (channel.last_poll, channel.row.direction) = (ChainEpoch::new(2300), Direction::Outbound)
                },
                2380,
            ),
        ];
        for (name, is_settling, change, expected) in table {
            let mut records = settling_channel();
            let channel = records.channels.get_mut(&0).unwrap();
            if !is_settling {
                channel.row.settling_at = ChainEpoch::new(0);
            }
            change(channel);
            assert_eq!(records.next_poll(0, &records.channels[&0]).get(), expected, "{name}");
        }
    }
}
