//! What the scheduler keeps of a pod. Only pods that wait for a node are kept whole.

use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_typed::core_v1::{Pod, Volume};
use fairlead_typed::meta_v1::ObjectMeta;
use fairlead_typed::{Entries, Instant, Kind as _};

use super::intern::Pool;
use super::resources::Amounts;
use super::shape::{Shape, effective_spec};

/// The reason of the `DisruptionTarget` condition of a preempted pod.
pub(crate) const PREEMPTED_REASON: &str = "PreemptionByScheduler";

/// The facts about a pod that affect where other pods can run.
#[derive(Debug)]
pub struct PodInfo {
    pub(crate) key: Key,
    pub(crate) uid: Box<str>,
    /// Only the labels.
    labels: Arc<ObjectMeta>,
    pub(crate) shape: Arc<Shape>,
    pub(crate) priority: i64,
    pub(crate) started: Option<Instant>,
    pub(crate) is_terminating: bool,
    /// Whether it is terminating because it was preempted.
    pub(crate) is_preempted: bool,
    pub(crate) claims: Box<[ClaimName]>,
    /// Inline volumes of the types that two pods on a node cannot share freely.
    pub(crate) disks: Box<[Volume]>,
}

/// A PersistentVolumeClaim that a pod uses.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ClaimName {
    pub(crate) name: String,
    pub(crate) is_ephemeral: bool,
}

impl PodInfo {
    /// The pod's namespace.
    pub fn namespace(&self) -> &str {
        &self.shape.namespace
    }

    /// The pod's name.
    pub fn name(&self) -> &str {
        self.key.name()
    }

    /// The pod's labels.
    pub fn labels(&self) -> Entries<'_, String> {
        self.labels.labels()
    }

    /// The pod's priority.
    pub fn priority(&self) -> i64 {
        self.priority
    }

    /// The most that the pod requests at any time.
    pub fn requests(&self) -> &Amounts {
        &self.shape.requests
    }

    /// Whether replacing one with the other changes no filter's and no score's result.
    pub(crate) fn is_equivalent(&self, other: &PodInfo) -> bool {
        self.uid == other.uid
            && Arc::ptr_eq(&self.shape, &other.shape)
            && Arc::ptr_eq(&self.labels, &other.labels)
            && self.is_terminating == other.is_terminating
    }
}

/// A pod that waits for a node; cheap to clone.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PendingPod {
    /// The whole pod, without `managedFields`.
    pub object: Arc<Pod>,
    /// Its parsed form.
    pub info: Arc<PodInfo>,
}

/// Converts pods, sharing label sets and constraints between them.
#[derive(Debug, Default)]
pub(crate) struct Interner {
    labels: Pool<ObjectMeta>,
    shapes: Pool<Shape>,
}

impl Interner {
    pub(crate) fn info(&mut self, pod: &Pod) -> Arc<PodInfo> {
        let (namespace, labels, spec) = (pod.namespace(), pod.metadata().labels(), effective_spec(pod));
        let disruption = pod.status().condition("DisruptionTarget").filter(|each| each.status() == "True");
        let volumes = pod.spec().volumes().iter();
        Arc::new(PodInfo {
            key: Key::of(pod),
            uid: pod.uid().into(),
            labels: self.labels.get(|print| print.entries(labels), || ObjectMeta::default().with_labels(labels.iter())),
            shape: self.shapes.get(|print| Shape::describe(namespace, &spec, print), || Shape::new(namespace, &spec)),
            priority: pod.spec().priority().unwrap_or(0),
            started: pod.status().start_time(),
            is_terminating: pod.is_terminating(),
            is_preempted: pod.is_terminating() && disruption.is_some_and(|each| each.reason() == PREEMPTED_REASON),
            claims: volumes.clone().filter_map(|volume| claim_name(pod, volume)).collect(),
            disks: volumes.filter(|volume| is_disk(volume)).cloned().collect(),
        })
    }

    pub(crate) fn pending(&mut self, mut pod: Pod) -> PendingPod {
        pod.metadata_mut().clear_managed_fields();
        PendingPod { info: self.info(&pod), object: Arc::new(pod) }
    }
}

fn claim_name(pod: &Pod, volume: &Volume) -> Option<ClaimName> {
    match volume.persistent_volume_claim() {
        Some(source) => Some(ClaimName { name: source.claim_name().to_owned(), is_ephemeral: false }),
        None => volume
            .ephemeral()
            .map(|_| ClaimName { name: format!("{}-{}", pod.name(), volume.name()), is_ephemeral: true }),
    }
}

fn is_disk(volume: &Volume) -> bool {
    volume.gce_persistent_disk().is_some()
        || volume.aws_elastic_block_store().is_some()
        || volume.iscsi().is_some()
        || volume.rbd().is_some()
}
