//! Namespace: it ends in two steps, by finalizers of its own beside those of its metadata.
//!
//! Names that are generated should be there before a creation is prepared: the name is also a label.
//! Source: k8s.io/kubernetes `pkg/registry/core/namespace/strategy.go`, `pkg/apis/core/v1/defaults.go`,
//! `pkg/apis/core/validation/validation.go` (`ValidateNamespace` and its neighbours).

use fairlead_api::object::{Object, Value};

use crate::check::{Cursor, metadata, names};
use crate::edit;
use crate::generic::{keep, keep_other_part};
use crate::strategy::{Cell, Context, Errors, Part, Strategy};

const NAME_LABEL: &str = "kubernetes.io/metadata.name";
const FINALIZER: &str = "kubernetes";

#[derive(Debug)]
pub(crate) struct Namespace;

impl Strategy for Namespace {
    fn name_problems(&self, name: &str, is_prefix: bool) -> Vec<String> {
        names::dns_label(name, is_prefix)
    }

    fn default(&self, object: &mut Object) {
        label_by_name(object);
        edit::fill(object.fields.map_entry("status"), "phase", "Active");
    }

    fn prepare_create(&self, _: &Context<'_>, object: &mut Object) {
        label_by_name(object);
        object.fields.insert("status", edit::structure([("phase", "Active".into())]));
        let spec = object.fields.map_entry("spec");
        match spec.entry("finalizers") {
            Value::List(finalizers) if finalizers.iter().any(|each| each.as_str() == Some(FINALIZER)) => {}
            Value::List(finalizers) => finalizers.push(FINALIZER.into()),
            other => *other = Value::List(vec![FINALIZER.into()]),
        }
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        match context.part {
            Part::Main => {
                keep(object, old, "status");
                // All that there is in the spec.
                keep(object, old, "spec");
            }
            Part::Finalize => keep(object, old, "status"),
            part => keep_other_part(part, object, old),
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (spec, mut errors) = (Cursor::field(object, "spec"), Errors::new());
        let finalizers = spec.get("finalizers");
        finalizers.texts().for_each(|each| finalizer(each, &finalizers, &mut errors));
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, _: &Object) -> Errors {
        let mut errors = Errors::new();
        match context.part {
            Part::Main => errors = self.validate(context, object),
            Part::Finalize => {
                let spec = Cursor::field(object, "spec");
                spec.get("finalizers").items().for_each(|each| finalizer(each.text(), &each, &mut errors));
            }
            _ => phase(object, &mut errors),
        }
        errors
    }

    fn reset_fields(&self, part: Part) -> &'static [&'static [&'static str]] {
        match part {
            Part::Status => &[&["spec"]],
            _ => &[&["status"]],
        }
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let status = Cursor::field(object, "status");
        vec![object.name().into(), status.get("phase").text().into(), Cell::Age(object.creation_timestamp())]
    }
}

fn label_by_name(object: &mut Object) {
    let name = object.name();
    if name.is_empty() || object.labels().any(|label| label == (NAME_LABEL, name)) {
        return;
    }
    let name = name.to_owned();
    object.metadata_mut().map_entry("labels").insert(NAME_LABEL, name);
}

fn finalizer(name: &str, at: &Cursor<'_>, errors: &mut Errors) {
    let said = names::qualified(name);
    errors.extend(said.into_iter().map(|said| fairlead_api::field::Error::invalid(at.path(), name, said)));
    metadata::known_finalizer(name, at, errors);
}

fn phase(object: &Object, errors: &mut Errors) {
    let status = Cursor::field(object, "status");
    let phase = status.get_as("phase", "Phase");
    match (object.deletion_timestamp(), phase.text()) {
        (None, "Active") | (Some(_), "Terminating") => {}
        (None, _) => phase.invalid(errors, "may only be 'Active' if `deletionTimestamp` is empty"),
        (Some(_), _) => phase.invalid(errors, "may only be 'Terminating' if `deletionTimestamp` is not empty"),
    }
}

#[cfg(test)]
mod tests {
    use crate::check::testing::{
        each_change_is_refused, each_is_created_as, each_is_defaulted, each_is_refused, each_is_updated_to, each_prints,
    };
    use crate::strategy::Part;

    const BARE: &str = "{apiVersion: v1, kind: Namespace, metadata: {name: a}}";
    const GOOD: &str = "
apiVersion: v1
kind: Namespace
metadata: {name: a, labels: {x: yy}, creationTimestamp: 2023-11-14T22:00:00Z}
spec: {finalizers: [kubernetes]}
status: {phase: Active}
";

    #[test]
    fn the_name_is_a_label_and_the_phase_begins_as_active() {
        each_is_defaulted(
            "",
            "namespaces",
            BARE,
            &[
                ("", "metadata.labels = {kubernetes.io/metadata.name: a}\nstatus.phase = Active"),
                ("metadata = {generateName: a-}\nstatus.phase = Terminating", ""),
            ],
        );
        each_is_created_as(
            "",
            "namespaces",
            BARE,
            &[
                ("status.phase = Terminating", "status.phase = Active\nspec.finalizers = [kubernetes]"),
                ("spec.finalizers = [a.b/c]", "spec.finalizers = [a.b/c, kubernetes]"),
                ("spec.finalizers = [kubernetes]", ""),
            ],
        );
    }

