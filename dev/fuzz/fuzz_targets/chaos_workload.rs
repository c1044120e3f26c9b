//! The workload file of `fairlead chaos run controller`, and the manifests that it names.
#![no_main]

libfuzzer_sys::fuzz_target!(|text: &str| drop(fairlead_plane_subject::fuzz(text)));
