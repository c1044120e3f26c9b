//! The name of a pod's sysctl. No bytes cause a panic, or name a file outside of the pod's namespaces.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| fairlead_runtime::fuzzing::sysctl(bytes));
