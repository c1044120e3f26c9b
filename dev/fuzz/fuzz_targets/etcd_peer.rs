//! etcd's peer protocol, as the trial reads it.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fairlead_trial::fuzzing::peer(data));
