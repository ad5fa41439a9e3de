//! Messages between the settlement engines of neighbours, according to IL-RFC-38, and requests to pay a debt.

use crate::address::IlpAddress;
use crate::amount::Amount;
use crate::condition::Condition;
use crate::field_error::FieldError;
use crate::oer::{Reader, Writer};
use crate::prepare::{Prepare, PrepareFields};
use crate::reconciliation::read_flag;
use crate::timestamp::Timestamp;

/// The destination of the packets. Connectors do not forward them.
pub const SETTLEMENT_ADDRESS: IlpAddress<'static> = IlpAddress::from_checked("peer.settle");
/// The destination of requests to pay what the other node owes. They are [`peer_request`](crate::peer_request)s without data,
/// and the response is a [`Withdrawal`].
pub const WITHDRAWAL_DESTINATION: &str = "peer.pop.withdraw";
/// The SHA-256 digest of the empty string. The response has the [`PEER_FULFILLMENT`](crate::PEER_FULFILLMENT) all the same.
const CONDITION: Condition = Condition::new([
    0xe3, 0xb0, 0xc4, 0x42, 0x98, 0xfc, 0x1c, 0x14, 0x9a, 0xfb, 0xf4, 0xc8, 0x99, 0x6f, 0xb9, 0x24, 0x27,
    0xae, 0x41, 0xe4, 0x64, 0x9b, 0x93, 0x4c, 0xa4, 0x95, 0x99, 0x1b, 0x78, 0x52, 0xb8, 0x55,
]);

/// Encodes the packet with a message for the settlement engine of a neighbour.
///
/// # Errors
/// The message is too long.
pub fn settlement_message(expires_at: Timestamp, message: &[u8]) -> Result<Prepare, FieldError> {
    let destination = SETTLEMENT_ADDRESS;
    Prepare::new(&PrepareFields {
        amount: Amount::ZERO,
        expires_at,
        condition: CONDITION,
        destination,
        data: message,
    })
}

/// Returns whether a packet is a valid message for the settlement engine: it has the fixed condition and no amount.
pub fn is_settlement_message(prepare: &Prepare) -> bool {
    prepare.amount() == Amount::ZERO && prepare.condition() == CONDITION
}

/// The response of a node that was asked to pay its debt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Withdrawal {
    /// The debt of this node, in the unit of the account.
    pub debt: Amount,
    /// Whether it is being paid. Otherwise, the administrator of this node decides.
    pub is_paid: bool,
}

impl Withdrawal {
    /// Encodes the response.
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new();
        writer.bytes(&self.debt.get().to_be_bytes()).bytes(&[self.is_paid.into()]);
        writer.into_bytes()
    }

    /// Decodes a response.
    ///
    /// # Errors
    /// A field is invalid or missing.
    pub fn decode(data: &[u8]) -> Result<Self, FieldError> {
        let mut reader = Reader::new(data);
        let debt = Amount::new(reader.u64("debt")?);
        Ok(Self { debt, is_paid: read_flag(reader.u8("payment")?, "payment")? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_to_a_withdrawal_round_trips() {
        for is_paid in [false, true] {
            let withdrawal = Withdrawal { debt: Amount::new(258), is_paid };
            let bytes = withdrawal.encode();
            assert_eq!(bytes, [0, 0, 0, 0, 0, 0, 1, 2, is_paid.into()]);
            assert_eq!(Withdrawal::decode(&bytes), Ok(withdrawal));
        }
        assert!(Withdrawal::decode(&[0; 8]).is_err() && Withdrawal::decode(&[2; 9]).is_err());
    }

    #[test]
    fn message_has_the_bytes_of_the_specification() {
        let expires_at = Timestamp::from_unix_ms(1_577_836_800_000);
        let packet = settlement_message(expires_at, b"hello").unwrap();
        assert!(is_settlement_message(&packet));
        let fields = [
            "0c4b",             // Prepare of 75 bytes
            "0000000000000000", // no amount
            &hex::encode("20200101000000000"),
            "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
            "0b706565722e736574746c65", // peer.settle
            "0568656c6c6f",
        ];
        assert_eq!(hex::encode(packet.as_bytes()), fields.concat());
    }
}
