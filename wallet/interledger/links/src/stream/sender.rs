//! The state machine that sends a payment.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use pop_ilp::spsp::ReceiverDetails;
use pop_ilp::stream::{CloseCode, StreamFrame, StreamKeys, StreamPacket};
use pop_ilp::{
    Amount, AmountTooLarge, Condition, Fulfill, IlpAddress, IlpErrorCode, PacketType, Prepare, PrepareFields,
    Reject, Timestamp,
};

use super::congestion::Congestion;
use super::path_rate::PathRate;

/// The stream that carries the money. Clients use odd numbers.
const STREAM_ID: u64 = 1;
/// The number of packets after which a connection must be closed, because their random nonces could repeat.
const MAX_PACKETS: u64 = 1 << 31;
/// How long the sender tries without a fulfilled packet.
const MAX_SILENCE: Duration = Duration::from_secs(30);
/// The time in which the receiver should confirm the end of the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// A payment to be sent: the receiver, the amount and the deadline.
#[derive(Clone, Debug)]
pub struct Payment {
    /// The receiver.
    pub receiver: ReceiverDetails,
    /// How much to pay.
    pub goal: PaymentGoal,
    /// The worst exchange rate that the sender accepts. A packet for which less would arrive is rejected by
    /// the receiver, and costs nothing.
    pub minimum_rate: PathRate,
    /// The address of the sender, if the receiver should know it.
    pub source_address: Option<IlpAddress<'static>>,
}

/// The amount of a payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PaymentGoal {
    /// Send this amount, in units of the sender.
    Send(Amount),
    /// Send until this amount has arrived, in units of the receiver. Rounding can add less than one unit of
    /// the sender for each packet.
    Deliver(Amount),
}

/// The limits of a payment at a known exchange rate. They hold whatever the receiver reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PaymentLimits {
    /// The most that is sent, in units of the sender.
    pub amount: Amount,
    /// The time after which no more packets are sent.
    pub until: Instant,
}

/// The result of a payment. The totals are exact, also if it has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PaymentReport {
    /// The amount that was sent, in units of the sender.
    pub sent: Amount,
    /// The amount that has arrived, in units of the receiver.
    pub delivered: Amount,
    /// The number of packets with money that were fulfilled.
    pub packets: u64,
    /// The reason why less than the goal was reached.
    pub error: Option<PaymentError>,
}

/// The reason why a payment is not complete.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PaymentError {
    /// The exchange rate is worse than the minimum.
    #[error("the exchange rate is worse than the minimum")]
    Rate,
    /// The rest is so small that nothing would arrive.
    #[error("nothing would arrive of the rest")]
    TooSmall,
    /// The receiver accepts no more money.
    #[error("the receiver accepts no more money")]
    ReceiverLimit,
    /// The receiver has closed the connection.
    #[error("the receiver has closed the connection")]
    Closed,
    /// A packet was rejected, and would always be.
    #[error("rejected with {code}: {message}")]
    Rejected {
        /// The error code.
        code: IlpErrorCode,
        /// The message of the node that has rejected the packet.
        message: String,
    },
    /// The time limit was reached, or no packet was fulfilled for some time.
    #[error("the payment took too long")]
    Timeout,
    /// The rest would cost more than [`PaymentLimits::amount`].
    #[error("the rest would cost more than the limit of the payment")]
    Limit,
    /// The connection has sent as many packets as its encryption allows.
    #[error("the connection has reached its limit of packets")]
    PacketLimit,
}

/// What the caller of a payment's [`Sender`] must do next.
#[derive(Debug)]
pub enum Step {
    /// Send a packet, and pass the response to [`Sender::on_response`].
    Send {
        /// The number of the packet.
        sequence: u64,
        /// The packet.
        prepare: Prepare,
    },
    /// Wait for a response, at most until this time.
    Wait(Instant),
    /// The payment has ended.
    Done(PaymentReport),
}

