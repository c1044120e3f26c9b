//! ARP frames of the nodes' link: ignored, or read as a message that survives encoding, but never a panic.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fairlead_announce::fuzz_arp(data));
