//! The Interledger Dynamic Configuration Protocol (IL-RFC-31): a node asks its parent for its address.

use std::borrow::Cow;

use crate::address::IlpAddress;
use crate::field_error::{FieldError, Problem};
use crate::oer::{Reader, Writer};

/// The destination of the request, a [`peer_request`](crate::peer_request) without data.
pub const CONFIG_DESTINATION: &str = "peer.config";

/// The configuration that a parent node sends to its child (IL-DCP): the address and the asset of the child's account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChildConfig<'a> {
    /// The address that the child should use.
    pub address: IlpAddress<'a>,
    /// The number of decimal places of the amounts in packets.
    pub asset_scale: u8,
    /// The code of the asset, like `USD`.
    pub asset_code: Cow<'a, str>,
}

impl<'a> ChildConfig<'a> {
    /// Encodes the configuration.
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new();
        writer
            .octets(self.address.as_str().as_bytes())
            .bytes(&[self.asset_scale])
            .octets(self.asset_code.as_bytes());
        writer.into_bytes()
    }

    /// Decodes a configuration. Further bytes are ignored.
    ///
    /// # Errors
    /// A field is invalid or missing.
    pub fn decode(data: &'a [u8]) -> Result<Self, FieldError> {
        let mut reader = Reader::new(data);
        let address = IlpAddress::new(reader.ascii("client address")?);
        Ok(Self {
            address: address.map_err(|e| Problem::from(e).in_field("client address"))?,
            asset_scale: reader.u8("asset scale")?,
            asset_code: reader.utf8("asset code")?.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{Fulfill, Fulfillment, PEER_FULFILLMENT, Timestamp, peer_request, peer_response};

    #[test]
    fn request_has_the_specified_condition() {
        let request = peer_request(CONFIG_DESTINATION, Timestamp::from_unix_ms(0), &[]).unwrap();
        let condition = data_encoding::BASE64.encode(request.condition().as_bytes());
        assert_eq!(condition, "Zmh6rfhivXdsj8GLjp+OIAiXFIVu4jOzkCpZHQ1fKSU=");
        assert!(request.data().is_empty() && request.amount().get() == 0);
    }

    #[test]
    fn response_needs_the_known_fulfillment() {
        let address = IlpAddress::new("test.pop.a").unwrap();
        let data = ChildConfig { address, asset_scale: 18, asset_code: "FIL".into() }.encode();
        assert_eq!(hex::encode(&data), "0a746573742e706f702e61120346494c");
        let response = Fulfill::new(&PEER_FULFILLMENT, &data).unwrap();
        assert_eq!(peer_response(&response), Ok(&data[..]));
        let response = Fulfill::new(&Fulfillment::new([1; 32]), &data).unwrap();
        assert!(peer_response(&response).is_err());
    }

    proptest! {
        #[test]
        fn data_round_trips(segments in "[a-zA-Z0-9_~-]{1,200}", asset_scale: u8, asset_code: String) {
            let address = IlpAddress::new(format!("g.{segments}")).unwrap();
            let config = ChildConfig { address, asset_scale, asset_code: asset_code.as_str().into() };
            let encoded = config.encode();
            prop_assert_eq!(ChildConfig::decode(&encoded), Ok(config));
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(data: Vec<u8>) {
            if let Ok(config) = ChildConfig::decode(&data) {
                prop_assert!(data.starts_with(&config.encode()));
            }
        }
    }
}
