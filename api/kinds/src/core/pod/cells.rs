//! A pod's row in a table: what `kubectl get pods` tells of it.

use std::collections::HashSet;

use fairlead_api::object::{Object, Value};
use fairlead_api::time::{Instant, Precision};

use super::containers::is_sidecar;
use crate::check::{Cursor, conditions};
use crate::edit::structure;
use crate::strategy::Cell;

/// The READY, STATUS and RESTARTS columns depend on which containers the pod has reached.
struct Progress<'c> {
    object: &'c Object,
    status: &'c Cursor<'c>,
    /// Init containers up to and including the first that blocks the pod, each with whether it is a sidecar.
    init: Vec<(Cursor<'c>, bool)>,
    /// The number of init containers in the spec.
    init_count: usize,
    /// `None` while the pod is initializing.
    regular: Option<Vec<Cursor<'c>>>,
}

/// Whether the first condition of this type is true.
fn first_is_true(conditions: &Cursor<'_>, kind: &str) -> bool {
    let first = conditions.items_by("type").find(|(each, _)| *each == kind);
    first.is_some_and(|(_, condition)| condition.get("status").text() == "True")
}

fn has_succeeded(container: &Cursor<'_>) -> bool {
    let state = container.get("state");
    state.has("terminated") && state.get("terminated").get("exitCode").int() == 0
}

fn blocks_pod((container, is_sidecar): &(Cursor<'_>, bool)) -> bool {
    !(has_succeeded(container) || *is_sidecar && container.get("started").truth())
}

/// Why a regular container is not running, if its status tells.
fn stop_reason(container: &Cursor<'_>) -> Option<String> {
    let waiting = container.value().at(&["state", "waiting", "reason"]).and_then(Value::as_str).map(str::to_owned);
    waiting
        .or_else(|| Some(container.get("state").get("terminated")).filter(Cursor::is_present).map(|state| end(&state)))
}

impl<'c> Progress<'c> {
    fn of(
        object: &'c Object,
        declared: &Cursor<'_>,
        status: &'c Cursor<'c>,
        [init, regular]: &'c [Cursor<'c>; 2],
    ) -> Self {
        let sidecars: HashSet<&str> =
            declared.items_by("name").filter(|(_, container)| is_sidecar(container)).map(|(name, _)| name).collect();
        let mut init: Vec<_> = init.items_by("name").map(|(name, each)| (each, sidecars.contains(name))).collect();
        let blocker = init.iter().position(blocks_pod);
        init.truncate(blocker.map_or(usize::MAX, |at| at + 1));
        let is_initialized = blocker.is_none() || first_is_true(&status.get("conditions"), "Initialized");
        let regular = is_initialized.then(|| regular.items().collect());
        Progress { object, status, init, init_count: declared.len(), regular }
    }

    fn serving(&self) -> usize {
        let is_serving = |each: &&Cursor<'_>| {
            each.get("ready").truth() && each.get("state").has("running") && stop_reason(each).is_none()
        };
        self.regular.iter().flatten().filter(is_serving).count()
    }

    fn ready(&self) -> usize {
        let sidecars = self.init.iter().filter(|each| !blocks_pod(each) && !has_succeeded(&each.0));
        sidecars.filter(|(container, _)| container.get("ready").truth()).count() + self.serving()
    }

    /// Init containers that are not sidecars count only until the pod is initialized.
    fn restarts(&self) -> Cell {
        let init = self.init.iter().filter(|(_, is_sidecar)| *is_sidecar || self.regular.is_none());
        let counted = init.map(|(container, _)| container).chain(self.regular.iter().flatten());
        let count: i64 = counted.clone().map(|container| container.get("restartCount").int()).sum();
        let ends = counted.filter_map(|each| each.value().at(&["lastState", "terminated", "finishedAt"])?.as_str());
        match ends.filter_map(|text| Instant::parse(text, Precision::Seconds).ok()).max() {
            Some(last) if count != 0 => Cell::Since(format!("{count} ("), last, " ago)".to_owned()),
            _ => count.to_string().into(),
        }
    }

    /// The first of these that applies: deletion, a regular container, an init container, the pod's own status.
    fn reason(&self) -> String {
        let reason = self.deletion_reason().map(str::to_owned);
        let reason = reason.or_else(|| self.regular.iter().flatten().find_map(stop_reason));
        let reason = reason.or_else(|| self.init_reason()).unwrap_or_else(|| self.own_reason());
        match reason.as_str() {
            "Completed" if self.serving() == 0 => reason,
            "Completed" if conditions::is_true(&self.status.get("conditions"), "Ready") => "Running".to_owned(),
            "Completed" => "NotReady".to_owned(),
            _ => reason,
        }
    }

    fn deletion_reason(&self) -> Option<&'static str> {
        self.object.deletion_timestamp()?;
        match (self.status.get("reason").text(), self.status.get("phase").text()) {
            ("NodeLost", _) => Some("Unknown"),
            (_, "Failed" | "Succeeded") => None,
            _ => Some("Terminating"),
        }
    }

    fn init_reason(&self) -> Option<String> {
        let (container, _) = self.init.last().filter(|last| blocks_pod(last))?;
        let state = container.get("state");
        let detail = match state.get("waiting").get("reason").text() {
            _ if state.has("terminated") => end(&state.get("terminated")),
            "" | "PodInitializing" => format!("{}/{}", self.init.len() - 1, self.init_count),
            reason => reason.to_owned(),
        };
        Some(format!("Init:{detail}"))
    }

    fn own_reason(&self) -> String {
        const GATED: &str = "SchedulingGated";
        let [conditions, reason, phase] = ["conditions", "reason", "phase"].map(|name| self.status.get(name));
        let is_gated = conditions
            .items_by("type")
            .any(|(kind, each)| kind == "PodScheduled" && each.get("reason").text() == GATED);
        let candidates = [if is_gated { GATED } else { "" }, reason.text(), phase.text()];
        candidates.into_iter().find(|text| !text.is_empty()).unwrap_or_default().to_owned()
    }
}

