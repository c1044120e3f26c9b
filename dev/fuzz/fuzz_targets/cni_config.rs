//! A CNI configuration file. No text causes a panic.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| drop(fairlead_cni::PluginList::parse(&String::from_utf8_lossy(bytes))));
