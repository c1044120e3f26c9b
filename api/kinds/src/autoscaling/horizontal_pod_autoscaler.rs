//! HorizontalPodAutoscaler: replicas between two bounds, by metrics. Stored as v2.
//!
//! Source: k8s.io/kubernetes `pkg/apis/autoscaling/{v2/defaults.go,validation/validation.go}`,
//! `pkg/registry/autoscaling/horizontalpodautoscaler/strategy.go`, `pkg/printers/internalversion/printers.go`.

use fairlead_api::gvk::GroupVersion;
use fairlead_api::object::{Map, Object, Value};

use super::metric;
use crate::check::{Cursor, names, resources};
use crate::convert::default_metrics;
use crate::edit;
use crate::strategy::{Cell, Context, Errors, Part, Strategy};

const PERIOD_SECONDS_MAX: i64 = 1_800;
const WINDOW_SECONDS_MAX: i64 = 3_600;
/// How long each policy of the defaults looks back.
const PERIOD_SECONDS: i64 = 15;

#[derive(Debug)]
pub(crate) struct HorizontalPodAutoscaler;

/// Which `apiVersion` a reference may have.
#[derive(Clone, Copy, Default)]
pub(super) struct Versions {
    /// That of the core group, which has no name.
    pub(super) core: bool,
    /// Any: it was there.
    pub(super) stored: bool,
}

impl Strategy for HorizontalPodAutoscaler {
    fn default(&self, object: &mut Object) {
        let spec = object.fields.map_entry("spec");
        edit::fill(spec, "minReplicas", 1);
        if spec.get("metrics").and_then(Value::as_list).is_none_or(<[Value]>::is_empty) {
            spec.insert("metrics", default_metrics());
        }
        if let Some(behavior) = edit::map(spec, "behavior") {
            let up = behavior.map_entry("scaleUp");
            edit::fill(up, "stabilizationWindowSeconds", 0);
            rules(up, &[("Pods", 4), ("Percent", 100)]);
            // How long it waits before it scales down is the controller's to say.
            rules(behavior.map_entry("scaleDown"), &[("Percent", 100)]);
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        judge(&Cursor::field(object, "spec"), None)
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        if context.part != Part::Status {
            return judge(&Cursor::field(object, "spec"), Some(&Cursor::field(old, "spec")));
        }
        let (status, mut errors) = (Cursor::field(object, "status"), Errors::new());
        status.get("currentReplicas").not_negative(&mut errors);
        status.get("desiredReplicas").not_negative(&mut errors);
        errors
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
        let (target, min) = (spec.get("scaleTargetRef"), spec.get("minReplicas"));
        vec![
            object.name().into(),
            format!("{}/{}", target.get("kind").text(), target.get("name").text()).into(),
            metric::shown(&spec.get("metrics"), &status.get("currentMetrics")).into(),
            if min.is_present() { min.int().to_string() } else { "<unset>".to_owned() }.into(),
            spec.get("maxReplicas").int().into(),
            status.get("currentReplicas").int().into(),
            Cell::Age(object.creation_timestamp()),
        ]
    }
}

fn rules(rules: &mut Map, policies: &[(&str, i64)]) {
    edit::fill(rules, "selectPolicy", "Max");
    let policies = policies.iter().map(|(kind, value)| {
        edit::structure([
            ("type", (*kind).into()),
            ("value", (*value).into()),
            ("periodSeconds", PERIOD_SECONDS.into()),
        ])
    });
    edit::fill(rules, "policies", policies.collect::<Vec<_>>());
}

fn judge(spec: &Cursor<'_>, old: Option<&Cursor<'_>>) -> Errors {
    let [min, max, target, metrics] =
        ["minReplicas", "maxReplicas", "scaleTargetRef", "metrics"].map(|name| spec.get(name));
    let (mut errors, behavior) = (Errors::new(), spec.get("behavior"));
    // Scaling to zero is taken from 1.37 on; who has it keeps it.
    let had_zero = old.is_some_and(|old| old.get("minReplicas").value() == &Value::Int(0));
    let min_min = if had_zero { 0 } else { 1 };
    if min.is_present() && min.int() < min_min {
        min.invalid(&mut errors, format!("must be greater than or equal to {min_min}"));
    }
    match max.int() {
        0 => max.required(&mut errors, "must be set and greater than 0"),
        ..0 => max.invalid(&mut errors, "must be greater than or equal to 1"),
        _ => {}
    }
    if min.is_present() && max.int() < min.int() {
        max.invalid_number(&mut errors, "must be greater than or equal to `minReplicas`");
    }
    let same =
        |name: &str| old.is_some_and(|old| old.get("scaleTargetRef").get(name).value() == target.get(name).value());
    let versions = match same("apiVersion") && same("kind") {
        true => Versions { stored: true, core: false },
        false => Versions { stored: false, core: target.get("kind").text() == "ReplicationController" },
    };
    reference(&target, versions, &mut errors);
    let stored = old.is_some_and(|old| old.get("metrics").items().any(|each| has_bad_version(&each)));
    metrics.items().for_each(|each| metric::source(&each, Versions { core: true, stored }, &mut errors));
    let scales_from_zero = |each: &Cursor<'_>| matches!(each.get("type").text(), "Object" | "External");
    if min.is_present() && min.int() == 0 && !metrics.items().any(|each| scales_from_zero(&each)) {
        let said = "must specify at least one Object or External metric to support scaling to zero replicas";
        metrics.forbidden(&mut errors, said);
    }
    for name in ["scaleUp", "scaleDown"] {
        scaling(&behavior.get(name), &mut errors);
    }
    errors
}

fn has_bad_version(metric: &Cursor<'_>) -> bool {
    let object = metric.get("object");
    metric.get("type").text() == "Object"
        && GroupVersion::parse(object.get("describedObject").get("apiVersion").text()).is_err()
}

/// What a reference to an object of any version says.
pub(super) fn reference(reference: &Cursor<'_>, versions: Versions, errors: &mut Errors) {
    for name in ["kind", "name"] {
        let field = reference.get(name);
        match field.text() {
            "" => field.required(errors, ""),
            text => field.invalid_each(errors, names::path_segment(text, false)),
        }
    }
    let version = reference.get("apiVersion");
    match GroupVersion::parse(version.text()) {
        _ if versions.stored => {}
        Err(bad) => version.invalid(errors, bad.to_string()),
        Ok(parsed) if parsed.group.is_empty() && !versions.core => {
            version.invalid(errors, "apiVersion must specify API group");
        }
        Ok(_) => {}
    }
}

fn scaling(rules: &Cursor<'_>, errors: &mut Errors) {
    if rules.is_absent() {
        return;
    }
    let [window, select, policies, tolerance] =
        ["stabilizationWindowSeconds", "selectPolicy", "policies", "tolerance"].map(|name| rules.get(name));
    if window.int() < 0 {
        window.invalid(errors, "must be greater than or equal to zero");
    }
    if window.int() > WINDOW_SECONDS_MAX {
        window.invalid(errors, format!("must be less than or equal to {WINDOW_SECONDS_MAX}"));
    }
    if select.is_present() {
        select.one_of(errors, &["Disabled", "Max", "Min"]);
    }
    if policies.is_empty() {
        policies.required(errors, "must specify at least one Policy");
    }
    for policy in policies.items() {
        policy.get("type").one_of(errors, &["Percent", "Pods"]);
        for name in ["value", "periodSeconds"] {
            let field = policy.get(name);
            if field.int() <= 0 {
                field.invalid_number(errors, "must be greater than zero");
            }
        }
        let period = policy.get("periodSeconds");
        if period.int() > PERIOD_SECONDS_MAX {
            period.invalid(errors, format!("must be less than or equal to {PERIOD_SECONDS_MAX}"));
        }
    }
    resources::not_negative(&tolerance, errors);
}

#[cfg(test)]
mod tests {
    use crate::check::tables::{each_becomes, each_is_shown};
    use crate::check::testing::{each_change_is_refused, each_is_refused};
    use crate::strategy::Part;

