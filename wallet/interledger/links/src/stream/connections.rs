//! The addresses at which money is received.

use std::collections::HashMap;

use aws_lc_rs::hmac::{self, HMAC_SHA256};
use data_encoding::BASE64URL_NOPAD;
use parking_lot::Mutex;
use pop_connector::{Asset, ConnectionStore, Frames, NodeStore, StreamPayment};
use pop_ilp::spsp::ReceiverDetails;
use pop_ilp::stream::SharedSecret;
use pop_ilp::{Amount, IlpAddress, IlpAddressError};
use tokio::sync::watch;

use super::receiving::{ReceivedTotal, ReceivingConnection};

/// The maximum number of connections with a state. When there is one more, the state of the least recently
/// used one is dropped, and its total begins at zero again.
const MAX_CONNECTIONS: usize = 10_000;
/// The maximum number of payments that one call of [`StreamConnections::report_idle`] reports. The others wait for the next
/// call, because each is written to disk.
const MAX_IDLE_REPORTS: usize = 500;
/// The lengths of the random part of an address, and of the limit after it, in bytes.
const RANDOM: usize = 16;
const LIMIT: usize = 8;

/// A received payment that is complete, because its sender has closed the connection or sends no more packets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedPayment {
    /// The receiver.
    pub receiver: String,
    /// The amount that has arrived, without earlier payments on the same connection.
    pub amount: Amount,
}

/// The STREAM connections on which a node is paid. Their secrets are derived from one seed, so an address needs no
/// memory until the first packet arrives.
pub struct StreamConnections {
    address: IlpAddress<'static>,
    seed: hmac::Key,
    connections: Mutex<Connections>,
    /// The total that has arrived at each address that is watched, by token.
    watched: Mutex<HashMap<String, watch::Sender<Amount>>>,
    on_payment: Box<dyn Fn(ReceivedPayment) + Send + Sync>,
    asset_of: Box<AssetLookup>,
}

/// A function that returns the asset of a payment receiver.
type AssetLookup = dyn Fn(&str) -> Option<Asset> + Send + Sync;

/// The STREAM connections on which packets have arrived.
#[derive(Default)]
struct Connections {
    by_token: HashMap<String, UsedConnection>,
    last_packet: u64,
    /// The number of the last packet at the last call of [`StreamConnections::report_idle`].
    last_report: u64,
}

/// A STREAM connection on which packets have arrived.
struct UsedConnection {
    connection: ReceivingConnection,
    /// The number of the last packet on it.
    last_packet: u64,
    /// The part of the total that was passed to the observer of payments.
    reported: Amount,
}

impl UsedConnection {
    /// Returns the amount that has arrived since the last call.
    fn take_unreported(&mut self) -> Amount {
        let total = self.connection.total().amount;
        let reported = std::mem::replace(&mut self.reported, total);
        Amount::new(total.get().saturating_sub(reported.get()))
    }
}

impl Connections {
    /// Makes space for a connection. Returns the token of the one that was dropped for it, and what was not reported.
    fn evict_for(&mut self, token: &str) -> Option<(String, Amount)> {
        if self.by_token.len() < MAX_CONNECTIONS || self.by_token.contains_key(token) {
            return None;
        }
        let oldest = self.by_token.iter().min_by_key(|(_, used)| used.last_packet);
        let oldest = oldest.map(|(token, _)| token.clone())?;
        let mut used = self.by_token.remove(&oldest)?;
        Some((oldest, used.take_unreported()))
    }

    /// Returns a connection, and creates it if it does not exist. Call [`Self::evict_for`] before.
    fn get(&mut self, token: &str, receive_max: Amount) -> &mut UsedConnection {
        self.last_packet += 1;
        let new = || UsedConnection {
            connection: ReceivingConnection::new(receive_max),
            last_packet: 0,
            reported: Amount::ZERO,
        };
        let used = self.by_token.entry(token.to_owned()).or_insert_with(new);
        used.last_packet = self.last_packet;
        used
    }
}

