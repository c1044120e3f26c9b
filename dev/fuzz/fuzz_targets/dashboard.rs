//! The dashboard's YAML streams, embedded Secrets, table cells, continue tokens and metric lines.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fairlead_dashboard::fuzz_parsers(&String::from_utf8_lossy(data)));
