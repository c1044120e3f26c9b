//! Metrics of an autoscaler: where they come from, what they aim at, and how a table shows them.
//!
//! Source: k8s.io/kubernetes `pkg/apis/autoscaling/validation/validation.go`, `pkg/printers/internalversion/printers.go`
//! (`formatHPAMetrics`).

use super::horizontal_pod_autoscaler::{Versions, reference};
use crate::check::{Cursor, names, resources};
use crate::strategy::Errors;

const SHOWN_MAX: usize = 2;

/// Types and their fields, in the order in which they are looked at.
const SOURCES: [(&str, &str); 5] = [
    ("Object", "object"),
    ("External", "external"),
    ("Pods", "pods"),
    ("Resource", "resource"),
    ("ContainerResource", "containerResource"),
];
const TYPES: [&str; 5] = ["ContainerResource", "External", "Object", "Pods", "Resource"];

pub(super) fn source(metric: &Cursor<'_>, versions: Versions, errors: &mut Errors) {
    let kind = metric.get("type");
    if kind.text().is_empty() {
        kind.required(errors, "must specify a metric source type");
    }
    kind.one_of(errors, &TYPES);
    let present: Vec<&str> = SOURCES.iter().map(|(_, field)| *field).filter(|field| metric.has(field)).collect();
    if let Some(first) = present.first() {
        fields(first, &metric.get(first), versions, errors);
    }
    let expected = SOURCES.iter().find(|(name, _)| *name == kind.text()).map(|(_, field)| *field);
    match expected {
        Some(field) if !metric.has(field) => {
            metric.get(field).required(errors, "must populate information for the given metric source");
        }
        Some(_) => {}
        None => kind.one_of(errors, &TYPES),
    }
    if present.len() > 1 {
        for other in present.iter().filter(|field| Some(**field) != expected) {
            metric.get(other).forbidden(errors, "must populate the given metric source only");
        }
    }
}

fn fields(kind: &str, source: &Cursor<'_>, versions: Versions, errors: &mut Errors) {
    let (target, name, container) = (source.get("target"), source.get("name"), source.get("container"));
    let [value, average, percent] = ["value", "averageValue", "averageUtilization"].map(|name| target.get(name));
    match kind {
        "object" => {
            reference(&source.get("describedObject"), versions, errors);
            identifier(&source.get("metric"), errors);
        }
        "external" | "pods" => identifier(&source.get("metric"), errors),
        _ if name.text().is_empty() => name.required(errors, "must specify a resource name"),
        "containerResource" => resources::container_name(name.text(), &name, errors),
        _ => {}
    }
    if kind == "containerResource" {
        match container.text() {
            "" => container.required(errors, "must specify a container"),
            text => container.invalid_each(errors, names::dns_label(text, false)),
        }
    }
    aim(&target, errors);
    match (kind, value.is_present(), average.is_present(), percent.is_present()) {
        ("object", false, false, _) => average.required(errors, "must set either a target value or averageValue"),
        ("external", false, false, _) => {
            average.required(errors, "must set either a target value for metric or a per-pod target");
        }
        ("external", true, true, _) => {
            value.forbidden(errors, "may not set both a target value for metric and a per-pod target");
        }
        ("pods", _, false, _) => average.required(errors, "must specify a positive target averageValue"),
        ("resource" | "containerResource", _, false, false) => {
            percent.required(errors, "must set either a target raw value or a target utilization");
        }
        ("resource" | "containerResource", _, true, true) => {
            average.forbidden(errors, "may not set both a target raw value and a target utilization");
        }
        _ => {}
    }
}

fn identifier(metric: &Cursor<'_>, errors: &mut Errors) {
    let name = metric.get("name");
    match name.text() {
        "" => name.required(errors, "must specify a metric name"),
        text => name.invalid_each(errors, names::path_segment(text, false)),
    }
}

fn aim(target: &Cursor<'_>, errors: &mut Errors) {
    let (kind, percent) = (target.get("type"), target.get("averageUtilization"));
    if kind.text().is_empty() {
        kind.required(errors, "must specify a metric target type");
    }
    if !matches!(kind.text(), "Utilization" | "Value" | "AverageValue") {
        kind.invalid(errors, "must be either Utilization, Value, or AverageValue");
    }
    for name in ["value", "averageValue"] {
        let amount = target.get(name);
        if resources::quantity(amount.value()).is_some_and(|quantity| quantity.sign() <= 0) {
            amount.invalid(errors, "must be positive");
        }
    }
    if percent.is_present() && percent.int() < 1 {
        percent.invalid(errors, "must be greater than 0");
    }
}

