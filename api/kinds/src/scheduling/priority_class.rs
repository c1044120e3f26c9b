//! PriorityClass: a number under a name. Those of the system are known and have one value each.
//!
//! Source: k8s.io/kubernetes `pkg/apis/scheduling/{types.go,v1/defaults.go,v1/helpers.go,validation/validation.go}`,
//! `pkg/registry/scheduling/priorityclass/{strategy.go,storage/storage.go}`, `pkg/printers/internalversion/printers.go`.

use fairlead_api::object::Object;

use crate::check::Cursor;
use crate::edit;
use crate::strategy::{Cell, Context, Errors, Generation, Strategy};

const SYSTEM: &str = "system-";
const USERS_MAX: i64 = 1_000_000_000;
const OF_SYSTEM: [(&str, i64); 2] =
    [("system-node-critical", 2 * USERS_MAX + 1_000), ("system-cluster-critical", 2 * USERS_MAX)];

#[derive(Debug)]
pub(crate) struct PriorityClass;

impl Strategy for PriorityClass {
    fn generation(&self) -> Generation {
        Generation::Own
    }

    fn default(&self, object: &mut Object) {
        edit::fill(&mut object.fields, "preemptionPolicy", "PreemptLowerPriority");
    }

    fn prepare_create(&self, _: &Context<'_>, object: &mut Object) {
        // It has one, which never rises: what can change has no consequence.
        object.set_generation(1);
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (value, preemption, mut errors) =
            (Cursor::field(object, "value"), Cursor::field(object, "preemptionPolicy"), Errors::new());
        if object.name().starts_with(SYSTEM) {
            if let Some(problem) = unknown_to_system(object, value.int()) {
                let metadata = Cursor::field(object, "metadata");
                let said = "priority class names with 'system-' prefix are reserved for system use only. error:";
                metadata.get("name").forbidden(&mut errors, format!("{said} {problem}"));
            }
        } else if value.int() > USERS_MAX {
            value.forbidden(&mut errors, format!("maximum allowed value of a user defined priority is {USERS_MAX}"));
        }
        if preemption.is_present() {
            preemption.required_one_of(&mut errors, &["PreemptLowerPriority", "Never"]);
        }
        errors
    }

    fn validate_update(&self, _: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let mut errors = Errors::new();
        let value = Cursor::field(object, "value");
        if value.int() != Cursor::field(old, "value").int() {
            value.forbidden(&mut errors, "may not be changed in an update.");
        }
        Cursor::field(object, "preemptionPolicy").immutable(&mut errors, &Cursor::field(old, "preemptionPolicy"));
        errors
    }

    fn never_ends(&self, name: &str) -> Option<&'static str> {
        let is_of_system = OF_SYSTEM.iter().any(|(known, _)| *known == name);
        is_of_system.then_some("this is a system priority class and cannot be deleted")
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        vec![
            object.name().into(),
            Cursor::field(object, "value").int().into(),
            Cursor::field(object, "globalDefault").truth().into(),
            Cell::Age(object.creation_timestamp()),
            Cursor::field(object, "preemptionPolicy").text().into(),
        ]
    }
}

