//! URLs, their parameters, continue tokens, media types and frames of WebSockets.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fairlead_apiserver::fuzzing::request(bytes));
