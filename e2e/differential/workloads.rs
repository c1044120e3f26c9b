//! The life of a workload of each kind: creation, edits, deletion, and the adoption of what was orphaned.

use fairlead_client::rest::Propagation;
use serde_json::{Value, json};

use super::scenario::{Action, Scenario, containers};

const NAME: &str = "web";
const EDITS: usize = 5;

fn patch(kind: &'static str, spec: &Value) -> Action {
    Action::Patch(kind, NAME.to_owned(), json!({"spec": spec}))
}

fn new_image(scenario: &mut Scenario, images: &Value) -> Value {
    json!({"template": {"spec": {"containers": containers(&scenario.pick(images))}}})
}

/// An object whose controller follows the workload's pods.
fn observer(scenario: &mut Scenario) -> Action {
    let (kind, spec) = match scenario.below(3) {
        0 => ("ResourceQuota", json!({"hard": {"pods": "50", "requests.cpu": "5"}})),
        1 => {
            let mut spec = scenario.pick(&json!([{"minAvailable": 1}, {"minAvailable": 3}]));
            spec["selector"] = json!({"matchLabels": {"app": NAME}});
            ("PodDisruptionBudget", spec)
        }
        _ => {
            let mut spec = scenario.pick(&json!([{}, {"clusterIP": "None"}, {"publishNotReadyAddresses": true}]));
            spec["selector"] = json!({"app": NAME});
            spec["ports"] = json!([{"port": 80, "targetPort": scenario.pick(&json!(["http", 81]))}]);
            ("Service", spec)
        }
    };
    Action::Create(kind, NAME.to_owned(), json!({"spec": spec}))
}

fn life(scenario: &mut Scenario, kind: &'static str, mut spec: Value, edit: &dyn Fn(&mut Scenario) -> Action) {
    let observer = observer(scenario);
    scenario.steps[0].push(observer);
    if kind != "Job" {
        spec["selector"] = json!({"matchLabels": {"app": NAME}});
        spec["template"] = scenario.template(&json!("a"));
    }
    let create = Action::Create(kind, NAME.to_owned(), json!({"spec": spec}));
    scenario.step(create.clone());
    for _ in 0..EDITS {
        let action = edit(scenario);
        scenario.step(action);
    }
    let propagation = [Propagation::Orphan, Propagation::Background, Propagation::Foreground][scenario.below(3)];
    scenario.step(Action::Delete(kind, NAME.to_owned(), propagation));
    if propagation == Propagation::Orphan {
        scenario.step(create);
    }
}

pub(super) fn deployment(scenario: &mut Scenario) {
    let strategy = scenario.pick(&json!([
        {},
        {"type": "Recreate"},
        {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": "30%"}},
        {"rollingUpdate": {"maxSurge": 2, "maxUnavailable": 0}},
        {"rollingUpdate": {"maxSurge": "50%", "maxUnavailable": 1}},
    ]));
    let spec =
        json!({"replicas": 1 + scenario.below(4), "strategy": strategy, "revisionHistoryLimit": scenario.below(3)});
    life(scenario, "Deployment", spec, &|scenario| match scenario.below(8) {
        0 | 1 => patch("Deployment", &json!({"replicas": scenario.below(6)})),
        2 => patch("Deployment", &json!({"paused": scenario.below(2) == 0})),
        3 => Action::DeletePod(scenario.below(10)),
        _ => patch("Deployment", &new_image(scenario, &json!(["a", "b", "c", "unready", "stuck"]))),
    });
}

pub(super) fn replica_set(scenario: &mut Scenario) {
    let spec = json!({"replicas": 1 + scenario.below(4)});
    // Each image gives another state, which decides the pod that goes first.
    life(scenario, "ReplicaSet", spec, &|scenario| match scenario.below(5) {
        0 | 1 => patch("ReplicaSet", &json!({"replicas": scenario.below(6)})),
        2 => Action::DeletePod(scenario.below(10)),
        3 => Action::RelabelPod(scenario.below(10)),
        _ => patch("ReplicaSet", &new_image(scenario, &json!(["a", "unready", "stuck"]))),
    });
}

pub(super) fn stateful_set(scenario: &mut Scenario) {
    let mut spec = json!({
        "replicas": 1 + scenario.below(3),
        "serviceName": NAME,
        "podManagementPolicy": scenario.pick(&json!(["OrderedReady", "Parallel"])),
        "revisionHistoryLimit": scenario.below(3),
    });
    // No volume binds these claims, so their pods stay unscheduled. With `OrderedReady`, upstream would not get to their owners.
    if scenario.below(2) == 0 && spec["podManagementPolicy"] == "Parallel" {
        let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        spec["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claim}]);
        spec["persistentVolumeClaimRetentionPolicy"] =
            scenario.pick(&json!([{}, {"whenDeleted": "Delete"}, {"whenScaled": "Delete"}]));
    }
    life(scenario, "StatefulSet", spec, &|scenario| {
        let spec = match scenario.below(9) {
            0 | 1 => json!({"replicas": scenario.below(5)}),
            2 => {
                json!({"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": scenario.below(3)}}})
            }
            3 => json!({"updateStrategy": {"type": "OnDelete", "rollingUpdate": null}}),
            4 => json!({"ordinals": {"start": scenario.below(3)}}),
            5 => return Action::DeletePod(scenario.below(10)),
            _ => new_image(scenario, &json!(["a", "b", "c", "unready"])),
        };
        patch("StatefulSet", &spec)
    });
}

