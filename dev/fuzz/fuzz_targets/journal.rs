//! The change journal's files and queries, and the headers `Fairlead-Cause` and `traceparent`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fairlead_apiserver_journal::fuzz(bytes));
