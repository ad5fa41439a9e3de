use proptest::prelude::*;

use super::*;

/// Lengths and their encodings, from IL-RFC-30.
const LENGTHS: [(usize, &[u8]); 6] = [
    (7, &[0x07]),
    (127, &[0x7f]),
    (128, &[0x81, 0x80]),
    (130, &[0x81, 0x82]),
    (4660, &[0x82, 0x12, 0x34]),
    (11_259_375, &[0x83, 0xab, 0xcd, 0xef]),
];

#[test]
fn lengths_are_encoded_as_specified() {
    for (length, encoded) in LENGTHS {
        assert_eq!(Writer::new().length(length).clone().into_bytes(), encoded);
        assert_eq!(Reader::new(encoded).length("length"), Ok(length));
        assert_eq!(octets_size(length), encoded.len() + length);
    }
}

#[test]
fn lengths_in_other_forms_are_rejected() {
    let long = [0x80, 0xff, 0x81, 0x7f, 0x81, 0x00];
    for encoded in long.chunks(2).chain([&[0x82, 0x00, 0x80][..], &[0x89, 0, 0, 0, 0, 0, 0, 0, 0, 0x80]]) {
        assert!(Reader::new(encoded).length("length").is_err(), "{encoded:x?}");
    }
}

#[test]
fn fields_do_not_extend_beyond_the_packet() {
    for encoded in [&[0x05, 1, 2, 3, 4][..], &[0x88, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff], &[]] {
        let error = Reader::new(encoded).octets("data").unwrap_err();
        assert_eq!(error.to_string(), "invalid data: the packet is truncated");
    }
}

#[test]
fn integers_have_no_leading_zeros() {
    let read = |encoded: &[u8]| Reader::new(encoded).integer("number").map_err(|error| error.problem);
    assert_eq!(read(&[1, 0]), Ok(0));
    assert_eq!(read(&[2, 1, 0]), Ok(256));
    assert_eq!(read(&[0]), Err(Problem::Integer));
    assert_eq!(read(&[2, 0, 1]), Err(Problem::Integer));
    let large = [9, 1, 0, 0, 0, 0, 0, 0, 0, 0];
    assert_eq!(read(&large), Err(Problem::TooLarge));
    assert_eq!(Reader::new(&large).saturating_integer("number"), Ok(u64::MAX));
}

proptest! {
    #[test]
    fn integers_round_trip(value: u64, shift in 0_u32..64) {
        let value = value >> shift;
        let encoded = Writer::new().integer(value).clone().into_bytes();
        let mut reader = Reader::new(&encoded);
        prop_assert_eq!(reader.integer("number"), Ok(value));
        prop_assert!(reader.rest().is_empty());
    }

    #[test]
    fn octet_strings_round_trip(octets in proptest::collection::vec(any::<u8>(), 0..700), tail: u8) {
        let encoded = Writer::new().octets(&octets).bytes(&[tail]).clone().into_bytes();
        prop_assert_eq!(encoded.len(), octets_size(octets.len()) + 1);
        let mut reader = Reader::new(&encoded);
        prop_assert_eq!(reader.octets("data"), Ok(&octets[..]));
        prop_assert_eq!(reader.rest(), [tail]);
    }

    #[test]
    fn what_is_read_has_only_one_encoding(encoded in proptest::collection::vec(any::<u8>(), 0..12)) {
        let mut reader = Reader::new(&encoded);
        if let Ok(octets) = reader.octets("data") {
            let written = Writer::new().octets(octets).bytes(reader.rest()).clone().into_bytes();
            prop_assert_eq!(&written, &encoded);
        }
        let mut reader = Reader::new(&encoded);
        if let Ok(value) = reader.integer("number") {
            let written = Writer::new().integer(value).bytes(reader.rest()).clone().into_bytes();
            prop_assert_eq!(&written, &encoded);
        }
    }
}
