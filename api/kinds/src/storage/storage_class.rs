//! StorageClass: who makes volumes for claims, and how.
//!
//! Source: k8s.io/kubernetes `pkg/apis/storage/{v1/defaults.go,validation/validation.go}`, `pkg/api/storage/util.go`,
//! `pkg/registry/storage/storageclass/strategy.go`, `pkg/printers/internalversion/printers.go`.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::field::Error;
use fairlead_api::object::Object;

use super::parameters;
use crate::check::{Cursor, selector};
use crate::core::node_selector::deprecated_label;
use crate::edit;
use crate::rule_table::Problem::{Duplicate, Required};
use crate::rule_table::{occurrences, repeats, report};
use crate::strategy::{Cell, Context, Errors, Strategy};

const DEFAULT: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];

#[derive(Debug)]
pub(crate) struct StorageClass;

impl Strategy for StorageClass {
    fn default(&self, object: &mut Object) {
        edit::fill(&mut object.fields, "reclaimPolicy", "Delete");
        edit::fill(&mut object.fields, "volumeBindingMode", "Immediate");
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (field, mut errors) = (|name| Cursor::field(object, name), Errors::new());
        parameters::driver(&field("provisioner"), &mut errors);
        parameters::valid(&field("parameters"), &mut errors);
        if !field("reclaimPolicy").text().is_empty() {
            field("reclaimPolicy").one_of(&mut errors, &["Delete", "Retain"]);
        }
        field("volumeBindingMode").present_one_of(&mut errors, &["Immediate", "WaitForFirstConsumer"]);
        topologies(&field("allowedTopologies"), &mut errors);
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let mut errors = self.validate(context, object);
        for name in ["parameters", "provisioner", "reclaimPolicy", "volumeBindingMode"] {
            if !edit::same(object.fields.get(name), old.fields.get(name)) {
                Cursor::field(object, name).invalid_whole(&mut errors, "field is immutable");
            }
        }
        errors
    }

    fn warnings(&self, object: &Object, _: Option<&Object>) -> Vec<String> {
        let mut warnings = Vec::new();
        for term in Cursor::field(object, "allowedTopologies").items() {
            for expression in term.get("matchLabelExpressions").items() {
                let key = expression.get("key");
                warnings.extend(deprecated_label(key.text()).map(|said| format!("{}: {said}", key.path())));
            }
        }
        warnings
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let text = |name| Cursor::field(object, name).text().to_owned();
        let is_default = object.annotations().any(|(name, value)| DEFAULT.contains(&name) && value == "true");
        vec![
            format!("{}{}", object.name(), if is_default { " (default)" } else { "" }).into(),
            text("provisioner").into(),
            text("reclaimPolicy").into(),
            text("volumeBindingMode").into(),
            Cursor::field(object, "allowVolumeExpansion").truth().into(),
            Cell::Age(object.creation_timestamp()),
        ]
    }
}

/// How often one term is reported as a duplicate at most, so that the number of errors does not grow quadratically.
const DUPLICATE_ERRORS_MAX: usize = 16;

/// A term is reported once for each equal term before it. An empty term is also reported once for each term in the list.
fn topologies(terms: &Cursor<'_>, errors: &mut Errors) {
    let meaning = |term: Cursor<'_>| -> BTreeMap<String, BTreeSet<String>> {
        let values = |expression: &Cursor<'_>| expression.get("values").texts().map(str::to_owned).collect();
        term.get("matchLabelExpressions").items_by("key").map(|(key, each)| (key.to_owned(), values(&each))).collect()
    };
    for (term, equal_before) in terms.items().zip(occurrences(terms.items().map(meaning))) {
        let expressions = term.get("matchLabelExpressions");
        for (expression, repeats_key) in expressions.items().zip(repeats(&expressions, "key")) {
            let (key, values) = (expression.get("key"), expression.get("values"));
            report(errors, &[(values.is_empty(), &values, Required(""))]);
            for (value, earlier) in values.items().zip(occurrences(values.texts())) {
                report(errors, &[(earlier > 0, &value, Duplicate)]);
            }
            selector::label_name(&key, errors);
            report(errors, &[(repeats_key, &key, Duplicate)]);
        }
        let count = equal_before + if expressions.is_empty() { terms.len() } else { 0 };
        errors.extend((0..count.min(DUPLICATE_ERRORS_MAX)).map(|_| Error::duplicate(expressions.path(), "")));
    }
}