/// The state machine that sends one payment over STREAM. It performs no I/O: [`pay`](super::pay()) sends its packets.
///
/// It first sends a packet that cannot be fulfilled, to measure the exchange rate. Then it sends the money in
/// packets of equal size, as many at the same time as the connectors accept, and closes the connection.
#[derive(Debug)]
pub struct Sender {
    payment: Payment,
    keys: StreamKeys,
    phase: Phase,
    congestion: Congestion,
    in_flight: HashMap<u64, InFlight>,
    last_sequence: u64,
    report: PaymentReport,
    /// What the receiver still accepts.
    receivable: Amount,
    /// Set if the exchange rate was known at the start. The connection then stays open after the last packet.
    limits: Option<PaymentLimits>,
    /// The time of the last fulfilled packet, or of the start.
    last_success: Instant,
}

/// The phase of a payment: measuring the exchange rate, sending money, or closing the connection.
#[derive(Clone, Copy, Debug)]
enum Phase {
    /// A packet that cannot be fulfilled measures the exchange rate.
    Rate { amount: Amount },
    /// Packets with money are sent.
    Money { rate: PathRate },
    /// No more packets are sent. The receiver is told when those in flight are answered.
    Closing,
    /// The last packet was sent.
    Closed { deadline: Instant },
}

/// A packet that was sent and has no response yet.
#[derive(Clone, Copy, Debug)]
struct InFlight {
    kind: PacketKind,
    amount: Amount,
    /// The least amount with which the receiver fulfills the packet.
    minimum: Amount,
    condition: Condition,
}

/// What a packet is for: to measure the exchange rate, to send money, or to close the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PacketKind {
    Rate,
    Money,
    Close,
}

impl Sender {
    /// Creates the sender of a payment that starts now.
    pub fn new(payment: Payment, now: Instant) -> Self {
        let (PaymentGoal::Send(amount) | PaymentGoal::Deliver(amount)) = payment.goal;
        Self {
            keys: StreamKeys::new(&payment.receiver.shared_secret),
            phase: if amount > Amount::ZERO { Phase::Rate { amount } } else { Phase::Closing },
            payment,
            congestion: Congestion::new(),
            in_flight: HashMap::new(),
            last_sequence: 0,
            report: PaymentReport::default(),
            receivable: Amount::MAX,
            limits: None,
            last_success: now,
        }
    }

    /// Creates the sender of a payment whose exchange rate is known. It does not measure the rate, and leaves the connection
    /// open for other payments.
    pub fn with_rate(payment: Payment, rate: PathRate, limits: PaymentLimits, now: Instant) -> Self {
        let sender = Self::new(payment, now);
        let phase = if let Phase::Rate { .. } = sender.phase { Phase::Money { rate } } else { sender.phase };
        Self { phase, limits: Some(limits), ..sender }
    }

    /// Returns the next step. `expires_at` is the expiry of a packet that is sent now, and `nonce` must be
    /// random.
    pub fn next(&mut self, now: Instant, expires_at: Timestamp, nonce: [u8; 12]) -> Step {
        let silence_ends = self.last_success + MAX_SILENCE;
        let ends_at = self.limits.map_or(silence_ends, |limits| limits.until.min(silence_ends));
        if now >= ends_at && matches!(self.phase, Phase::Rate { .. } | Phase::Money { .. }) {
            self.fail(PaymentError::Timeout);
        }
        let Some(packet) = self.next_packet(now) else {
            return match self.phase {
                Phase::Closed { deadline } if self.in_flight.is_empty() || now >= deadline => {
                    Step::Done(self.report())
                }
                Phase::Closed { deadline } => Step::Wait(deadline),
                Phase::Closing if self.in_flight.is_empty() => Step::Done(self.report()),
                Phase::Closing => Step::Wait(now + MAX_SILENCE),
                Phase::Rate { .. } | Phase::Money { .. } => {
                    Step::Wait(self.congestion.paused_until(now).unwrap_or(ends_at).min(ends_at))
                }
            };
        };
        self.last_sequence += 1;
        let prepare = self.encode(packet, expires_at, nonce);
        let sequence = self.last_sequence;
        self.in_flight.insert(sequence, InFlight { condition: prepare.condition(), ..packet });
        Step::Send { sequence, prepare }
    }

    /// Returns the result of the payment. If the connection fails after the last packet, the payment still counts as
    /// complete.
    fn report(&self) -> PaymentReport {
        PaymentReport { error: self.report.error.clone().filter(|_| !self.is_complete()), ..self.report }
    }

