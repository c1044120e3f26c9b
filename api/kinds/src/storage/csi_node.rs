//! CSINode: which drivers a node has, and how each of them calls it.
//!
//! Source: k8s.io/kubernetes `pkg/apis/storage/validation/validation.go` (`ValidateCSINode`, `ValidateCSINodeUpdate`).

use std::collections::HashSet;

use fairlead_api::field::Error;
use fairlead_api::object::{Map, Object, Value};

use crate::check::{Cursor, internal, names};
use crate::core::volume_source::csi_driver;
use crate::edit;
use crate::strategy::{Cell, Context, Errors, Strategy, Writes};

const ID_BYTES_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct CsiNode;

impl Strategy for CsiNode {
    fn writes(&self) -> Writes {
        Writes::CONDITIONAL
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (spec, mut errors, mut known) = (Cursor::field(object, "spec"), Errors::new(), HashSet::new());
        for driver in spec.get("drivers").items() {
            let (name, id, count) = (driver.get("name"), driver.get("nodeID"), driver.get("allocatable"));
            csi_driver(&name, &mut errors);
            match id.text() {
                "" => id.required(&mut errors, ""),
                text if text.len() > ID_BYTES_MAX => {
                    id.invalid(&mut errors, format!("must be {ID_BYTES_MAX} characters or less"));
                }
                _ => {}
            }
            count.get("count").not_negative(&mut errors);
            if !known.insert(name.text().to_owned()) {
                name.duplicate(&mut errors);
            }
            topology(&driver, &mut errors);
        }
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let mut errors = self.validate(context, object);
        let (spec, before) = (Cursor::field(object, "spec"), Cursor::field(old, "spec"));
        let (now, before) = (spec.get("drivers"), before.get("drivers"));
        // How many volumes fit may change.
        let rest = |driver: &Cursor<'_>| -> Value {
            let mut rest = driver.map().cloned().unwrap_or_else(Map::new);
            rest.remove("allocatable");
            rest.into()
        };
        for (name, old) in before.items_by("name") {
            for (_, driver) in now.items_by("name").filter(|(each, _)| *each == name) {
                let driver = rest(&driver);
                if !edit::same(Some(&driver), Some(&rest(&old))) {
                    let shown = internal::shown("io.k8s.api.storage.v1.CSINodeDriver", &now.with(Some(&driver)));
                    errors.push(Error::invalid(now.path(), shown, "field is immutable"));
                }
            }
        }
        errors
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let count = Cursor::field(object, "spec").get("drivers").len();
        vec![object.name().into(), Cell::from(count as i64), Cell::Age(object.creation_timestamp())]
    }
}

/// Upstream names the driver, and not the key.
fn topology(driver: &Cursor<'_>, errors: &mut Errors) {
    let mut known = HashSet::new();
    for key in driver.get("topologyKeys").texts() {
        if key.is_empty() {
            driver.required(errors, "");
        }
        if !known.insert(key.to_owned()) {
            errors.push(Error::duplicate(driver.path(), key));
        }
        errors.extend(names::qualified(key).into_iter().map(|said| Error::invalid(driver.path(), key, said)));
    }
}

#[cfg(test)]
mod tests {
    use crate::check::testing::{each_change_is_refused, each_is_refused, each_prints};
    use crate::strategy::Part;

