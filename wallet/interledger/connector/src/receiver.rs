//! Receives money on STREAM connections.

use std::sync::Arc;

use pop_ilp::stream::{SharedSecret, StreamFrame, StreamKeys, StreamPacket};
use pop_ilp::{Amount, Fulfill, IlpAddress, IlpErrorCode, PacketType, Prepare, Reject, RejectFields};

use crate::routes::Asset;
use crate::service::{Incoming, NodeStore, Service};

/// A trait for the STREAM connections on which this node is paid, which a [`StreamReceiver`] uses.
pub trait ConnectionStore: NodeStore {
    /// Returns the secret of the connection to which an address belongs.
    fn secret(&self, destination: &IlpAddress<'_>) -> Option<SharedSecret>;

    /// Returns a random nonce for a response.
    fn nonce(&self) -> [u8; 12];

    /// Returns the asset in which the amounts of a connection arrive. Senders need it to enforce an exchange rate, and each
    /// response tells it. Returns `None` if it is not implemented.
    fn asset(&self, _destination: &IlpAddress<'_>) -> Option<Asset> {
        None
    }

    /// Decides whether to accept the money that a packet brings, and returns the frames of the response. Accepts all if
    /// it is not implemented.
    ///
    /// # Errors
    /// The money is rejected. The frames tell the sender why.
    fn accept(&self, _payment: &StreamPayment<'_>) -> Result<Frames, Frames> {
        Ok(Vec::new())
    }

    /// Ends a connection, because its sender has closed it with a packet that cannot be fulfilled.
    fn close(&self, _destination: &IlpAddress<'_>) {}
}

/// The frames of a response.
pub type Frames = Vec<StreamFrame<'static>>;

/// The money that a packet brings to a STREAM connection.
#[derive(Clone, Debug)]
pub struct StreamPayment<'a> {
    /// The address of the connection.
    pub destination: IlpAddress<'a>,
    /// The amount that has arrived.
    pub amount: Amount,
    /// The frames of the sender.
    pub frames: &'a [StreamFrame<'a>],
}

/// The receiver of STREAM payments. It fulfills packets of known connections if at least the amount has arrived that
/// their sender demands, and if the [`ConnectionStore`] accepts them. It ignores data and keeps no state.
#[derive(Debug)]
pub struct StreamReceiver<C> {
    connections: Arc<C>,
}

impl<C> StreamReceiver<C> {
    /// Creates a receiver.
    pub const fn new(connections: Arc<C>) -> Self {
        Self { connections }
    }
}

impl<C: ConnectionStore> Service<Incoming> for StreamReceiver<C> {
    async fn call(&self, request: Incoming) -> Result<Fulfill, Reject> {
        let prepare = request.prepare;
        // An observer must not learn whether the connection or only its data is unknown.
        let unexpected = || self.connections.reject(IlpErrorCode::UNEXPECTED_PAYMENT, "unexpected packet");
        let secret = self.connections.secret(&prepare.destination()).ok_or_else(unexpected)?;
        let keys = StreamKeys::new(&secret);
        let plaintext = keys.decrypt(prepare.data()).map_err(|_| unexpected())?;
        let packet = StreamPacket::decode(&plaintext).map_err(|_| unexpected())?;
        if packet.packet_type != PacketType::Prepare {
            return Err(unexpected());
        }
        let received = prepare.amount();
        let fulfillment = keys.fulfillment(prepare.data());
        if received < packet.amount || fulfillment.condition() != prepare.condition() {
            // Senders also use packets that cannot be fulfilled to measure the exchange rate, or to close the
            // connection.
            if packet.frames.iter().any(|frame| matches!(frame, StreamFrame::ConnectionClose { .. })) {
                self.connections.close(&prepare.destination());
            }
            return Err(self.reject(&keys, packet.sequence, &prepare, Vec::new()));
        }
        let destination = prepare.destination();
        let payment = StreamPayment { destination, amount: received, frames: &packet.frames };
        let frames = match self.connections.accept(&payment) {
            Ok(frames) => frames,
            Err(frames) => return Err(self.reject(&keys, packet.sequence, &prepare, frames)),
        };
        let response = response(PacketType::Fulfill, packet.sequence, received, frames);
        let data = self.encrypt(&keys, &prepare, response);
        Fulfill::new(&fulfillment, &data).map_err(|_| unexpected())
    }
}

impl<C: ConnectionStore> StreamReceiver<C> {
    /// Rejects a packet of a STREAM connection, and tells its sender the amount that has arrived.
    fn reject(&self, keys: &StreamKeys, sequence: u64, prepare: &Prepare, frames: Frames) -> Reject {
        let code = IlpErrorCode::FINAL_APPLICATION_ERROR;
        let data =
            self.encrypt(keys, prepare, response(PacketType::Reject, sequence, prepare.amount(), frames));
        let triggered_by = Some(self.connections.address().clone());
        let fields = RejectFields { code, triggered_by, message: "", data: &data };
        Reject::new(&fields).unwrap_or_else(|_| self.connections.reject(code, ""))
    }

    /// Adds the asset of the connection to the response to a packet, and encrypts it for the sender.
    fn encrypt(&self, keys: &StreamKeys, prepare: &Prepare, response: StreamPacket<'_>) -> Vec<u8> {
        let asset = self.connections.asset(&prepare.destination());
        let details = asset.as_ref().map(|asset| StreamFrame::ConnectionAssetDetails {
            asset_code: &asset.code,
            asset_scale: asset.scale,
        });
        let mut response = StreamPacket { frames: response.frames, ..response };
        response.frames.extend(details);
        // Responses have few frames, and so are never too long.
        keys.encrypt(self.connections.nonce(), &response.encode()).unwrap_or_default()
    }
}

/// Creates the STREAM packet that responds to a received one.
const fn response(
    packet_type: PacketType,
    sequence: u64,
    amount: Amount,
    frames: Frames,
) -> StreamPacket<'static> {
    StreamPacket { packet_type, sequence, amount, frames }
}