    /// Returns whether the whole amount of the payment has arrived.
    fn is_complete(&self) -> bool {
        match self.payment.goal {
            PaymentGoal::Send(total) => self.report.sent >= total,
            PaymentGoal::Deliver(total) => self.report.delivered >= total,
        }
    }

    /// Handles the response to a packet.
    pub fn on_response(&mut self, sequence: u64, response: &Result<Fulfill, Reject>, now: Instant) {
        let Some(packet) = self.in_flight.remove(&sequence) else { return };
        match response {
            Ok(fulfill) if fulfill.fulfillment().condition() == packet.condition => {
                self.on_fulfill(sequence, &packet, fulfill, now);
            }
            // Nothing was paid for a wrong fulfillment.
            Ok(_) => self.congestion.pause(now),
            Err(reject) => self.on_reject(sequence, &packet, reject, now),
        }
    }

    /// Returns the next packet, if one can be sent now.
    fn next_packet(&mut self, now: Instant) -> Option<InFlight> {
        let packet = |kind, amount, minimum| {
            Some(InFlight { kind, amount, minimum, condition: Condition::new([0; 32]) })
        };
        match self.phase {
            Phase::Rate { amount } => {
                let can_send = self.in_flight.is_empty() && self.congestion.paused_until(now).is_none();
                if can_send { packet(PacketKind::Rate, amount, Amount::ZERO) } else { None }
            }
            Phase::Money { rate } => {
                if self.last_sequence >= MAX_PACKETS - 1 {
                    self.fail(PaymentError::PacketLimit);
                    return self.next_packet(now);
                }
                let rest = self.rest(rate);
                if rest == Amount::ZERO {
                    if self.in_flight.is_empty() {
                        if !self.is_complete() {
                            self.fail(PaymentError::Limit);
                        }
                        self.phase = Phase::Closing;
                        return self.next_packet(now);
                    }
                    return None;
                }
                let can_send = self.congestion.has_capacity(self.in_flight.len());
                if !can_send || self.congestion.paused_until(now).is_some() {
                    return None;
                }
                let amount = equal_part(rest, self.congestion.packet_amount());
                packet(PacketKind::Money, amount, self.payment.minimum_rate.delivered(amount))
            }
            Phase::Closing if self.limits.is_none() && self.in_flight.is_empty() => {
                self.phase = Phase::Closed { deadline: now + CLOSE_TIMEOUT };
                packet(PacketKind::Close, Amount::ZERO, Amount::ZERO)
            }
            Phase::Closing | Phase::Closed { .. } => None,
        }
    }

    /// Returns how much more can be sent now: the part of the payment that is neither sent nor in flight, within the limits of
    /// the payment and its receiver.
    fn rest(&self, rate: PathRate) -> Amount {
        let in_flight: u128 = self.in_flight.values().map(|packet| u128::from(packet.amount.get())).sum();
        let in_flight = Amount::new(u64::try_from(in_flight).unwrap_or(u64::MAX));
        let rest = match self.payment.goal {
            PaymentGoal::Send(total) => minus(minus(total, self.report.sent), in_flight),
            PaymentGoal::Deliver(total) => {
                let missing = minus(minus(total, self.report.delivered), rate.delivered(in_flight));
                rate.source(missing).unwrap_or(Amount::ZERO)
            }
        };
        let rest = match self.limits {
            Some(limits) => rest.min(minus(minus(limits.amount, self.report.sent), in_flight)),
            None => rest,
        };
        let receivable = minus(self.receivable, rate.delivered(in_flight));
        if self.receivable == Amount::MAX { rest } else { rest.min(rate.source(receivable).unwrap_or(rest)) }
    }

