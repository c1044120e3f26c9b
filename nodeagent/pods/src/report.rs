//! Writes a pod's status to the API, and deletes the pod once nothing of it is left on the node.
//!
//! Writes carry the UID, and patch only the fields and conditions that the node owns.

use std::sync::Arc;
use std::time::Duration;

use fairlead_api::object::{Map, Value};
use fairlead_cause::Triggers;
use fairlead_client::rest::{self, DeleteOptions, Patch};
use fairlead_client::typed::{Api, Cached};
use fairlead_errors::chain;
use fairlead_typed::core_v1::{Pod, PodStatus};
use fairlead_typed::meta_v1::ObjectMeta;
use fairlead_typed::{Kind as _, Struct as _};

use crate::shared::{Shared, Slot, Stage, back_off};
use crate::status::TRANSIENT;

/// How long a status waits for work in flight, so that a quick start is one write.
const BATCH_DELAY: Duration = Duration::from_millis(500);

/// `qosClass` is not among them: the apiserver sets it when the pod is created, and rejects a status that changes it.
const OWNED: [&str; 14] = [
    "allocatedResources",
    "containerStatuses",
    "ephemeralContainerStatuses",
    "hostIP",
    "hostIPs",
    "initContainerStatuses",
    "message",
    "observedGeneration",
    "phase",
    "podIP",
    "podIPs",
    "reason",
    "resources",
    "startTime",
];

/// What `found` has of the fields and conditions that `ours` would write.
fn owned_part<'a>(found: &'a PodStatus, ours: &PodStatus) -> (Vec<Option<&'a Value>>, Vec<Option<&'a Map>>) {
    let types = ours.conditions().iter().map(|condition| condition.type_()).chain(TRANSIENT);
    let conditions = types.map(|type_| found.condition(type_).map(|condition| condition.as_map()));
    (OWNED.iter().map(|field| found.as_map().get(field)).collect(), conditions.collect())
}

