//! PodDisruptionBudget: how many of the selected pods must stay, or may go, when somebody evicts.
//!
//! Source: k8s.io/kubernetes `pkg/apis/policy/validation/validation.go`, `pkg/apis/apps/validation/validation.go`
//! (`ValidatePositiveIntOrPercent`), `pkg/registry/policy/poddisruptionbudget/strategy.go`,
//! `pkg/printers/internalversion/printers.go`.

use fairlead_api::field::Error;
use fairlead_api::object::{Object, Value};

use crate::check::{Cursor, conditions, internal, names, selector};
use crate::strategy::{Cell, Context, Errors, Finalizers, Generation, Part, Strategy, Writes};

const PERCENT: &str = "a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or '93%', regex \
    used for validation is '[0-9]+%')";

#[derive(Debug)]
pub(crate) struct PodDisruptionBudget;

impl Strategy for PodDisruptionBudget {
    fn writes(&self) -> Writes {
        // Evictions count on nobody writing over them.
        Writes::CONDITIONAL
    }

    fn name_problems(&self, name: &str, is_prefix: bool) -> Vec<String> {
        names::path_segment(name, is_prefix)
    }

    fn finalizers(&self) -> Finalizers {
        Finalizers::Any
    }

    fn generation(&self) -> Generation {
        Generation::Spec
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        judge(&Cursor::field(object, "spec"), false)
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        if context.part != Part::Status {
            let stored = old.fields.get("spec").and_then(|spec| spec.at(&["selector"]));
            return judge(&Cursor::field(object, "spec"), selector::has_bad_value(stored));
        }
        let (status, mut errors) = (Cursor::field(object, "status"), Errors::new());
        conditions::all(&status.get("conditions"), &mut errors);
        for name in ["disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods"] {
            status.get(name).not_negative(&mut errors);
        }
        errors
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
        let bound = |name: &str| match spec.get(name).value() {
            Value::Null => Cell::from("N/A"),
            Value::Int(number) => number.to_string().into(),
            other => Cell::Value(other.clone()),
        };
        vec![
            object.name().into(),
            bound("minAvailable"),
            bound("maxUnavailable"),
            status.get("disruptionsAllowed").int().into(),
            Cell::Age(object.creation_timestamp()),
        ]
    }
}

fn judge(spec: &Cursor<'_>, keep_labels: bool) -> Errors {
    let (least, most, mut errors) = (spec.get("minAvailable"), spec.get("maxUnavailable"), Errors::new());
    if least.is_present() && most.is_present() {
        let shown = internal::shown("io.k8s.api.policy.v1.PodDisruptionBudgetSpec", spec);
        errors.push(Error::invalid(spec.path(), shown, "minAvailable and maxUnavailable cannot be both set"));
    }
    number_or_percent(&least, &mut errors);
    number_or_percent(&most, &mut errors);
    selector::valid(&spec.get("selector"), keep_labels, &mut errors);
    let eviction = spec.get("unhealthyPodEvictionPolicy");
    if eviction.is_present() {
        eviction.one_of(&mut errors, &["AlwaysAllow", "IfHealthyBudget"]);
    }
    errors
}

fn number_or_percent(bound: &Cursor<'_>, errors: &mut Errors) {
    let Value::String(text) = bound.value() else { return bound.not_negative(errors) };
    let digits = text.strip_suffix('%').filter(|digits| !digits.is_empty());
    match digits.filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit())) {
        None => bound.invalid(errors, PERCENT),
        Some(digits) if digits.parse::<u64>().is_ok_and(|percent| percent <= 100) => {}
        Some(_) => bound.invalid(errors, "must not be greater than 100%"),
    }
}

#[cfg(test)]
mod tests {
    use crate::check::tables::each_is_shown;
    use crate::check::testing::{each_change_is_refused, each_is_refused};
    use crate::strategy::Part;

