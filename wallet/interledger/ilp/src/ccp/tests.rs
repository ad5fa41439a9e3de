use proptest::prelude::*;

use super::*;
use crate::{PEER_FULFILLMENT, Prepare, Timestamp, peer_request};

/// The packets in the tests of the npm package `ilp-protocol-ccp` 1.2.3.
const CONTROL: &str = "0c6c0000000000000000323031353036313630303031303030303066687aadf862bd776c8fc18b8e9f8e20089714856ee233\
                       b3902a591d0d5f292512706565722e726f7574652e636f6e74726f6c1f0170d1a134a0df4f47964f6e19e2ab37900000002\
                       0010203666f6f03626172";
const UPDATE: &str = "0c8201520000000000000000323031353036313630303031303030303066687aadf862bd776c8fc18b8e9f8e200897148\
                      56ee233b3902a591d0d5f292511706565722e726f7574652e757064617465820104bffbf6ad0ddc4d3ba1e5b4f0537365bd00\
                      0000340000002e00000032000075300d6578616d706c652e616c69636501020f6578616d706c652e7072656669783101010f65\
                      78616d706c652e707265666978317a6c7d85867c46a2fabfad1afa7a4a5e229ce574fcce63f5edeedfc03f8468ea01000f657\
                      8616d706c652e707265666978320102126578616d706c652e636f6e6e6563746f72310f6578616d706c652e70726566697832\
                      2b08e53fbcc17c5f1bd54ae0d9ad7ba39a5f9a7b126ca9b5c0945609a35324cc01025000000b68656c6c6f20776f726c64e00\
                      00104a0a0a0a001020f6578616d706c652e707265666978330f6578616d706c652e70726566697834";

/// Returns the data of a published packet after checking everything else.
fn published(packet: &str, destination: &str) -> Vec<u8> {
    let bytes = hex::decode(packet).unwrap();
    let prepare = Prepare::decode(&bytes[..]).unwrap();
    assert_eq!(prepare.condition(), PEER_FULFILLMENT.condition());
    let time = Timestamp::from_unix_ms(1_434_412_860_000);
    assert_eq!(peer_request(destination, time, prepare.data()).unwrap().into_bytes(), bytes);
    prepare.data().to_vec()
}

#[test]
fn published_request_is_decoded_and_encoded() {
    let data = published(CONTROL, CONTROL_DESTINATION);
    let control = RouteControl::decode(&data).unwrap();
    assert_eq!((control.mode, control.last_known_epoch), (RouteMode::Sync, 32));
    assert_eq!(control.features, ["foo", "bar"]);
    assert_eq!(control.encode(), data);
}

#[test]
fn published_update_is_decoded_and_encoded() {
    let data = published(UPDATE, UPDATE_DESTINATION);
    let update = RouteUpdate::decode(&data).unwrap();
    assert_eq!((update.current_epoch, update.from_epoch, update.to_epoch), (52, 46, 50));
    assert_eq!((update.hold_down, update.speaker.as_str()), (Milliseconds(30_000), "example.alice"));
    let [first, second] = update.new_routes.as_slice() else { panic!() };
    assert_eq!((first.prefix.as_str(), first.path.len()), ("example.prefix1", 1));
    let properties = [
        RouteProperty { id: 0, kind: PropertyKind::WellKnown, value: PropertyValue::Text("hello world") },
        RouteProperty {
            id: 1,
            kind: PropertyKind::Transitive { partial: true },
            value: PropertyValue::Bytes(&[0xa0; 4]),
        },
    ];
    assert_eq!(second.properties, properties);
    let withdrawn: Vec<_> = update.withdrawn.iter().map(AddressPrefix::as_str).collect();
    assert_eq!(withdrawn, ["example.prefix3", "example.prefix4"]);
    assert_eq!(update.encode(), data);
}

fn property() -> impl Strategy<Value = RouteProperty<'static>> {
    let kind = prop_oneof![
        Just(PropertyKind::WellKnown),
        Just(PropertyKind::Optional),
        any::<bool>().prop_map(|partial| PropertyKind::Transitive { partial }),
    ];
    let value = prop_oneof![Just(PropertyValue::Text("ä")), Just(PropertyValue::Bytes(&[0xff; 130]))];
    (any::<u16>(), kind, value).prop_map(|(id, kind, value)| RouteProperty { id, kind, value })
}

fn route() -> impl Strategy<Value = CcpRoute<'static>> {
    let path = proptest::collection::vec("test([.][a-z]{1,9}){1,3}", 0..4);
    let properties = proptest::collection::vec(property(), 0..3);
    ("[a-z.]{0,9}", path, any::<[u8; 32]>(), properties).prop_map(|(prefix, path, auth, properties)| {
        CcpRoute {
            prefix: AddressPrefix::new(prefix).unwrap(),
            path: path.into_iter().map(|address| IlpAddress::new(address).unwrap()).collect(),
            auth,
            properties,
        }
    })
}

proptest! {
    #[test]
    fn updates_round_trip(
        (table, current_epoch, from_epoch, to_epoch, hold) in any::<([u8; 16], u32, u32, u32, u32)>(),
        new_routes in proptest::collection::vec(route(), 0..4),
        damage in (any::<prop::sample::Index>(), any::<u8>()),
    ) {
        let withdrawn = new_routes.iter().map(|route| route.prefix.clone()).collect();
        let speaker = IlpAddress::new("g.a").unwrap();
        let hold_down = Milliseconds(hold);
        let update =
            RouteUpdate { table, current_epoch, from_epoch, to_epoch, hold_down, speaker, new_routes, withdrawn };
        let mut data = update.encode();
        prop_assert_eq!(RouteUpdate::decode(&data), Ok(update));

        let position = damage.0.index(data.len());
        data[position] = damage.1;
        if let Ok(update) = RouteUpdate::decode(&data) {
            let copy = update.encode();
            prop_assert_eq!(RouteUpdate::decode(&copy), Ok(update));
        }
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(data in proptest::collection::vec(any::<u8>(), 0..100)) {
        let _ = RouteUpdate::decode(&data);
        if let Ok(control) = RouteControl::decode(&data) {
            prop_assert!(data.starts_with(&control.encode()));
        }
    }
}