/// `cpu: 7%/80%, <unknown>/1k + 1 more...`
pub(super) fn shown(metrics: &Cursor<'_>, statuses: &Cursor<'_>) -> String {
    if metrics.is_empty() {
        return "<none>".to_owned();
    }
    let statuses: Vec<Cursor<'_>> = statuses.items().collect();
    let all = metrics.items().take(SHOWN_MAX).enumerate();
    let mut shown = all.map(|(at, metric)| one(&metric, statuses.get(at))).collect::<Vec<_>>().join(", ");
    if metrics.len() > SHOWN_MAX {
        shown.push_str(&format!(" + {} more...", metrics.len() - SHOWN_MAX));
    }
    shown
}

fn one(metric: &Cursor<'_>, status: Option<&Cursor<'_>>) -> String {
    const UNKNOWN: &str = "<unknown>";
    let kind = metric.get("type");
    let Some((_, field)) = SOURCES.iter().find(|(name, _)| *name == kind.text()) else {
        return "<unknown type>".to_owned();
    };
    let (source, state) = (metric.get(field), status.map(|status| status.get(field)).filter(Cursor::is_present));
    let (target, current) = (source.get("target"), state.as_ref().map(|state| state.get("current")));
    let amount = |of: &Cursor<'_>, name: &str| {
        let amount = of.get(name);
        if amount.is_present() { amount.text().to_owned() } else { "<nil>".to_owned() }
    };
    let percent = |of: &Cursor<'_>| {
        let percent = of.get("averageUtilization");
        percent.is_present().then(|| format!("{}%", percent.int()))
    };
    let now = |name: &str| current.as_ref().map_or_else(|| UNKNOWN.to_owned(), |current| amount(current, name));
    let has_average = target.has("averageValue");
    match *field {
        "pods" => format!("{}/{}", now("averageValue"), amount(&target, "averageValue")),
        "object" | "external" if has_average => {
            let known = current.as_ref().is_some_and(|current| current.has("averageValue"));
            let now = if known { now("averageValue") } else { UNKNOWN.to_owned() };
            format!("{now}/{} (avg)", amount(&target, "averageValue"))
        }
        "object" | "external" => format!("{}/{}", now("value"), amount(&target, "value")),
        _ => {
            let name = source.get("name");
            let (now, aim) = match has_average {
                true => (now("averageValue"), amount(&target, "averageValue")),
                false => (
                    current.as_ref().and_then(percent).unwrap_or_else(|| UNKNOWN.to_owned()),
                    percent(&target).unwrap_or_else(|| "<auto>".to_owned()),
                ),
            };
            format!("{}: {now}/{aim}", name.text())
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::tables::each_is_shown;
    use crate::check::testing::each_is_refused;

    const GOOD: &str = "{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: a, namespace: b},
        spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}}}";

    #[test]
    fn bad_metrics_are_refused_with_upstreams_words() {
        let types = "supported values: \"ContainerResource\", \"External\", \"Object\", \"Pods\", \"Resource\"";
        let at = "spec.metrics[0]";
        let rows: Vec<(&str, String)> = vec![
            (
                "{}",
                format!(
                    "{at}.type: Required value: must specify a metric source type
                     {at}.type: Unsupported value: \"\": {types}
                     {at}.type: Unsupported value: \"\": {types}"
                ),
            ),
            ("{type: Pods}", format!("{at}.pods: Required value: must populate information for the given metric source")),
            (
                "{type: Resource, resource: {name: cpu, target: {type: Utilization}}}",
                format!("{at}.resource.target.averageUtilization: Required value: must set either a target raw value or a target utilization"),
            ),
            (
                "{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 0}}}",
                format!("{at}.resource.target.averageUtilization: Invalid value: 0: must be greater than 0"),
            ),
            (
                "{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 1, averageValue: 1}}}",
                format!("{at}.resource.target.averageValue: Forbidden: may not set both a target raw value and a target utilization"),
            ),
            (
                "{type: Resource, resource: {target: {type: Much, averageUtilization: 1}}}",
                format!(
                    "{at}.resource.name: Required value: must specify a resource name
                     {at}.resource.target.type: Invalid value: \"Much\": must be either Utilization, Value, or AverageValue"
                ),
            ),
            (
                "{type: ContainerResource, containerResource: {name: gpu, target: {type: Utilization, averageUtilization: 1}}}",
                format!(
                    "{at}.containerResource.name: Invalid value: \"gpu\": must be a standard resource type or fully qualified
                     {at}.containerResource.name: Invalid value: \"gpu\": must be a standard resource for containers
                     {at}.containerResource.container: Required value: must specify a container"
                ),
            ),
            (
                "{type: Pods, pods: {metric: {name: m}, target: {type: AverageValue}}}",
                format!("{at}.pods.target.averageValue: Required value: must specify a positive target averageValue"),
            ),
            (
                "{type: Pods, pods: {metric: {name: a/b}, target: {type: AverageValue, averageValue: 0}}}",
                format!(
                    "{at}.pods.metric.name: Invalid value: \"a/b\": may not contain '/'
                     {at}.pods.target.averageValue: Invalid value: \"0\": must be positive"
                ),
            ),
            (
                "{type: Object, object: {metric: {name: m}, describedObject: {kind: K, name: na, apiVersion: v1}, target: {type: Value}}}",
                format!("{at}.object.target.averageValue: Required value: must set either a target value or averageValue"),
            ),
            (
                "{type: Object, object: {target: {value: 1}}}",
                format!(
                    "{at}.object.describedObject.kind: Required value
                     {at}.object.describedObject.name: Required value
                     {at}.object.metric.name: Required value: must specify a metric name
                     {at}.object.target.type: Required value: must specify a metric target type
                     {at}.object.target.type: Invalid value: \"\": must be either Utilization, Value, or AverageValue"
                ),
            ),
            (
                "{type: External, external: {metric: {name: m}, target: {type: Value}}}",
                format!("{at}.external.target.averageValue: Required value: must set either a target value for metric or a per-pod target"),
            ),
            (
                "{type: External, external: {metric: {name: m}, target: {type: Value, value: 1, averageValue: 1}}}",
                format!("{at}.external.target.value: Forbidden: may not set both a target value for metric and a per-pod target"),
            ),
            (
                "{type: External, external: {metric: {name: m}, target: {type: Value, value: 1}}, pods: {}}",
                format!("{at}.pods: Forbidden: must populate the given metric source only"),
            ),
        ];
        let rows: Vec<(String, String)> =
            rows.into_iter().map(|(metric, said)| (format!("spec.metrics = [{metric}]"), said)).collect();
        let rows: Vec<(&str, &str)> = rows.iter().map(|(metric, said)| (metric.as_str(), said.as_str())).collect();
        each_is_refused("autoscaling", "horizontalpodautoscalers", GOOD, &rows);
    }

    #[test]
    fn tables_show_what_is_and_what_is_to_be() {
        for (metric, current, shown) in [
            (
                "{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 80}}}",
                "{type: Resource, resource: {name: cpu, current: {averageUtilization: 7, averageValue: 3m}}}",
                "cpu: 7%/80%",
            ),
            (
                "{type: Resource, resource: {name: cpu, target: {type: AverageValue, averageValue: 1}}}",
                "{type: Resource, resource: {name: cpu, current: {averageUtilization: 7, averageValue: 3m}}}",
                "cpu: 3m/1",
            ),
            (
                "{type: External, external: {metric: {name: m}, target: {type: AverageValue, averageValue: 1}}}",
                "{type: External, external: {metric: {name: m}, current: {value: 3}}}",
                "<unknown>/1 (avg)",
            ),
            (
                "{type: Object, object: {metric: {name: m}, describedObject: {kind: K, name: na}, target: {type: Value, value: 1}}}",
                "{type: Object, object: {metric: {name: m}, describedObject: {kind: K, name: na}, current: {value: 3}}}",
                "3/1",
            ),
        ] {
            let spec = format!("spec: {{metrics: [{metric}, {metric}, {metric}]}}");
            let whole = format!(
                "{{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {{name: a}}, {spec},
                   status: {{currentMetrics: [{current}, {current}]}}}}"
            );
            let expected = format!("a | / | {shown}, {shown} + 1 more... | 1 | 0 | 0 | <age>");
            each_is_shown("autoscaling", "horizontalpodautoscalers", &[(&whole, &expected)]);
        }
    }
}
