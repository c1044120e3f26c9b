//! Custom resources: any definition is taken or refused, and one that is taken prunes, fills, judges and shows any object.

#![no_main]

use fairlead_api::gvk::{GroupResource, GroupVersion};
use fairlead_api::time::Instant;
use fairlead_api::user::User;
use fairlead_crd::Definition;
use fairlead_crd::judge::Definitions;
use fairlead_fuzz::{documents, inputs_are_trees, object};
use fairlead_kinds::{Context, Judged, Part, Strategy as _, convert, strategy};
use libfuzzer_sys::fuzz_target;

inputs_are_trees!();

fuzz_target!(|input: &[u8]| {
    let Some(all) = documents(input) else { return };
    let [Some(definition), Some(mut old), Some(mut new)] = all.map(|json| object(&json)) else { return };
    if definition.kind.group != "apiextensions.k8s.io"
        || definition.kind.version != "v1"
        || definition.kind.kind != "CustomResourceDefinition"
    {
        return;
    }
    // CRDs are validated in their storage version.
    let mut definition = convert(definition, &GroupVersion::of("apiextensions.k8s.io", "v1beta1"));
    let judged = Judged(strategy(&GroupResource::of("apiextensions.k8s.io", "customresourcedefinitions")), Definitions);
    let context = Context { part: Part::Main, now: Instant { seconds: 1, nanos: 0 }, user: &User::default() };
    judged.default(&mut definition);
    judged.prepare_create(&context, &mut definition);
    if !judged.validate(&context, &definition).is_empty() {
        return;
    }
    let definition = Definition::new(&definition).expect("what is taken has a version to store");
    let version = definition.stored();
    if version.conform(&mut old).is_err() || version.conform(&mut new).is_err() {
        return;
    }
    version.judge(&old, None, false);
    for is_status in [false, true] {
        version.judge(&new, Some(&old), is_status);
    }
    assert_eq!(version.cells(&new).len(), version.columns().len());
});