impl StreamConnections {
    /// Creates the connections of a node with this address. With the same seed, addresses stay valid after a
    /// restart.
    pub fn new(address: IlpAddress<'static>, seed: &[u8; 32]) -> Self {
        let seed = hmac::Key::new(HMAC_SHA256, seed);
        let (connections, watched) = (Mutex::default(), Mutex::default());
        Self { address, seed, connections, watched, on_payment: Box::new(drop), asset_of: Box::new(|_| None) }
    }

    /// Calls `observer` with each payment to a receiver that is complete.
    #[must_use]
    pub fn on_payment(self, observer: impl Fn(ReceivedPayment) + Send + Sync + 'static) -> Self {
        Self { on_payment: Box::new(observer), ..self }
    }

    /// Tells senders the asset that `asset_of` returns for the name of a receiver. The name is empty for connections from
    /// [`Self::open`].
    #[must_use]
    pub fn with_assets(self, asset_of: impl Fn(&str) -> Option<Asset> + Send + Sync + 'static) -> Self {
        Self { asset_of: Box::new(asset_of), ..self }
    }

    /// Returns the address and the secret of a new connection that accepts at most `receive_max` in total.
    ///
    /// # Errors
    /// The address of the node is too long.
    pub fn open(&self, receive_max: Amount) -> Result<ReceiverDetails, IlpAddressError> {
        self.open_for("", receive_max)
    }

    /// Like [`Self::open`], but for one of several payment receivers of the node. Its name is a part of the address.
    ///
    /// # Errors
    /// The address would be too long.
    pub fn open_for(&self, receiver: &str, receive_max: Amount) -> Result<ReceiverDetails, IlpAddressError> {
        let mut token = rand::random::<[u8; RANDOM]>().to_vec();
        token.extend(receive_max.get().to_be_bytes());
        token.extend(receiver.as_bytes());
        let token = BASE64URL_NOPAD.encode(&token);
        let destination = self.address.with_suffix(&token)?;
        Ok(ReceiverDetails { destination, shared_secret: self.derive_secret(&token) })
    }

    /// Returns the total amount that has arrived at an address since the process has started.
    pub fn received(&self, address: &IlpAddress<'_>) -> ReceivedTotal {
        let connections = self.connections.lock();
        let connection = self.token(address).and_then(|token| connections.by_token.get(token));
        connection.map(|used| used.connection.total()).unwrap_or_default()
    }

    /// Returns a watch channel with the total amount that arrives at an address from now on. Call [`Self::end`]
    /// afterwards.
    pub fn watch(&self, address: &IlpAddress<'_>) -> watch::Receiver<Amount> {
        let (sender, total) = watch::channel(Amount::ZERO);
        if let Some(token) = self.token(address) {
            self.watched.lock().insert(token.to_owned(), sender);
        }
        total
    }

    /// Rejects further payments to an address.
    pub fn end(&self, address: &IlpAddress<'_>) {
        let Some(token) = self.token(address) else { return };
        if let Some(limit) = receive_max(token) {
            let evicted = {
                let mut connections = self.connections.lock();
                let evicted = connections.evict_for(token);
                connections.get(token, limit).connection.close();
                evicted
            };
            self.report_evicted(evicted);
        }
        self.watched.lock().remove(token);
    }

    /// Returns the name of the payment receiver in an address, or `None` if it contains none. The address is
    /// not verified: only the fulfillment of a packet proves that it is valid.
    pub fn receiver(&self, address: &IlpAddress<'_>) -> Option<String> {
        self.token(address).and_then(receiver)
    }

    /// Passes the payments to the observer on which no packet has arrived since the last call, because their senders have
    /// not closed the connections. Money that arrives later is another payment. Call it about once a minute.
    pub fn report_idle(&self) {
        let last_report = {
            let mut connections = self.connections.lock();
            let last_packet = connections.last_packet;
            std::mem::replace(&mut connections.last_report, last_packet)
        };
        self.report_until(last_report, MAX_IDLE_REPORTS);
    }

