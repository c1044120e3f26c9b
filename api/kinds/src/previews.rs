//! Kinds of APIs that are off unless somebody asks for them. They have rows of their own and no rules: the schema decides what
//! they may hold.
//!
//! Source: k8s.io/kubernetes `pkg/printers/internalversion/printers.go`.

use fairlead_api::object::Object;
use fairlead_api::time::{Instant, Precision};

use crate::check::{Cursor, conditions};
use crate::generic::default_cells;
use crate::strategy::{Cell, Context, Strategy, Writes};

const NONE: &str = "<none>";
const STORAGE_VERSIONS_MAX: usize = 3;

/// A kind without rules of its own, which is only shown.
#[derive(Debug)]
struct Shown(fn(&Object) -> Vec<Cell>);

impl Strategy for Shown {
    fn writes(&self) -> Writes {
        Writes::CONDITIONAL
    }

    fn prepare_create(&self, _: &Context<'_>, _: &mut Object) {}

    fn cells(&self, object: &Object) -> Vec<Cell> {
        (self.0)(object)
    }
}

/// What decides about a resource that has no rules.
pub(crate) fn strategy(group: &str, resource: &str) -> &'static dyn Strategy {
    match (group, resource) {
        ("certificates.k8s.io", "podcertificaterequests") => &Shown(pod_certificate_request),
        ("internal.apiserver.k8s.io", "storageversions") => &Shown(storage_version),
        ("resource.k8s.io", "devicetaintrules") => &Shown(device_taint_rule),
        ("resource.k8s.io", "resourcepoolstatusrequests") => &Shown(pool_status_request),
        ("scheduling.k8s.io", "podgroups") => &Shown(pod_group),
        ("scheduling.k8s.io", "workloads") => &Shown(workload),
        _ => &Shown(default_cells),
    }
}

fn or_none(text: &str) -> Cell {
    if text.is_empty() { NONE } else { text }.into()
}

fn age(object: &Object) -> Cell {
    Cell::Age(object.creation_timestamp())
}

fn instant(text: &str) -> Option<Instant> {
    Instant::parse(text, Precision::Seconds).ok()
}

fn pod_certificate_request(object: &Object) -> Vec<Cell> {
    let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
    let (all, notes) = (status.get("conditions"), spec.get("unverifiedUserAnnotations"));
    let state = ["Issued", "Denied", "Failed"].into_iter().find(|kind| conditions::is_true(&all, kind));
    let notes: Vec<String> = notes.entries().map(|(name, value)| format!("{name}={}", value.text())).collect();
    let mut cells = vec![object.name().into()];
    for name in ["podName", "serviceAccountName", "nodeName", "signerName"] {
        cells.push(spec.get(name).text().into());
    }
    cells.extend([state.unwrap_or("Pending").into(), or_none(&notes.join(","))]);
    cells
}

fn storage_version(object: &Object) -> Vec<Cell> {
    let status = Cursor::field(object, "status");
    let (common, versions) = (status.get("commonEncodingVersion"), status.get("storageVersions"));
    let of_each = versions.items().take(STORAGE_VERSIONS_MAX);
    let of_each =
        of_each.map(|each| format!("{}={}", each.get("apiServerID").text(), each.get("encodingVersion").text()));
    let mut shown = of_each.collect::<Vec<_>>().join(",");
    if versions.len() > STORAGE_VERSIONS_MAX {
        shown += &format!(" + {} more...", versions.len() - STORAGE_VERSIONS_MAX);
    }
    let common = if common.is_present() { common.text() } else { "<unset>" };
    vec![object.name().into(), common.into(), shown.into(), age(object)]
}

fn device_taint_rule(object: &Object) -> Vec<Cell> {
    let spec = Cursor::field(object, "spec");
    let taint = spec.get("taint");
    let [key, value, effect, added] = ["key", "value", "effect", "timeAdded"].map(|name| taint.get(name));
    let added = instant(added.text()).map_or_else(|| "".into(), |added| Cell::Age(Some(added)));
    vec![object.name().into(), key.text().into(), value.text().into(), effect.text().into(), added, age(object)]
}

fn pool_status_request(object: &Object) -> Vec<Cell> {
    let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
    let [count, pools, all] = ["poolCount", "pools", "conditions"].map(|name| status.get(name));
    let has_failed = conditions::is_true(&all, "Failed");
    let sum = |name: &str| pools.items().map(|pool| pool.get(name).int()).sum::<i64>();
    let errors = pools.items().filter(|pool| pool.has("validationError")).count();
    let state = match conditions::is_true(&all, "Complete") {
        _ if has_failed => "Failed".to_owned(),
        false => "Pending".to_owned(),
        true if (pools.len() as i64) < count.int() => format!("Complete ({}/{} pools)", pools.len(), count.int()),
        true => "Complete".to_owned(),
    };
    let ended = all.items().find(|each| matches!(each.get("type").text(), "Complete" | "Failed"));
    let ended = ended.and_then(|each| instant(each.get("lastTransitionTime").text()));
    let sums = ["totalDevices", "availableDevices", "allocatedDevices", "unavailableDevices"].map(sum);
    let mut cells = vec![object.name().into(), spec.get("driver").text().into()];
    for number in sums.into_iter().chain([errors as i64]) {
        cells.push(if status.is_absent() || has_failed { "-".to_owned() } else { number.to_string() }.into());
    }
    let ended = ended.map_or_else(|| NONE.into(), |ended| Cell::Age(Some(ended)));
    cells.extend([count.int().into(), state.into(), ended]);
    cells
}

