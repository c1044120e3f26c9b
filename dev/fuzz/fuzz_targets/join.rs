//! A join token and a server's URL. No text causes a panic, and what is accepted survives printing and parsing.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| fairlead_launcher::fuzz_join(text));
