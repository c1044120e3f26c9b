//! What decides about the objects of a custom resource, in the version of a request.
//!
//! Source: apiextensions-apiserver `pkg/registry/customresource/{strategy,status_strategy,validator}.go`.

use fairlead_api::object::{Map, Object, Value};
use fairlead_api::selector::label_words;
use fairlead_api::text::quote;
use fairlead_kinds::{Context, Errors, Finalizers, Generation, Part, Strategy, Writes};

use crate::version::Version;

/// Finalizers that need no domain: the garbage collector's and namespaces'.
const FINALIZERS: [&str; 3] = ["orphan", "foregroundDeletion", "kubernetes"];

impl Strategy for Version {
    fn writes(&self) -> Writes {
        Writes::CONDITIONAL
    }

    fn finalizers(&self) -> Finalizers {
        Finalizers::Any
    }

    fn generation(&self) -> Generation {
        Generation::Own
    }

    fn prepare_create(&self, _: &Context<'_>, object: &mut Object) {
        if self.has_status {
            object.fields.remove("status");
        }
        object.set_generation(1);
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        if context.part == Part::Status {
            let (status, managers) = (object.fields.remove("status"), object.metadata_mut().remove("managedFields"));
            let version = object.resource_version().to_owned();
            object.fields = old.fields.clone();
            put(&mut object.fields, "status", status);
            put(object.metadata_mut(), "managedFields", managers);
            object.set_resource_version(&version);
            return;
        }
        if self.has_status {
            put(&mut object.fields, "status", old.fields.get("status").cloned());
        }
        let is_content = |(name, _): &(&str, &Value)| *name != "metadata";
        if !object.fields.iter().filter(is_content).eq(old.fields.iter().filter(is_content)) {
            object.set_generation(old.generation() + 1);
        }
    }

    fn validate(&self, context: &Context<'_>, object: &Object) -> Errors {
        self.judge(object, None, context.part == Part::Status)
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        self.judge(object, Some(old), context.part == Part::Status)
    }

    fn warnings(&self, object: &Object, old: Option<&Object>) -> Vec<String> {
        let is_new = |name: &&str| !old.is_some_and(|old| old.finalizers().any(|before| before == *name));
        let mut added: Vec<&str> = object.finalizers().filter(is_new).collect();
        added.sort_unstable();
        added.dedup();
        added.into_iter().flat_map(finalizer_warnings).collect()
    }

    fn reset_fields(&self, part: Part) -> &'static [&'static [&'static str]] {
        match part {
            Part::Status => &[&["metadata"], &["spec"]],
            _ if self.has_status => &[&["status"]],
            _ => &[],
        }
    }
}

fn put(map: &mut Map, name: &'static str, value: Option<Value>) {
    match value {
        Some(value) => map.insert(name, value),
        None => map.remove(name),
    };
}

fn finalizer_warnings(name: &str) -> Vec<String> {
    let said = |problem: &str| format!("metadata.finalizers: {}: {problem}", quote(name));
    let mut warnings: Vec<String> = label_words::key_problems(name).iter().map(|problem| said(problem)).collect();
    if !name.contains('/') && !FINALIZERS.contains(&name) {
        let path = if name.contains('.') { " including a path (/)" } else { "" };
        warnings.push(said(&format!(
            "prefer a domain-qualified finalizer name{path} to avoid accidental conflicts with other finalizer writers"
        )));
    }
    warnings
}
