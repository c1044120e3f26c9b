//! What a stream is the log of. It is stored with the stream, so it outlives the pod and never comes from a namesake.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use fairlead_api::selector::Labels;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Pod;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The name of the component log that holds Events.
pub(crate) const EVENTS: &str = "events";
const LABELS_MAX: usize = 64;
/// The Job controller's annotation on the pods of a Job that a CronJob owns.
const CRON_JOB: &str = "fairlead.io/cronjob";
/// How long after its scheduled time a Job is taken to create pods, in seconds.
const JOB_AGE_MAX: i64 = 366 * 24 * 3600;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Source {
    Pods,
    Events,
    Components,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    /// `None` if the stored metadata is damaged.
    pub(crate) source: Option<Source>,
    /// The file that is collected.
    pub(crate) path: PathBuf,
    pub(crate) namespace: String,
    pub(crate) pod: String,
    pub(crate) uid: String,
    /// When the pod was created, in seconds since 1970.
    pub(crate) created: i64,
    /// A resource version of the pod; 0 if it is not known.
    pub(crate) revision: u64,
    /// The container's or the component's name.
    pub(crate) name: String,
    pub(crate) attempt: u32,
    pub(crate) container_id: String,
    pub(crate) image: String,
    pub(crate) labels: BTreeMap<String, String>,
    /// Each as `Kind/name`.
    pub(crate) owners: Vec<String>,
}

/// A node may not read ReplicaSets and Jobs, so their owners come from an annotation, or from the names that controllers generate.
fn owners(pod: &Pod) -> Vec<String> {
    let Some(owner) = pod.meta().controller() else { return Vec::new() };
    let (parent, suffix) = owner.name().rsplit_once('-').unwrap_or_default();
    let created = pod.meta().creation_timestamp().map_or(0, |time| time.seconds);
    let is_scheduled =
        suffix.len() == 8 && suffix.parse().is_ok_and(|minutes: u32| created - i64::from(minutes) * 60 <= JOB_AGE_MAX);
    let above = match owner.kind() {
        "ReplicaSet" if pod.meta().labels().get("pod-template-hash") == Some(suffix) => {
            Some(format!("Deployment/{parent}"))
        }
        "Job" => pod
            .meta()
            .annotations()
            .get(CRON_JOB)
            .or(is_scheduled.then_some(parent))
            .map(|name| format!("CronJob/{name}")),
        _ => None,
    };
    [format!("{}/{}", owner.kind(), owner.name())].into_iter().chain(above).collect()
}

impl std::fmt::Display for Metadata {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.source {
            Some(Source::Pods) => write!(f, "{}/{}/{}", self.namespace, self.pod, self.name),
            _ => f.write_str(&self.name),
        }
    }
}

impl Metadata {
    pub(crate) fn of_container(pod: &Pod, name: &str, attempt: u32, id: &str, path: &Path) -> Metadata {
        let ephemeral = pod.spec().ephemeral_containers().iter().map(|each| each.as_container());
        let container = pod.spec().all_containers().chain(ephemeral).find(|each| each.name() == name);
        let labels = pod.meta().labels().iter().take(LABELS_MAX);
        Metadata {
            source: Some(Source::Pods),
            path: path.to_owned(),
            namespace: pod.namespace().to_owned(),
            pod: pod.name().to_owned(),
            uid: pod.uid().to_owned(),
            created: pod.meta().creation_timestamp().map_or(0, |time| time.seconds),
            revision: pod.resource_version().parse().unwrap_or(0),
            name: name.to_owned(),
            attempt,
            container_id: id.to_owned(),
            image: container.map(|container| container.image().to_owned()).unwrap_or_default(),
            labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            owners: owners(pod),
        }
    }

    pub(crate) fn of_component(node: &str, path: &Path) -> Metadata {
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let source = Some(if name == EVENTS { Source::Events } else { Source::Components });
        Metadata {
            source,
            path: path.to_owned(),
            uid: format!("{node}:{}", path.display()),
            name,
            ..Metadata::default()
        }
    }

    /// Unique in the cluster, and the same whenever it is computed.
    pub(crate) fn stream_id(&self) -> String {
        let key = format!("{} {} {} {}", self.uid, self.name, self.attempt, self.container_id);
        URL_SAFE_NO_PAD.encode(&Sha256::digest(key)[..12])
    }

    pub(crate) fn has_labels(&self, selector: &Labels) -> bool {
        selector.matches(|key| self.labels.get(key).map(String::as_str))
    }
}
