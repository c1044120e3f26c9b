//! A registry's `WWW-Authenticate` header, and `registries.yaml`. No bytes cause a panic.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| fairlead_image::parse_challenge(bytes));
