//! The `Recycle` policy: a pod empties a hostPath or NFS volume, which then becomes available again.
//!
//! The pod's name follows from the volume's. An annotation ties it to one released claim, so that the success of an earlier pod
//! never hands a later claim's data to the next user. Any user of the namespace can create such a pod or change its image, so
//! only the UID and generation that the controller has noted on the volume are trusted. Other pods are replaced.

use fairlead_api::body::{self, Form};
use fairlead_api::json::Unknown;
use fairlead_client::cache::Key;
use fairlead_client::controller::{Error, Next, Writer};
use fairlead_client::typed::Cached;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Container, PersistentVolume, Pod, Volume, VolumeMount};

use super::volumes::unbind;
use super::{Binder, plan};
use crate::settings::{RecyclerSettings, VolumeSettings};
use crate::support::RecorderExt as _;
use crate::volume::pods_using;

const PREFIX: &str = "recycler-for-";
const CLAIM_ANNOTATION: &str = "fairlead.io/recycled-claim-uid";
pub(super) const POD_ANNOTATION: &str = "fairlead.io/recycler-pod";
const FAILED: &str = "VolumeFailedRecycle";
const IMAGE: &str = "registry.k8s.io/build-image/debian-base:bookworm-v1.0.6";
const SCRIPT: &str = r#"test -e /scrub && find /scrub -mindepth 1 -delete && test -z "$(ls -A /scrub)" || exit 1"#;

/// The name of the volume that a recycler pod is for.
pub(super) fn volume_of(pod: &Pod) -> Option<&str> {
    pod.name().strip_prefix(PREFIX).filter(|_| pod.annotation(CLAIM_ANNOTATION).is_some())
}

/// Changes when the pod is replaced, or its spec is edited.
fn identity(pod: &Pod) -> String {
    format!("{}/{}", pod.uid(), pod.generation())
}

/// Whether the pod is the one that was created for the claim that the volume was last bound to.
pub(super) fn is_current(pod: &Pod, volume: Option<&PersistentVolume>) -> bool {
    volume.is_some_and(|volume| {
        pod.annotation(CLAIM_ANNOTATION) == volume.spec().claim_ref().map(|target| target.uid())
            && volume.annotation(POD_ANNOTATION) == Some(&identity(pod))
    })
}

struct Template {
    pod: Pod,
    settings: RecyclerSettings,
}

impl Template {
    async fn load(settings: &RecyclerSettings) -> Result<Template, String> {
        let mut pod = default_pod();
        if let Some(path) = &settings.template {
            let failed = |cause: String| format!("cannot load the recycler pod template {}: {cause}", path.display());
            let text = tokio::fs::read(path).await.map_err(|error| failed(error.to_string()))?;
            let decoded = body::decode(&text, Form::Yaml, Some(&pod.kind), Unknown::Ignore);
            pod = Pod::from_object(decoded.map_err(|error| failed(error.to_string()))?.object);
            if pod.kind.kind != "Pod" || pod.spec().volumes().is_empty() {
                return Err(failed("it is not a Pod with a volume".to_owned()));
            }
        }
        if pod.namespace().is_empty() {
            pod.set_namespace("default");
        }
        Ok(Template { pod, settings: settings.clone() })
    }
}

fn default_pod() -> Pod {
    let container = Container::default()
        .with_name("pv-recycler")
        .with_image(IMAGE)
        .with_command(["/bin/sh"])
        .with_args(["-c", SCRIPT])
        .with_volume_mounts([VolumeMount::default().with_name("vol").with_mount_path("/scrub")]);
    let mut pod = Pod::default();
    pod.spec_mut().set_restart_policy("Never");
    pod.spec_mut().set_containers([container]);
    pod.spec_mut().set_volumes([Volume::default().with_name("vol")]);
    pod
}

pub(super) struct Recycler {
    host_path: Template,
    nfs: Template,
}

