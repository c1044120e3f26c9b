//! The head of a request to the ingress proxy. No bytes cause a panic, or pass a forged proxy header on.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| fairlead_ingress::fuzzing::request(bytes));
