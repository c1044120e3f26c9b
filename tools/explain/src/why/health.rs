//! What it takes to be called healthy: rules for the kind, complete reads, and no current Warning.

use fairlead_api::object::Object;
use fairlead_typed::core_v1::{Event, Pod};
use fairlead_typed::{Instant, Kind as _, metadata};

use super::context::{field, last_seen};
use super::survey::WARNINGS;
use super::{Context, Report, Verdict, id, symptom};

const UNREAD: &str = "in what could be read";
/// A component that repeats a Warning is limited to one in five minutes.
pub(super) const CURRENT_SECONDS: u64 = 600;
/// Warnings whose subject the rules read from the present state, and those of a node's start.
const SETTLED_BY_STATE: &str = "FailedCreate FailedScheduling FailedBinding ProvisioningFailed VolumeMismatch \
    FailedToUpdateEndpoint FailedToUpdateEndpointSlices SyncLoadBalancerFailed AddressNotAssigned FailedDaemonPod \
    RecreatingFailedPod FailedGetScale FailedGetResourceMetric FailedComputeMetricsReplicas EvictionThresholdMet \
    CalculateExpectedPodCountFailed NodeNotReady Rebooted InvalidDiskCapacity";

/// The Warnings of all objects of a kind, which one query gives.
pub(super) fn warnings_of_kind<'f>(cx: &Context<'f>, kind: &str, namespace: &str) -> Vec<&'f Event> {
    cx.list(namespace, "", &format!("{},{WARNINGS}", field("involvedObject.kind", kind))).unwrap_or_default()
}

/// Newest first.
pub(super) fn warnings<'f>(cx: &Context<'f>, object: &Object) -> Vec<&'f Event> {
    let mut events = warnings_of_kind(cx, &object.kind.kind, object.namespace());
    events.retain(|event| event.involved_object().name() == object.name() && super::context::is_about(event, object));
    events.sort_by_key(|event| std::cmp::Reverse(last_seen(event)));
    events
}

/// When anything but its status was last written.
pub(super) fn last_edit(object: &Object) -> Option<Instant> {
    let edits = metadata(object).managed_fields().iter().filter(|entry| entry.subresource() != "status");
    edits.filter_map(|entry| entry.time()).max().max(object.creation_timestamp())
}

/// For an object in which the rules find no fault.
pub(super) fn is_current(cx: &Context, event: &Event, object: &Object) -> bool {
    let is_pod = (&*object.kind.group, &*object.kind.kind) == ("", "Pod");
    let pod = is_pod.then(|| Pod::from_ref(object));
    !SETTLED_BY_STATE.split(' ').any(|reason| reason == event.reason())
        && cx.seconds_since(last_seen(event)) < CURRENT_SECONDS
        && pod.is_none_or(|pod| !pod.is_finished() && last_seen(event) > pod.ready_since())
}

pub(super) fn warned(cx: &Context, object: &Object, event: &Event) -> Report {
    symptom("Warning", format!("{} has the Warning {}: {}", id(object), event.reason(), event.message()))
        .evidence([cx.cite(event)])
}

pub(super) fn current_warning(cx: &Context, object: &Object) -> Option<Report> {
    let event = warnings(cx, object).into_iter().find(|event| is_current(cx, event, object))?;
    Some(warned(cx, object, event))
}

/// The report of an object in which the rules find no fault. It says what they looked at.
pub(super) fn faultless(cx: &Context, object: &Object) -> Report {
    const PROGRAM: &str = "whether the program does its work";
    let (checked, unchecked) = match (&*object.kind.group, &*object.kind.kind) {
        ("", "Pod") if Pod::from_ref(object).is_finished() => ("has succeeded", PROGRAM),
        ("", "Pod") => ("is Ready", PROGRAM),
        ("apps", _) | ("", "ReplicationController") => ("has all its pods Ready", PROGRAM),
        ("batch", "Job") => ("is complete", PROGRAM),
        ("batch", _) => ("has no failed or overdue Job", "whether the schedule is the one that you mean"),
        ("", "Service") => ("has ready endpoints", "whether they answer, since no request is sent"),
        ("networking.k8s.io", "Ingress") => {
            ("has an address and ready backends", "DNS, and what the backends answer, since no request is sent")
        }
        ("", "PersistentVolumeClaim") => ("is Bound", "its free space, and the permissions of its files"),
        ("", "Node") => ("is Ready and schedulable", "its pods"),
        _ => ("passes the checks for its kind", ""),
    };
    if !cx.is_complete() {
        return super::unknown(format!("nothing is wrong with {} {UNREAD}", id(object)));
    }
    if !unchecked.is_empty() {
        cx.remark(format!("not checked: {unchecked}"));
    }
    let intended = cx.intended.get().map(|state| format!("; note that {state}")).unwrap_or_default();
    Report::new(Verdict::Healthy, "Healthy", format!("{} {checked}, with no current Warning{intended}", id(object)))
}

/// Whether the report shows no fault, while something could not be read.
pub(super) fn is_unread(report: &Report) -> bool {
    report.verdict == Verdict::Unknown && report.summary.ends_with(UNREAD)
}