    /// Passes all payments to the observer that it does not know yet. Call it when no more packets are accepted.
    pub fn report_all(&self) {
        self.report_until(u64::MAX, MAX_CONNECTIONS);
    }

    /// Passes up to `maximum` payments to the observer whose last packet has at most this number.
    fn report_until(&self, last_packet: u64, maximum: usize) {
        let payments: Vec<_> = {
            let mut connections = self.connections.lock();
            let idle = connections.by_token.iter_mut().filter(|(_, used)| used.last_packet <= last_packet);
            let payments = idle.map(|(token, used)| (token, used.take_unreported()));
            let payments = payments.filter(|(_, amount)| *amount > Amount::ZERO).take(maximum);
            payments.map(|(token, amount)| (token.clone(), amount)).collect()
        };
        payments.iter().for_each(|(token, amount)| self.report(token, *amount));
    }

    /// Passes a payment that is complete to the observer.
    fn report(&self, token: &str, amount: Amount) {
        if let Some(receiver) = receiver(token).filter(|_| amount > Amount::ZERO) {
            (self.on_payment)(ReceivedPayment { receiver, amount });
        }
    }

    /// Passes the payment on a dropped connection to the observer, as its end would not be noticed.
    fn report_evicted(&self, evicted: Option<(String, Amount)>) {
        if let Some((token, amount)) = evicted {
            self.report(&token, amount);
        }
    }

    /// Returns the segment of an address that identifies the connection. Senders can add more segments.
    fn token<'a>(&self, address: &'a IlpAddress<'_>) -> Option<&'a str> {
        let rest = address.as_str().strip_prefix(self.address.as_str())?.strip_prefix('.')?;
        rest.split('.').next()
    }

    /// Derives the secret of a connection from the whole token in its address. So a sender that changes the limit in it
    /// does not know the secret.
    fn derive_secret(&self, token: &str) -> SharedSecret {
        let mut secret = [0; 32];
        secret.copy_from_slice(hmac::sign(&self.seed, token.as_bytes()).as_ref());
        SharedSecret::new(secret)
    }
}

/// Does not print the seed.
impl std::fmt::Debug for StreamConnections {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StreamConnections").field("address", &self.address).finish_non_exhaustive()
    }
}

/// Returns the maximum amount in the token that identifies a connection.
fn receive_max(token: &str) -> Option<Amount> {
    let token = BASE64URL_NOPAD.decode(token.as_bytes()).ok()?;
    let limit = token.get(RANDOM..RANDOM + LIMIT)?.try_into().ok()?;
    Some(Amount::new(u64::from_be_bytes(limit)))
}

/// Returns the name of the payment receiver in the token that identifies a connection.
fn receiver(token: &str) -> Option<String> {
    let token = BASE64URL_NOPAD.decode(token.as_bytes()).ok()?;
    let name = token.get(RANDOM + LIMIT..).filter(|name| !name.is_empty())?;
    String::from_utf8(name.to_vec()).ok()
}

impl NodeStore for StreamConnections {
    fn address(&self) -> &IlpAddress<'static> {
        &self.address
    }
}

impl ConnectionStore for StreamConnections {
    fn secret(&self, destination: &IlpAddress<'_>) -> Option<SharedSecret> {
        let token = self.token(destination)?;
        receive_max(token).map(|_| self.derive_secret(token))
    }

    fn nonce(&self) -> [u8; 12] {
        rand::random()
    }

    fn asset(&self, destination: &IlpAddress<'_>) -> Option<Asset> {
        (self.asset_of)(&self.receiver(destination).unwrap_or_default())
    }

    fn accept(&self, payment: &StreamPayment<'_>) -> Result<Frames, Frames> {
        let token = self.token(&payment.destination).ok_or_else(Vec::new)?;
        let limit = receive_max(token).ok_or_else(Vec::new)?;
        let (result, complete, evicted) = {
            let mut connections = self.connections.lock();
            let evicted = connections.evict_for(token);
            let used = connections.get(token, limit);
            let result = used.connection.accept(payment);
            // Nothing is accepted on a closed connection, so this packet has closed it.
            let is_complete = result.is_ok() && used.connection.total().is_closed;
            (result, is_complete.then(|| used.take_unreported()), evicted)
        };
        self.report_evicted(evicted);
        if let (Ok(_), Some(watched)) = (&result, self.watched.lock().get(token)) {
            watched.send_modify(|sum| *sum = Amount::new(sum.get().saturating_add(payment.amount.get())));
        }
        if let Some(amount) = complete {
            self.report(token, amount);
        }
        result
    }

