//! Packets that offer money.

use std::ops::Range;

use bytes::{Bytes, BytesMut};

use crate::address::IlpAddress;
use crate::amount::Amount;
use crate::condition::Condition;
use crate::field_error::{FieldError, Problem};
use crate::oer::{Reader, octets_size};
use crate::packet::{MAX_DATA, PacketType, check_data, contents, write_envelope};
use crate::timestamp::{FIXED_LENGTH, Timestamp};

/// The size of an encoded amount.
const AMOUNT_SIZE: usize = 8;

/// An ILP Prepare packet: an amount for the node that returns the preimage of the condition before the expiry.
///
/// It owns the encoded packet. [`set_amount`](Self::set_amount) and [`set_expires_at`](Self::set_expires_at) change
/// the buffer in place, and [`into_bytes`](Self::into_bytes) returns it for the next connector without a copy.
#[derive(Clone, Debug)]
pub struct Prepare {
    packet: BytesMut,
    /// The position of the first field, the amount. The expiry follows it.
    contents: usize,
    amount: Amount,
    expires_at: Timestamp,
    condition: Condition,
    destination: Range<usize>,
    data: Range<usize>,
}

/// The fields of a new [`Prepare`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrepareFields<'a> {
    /// The amount, in the asset of the account to which the packet is sent.
    pub amount: Amount,
    /// The time after which the packet cannot be fulfilled.
    pub expires_at: Timestamp,
    /// The condition.
    pub condition: Condition,
    /// The address of the receiver.
    pub destination: IlpAddress<'a>,
    /// Data for the receiver, at most [`MAX_DATA`] bytes.
    pub data: &'a [u8],
}

impl Prepare {
    /// Encodes a packet.
    ///
    /// # Errors
    /// The data is too long.
    pub fn new(fields: &PrepareFields<'_>) -> Result<Self, FieldError> {
        check_data(fields.data)?;
        let destination = fields.destination.as_str().as_bytes();
        let size = AMOUNT_SIZE
            + FIXED_LENGTH
            + fields.condition.as_bytes().len()
            + octets_size(destination.len())
            + octets_size(fields.data.len());
        let mut writer = write_envelope(PacketType::Prepare, size);
        writer
            .bytes(&fields.amount.get().to_be_bytes())
            .bytes(&fields.expires_at.to_fixed())
            .bytes(fields.condition.as_bytes())
            .octets(destination)
            .octets(fields.data);
        Self::decode(Bytes::from(writer.into_bytes()))
    }

    /// Decodes a Prepare packet. The buffer is copied only if it is shared. Bytes after the packet are removed.
    ///
    /// # Errors
    /// It is not a valid Prepare packet.
    pub fn decode(packet: impl Into<BytesMut>) -> Result<Self, FieldError> {
        let mut packet = packet.into();
        let contents = contents(&packet, PacketType::Prepare)?;
        packet.truncate(contents.end);
        let mut reader = Reader::new(&packet[contents.start..]);
        let position = |reader: &Reader<'_>| packet.len() - reader.rest().len();

        let amount = Amount::new(reader.u64("amount")?);
        let expires_at = Timestamp::parse_fixed(&reader.array("expiry")?);
        let condition = Condition::new(reader.array("condition")?);
        let destination = reader.ascii("destination")?;
        IlpAddress::new(destination).map_err(|e| Problem::from(e).in_field("destination"))?;
        let destination = position(&reader) - destination.len()..position(&reader);
        let length = reader.octets_up_to("data", MAX_DATA)?.len();
        let data = position(&reader) - length..position(&reader);
        Ok(Self {
            contents: contents.start,
            amount,
            expires_at: expires_at.ok_or(Problem::Time.in_field("expiry"))?,
            condition,
            destination,
            data,
            packet,
        })
    }

    /// Returns the amount that the packet offers.
    pub const fn amount(&self) -> Amount {
        self.amount
    }

    /// Returns the time after which the packet cannot be fulfilled.
    pub const fn expires_at(&self) -> Timestamp {
        self.expires_at
    }

    /// Returns the condition that the receiver must fulfill.
    pub const fn condition(&self) -> Condition {
        self.condition
    }

    /// Returns the address of the receiver.
    pub fn destination(&self) -> IlpAddress<'_> {
        // `decode` has checked the text.
        IlpAddress::from_checked(
            std::str::from_utf8(&self.packet[self.destination.clone()]).unwrap_or_default(),
        )
    }

    /// Returns the data for the receiver.
    pub fn data(&self) -> &[u8] {
        &self.packet[self.data.clone()]
    }

    /// Changes the amount in the encoded packet.
    pub fn set_amount(&mut self, amount: Amount) {
        self.amount = amount;
        self.packet[self.contents..][..AMOUNT_SIZE].copy_from_slice(&amount.get().to_be_bytes());
    }

    /// Changes the expiry in the encoded packet.
    pub fn set_expires_at(&mut self, expires_at: Timestamp) {
        self.expires_at = expires_at;
        let expiry = self.contents + AMOUNT_SIZE;
        self.packet[expiry..][..FIXED_LENGTH].copy_from_slice(&expires_at.to_fixed());
    }

    /// Returns the encoded packet.
    pub fn as_bytes(&self) -> &[u8] {
        &self.packet
    }

    /// Returns the encoded packet without a copy.
    pub fn into_bytes(self) -> Bytes {
        self.packet.freeze()
    }
}

/// Compares the encoded packets.
impl PartialEq for Prepare {
    fn eq(&self, other: &Self) -> bool {
        self.packet == other.packet
    }
}

impl Eq for Prepare {}