/// How a container ended that does not say why.
fn end(terminated: &Cursor<'_>) -> String {
    match (terminated.get("reason").text(), terminated.get("signal").int()) {
        ("", 0) => format!("ExitCode:{}", terminated.get("exitCode").int()),
        ("", signal) => format!("Signal:{signal}"),
        (reason, _) => reason.to_owned(),
    }
}

fn or_none(text: &str) -> Cell {
    if text.is_empty() { "<none>" } else { text }.into()
}

/// How many of the pod's own conditions for readiness are met.
fn gates(spec: &Cursor<'_>, status: &Cursor<'_>) -> Cell {
    let (gates, list) = (spec.get("readinessGates"), status.get("conditions"));
    if gates.is_empty() {
        return or_none("");
    }
    let met = gates.items_by("conditionType").filter(|(kind, _)| first_is_true(&list, kind)).count();
    format!("{met}/{}", gates.len()).into()
}

/// The row's cells.
pub(super) fn row(object: &Object) -> Vec<Cell> {
    let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
    let sidecars = spec.get("initContainers").items().filter(is_sidecar).count();
    let statuses = ["initContainerStatuses", "containerStatuses"].map(|list| status.get(list));
    let progress = Progress::of(object, &spec.get("initContainers"), &status, &statuses);
    let address = status.value().at(&["podIPs"]).and_then(|all| all.as_list()?.first()?.at(&["ip"])?.as_str());
    vec![
        object.name().into(),
        format!("{}/{}", progress.ready(), spec.get("containers").len() + sidecars).into(),
        progress.reason().into(),
        progress.restarts(),
        Cell::Age(object.creation_timestamp()),
        or_none(address.unwrap_or_default()),
        or_none(spec.get("nodeName").text()),
        or_none(status.get("nominatedNodeName").text()),
        gates(&spec, &status),
    ]
}

