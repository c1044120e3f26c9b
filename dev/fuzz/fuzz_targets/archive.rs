//! A name in an archive, and a segment that is read and replayed.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fairlead_store::fuzzing::archive(data));
