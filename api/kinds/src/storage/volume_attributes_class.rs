//! VolumeAttributesClass: what a driver may change of a volume that is in use.
//!
//! Source: k8s.io/kubernetes `pkg/apis/storage/validation/validation.go` (`ValidateVolumeAttributesClass`).

use fairlead_api::object::Object;

use super::parameters;
use crate::check::Cursor;
use crate::strategy::{Cell, Context, Errors, Strategy};

#[derive(Debug)]
pub(crate) struct VolumeAttributesClass;

impl Strategy for VolumeAttributesClass {
    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (all, mut errors) = (Cursor::field(object, "parameters"), Errors::new());
        parameters::driver(&Cursor::field(object, "driverName"), &mut errors);
        parameters::valid(&all, &mut errors);
        if all.is_empty() {
            all.required(&mut errors, "must contain at least one key/value pair");
        }
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let mut errors = Errors::new();
        for name in ["driverName", "parameters"] {
            if object.fields.get(name) != old.fields.get(name) {
                Cursor::field(object, name).forbidden(&mut errors, format!("updates to {name} are forbidden."));
            }
        }
        errors.extend(self.validate(context, object));
        errors
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let driver = Cursor::field(object, "driverName");
        vec![object.name().into(), driver.text().into(), Cell::Age(object.creation_timestamp())]
    }
}

#[cfg(test)]
mod tests {
    use crate::check::testing::{each_change_is_refused, each_is_refused, each_prints};
    use crate::strategy::Part;

    const GROUP: &str = "storage.k8s.io";
    const GOOD: &str = "
apiVersion: storage.k8s.io/v1
kind: VolumeAttributesClass
metadata: {name: a, creationTimestamp: 2023-11-14T22:00:00Z}
driverName: a.b
parameters: {x: yy}
";

    #[test]
    fn they_say_something_to_somebody_and_never_anything_else() {
        let many: String = (0..513).map(|number| format!("parameters.x{number} = a\n")).collect();
        each_is_refused(
            GROUP,
            "volumeattributesclasses",
            GOOD,
            &[
                ("metadata.name = A", "metadata.name: Invalid value: \"A\": <subdomain>"),
                ("metadata.namespace = b", "metadata.namespace: Forbidden: not allowed on this type"),
                ("driverName = a/b/c", "driverName: Invalid value: \"a/b/c\": <label key>"),
                ("driverName = '-'", "driverName: Invalid value: \"-\": <name part>"),
                ("parameters = {'': a}", "parameters: Invalid value: \"\": field can not be empty."),
                ("driverName -", "driverName: Required value"),
                ("parameters -", "parameters: Required value: must contain at least one key/value pair"),
                ("metadata.name = a_b", "metadata.name: Invalid value: \"a_b\": <subdomain>"),
                (
                    &format!("metadata.name = {}", "a".repeat(254)),
                    &format!(
                        "metadata.name: Invalid value: \"{}\": must be no more than 253 characters",
                        "a".repeat(254)
                    ),
                ),
                ("driverName = /a", "driverName: Invalid value: \"/a\": prefix part must be non-empty"),
                (
                    "driverName = a/",
                    "driverName: Invalid value: \"a/\": name part must be non-empty
                     driverName: Invalid value: \"a/\": <name part>",
                ),
                ("driverName = A_b!/c", "driverName: Invalid value: \"a_b!/c\": prefix part <subdomain>"),
                (
                    &format!("driverName = {}", "d".repeat(64)),
                    &format!(
                        "driverName: Invalid value: \"{}\": name part must be no more than 63 bytes",
                        "d".repeat(64)
                    ),
                ),
                ("driverName = a.io/b c", "driverName: Invalid value: \"a.io/b c\": <name part>"),
                (
                    &format!("parameters.x = {}", "x".repeat(262144)),
                    "parameters: Too long: may not be more than 262144 bytes",
                ),
                (
                    "driverName = ''\nparameters -",
                    "driverName: Required value
                     parameters: Required value: must contain at least one key/value pair",
                ),
                (
                    "metadata.finalizers = [mine]\ndriverName = a b",
                    "metadata.finalizers[0]: Invalid value: \"mine\": name is neither a standard finalizer name nor \
                     is it fully qualified
                     driverName: Invalid value: \"a b\": <name part>",
                ),
                (
                    "metadata.labels = {a: ' '}\nparameters = {}",
                    "metadata.labels: Invalid value: \" \": <label value>
                     parameters: Required value: must contain at least one key/value pair",
                ),
                ("metadata.generateName = Gold_-", "metadata.generateName: Invalid value: \"Gold_-\": <subdomain>"),
                (
                    "metadata.ownerReferences = [{apiVersion: a.b/v1, kind: K, uid: u}]\ndriverName -",
                    "metadata.ownerReferences.name: Invalid value: \"\": must not be empty
                     driverName: Required value",
                ),
                (
                    "metadata.annotations = {-: a}\nparameters = {}",
                    "metadata.annotations: Invalid value: \"-\": <name part>
                     parameters: Required value: must contain at least one key/value pair",
                ),
                (&many, "parameters: Too long: may not be more than 512 bytes"),
            ],
        );
        each_change_is_refused(
            GROUP,
            "volumeattributesclasses",
            Part::Main,
            GOOD,
            &[
                ("driverName = c", "driverName: Forbidden: updates to driverName are forbidden."),
                ("parameters.z = ''", "parameters: Forbidden: updates to parameters are forbidden."),
            ],
        );
        each_prints(GROUP, "volumeattributesclasses", GOOD, &[("", "a | a.b | 13m")]);
    }
}
