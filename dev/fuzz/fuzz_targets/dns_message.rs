//! A DNS query or an upstream's response. No bytes cause a panic, or a response larger than the client takes.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| fairlead_dns::fuzzing::message(bytes));