#[cfg(test)]
mod tests {
    use crate::check::testing::{
        each_change_is_refused, each_is_defaulted, each_is_refused, each_is_warned_of, each_prints,
    };
    use crate::strategy::Part;

    const GROUP: &str = "storage.k8s.io";
    const GOOD: &str = "
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: a, creationTimestamp: 2023-11-14T22:00:00Z}
provisioner: Example.com/a
parameters: {x: yy}
";

    #[test]
    fn volumes_are_made_at_once_and_go_with_their_claims_by_default() {
        let all = "reclaimPolicy = Delete\nvolumeBindingMode = Immediate";
        each_is_defaulted(
            GROUP,
            "storageclasses",
            GOOD,
            &[("", all), ("reclaimPolicy = Retain\nvolumeBindingMode = X", "")],
        );
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        let at = "allowedTopologies[0].matchLabelExpressions";
        let long = "x".repeat(256 << 10);
        each_is_refused(
            GROUP,
            "storageclasses",
            GOOD,
            &[
                ("metadata.name = A", "metadata.name: Invalid value: \"A\": <subdomain>"),
                ("metadata.namespace = b", "metadata.namespace: Forbidden: not allowed on this type"),
                ("provisioner = '-'", "provisioner: Invalid value: \"-\": <name part>"),
                ("provisioner = /a", "provisioner: Invalid value: \"/a\": prefix part must be non-empty"),
                (
                    "reclaimPolicy = delete",
                    "reclaimPolicy: Unsupported value: \"delete\": supported values: \"Delete\", \"Retain\"",
                ),
                (
                    "volumeBindingMode = ''",
                    "volumeBindingMode: Unsupported value: \"\": supported values: \"Immediate\", \
                     \"WaitForFirstConsumer\"",
                ),
                (
                    "allowedTopologies = [{matchLabelExpressions: [{key: a, values: []}]}]",
                    "allowedTopologies[0].matchLabelExpressions[0].values: Required value",
                ),
                (
                    "allowedTopologies = [{matchLabelExpressions: [{key: a/b/c, values: [a]}]}]",
                    "allowedTopologies[0].matchLabelExpressions[0].key: Invalid value: \"a/b/c\": <label key>",
                ),
                (
                    "allowedTopologies = [{matchLabelExpressions: [{key: a, values: [a]}, {key: a, values: [b]}]}]",
                    "allowedTopologies[0].matchLabelExpressions[1].key: Duplicate value: \"a\"",
                ),
                ("provisioner -", "provisioner: Required value"),
                (
                    "provisioner = a/b/c",
                    "provisioner: Invalid value: \"a/b/c\": a valid label key must consist of alphanumeric characters, '-', '_' or '.', \
                     and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for \
                     validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') with an optional DNS subdomain prefix and '/' (e.g. \
                     'example.com/MyName')",
                ),
                ("parameters = {'': a}", "parameters: Invalid value: \"\": field can not be empty."),
                (&format!("parameters.x = {long}"), "parameters: Too long: may not be more than 262144 bytes"),
                (
                    "reclaimPolicy = Recycle\nvolumeBindingMode = Never",
                    "reclaimPolicy: Unsupported value: \"Recycle\": supported values: \"Delete\", \"Retain\"
                     volumeBindingMode: Unsupported value: \"Never\": supported values: \"Immediate\", \"WaitForFirstConsumer\"",
                ),
                (
                    "allowedTopologies = [{matchLabelExpressions: [{key: a, values: [b, b]}, {key: a}, {key: '-', values: [c]}]}]",
                    &format!(
                        "{at}[0].values[1]: Duplicate value: \"b\"
                         {at}[1].values: Required value
                         {at}[1].key: Duplicate value: \"a\"
                         {at}[2].key: Invalid value: \"-\": name part must consist of alphanumeric characters, '-', '_' or '.', and must \
                         start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for \
                         validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')"
                    ),
                ),
                (
                    "allowedTopologies = [{matchLabelExpressions: [{key: a, values: [b, c]}]}, {matchLabelExpressions: [{key: a, values: [c, b]}]}]",
                    "allowedTopologies[1].matchLabelExpressions: Duplicate value: \"\"",
                ),
                ("provisioner = A_b!/c", "provisioner: Invalid value: \"a_b!/c\": prefix part <subdomain>"),
                ("allowedTopologies = [{}]", "allowedTopologies[0].matchLabelExpressions: Duplicate value: \"\""),
                (
                    "allowedTopologies = [{matchLabelExpressions: []}, {matchLabelExpressions: [{key: a, values: \
                     [b]}]}]",
                    "allowedTopologies[0].matchLabelExpressions: Duplicate value: \"\"
                     allowedTopologies[0].matchLabelExpressions: Duplicate value: \"\"",
                ),
                (
                    "allowedTopologies = [{matchLabelExpressions: [{values: [b]}]}]",
                    "allowedTopologies[0].matchLabelExpressions[0].key: Invalid value: \"\": name part must be \
                     non-empty
                     allowedTopologies[0].matchLabelExpressions[0].key: Invalid value: \"\": <name part>",
                ),
                (
                    "allowedTopologies = [{matchLabelExpressions: [{key: a, values: [b]}]}, {matchLabelExpressions: \
                     [{key: a, values: [b]}]}, {matchLabelExpressions: [{key: a, values: [b]}]}]",
                    "allowedTopologies[1].matchLabelExpressions: Duplicate value: \"\"
                     allowedTopologies[2].matchLabelExpressions: Duplicate value: \"\"
                     allowedTopologies[2].matchLabelExpressions: Duplicate value: \"\"",
                ),
                (
                    "metadata.name = a_b\nprovisioner = ''\nparameters = {'': ''}\nreclaimPolicy = X",
                    "metadata.name: Invalid value: \"a_b\": <subdomain>
                     provisioner: Required value
                     parameters: Invalid value: \"\": field can not be empty.
                     reclaimPolicy: Unsupported value: \"X\": supported values: \"Delete\", \"Retain\"",
                ),
            ],
        );
    }

    #[test]
    fn what_volumes_are_made_by_stays() {
        let said = "field is immutable";
        each_change_is_refused(
            GROUP,
            "storageclasses",
            Part::Main,
            GOOD,
            &[
                ("allowVolumeExpansion = true", ""),
                ("parameters -", &format!("parameters: Invalid value: null: {said}")),
                (
                    "parameters.x = z\nprovisioner = b\nreclaimPolicy = Retain\nvolumeBindingMode = WaitForFirstConsumer",
                    &format!(
                        "parameters: Invalid value: {{\"x\":\"z\"}}: {said}
                         provisioner: Invalid value: \"b\": {said}
                         reclaimPolicy: Invalid value: \"Retain\": {said}
                         volumeBindingMode: Invalid value: \"WaitForFirstConsumer\": {said}"
                    ),
                ),
            ],
        );
    }

    #[test]
    fn rows_and_warnings_are_upstreams() {
        each_prints(
            GROUP,
            "storageclasses",
            GOOD,
            &[
                ("", "a | Example.com/a | Delete | Immediate | false | 13m"),
                (
                    "metadata.annotations = {storageclass.kubernetes.io/is-default-class: 'true'}\nallowVolumeExpansion = true",
                    "a (default) | Example.com/a | Delete | Immediate | true | 13m",
                ),
            ],
        );
        each_is_warned_of(
            GROUP,
            "storageclasses",
            GOOD,
            &[(
                "allowedTopologies = [{matchLabelExpressions: [{key: failure-domain.beta.kubernetes.io/zone, values: [a]}]}]",
                "allowedTopologies[0].matchLabelExpressions[0].key: deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead",
            )],
        );
    }

    #[test]
    fn errors_about_duplicate_topologies_are_limited() {
        let terms = vec![fairlead_api::object::Value::Map(Default::default()); 100];
        let mut errors = crate::Errors::new();
        super::topologies(&super::Cursor::new("terms", terms.into()), &mut errors);
        assert_eq!(errors.len(), 100 * super::DUPLICATE_ERRORS_MAX);
    }
}