    #[test]
    fn each_part_changes_only_itself() {
        let all = "metadata.labels.x = z\nspec.finalizers = [a.b/c]\nstatus.phase = Terminating";
        let rows: [(Part, &str); 3] = [
            (Part::Main, "spec.finalizers = [kubernetes]\nstatus.phase = Active"),
            (Part::Status, "spec.finalizers = [kubernetes]"),
            (Part::Finalize, "status.phase = Active"),
        ];
        for (part, stays) in rows {
            each_is_updated_to("", "namespaces", part, GOOD, &[(all, stays)]);
        }
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        let said = "name is neither a standard finalizer name nor is it fully qualified";
        let finalizer = format!("spec.finalizers: Invalid value: \"mine\": {said}");
        each_is_refused(
            "",
            "namespaces",
            GOOD,
            &[
                ("metadata.name = A", "metadata.name: Invalid value: \"A\": <label>"),
                ("metadata.name -", "metadata.name: Required value: name or generateName is required"),
                (
                    "metadata.name = aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa",
                    "metadata.name: Invalid value: \"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\": must be no more than 63 characters
                     metadata.labels: Invalid value: \"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\": must be no more than 63 bytes",
                ),
                ("metadata.labels = {a: '-'}", "metadata.labels: Invalid value: \"-\": <label value>"),
                ("metadata.labels = {a/b/c: d}", "metadata.labels: Invalid value: \"a/b/c\": <label key>"),
                ("metadata.annotations = {'-': a}", "metadata.annotations: Invalid value: \"-\": <name part>"),
                ("spec.finalizers = [a/b/c]", "spec.finalizers: Invalid value: \"a/b/c\": <label key>"),
                ("spec.finalizers = [orphan, foregroundDeletion]", ""),
                ("metadata.name = a.b", "metadata.name: Invalid value: \"a.b\": must not contain dots"),
                ("metadata.namespace = b", "metadata.namespace: Forbidden: not allowed on this type"),
                ("spec.finalizers = [mine, a.b/c]", &finalizer),
                (
                    "metadata.name = -a",
                    "metadata.name: Invalid value: \"-a\": <label>
                     metadata.labels: Invalid value: \"-a\": <label value>",
                ),
                ("metadata.name = a_b.c", "metadata.name: Invalid value: \"a_b.c\": <label>"),
                (
                    "metadata.generateName = a.b-",
                    "metadata.generateName: Invalid value: \"a.b-\": must not contain dots",
                ),
                (
                    "spec.finalizers = ['']",
                    "spec.finalizers: Invalid value: \"\": name part must be non-empty
                     spec.finalizers: Invalid value: \"\": <name part>
                     spec.finalizers: Invalid value: \"\": name is neither a standard finalizer name nor is it \
                     fully qualified",
                ),
                ("spec.finalizers = [A.b/c]", "spec.finalizers: Invalid value: \"A.b/c\": prefix part <subdomain>"),
                (
                    "spec.finalizers = [a.b/, /a]",
                    "spec.finalizers: Invalid value: \"a.b/\": name part must be non-empty
                     spec.finalizers: Invalid value: \"a.b/\": <name part>
                     spec.finalizers: Invalid value: \"/a\": prefix part must be non-empty",
                ),
                (
                    "spec.finalizers = ['a b']",
                    "spec.finalizers: Invalid value: \"a b\": <name part>
                     spec.finalizers: Invalid value: \"a b\": name is neither a standard finalizer name nor is it \
                     fully qualified",
                ),
                (
                    "spec.finalizers = [a.b/aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa]",
                    "spec.finalizers: Invalid value: \
                     \"a.b/aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\": name part must be no \
                     more than 63 bytes",
                ),
                (
                    "metadata.finalizers = [orphan, foregroundDeletion, mine]",
                    "metadata.finalizers: Invalid value: [\"orphan\",\"foregroundDeletion\",\"mine\"]: finalizer \
                     orphan and foregroundDeletion cannot be both set
                     metadata.finalizers[2]: Invalid value: \"mine\": name is neither a standard finalizer name nor \
                     is it fully qualified",
                ),
                (
                    "metadata.generation = -1",
                    "metadata.generation: Invalid value: -1: must be greater than or equal to 0",
                ),
            ],
        );
        each_change_is_refused(
            "",
            "namespaces",
            Part::Finalize,
            GOOD,
            &[
                ("spec.finalizers = []", ""),
                ("spec.finalizers = [mine]", &finalizer.replace("finalizers", "finalizers[0]")),
            ],
        );
        each_change_is_refused(
            "",
            "namespaces",
            Part::Status,
            GOOD,
            &[(
                "status.phase = Terminating",
                "status.Phase: Invalid value: \"Terminating\": may only be 'Active' if `deletionTimestamp` is empty",
            )],
        );
    }

    #[test]
    fn rows_are_those_of_upstreams_printer() {
        each_prints(
            "",
            "namespaces",
            GOOD,
            &[("", "a | Active | 13m"), ("status.phase = Terminating", "a | Terminating | 13m")],
        );
    }
}
