//! A `KubeProxyConfiguration` file: rejected with a reason, or accepted, but never a panic.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fairlead_proxy::command::fuzz_config(data));
