//! Pods with random constraints and priorities, one at a time. Each ranks the nodes, so one placement alone is right.

use rand::seq::SliceRandom as _;
use serde_json::{Value, json};

use super::scenario::{Action, HOSTNAME, NODES, Scenario, ZONE};

/// Each pod has a priority of its own, which makes the victims of a preemption unique.
pub(super) const PRIORITIES: usize = 7;
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

pub(super) fn pods(scenario: &mut Scenario) {
    let mut priorities: Vec<_> = (0..PRIORITIES).collect();
    priorities.shuffle(&mut scenario.rng);
    for priority in priorities {
        let create = Action::Create("Pod", format!("p{priority}"), pod(scenario, priority));
        // Two waiting pods would race for a node.
        scenario.steps.push(vec![Action::DeleteUnscheduledPods, create]);
        let change = match scenario.below(8) {
            0 => scenario.edit_node("NoSchedule"),
            1 => scenario.edit_node("NoExecute"),
            2 => Action::DeletePod(scenario.below(10)),
            _ => continue,
        };
        scenario.step(change);
    }
}

fn pod(scenario: &mut Scenario, priority: usize) -> Value {
    let apps = json!(["web", "db"]);
    let mut pod = scenario.template(&json!("a"));
    pod["metadata"]["labels"]["app"] = scenario.pick(&apps);
    let spec = &mut pod["spec"];
    (spec["schedulerName"], spec["priorityClassName"]) = (json!("ranked"), json!(format!("p{priority}")));
    spec["containers"][0]["resources"]["requests"] =
        scenario.pick(&json!([{}, {"cpu": "500m"}, {"cpu": "1"}, {"cpu": "1500m"}, {"memory": "3Gi"}]));

    let mut nodes: Vec<_> = (0..NODES).map(|index| scenario.node(index)).collect();
    nodes.shuffle(&mut scenario.rng);
    let prefer = |(weight, node): (usize, String)| {
        let expression = json!({"key": HOSTNAME, "operator": "In", "values": [node]});
        json!({"weight": weight, "preference": {"matchExpressions": [expression]}})
    };
    spec["affinity"]["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"] =
        (1..).zip(nodes).map(prefer).collect();

    let selector = json!({"matchLabels": {"app": scenario.pick(&apps)}});
    let mut term = json!({"labelSelector": selector, "topologyKey": scenario.pick(&json!([HOSTNAME, ZONE]))});
    match scenario.below(7) {
        0 => spec["affinity"]["podAffinity"][REQUIRED] = json!([term]),
        1 => spec["affinity"]["podAntiAffinity"][REQUIRED] = json!([term]),
        2 | 3 => {
            (term["maxSkew"], term["whenUnsatisfiable"]) = (json!(1), json!("DoNotSchedule"));
            term["minDomains"] = scenario.pick(&json!([null, 3]));
            term["nodeTaintsPolicy"] = scenario.pick(&json!(["Honor", "Ignore"]));
            spec["topologySpreadConstraints"] = json!([term]);
        }
        4 => spec["containers"][0]["ports"][0]["hostPort"] = json!(80),
        5 => {
            let (restart, resources) = (scenario.pick(&json!([null, "Always"])), json!({"requests": {"cpu": "600m"}}));
            spec["initContainers"] =
                json!([{"name": "init", "image": "a", "restartPolicy": restart, "resources": resources}]);
        }
        _ => {}
    }
    pod
}
