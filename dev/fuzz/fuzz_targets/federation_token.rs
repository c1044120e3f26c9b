//! A federation's join token. No text causes a panic, and what is accepted survives printing and parsing.

#![no_main]

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use fairlead_federation::Token;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    drop(text.parse::<Token>());
    if let Ok(token) = format!("fairleadfed1.{}", BASE64_URL_SAFE_NO_PAD.encode(text)).parse::<Token>() {
        assert!(token.to_string().parse::<Token>().is_ok_and(|again| again == token));
    }
});
