//! Autoscalers, and kinds without rules of their own, which are judged by their conventional conditions.

use fairlead_api::object::{Map, Object, Value};
use fairlead_typed::Struct as _;
use fairlead_typed::admissionregistration_v1::ServiceReference;
use fairlead_typed::apps_v1::Deployment;
use fairlead_typed::autoscaling_v2::HorizontalPodAutoscaler;
use fairlead_typed::core_v1::Pod;
use fairlead_typed::meta_v1::Condition;

use super::context::last_change;
use super::references::missing;
use super::{Context, Report, id, pods, problem, services, unknown};

/// Conditions that are true when all is well.
const POSITIVE: [&str; 8] =
    ["Accepted", "ResolvedRefs", "Programmed", "NamesAccepted", "Established", "Synced", "Available", "Ready"];
const NEGATIVE: [&str; 4] = ["Failed", "Denied", "Degraded", "Stalled"];
/// The built-in groups under `k8s.io` that have kinds without a status. Others there, such as that of snapshots, are custom.
const PASSIVE_GROUPS: [&str; 10] = [
    "admissionregistration",
    "certificates",
    "coordination",
    "events",
    "networking",
    "node",
    "rbac.authorization",
    "resource",
    "scheduling",
    "storage",
];

pub(super) fn autoscaler(cx: &Context, object: &Object) -> Option<Report> {
    let namespace = object.namespace();
    let autoscaler = cx.get::<HorizontalPodAutoscaler>(namespace, object.name()).found()?;
    let (target, status) = (autoscaler.spec().scale_target_ref(), autoscaler.status());
    let failure = ["AbleToScale", "ScalingActive"]
        .iter()
        .find_map(|kind| status.condition(kind).filter(|each| each.status() == "False"));
    let Some(failure) = failure else {
        if status.conditions().is_empty() {
            return Some(super::workloads::lagging(cx, object));
        }
        if autoscaler.spec().min_replicas() == Some(autoscaler.spec().max_replicas()) {
            cx.intend("minReplicas equals maxReplicas".to_owned());
        }
        let stabilized = status.condition("AbleToScale").filter(|each| each.reason().ends_with("Stabilized"));
        stabilized.into_iter().for_each(|each| cx.intend(each.message().to_owned()));
        status
            .condition("ScalingLimited")
            .filter(|each| each.status() == "True" && each.reason() == "TooManyReplicas")?;
        let summary = format!("the load asks for more than maxReplicas, {}", autoscaler.spec().max_replicas());
        return Some(problem("AtMaxReplicas", summary).fix(cx.edit(object, "raise maxReplicas")));
    };
    let resource = format!("{}.{}", target.kind(), target.api_version().split_once('/').map_or("", |(group, _)| group));
    let report = if cx.get_any(resource.clone(), namespace, target.name()).is_absent() {
        missing(cx, &resource, namespace, target.name(), &id(object))
            .evidence(cx.in_depth(|| super::deletion::elsewhere(cx, resource.clone(), target.name())))
    } else if let Some(report) = without_request(cx, autoscaler) {
        report
    } else {
        let verdict = if super::logs::mentions(failure.message(), "no metrics returned|did not receive metrics") {
            super::symptom
        } else {
            problem
        };
        verdict("CannotScale", format!("{} cannot scale: {}", id(object), failure.message()))
    };
    let advice = match failure.reason() {
        "FailedGetScale" => "correct the apiVersion, kind or name in scaleTargetRef",
        _ => "correct the target or the metric; utilization needs requests in every container",
    };
    let report = if report.remedies.is_empty() { report.fix(cx.edit(object, advice)) } else { report };
    Some(report.evidence([format!("{} is False, with {}", failure.type_(), failure.reason())]))
}

