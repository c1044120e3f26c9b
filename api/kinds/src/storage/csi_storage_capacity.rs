//! CSIStorageCapacity: how much room a driver has for a class of volumes on some nodes.
//!
//! Source: k8s.io/kubernetes `pkg/apis/storage/validation/validation.go` (`ValidateCSIStorageCapacity`),
//! `pkg/registry/storage/csistoragecapacity/strategy.go`, `pkg/api/node/util.go`.

use fairlead_api::object::Object;

use crate::check::{Cursor, internal, names, resources, selector};
use crate::core::node_selector::deprecated_label;
use crate::edit;
use crate::strategy::{Cell, Context, Errors, Strategy, Writes};

const SELECTOR: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.LabelSelector";

#[derive(Debug)]
pub(crate) struct CsiStorageCapacity;

impl CsiStorageCapacity {
    fn judge(object: &Object, takes_bad_values: bool) -> Errors {
        let mut errors = Errors::new();
        selector::valid(&Cursor::field(object, "nodeTopology"), takes_bad_values, &mut errors);
        let class = Cursor::field(object, "storageClassName");
        class.invalid_each(&mut errors, names::dns_subdomain(class.text(), false));
        resources::not_negative(&Cursor::field(object, "capacity"), &mut errors);
        errors
    }
}

impl Strategy for CsiStorageCapacity {
    fn writes(&self) -> Writes {
        Writes::CONDITIONAL
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        CsiStorageCapacity::judge(object, false)
    }

    fn validate_update(&self, _: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let (topology, before) = (Cursor::field(object, "nodeTopology"), Cursor::field(old, "nodeTopology"));
        let mut problems = Errors::new();
        selector::valid(&before, false, &mut problems);
        let mut errors = CsiStorageCapacity::judge(object, !problems.is_empty());
        if !edit::same_struct(SELECTOR, topology.value(), before.value()) {
            internal::immutable(SELECTOR, &topology, &before, &mut errors);
        }
        Cursor::field(object, "storageClassName").immutable(&mut errors, &Cursor::field(old, "storageClassName"));
        errors
    }

    fn warnings(&self, object: &Object, _: Option<&Object>) -> Vec<String> {
        let (topology, mut warnings) = (Cursor::field(object, "nodeTopology"), Vec::new());
        for expression in topology.get("matchExpressions").items() {
            let key = expression.get("key");
            warnings
                .extend(deprecated_label(key.text()).map(|said| format!("{}: {} is {said}", key.path(), key.text())));
        }
        let labels = topology.get("matchLabels");
        for (label, _) in labels.entries() {
            warnings.extend(deprecated_label(label).map(|said| format!("{}.{label}: {said}", labels.path())));
        }
        warnings
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (class, capacity) = (Cursor::field(object, "storageClassName"), Cursor::field(object, "capacity"));
        let capacity = if capacity.is_absent() { "<unset>" } else { capacity.text() };
        vec![object.name().into(), class.text().into(), capacity.into()]
    }
}

#[cfg(test)]
mod tests {
    use crate::check::testing::{each_change_is_refused, each_is_refused, each_is_warned_of, each_prints};
    use crate::strategy::Part;

