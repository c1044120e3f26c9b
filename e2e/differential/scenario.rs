//! The steps of a seed. They leave out what upstream itself decides at random or by a race.

use std::fmt;

use fairlead_client::rest::Propagation;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::{placement, workloads};

pub(super) const NODES: usize = 3;
pub(super) const HOSTNAME: &str = "kubernetes.io/hostname";
pub(super) const ZONE: &str = "topology.kubernetes.io/zone";

/// Objects are given by kind and name, pods by their place among all.
#[derive(Clone, Debug)]
pub(super) enum Action {
    Create(&'static str, String, Value),
    Patch(&'static str, String, Value),
    Delete(&'static str, String, Propagation),
    DeletePod(usize),
    /// Takes a pod out of its owner's selector.
    RelabelPod(usize),
    DeleteUnscheduledPods,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Create(kind, name, body) => write!(f, "create {kind} {name} {body}"),
            Action::Patch(kind, name, patch) => write!(f, "patch {kind} {name} {patch}"),
            other => write!(f, "{other:?}"),
        }
    }
}

pub(super) struct Scenario {
    pub(super) namespace: String,
    /// The sides are compared after each group of actions.
    pub(super) steps: Vec<Vec<Action>>,
    pub(super) rng: StdRng,
}

impl Scenario {
    pub(super) fn generate(seed: u64) -> Scenario {
        let namespace = format!("seed{seed}");
        let mut scenario =
            Scenario { namespace: namespace.clone(), steps: Vec::new(), rng: StdRng::seed_from_u64(seed) };
        let mut setup = vec![Action::Create("Namespace", namespace.clone(), json!({}))];
        setup.extend((0..NODES).map(|index| scenario.create_node(index)));
        scenario.steps.push(setup);
        match seed % 6 {
            0 => workloads::deployment(&mut scenario),
            1 if seed % 12 == 7 => workloads::canary(&mut scenario),
            1 => workloads::stateful_set(&mut scenario),
            2 => workloads::daemon_set(&mut scenario),
            3 => workloads::job(&mut scenario),
            4 => workloads::replica_set(&mut scenario),
            _ => placement::pods(&mut scenario),
        }
        scenario.step(Action::Delete("Namespace", namespace, Propagation::Background));
        let removal = (0..NODES).map(|index| Action::Delete("Node", scenario.node(index), Propagation::Background));
        scenario.steps.push(removal.collect());
        scenario
    }

    pub(super) fn step(&mut self, action: Action) {
        self.steps.push(vec![action]);
    }

    pub(super) fn below(&mut self, end: usize) -> usize {
        self.rng.random_range(0..end)
    }

    /// An element of a JSON array.
    pub(super) fn pick(&mut self, choices: &Value) -> Value {
        choices.as_array().unwrap().choose(&mut self.rng).unwrap().clone()
    }

    pub(super) fn node(&self, index: usize) -> String {
        format!("{}-{index}", self.namespace)
    }

    fn create_node(&mut self, index: usize) -> Action {
        let labels = json!({"pool": self.namespace, HOSTNAME: self.node(index), ZONE: format!("z{}", index / 2)});
        let capacity = json!({"cpu": self.pick(&json!(["1", "2"])), "memory": "4Gi", "pods": "20"});
        let status = json!({"capacity": capacity, "conditions": [{"type": "Ready", "status": "True"}]});
        Action::Create("Node", self.node(index), json!({"metadata": {"labels": labels}, "status": status}))
    }

    pub(super) fn edit_node(&mut self, effect: &str) -> Action {
        let patch = self.pick(&json!([
            {"metadata": {"labels": {"pool": "none"}}},
            {"metadata": {"labels": {"pool": self.namespace}}},
            {"spec": {"taints": [{"key": "reserved", "effect": effect}]}},
            {"spec": {"taints": [{"key": "other", "effect": effect}]}},
            {"spec": {"taints": null, "unschedulable": false}},
            {"spec": {"unschedulable": true}},
        ]));
        let index = self.below(NODES);
        Action::Patch("Node", self.node(index), patch)
    }

    /// A pod for this seed's nodes. Its image says how it behaves there.
    pub(super) fn template(&mut self, image: &Value) -> Value {
        let tolerations = self.pick(&json!([
            null,
            [{"key": "reserved", "operator": "Exists"}],
            [{"key": "reserved", "effect": "NoSchedule"}],
        ]));
        json!({
            "metadata": {"labels": {"app": "web"}},
            "spec": {
                "automountServiceAccountToken": false,
                "nodeSelector": {"pool": self.namespace},
                "tolerations": tolerations,
                "containers": containers(image),
            },
        })
    }
}

pub(super) fn containers(image: &Value) -> Value {
    let ports = json!([{"name": "http", "containerPort": 8080}]);
    json!([{"name": "main", "image": image, "ports": ports, "resources": {"requests": {"cpu": "10m"}}}])
}
