//! Fixes that change a pod, through the workload that has its template.

use fairlead_api::object::Object;
use fairlead_api::patch;
use fairlead_typed::apps_v1::{DaemonSet, Deployment, StatefulSet};
use fairlead_typed::core_v1::{Pod, PodSpec};
use fairlead_typed::metadata;

use super::fix::{as_patch, patched};
use super::{Context, Fix, Reference, Risk};

/// Whether a change of its template replaces its pods.
fn rolls(workload: &Reference) -> bool {
    matches!(workload.group_kind(), ("apps", "Deployment" | "StatefulSet" | "DaemonSet"))
}

impl Context<'_> {
    /// What a person edits to change a pod or a set of pods: its controller, or else itself.
    pub(super) fn workload_of(&self, object: &Object) -> Reference {
        let controller = |of: &Object| metadata(of).controller().map(|each| Reference::of_owner(each, of.namespace()));
        let Some(owner) = controller(object) else { return Reference::of(object) };
        if !matches!(owner.group_kind(), ("apps", "ReplicaSet") | ("batch", "Job")) {
            return owner;
        }
        self.get_any(owner.resource(), &owner.namespace, &owner.name).found().and_then(controller).unwrap_or(owner)
    }

    pub(super) fn edit_workload(&self, object: &Object, advice: &'static str) -> Fix {
        let workload = self.workload_of(object);
        match workload.group_kind() {
            ("", "Pod") | ("batch", "Job") => self.recreate(&workload, advice),
            ("", "Node") => self.on("describe", object, &[]).advice("then correct its static manifest on the node"),
            ("batch", "CronJob") => self.on_named("edit", &workload, &[]).advice(advice),
            _ => self.on_named("edit", &workload, &[]).advice(advice).risk(Risk::ReplacesPods),
        }
    }

    pub(super) fn edit_pod(&self, pod: &Pod, advice: &'static str) -> Fix {
        self.replacing(pod, self.edit_workload(pod, advice))
    }

    /// Some controllers keep a broken pod after their template is corrected.
    fn replacing(&self, pod: &Pod, fix: Fix) -> Fix {
        match self.workload_of(pod).group_kind() {
            ("apps", "StatefulSet" | "ReplicaSet") | ("", "ReplicationController") if !pod.is_ready() => {
                fix.then(&self.on("delete", pod, &["--wait=false", "--ignore-not-found"]))
            }
            _ => fix,
        }
    }

    /// Runs a verb such as `set image` on the pod's workload, if that has the effect.
    pub(super) fn on_workload(&self, pod: &Pod, verb: &str, arguments: &[&str], advice: &'static str) -> Fix {
        match self.workload_of(pod) {
            workload if rolls(&workload) => self.replacing(pod, self.on_named(verb, &workload, arguments)),
            _ => self.edit_pod(pod, advice),
        }
    }

    /// `kubectl set resources` does not reach init containers.
    pub(super) fn set_resources(&self, pod: &Pod, container: &str, flag: &str, advice: &'static str) -> Fix {
        match pod.spec().containers().iter().any(|each| each.name() == container) {
            true => self.on_workload(pod, "set resources", &["-c", container, flag], advice),
            false => self.edit_pod(pod, advice),
        }
    }

    /// `change` gets the template, and gives the fields to merge into it. It gives none for a part that admission has added.
    pub(super) fn patch_pod(
        &self,
        pod: &Pod,
        advice: &'static str,
        change: &dyn Fn(&PodSpec) -> Option<PodSpec>,
    ) -> Fix {
        let workload = self.workload_of(pod);
        let (namespace, name) = (pod.namespace(), &workload.name);
        let template = match workload.group_kind() {
            ("apps", "Deployment") => self.get::<Deployment>(namespace, name).found().map(|it| it.spec().template()),
            ("apps", "StatefulSet") => self.get::<StatefulSet>(namespace, name).found().map(|it| it.spec().template()),
            ("apps", "DaemonSet") => self.get::<DaemonSet>(namespace, name).found().map(|it| it.spec().template()),
            _ => None,
        };
        let Some(fields) = template.and_then(|template| change(template.spec())) else {
            return self.edit_pod(pod, advice);
        };
        // All three kinds have their template in the same place.
        let mut whole = Deployment::default();
        whole.spec_mut().template_mut().set_spec(fields.clone());
        let patch = as_patch(&whole.fields);
        let mut fix = self.on_named("patch", &workload, &["-p", &patch.to_string()]);
        fix.trial.changed = patched(patch::Kind::Strategic, pod, &as_patch(&Pod::default().with_spec(fields).fields));
        self.replacing(pod, Fix { patch: Some(patch), ..fix })
    }
}
