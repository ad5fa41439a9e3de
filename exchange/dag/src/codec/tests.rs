use std::fs;
use std::sync::LazyLock;

use pop_testkit::vectors;
use proptest::prelude::*;

use super::pb::{Link, Node, PbError};
use super::*;
use crate::unixfs::tests::testdata;
use crate::{Block, Buf};

/// Returns the encodings of all values in a codec.
fn fixtures(codec: Codec) -> Vec<(Cid, Vec<u8>)> {
    let found: Vec<_> =
        VALUES.iter().flatten().filter(|(cid, _)| cid.codec() == codec.code()).cloned().collect();
    assert!(!found.is_empty());
    found
}

fn negative(name: &str) -> Vec<(String, Vec<u8>)> {
    let text = vectors::read(&format!("codec-fixtures/negative-fixtures/{name}")).unwrap();
    let cases: Vec<serde_json::Value> = serde_json::from_slice(&text).unwrap();
    let case = |case: &serde_json::Value| {
        (case["name"].to_string(), hex::decode(case["hex"].as_str().unwrap()).unwrap())
    };
    cases.iter().map(case).collect()
}

#[test]
fn dag_pb_fixtures_round_trip() {
    for (cid, bytes) in fixtures(Codec::DagPb) {
        assert!(Block::verify(cid, Buf::from(bytes.clone())).is_ok());
        let node = Node::decode(&bytes).unwrap();
        assert_eq!(node.encode(), bytes, "{cid}");
        assert_eq!(links(&cid, &bytes).unwrap().len(), node.links.len());
    }
}

#[test]
fn dag_cbor_links_equal_those_of_serde_ipld_dagcbor() {
    use serde_ipld_dagcbor::codec::DagCborCodec;
    for (cid, bytes) in fixtures(Codec::DagCbor) {
        assert!(Block::verify(cid, Buf::from(bytes.clone())).is_ok());
        let expected = <DagCborCodec as ipld_core::codec::Links>::links(&bytes).unwrap();
        let expected: Vec<Cid> = expected.map(|cid| Cid::try_from(cid.to_bytes()).unwrap()).collect();
        assert_eq!(links(&cid, &bytes).unwrap(), expected, "{cid}");
    }
}

#[test]
fn dag_json_and_dag_cbor_fixtures_have_the_same_links() {
    let mut some = 0;
    for folder in VALUES.iter() {
        let by_cbor = folder.iter().find(|(cid, _)| cid.codec() == Codec::DagCbor.code()).unwrap();
        let by_json = folder.iter().find(|(cid, _)| cid.codec() == Codec::DagJson.code()).unwrap();
        let mut found = [by_cbor, by_json].map(|(cid, bytes)| links(cid, bytes).unwrap());
        // The codecs sort keys differently, so the links of maps are in a different order.
        found.iter_mut().for_each(|links| links.sort_unstable());
        assert_eq!(found[0], found[1], "{}", by_json.0);
        some += found[0].len();
    }
    assert!(some > 10, "{some}");
}

/// For each value, its encodings in all codecs that can represent it, with their CIDs.
type Encodings = Vec<Vec<(Cid, Vec<u8>)>>;

static VALUES: LazyLock<Encodings> =
    LazyLock::new(|| if vectors::is_repeated() { published_values() } else { own_values() });

fn own_values() -> Encodings {
    let table = fs::read_to_string(testdata("codecs/values.tsv")).unwrap();
    let encoding = |(codec, cell): (Codec, &str)| {
        let bytes = if codec == Codec::DagJson { cell.into() } else { hex::decode(cell).unwrap() };
        (*Block::of(codec, Buf::from(bytes.clone())).cid(), bytes)
    };
    let codecs = [Codec::DagJson, Codec::DagCbor, Codec::DagPb];
    table.lines().map(|line| codecs.into_iter().zip(line.split('\t')).map(encoding).collect()).collect()
}

/// Returns the values of `ipld/codec-fixtures`: a folder for each, with files that are named by their CIDs.
fn published_values() -> Encodings {
    let list = |folder| fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let encoding = |file: std::path::PathBuf| {
        (Cid::try_from(file.file_stem().unwrap().to_str().unwrap()).unwrap(), fs::read(&file).unwrap())
    };
    let folders = list(vectors::path("codec-fixtures/fixtures").unwrap());
    folders.filter(|folder| folder.is_dir()).map(|folder| list(folder).map(encoding).collect()).collect()
}