/// Utilization is a share of the request.
fn without_request(cx: &Context, autoscaler: &HorizontalPodAutoscaler) -> Option<Report> {
    let target = Some(autoscaler.spec().scale_target_ref())
        .filter(|it| (it.api_version(), it.kind()) == ("apps/v1", "Deployment"))?;
    let deployment = cx.get::<Deployment>(autoscaler.namespace(), target.name()).found()?;
    let pods =
        cx.list::<Pod>(autoscaler.namespace(), &super::workloads::selector_text(deployment.spec().selector()), "")?;
    let pod = pods.into_iter().find(|pod| pod.is_active() && pod.spec().resources().is_none())?;
    let metrics = autoscaler.spec().metrics().iter().filter_map(|metric| metric.resource());
    metrics.filter(|metric| metric.target().type_() == "Utilization").find_map(|metric| {
        let resource = metric.name();
        let name = pod.spec().containers().iter().find(|it| !it.resources().requests().contains_key(resource))?.name();
        let summary =
            format!("container {name} of {} has no request for {resource}, so its utilization is unknown", id(pod));
        Some(problem("CannotScale", summary).fix(cx.set_resources(
            pod,
            name,
            &format!("--requests={resource}=AMOUNT"),
            "set the request",
        )))
    })
}

fn conditions(status: &Map) -> impl Iterator<Item = &Condition> {
    // The Gateway API has conditions for each parent and listener.
    let nested = ["parents", "listeners"].into_iter().flat_map(|list| status.list(list)).filter_map(Value::as_map);
    [status]
        .into_iter()
        .chain(nested)
        .flat_map(|each| each.list("conditions"))
        .filter_map(Value::as_map)
        .map(Condition::from_map)
}

pub(super) fn by_conditions(cx: &Context, object: &Object) -> Option<Report> {
    let no_rules = || {
        super::health::current_warning(cx, object).unwrap_or_else(|| {
            unknown(format!("{} exists, but was not checked: no rule or condition shows its health", id(object)))
        })
    };
    let group = &object.kind.group;
    let Some(status) = object.fields.map("status") else {
        let is_custom =
            group.contains('.') && group.strip_suffix(".k8s.io").is_none_or(|name| !PASSIVE_GROUPS.contains(&name));
        let summary = format!("{} exists, and its kind has no state that could show a fault", id(object));
        return Some(if is_custom { no_rules() } else { super::unchecked(summary) });
    };
    let has = |each: &Condition, kinds: &[&str], value| kinds.contains(&each.type_()) && each.status() == value;
    let is_stale = |each: &Condition| (1..object.generation()).contains(&each.observed_generation());
    let is_undecided = |each: &&Condition| {
        has(each, &POSITIVE, "Unknown") || has(each, &["Ready", "Programmed"], "True") && is_stale(each)
    };
    let bad = conditions(status).find(|each| has(each, &POSITIVE, "False") || has(each, &NEGATIVE, "True"));
    let Some(bad) = bad.or_else(|| conditions(status).find(is_undecided)) else {
        return (!conditions(status).any(|each| has(each, &POSITIVE, "True"))).then(no_rules);
    };
    let line = format!("{} is {} ({}): {}", bad.type_(), bad.status(), bad.reason(), bad.message());
    if is_stale(bad) {
        let summary = format!("the controller has not seen the last change of {}", id(object));
        return Some(pods::waiting(cx, last_change(object), summary).evidence([line]));
    }
    if bad.status() == "Unknown" {
        return Some(pods::waiting(cx, last_change(object), format!("{} reports that {line}", id(object))));
    }
    if group != "apiregistration.k8s.io" {
        return Some(problem("Condition", format!("{} reports that {line}", id(object))).evidence(cx.warnings(object)));
    }
    // APIService has no generated type; its reference has the fields of a webhook's.
    let service = object.fields.map("spec").and_then(|spec| spec.map("service")).map(ServiceReference::from_map);
    let below =
        service.and_then(|service| services::backend(cx, service.namespace(), service.name(), "the APIService"));
    let report = below.unwrap_or_else(|| problem("", bad.message().to_owned()));
    let summary = format!("{} is not available: {}", id(object), report.summary);
    let report = Report { summary, reason: "APIServiceUnavailable".to_owned(), ..report };
    Some(report.evidence([line]).fix(cx.on("delete", object, &[]).advice("only if its server is no longer wanted")))
}