fn directive(pairs: &[(&'static str, &str)]) -> Value {
    Value::Map(pairs.iter().map(|(key, value)| (*key, Value::String((*value).into()))).collect())
}

/// Sets every owned field, so that it is right whatever became of earlier patches.
fn patch(uid: &str, ours: &PodStatus, found: &PodStatus) -> Patch {
    let mut status: Map =
        OWNED.iter().map(|field| (*field, ours.as_map().get(field).cloned().unwrap_or(Value::Null))).collect();
    for field in ["hostIPs", "podIPs"] {
        // These lists merge by address, which would keep an old one.
        if let (Some(old), Some(Value::List(new))) = (found.as_map().list(field).first(), status.get_mut(field))
            && !new.contains(old)
        {
            new.push(directive(&[("$patch", "replace")]));
        }
    }
    let mut conditions = Vec::new();
    for condition in ours.conditions() {
        let mut fields = condition.as_map().clone();
        for field in ["reason", "message"] {
            if fields.get(field).is_none() {
                fields.insert(field, Value::Null);
            }
        }
        conditions.push(Value::Map(fields));
    }
    for type_ in TRANSIENT {
        if found.condition(type_).is_some() && ours.condition(type_).is_none() {
            conditions.push(directive(&[("$patch", "delete"), ("type", type_)]));
        }
    }
    if !conditions.is_empty() {
        status.insert("conditions", Value::List(conditions));
    }
    Patch::Strategic([("metadata", directive(&[("uid", uid)])), ("status", Value::Map(status))].into_iter().collect())
}

fn revision(pod: &Pod) -> u64 {
    pod.resource_version().parse().unwrap_or(0)
}

#[derive(Default)]
struct Reporter {
    /// The last status that was written, and the response.
    written: Option<(Arc<PodStatus>, Pod)>,
    /// A write may or may not have taken effect.
    is_unsure: bool,
    is_deleted: bool,
}

impl Reporter {
    async fn write(&mut self, api: &Api<Pod>, cached: &Pod, status: Arc<PodStatus>) -> Result<(), rest::Error> {
        let written = self.written.as_ref().filter(|(_, response)| response.uid() == cached.uid());
        let found =
            written.map(|(_, response)| response).filter(|it| revision(it) > revision(cached)).unwrap_or(cached);
        // The server may store a status in another form than it was sent in.
        let expected = written.filter(|(sent, _)| *sent == status).map_or(&*status, |(_, response)| response.status());
        if !self.is_unsure && owned_part(found.status(), &status) == owned_part(expected, &status) {
            return Ok(());
        }
        let patch = patch(cached.uid(), &status, found.status());
        self.is_unsure = true;
        let mut response = api.subresource("status").patch(cached.name(), &patch).await?;
        response.clear_spec();
        let (uid, version) = (response.uid().to_owned(), response.resource_version().to_owned());
        *response.meta_mut() = ObjectMeta::default().with_uid(uid).with_resource_version(version);
        response.fields.compact();
        (self.written, self.is_unsure) = (Some((status, response)), false);
        Ok(())
    }

    async fn sync(&mut self, shared: &Shared, slot: &Slot, target: &Cached<Pod>) -> Result<(), rest::Error> {
        let api = Api::<Pod>::new(&shared.client).within(target.namespace());
        let (status, stage, is_busy) = {
            let view = slot.view.borrow();
            (view.status.clone(), view.stage, view.is_busy)
        };
        if let Some(status) = status {
            let is_ready = status.condition("Ready").is_some_and(|ready| ready.status() == "True");
            let generation = status.observed_generation();
            self.write(&api, target, status).await?;
            // Once a pod that is meant to keep running is ready, what happens to it has other causes.
            let pod = slot.pod();
            let is_done = is_ready && !is_busy && generation == pod.generation() && !pod.is_terminating();
            if is_done && pod.spec().restart_policy() == "Always" {
                slot.cause.restart(Triggers::default());
            }
        }
        if stage == Stage::Cleaned && !slot.is_static && target.is_terminating() && !self.is_deleted {
            let options =
                DeleteOptions { uid: target.uid().into(), grace_seconds: Some(0), ..DeleteOptions::default() };
            let _in_flight = slot.deletion.lock().await;
            api.untyped().delete_unread(target.name(), &options).await?;
            self.is_deleted = true;
        }
        Ok(())
    }
}

/// Runs for ever.
pub(crate) async fn run(shared: &Shared, slot: &Slot) {
    let (mut desired, mut view) = (slot.desired.subscribe(), slot.view.subscribe());
    let (mut reporter, mut failures) = (Reporter::default(), 0);
    loop {
        let _ = tokio::time::timeout(BATCH_DELAY, async { view.wait_for(|view| !view.is_busy).await.is_ok() }).await;
        let permit = match shared.status_writes.get() {
            Some(permits) => permits.acquire().await.ok(),
            None => None,
        };
        view.mark_unchanged();
        let target = {
            let desired = desired.borrow_and_update();
            (if slot.is_static { desired.mirror.clone() } else { Some(desired.pod.clone()) })
                .filter(|_| !desired.is_removed)
        };
        if let Some(target) = target
            && let Err(error) = slot.cause.scope(Box::pin(reporter.sync(shared, slot, &target))).await
        {
            if !error.is_not_found() {
                tracing::warn!(
                    namespace = target.namespace(),
                    pod = target.name(),
                    error = chain(&error),
                    "cannot report a pod's status"
                );
            }
            drop(permit);
            tokio::time::sleep(back_off(Duration::from_millis(50), failures, Duration::from_secs(10))).await;
            failures += 1;
            continue;
        }
        drop(permit);
        failures = 0;
        tokio::select! {
            _ = desired.changed() => {}
            _ = view.changed() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PodManager;
    use crate::manager::SHARED_STATUS_WRITES_MAX;
    use crate::testing::TestNode;

    #[tokio::test(start_paused = true)]
    async fn a_pod_that_waits_for_the_writes_of_another_node_reports_only_its_latest_status() {
        let (busy, node) = (TestNode::fake(), TestNode::fake());
        PodManager::limit_status_writes(&[busy.manager.clone(), node.manager.clone()]);
        busy.cluster.delay("PATCH pods", Duration::from_secs(20));
        for index in 0..SHARED_STATUS_WRITES_MAX {
            busy.run(&format!("p{index}"), "containers: [{name: c, image: i}]").await;
        }
        let spec = "restartPolicy: Never, containers: [{name: c, image: i}]";
        node.run_annotated("p", "fake.fairlead.io/exit-after: never", spec).await;
        node.cluster.advance(2).await;
        node.exit("p", "c", 0).await;
        assert_eq!(node.cluster.writes(), [""; 0]);
        node.cluster.advance(30).await;
        assert_eq!((node.outcome("p").as_str(), node.cluster.writes().len()), ("Succeeded", 1));
    }

    #[tokio::test(start_paused = true)]
    async fn the_event_of_a_deletion_does_not_cancel_its_request() {
        let node = TestNode::fake();
        node.run("p", "containers: [{name: c, image: i}]").await;
        node.cluster.delay("DELETE pods", Duration::from_secs(5));
        node.cluster.delete::<Pod>("p");
        node.cluster.advance(2).await;
        node.cluster.force_delete::<Pod>("p");
        node.cluster.advance(1).await;
        assert_eq!(node.cluster.requests("DELETE pods").len(), 0);
        node.cluster.advance(5).await;
        assert_eq!((node.cluster.requests("DELETE pods").len(), node.manager.pods().len()), (1, 0));
    }
}