    /// Encodes a packet of the payment.
    fn encode(&self, packet: InFlight, expires_at: Timestamp, nonce: [u8; 12]) -> Prepare {
        let mut frames = Vec::new();
        if let Some(address) = self.payment.source_address.clone().filter(|_| self.last_sequence == 1) {
            frames.push(StreamFrame::ConnectionNewAddress { address });
        }
        let (code, message) = (CloseCode::NO_ERROR, "");
        match packet.kind {
            PacketKind::Rate => {}
            PacketKind::Money => frames.push(StreamFrame::StreamMoney { stream_id: STREAM_ID, shares: 1 }),
            PacketKind::Close => frames.push(StreamFrame::ConnectionClose { code, message }),
        }
        let request = StreamPacket {
            packet_type: PacketType::Prepare,
            sequence: self.last_sequence,
            amount: packet.minimum,
            frames,
        };
        // Two frames at most, and the longest has an address of 1023 bytes.
        let data = self.keys.encrypt(nonce, &request.encode()).expect("the frames are short");
        let condition = match packet.kind {
            // No fulfillment is known for this condition, so the packet cannot cost anything. It is another one for each
            // packet, because connectors reject repeated conditions.
            PacketKind::Rate => Condition::new(*self.keys.fulfillment(&data).as_bytes()),
            PacketKind::Money | PacketKind::Close => self.keys.fulfillment(&data).condition(),
        };
        let destination = self.payment.receiver.destination.clone();
        let fields = PrepareFields { amount: packet.amount, expires_at, condition, destination, data: &data };
        Prepare::new(&fields).expect("the frames are short")
    }

    /// Handles a packet that was fulfilled: counts the money that has arrived.
    fn on_fulfill(&mut self, sequence: u64, packet: &InFlight, fulfill: &Fulfill, now: Instant) {
        let plaintext = self.keys.decrypt(fulfill.data()).unwrap_or_default();
        let response = read_response(&plaintext, PacketType::Fulfill, sequence);
        if packet.kind == PacketKind::Money {
            // A receiver must fulfill no packet with less than the minimum. If it reports less, it only wants to be paid again.
            let reported = response.as_ref().map_or(Amount::ZERO, |response| response.amount);
            let delivered = reported.max(packet.minimum);
            self.report.sent = plus(self.report.sent, packet.amount);
            self.report.delivered = plus(self.report.delivered, delivered);
            self.report.packets += 1;
            self.last_success = now;
            self.congestion.on_fulfill(packet.amount);
        }
        self.on_frames(response.as_ref());
    }

    /// Handles a packet that was rejected by a connector or by the receiver.
    fn on_reject(&mut self, sequence: u64, packet: &InFlight, reject: &Reject, now: Instant) {
        if packet.kind == PacketKind::Close {
            return;
        }
        if reject.code() == IlpErrorCode::FINAL_APPLICATION_ERROR {
            let plaintext = self.keys.decrypt(reject.data()).unwrap_or_default();
            if let Some(response) = read_response(&plaintext, PacketType::Reject, sequence) {
                return self.on_receiver_reject(packet, &response, now);
            }
        }
        match reject.code() {
            IlpErrorCode::AMOUNT_TOO_LARGE => self.on_amount_too_large(packet, reject),
            IlpErrorCode::INSUFFICIENT_SOURCE_AMOUNT => self.on_too_small(packet),
            IlpErrorCode::INSUFFICIENT_LIQUIDITY => {
                self.congestion.on_insufficient_liquidity(packet.amount);
                self.congestion.on_overload(sequence, self.last_sequence, now);
                self.reduce_rate_packet();
            }
            code if code.is_final() => {
                self.fail(PaymentError::Rejected { code, message: reject.message().to_owned() });
            }
            _ => self.congestion.on_overload(sequence, self.last_sequence, now),
        }
    }

    /// Handles a packet that has reached the receiver and was rejected there.
    fn on_receiver_reject(&mut self, packet: &InFlight, response: &StreamPacket<'_>, now: Instant) {
        self.on_frames(Some(response));
        match (self.phase, packet.kind) {
            (Phase::Rate { .. }, PacketKind::Rate) => match PathRate::new(packet.amount, response.amount) {
                Some(rate) if response.amount > Amount::ZERO => {
                    if rate < self.payment.minimum_rate {
                        self.fail(PaymentError::Rate);
                    } else {
                        self.last_success = now;
                        self.phase = Phase::Money { rate };
                    }
                }
                _ => self.on_too_small(packet),
            },
            (Phase::Money { .. }, PacketKind::Money) if response.amount < packet.minimum => {
                self.fail(PaymentError::Rate);
            }
            (Phase::Money { .. }, PacketKind::Money) if response.amount > self.receivable => {
                self.fail(PaymentError::ReceiverLimit);
            }
            _ => self.congestion.pause(now),
        }
    }

