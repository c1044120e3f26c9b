//! Netlink messages of conntrack: parsed or ignored, but never a panic.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fairlead_nft::fuzz_netlink(data));
