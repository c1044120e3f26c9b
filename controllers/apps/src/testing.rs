//! What the tests of these controllers share.

use std::collections::BTreeMap;
use std::sync::Arc;

use fairlead_api::status::{Reason, Status};
use fairlead_harness::{Cluster, Running};
use fairlead_typed::core_v1::{Pod, PodCondition, PodSpec, PodTemplateSpec};
use fairlead_typed::{Kind as _, Quantity};

use crate::CONTROLLERS;

/// The selector and the template of a spec, in YAML's flow style.
pub(crate) const WEB: &str = "selector: {matchLabels: {app: web}}, \
    template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: v1}]}}";

pub(crate) fn start(cluster: &Cluster, controller: &str) -> Running {
    let (_, run) = *CONTROLLERS.iter().find(|(name, _)| *name == format!("{controller}-controller")).unwrap();
    cluster.start(move |context| run(context, Arc::default()))
}

/// Lets controllers act and pods start or stop, so many times.
pub(crate) async fn settle(cluster: &Cluster, rounds: usize) {
    for _ in 0..rounds {
        cluster.advance(5).await;
        cluster.run_pods("node");
    }
    cluster.advance(5).await;
}

pub(crate) fn set_image(template: &mut PodTemplateSpec, image: &str) {
    template.spec_mut().containers_mut().iter_mut().for_each(|container| container.set_image(image));
}

pub(crate) fn set_memory(template: &mut PodTemplateSpec, limit: &str) {
    for container in template.spec_mut().containers_mut().iter_mut() {
        container.resources_mut().set_limits([("memory", Quantity::parse(limit).unwrap())]);
    }
}

pub(crate) fn image(spec: &PodSpec) -> String {
    spec.containers().first().unwrap().image().to_owned()
}

/// The images of the pods that are not terminating, in the order of the pods' names.
pub(crate) fn images(cluster: &Cluster) -> Vec<String> {
    cluster.list::<Pod>().iter().filter(|pod| !pod.is_terminating()).map(|pod| image(pod.spec())).collect()
}

pub(crate) fn set_ready(cluster: &Cluster, pod: &str, is_ready: bool) {
    let ready = PodCondition::default().with_type("Ready").with_status(if is_ready { "True" } else { "False" });
    let ready = ready.with_last_transition_time(cluster.now());
    cluster.edit_status::<Pod>(pod, |pod| pod.status_mut().set_condition(ready));
}

pub(crate) fn set_phase(cluster: &Cluster, pod: &str, phase: &str) {
    cluster.edit_status::<Pod>(pod, |pod| pod.status_mut().set_phase(phase));
}

/// Rejects the requests that contain `words` with the message `over quota`.
pub(crate) fn forbid(cluster: &Cluster, words: &str) {
    cluster.respond(words, Some(Status::failure(Reason::Forbidden, "over quota", None).to_object()));
}

#[track_caller]
pub(crate) fn assert_event(cluster: &Cluster, event: &str) {
    let events = cluster.events();
    assert!(events.iter().any(|each| each == event), "{event:?} is not in {events:#?}");
}

/// What the pods went through.
#[derive(Debug, PartialEq)]
pub(crate) struct Extremes {
    pub(crate) created: usize,
    /// The most pods at once that were not terminating.
    pub(crate) most: usize,
    /// The fewest ready pods at once, after the first deletion.
    pub(crate) fewest_ready: usize,
}

pub(crate) fn extremes(cluster: &Cluster) -> Extremes {
    let (mut pods, mut most, mut fewest_ready, mut has_deleted) = (BTreeMap::new(), 0, usize::MAX, false);
    for (pod, is_gone) in cluster.history::<Pod>() {
        let is_leaving = is_gone || pod.is_terminating();
        has_deleted |= is_leaving;
        pods.insert(pod.uid().to_owned(), (!is_leaving).then(|| pod.is_ready()));
        most = most.max(pods.values().flatten().count());
        if has_deleted {
            fewest_ready = fewest_ready.min(pods.values().filter(|state| **state == Some(true)).count());
        }
    }
    Extremes { created: pods.len(), most, fewest_ready }
}
