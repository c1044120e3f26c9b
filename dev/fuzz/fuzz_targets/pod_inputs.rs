//! What the pod manager parses: static pod manifests, image names, registry credentials, variable references, environment
//! files, `resolv.conf` and log records. No bytes cause a panic.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| fairlead_pods::parse_everything(bytes));