impl Recycler {
    pub(super) async fn load(settings: &VolumeSettings) -> Result<Recycler, String> {
        let host_path = Template::load(&settings.host_path_recycler).await?;
        Ok(Recycler { host_path, nfs: Template::load(&settings.nfs_recycler).await? })
    }

    /// `None` if volumes of this type cannot be recycled.
    fn pod(&self, volume: &PersistentVolume) -> Option<Pod> {
        let (Template { pod, settings }, source) = match volume.spec().host_path() {
            Some(source) => (&self.host_path, Volume::default().with_host_path(source.clone())),
            None => (&self.nfs, Volume::default().with_nfs(volume.spec().nfs()?.clone())),
        };
        let mut pod = pod.clone();
        pod.set_name(&format!("{PREFIX}{}", volume.name()));
        pod.metadata_mut().set_generate_name("");
        pod.metadata_mut().annotations_mut().insert(CLAIM_ANNOTATION, volume.spec().claim_ref()?.uid());
        let gibibytes = plan::size(volume).map_or(0, |size| size.value() >> 30);
        let seconds = gibibytes.saturating_mul(settings.seconds_per_gibibyte).max(settings.minimum_seconds);
        pod.spec_mut().set_active_deadline_seconds(seconds.clamp(1, i32::MAX.into()));
        let first = pod.spec_mut().volumes_mut().iter_mut().next()?;
        *first = source.with_name(first.name());
        Some(pod)
    }
}

impl Binder {
    pub(super) fn recycler_pod(&self, volume: &str) -> Option<Cached<Pod>> {
        let name = format!("{PREFIX}{volume}");
        let mut templates = [&self.recycler.host_path, &self.recycler.nfs].into_iter();
        templates.find_map(|each| self.pods.named(each.pod.namespace(), &name).filter(|pod| volume_of(pod).is_some()))
    }

    pub(super) async fn recycle(&self, volume: PersistentVolume, claim: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(wanted) = self.recycler.pod(&volume) else {
            self.fail(volume, FAILED, "No recycler plugin found for the volume!", writer).await?;
            return Ok(Next::Done);
        };
        match self.recycler_pod(volume.name()) {
            None => self.start_recycling(&volume, claim, &wanted, writer).await?,
            Some(pod) if !is_current(&pod, Some(&volume)) || pod.is_terminating() => {}
            Some(pod) if pod.status().phase() == "Succeeded" => {
                // That makes the pod stale, and the next reconcile deletes it.
                unbind(writer, &volume).await?;
                self.recorder.normal(&volume, "VolumeRecycled", "Volume recycled");
            }
            Some(pod) if pod.status().phase() == "Failed" => {
                let cause = Some(pod.status().message()).filter(|message| !message.is_empty());
                let cause = cause.unwrap_or("pod failed, pod.Status.Message unknown");
                self.fail(volume, FAILED, &format!("Recycle failed: failed to recycle volume: {cause}"), writer)
                    .await?;
                writer.delete(&*pod).await?;
            }
            Some(_) => {}
        }
        Ok(Next::After(self.settings.sync_period))
    }

    async fn start_recycling(
        &self,
        volume: &PersistentVolume,
        claim: &Key,
        pod: &Pod,
        writer: &Writer,
    ) -> Result<(), Error> {
        // If the name has a new claim, pods use that one.
        let users = if self.claims.get(claim).is_none() { pods_using(&self.pods, claim) } else { Vec::new() };
        let users: Vec<_> = users.iter().filter(|pod| !pod.is_finished()).map(|pod| Key::of(pod).to_string()).collect();
        if !users.is_empty() {
            self.recorder.normal(volume, FAILED, format!("Volume is used by pods: {}", users.join(",")));
            return Ok(());
        }
        let live = writer.read::<PersistentVolume>("", volume.name()).await?;
        if live.is_some_and(|live| live.resource_version() == volume.resource_version()) {
            let created = writer.create(pod).await?;
            let mut noted = volume.clone();
            noted.metadata_mut().annotations_mut().insert(POD_ANNOTATION, identity(&created));
            writer.update(&noted).await?;
        }
        Ok(())
    }
}
