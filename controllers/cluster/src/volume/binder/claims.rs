//! The binder's work on a claim: finding it a volume, and checking that it still has it.

use fairlead_client::cache::Key;
use fairlead_client::controller::{Error, Next, Writer};
use fairlead_client::typed::Cached;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{PersistentVolume, PersistentVolumeClaim};
use fairlead_typed::storage_v1::StorageClass;

use super::{AVAILABLE_BY_CLASS, Binder, VOLUMES_BY_CLAIM, plan, save, set_phase};
use crate::support::RecorderExt as _;
use crate::volume::pods_using;

/// The scheduler sets this on a claim that is to be provisioned for its first consumer.
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const PROVISIONER_ANNOTATIONS: [&str; 2] =
    ["volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner"];

/// Whether a bound claim can keep this volume.
fn is_intact(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> bool {
    volume.spec().claim_ref().is_none() || plan::points_to(volume, claim)
}

impl Binder {
    pub(super) async fn reconcile_claim(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(claim) = self.claims.get(key) else { return Ok(Next::Done) };
        if plan::is_bind_completed(&claim) {
            self.check_binding(&claim, writer).await?;
            return Ok(Next::Done);
        }
        let volume = match claim.spec().volume_name() {
            "" => self.find_volume(&claim, writer).await?,
            name => self.volumes.named("", name).filter(|volume| self.accepts(volume, &claim)),
        };
        let Some(volume) = volume else { return Ok(Next::After(self.settings.sync_period)) };
        self.bind(&volume, &claim, writer).await?;
        Ok(Next::Done)
    }

    async fn bind(&self, old: &PersistentVolume, claim: &PersistentVolumeClaim, writer: &Writer) -> Result<(), Error> {
        // A volume that goes to a deleted claim is released at once, and its reclaim policy may destroy its data.
        if old.spec().claim_ref().is_none_or(|target| target.uid() != claim.uid()) {
            let live = writer.read::<PersistentVolumeClaim>(claim.namespace(), claim.name()).await?;
            if live.is_none_or(|live| live.uid() != claim.uid()) {
                return Ok(());
            }
        }
        let volume = save(writer, old, plan::bound_volume(old, claim)).await?;
        if old.spec().claim_ref().is_none() {
            self.taken.lock().insert(old.name().to_owned(), old.resource_version().to_owned());
        }
        let volume = set_phase(writer, volume, "Bound", "").await?;
        let claim = save(writer, claim, plan::bound_claim(claim, &volume)).await?;
        let bound = plan::bound_claim_status(&claim, &volume);
        if bound != claim {
            writer.update_status(&bound).await?;
        }
        Ok(())
    }

    /// Whether the volume that a claim names can be bound to it. If not, an event has the reason.
    fn accepts(&self, volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
        let name = volume.name();
        if plan::points_to(volume, claim) {
            return true;
        }
        if volume.spec().claim_ref().is_some() {
            self.recorder.warning(
                claim,
                "FailedBinding",
                format!("volume {name:?} already bound to a different claim."),
            );
            return false;
        }
        let Some(reason) = plan::mismatch(volume, claim) else { return true };
        self.recorder.warning(claim, "VolumeMismatch", format!("Cannot bind to requested volume {name:?}: {reason}"));
        false
    }

    /// The best volume for a claim that names none. If there is none, takes the next step toward getting one.
    async fn find_volume(
        &self,
        claim: &PersistentVolumeClaim,
        writer: &Writer,
    ) -> Result<Option<Cached<PersistentVolume>>, Error> {
        let class_name = plan::requested_class(claim).unwrap_or("");
        let class = self.classes.named("", class_name);
        let is_delayed =
            class.as_ref().is_some_and(|class| class.volume_binding_mode() == Some("WaitForFirstConsumer"));
        let mut found =
            plan::best_reserved(self.volumes.indexed(&VOLUMES_BY_CLAIM, &Key::of(claim).to_string()), claim);
        // With delayed binding the scheduler chooses, by reserving a volume.
        if found.is_none() && !is_delayed {
            let mut available = self.volumes.indexed(&AVAILABLE_BY_CLASS, class_name);
            let taken = self.taken.lock();
            available
                .retain(|volume| taken.get(volume.name()).is_none_or(|version| version != volume.resource_version()));
            found = plan::best_available(available, claim);
        }
        if found.is_some() {
            return Ok(found);
        }
        if plan::requested_class(claim).is_none()
            && let Some(default) = plan::default_class(&self.classes.list())
        {
            let mut defaulted = claim.clone();
            defaulted.spec_mut().set_storage_class_name(default);
            writer.update(&defaulted).await?;
        } else if is_delayed && claim.annotation(SELECTED_NODE).is_none() {
            self.report_waiting(claim);
        } else if class_name.is_empty() {
            let message = "no persistent volumes available for this claim and no storage class is set";
            self.recorder.normal(claim, "FailedBinding", message);
        } else if self.settings.is_provisioning_enabled {
            match class {
                Some(class) => self.request_provisioning(claim, &class, writer).await?,
                None => {
                    let message = format!("storageclass.storage.k8s.io {class_name:?} not found");
                    self.recorder.warning(claim, "ProvisioningFailed", message);
                }
            }
        }
        Ok(None)
    }

    fn report_waiting(&self, claim: &PersistentVolumeClaim) {
        let pods = pods_using(&self.pods, &Key::of(claim));
        let unscheduled = pods.iter().filter(|pod| !pod.is_finished() && pod.spec().node_name().is_empty());
        let (reason, message) = match unscheduled.map(|pod| pod.name()).collect::<Vec<_>>().as_slice() {
            [] => ("WaitForFirstConsumer", "waiting for first consumer to be created before binding".to_owned()),
            [name] => ("WaitForPodScheduled", format!("waiting for pod {name} to be scheduled")),
            names => ("WaitForPodScheduled", format!("waiting for pods {} to be scheduled", names.join(","))),
        };
        self.recorder.normal(claim, reason, message);
    }

    async fn request_provisioning(
        &self,
        claim: &PersistentVolumeClaim,
        class: &StorageClass,
        writer: &Writer,
    ) -> Result<(), Error> {
        let Some(provisioner) = plan::external_provisioner(class.provisioner()) else {
            let message = format!("no volume plugin matched name: {}", class.provisioner());
            self.recorder.warning(claim, "ProvisioningFailed", message);
            return Ok(());
        };
        let mut annotated = claim.clone();
        let migrated = (provisioner != class.provisioner()).then_some(plan::MIGRATED_TO);
        for key in PROVISIONER_ANNOTATIONS.into_iter().chain(migrated) {
            annotated.metadata_mut().annotations_mut().insert(key, provisioner);
        }
        save(writer, claim, annotated).await?;
        let message = format!(
            "Waiting for a volume to be created either by the external provisioner '{provisioner}' or manually by the \
             system administrator. If volume creation is delayed, please verify that the provisioner is running and \
             correctly registered."
        );
        self.recorder.normal(claim, "ExternalProvisioning", message);
        Ok(())
    }

    async fn check_binding(&self, claim: &PersistentVolumeClaim, writer: &Writer) -> Result<(), Error> {
        let name = claim.spec().volume_name();
        if let Some(volume) = self.volumes.named("", name).filter(|volume| is_intact(claim, volume)) {
            return self.bind(&volume, claim, writer).await;
        }
        if claim.status().phase() == "Lost" {
            return Ok(());
        }
        let (reason, message) = if name.is_empty() {
            ("ClaimLost", "Bound claim has lost reference to PersistentVolume. Data on the volume is lost!")
        } else {
            match writer.read::<PersistentVolume>("", name).await? {
                None => ("ClaimLost", "Bound claim has lost its PersistentVolume. Data on the volume is lost!"),
                // Its event is on the way.
                Some(volume) if is_intact(claim, &volume) => return Ok(()),
                Some(_) => ("ClaimMisbound", "Two claims are bound to the same volume, this one is bound incorrectly"),
            }
        };
        let mut lost = claim.clone();
        let status = lost.status_mut();
        status.set_phase("Lost");
        status.clear_access_modes();
        status.clear_capacity();
        status.clear_current_volume_attributes_class_name();
        writer.update_status(&lost).await?;
        self.recorder.warning(claim, reason, message);
        Ok(())
    }
}