    /// Handles the frames in a response of the receiver, such as limits.
    fn on_frames(&mut self, response: Option<&StreamPacket<'_>>) {
        for frame in response.map(|response| &response.frames).into_iter().flatten() {
            match frame {
                StreamFrame::ConnectionClose { .. }
                | StreamFrame::StreamClose { stream_id: STREAM_ID, .. } => {
                    self.fail(PaymentError::Closed);
                }
                StreamFrame::StreamMaxMoney { stream_id: STREAM_ID, receive_max, total_received } => {
                    // Responses can arrive in another order, but the total only grows.
                    self.receivable = if *receive_max == Amount::MAX {
                        Amount::MAX
                    } else {
                        minus(*receive_max, (*total_received).max(self.report.delivered))
                    };
                }
                _ => {}
            }
        }
        if self.receivable == Amount::ZERO {
            self.fail(PaymentError::ReceiverLimit);
        }
    }

    /// Reduces the size of the packets after a connector has rejected one as too large.
    fn on_amount_too_large(&mut self, packet: &InFlight, reject: &Reject) {
        let details = AmountTooLarge::decode(reject.data()).ok();
        // The amounts are in units of the connector. Without them, smaller packets are tried.
        let maximum = details
            .and_then(|details| PathRate::new(details.received, details.maximum))
            .map_or(Amount::new(packet.amount.get() / 2), |rate| rate.delivered(packet.amount));
        let maximum = maximum.min(Amount::new(packet.amount.get().saturating_sub(1)));
        if self.congestion.limit_packet(maximum) {
            self.reduce_rate_packet();
        } else {
            self.fail(PaymentError::TooSmall);
        }
    }

    /// Handles a packet that was so small that nothing of it has arrived.
    fn on_too_small(&mut self, packet: &InFlight) {
        match (&mut self.phase, self.payment.goal) {
            // The units of the receiver are much larger, and the first packet was only a guess.
            (Phase::Rate { amount }, PaymentGoal::Deliver(_)) if packet.amount.get() < u64::MAX / 1000 => {
                *amount = Amount::new(packet.amount.get() * 1000);
            }
            _ => self.fail(PaymentError::TooSmall),
        }
    }

    /// Reduces the packet that measures the exchange rate to the new size limit.
    fn reduce_rate_packet(&mut self) {
        if let Phase::Rate { amount } = &mut self.phase {
            *amount = (*amount).min(self.congestion.packet_amount());
        }
    }

    /// Stops the payment because of an error. Only the first error is reported.
    fn fail(&mut self, error: PaymentError) {
        if matches!(self.phase, Phase::Rate { .. } | Phase::Money { .. }) {
            self.report.error.get_or_insert(error);
            self.phase = Phase::Closing;
        }
    }
}

/// Decodes the receiver's response to a packet. Returns `None` if it belongs to another packet.
fn read_response(plaintext: &[u8], packet_type: PacketType, sequence: u64) -> Option<StreamPacket<'_>> {
    let response = StreamPacket::decode(plaintext).ok()?;
    (response.packet_type == packet_type && response.sequence == sequence).then_some(response)
}

/// Divides `amount` into the smallest number of equal parts of at most `maximum`, and returns the first one.
/// So no small rest is left, of which nothing would arrive.
fn equal_part(amount: Amount, maximum: Amount) -> Amount {
    let parts = amount.get().div_ceil(maximum.get().max(1)).max(1);
    Amount::new(amount.get().div_ceil(parts))
}

/// Returns the difference of two amounts, or zero if it is negative.
fn minus(a: Amount, b: Amount) -> Amount {
    Amount::new(a.get().saturating_sub(b.get()))
}

/// Returns the sum of two amounts, or the maximum if it is larger.
fn plus(a: Amount, b: Amount) -> Amount {
    Amount::new(a.get().saturating_add(b.get()))
}

#[cfg(test)]
mod tests;
