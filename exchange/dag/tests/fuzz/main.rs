//! Checks the properties of the fuzz targets with their committed cases, and with valid inputs and damaged copies of them.

mod car;
mod cbor;
mod dag;
mod json;
mod node;
mod pb;

use pop_dag::car::CarReader;
use pop_testkit::{fixtures, vectors};

/// The number of damaged copies of each input.
const MUTATIONS: u64 = 60;
/// The size above which a CAR takes too long, as the fuzzer's inputs are smaller too.
const MAX_CAR: usize = 8 << 10;

fn replay(inputs: &[Vec<u8>], check: fn(&[u8])) {
    assert!(!inputs.is_empty(), "there are no inputs");
    inputs.iter().flat_map(|input| fixtures::with_mutations(input, MUTATIONS)).for_each(|case| check(&case));
}

/// Returns the committed cases of a target.
fn corpus(target: &str) -> Vec<Vec<u8>> {
    fixtures::read_all(&fixtures::path("fuzz").join(target), "").expect("the cases are committed")
}

fn small_cars(folder: &std::path::Path) -> Vec<Vec<u8>> {
    let cars = fixtures::read_all(folder, ".car").expect("the CARs can be read");
    cars.into_iter().filter(|car| car.len() <= MAX_CAR).collect()
}

fn own_cars() -> Vec<Vec<u8>> {
    ["cars", "reported"].into_iter().flat_map(|folder| small_cars(&fixtures::path(folder))).collect()
}

/// Returns a column of the table of values: dag-json as text, then dag-cbor and dag-pb in hexadecimal.
fn own_values(column: usize) -> Vec<Vec<u8>> {
    let table = std::fs::read_to_string(fixtures::path("codecs/values.tsv")).expect("the table is committed");
    let cells = table.lines().filter_map(|line| line.split('\t').nth(column));
    cells
        .map(|cell| if column == 0 { cell.into() } else { hex::decode(cell).expect("hexadecimal") })
        .collect()
}

/// Returns the first dag-pb blocks of each generated CAR.
fn own_nodes() -> Vec<Vec<u8>> {
    let cars = fixtures::read_all(&fixtures::path("cars"), ".car").expect("the CARs are committed");
    let blocks = cars.iter().flat_map(|car| {
        let mut reader = CarReader::new(&car[..]).expect("a valid CAR");
        std::iter::from_fn(move || reader.next_block().expect("a valid block")).take(8)
    });
    let nodes = blocks.filter(|block| block.cid().codec() == pop_dag::Codec::DagPb.code());
    nodes.map(|block| block.data().to_vec()).collect()
}

fn check_car(bytes: &[u8]) {
    car::check(bytes);
    let mut repaired = bytes.to_vec();
    car::repair(&mut repaired, 0);
    car::check(&repaired);
}

#[test]
fn corpus_archives_round_trip() {
    replay(&[corpus("car"), own_cars()].concat(), check_car);
}

#[test]
fn corpus_dag_pb_nodes_round_trip() {
    replay(&[corpus("pb"), own_values(2), own_nodes()].concat(), pb::check);
}

#[test]
fn corpus_dag_cbor_is_decoded_like_serde_ipld_dagcbor() {
    replay(&[corpus("cbor"), own_values(1)].concat(), cbor::check);
}

#[test]
fn all_dag_json_readers_agree_on_the_corpus() {
    replay(&[corpus("json"), own_values(0)].concat(), json::check);
}

#[test]
fn walk_listing_and_reader_agree_on_corpus_dags() {
    replay(&own_cars(), dag::check);
}

#[test]
fn corpus_nodes_have_at_most_one_unixfs_type() {
    replay(&[corpus("pb"), own_nodes()].concat(), node::check);
}

#[test]
#[ignore = "needs POP_VECTORS"]
fn vectors_and_damaged_copies_of_them_have_the_properties() {
    let folder = |name| vectors::path(name).unwrap();
    let cars = [small_cars(&folder("car")), small_cars(&folder("unixfs"))].concat();
    replay(&cars, check_car);
    replay(&cars, dag::check);
    let values = |suffix| fixtures::read_all(&folder("codec-fixtures/fixtures"), suffix).unwrap();
    replay(&values(".dag-pb"), pb::check);
    replay(&values(".dag-pb"), node::check);
    replay(&values(".dag-cbor"), cbor::check);
    replay(&values(".dag-json"), json::check);
}
