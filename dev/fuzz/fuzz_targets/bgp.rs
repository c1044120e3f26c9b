//! What a BGP neighbour sends. No bytes cause a panic.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| fairlead_bgp::fuzz(bytes));