    const GROUP: &str = "storage.k8s.io";
    const GOOD: &str = "
apiVersion: storage.k8s.io/v1
kind: CSIStorageCapacity
metadata: {name: a, namespace: b}
storageClassName: c
nodeTopology: {matchLabels: {x: yy}}
capacity: 1Gi
";

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        each_is_refused(
            GROUP,
            "csistoragecapacities",
            GOOD,
            &[
                ("metadata.name = A", "metadata.name: Invalid value: \"A\": <subdomain>"),
                ("metadata.namespace -", "metadata.namespace: Required value"),
                ("storageClassName = ''", "storageClassName: Invalid value: \"\": <subdomain>"),
                ("capacity = '0'", ""),
                (
                    "nodeTopology.matchLabels = {a/b/c: d}",
                    "nodeTopology.matchLabels: Invalid value: \"a/b/c\": <label key>",
                ),
                (
                    "nodeTopology.matchLabels = {a: '-'}",
                    "nodeTopology.matchLabels: Invalid value: \"-\": <label value>",
                ),
                (
                    "nodeTopology.matchExpressions = [{key: a, operator: Is}]",
                    "nodeTopology.matchExpressions[0].operator: Invalid value: \"Is\": not a valid selector operator",
                ),
                (
                    "nodeTopology.matchExpressions = [{key: a, operator: Exists, values: [b]}]",
                    "nodeTopology.matchExpressions[0].values: Forbidden: may not be specified when `operator` is 'Exists' or 'DoesNotExist'",
                ),
                ("capacity = '-1'", "capacity: Invalid value: \"-1\": must be greater than or equal to 0"),
                ("capacity -", ""),
                (
                    "nodeTopology.matchExpressions = [{key: a, operator: In}]",
                    "nodeTopology.matchExpressions[0].values: Required value: must be specified when `operator` is 'In' or 'NotIn'",
                ),
                (
                    "storageClassName = A",
                    "storageClassName: Invalid value: \"A\": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric \
                     characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for \
                     validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')",
                ),
                ("storageClassName = a/b", "storageClassName: Invalid value: \"a/b\": <subdomain>"),
                (
                    &format!("storageClassName = {}", "c".repeat(254)),
                    &format!(
                        "storageClassName: Invalid value: \"{}\": must be no more than 253 characters",
                        "c".repeat(254)
                    ),
                ),
                (
                    "nodeTopology.matchExpressions = [{key: a, operator: DoesNotExist, values: [b]}]",
                    "nodeTopology.matchExpressions[0].values: Forbidden: may not be specified when `operator` is \
                     'Exists' or 'DoesNotExist'",
                ),
                (
                    "nodeTopology.matchExpressions = [{operator: Exists}]",
                    "nodeTopology.matchExpressions[0].key: Invalid value: \"\": name part must be non-empty
                     nodeTopology.matchExpressions[0].key: Invalid value: \"\": <name part>",
                ),
                (
                    &format!(
                        "nodeTopology.matchExpressions = [{{key: a, operator: In, values: ['-', {}]}}]",
                        "v".repeat(64)
                    ),
                    &format!(
                        "nodeTopology.matchExpressions[0].values[0]: Invalid value: \"-\": <label value>
                     nodeTopology.matchExpressions[0].values[1]: Invalid value: \"{}\": must be no more than 63 \
                     bytes",
                        "v".repeat(64)
                    ),
                ),
                (
                    "nodeTopology.matchExpressions = [{key: a/b/c, operator: exists}]",
                    "nodeTopology.matchExpressions[0].operator: Invalid value: \"exists\": not a valid selector \
                     operator
                     nodeTopology.matchExpressions[0].key: Invalid value: \"a/b/c\": <label key>",
                ),
                (
                    "nodeTopology.matchExpressions = [{key: a}]",
                    "nodeTopology.matchExpressions[0].operator: Invalid value: \"\": not a valid selector operator",
                ),
                (
                    "nodeTopology.matchLabels = {A.io/b: c}",
                    "nodeTopology.matchLabels: Invalid value: \"A.io/b\": prefix part <subdomain>",
                ),
                (
                    "nodeTopology.matchLabels = {a: b c, d e: f}",
                    "nodeTopology.matchLabels: Invalid value: \"b c\": <label value>
                     nodeTopology.matchLabels: Invalid value: \"d e\": <name part>",
                ),
                (
                    "storageClassName = ''\ncapacity = -1\nnodeTopology.matchLabels.x = '-'\nmetadata.name = A",
                    "metadata.name: Invalid value: \"A\": <subdomain>
                     nodeTopology.matchLabels: Invalid value: \"-\": <label value>
                     storageClassName: Invalid value: \"\": <subdomain>
                     capacity: Invalid value: \"-1\": must be greater than or equal to 0",
                ),
            ],
        );
        each_change_is_refused(
            GROUP,
            "csistoragecapacities",
            Part::Main,
            GOOD,
            &[
                ("capacity = 2Gi", ""),
                (
                    "nodeTopology.matchLabels.x = z\nstorageClassName = d",
                    "nodeTopology: Invalid value: {\"matchLabels\":{\"x\":\"z\"}}: field is immutable
                     storageClassName: Invalid value: \"d\": field is immutable",
                ),
            ],
        );
    }

    #[test]
    fn rows_and_warnings_are_upstreams() {
        each_prints(GROUP, "csistoragecapacities", GOOD, &[("", "a | c | 1Gi"), ("capacity -", "a | c | <unset>")]);
        each_is_warned_of(
            GROUP,
            "csistoragecapacities",
            GOOD,
            &[(
                "nodeTopology = {matchLabels: {beta.kubernetes.io/os: x}, matchExpressions: [{key: beta.kubernetes.io/os, operator: Exists}]}",
                "nodeTopology.matchExpressions[0].key: beta.kubernetes.io/os is deprecated since v1.14; use \"kubernetes.io/os\" instead
                 nodeTopology.matchLabels.beta.kubernetes.io/os: deprecated since v1.14; use \"kubernetes.io/os\" instead",
            )],
        );
    }
}
