//! Tar headers, PAX records and sparse maps. No bytes cause a panic.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| fairlead_image::parse_tar(bytes));
