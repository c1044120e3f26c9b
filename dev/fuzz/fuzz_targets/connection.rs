//! A client's bytes, as HTTP/2 frames and as a request body with gzip messages.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fairlead_store::fuzzing::connection(data));