#[test]
#[ignore = "needs POP_VECTORS"]
fn vectors_of_codec_fixtures_pass_the_same_tests() {
    vectors::repeat_tests("codec::tests::").unwrap();
}

#[test]
fn fixtures_convert_between_all_codecs() {
    let mut conversions = 0;
    for folder in VALUES.iter() {
        for (from, bytes) in folder {
            let codec = Codec::from_code(from.codec()).unwrap();
            let value = decode(codec, bytes).unwrap();
            for (to, expected) in folder {
                let codec = Codec::from_code(to.codec()).unwrap();
                let written = Block::of(codec, Buf::from(encode(codec, &value).unwrap()));
                assert_eq!((written.cid(), written.data().as_ref()), (to, &expected[..]), "{from}");
                conversions += 1;
            }
        }
    }
    assert_eq!(conversions, if vectors::is_repeated() { 81 * 4 + 13 * 9 } else { 25 * 4 + 6 * 9 });
}

#[test]
fn dag_cbor_values_equal_those_of_serde_ipld_dagcbor() {
    use ipld_core::ipld::Ipld;
    fn same(value: &Value, other: &Ipld) -> bool {
        match (value, other) {
            (Value::Null, Ipld::Null) => true,
            (Value::Bool(a), Ipld::Bool(b)) => a == b,
            (Value::Unsigned(_) | Value::Negative(_), Ipld::Integer(b)) => value.as_integer() == Some(*b),
            (Value::Float(a), Ipld::Float(b)) => a == b,
            (Value::Text(a), Ipld::String(b)) => a.as_ref() == b,
            (Value::Bytes(a), Ipld::Bytes(b)) => a.as_ref() == b,
            (Value::List(a), Ipld::List(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b)),
            (Value::Map(a), Ipld::Map(b)) => {
                a.len() == b.len() && b.iter().all(|(key, b)| a.get(key).is_some_and(|a| same(a, b)))
            }
            (Value::Link(a), Ipld::Link(b)) => a.to_bytes() == b.to_bytes(),
            _ => false,
        }
    }
    for (cid, bytes) in fixtures(Codec::DagCbor) {
        let other: Ipld = serde_ipld_dagcbor::from_slice(&bytes).unwrap();
        assert!(same(&cbor::decode(&bytes).unwrap(), &other), "{cid}");
    }
}

#[test]
#[ignore = "needs POP_VECTORS"]
fn vectors_of_invalid_blocks_are_rejected() {
    for (name, bytes) in negative("dag-pb/decode/edges.json") {
        assert!(Node::decode(&bytes).is_err(), "{name}");
        assert!(decode(Codec::DagPb, &bytes).is_err(), "{name}");
    }
    for (name, bytes) in negative("dag-cbor/decode/duplicate-keys.json") {
        assert!(cbor::decode(&bytes).is_err(), "{name}");
    }
    for (name, bytes) in negative("dag-json/decode/duplicate-keys.json") {
        assert_eq!(json::decode_lenient(&bytes), Err(json::JsonError::Repeated(0)), "{name}");
        assert_eq!(json::links(&bytes), Err(json::JsonError::Repeated(0)), "{name}");
    }
    let text =
        vectors::read("codec-fixtures/negative-fixtures/dag-pb/encode/basic-datamodel-kinds.json").unwrap();
    let Value::List(cases) = json::decode_lenient(&text).unwrap() else { panic!("no list") };
    assert_eq!(cases.len(), 11);
    for case in cases {
        let Value::Map(case) = case else { panic!("no map") };
        assert!(pb::encode(case.get("dag-json").unwrap()).is_err(), "{case:?}");
    }
}

#[test]
fn fuzz_cases_that_must_be_refused_are_refused() {
    for (folder, codec) in [("pb", Codec::DagPb), ("cbor", Codec::DagCbor), ("json", Codec::DagJson)] {
        let files = fs::read_dir(testdata("fuzz").join(folder)).unwrap().map(|entry| entry.unwrap());
        let refused: Vec<_> =
            files.filter(|file| file.file_name().to_string_lossy().starts_with("refused-")).collect();
        assert!(refused.len() >= 3, "{folder}");
        for file in refused {
            assert!(decode(codec, &fs::read(file.path()).unwrap()).is_err(), "{file:?}");
        }
    }
}

