//! Reads fuzzed bytes as the response of an origin.

#![no_main]

use libfuzzer_sys::fuzz_target;

// Only the wire format is compiled, without the rest of `pop-zones`.
#[path = "../../../node/zones/src/origin/http1"]
mod http1 {
    pub(crate) mod wire;
}

fuzz_target!(|bytes: &[u8]| {
    http1::wire::fuzz::check(bytes);
});