/// What the row says of a pod that is over.
pub(super) fn conditions(object: &Object) -> Vec<Value> {
    let (reason, message) = match Cursor::field(object, "status").get("phase").text() {
        "Succeeded" => ("Succeeded", "The pod has completed successfully."),
        "Failed" => ("Failed", "The pod failed."),
        _ => return Vec::new(),
    };
    let fields = [("type", "Completed"), ("status", "True"), ("reason", reason), ("message", message)];
    vec![structure(fields.map(|(name, text)| (name, text.into())))]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::tables::{decoded, each_is_shown};

    fn pod(name: &str, spec: &str, status: &str) -> String {
        format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, namespace: ns}}, spec: {{containers: [{{name: a, image: i}}, \
             {{name: b, image: i}}]{spec}}}, status: {{{status}}}}}"
        )
    }

    #[track_caller]
    fn each(rows: &[(&str, &str, &str)]) {
        for (spec, status, expected) in rows {
            each_is_shown("", "pods", &[(pod("p", spec, status).as_str(), expected)]);
        }
    }

    const RUNNING: &str = "{name: a, ready: true, state: {running: {}}}";
    const NONE: &str = "<age> | <none> | <none> | <none> | <none>";

    #[test]
    fn a_row_tells_what_its_containers_do() {
        let ended = |name: &str, how: &str| format!("{{name: {name}, state: {{terminated: {{{how}}}}}}}");
        let since = "lastState: {terminated: {exitCode: 1, finishedAt: '2020-01-01T00:00:00Z'}}";
        each(&[
            ("", "phase: Pending", &format!("p | 0/2 | Pending | 0 | {NONE}")),
            ("", "phase: Failed, reason: Evicted", &format!("p | 0/2 | Evicted | 0 | {NONE}")),
            (
                "",
                "phase: Pending, conditions: [{type: PodScheduled, status: 'False', reason: SchedulingGated}]",
                &format!("p | 0/2 | SchedulingGated | 0 | {NONE}"),
            ),
            (
                ", nodeName: m, readinessGates: [{conditionType: x/y}, {conditionType: x/z}]",
                &format!(
                    "phase: Running, podIPs: [{{ip: 10.0.0.1}}], nominatedNodeName: o, conditions: [{{type: x/y, status: 'True'}}], \
                     containerStatuses: [{RUNNING}]"
                ),
                "p | 1/2 | Running | 0 | <age> | 10.0.0.1 | m | o | 1/2",
            ),
            (
                "",
                &format!(
                    "phase: Running, containerStatuses: [{{name: a, restartCount: 3, {since}, state: {{waiting: \
                          {{reason: CrashLoopBackOff}}}}}}, {RUNNING}]"
                ),
                &format!("p | 1/2 | CrashLoopBackOff | 3 (<age> ago) | {NONE}"),
            ),
            (
                "",
                &format!(
                    "phase: Running, containerStatuses: [{RUNNING}, {}]",
                    ended("b", "exitCode: 0, reason: Completed")
                ),
                &format!("p | 1/2 | NotReady | 0 | {NONE}"),
            ),
            (
                "",
                &format!(
                    "phase: Running, conditions: [{{type: Ready, status: 'True'}}], containerStatuses: [{RUNNING}, {}]",
                    ended("b", "exitCode: 0, reason: Completed")
                ),
                &format!("p | 1/2 | Running | 0 | {NONE}"),
            ),
            (
                "",
                &format!("phase: Failed, containerStatuses: [{}]", ended("a", "exitCode: 3")),
                &format!("p | 0/2 | ExitCode:3 | 0 | {NONE}"),
            ),
            (
                "",
                &format!("phase: Failed, containerStatuses: [{}]", ended("a", "exitCode: 137, signal: 9")),
                &format!("p | 0/2 | Signal:9 | 0 | {NONE}"),
            ),
        ]);
    }

    #[test]
    fn a_row_tells_how_far_a_beginning_pod_has_come() {
        let init = ", initContainers: [{name: s, image: i, restartPolicy: Always}, {name: i, image: i}]";
        let sidecar = "{name: s, ready: true, started: true, restartCount: 2, state: {running: {}}}";
        let status =
            |second: &str| format!("phase: Pending, initContainerStatuses: [{sidecar}, {{name: i, {second}}}]");
        each(&[
            (init, &status("state: {waiting: {reason: PodInitializing}}"), &format!("p | 1/3 | Init:1/2 | 2 | {NONE}")),
            (
                init,
                &status("state: {waiting: {reason: ErrImagePull}}"),
                &format!("p | 1/3 | Init:ErrImagePull | 2 | {NONE}"),
            ),
            (init, &status("state: {terminated: {exitCode: 2}}"), &format!("p | 1/3 | Init:ExitCode:2 | 2 | {NONE}")),
            (
                init,
                &status("state: {terminated: {exitCode: 1, signal: 9}}"),
                &format!("p | 1/3 | Init:Signal:9 | 2 | {NONE}"),
            ),
            (
                init,
                &status("state: {terminated: {exitCode: 1, reason: Error}}"),
                &format!("p | 1/3 | Init:Error | 2 | {NONE}"),
            ),
            (
                init,
                &format!(
                    "{}, containerStatuses: [{RUNNING}]",
                    status("restartCount: 5, state: {terminated: {exitCode: 0}}").replace("Pending", "Running")
                ),
                &format!("p | 2/3 | Running | 2 | {NONE}"),
            ),
        ]);
    }

    #[test]
    fn a_row_tells_that_a_pod_ends_or_is_over() {
        let shown = |status: &str| {
            let mut object = decoded(&pod("p", "", status));
            object.set_deletion_timestamp(Some(Instant { seconds: 0, nanos: 0 }));
            row(&object)[2].clone()
        };
        assert_eq!(shown("phase: Running"), "Terminating".into());
        assert_eq!(shown("phase: Succeeded"), "Succeeded".into());
        assert_eq!(shown("phase: Running, reason: NodeLost"), "Unknown".into());
        let over = conditions(&decoded(&pod("p", "", "phase: Succeeded")));
        assert_eq!(over[0].at(&["message"]).and_then(Value::as_str), Some("The pod has completed successfully."));
        assert!(conditions(&decoded(&pod("p", "", "phase: Running"))).is_empty());
    }

    #[test]
    fn only_the_first_initialized_condition_counts() {
        for (first, second, expected) in [("False", "True", "Init:0/1"), ("True", "False", "Waits")] {
            let status = format!(
                "conditions: [{{type: Initialized, status: '{first}'}}, {{type: Initialized, status: '{second}'}}], \
                 initContainerStatuses: [{{name: i}}], containerStatuses: [{{name: a, state: {{waiting: {{reason: Waits}}}}}}]"
            );
            let object = decoded(&pod("p", ", initContainers: [{name: i, image: i}]", &status));
            assert_eq!(row(&object)[2], expected.into());
        }
    }
}
