//! Certificate requests: any bytes are parsed or rejected.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fairlead_cluster::fuzz_request(data));
