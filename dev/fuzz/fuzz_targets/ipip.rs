//! An IPIP packet from the network. No bytes cause a panic.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let routes = [(Default::default(), std::net::Ipv4Addr::UNSPECIFIED)].into();
    assert!(fairlead_overlay::decapsulate(bytes, &routes).is_none_or(|inner| bytes.ends_with(inner)));
});
