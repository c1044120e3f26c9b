//! Server-side apply and the managers of objects: any configuration over any object, with any managers.

#![no_main]

use fairlead_api::managed_fields::{self, Manager, OneVersion, Rules};
use fairlead_api::patch::{self, Strictness};
use fairlead_api::schema::Schema;
use fairlead_api::structured_merge::Types;
use fairlead_api::time::Instant;
use fairlead_fuzz::{documents, inputs_are_trees, object};
use libfuzzer_sys::fuzz_target;

inputs_are_trees!();

fuzz_target!(|input: &[u8]| {
    let Some([live, configuration]) = documents(input) else { return };
    let (Some(live), Ok(said)) = (object(&live), patch::configuration(&configuration, Strictness::Ignore)) else {
        return;
    };
    let types = match Schema::builtin().kind(&live.kind) {
        Some(ty) => Types::builtin(ty),
        // A custom object brings its schema along.
        None => Types::custom(live.fields.map("schema").unwrap_or(&live.fields)),
    };
    let rules = Rules::new(types, &[&["status"]], &OneVersion);
    let manager = Manager { name: "kubectl", subresource: "", now: Instant { seconds: 1, nanos: 0 } };
    for force in [false, true] {
        let Ok(mut new) = managed_fields::apply(&rules, &live.kind, Some(&live), &said.object, &manager, force) else {
            continue;
        };
        drop(managed_fields::update(&rules, Some(&live), &mut new, &manager));
        managed_fields::keep_times(&live, &mut new);
        assert!(managed_fields::check(&new).is_ok());
    }
});
