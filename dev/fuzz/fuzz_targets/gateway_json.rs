//! Request bodies of the JSON gateway: any bytes are split and parsed or rejected, the same way in any chunks, and an
//! accepted request survives conversion to JSON and back.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| fairlead_gateway::fuzz(bytes));
