//! The state of a connection on which money is received.

use pop_connector::{Frames, StreamPayment};
use pop_ilp::Amount;
use pop_ilp::stream::{CloseCode, StreamFrame};

/// The maximum number of streams on a connection. Clients open the odd numbers, so the largest ID is nearly
/// twice as large.
const MAX_STREAMS: usize = 10;
const MAX_STREAM_ID: u64 = 20;
/// The number of packets after which a connection must be closed, because their random nonces could repeat.
const MAX_PACKETS: u32 = 1 << 31;

/// The total amount that has arrived on a STREAM connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReceivedTotal {
    /// The total amount.
    pub amount: Amount,
    /// The number of packets that were accepted.
    pub packets: u32,
    /// Whether the sender has closed the connection.
    pub is_closed: bool,
}

/// A STREAM connection on which at most `receive_max` is accepted.
#[derive(Debug)]
pub(super) struct ReceivingConnection {
    receive_max: Amount,
    total: ReceivedTotal,
    /// The part of the total that belongs to each stream.
    streams: Vec<(u64, u64)>,
}

impl ReceivingConnection {
    pub(super) const fn new(receive_max: Amount) -> Self {
        Self {
            receive_max,
            total: ReceivedTotal { amount: Amount::ZERO, packets: 0, is_closed: false },
            streams: Vec::new(),
        }
    }

    /// Returns the total amount that has arrived on the connection.
    pub(super) const fn total(&self) -> ReceivedTotal {
        self.total
    }

    /// Rejects further payments on the connection.
    pub(super) const fn close(&mut self) {
        self.total.is_closed = true;
    }

    /// Accepts or rejects the money of a packet, and returns the frames of the response.
    pub(super) fn accept(&mut self, payment: &StreamPayment<'_>) -> Result<Frames, Frames> {
        if self.total.is_closed || self.total.packets >= MAX_PACKETS {
            let message = "the connection is closed";
            return Err(vec![StreamFrame::ConnectionClose { code: CloseCode::NO_ERROR, message }]);
        }
        let amount = self.total.amount.get().checked_add(payment.amount.get());
        // More than 64 bits cannot be counted, so the largest limit is a limit too.
        let Some(amount) = amount.filter(|amount| *amount <= self.receive_max.get()) else {
            return Err(self.limits(payment));
        };
        self.add_to_streams(payment)?;
        self.total.amount = Amount::new(amount);
        self.total.packets += 1;
        self.total.is_closed =
            payment.frames.iter().any(|frame| matches!(frame, StreamFrame::ConnectionClose { .. }));
        Ok(self.limits(payment))
    }

    /// Divides the money of a packet among the streams of the connection, as the sender asks for it. What is left by
    /// rounding counts only for the connection.
    fn add_to_streams(&mut self, payment: &StreamPayment<'_>) -> Result<(), Frames> {
        let shares: Vec<(u64, u64)> = payment.frames.iter().filter_map(money).collect();
        let sum: u128 = shares.iter().map(|(_, shares)| u128::from(*shares)).sum();
        let mut streams = self.streams.clone();
        for (id, shares) in shares {
            // Rounded down, and so not larger than the amount.
            let part = u128::from(payment.amount.get()) * u128::from(shares) / sum.max(1);
            let part = u64::try_from(part).unwrap_or(u64::MAX);
            let is_full = streams.len() >= MAX_STREAMS;
            match streams.iter_mut().find(|(stream, _)| *stream == id) {
                Some((_, received)) => *received = received.saturating_add(part),
                None if is_full => {
                    return Err(vec![StreamFrame::ConnectionMaxStreamId { max_stream_id: MAX_STREAM_ID }]);
                }
                None => streams.push((id, part)),
            }
        }
        self.streams = streams;
        Ok(())
    }