fn unknown_to_system(object: &Object, value: i64) -> Option<String> {
    let name = object.name();
    match OF_SYSTEM.iter().find(|(known, _)| *known == name) {
        None => Some(format!("{name} is not a known system priority class")),
        Some((_, known)) if *known != value => Some(format!("value of {name} PriorityClass must be {known}")),
        Some(_) if Cursor::field(object, "globalDefault").truth() => {
            Some(format!("globalDefault of {name} PriorityClass must be false"))
        }
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::check::tables::{each_becomes, each_is_shown};
    use crate::check::testing::{EMPTY_FINALIZER, LONG_LABEL, LONG_LABEL_KEY, each_change_is_refused, each_is_refused};
    use crate::strategy::Part;

    const GOOD: &str = "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: a}, value: 5}";

    #[test]
    fn lower_ones_make_room_unless_it_says_otherwise() {
        each_becomes(
            "scheduling.k8s.io",
            "priorityclasses",
            &[
                (
                    GOOD,
                    "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: a}, value: 5,
                      preemptionPolicy: PreemptLowerPriority}",
                ),
                (
                    "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, preemptionPolicy: Never}",
                    "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, preemptionPolicy: Never}",
                ),
            ],
        );
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        let reserved = "metadata.name: Forbidden: priority class names with 'system-' prefix are reserved for system use only. error:";
        each_is_refused(
            "scheduling.k8s.io",
            "priorityclasses",
            GOOD,
            &[
                ("metadata.name = system-a", &format!("{reserved} system-a is not a known system priority class")),
                (
                    "metadata.name = system-node-critical",
                    &format!("{reserved} value of system-node-critical PriorityClass must be 2000001000"),
                ),
                (
                    "metadata.name = system-cluster-critical\nvalue = 2000000000\nglobalDefault = true",
                    &format!("{reserved} globalDefault of system-cluster-critical PriorityClass must be false"),
                ),
                ("metadata.name = system-cluster-critical\nvalue = 2000000000", ""),
                (
                    "value = 1000000001",
                    "value: Forbidden: maximum allowed value of a user defined priority is 1000000000",
                ),
                (
                    "preemptionPolicy = Always",
                    "preemptionPolicy: Unsupported value: \"Always\": supported values: \"PreemptLowerPriority\", \"Never\"",
                ),
                ("preemptionPolicy = ''", "preemptionPolicy: Required value"),
                (
                    "metadata.name = system-",
                    "metadata.name: Invalid value: \"system-\": <subdomain>
                     metadata.name: Forbidden: priority class names with 'system-' prefix are reserved for system \
                     use only. error: system- is not a known system priority class",
                ),
                (
                    "metadata.name = system-node-critical
                     value = 2000001000
                     globalDefault = true",
                    "metadata.name: Forbidden: priority class names with 'system-' prefix are reserved for system \
                     use only. error: globalDefault of system-node-critical PriorityClass must be false",
                ),
                (
                    "metadata.name = system-cluster-critical
                     value = 2000001000",
                    "metadata.name: Forbidden: priority class names with 'system-' prefix are reserved for system \
                     use only. error: value of system-cluster-critical PriorityClass must be 2000000000",
                ),
                ("metadata.name = System-a", "metadata.name: Invalid value: \"System-a\": <subdomain>"),
                (
                    "metadata.name = system-a
                     value = 2000000000
                     preemptionPolicy = never",
                    "metadata.name: Forbidden: priority class names with 'system-' prefix are reserved for system \
                     use only. error: system-a is not a known system priority class
                     preemptionPolicy: Unsupported value: \"never\": supported values: \"PreemptLowerPriority\", \
                     \"Never\"",
                ),
                (
                    "metadata.name = a
                     value = 1000000001
                     preemptionPolicy = X",
                    "value: Forbidden: maximum allowed value of a user defined priority is 1000000000
                     preemptionPolicy: Unsupported value: \"X\": supported values: \"PreemptLowerPriority\", \"Never\"",
                ),
                (
                    "metadata.name = a:b
                     value = 1000000001",
                    "metadata.name: Invalid value: \"a:b\": <subdomain>
                     value: Forbidden: maximum allowed value of a user defined priority is 1000000000",
                ),
                ("metadata.generateName = 'A_-'", "metadata.generateName: Invalid value: \"A_-\": <subdomain>"),
                LONG_LABEL,
                LONG_LABEL_KEY,
                ("metadata.labels = {A.b/c: d}", "metadata.labels: Invalid value: \"A.b/c\": prefix part <subdomain>"),
                ("metadata.annotations = {a/b/c: d}", "metadata.annotations: Invalid value: \"a/b/c\": <label key>"),
                EMPTY_FINALIZER,
                (
                    "metadata.ownerReferences = [{apiVersion: apps/, kind: StatefulSet, name: a, uid: u}]",
                    "metadata.ownerReferences.apiVersion: Invalid value: \"apps/\": version must not be empty",
                ),
            ],
        );
    }

    #[test]
    fn the_number_stays() {
        each_change_is_refused(
            "scheduling.k8s.io",
            "priorityclasses",
            Part::Main,
            GOOD,
            &[
                ("value = 6", "value: Forbidden: may not be changed in an update."),
                ("value -", "value: Forbidden: may not be changed in an update."),
                ("preemptionPolicy = Never", "preemptionPolicy: Invalid value: \"Never\": field is immutable"),
                ("description = other\nglobalDefault = true", ""),
            ],
        );
    }

    #[test]
    fn rows_tell_the_number() {
        each_is_shown(
            "scheduling.k8s.io",
            "priorityclasses",
            &[(GOOD, "a | 5 | false | <age> | PreemptLowerPriority")],
        );
    }
}