fn pod_group(object: &Object) -> Vec<Cell> {
    let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
    let (policy, template, all) =
        (spec.get("schedulingPolicy"), spec.get("podGroupTemplateRef"), status.get("conditions"));
    let (mut state, workload) = ("Pending".to_owned(), template.get("workload"));
    for condition in all.items() {
        match (condition.get("type").text(), condition.get("status").text()) {
            ("PodGroupScheduled", "True") => state = "Scheduled".to_owned(),
            ("PodGroupScheduled", "False") => state = "Unschedulable".to_owned(),
            ("DisruptionTarget", "True") => state = condition.get("reason").text().to_owned(),
            _ => {}
        }
    }
    let policy = if policy.has("gang") { "Gang" } else { "Basic" };
    vec![object.name().into(), policy.into(), or_none(workload.get("workloadName").text()), state.into(), age(object)]
}

fn workload(object: &Object) -> Vec<Cell> {
    vec![object.name().into(), age(object)]
}

#[cfg(test)]
mod tests {
    use crate::check::tables::each_is_shown;

    #[test]
    fn rows_tell_how_far_they_are() {
        let object = |version: &str, kind: &str, rest: &str| {
            format!("{{apiVersion: {version}, kind: {kind}, metadata: {{name: a}}, {rest}}}")
        };
        let request = |rest: &str| {
            object(
                "certificates.k8s.io/v1beta1",
                "PodCertificateRequest",
                &format!("spec: {{podName: p, serviceAccountName: s, nodeName: node, signerName: a/b{rest}"),
            )
        };
        each_is_shown(
            "certificates.k8s.io",
            "podcertificaterequests",
            &[
                (&request("}"), "a | p | s | node | a/b | Pending | <none>"),
                (
                    &request(
                        ", unverifiedUserAnnotations: {b: c, a: b}}, status: {conditions: [{type: Denied, status: 'True'}]}",
                    ),
                    "a | p | s | node | a/b | Denied | a=b,b=c",
                ),
            ],
        );
        let version =
            |status: &str| object("internal.apiserver.k8s.io/v1alpha1", "StorageVersion", &format!("status: {status}"));
        let servers = "{apiServerID: x, encodingVersion: v1}, ".repeat(4);
        each_is_shown(
            "internal.apiserver.k8s.io",
            "storageversions",
            &[
                (&version("{}"), "a | <unset> |  | <age>"),
                (
                    &version(&format!("{{commonEncodingVersion: v1, storageVersions: [{servers}]}}")),
                    "a | v1 | x=v1,x=v1,x=v1 + 1 more... | <age>",
                ),
            ],
        );
        let rule = object("resource.k8s.io/v1alpha3", "DeviceTaintRule", "spec: {taint: {key: k, effect: NoExecute}}");
        each_is_shown("resource.k8s.io", "devicetaintrules", &[(&rule, "a | k |  | NoExecute |  | <age>")]);
        let pools = "status: {poolCount: 3, pools: [{totalDevices: 2}, {totalDevices: 3, validationError: e}],
            conditions: [{type: Complete, status: 'True', lastTransitionTime: '2020-01-01T00:00:00Z'}]}, spec: {driver: d}";
        let request = |rest: &str| object("resource.k8s.io/v1alpha3", "ResourcePoolStatusRequest", rest);
        each_is_shown(
            "resource.k8s.io",
            "resourcepoolstatusrequests",
            &[
                (&request("spec: {driver: d}"), "a | d | - | - | - | - | - | 0 | Pending | <none>"),
                (&request(pools), "a | d | 5 | 0 | 0 | 0 | 1 | 3 | Complete (2/3 pools) | <age>"),
            ],
        );
        let group = |rest: &str| object("scheduling.k8s.io/v1alpha2", "PodGroup", rest);
        each_is_shown(
            "scheduling.k8s.io",
            "podgroups",
            &[
                (&group("spec: {schedulingPolicy: {gang: {minCount: 2}}}"), "a | Gang | <none> | Pending | <age>"),
                (
                    &group(
                        "spec: {podGroupTemplateRef: {workload: {workloadName: w}}},
                         status: {conditions: [{type: PodGroupScheduled, status: 'True'}]}",
                    ),
                    "a | Basic | w | Scheduled | <age>",
                ),
            ],
        );
        each_is_shown(
            "scheduling.k8s.io",
            "workloads",
            &[(&object("scheduling.k8s.io/v1alpha2", "Workload", "spec: {}"), "a | <age>")],
        );
    }
}