/// A canary behind a partition, which is scaled while its rollout waits there. A pod below the partition keeps its version.
pub(super) fn canary(scenario: &mut Scenario) {
    let partition = 1 + scenario.below(2);
    let spec = json!({
        "replicas": 2 * partition,
        "serviceName": NAME,
        "selector": {"matchLabels": {"app": NAME}},
        "template": scenario.template(&json!("a")),
        "updateStrategy": {"rollingUpdate": {"partition": partition}},
    });
    scenario.step(Action::Create("StatefulSet", NAME.to_owned(), json!({"spec": spec})));
    let image = new_image(scenario, &json!(["b"]));
    scenario.step(patch("StatefulSet", &image));
    // At first as many pods stay as have the new version, which looks like a finished rollout. None of the scales is to zero,
    // after which upstream gives all pods the new version.
    for replicas in [partition, 1 + scenario.below(4), 1 + scenario.below(4)] {
        scenario.step(patch("StatefulSet", &json!({"replicas": replicas})));
        let pod = scenario.below(10);
        scenario.step(Action::DeletePod(pod));
    }
}

pub(super) fn daemon_set(scenario: &mut Scenario) {
    let strategy = scenario.pick(&json!([
        {},
        {"type": "OnDelete"},
        {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}},
        {"rollingUpdate": {"maxUnavailable": "50%"}},
    ]));
    let spec = json!({"updateStrategy": strategy, "revisionHistoryLimit": scenario.below(3)});
    // Upstream leaves the status stale if a node that has a pod gets a `NoSchedule` taint, so that comes first.
    let taint = scenario.edit_node("NoSchedule");
    scenario.step(taint);
    // A rollout that cannot finish would stop at a random node.
    life(scenario, "DaemonSet", spec, &|scenario| match scenario.below(7) {
        0 | 1 => patch("DaemonSet", &new_image(scenario, &json!(["a", "b", "c"]))),
        2 => Action::DeletePod(scenario.below(10)),
        3 => Action::RelabelPod(scenario.below(10)),
        _ => scenario.edit_node("NoExecute"),
    });
}

pub(super) fn job(scenario: &mut Scenario) {
    let rule = json!({"action": "FailJob", "onExitCodes": {"operator": "In", "values": [3]}});
    // No pod is tried again, since the back-off would look like a settled state.
    let mut spec = scenario.pick(&json!([
        {"template": "a"},
        {"template": "a", "completions": 3},
        {"template": "exit:0", "completions": 4},
        {"template": "exit:0", "completions": 4, "completionMode": "Indexed"},
        {"template": "exit:0-run", "completions": 3, "completionMode": "Indexed"},
        {"template": "exit:1", "completions": 1, "backoffLimit": 0},
        {"template": "exit:3", "completions": 1, "podFailurePolicy": {"rules": [rule]}},
        {"template": "exit:0-1", "completions": 4, "completionMode": "Indexed", "backoffLimitPerIndex": 0},
    ]));
    spec["template"] = scenario.template(&spec["template"]);
    spec["template"]["spec"]["restartPolicy"] = json!("Never");
    (spec["parallelism"], spec["suspend"]) = (json!(scenario.below(4)), json!(scenario.below(3) == 0));
    life(scenario, "Job", spec, &|scenario| match scenario.below(2) {
        0 => patch("Job", &json!({"parallelism": scenario.below(4)})),
        _ => patch("Job", &json!({"suspend": scenario.below(2) == 0})),
    });
}
