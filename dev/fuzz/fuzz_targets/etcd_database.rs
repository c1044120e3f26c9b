//! A bbolt database, plain and written from a script.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fairlead_etcdfile::fuzzing::database(data));
