//! Builds the commands of a report. Every word is quoted for the shell, since objects supply many of them.

use fairlead_api::object::Object;
use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::ReplicaSet;
use fairlead_typed::core_v1::Pod;

use super::{Context, id};
use crate::text::shell_word;

/// Like [`id`], with the group of a custom resource, which may share its kind with another.
fn operand(object: &Object) -> String {
    let group = &object.kind.group;
    if group.contains('.') && !group.ends_with(".k8s.io") {
        format!("{}.{group}/{}", object.kind.kind.to_lowercase(), object.name())
    } else {
        id(object)
    }
}

impl Context<'_> {
    pub(super) fn kubectl(&self, namespace: &str, words: &[&str]) -> String {
        let scope: &[&str] = if namespace.is_empty() { &[] } else { &["-n", namespace] };
        let words: Vec<String> = scope.iter().chain(words).map(|word| shell_word(word)).collect();
        format!("{} {}", self.facts.kubectl, words.join(" "))
    }

    /// `kubectl VERB OBJECT ARGUMENTS`
    pub(super) fn on(&self, verb: &str, object: &Object, arguments: &[&str]) -> String {
        let verb: Vec<&str> = verb.split(' ').collect();
        self.kubectl(object.namespace(), &[&verb[..], &[&operand(object)], arguments].concat())
    }

    /// `advice` is a constant, because some interactive shells have no comments.
    pub(super) fn edit(&self, object: &Object, advice: &'static str) -> String {
        format!("{}  # {advice}", self.on("edit", object, &[]))
    }

    pub(super) fn patch(&self, object: &Object, patch: &serde_json::Value) -> String {
        let kind = if patch.is_array() { "--type=json" } else { "--type=merge" };
        self.on("patch", object, &[kind, "-p", &patch.to_string()])
    }

    /// For a field that cannot be updated.
    pub(super) fn recreate(&self, namespace: &str, advice: &'static str) -> String {
        let command = self.kubectl(namespace, &["replace", "--force", "-f", "MANIFEST"]);
        format!("{command}  # {advice}. This first deletes every object in the file, claims included")
    }

    pub(super) fn apply(&self, namespace: &str, advice: &'static str) -> String {
        format!("{}  # {advice}", self.kubectl(namespace, &["apply", "-f", "MANIFEST"]))
    }

    /// The workload whose template can be changed to change the pod.
    pub(super) fn workload_of(&self, pod: &Pod) -> Option<String> {
        let mut owner = pod.controller()?;
        if owner.kind() == "ReplicaSet" {
            let set = self.get::<ReplicaSet>(pod.namespace(), owner.name()).found();
            owner = set.and_then(|set| set.controller()).unwrap_or(owner);
        }
        let editable = ["Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "ReplicationController"];
        editable.contains(&owner.kind()).then(|| format!("{}/{}", owner.kind().to_lowercase(), owner.name()))
    }

    pub(super) fn edit_pod(&self, pod: &Pod, advice: &'static str) -> String {
        match self.workload_of(pod) {
            Some(workload) => format!("{}  # {advice}", self.kubectl(pod.namespace(), &["edit", &workload])),
            None => self.recreate(pod.namespace(), advice),
        }
    }

    pub(super) fn set_resources(&self, pod: &Pod, container: &str, flag: &str, advice: &'static str) -> String {
        match self.workload_of(pod) {
            Some(workload) => self.kubectl(pod.namespace(), &["set", "resources", &workload, "-c", container, flag]),
            None => self.recreate(pod.namespace(), advice),
        }
    }
}
