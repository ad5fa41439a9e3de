//! Links the program to a fixed address if `POP_FIXED_ADDRESS` is set.
//!
//! Each start of a debug build relocates half a million pointers, and the tests start it many thousand times. A fixed
//! address gives up the randomization of the program's addresses, so it is only for builds that run tests.

use std::env;

fn main() {
    println!("cargo::rerun-if-env-changed=POP_FIXED_ADDRESS");
    let is_gnu_linux = env::var("TARGET").is_ok_and(|target| target.ends_with("-linux-gnu"));
    if is_gnu_linux && env::var_os("POP_FIXED_ADDRESS").is_some() {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}