    const GOOD: &str = "{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: a, namespace: b},
        spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}, behavior: {scaleUp: {}},
               metrics: [{type: Pods, pods: {metric: {name: m}, target: {type: AverageValue, averageValue: '1'}}}]}}";

    fn autoscaler(spec: &str) -> String {
        format!("{{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, spec: {spec}}}")
    }

    #[test]
    fn bounds_metrics_and_rules_are_filled_in() {
        let cpu =
            "metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 80}}}]";
        let policy = |kind: &str, value: u8| format!("{{type: {kind}, value: {value}, periodSeconds: 15}}");
        let (pods, percent) = (policy("Pods", 4), policy("Percent", 100));
        for (given, expected) in [
            ("{}".to_owned(), format!("{{minReplicas: 1, {cpu}}}")),
            ("{minReplicas: 2, metrics: []}".to_owned(), format!("{{minReplicas: 2, {cpu}}}")),
            (
                "{behavior: {scaleDown: {selectPolicy: Min, policies: []}}}".to_owned(),
                format!(
                    "{{minReplicas: 1, {cpu}, behavior: {{
                       scaleUp: {{stabilizationWindowSeconds: 0, selectPolicy: Max, policies: [{pods}, {percent}]}},
                       scaleDown: {{selectPolicy: Min, policies: []}}}}}}"
                ),
            ),
        ] {
            let (given, expected) = (autoscaler(&given), autoscaler(&expected));
            each_becomes("autoscaling", "horizontalpodautoscalers", &[(&given, &expected)]);
        }
    }

    /// Bad in either version.
    const BOUNDS: &[(&str, &str)] = &[
        (
            "spec.minReplicas = 0",
            "spec.minReplicas: Invalid value: 0: must be greater than or equal to 1
             spec.metrics: Forbidden: must specify at least one Object or External metric to support scaling to zero \
             replicas",
        ),
        (
            "spec.maxReplicas -",
            "spec.maxReplicas: Required value: must be set and greater than 0
             spec.maxReplicas: Invalid value: 0: must be greater than or equal to `minReplicas`",
        ),
        (
            "spec.maxReplicas = -1",
            "spec.maxReplicas: Invalid value: -1: must be greater than or equal to 1
             spec.maxReplicas: Invalid value: -1: must be greater than or equal to `minReplicas`",
        ),
        ("spec.minReplicas = 4", "spec.maxReplicas: Invalid value: 3: must be greater than or equal to `minReplicas`"),
        ("spec.scaleTargetRef.kind -", "spec.scaleTargetRef.kind: Required value"),
        ("spec.scaleTargetRef.kind = ..", "spec.scaleTargetRef.kind: Invalid value: \"..\": may not be '..'"),
        ("spec.scaleTargetRef.name = a/b", "spec.scaleTargetRef.name: Invalid value: \"a/b\": may not contain '/'"),
        (
            "spec.scaleTargetRef.apiVersion = v1",
            "spec.scaleTargetRef.apiVersion: Invalid value: \"v1\": apiVersion must specify API group",
        ),
        ("spec.scaleTargetRef = {apiVersion: v1, kind: ReplicationController, name: r}", ""),
        (
            "spec.scaleTargetRef.apiVersion = a/b/c",
            "spec.scaleTargetRef.apiVersion: Invalid value: \"a/b/c\": unexpected GroupVersion string: a/b/c",
        ),
    ];

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        const FIRST: &str = "{apiVersion: autoscaling/v1, kind: HorizontalPodAutoscaler, metadata: {name: a, namespace: b},
            spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}, targetCPUUtilizationPercentage: 50}}";
        for good in [FIRST, GOOD] {
            each_is_refused("autoscaling", "horizontalpodautoscalers", good, BOUNDS);
        }
        let up = "spec.behavior.scaleUp";
        each_is_refused(
            "autoscaling",
            "horizontalpodautoscalers",
            GOOD,
            &[
                (
                    &format!("{up}.stabilizationWindowSeconds = -1"),
                    &format!(
                        "{up}.stabilizationWindowSeconds: Invalid value: -1: must be greater than or equal to zero"
                    ),
                ),
                (
                    &format!("{up}.stabilizationWindowSeconds = 3601"),
                    &format!(
                        "{up}.stabilizationWindowSeconds: Invalid value: 3601: must be less than or equal to 3600"
                    ),
                ),
                (
                    &format!("{up}.selectPolicy = Most"),
                    &format!(
                        "{up}.selectPolicy: Unsupported value: \"Most\": supported values: \"Disabled\", \"Max\", \"Min\""
                    ),
                ),
                (
                    &format!("{up}.policies = []"),
                    &format!("{up}.policies: Required value: must specify at least one Policy"),
                ),
                (
                    &format!("{up}.policies = [{{type: Nodes, value: 1, periodSeconds: 1801}}]"),
                    &format!(
                        "{up}.policies[0].type: Unsupported value: \"Nodes\": supported values: \"Percent\", \"Pods\"
                         {up}.policies[0].periodSeconds: Invalid value: 1801: must be less than or equal to 1800"
                    ),
                ),
                (
                    &format!("{up}.policies = [{{type: Pods}}]"),
                    &format!(
                        "{up}.policies[0].value: Invalid value: 0: must be greater than zero
                         {up}.policies[0].periodSeconds: Invalid value: 0: must be greater than zero"
                    ),
                ),
                (
                    &format!("{up}.tolerance = '-1'"),
                    &format!("{up}.tolerance: Invalid value: \"-1\": must be greater than or equal to 0"),
                ),
            ],
        );
    }

    #[test]
    fn what_was_there_may_stay() {
        let zero = GOOD.replace("maxReplicas: 3", "maxReplicas: 3, minReplicas: 0").replace("apps/v1", "v1");
        let metrics =
            "spec.metrics = [{type: External, external: {metric: {name: m}, target: {type: Value, value: '1'}}}]";
        each_change_is_refused(
            "autoscaling",
            "horizontalpodautoscalers",
            Part::Main,
            &zero.replace("metrics: [{type: Pods, pods:", "metrics: [{type: External, external:"),
            &[
                (metrics, ""),
                ("spec.maxReplicas = 4", ""),
                ("spec.minReplicas = -1", "spec.minReplicas: Invalid value: -1: must be greater than or equal to 0"),
                (
                    "spec.scaleTargetRef.kind = Foo",
                    "spec.scaleTargetRef.apiVersion: Invalid value: \"v1\": apiVersion must specify API group",
                ),
            ],
        );
        each_change_is_refused(
            "autoscaling",
            "horizontalpodautoscalers",
            Part::Status,
            GOOD,
            &[(
                "status = {currentReplicas: -1, desiredReplicas: -1}",
                "status.currentReplicas: Invalid value: -1: must be greater than or equal to 0
                 status.desiredReplicas: Invalid value: -1: must be greater than or equal to 0",
            )],
        );
    }

    #[test]
    fn rows_tell_metrics_and_bounds() {
        each_is_shown(
            "autoscaling",
            "horizontalpodautoscalers",
            &[(GOOD, "a | Deployment/d | <unknown>/1 | 1 | 3 | 0 | <age>")],
        );
    }
}
