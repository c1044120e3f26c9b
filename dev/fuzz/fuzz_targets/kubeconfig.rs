//! Kubeconfigs, the output of credential plugins, ID tokens and the proxy variables.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fairlead_client::rest::fuzz(bytes));
