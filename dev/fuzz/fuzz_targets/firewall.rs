//! A firewall's rules, as `nft` or `iptables-save` prints them: evaluated or ignored, but never a panic.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fairlead_nft::firewall::fuzz(data));
