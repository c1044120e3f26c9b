//! A pod's way from creation to Ready, in the order of its steps.

use fairlead_typed::core_v1::{Node, Pod};

use super::context::Lookup;
use super::{
    Context, Report, Verdict, containers, id, mistakes, nodes, problem, progressing, references, scheduling, symptom,
    unknown, volumes,
};

/// After this long, a step that reports nothing no longer counts as in progress.
pub(super) const SILENT_SECONDS_MAX: u64 = 60;

pub(super) fn pod(cx: &Context, pod: &Pod) -> Option<Report> {
    let (report, state) = match pod.status().phase() {
        "Succeeded" => return None,
        "Failed" => (failed(cx, pod), "has failed"),
        _ if pod.spec().node_name().is_empty() => (scheduling::unscheduled(cx, pod), "is Pending, without a node"),
        _ if pod.is_ready() => match containers::restarting(cx, pod) {
            Some(report) => (report, "is Ready between restarts"),
            None => {
                let deeper =
                    || super::best(containers::complaining(cx, pod).into_iter().chain(mistakes::latent(cx, pod)));
                (resizing(cx, pod).or_else(|| cx.in_depth(deeper))?, "is Ready")
            }
        },
        _ => (not_ready(cx, pod), "is not Ready"),
    };
    Some(report.via(pod, state))
}

/// In progress while the wait that began at `since` is short, and unknown afterwards.
pub(super) fn waiting(cx: &Context, since: Option<fairlead_typed::Instant>, summary: String) -> Report {
    if cx.seconds_since(since) < SILENT_SECONDS_MAX { progressing(summary) } else { unknown(summary) }
}

fn resizing(cx: &Context, pod: &Pod) -> Option<Report> {
    let pending = pod.status().condition("PodResizePending").filter(|each| each.status() == "True")?;
    let summary = format!("the node does not resize the pod ({}): {}", pending.reason(), pending.message());
    Some(problem("ResizePending", summary).fix(cx.on("edit", pod, &["--subresource=resize"]).advice("request less")))
}

fn failed(cx: &Context, pod: &Pod) -> Report {
    let (message, node) = (pod.status().message(), pod.spec().node_name());
    let disruption = pod.status().condition("DisruptionTarget").filter(|each| each.status() == "True");
    match (pod.status().reason(), disruption) {
        ("Evicted", _) => problem("Evicted", format!("node/{node} evicted the pod: {message}"))
            .fix(cx.edit_pod(pod, "raise the requests and limits to what the pod uses")),
        ("DeadlineExceeded", _) => {
            let seconds = pod.spec().active_deadline_seconds().unwrap_or_default();
            problem("DeadlineExceeded", format!("the pod ran longer than its activeDeadlineSeconds, {seconds}"))
                .fix(cx.edit_pod(pod, "raise activeDeadlineSeconds"))
        }
        (_, Some(condition)) => {
            problem("Disrupted", format!("the pod was stopped ({}): {}", condition.reason(), condition.message()))
                .fix(cx.on("delete", pod, &[]))
        }
        ("", None) => mistakes::fatal(cx, pod)
            .or_else(|| containers::first_failure(cx, pod))
            .unwrap_or_else(|| unknown(format!("{} gives no reason", id(pod)))),
        (reason, None) => problem("RejectedByNode", format!("node/{node} did not run the pod ({reason}): {message}"))
            .fix(cx.edit_pod(pod, "remove nodeName, or make the pod fit the node")),
    }
}

/// A node that is gone or down, which makes the rest of the pod's status stale.
pub(super) fn node_trouble(cx: &Context, pod: &Pod) -> Option<Report> {
    let name = Some(pod.spec().node_name()).filter(|name| !name.is_empty())?;
    match cx.get::<Node>("", name) {
        Lookup::Found(node) => nodes::not_ready(cx, node),
        Lookup::Absent => Some(
            problem("NodeMissing", format!("the pod is bound to node/{name}, which does not exist"))
                .fix(cx.edit_pod(pod, "correct or remove nodeName")),
        ),
        Lookup::Unreadable => None,
    }
}

fn not_ready(cx: &Context, pod: &Pod) -> Report {
    if let Some(report) =
        node_trouble(cx, pod).or_else(|| mistakes::fatal(cx, pod)).or_else(|| containers::first_failure(cx, pod))
    {
        return report;
    }
    let is_true = |kind: &str| pod.status().condition(kind).is_some_and(|each| each.status() == "True");
    if is_true("ContainersReady") {
        return match pod.spec().readiness_gates().iter().find(|gate| !is_true(gate.condition_type())) {
            Some(gate) => problem(
                "ReadinessGate",
                format!("no controller has set the readiness gate {} to True", gate.condition_type()),
            )
            .evidence(pod.status().condition(gate.condition_type()).map(|each| each.message().to_owned()))
            .fix(cx.edit_pod(pod, "remove the gate, or run the controller that sets it")),
            None => unknown(format!("the containers of {} are ready, but the pod is not", id(pod))),
        };
    }
    creating(cx, pod)
}

fn creating(cx: &Context, pod: &Pod) -> Report {
    if let Some(report) = references::of_volumes(cx, pod)
        .or_else(|| volumes::of_pod(cx, pod))
        .filter(|report| report.verdict == Verdict::Problem)
    {
        // An Event would only repeat this, and listing it scans all Events of the namespace in the store.
        return report;
    }
    let node = pod.spec().node_name();
    // The newest Event of these steps shows where the pod is. The kubelet's summary of all volumes has no cause.
    for event in cx.events(pod).into_iter().filter(|event| !event.message().starts_with("Unable to attach or mount")) {
        let (reason, what, fix) = match event.reason() {
            "FailedMount" | "FailedMapVolume" => {
                ("MountFailed", "mount a volume", cx.edit_pod(pod, "correct the volume, or provide it on the node"))
            }
            "FailedAttachVolume" => ("AttachFailed", "attach a volume", cx.kubectl("", &["get", "volumeattachments"])),
            "FailedCreatePodSandBox" | "NetworkNotReady" => {
                ("SandboxFailed", "create the pod's sandbox", cx.kubectl("", &["describe", "node", node]))
            }
            "Pulling" => return progressing(format!("node/{node} is pulling an image")).evidence([cx.cite(event)]),
            "Pulled" | "Created" | "Started" | "SuccessfulAttachVolume" => break,
            _ => continue,
        };
        let verdict = if super::logs::mentions(event.message(), "timed out|deadline exceeded|cgroup") {
            symptom
        } else {
            problem
        };
        return verdict(reason, format!("node/{node} cannot {what}: {}", event.message()))
            .evidence([cx.cite(event)])
            .fix(fix);
    }
    let since = pod.status().start_time().or(pod.creation_timestamp());
    waiting(cx, since, format!("node/{node} has been starting the pod for {}", cx.age(since)))
        .evidence(cx.warnings(pod))
}
