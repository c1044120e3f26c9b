//! RuntimeClass: what runs a pod, what that takes beside the containers, and where there is one.
//!
//! Source: k8s.io/kubernetes `pkg/apis/node/validation/validation.go`, `pkg/registry/node/runtimeclass/strategy.go`,
//! `pkg/api/node/util.go`, `pkg/printers/internalversion/printers.go`.

use std::collections::HashSet;

use fairlead_api::field::Error;
use fairlead_api::object::Object;

use crate::check::{Cursor, internal, metadata, names};
use crate::core::{node_selector, pod};
use crate::strategy::{Cell, Context, Errors, Finalizers, Strategy, Writes};

#[derive(Debug)]
pub(crate) struct RuntimeClass;

impl Strategy for RuntimeClass {
    fn finalizers(&self) -> Finalizers {
        Finalizers::Any
    }

    fn writes(&self) -> Writes {
        Writes { create_on_update: true, unconditional_update: false }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let [handler, overhead, scheduling] =
            ["handler", "overhead", "scheduling"].map(|name| Cursor::field(object, name));
        let mut errors = Errors::new();
        handler.invalid_each(&mut errors, names::dns_label(handler.text(), false));
        // Upstream says `limits` of what is called `podFixed`.
        pod::overhead(&overhead.with(Some(overhead.get("podFixed").value())), &mut errors);
        metadata::labels(&scheduling.get("nodeSelector"), &mut errors);
        tolerations(&scheduling.get("tolerations"), &mut errors);
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let mut errors = self.validate(context, object);
        Cursor::field(object, "handler").immutable(&mut errors, &Cursor::field(old, "handler"));
        errors
    }

    fn warnings(&self, object: &Object, _: Option<&Object>) -> Vec<String> {
        let scheduling = Cursor::field(object, "scheduling");
        let selector = scheduling.get("nodeSelector");
        let deprecated = selector.entries().filter_map(|(key, _)| node_selector::deprecated_label(key));
        deprecated.map(|said| format!("{}: {said}", selector.path())).collect()
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let handler = Cursor::field(object, "handler");
        vec![object.name().into(), handler.text().into(), Cell::Age(object.creation_timestamp())]
    }
}

