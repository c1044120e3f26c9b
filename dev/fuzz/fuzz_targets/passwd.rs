//! An image's user, `/etc/passwd` and `/etc/group`. No bytes cause a panic or an ID outside of 31 bits.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| fairlead_runtime::fuzzing::passwd(bytes));
