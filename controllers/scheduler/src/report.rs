//! The writes after a failed attempt: the pod's condition and nomination, then the deletion of victims.
//!
//! The status patch carries the resource version, so it never lands on a pod that was bound meanwhile. Victims are deleted only
//! after it has shown that the preemptor is still pending.

use std::sync::Arc;

use fairlead_api::object::Value;
use fairlead_client::rest::{self, Client, DeleteOptions, Patch};
use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_typed::core_v1::{Pod, PodCondition};
use fairlead_typed::{Instant, Kind as _};
use futures::{StreamExt as _, stream};

use crate::bind::until_answered;
use crate::cache::{PREEMPTED_REASON, PodInfo};
use crate::events::Announcer;

const CONFLICTS_MAX: usize = 5;
const CONCURRENT_EVICTIONS: usize = 16;

/// What the scheduler says in the status of a pending pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) reason: String,
    pub(crate) message: String,
    pub(crate) nominated: String,
    pub(crate) generation: i64,
}

impl Status {
    pub(crate) fn of(pod: &Pod) -> Option<Status> {
        let condition = pod.status().condition("PodScheduled")?;
        Some(Status {
            reason: condition.reason().to_owned(),
            message: condition.message().to_owned(),
            nominated: pod.status().nominated_node_name().to_owned(),
            generation: condition.observed_generation(),
        })
    }
}

pub(crate) struct Report {
    pub(crate) client: Client,
    pub(crate) announcer: Announcer,
    pub(crate) pod: Arc<Pod>,
    pub(crate) status: Status,
    pub(crate) victims: Vec<Arc<PodInfo>>,
    pub(crate) now: Instant,
}

impl Report {
    /// Returns whether everything was written, and the victims that were not deleted.
    pub(crate) async fn write(self) -> (bool, Vec<Arc<PodInfo>>) {
        match self.write_status().await {
            Ok(true) => {}
            Ok(false) => return (true, self.victims),
            Err(error) => {
                tracing::warn!(
                    pod = self.pod.name(),
                    error = chain(&error),
                    "cannot update the status of a pending pod"
                );
                return (false, self.victims);
            }
        }
        let evictions: Vec<_> = self.victims.iter().map(|victim| self.evict(victim)).collect();
        let failed: Vec<_> = stream::iter(evictions).buffer_unordered(CONCURRENT_EVICTIONS).collect().await;
        let spared: Vec<_> = failed.into_iter().flatten().collect();
        (spared.is_empty(), spared)
    }

    /// `Ok(false)` if the pod is no longer pending.
    async fn write_status(&self) -> Result<bool, rest::Error> {
        let pods = Api::<Pod>::new(&self.client).within(self.pod.namespace());
        let (statuses, mut pod, mut conflicts) = (pods.subresource("status"), Arc::clone(&self.pod), 0);
        loop {
            let patch = self.patch(&pod);
            match until_answered(&self.client, || statuses.patch(pod.name(), &patch)).await.0 {
                Ok(_) => return Ok(true),
                Err(error) if error.is_not_found() => return Ok(false),
                Err(error) if error.is_conflict() && conflicts < CONFLICTS_MAX => conflicts += 1,
                Err(error) => return Err(error),
            }
            let is_pending = |live: &Pod| {
                live.uid() == self.pod.uid() && live.spec().node_name().is_empty() && !live.is_terminating()
            };
            let Some(live) = pods.get(self.pod.name()).await?.filter(is_pending) else { return Ok(false) };
            pod = Arc::new(live);
        }
    }

    fn patch(&self, pod: &Pod) -> Patch {
        let Status { reason, message, nominated, generation } = &self.status;
        let previous = pod.status().condition("PodScheduled").filter(|condition| condition.status() == "False");
        let condition = PodCondition::default()
            .with_type("PodScheduled")
            .with_status("False")
            .with_reason(reason)
            .with_message(message)
            .with_observed_generation(*generation)
            .with_last_transition_time(previous.and_then(PodCondition::last_transition_time).unwrap_or(self.now));
        let mut patch = condition_patch(pod.uid(), condition);
        patch.set_resource_version(pod.resource_version());
        // Only null removes a field in a patch, and typed setters cannot write that.
        let nominated = if nominated.is_empty() { Value::Null } else { nominated.as_str().into() };
        patch.fields.map_entry("status").insert("nominatedNodeName", nominated);
        Patch::Strategic(patch.into_object().fields)
    }

    /// Returns the victim if it could not be deleted.
    async fn evict(&self, victim: &Arc<PodInfo>) -> Option<Arc<PodInfo>> {
        let scheduler = self.pod.spec().scheduler_name();
        let condition = PodCondition::default()
            .with_type("DisruptionTarget")
            .with_status("True")
            .with_reason(PREEMPTED_REASON)
            .with_message(format!("{scheduler}: preempting to accommodate a higher priority pod"))
            .with_last_transition_time(self.now);
        let patch = Patch::Strategic(condition_patch(&victim.uid, condition).into_object().fields);
        let pods = Api::<Pod>::new(&self.client).within(victim.namespace());
        let (statuses, options) =
            (pods.subresource("status"), DeleteOptions { uid: victim.uid.to_string(), ..DeleteOptions::default() });
        let deleted = match until_answered(&self.client, || statuses.patch(victim.name(), &patch)).await.0 {
            Ok(_) => until_answered(&self.client, || pods.delete(victim.name(), &options)).await.0,
            Err(error) => Err(error),
        };
        match deleted {
            Ok(()) => self.announcer.preempted(victim, &self.pod, &self.status.nominated),
            Err(error) if error.is_not_found() => {}
            Err(error) => {
                tracing::warn!(pod = %victim.key, error = chain(&error), "cannot preempt a pod");
                return Some(Arc::clone(victim));
            }
        }
        None
    }
}

fn condition_patch(uid: &str, condition: PodCondition) -> Pod {
    let mut patch = Pod::default();
    patch.set_uid(uid);
    patch.status_mut().set_condition(condition);
    patch
}
