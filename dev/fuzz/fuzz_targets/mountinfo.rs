//! The mount table, as the embedded runtime reads it. No bytes cause a panic.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| fairlead_runtime::fuzzing::mountinfo(bytes));
