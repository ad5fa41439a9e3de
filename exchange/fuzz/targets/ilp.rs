//! Reads fuzzed Interledger packets.

#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../../../wallet/interledger/ilp/tests/fuzz/ilp.rs"]
mod ilp;

fuzz_target!(|bytes: &[u8]| ilp::check(bytes));
