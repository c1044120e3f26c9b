//! An object's health in a word or two, from that object alone. `why` finds the cause.

use fairlead_api::object::{Object, Value};
use fairlead_typed::apps_v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use fairlead_typed::core_v1::{Node, PersistentVolumeClaim, Pod};
use fairlead_typed::meta_v1::Condition;
use fairlead_typed::{Kind as _, Struct as _};
use maud::{Output, ToHtml};

use crate::cluster::kind;
use crate::ui::{self, Tone};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Health {
    pub(crate) tone: Tone,
    pub(crate) text: String,
}

impl ToHtml for Health {
    fn append_html_to(&self, output: &mut Output) {
        output.push(ui::pill(self.tone, &self.text));
    }
}

/// The conditions of an object of any kind.
pub(crate) fn conditions(object: &Object) -> impl Iterator<Item = &Condition> {
    let listed = object.fields.map("status").map(|status| status.list("conditions")).unwrap_or_default();
    listed.iter().filter_map(Value::as_map).map(Condition::from_map)
}

pub(crate) fn condition_tone(condition: &Condition) -> Tone {
    let is_negative = ["Pressure", "Unavailable", "Fail", "Degraded", "Stalled", "Remaining"]
        .iter()
        .any(|word| condition.type_().contains(word));
    match (condition.status(), is_negative) {
        ("True", false) | ("False", true) => Tone::Ok,
        ("True", true) => Tone::Bad,
        _ => Tone::Warn,
    }
}

/// The colour of a status as `kubectl get` prints it.
pub(crate) fn status_tone(status: &str) -> Tone {
    let has = |words: &[&str]| words.iter().any(|word| status.contains(word));
    match status {
        "Running" | "Ready" | "Active" | "Bound" | "Available" | "True" => Tone::Ok,
        _ if has(&[
            "Err", "BackOff", "Fail", "NotReady", "Killed", "Evicted", "Lost", "Invalid", "Exceeded", "Cannot",
        ]) =>
        {
            Tone::Bad
        }
        _ if has(&["Pending", "Creating", "Init", "Terminating", "Scheduling", "Unknown", "Warning", "False"]) => {
            Tone::Warn
        }
        _ => Tone::Soft,
    }
}

fn status(text: &str) -> Health {
    Health { tone: status_tone(text), text: ui::clip(text, 60).into_owned() }
}

fn replicas(ready: i64, updated: i64, wanted: i64) -> Health {
    let tone = match ready {
        _ if wanted == 0 => Tone::Soft,
        0 => Tone::Bad,
        _ if ready < wanted || updated < wanted => Tone::Warn,
        _ => Tone::Ok,
    };
    let rollout = if updated < wanted && ready > 0 { ", updating" } else { "" };
    Health { tone, text: format!("{ready}/{wanted} ready{rollout}") }
}

fn pod(pod: &Pod) -> Health {
    let mut containers = pod.status().init_container_statuses().iter().chain(pod.status().container_statuses());
    match containers.find_map(|container| container.state().waiting()) {
        Some(waiting) if !pod.is_finished() && !waiting.reason().is_empty() => {
            Health { tone: status_tone(waiting.reason()).min(Tone::Warn), ..status(waiting.reason()) }
        }
        _ if pod.status().phase() == "Running" && !pod.is_ready() => status("NotReady"),
        _ => status(pod.status().phase()),
    }
}

/// `None` for an object that has no state, such as a ConfigMap.
pub(crate) fn of(object: &Object) -> Option<Health> {
    let failure = || {
        conditions(object)
            .find(|each| condition_tone(each) == Tone::Bad)
            .map(|each| Health { tone: Tone::Bad, ..status(each.type_()) })
    };
    Some(match kind(object) {
        _ if object.deletion_timestamp().is_some() => status("Terminating"),
        ("", "Pod") => pod(Pod::from_ref(object)),
        ("", "Node") => match Node::from_ref(object) {
            node if !node.is_ready() => status("NotReady"),
            node => failure().unwrap_or_else(|| status(if node.spec().unschedulable() { "Cordoned" } else { "Ready" })),
        },
        ("", "PersistentVolumeClaim") => status(PersistentVolumeClaim::from_ref(object).status().phase()),
        ("apps", "Deployment") => {
            let set = Deployment::from_ref(object);
            let (state, wanted) = (set.status(), set.spec().replicas().unwrap_or(1));
            let outdated = state.replicas() - state.updated_replicas();
            replicas(state.ready_replicas(), wanted - outdated, wanted)
        }
        ("apps", "StatefulSet") => {
            let set = StatefulSet::from_ref(object);
            replicas(set.status().ready_replicas(), i64::MAX, set.spec().replicas().unwrap_or(1))
        }
        ("apps", "ReplicaSet") => {
            let set = ReplicaSet::from_ref(object);
            replicas(set.status().ready_replicas(), i64::MAX, set.spec().replicas().unwrap_or(1))
        }
        ("apps", "DaemonSet") => {
            let state = DaemonSet::from_ref(object).status();
            replicas(state.number_ready(), i64::MAX, state.desired_number_scheduled())
        }
        ("batch", "Job") => {
            let ended = conditions(object)
                .find(|each| each.status() == "True" && matches!(each.type_(), "Complete" | "Failed" | "Suspended"));
            status(ended.map_or("Running", Condition::type_))
        }
        _ => failure().or_else(|| {
            let ready = conditions(object).find(|each| matches!(each.type_(), "Ready" | "Available"))?;
            Some(status(if ready.status() == "True" { ready.type_() } else { "NotReady" }))
        })?,
    })
}