    fn close(&self, destination: &IlpAddress<'_>) {
        let Some(token) = self.token(destination) else { return };
        let closed = {
            let mut connections = self.connections.lock();
            let open = connections.by_token.get_mut(token);
            open.filter(|used| !used.connection.total().is_closed).map(|used| {
                used.connection.close();
                used.take_unreported()
            })
        };
        if let Some(amount) = closed {
            self.report(token, amount);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use pop_ilp::stream::{CloseCode, StreamFrame};

    use super::*;

    #[test]
    fn payments_to_receivers_are_reported_once() {
        let reports = Arc::new(Mutex::new(Vec::new()));
        let observer = Arc::clone(&reports);
        let connections = StreamConnections::new("test.pop".parse().unwrap(), &[1; 32])
            .on_payment(move |payment| observer.lock().push(payment));
        let close = [StreamFrame::ConnectionClose { code: CloseCode::NO_ERROR, message: "" }];
        for (receiver, frames) in [("bob+shop", &close[..]), ("alice", &[]), ("", &close)] {
            let destination = connections.open_for(receiver, Amount::new(100)).unwrap().destination;
            assert_eq!(connections.receiver(&destination).unwrap_or_default(), receiver);
            for (amount, frames) in [(7, &[][..]), (5, frames)] {
                let destination = destination.clone();
                let payment = StreamPayment { destination, amount: Amount::new(amount), frames };
                connections.accept(&payment).unwrap();
            }
            connections.close(&destination);
            connections.close(&destination);
        }
        let expected = ["bob+shop", "alice"]
            .map(|receiver| ReceivedPayment { receiver: receiver.to_owned(), amount: Amount::new(12) });
        assert_eq!(*reports.lock(), expected);
    }

    /// The last packet of a sender can be lost, and a sender that crashes never sends it.
    #[test]
    fn payments_without_an_end_are_reported_when_no_more_packets_arrive() {
        let reports = Arc::new(Mutex::new(Vec::new()));
        let observer = Arc::clone(&reports);
        let connections = StreamConnections::new("test.pop".parse().unwrap(), &[1; 32])
            .on_payment(move |payment| observer.lock().push(payment.amount.get()));
        let destination = connections.open_for("bob", Amount::MAX).unwrap().destination;
        let receive = |amount| {
            let payment =
                StreamPayment { destination: destination.clone(), amount: Amount::new(amount), frames: &[] };
            connections.accept(&payment).unwrap();
        };
        receive(7);
        connections.report_idle();
        receive(5);
        connections.report_idle();
        assert!(reports.lock().is_empty());
        connections.report_idle();
        connections.report_idle();
        assert_eq!(*reports.lock(), [12]);
        receive(3);
        connections.report_all();
        connections.close(&destination);
        assert_eq!(*reports.lock(), [12, 3]);
    }

    #[test]
    fn payments_on_dropped_connections_are_reported() {
        let reports = Arc::new(Mutex::new(Vec::new()));
        let observer = Arc::clone(&reports);
        let connections = StreamConnections::new("test.pop".parse().unwrap(), &[1; 32])
            .on_payment(move |payment| observer.lock().push(payment.amount.get()));
        for amount in 1..=u64::try_from(MAX_CONNECTIONS).unwrap() + 2 {
            let destination = connections.open_for("bob", Amount::MAX).unwrap().destination;
            let payment = StreamPayment { destination, amount: Amount::new(amount), frames: &[] };
            connections.accept(&payment).unwrap();
        }
        assert_eq!(*reports.lock(), [1, 2]);
    }
}
