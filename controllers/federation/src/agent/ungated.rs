//! Finds what an at-most-one workload still has from before it was one. Such pods hold no permit, so no fence stops them.

use fairlead_api::object::{Map, Object};
use fairlead_client::rest::{Error, ListOptions, Patch, found};
use fairlead_client::typed::{Api, resource};
use fairlead_federation_api::ObjectId;
use fairlead_typed::apps_v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use fairlead_typed::batch_v1::{CronJob, Job};
use fairlead_typed::core_v1::{Pod, PodTemplateSpec, ReplicationController};
use fairlead_typed::meta_v1::LabelSelector;
use fairlead_typed::{Kind as _, metadata};

use super::Agent;
use crate::kinds::{AT_MOST_ONE, WORK_LABEL, as_kind};
use crate::plan::{manifest, sum};

/// Whether a pod is of a workload with this kind and name, or of an earlier one that had them.
pub(super) fn is_pod_of(pod: &Pod, kind: &str, name: &str) -> bool {
    pod.controller().is_some_and(|owner| match (kind, owner.kind()) {
        (Deployment::KIND, ReplicaSet::KIND) | (CronJob::KIND, Job::KIND) => {
            owner.name().rsplit_once('-').is_some_and(|(parent, _)| parent == name)
        }
        _ => (owner.kind(), owner.name()) == (kind, name),
    })
}

fn selector(object: &Object) -> Option<LabelSelector> {
    if let Some(controller) = as_kind::<ReplicationController>(object) {
        return Some(LabelSelector::default().with_match_labels(controller.spec().selector().iter()));
    }
    let all = [
        as_kind::<Deployment>(object).and_then(|it| it.spec().selector()),
        as_kind::<StatefulSet>(object).and_then(|it| it.spec().selector()),
        as_kind::<DaemonSet>(object).and_then(|it| it.spec().selector()),
        as_kind::<ReplicaSet>(object).and_then(|it| it.spec().selector()),
        as_kind::<Job>(object).and_then(|it| it.spec().selector()),
    ];
    all.into_iter().flatten().next().cloned()
}

fn lacks_gate(template: &PodTemplateSpec) -> bool {
    !template.metadata().labels().contains_key(AT_MOST_ONE)
}

/// The Work of the replaced workload that has left this Pod or ReplicaSet, unless the successor has adopted it.
pub(super) fn left_by<'a>(kind: &str, child: &'a Object) -> Option<&'a str> {
    let is_loose = [Pod::KIND, ReplicaSet::KIND].contains(&kind) && metadata(child).controller().is_none();
    let own = ObjectId::new(
        if kind == Pod::KIND { Pod::GROUP } else { ReplicaSet::GROUP },
        kind,
        child.namespace(),
        child.name(),
    );
    metadata(child).labels().get(WORK_LABEL).filter(|work| is_loose && *work != own.record_name())
}

impl Agent {
    /// Before a workload is replaced: a successor with another selector does not adopt these, and they run on.
    pub(super) async fn label_children(&self, work: &str, parent: &Object) -> Result<(), Error> {
        let children =
            if as_kind::<Deployment>(parent).is_some() { resource::<ReplicaSet>() } else { resource::<Pod>() };
        let api = self.client().api(&children).within(parent.namespace());
        let mut patch = Map::new();
        patch.map_entry("metadata").map_entry("labels").insert(WORK_LABEL, work);
        for child in api.clone().metadata().list_all(&ListOptions::default()).await?.items {
            if metadata(&child).controller().is_some_and(|it| it.uid() == parent.uid()) {
                found(api.patch(child.name(), &Patch::Merge(patch.clone())).await)?;
            }
        }
        Ok(())
    }

    /// What a replaced workload has left running without a permit.
    async fn left_running(&self, work: &str, namespace: &str) -> Result<Option<String>, Error> {
        let mut options = ListOptions::default();
        options.selection.labels = format!("{WORK_LABEL}={work},!{AT_MOST_ONE}");
        let sets = Api::<ReplicaSet>::new(self.client()).within(namespace).list(&options).await?;
        let pods = Api::<Pod>::new(self.client()).within(namespace).list(&options).await?;
        let sets = sets.iter().filter(|set| set.spec().replicas() > Some(0)).map(|set| (ReplicaSet::KIND, &**set));
        let mut all = sets.chain(pods.iter().filter(|pod| !pod.is_finished()).map(|pod| (Pod::KIND, &**pod)));
        let left = all.find(|(kind, child)| left_by(kind, child).is_some());
        Ok(left.map(|(kind, child)| format!("its orphaned {kind} {} runs without a permit; delete it", child.name())))
    }

    /// A pod without a permit, or what may yet create one. The workload's controller must have seen its gated template.
    pub(super) async fn ungated(&self, work: &str, live: &Object) -> Result<Option<String>, Error> {
        if let Some(message) = self.left_running(work, live.namespace()).await? {
            return Ok(Some(message));
        }
        let selector = selector(live).and_then(|it| it.parse().ok()).filter(|labels| !labels.is_everything());
        let mut options = ListOptions::default();
        options.selection.labels = selector.as_ref().map(|labels| format!("{labels},")).unwrap_or_default();
        options.selection.labels += &format!("!{AT_MOST_ONE}");
        // In this order, so that no pod is created in between.
        let template = self.ungated_template(live, &options).await?;
        let pods = Api::<Pod>::new(self.client()).within(live.namespace()).list(&options).await?;
        let is_its = |pod: &Pod| {
            is_pod_of(pod, &live.kind.kind, live.name()) || (selector.is_some() && pod.controller().is_none())
        };
        Ok(match pods.iter().find(|pod| !pod.is_finished() && is_its(pod)) {
            Some(pod) => Some(format!("its pod {} has no permit; complete the rollout, or delete the pod", pod.name())),
            None => template.map(|name| format!("its earlier version {name} can still create pods without a permit")),
        })
    }

    async fn ungated_template(&self, live: &Object, options: &ListOptions) -> Result<Option<String>, Error> {
        let (client, namespace) = (self.client(), live.namespace());
        let is_its = |child: &Object| metadata(child).controller().is_some_and(|it| it.uid() == live.uid());
        if let Some(deployment) = as_kind::<Deployment>(live) {
            let sets = Api::<ReplicaSet>::new(client).within(namespace).list(options).await?;
            // A paused Deployment scales its last ReplicaSet, whatever its own template says.
            let is_stuck = deployment.spec().paused() && deployment.status().updated_replicas() == 0;
            let is_active = |set: &ReplicaSet| is_stuck || set.spec().replicas() > Some(0);
            return Ok(sets.iter().find(|set| is_its(set) && is_active(set)).map(|set| set.name().into()));
        }
        if as_kind::<CronJob>(live).is_some() {
            let mut jobs = Api::<Job>::new(client).within(namespace).list(options).await?;
            jobs.retain(|job| is_its(job) && !sum::has_finished(job) && lacks_gate(job.spec().template()));
            return Ok(jobs.first().map(|job| job.name().into()));
        }
        // Below its partition, a StatefulSet creates pods from its current revision.
        let set = as_kind::<StatefulSet>(live).filter(|set| manifest::partition(set) > 0);
        let Some(name) = set.map(|set| set.status().current_revision()).filter(|name| !name.is_empty()) else {
            return Ok(None);
        };
        let revision = Api::<ControllerRevision>::new(client).within(namespace).get(name).await?;
        Ok(revision.filter(|revision| revision.label(AT_MOST_ONE).is_none()).map(|_| name.into()))
    }
}