#[test]
fn values_without_the_dag_pb_structure_are_rejected() {
    let table = [
        ("{}", "has Links"),
        (r#"{"Data":{"/":{"bytes":""}}}"#, "has Links"),
        (r#"{"Links":[],"Other":1}"#, "Data as bytes and Links as a list"),
        (r#"{"Data":"text","Links":[]}"#, "Data as bytes"),
        (r#"{"Links":{}}"#, "Links as a list"),
        (r#"{"Links":[1]}"#, "a link is a map"),
        (r#"{"Links":[{}]}"#, "a link has Hash"),
        (r#"{"Links":[{"Name":"a"}]}"#, "a link has Hash"),
        (r#"{"Links":[{"Hash":{"/":"bafkqaaa"},"Tsize":-1}]}"#, "Tsize as a size"),
        (r#"{"Links":[{"Hash":{"/":"bafkqaaa"},"Name":1}]}"#, "Name as text"),
    ];
    for (text, message) in table {
        let error = pb::encode(&json::decode(text.as_bytes()).unwrap()).unwrap_err().to_string();
        assert!(error.contains(message), "{text}: {error}");
    }
    assert!(encode(Codec::Raw, &Value::Null).is_err());
}

#[test]
fn invalid_dag_pb_is_rejected() {
    let table = [
        ("0a00 0a00", PbError::Order { field: 1 }),
        ("1a00", PbError::Unknown { field: 3 }),
        ("0800", PbError::WireType { field: 1 }),
        ("0b", PbError::WireType { field: 1 }),
        ("0a8000", PbError::Varint),
        ("0a02ff", PbError::Truncated),
        ("0a", PbError::Truncated),
        ("1204 1801 1200", PbError::Order { field: 2 }),
        ("1206 0a04 01550000 ff", PbError::Truncated),
        ("1207 0a05 01550000ff", PbError::Hash),
        ("1208 0a04 01550000 2000", PbError::Unknown { field: 4 }),
    ];
    for (text, error) in table {
        let bytes = hex::decode(text.replace(' ', "")).unwrap();
        assert_eq!(Node::decode(&bytes), Err(error), "{text}");
    }
}

#[test]
fn non_canonical_dag_cbor_is_rejected_by_decode_but_has_links() {
    let table = [
        ("", "cut short", false),
        ("1801", "not canonical", true),
        ("190001", "not canonical", true),
        ("1b00000000ffffffff", "not canonical", true),
        ("f7", "not canonical", true),
        ("f90000", "not canonical", true),
        ("fa3f800000", "not canonical", true),
        ("fb7ff8000000000000", "not canonical", true),
        ("fb8000000000000000", "not canonical", true),
        ("9fff", "not canonical", true),
        ("bf616101ff", "not canonical", true),
        ("5f4161ff", "not canonical", true),
        ("c100", "not canonical", true),
        ("8161ff", "not UTF-8", true),
        ("a161ff01", "not UTF-8", true),
        ("a2616201616102", "map key", true),
        ("a2616101616102", "map key", true),
        ("a10102", "map key", true),
        ("d82a00", "without a valid CID", false),
        ("d82a4100", "without a valid CID", false),
        ("d82a450101550000", "without a valid CID", false),
        ("0000", "after the value", false),
        ("9bffffffffffffffff", "cut short", false),
        ("9f01", "not canonical", false),
        ("5f6161ff", "not canonical", false),
        ("ff", "not canonical", false),
        ("1c", "not canonical", false),
    ];
    for (text, message, is_walked) in table {
        let bytes = hex::decode(text).unwrap();
        let error = cbor::decode(&bytes).unwrap_err();
        assert!(error.to_string().contains(message), "{text}: {error}");
        assert_eq!(cbor::links(&bytes).is_ok(), is_walked, "{text}");
    }
    assert_eq!(cbor::encode(&Value::Float(-0.0)), Ok(hex::decode("fb0000000000000000").unwrap()));
    let deep = [vec![0x81; 1000], vec![0]].concat();
    assert!(matches!(cbor::links(&deep), Err(cbor::CborError::Depth(_))));
}

#[test]
fn links_and_paths_of_historical_dag_cbor_are_found() {
    let link = "d82a450001550000";
    // {"b": undefined, "a": [_ 1.5, link]}, plus an indefinite-length list, a tag and a byte string as a key.
    let text = format!("a46162f761619ff93e00{link}ff41ff{link}6163c1{link}");
    let bytes = hex::decode(text).unwrap();
    let cid = Cid::try_from("bafkqaaa").unwrap();
    assert_eq!(cbor::links(&bytes), Ok(vec![cid; 3]));
    let select = |path: &[&str]| {
        let path: Vec<String> = path.iter().map(|&segment| segment.to_owned()).collect();
        cbor::resolve(&bytes, &path).unwrap()
    };
    assert_eq!(select(&["a", "1", "x"]), cbor::ResolvedValue::Link { cid, used: 2 });
    assert_eq!(select(&["a", "2"]), cbor::ResolvedValue::NotFound(1));
    assert_eq!(select(&["a", "0"]), cbor::ResolvedValue::Inside);
    assert_eq!(select(&["b", "x"]), cbor::ResolvedValue::NoMembers(1));
    assert_eq!(select(&["d"]), cbor::ResolvedValue::NotFound(0));
}

#[test]
fn links_of_unknown_codecs_are_an_error() {
    let other = Cid::new_v1(0x78, *Block::of(Codec::Raw, Buf::new()).cid().hash());
    assert_eq!(links(&other, b"{}"), Err(CodecError::Unsupported(0x78)));
    let raw = *Block::of(Codec::Raw, Buf::new()).cid();
    assert_eq!(links(&raw, b""), Ok(Vec::new()));
}

#[test]
fn deeply_nested_values_are_rejected() {
    assert_eq!(size_of::<Value>(), 24);
    assert_eq!(size_of::<ipld_core::ipld::Ipld>(), 96);
    let nested = |depth: u32| (0..depth).fold(Value::Null, |inner, _| Value::List([inner].into()));
    for codec in [Codec::DagCbor, Codec::DagJson] {
        let bytes = encode(codec, &nested(MAX_NESTING)).unwrap();
        assert_eq!(decode(codec, &bytes), Ok(nested(MAX_NESTING)));
        assert_eq!(encode(codec, &nested(MAX_NESTING + 1)), Err(EncodeError::Depth));
        assert_eq!(encode(codec, &Value::Float(f64::NAN)), Err(EncodeError::NotFinite));
    }
    for open in ["[", "{\"a\":", "{\"/\":", "{\"/\":{\"bytes\":"] {
        let deep = open.repeat(100_000);
        assert!(matches!(json::links(deep.as_bytes()), Err(json::JsonError::Depth(_))), "{open}");
    }
    // False lengths do not cause allocations.
    let false_lengths = [0x9b, 0, 0, 0, 1, 0, 0, 0, 0].repeat(100);
    assert!(cbor::decode(&false_lengths).is_err());
}

#[test]
fn integers_outside_the_dag_cbor_range_are_rejected() {
    let table = [0, 1, -1, i128::from(u64::MAX), -1 - i128::from(u64::MAX), i128::from(i64::MIN)];
    for number in table {
        assert_eq!(Value::integer(number).unwrap().as_integer(), Some(number));
    }
    for number in [i128::from(u64::MAX) + 1, -2 - i128::from(u64::MAX), i128::MAX, i128::MIN] {
        assert_eq!(Value::integer(number), None);
    }
    let map =
        Map::new(vec![("b".into(), Value::Null), ("aa".into(), Value::Null), ("b".into(), Value::Null)]);
    assert_eq!(map, Err(DuplicateKey { key: "b".into() }));
}

/// Generates any value, including maps with the keys that dag-json reserves.
fn any_value() -> impl Strategy<Value = Value> {
    let link = any::<[u8; 4]>().prop_map(|seed| {
        let block = Block::of(Codec::Raw, Buf::copy_from_slice(&seed));
        Value::Link(Box::new(if seed[0] < 128 {
            *block.cid()
        } else {
            *Block::with_prefix(crate::block::CidPrefix::V0, block.data().clone()).cid()
        }))
    });
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::Bool),
        any::<u64>().prop_map(Value::Unsigned),
        any::<u64>().prop_map(Value::Negative),
        (0u64..30).prop_map(Value::Negative),
        any::<f64>().prop_filter("finite", |number| number.is_finite()).prop_map(Value::Float),
        (-30i32..30).prop_map(|exponent| Value::Float(10f64.powi(exponent))),
        any::<String>().prop_map(|text| Value::Text(text.into())),
        "[\\x00-\\x22\\\\]{0,4}".prop_map(|text| Value::Text(text.into())),
        prop::collection::vec(any::<u8>(), 0..9).prop_map(|bytes| Value::Bytes(bytes.into())),
        link,
    ];
    leaf.prop_recursive(4, 40, 6, |inner| {
        let key = prop_oneof!["/", "bytes", "[a-c!]{0,2}", any::<String>()];
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..6).prop_map(|items| Value::List(items.into())),
            prop::collection::hash_map(key, inner, 0..6).prop_map(|map| {
                let entries = map.into_iter().map(|(key, value)| (key.into(), value)).collect();
                Value::Map(Map::new(entries).unwrap())
            }),
        ]
    })
}

proptest! {
    #[test]
    fn dag_pb_nodes_round_trip(
        names in prop::collection::vec((prop::option::of(".{0,8}"), prop::option::of(any::<u64>()), any::<u8>()), 0..6),
        data in prop::option::of(prop::collection::vec(any::<u8>(), 0..30)),
    ) {
        let cid = |seed: u8| *Block::of(Codec::Raw, Buf::from(vec![seed])).cid();
        let links = names.iter().map(|(name, tsize, seed)| Link { cid: cid(*seed), name: name.as_deref().map(Into::into), tsize: *tsize });
        let node = Node { links: links.collect(), data: data.as_deref() };
        let bytes = node.encode();
        prop_assert_eq!(Node::decode(&bytes).unwrap(), node);
    }

    #[test]
    fn values_round_trip(value in any_value()) {
        let bytes = cbor::encode(&value).unwrap();
        let again = cbor::decode(&bytes);
        prop_assert_eq!(again.as_ref(), Ok(&value));
        prop_assert_eq!(cbor::encode(&again.unwrap()).unwrap(), bytes);
        match json::encode(&value) {
            Ok(bytes) => {
                let again = json::decode(&bytes);
                prop_assert_eq!(again.as_ref(), Ok(&value));
                prop_assert_eq!(json::encode(&again.unwrap()).unwrap(), &bytes[..]);
                prop_assert!(serde_json::from_slice::<serde_json::Value>(&bytes).is_ok());
                let mut found = json::links(&bytes).unwrap();
                let mut expected = cbor::links(&cbor::encode(&value).unwrap()).unwrap();
                found.sort_unstable();
                expected.sort_unstable();
                prop_assert_eq!(found, expected);
            }
            Err(error) => prop_assert_eq!(error, EncodeError::Reserved),
        }
    }

    #[test]
    fn decoded_bytes_encode_identically(
        pick in any::<prop::sample::Index>(),
        at in any::<prop::sample::Index>(),
        byte in prop_oneof![any::<u8>(), prop::sample::select(&b"{}[]\":,/0e.-\\ "[..])],
    ) {
        let folder = pick.get(&VALUES);
        for (cid, bytes) in folder {
            let codec = Codec::from_code(cid.codec()).unwrap();
            let mut bytes = bytes.clone();
            if !bytes.is_empty() {
                let at = at.index(bytes.len());
                bytes[at] = byte;
            }
            if let Ok(value) = decode(codec, &bytes) && codec != Codec::DagPb {
                prop_assert_eq!(encode(codec, &value).unwrap(), &bytes[..]);
            }
            let _ = json::decode_lenient(&bytes);
            let _ = links(cid, &bytes);
        }
    }

    #[test]
    fn json_links_accepts_the_same_input_as_decode_lenient(bytes in "[\\[\\]{}\",:/ab\\\\0-9eE.+ \\-]{0,40}") {
        let value = json::decode_lenient(bytes.as_bytes());
        prop_assert_eq!(json::links(bytes.as_bytes()).err(), value.as_ref().err().copied());
        if let Ok(value) = value && !matches!(json::encode(&value), Err(EncodeError::Reserved)) {
            let canonical = json::encode(&value).unwrap();
            prop_assert_eq!(json::decode(&canonical), Ok(value));
        }
    }

    #[test]
    fn decoding_random_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = Node::decode(&bytes);
        let _ = cbor::links(&bytes);
        let _ = json::decode_lenient(&bytes);
        if let Ok(value) = cbor::decode(&bytes) {
            prop_assert_eq!(cbor::encode(&value).unwrap(), &bytes[..]);
        }
        let _ = cbor::resolve(&bytes, &["a".to_owned(), "0".to_owned()]);
    }

    #[test]
    fn damaged_fixtures_never_panic(at in any::<prop::sample::Index>(), byte in any::<u8>(), pick in any::<prop::sample::Index>()) {
        let fixtures = fixtures(Codec::DagPb);
        let (_, mut bytes) = pick.get(&fixtures).clone();
        if !bytes.is_empty() {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        if let Ok(node) = Node::decode(&bytes) {
            let again = node.encode();
            prop_assert_eq!(Node::decode(&again).unwrap(), node);
        }
    }
}
