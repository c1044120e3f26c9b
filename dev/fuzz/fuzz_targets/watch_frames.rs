//! The chaos proxy's splitter of watch streams: no bytes cause a panic, and the events do not depend on chunk boundaries.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| fairlead_plane_proxy::fuzz(bytes));
