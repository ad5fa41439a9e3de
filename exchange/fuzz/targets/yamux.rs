//! Runs fuzzed scripts on the stream multiplexer.

#![no_main]

use libfuzzer_sys::fuzz_target;

// Only the muxer is compiled, without the rest of `pop-net` and the protocols of libp2p.
#[path = "../../../node/net/src"]
mod net {
    pub(crate) mod muxer;
}

fuzz_target!(|bytes: &[u8]| {
    net::muxer::check(bytes);
});