/// Judges them as those of a pod; two may not differ in their time alone.
fn tolerations(tolerations: &Cursor<'_>, errors: &mut Errors) {
    pod::tolerations(tolerations, errors);
    let mut known = HashSet::new();
    for toleration in tolerations.items() {
        if !known.insert(["key", "operator", "value", "effect"].map(|name| toleration.get(name).text().to_owned())) {
            let shown = internal::shown("io.k8s.api.core.v1.Toleration", &toleration);
            errors.push(Error::duplicate(toleration.path(), shown));
        }
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::gvk::GroupResource;

    use crate::check::tables::{decoded, each_is_shown};
    use crate::check::testing::{each_change_is_refused, each_is_refused};
    use crate::strategy::Part;

    const GOOD: &str = "{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: a}, handler: runc,
        overhead: {podFixed: {cpu: 10m}}, scheduling: {nodeSelector: {a: b}}}";

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        let label = "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end \
            with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is \
            '[a-z0-9]([-a-z0-9]*[a-z0-9])?')";
        each_is_refused(
            "node.k8s.io",
            "runtimeclasses",
            GOOD,
            &[
                ("handler -", &format!("handler: Invalid value: \"\": {label}")),
                ("handler = Runc", &format!("handler: Invalid value: \"Runc\": {label}")),
                (
                    "overhead.podFixed.cpu = -1",
                    "overhead.limits[cpu]: Invalid value: \"-1\": must be greater than or equal to 0",
                ),
                (
                    "scheduling.nodeSelector = {a: '-'}",
                    "scheduling.nodeSelector: Invalid value: \"-\": a valid label must be an empty string or consist of alphanumeric \
                     characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or \
                     'my_value',  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')",
                ),
                (
                    "scheduling.tolerations = [{key: a, operator: Exists, value: b}]",
                    "scheduling.tolerations[0].operator: Invalid value: \"b\": value must be empty when `operator` is 'Exists'",
                ),
                ("handler = a.b", "handler: Invalid value: \"a.b\": must not contain dots"),
                (
                    "handler = aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa",
                    "handler: Invalid value: \"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\": \
                     must be no more than 63 characters",
                ),
                (
                    "overhead.podFixed = {foo: '1'}",
                    "overhead.limits[foo]: Invalid value: \"foo\": must be a standard resource type or fully qualified
                     overhead.limits[foo]: Invalid value: \"foo\": must be a standard resource for containers",
                ),
                (
                    "overhead.podFixed = {pods: '1'}",
                    "overhead.limits[pods]: Invalid value: \"pods\": must be a standard resource for containers",
                ),
                (
                    "overhead.podFixed = {a.b/gpu: 1500m}",
                    "overhead.limits[a.b/gpu]: Invalid value: \"1500m\": must be an integer",
                ),
                (
                    "overhead.podFixed = {hugepages-2Mi: 3Mi}",
                    "overhead.limits[hugepages-2Mi]: Invalid value: \"3Mi\": 3Mi is not positive integer multiple \
                     of hugepages-2Mi
                     overhead: Forbidden: HugePages require cpu or memory",
                ),
                ("overhead.podFixed = {hugepages-2Mi: 2Mi}", "overhead: Forbidden: HugePages require cpu or memory"),
                (
                    "overhead.podFixed = {cpu: '-1', ephemeral-storage: '-1'}",
                    "overhead.limits[cpu]: Invalid value: \"-1\": must be greater than or equal to 0
                     overhead.limits[ephemeral-storage]: Invalid value: \"-1\": must be greater than or equal to 0",
                ),
                (
                    "scheduling.nodeSelector = {'a b': c}",
                    "scheduling.nodeSelector: Invalid value: \"a b\": <name part>",
                ),
                (
                    "scheduling.tolerations = [{}]",
                    "scheduling.tolerations[0].operator: Invalid value: \"\": operator must be Exists when `key` is \
                     empty, which means \"match all values and all keys\"",
                ),
                (
                    "scheduling.tolerations = [{key: a, operator: Like}]",
                    "scheduling.tolerations[0].operator: Unsupported value: \"Like\": supported values: \"Equal\", \
                     \"Exists\"",
                ),
                (
                    "scheduling.tolerations = [{key: a/b/c}]",
                    "scheduling.tolerations[0].key: Invalid value: \"a/b/c\": <label key>",
                ),
                (
                    "scheduling.tolerations = [{key: a, value: '-'}]",
                    "scheduling.tolerations[0].operator: Invalid value: \"-\": <label value>",
                ),
                (
                    "scheduling.tolerations = [{key: a, effect: Foo}]",
                    "scheduling.tolerations[0].effect: Unsupported value: \"Foo\": supported values: \
                     \"NoSchedule\", \"PreferNoSchedule\", \"NoExecute\"",
                ),
                (
                    "scheduling.tolerations = [{key: a, effect: NoSchedule, tolerationSeconds: 5}]",
                    "scheduling.tolerations[0].effect: Invalid value: \"NoSchedule\": effect must be 'NoExecute' \
                     when `tolerationSeconds` is set",
                ),
                (
                    "scheduling.tolerations = [{key: a, value: b}, {key: a, value: b}]",
                    "scheduling.tolerations[1]: Duplicate value: \
                     {\"Key\":\"a\",\"Operator\":\"\",\"Value\":\"b\",\"Effect\":\"\",\"TolerationSeconds\":null}",
                ),
                (
                    "handler = ''
                     overhead.podFixed.cpu = '-1'
                     scheduling.nodeSelector = {a: '-'}
                     scheduling.tolerations = [{key: '-'}]",
                    "handler: Invalid value: \"\": <label>
                     overhead.limits[cpu]: Invalid value: \"-1\": must be greater than or equal to 0
                     scheduling.nodeSelector: Invalid value: \"-\": <label value>
                     scheduling.tolerations[0].key: Invalid value: \"-\": <name part>",
                ),
            ],
        );
    }

    #[test]
    fn the_handler_stays() {
        each_change_is_refused(
            "node.k8s.io",
            "runtimeclasses",
            Part::Main,
            GOOD,
            &[
                ("handler = runsc", "handler: Invalid value: \"runsc\": field is immutable"),
                ("overhead -", ""),
                (
                    "handler = A
                     overhead.podFixed.cpu = '-1'",
                    "handler: Invalid value: \"A\": <label>
                     overhead.limits[cpu]: Invalid value: \"-1\": must be greater than or equal to 0
                     handler: Invalid value: \"A\": field is immutable",
                ),
            ],
        );
    }

    #[test]
    fn labels_that_are_on_their_way_out_are_warned_of() {
        let object = decoded(&GOOD.replace("{a: b}", "{beta.kubernetes.io/os: linux}"));
        let strategy = crate::strategy(&GroupResource::of("node.k8s.io", "runtimeclasses"));
        assert_eq!(
            strategy.warnings(&object, None),
            ["scheduling.nodeSelector: deprecated since v1.14; use \"kubernetes.io/os\" instead"]
        );
    }

    #[test]
    fn rows_tell_the_handler() {
        each_is_shown("node.k8s.io", "runtimeclasses", &[(GOOD, "a | runc | <age>")]);
    }
}