    const GOOD: &str = "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: a, namespace: b},
        spec: {minAvailable: 50%, selector: {matchLabels: {a: b}}}}";

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        let percent = super::PERCENT;
        each_is_refused(
            "policy",
            "poddisruptionbudgets",
            GOOD,
            &[
                (
                    "spec.maxUnavailable = 1",
                    r#"spec: Invalid value: {"MinAvailable":"50%","Selector":{"matchLabels":{"a":"b"}},"MaxUnavailable":1,"UnhealthyPodEvictionPolicy":null}: minAvailable and maxUnavailable cannot be both set"#,
                ),
                ("spec.minAvailable = -1", "spec.minAvailable: Invalid value: -1: must be greater than or equal to 0"),
                (
                    "spec.minAvailable = 101%",
                    "spec.minAvailable: Invalid value: \"101%\": must not be greater than 100%",
                ),
                ("spec.minAvailable = half", &format!("spec.minAvailable: Invalid value: \"half\": {percent}")),
                ("spec.minAvailable = '%'", &format!("spec.minAvailable: Invalid value: \"%\": {percent}")),
                ("spec.minAvailable = '-5%'", &format!("spec.minAvailable: Invalid value: \"-5%\": {percent}")),
                (
                    "spec = {maxUnavailable: '1.5%'}",
                    &format!("spec.maxUnavailable: Invalid value: \"1.5%\": {percent}"),
                ),
                (
                    "spec.selector.matchExpressions = [{key: a, operator: Exists, values: [b]}]",
                    "spec.selector.matchExpressions[0].values: Forbidden: may not be specified when `operator` is 'Exists' or \
                     'DoesNotExist'",
                ),
                (
                    "spec.unhealthyPodEvictionPolicy = Never",
                    "spec.unhealthyPodEvictionPolicy: Unsupported value: \"Never\": supported values: \"AlwaysAllow\", \
                     \"IfHealthyBudget\"",
                ),
                ("metadata.name = a/b", "metadata.name: Invalid value: \"a/b\": may not contain '/'"),
                (
                    "spec = {maxUnavailable: -1}",
                    "spec.maxUnavailable: Invalid value: -1: must be greater than or equal to 0",
                ),
                (
                    "spec = {maxUnavailable: '5'}",
                    "spec.maxUnavailable: Invalid value: \"5\": a valid percent string must be a numeric string \
                     followed by an ending '%' (e.g. '1%',  or '93%', regex used for validation is '[0-9]+%')",
                ),
                (
                    "spec.maxUnavailable = 200%
                     spec.minAvailable = 150%",
                    "spec: Invalid value: {\"MinAvailable\":\"150%\",\"Selector\":{\"matchLabels\":{\"a\":\"b\"}},\
                     \"MaxUnavailable\":\"200%\",\"UnhealthyPodEvictionPolicy\":null}: minAvailable and \
                     maxUnavailable cannot be both set
                     spec.minAvailable: Invalid value: \"150%\": must not be greater than 100%
                     spec.maxUnavailable: Invalid value: \"200%\": must not be greater than 100%",
                ),
                (
                    "spec = {minAvailable: 1, maxUnavailable: 1}",
                    "spec: Invalid value: {\"MinAvailable\":1,\"Selector\":null,\"MaxUnavailable\":1,\
                     \"UnhealthyPodEvictionPolicy\":null}: minAvailable and maxUnavailable cannot be both set",
                ),
                (
                    "spec.selector = {matchLabels: {'a b': c}}",
                    "spec.selector.matchLabels: Invalid value: \"a b\": <name part>",
                ),
                (
                    "spec.selector = {matchExpressions: [{key: a, operator: In}]}",
                    "spec.selector.matchExpressions[0].values: Required value: must be specified when `operator` is \
                     'In' or 'NotIn'",
                ),
                (
                    "spec.selector = {matchExpressions: [{key: a, operator: NotIn, values: ['-']}]}",
                    "spec.selector.matchExpressions[0].values[0]: Invalid value: \"-\": <label value>",
                ),
                (
                    "spec.selector = {matchExpressions: [{key: '', operator: Exists}]}",
                    "spec.selector.matchExpressions[0].key: Invalid value: \"\": name part must be non-empty
                     spec.selector.matchExpressions[0].key: Invalid value: \"\": <name part>",
                ),
                (
                    "spec.unhealthyPodEvictionPolicy = ''",
                    "spec.unhealthyPodEvictionPolicy: Unsupported value: \"\": supported values: \"AlwaysAllow\", \
                     \"IfHealthyBudget\"",
                ),
                (
                    "spec.minAvailable = -1
                     spec.unhealthyPodEvictionPolicy = X
                     spec.selector = {matchLabels: {a: '-'}}",
                    "spec.minAvailable: Invalid value: -1: must be greater than or equal to 0
                     spec.selector.matchLabels: Invalid value: \"-\": <label value>
                     spec.unhealthyPodEvictionPolicy: Unsupported value: \"X\": supported values: \"AlwaysAllow\", \
                     \"IfHealthyBudget\"",
                ),
                (
                    "metadata.finalizers = [\"\"]",
                    "metadata.finalizers: Invalid value: \"\": name part must be non-empty
                     metadata.finalizers: Invalid value: \"\": <name part>",
                ),
            ],
        );
    }

    #[test]
    fn its_status_has_counts_and_conditions() {
        each_change_is_refused(
            "policy",
            "poddisruptionbudgets",
            Part::Status,
            GOOD,
            &[
                (
                    "status = {disruptionsAllowed: -1, expectedPods: -2}",
                    "status.disruptionsAllowed: Invalid value: -1: must be greater than or equal to 0
                     status.expectedPods: Invalid value: -2: must be greater than or equal to 0",
                ),
                (
                    "status.conditions = [{type: A, status: Maybe}]",
                    "status.conditions[0].status: Unsupported value: \"Maybe\": supported values: \"False\", \"True\", \"Unknown\"
                     status.conditions[0].lastTransitionTime: Required value
                     status.conditions[0].reason: Required value",
                ),
            ],
        );
    }

    #[test]
    fn rows_tell_bounds_and_what_may_go() {
        each_is_shown(
            "policy",
            "poddisruptionbudgets",
            &[
                (GOOD, "a | 50% | N/A | 0 | <age>"),
                (
                    "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: a}, spec: {maxUnavailable: 0},
                      status: {disruptionsAllowed: 2}}",
                    "a | N/A | 0 | 2 | <age>",
                ),
            ],
        );
    }
}
