//! A client's auth token, simple or JWT.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fairlead_store::fuzzing::token(data));
