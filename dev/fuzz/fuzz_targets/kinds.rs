//! Built-in kinds: any object, and any change of it, is defaulted, converted, judged and shown; what is taken can be read again.

#![no_main]

use std::sync::LazyLock;

use fairlead_api::body::{self, Form};
use fairlead_api::json::Unknown;
use fairlead_api::object::Object;
use fairlead_api::schema::resources::{self, Resource};
use fairlead_api::time::Instant;
use fairlead_api::user::User;
use fairlead_fuzz::{documents, inputs_are_trees, object};
use fairlead_kinds::check::metadata;
use fairlead_kinds::{Context, Part, Strategy, convert, strategy};
use libfuzzer_sys::fuzz_target;

static RESOURCES: LazyLock<Vec<Resource>> = LazyLock::new(resources::builtin);

const PARTS: [(&str, Part); 5] = [
    ("status", Part::Status),
    ("approval", Part::Approval),
    ("finalize", Part::Finalize),
    ("ephemeralcontainers", Part::EphemeralContainers),
    ("resize", Part::Resize),
];

inputs_are_trees!();

fuzz_target!(|input: &[u8]| {
    let Some([Some(old), Some(new)]) = documents(input).map(|both: [_; 2]| both.map(|json| object(&json))) else {
        return;
    };
    let Some(resource) = RESOURCES.iter().find(|each| each.kind == old.kind && each.kind == new.kind) else { return };
    let Some(storage) = &resource.storage else { return };
    let strategy = strategy(&resource.group_resource());
    let [old, new] = [old, new].map(|object| {
        let mut stored = convert(object, &storage.version);
        strategy.default(&mut stored);
        // The server counts generations, whatever a client says.
        stored.set_generation(1);
        stored
    });
    let context =
        Context { part: Part::Main, now: Instant { seconds: 1_700_000_000, nanos: 0 }, user: &User::default() };

    let mut created = old.clone();
    strategy.prepare_create(&context, &mut created);
    metadata::created(&created, resource.namespaced, &|name, is_prefix| strategy.name_problems(name, is_prefix));
    strategy.validate(&context, &created);
    strategy.warnings(&created, None);

    let offered = PARTS.iter().filter(|(name, _)| resource.subresources.iter().any(|each| each.name == *name));
    for part in offered.map(|(_, part)| *part).chain([Part::Main]) {
        let (context, mut new) = (Context { part, ..context }, new.clone());
        strategy.prepare_update(&context, &mut new, &old);
        metadata::updated(&new, &old);
        strategy.validate_update(&context, &new, &old);
    }
    show(strategy, resource, new);
});

/// Also what would be refused: another server may have stored it.
fn show(strategy: &dyn Strategy, resource: &Resource, object: Object) {
    strategy.cells(&object);
    strategy.grace(&object, None);
    let shown = convert(object, &resource.group_version);
    for form in [Form::Json, Form::Protobuf] {
        let bytes = body::encode(&shown, form).expect("built-in kinds have both forms");
        body::decode(&bytes, form, None, Unknown::Ignore).expect("what we have written is an object");
    }
}