    const GROUP: &str = "storage.k8s.io";
    const GOOD: &str = "
apiVersion: storage.k8s.io/v1
kind: CSINode
metadata: {name: a, creationTimestamp: 2023-11-14T22:00:00Z}
spec: {drivers: [{name: a.b, nodeID: nn, topologyKeys: [x/y], allocatable: {count: 3}}]}
";

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        let long = "x".repeat(257);
        each_is_refused(
            GROUP,
            "csinodes",
            GOOD,
            &[
                ("metadata.name = A", "metadata.name: Invalid value: \"A\": <subdomain>"),
                ("metadata.namespace = b", "metadata.namespace: Forbidden: not allowed on this type"),
                ("spec.drivers[0].name = A", ""),
                ("spec.drivers[0].name = a_b", "spec.drivers[0].name: Invalid value: \"a_b\": <subdomain>"),
                (
                    "spec.drivers[0].name = aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa",
                    "spec.drivers[0].name: Too long: may not be more than 63 bytes",
                ),
                ("spec.drivers[0].nodeID = ''", "spec.drivers[0].nodeID: Required value"),
                ("spec.drivers[0].allocatable = {}", ""),
                ("spec.drivers[0].topologyKeys = [a/b/c]", "spec.drivers[0]: Invalid value: \"a/b/c\": <label key>"),
                (
                    "spec.drivers[0].topologyKeys = ['']",
                    "spec.drivers[0]: Required value\nspec.drivers[0]: Invalid value: \"\": name part must be non-empty\nspec.drivers[0]: Invalid value: \"\": <name part>",
                ),
                (
                    "spec.drivers[0] = {}",
                    "spec.drivers[0].name: Required value\nspec.drivers[0].nodeID: Required value",
                ),
                (
                    &format!("spec.drivers[0].nodeID = {long}\nspec.drivers[0].allocatable.count = -1"),
                    &format!(
                        "spec.drivers[0].nodeID: Invalid value: \"{long}\": must be 256 characters or less
                         spec.drivers[0].allocatable.count: Invalid value: -1: must be greater than or equal to 0"
                    ),
                ),
                (
                    "spec.drivers[1] = {name: a.b, nodeID: m, topologyKeys: [x, x]}",
                    "spec.drivers[1].name: Duplicate value: \"a.b\"\nspec.drivers[1]: Duplicate value: \"x\"",
                ),
                ("metadata.name -", "metadata.name: Required value: name or generateName is required"),
                ("spec.drivers[0].name = -a", "spec.drivers[0].name: Invalid value: \"-a\": <subdomain>"),
                (
                    &format!("spec.drivers[0].name = .{}", "a".repeat(64)),
                    &format!(
                        "spec.drivers[0].name: Too long: may not be more than 63 bytes
                     spec.drivers[0].name: Invalid value: \".{}\": <subdomain>",
                        "a".repeat(64)
                    ),
                ),
                ("spec.drivers[0].topologyKeys = [a, b, a]", "spec.drivers[0]: Duplicate value: \"a\""),
                (
                    "spec.drivers[0].topologyKeys = [-/a]",
                    "spec.drivers[0]: Invalid value: \"-/a\": prefix part <subdomain>",
                ),
                (
                    "spec.drivers[0].topologyKeys = [/b]",
                    "spec.drivers[0]: Invalid value: \"/b\": prefix part must be non-empty",
                ),
                (
                    "spec.drivers[0].topologyKeys = [a/]",
                    "spec.drivers[0]: Invalid value: \"a/\": name part must be non-empty
                     spec.drivers[0]: Invalid value: \"a/\": <name part>",
                ),
                (
                    "spec.drivers[0].topologyKeys = ['', '']",
                    "spec.drivers[0]: Required value
                     spec.drivers[0]: Invalid value: \"\": name part must be non-empty
                     spec.drivers[0]: Invalid value: \"\": <name part>
                     spec.drivers[0]: Required value
                     spec.drivers[0]: Duplicate value: \"\"
                     spec.drivers[0]: Invalid value: \"\": name part must be non-empty
                     spec.drivers[0]: Invalid value: \"\": <name part>",
                ),
                (
                    &format!("spec.drivers[0].topologyKeys = [{}]", "k".repeat(64)),
                    &format!(
                        "spec.drivers[0]: Invalid value: \"{}\": name part must be no more than 63 bytes",
                        "k".repeat(64)
                    ),
                ),
                (
                    "spec.drivers = [{name: a, nodeID: i}, {name: b, nodeID: i}, {name: a, nodeID: m}]",
                    "spec.drivers[2].name: Duplicate value: \"a\"",
                ),
                (
                    "spec.drivers = [{name: a_b}, {nodeID: i, allocatable: {count: -1}}, {}]",
                    "spec.drivers[0].name: Invalid value: \"a_b\": <subdomain>
                     spec.drivers[0].nodeID: Required value
                     spec.drivers[1].name: Required value
                     spec.drivers[1].allocatable.count: Invalid value: -1: must be greater than or equal to 0
                     spec.drivers[2].name: Required value
                     spec.drivers[2].nodeID: Required value
                     spec.drivers[2].name: Duplicate value: \"\"",
                ),
                (
                    "metadata.name = A\nmetadata.finalizers = [mine]\nspec.drivers[0].nodeID -",
                    "metadata.name: Invalid value: \"A\": <subdomain>
                     metadata.finalizers[0]: Invalid value: \"mine\": name is neither a standard finalizer name nor \
                     is it fully qualified
                     spec.drivers[0].nodeID: Required value",
                ),
            ],
        );
    }

    #[test]
    fn a_driver_changes_its_room_alone() {
        each_change_is_refused(
            GROUP,
            "csinodes",
            Part::Main,
            GOOD,
            &[
                ("spec.drivers[0].allocatable.count = 4", ""),
                ("spec.drivers = []", ""),
                (
                    "spec.drivers[0].nodeID = m",
                    "spec.drivers: Invalid value: {\"Name\":\"a.b\",\"NodeID\":\"m\",\"TopologyKeys\":[\"x/y\"],\"Allocatable\":null}: field \
                     is immutable",
                ),
            ],
        );
        each_prints(GROUP, "csinodes", GOOD, &[("", "a | 1 | 13m")]);
    }
}
