//! Patches: any JSON, merge or strategic merge patch of any object is applied or refused, and what comes out can be read again.

#![no_main]

use fairlead_api::body::{self, Form};
use fairlead_api::json::Unknown;
use fairlead_api::patch::{self, Kind, Strictness};
use fairlead_fuzz::{documents, inputs_are_trees, object};
use libfuzzer_sys::fuzz_target;

inputs_are_trees!();

fuzz_target!(|input: &[u8]| {
    let Some([live, patch]) = documents(input) else { return };
    let Some(live) = object(&live) else { return };
    for kind in [Kind::Json, Kind::Merge, Kind::Strategic] {
        // Half a patch is no JSON.
        drop(patch::patch(kind, &live, &patch[..patch.len() / 2], Strictness::Strict));
        for strictness in [Strictness::Ignore, Strictness::Strict] {
            let Ok(patched) = patch::patch(kind, &live, &patch, strictness) else { continue };
            // The endpoint refuses what has become of another kind.
            if patched.object.kind == live.kind {
                let json = body::encode(&patched.object, Form::Json).expect("everything has JSON");
                body::decode(&json, Form::Json, None, Unknown::Ignore).expect("what we have written is an object");
            }
        }
    }
});
