//! Checks the properties of the fuzz target `ilp` with its committed cases, and with damaged copies of them.

mod ilp;

use pop_testkit::fixtures;

#[test]
fn corpus_packets_have_one_meaning() {
    let cases = fixtures::read_all(&fixtures::path("fuzz/ilp"), "").unwrap();
    assert!(!cases.is_empty(), "no corpus");
    cases.iter().flat_map(|case| fixtures::with_mutations(case, 200)).for_each(|case| ilp::check(&case));
}