    /// Returns the frames that tell the sender how much its streams can still receive.
    fn limits(&self, payment: &StreamPayment<'_>) -> Frames {
        let rest = self.receive_max.get() - self.total.amount.get();
        let limit = |(stream_id, _)| {
            let received =
                self.streams.iter().find(|(id, _)| *id == stream_id).map_or(0, |(_, received)| *received);
            let receive_max = Amount::new(received.saturating_add(rest));
            StreamFrame::StreamMaxMoney { stream_id, receive_max, total_received: Amount::new(received) }
        };
        payment.frames.iter().filter_map(money).take(MAX_STREAMS).map(limit).collect()
    }
}

/// Returns the stream to which a frame assigns money, and its share.
fn money(frame: &StreamFrame<'_>) -> Option<(u64, u64)> {
    match frame {
        StreamFrame::StreamMoney { stream_id, shares } => Some((*stream_id, *shares)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use pop_ilp::IlpAddress;

    use super::*;

    fn pay(
        connection: &mut ReceivingConnection,
        amount: u64,
        frames: &[StreamFrame<'_>],
    ) -> Result<Frames, Frames> {
        let destination = IlpAddress::new("test.bob").unwrap();
        connection.accept(&StreamPayment { destination, amount: Amount::new(amount), frames })
    }

    fn shares(stream_id: u64, shares: u64) -> StreamFrame<'static> {
        StreamFrame::StreamMoney { stream_id, shares }
    }

    fn limit(stream_id: u64, receive_max: u64, total_received: u64) -> StreamFrame<'static> {
        let (receive_max, total_received) = (Amount::new(receive_max), Amount::new(total_received));
        StreamFrame::StreamMaxMoney { stream_id, receive_max, total_received }
    }

    #[test]
    fn money_is_accepted_up_to_the_limit() {
        let mut connection = ReceivingConnection::new(Amount::new(100));
        let both = [shares(1, 2), shares(3, 1)];
        assert_eq!(pay(&mut connection, 31, &both), Ok(vec![limit(1, 89, 20), limit(3, 79, 10)]));
        assert_eq!(pay(&mut connection, 70, &both[..1]), Err(vec![limit(1, 89, 20)]));
        assert_eq!(pay(&mut connection, 69, &both[..1]), Ok(vec![limit(1, 89, 89)]));
        assert_eq!(pay(&mut connection, 0, &[]), Ok(vec![]));
        let total = ReceivedTotal { amount: Amount::new(100), packets: 3, is_closed: false };
        assert_eq!(connection.total(), total);
    }

    #[test]
    fn a_closed_connection_accepts_nothing() {
        let mut connection = ReceivingConnection::new(Amount::MAX);
        let close = StreamFrame::ConnectionClose { code: CloseCode::NO_ERROR, message: "" };
        assert!(pay(&mut connection, 1, &[shares(1, 1), close]).is_ok());
        let frames = pay(&mut connection, 1, &[shares(1, 1)]).unwrap_err();
        assert!(matches!(frames[..], [StreamFrame::ConnectionClose { .. }]));
        assert_eq!(connection.total().amount.get(), 1);
    }

    #[test]
    fn totals_have_64_bits_and_streams_are_limited() {
        let mut connection = ReceivingConnection::new(Amount::MAX);
        assert!(pay(&mut connection, u64::MAX, &[shares(1, u64::MAX), shares(3, u64::MAX)]).is_ok());
        assert!(pay(&mut connection, 1, &[shares(1, 1)]).is_err());
        for id in 0..8 {
            assert!(pay(&mut connection, 0, &[shares(5 + id, 1)]).is_ok());
        }
        let frames = pay(&mut connection, 0, &[shares(99, 1)]).unwrap_err();
        assert_eq!(frames, [StreamFrame::ConnectionMaxStreamId { max_stream_id: 20 }]);
        assert_eq!(connection.total().packets, 9);
    }

    #[test]
    fn a_connection_ends_before_its_nonces_repeat() {
        let mut connection = ReceivingConnection::new(Amount::MAX);
        connection.total.packets = MAX_PACKETS - 1;
        assert!(pay(&mut connection, 1, &[]).is_ok());
        assert!(pay(&mut connection, 1, &[]).is_err());
    }
}
