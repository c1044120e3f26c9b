//! HorizontalPodAutoscaler between v1, which knows the use of CPU alone, and v2.
//!
//! What v1 cannot say is kept in its annotations, in forms of their own: metrics are flat there, and scaling rules are
//! upstream's internal struct. An annotation that is malformed says nothing.
//! Source: k8s.io/kubernetes `pkg/apis/autoscaling/{v1/conversion.go,annotations.go,helpers.go}`, k8s.io/api `autoscaling/v1`.

use fairlead_api::body::{self, Form};
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::schema::Schema;

use crate::check::{Cursor, go, internal};
use crate::edit;

const METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";
const CURRENT_METRICS: &str = "autoscaling.alpha.kubernetes.io/current-metrics";
const CONDITIONS: &str = "autoscaling.alpha.kubernetes.io/conditions";
const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";

/// What autoscalers aim at that name no metric, in per cent of the CPU that pods ask for.
pub(crate) const CPU_PERCENT: i64 = 80;

/// How v1 writes a field that v2 has elsewhere.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Held {
    /// Always, as text.
    Text,
    /// Always, as an amount.
    Amount,
    /// Where there is one.
    Optional,
    /// The object that a metric is about.
    Reference,
    /// A label selector, where there is one.
    Selector,
}

/// Fields of a metric's source in v1's order: its name there, its path in v2, its form.
type Fields = [(&'static str, &'static [&'static str], Held)];

const SOURCES: [(&str, &Fields); 5] = [
    (
        "object",
        &[
            ("target", &["describedObject"], Held::Reference),
            ("metricName", &["metric", "name"], Held::Text),
            ("targetValue", &["target", "value"], Held::Amount),
            ("selector", &["metric", "selector"], Held::Selector),
            ("averageValue", &["target", "averageValue"], Held::Optional),
        ],
    ),
    (
        "pods",
        &[
            ("metricName", &["metric", "name"], Held::Text),
            ("targetAverageValue", &["target", "averageValue"], Held::Amount),
            ("selector", &["metric", "selector"], Held::Selector),
        ],
    ),
    (
        "resource",
        &[
            ("name", &["name"], Held::Text),
            ("targetAverageUtilization", &["target", "averageUtilization"], Held::Optional),
            ("targetAverageValue", &["target", "averageValue"], Held::Optional),
        ],
    ),
    (
        "containerResource",
        &[
            ("name", &["name"], Held::Text),
            ("targetAverageUtilization", &["target", "averageUtilization"], Held::Optional),
            ("targetAverageValue", &["target", "averageValue"], Held::Optional),
            ("container", &["container"], Held::Text),
        ],
    ),
    (
        "external",
        &[
            ("metricName", &["metric", "name"], Held::Text),
            ("metricSelector", &["metric", "selector"], Held::Selector),
            ("targetValue", &["target", "value"], Held::Optional),
            ("targetAverageValue", &["target", "averageValue"], Held::Optional),
        ],
    ),
];

const STATUSES: [(&str, &Fields); 5] = [
    (
        "object",
        &[
            ("target", &["describedObject"], Held::Reference),
            ("metricName", &["metric", "name"], Held::Text),
            ("currentValue", &["current", "value"], Held::Amount),
            ("selector", &["metric", "selector"], Held::Selector),
            ("averageValue", &["current", "averageValue"], Held::Optional),
        ],
    ),
    (
        "pods",
        &[
            ("metricName", &["metric", "name"], Held::Text),
            ("currentAverageValue", &["current", "averageValue"], Held::Amount),
            ("selector", &["metric", "selector"], Held::Selector),
        ],
    ),
    (
        "resource",
        &[
            ("name", &["name"], Held::Text),
            ("currentAverageUtilization", &["current", "averageUtilization"], Held::Optional),
            ("currentAverageValue", &["current", "averageValue"], Held::Amount),
        ],
    ),
    (
        "containerResource",
        &[
            ("name", &["name"], Held::Text),
            ("currentAverageUtilization", &["current", "averageUtilization"], Held::Optional),
            ("currentAverageValue", &["current", "averageValue"], Held::Amount),
            ("container", &["container"], Held::Text),
        ],
    ),
    (
        "external",
        &[
            ("metricName", &["metric", "name"], Held::Text),
            ("metricSelector", &["metric", "selector"], Held::Selector),
            ("currentValue", &["current", "value"], Held::Amount),
            ("currentAverageValue", &["current", "averageValue"], Held::Optional),
        ],
    ),
];

/// The use of CPU in per cent that a metric of v2 aims at, or has.
fn cpu_use(metric: &Value, of: &str) -> Option<Value> {
    let is_cpu =
        metric.at(&["type"])?.as_str() == Some("Resource") && metric.at(&["resource", "name"])?.as_str() == Some("cpu");
    metric.at(&["resource", of, "averageUtilization"]).filter(|_| is_cpu).cloned()
}

fn cpu_metric(of: &'static str, target: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    let target = Value::Map(target.into_iter().collect());
    let resource = edit::structure([("name", "cpu".into()), (of, target)]);
    edit::structure([("type", "Resource".into()), ("resource", resource)])
}

/// The metrics of an autoscaler that names none.
pub(crate) fn default_metrics() -> Value {
    let target = [("type", Value::from("Utilization")), ("averageUtilization", Value::Int(CPU_PERCENT))];
    Value::List(vec![cpu_metric("target", target)])
}

fn taken(map: &mut Map, field: &str) -> Vec<Value> {
    match map.remove(field) {
        Some(Value::List(elements)) => elements,
        _ => Vec::new(),
    }
}

pub(super) fn to_v1(object: &mut Object) {
    let mut notes = Vec::new();
    if let Some(spec) = edit::map(&mut object.fields, "spec") {
        let metrics = taken(spec, "metrics");
        if let Some(percent) = metrics.iter().find_map(|metric| cpu_use(metric, "target")) {
            spec.insert("targetCPUUtilizationPercentage", percent);
        }
        let others: Vec<Value> =
            metrics.iter().filter(|each| cpu_use(each, "target").is_none()).map(|each| flat(each, &SOURCES)).collect();
        if !others.is_empty() {
            notes.push((METRICS, Value::List(others)));
        }
        if let Some(behavior) = spec.remove("behavior") {
            let behavior = Cursor::new("behavior", behavior);
            notes.push((
                BEHAVIOR,
                internal::shown("io.k8s.api.autoscaling.v2.HorizontalPodAutoscalerBehavior", &behavior),
            ));
        }
    }
    if let Some(status) = edit::map(&mut object.fields, "status") {
        let (metrics, conditions) = (taken(status, "currentMetrics"), taken(status, "conditions"));
        if let Some(percent) = metrics.iter().filter_map(|metric| cpu_use(metric, "current")).next_back() {
            status.insert("currentCPUUtilizationPercentage", percent);
        }
        if !metrics.is_empty() {
            notes.push((CURRENT_METRICS, Value::List(metrics.iter().map(|each| flat(each, &STATUSES)).collect())));
        }
        if !conditions.is_empty() {
            let ty = "io.k8s.api.autoscaling.v2.HorizontalPodAutoscalerCondition";
            notes.push((CONDITIONS, Value::List(conditions.into_iter().map(|each| typed(each, ty)).collect())));
        }
    }
    forget_notes(object);
    for (name, value) in notes {
        let text = json::to_string(&value);
        object.metadata_mut().map_entry("annotations").insert(name, text);
    }
}

fn forget_notes(object: &mut Object) {
    let Some(metadata) = edit::map(&mut object.fields, "metadata") else { return };
    let Some(annotations) = edit::map(metadata, "annotations") else { return };
    let had = annotations.len();
    annotations.retain(|name, _| ![METRICS, CURRENT_METRICS, CONDITIONS, BEHAVIOR].contains(&name));
    if annotations.is_empty() && had > 0 {
        metadata.remove("annotations");
    }
}

/// A struct of the schema as Go prints it.
fn typed(value: Value, ty: &str) -> Value {
    let Value::Map(fields) = value else { return value };
    let object = Object { kind: GroupVersionKind::of("", "", ""), fields };
    let text = json::encode(&object, Schema::builtin().by_name(ty));
    Value::Raw(String::from_utf8(text).expect("JSON is UTF-8").into_boxed_str())
}

/// A metric of v2 as v1's annotations have it.
fn flat(metric: &Value, forms: &[(&'static str, &'static Fields)]) -> Value {
    let kind = metric.at(&["type"]).cloned().unwrap_or_else(|| "".into());
    let sources = forms.iter().filter_map(|(name, fields)| {
        let source = metric.at(&[*name])?;
        let fields = fields.iter().filter_map(|(name, path, form)| {
            let value = source.at(path).cloned();
            let value = match form {
                Held::Text => value.or_else(|| Some("".into())),
                Held::Amount => value.or_else(|| Some("0".into())),
                Held::Optional => value,
                Held::Selector => {
                    value.map(|selector| typed(selector, "io.k8s.apimachinery.pkg.apis.meta.v1.LabelSelector"))
                }
                Held::Reference => Some(reference(value.as_ref())),
            };
            Some((*name, value?))
        });
        Some((*name, go::structure(fields)))
    });
    go::structure([("type", kind)].into_iter().chain(sources))
}

fn reference(to: Option<&Value>) -> Value {
    let text = |name: &str| to.and_then(|to| to.at(&[name])?.as_str()).unwrap_or_default();
    let version = Some(("apiVersion", text("apiVersion").into())).filter(|_| !text("apiVersion").is_empty());
    go::structure([("kind", text("kind").into()), ("name", text("name").into())].into_iter().chain(version))
}

pub(super) fn to_v2(object: &mut Object) {
    let note = |name: &str| {
        let text = object.annotations().find(|(each, _)| *each == name)?.1;
        json::decode_value(text.as_bytes()).ok()
    };
    let noted = [
        note(METRICS).and_then(|metrics| checked("spec", "metrics", nested_all(&metrics, &SOURCES)?)),
        note(BEHAVIOR).and_then(|behavior| checked("spec", "behavior", with_small_letters(behavior))),
        note(CURRENT_METRICS).and_then(|metrics| checked("status", "currentMetrics", nested_all(&metrics, &STATUSES)?)),
        note(CONDITIONS).and_then(|conditions| checked("status", "conditions", conditions)),
    ];
    let [metrics, behavior, current, conditions] = noted;
    forget_notes(object);
    let spec = object.fields.map_entry("spec");
    let cpu = spec
        .remove("targetCPUUtilizationPercentage")
        .map(|percent| cpu_metric("target", [("type", "Utilization".into()), ("averageUtilization", percent)]));
    let others = metrics.and_then(|metrics| metrics.as_list().map(<[Value]>::to_vec)).unwrap_or_default();
    let all: Vec<Value> = others.into_iter().chain(cpu).collect();
    spec.insert("metrics", if all.is_empty() { default_metrics() } else { Value::List(all) });
    if let Some(behavior) = behavior.filter(|behavior| behavior.as_map().is_some_and(|rules| !rules.is_empty())) {
        spec.insert("behavior", behavior);
    }
    if let Some(status) = edit::map(&mut object.fields, "status") {
        if let Some(percent) = status.remove("currentCPUUtilizationPercentage") {
            status.insert("currentMetrics", vec![cpu_metric("current", [("averageUtilization", percent)])]);
        }
        for (name, noted) in [("currentMetrics", current), ("conditions", conditions)] {
            if let Some(noted) = noted {
                status.insert(name, noted);
            }
        }
    }
}

/// The value in its canonical form, if the field of a v2 object can be that.
fn checked(part: &'static str, field: &'static str, value: Value) -> Option<Value> {
    let whole = edit::structure([
        ("apiVersion", "autoscaling/v2".into()),
        ("kind", "HorizontalPodAutoscaler".into()),
        (part, edit::structure([(field, value)])),
    ]);
    let body = body::decode(&json::to_vec(&whole), Form::Json, None, Unknown::Ignore).ok()?;
    body.object.fields.get(part)?.at(&[field]).cloned()
}

fn nested_all(metrics: &Value, forms: &[(&'static str, &'static Fields)]) -> Option<Value> {
    Some(Value::List(metrics.as_list()?.iter().map(|metric| nested(metric, forms)).collect()))
}

/// A metric out of v1's annotations as v2 has it.
fn nested(metric: &Value, forms: &[(&'static str, &'static Fields)]) -> Value {
    let mut out = Map::new();
    out.insert("type", metric.at(&["type"]).cloned().unwrap_or_default());
    for (kind, fields) in forms {
        let Some(Value::Map(source)) = metric.at(&[*kind]) else { continue };
        let into = out.map_entry(*kind);
        for (name, path, form) in *fields {
            let value = source.get(name).filter(|value| **value != Value::Null).cloned();
            if let Some(value) = value.or_else(|| (*form == Held::Amount).then(|| "0".into())) {
                let (last, way) = path.split_last().expect("a path has steps");
                way.iter().fold(&mut *into, |map, step| map.map_entry(*step)).insert(*last, value);
            }
        }
        if let Some(target) = edit::map(into, "target") {
            name_target(kind, target);
        }
    }
    Value::Map(out)
}

/// v1 does not say what kind of target it is.
fn name_target(of: &str, target: &mut Map) {
    let has = |name: &str| target.get(name).is_some();
    let kind = match of {
        "object" if has("averageValue") => "AverageValue",
        "object" => "Value",
        "external" if has("value") => "Value",
        _ if has("averageUtilization") => "Utilization",
        _ => "AverageValue",
    };
    if of == "object" && has("averageValue") && target.text("value") == Some("0") {
        // v1 cannot leave it out.
        target.remove("value");
    }
    target.insert("type", kind);
}

/// Names as clients write them, of Go's.
fn with_small_letters(value: Value) -> Value {
    match value {
        Value::List(elements) => Value::List(elements.into_iter().map(with_small_letters).collect()),
        Value::Map(map) => {
            let small = map.into_iter().map(|(name, value)| {
                let mut letters = name.chars();
                let first = letters.next().map(|first| first.to_ascii_lowercase());
                (first.into_iter().chain(letters).collect::<String>(), with_small_letters(value))
            });
            Value::Map(small.collect())
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::gvk::GroupVersion;

    use crate::check::tables::{decoded, each_converts, yaml};
    use crate::convert;

    const V1: GroupVersion = GroupVersion::of("autoscaling", "v1");
    const V2: GroupVersion = GroupVersion::of("autoscaling", "v2");

    fn autoscaler(version: &str, rest: &str) -> String {
        format!("{{apiVersion: autoscaling/{version}, kind: HorizontalPodAutoscaler, {rest}}}")
    }

    #[test]
    fn the_use_of_cpu_is_in_both() {
        let cpu = |percent: u8| {
            format!(
                "{{type: Resource, resource: {{name: cpu, target: {{type: Utilization, averageUtilization: {percent}}}}}}}"
            )
        };
        each_converts(
            &V2,
            &[
                (
                    &autoscaler("v1", "spec: {maxReplicas: 3, targetCPUUtilizationPercentage: 50}"),
                    &autoscaler("v2", &format!("spec: {{maxReplicas: 3, metrics: [{}]}}", cpu(50))),
                ),
                (
                    &autoscaler("v1", "spec: {maxReplicas: 3}"),
                    &autoscaler("v2", &format!("spec: {{maxReplicas: 3, metrics: [{}]}}", cpu(80))),
                ),
            ],
        );
        each_converts(
            &V1,
            &[(
                &autoscaler("v2", &format!("spec: {{maxReplicas: 3, metrics: [{}]}}", cpu(50))),
                &autoscaler("v1", "spec: {maxReplicas: 3, targetCPUUtilizationPercentage: 50}"),
            )],
        );
    }

    #[test]
    fn what_v1_cannot_say_is_in_its_annotations_word_for_word() {
        each_converts(
            &V1,
            &[(
                &autoscaler(
                    "v2",
                    "metadata: {annotations: {a: b}}, spec: {maxReplicas: 3, metrics: [
                       {type: Pods, pods: {metric: {name: m, selector: {matchLabels: {a: b}, matchExpressions: [{key: c, operator: Exists}]}},
                                           target: {type: AverageValue, averageValue: 1k}}},
                       {type: Object, object: {metric: {name: m}, describedObject: {kind: K, name: na, apiVersion: v1},
                                               target: {type: Value, value: '10'}}}],
                     behavior: {scaleDown: {stabilizationWindowSeconds: 5, policies: [{type: Pods, value: 4, periodSeconds: 15}]}}},
                     status: {currentReplicas: 1, conditions: [{type: AbleToScale, status: 'True'}],
                              currentMetrics: [{type: Resource, resource: {name: cpu, current: {averageUtilization: 7, averageValue: 3m}}}]}",
                ),
                &autoscaler(
                    "v1",
                    r#"metadata: {annotations: {a: b,
                       autoscaling.alpha.kubernetes.io/metrics: '[{"type":"Pods","pods":{"metricName":"m","targetAverageValue":"1k","selector":{"matchLabels":{"a":"b"},"matchExpressions":[{"key":"c","operator":"Exists"}]}}},{"type":"Object","object":{"target":{"kind":"K","name":"na","apiVersion":"v1"},"metricName":"m","targetValue":"10"}}]',
                       autoscaling.alpha.kubernetes.io/behavior: '{"ScaleUp":null,"ScaleDown":{"StabilizationWindowSeconds":5,"SelectPolicy":null,"Policies":[{"Type":"Pods","Value":4,"PeriodSeconds":15}],"Tolerance":null}}',
                       autoscaling.alpha.kubernetes.io/current-metrics: '[{"type":"Resource","resource":{"name":"cpu","currentAverageUtilization":7,"currentAverageValue":"3m"}}]',
                       autoscaling.alpha.kubernetes.io/conditions: '[{"type":"AbleToScale","status":"True","lastTransitionTime":null}]'}},
                     spec: {maxReplicas: 3}, status: {currentReplicas: 1, currentCPUUtilizationPercentage: 7}"#,
                ),
            )],
        );
    }

    #[test]
    fn nothing_is_lost_on_the_way_through_v1() {
        for metric in [
            "{type: Pods, pods: {metric: {name: m}, target: {type: AverageValue, averageValue: 1k}}}",
            "{type: Object, object: {metric: {name: m}, describedObject: {kind: K, name: na}, target: {type: Value, value: '10'}}}",
            "{type: Object, object: {metric: {name: m}, describedObject: {kind: K, name: na},
               target: {type: AverageValue, averageValue: '10'}}}",
            "{type: External, external: {metric: {name: m, selector: {}}, target: {type: Value, value: '10'}}}",
            "{type: External, external: {metric: {name: m}, target: {type: AverageValue, averageValue: '10'}}}",
            "{type: Resource, resource: {name: memory, target: {type: AverageValue, averageValue: 1Gi}}}",
            "{type: Resource, resource: {name: memory, target: {type: Utilization, averageUtilization: 3}}}",
            "{type: ContainerResource, containerResource: {name: cpu, container: c, target: {type: Utilization, averageUtilization: 3}}}",
        ] {
            let given = decoded(&autoscaler(
                "v2",
                &format!(
                    "metadata: {{name: a}}, spec: {{maxReplicas: 3, metrics: [{metric}],
                       behavior: {{scaleUp: {{selectPolicy: Max, tolerance: 100m}}}}}},
                     status: {{desiredReplicas: 1, conditions: [{{type: A, status: 'True', reason: r}}],
                       currentMetrics: [{{type: Pods, pods: {{metric: {{name: m}}, current: {{averageValue: 1k}}}}}}]}}"
                ),
            ));
            let back = convert(convert(given.clone(), &V1), &V2);
            assert_eq!(yaml(&back), yaml(&given), "{metric}");
        }
    }

    #[test]
    fn malformed_annotations_say_nothing() {
        for note in
            ["metrics: '{'", "metrics: '[{\"type\":5}]'", "behavior: '[]'", "conditions: 'null'", "behavior: '{}'"]
        {
            let rest = format!(
                "metadata: {{annotations: {{autoscaling.alpha.kubernetes.io/{note}}}}}, spec: {{maxReplicas: 3}}, status: {{}}"
            );
            let plain = autoscaler("v1", "metadata: {}, spec: {maxReplicas: 3}, status: {}");
            let (noted, plain) = (convert(decoded(&autoscaler("v1", &rest)), &V2), convert(decoded(&plain), &V2));
            assert_eq!(yaml(&noted), yaml(&plain), "{note}");
        }
    }
}
