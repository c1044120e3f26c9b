//! A federation's join token. No text causes a panic, and what is accepted survives printing and parsing.

#![no_main]

use fairlead_federation::Token;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    if let Ok(token) = format!("fairleadfed1.{text}").parse::<Token>() {
        assert!(token.to_string().parse::<Token>().is_ok_and(|again| again == token));
    }
});
