//! The binder's work on a volume: its phase, and its reclaim policy once the claim is gone.

use fairlead_client::cache::Key;
use fairlead_client::controller::{Error, Next, Writer};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{PersistentVolume, PersistentVolumeClaim};

use super::plan::is_released;
use super::{Binder, CLAIMS_BY_VOLUME, Work, plan, recycler, save, set_phase};
use crate::support::RecorderExt as _;

/// The reason in the status, and of the event, of a volume that lacks its claim and is not released.
const KEPT: &str = "VolumeKept";
/// The reason of a volume of [`LOCAL_PROVISIONER`] that was released under `Retain`. That provisioner then asks for a
/// confirmation before it deletes the data.
const RETAINED: &str = "Retained";
const LOCAL_PROVISIONER: &str = "fairlead.io/local";

/// Whether the binder has not yet given the volume a phase.
fn is_new(volume: &PersistentVolume) -> bool {
    volume.status().phase() == "Pending" && volume.status().reason().is_empty()
}

impl Binder {
    pub(super) async fn reconcile_volume(&self, name: &str, writer: &Writer) -> Result<Next, Error> {
        let cached = self.volumes.named("", name);
        let version = cached.as_ref().map(|volume| volume.resource_version());
        self.taken.lock().retain(|each, taken_at| each != name || version == Some(taken_at.as_str()));
        if let Some(stale) = self.recycler_pod(name).filter(|pod| !recycler::is_current(pod, cached.as_deref())) {
            if !stale.is_terminating() {
                writer.delete(&*stale).await?;
            }
            self.queue.add_after(Work::Volume(name.to_owned()), self.settings.sync_period);
        }
        let Some(cached) = cached else { return Ok(Next::Done) };
        let volume = save(writer, &*cached, with_migration_annotation(&cached)).await?;
        let uid = volume.spec().claim_ref().map_or("", |target| target.uid());
        let Some(key) = plan::claim_of(&volume).filter(|_| !uid.is_empty()) else {
            set_phase(writer, volume, "Available", "").await?;
            return Ok(Next::Done);
        };
        let claim = self.claims.get(&key).filter(|claim| claim.uid() == uid);
        let is_settled = is_released(&volume) && volume.spec().persistent_volume_reclaim_policy() == "Retain";
        if claim.is_none() && !is_settled {
            // A provisioner can create a volume before the cache has its claim, and releasing it may destroy data.
            let live = writer.read::<PersistentVolumeClaim>(key.namespace(), key.name()).await?;
            if live.is_some_and(|live| plan::points_to(&volume, &live)) {
                return Ok(Next::After(self.settings.sync_period));
            }
        }
        let Some(claim) = claim else {
            if self.was_let_go(&volume, uid) {
                return self.release(volume, &key, writer).await;
            }
            return self.keep(volume, &key, writer).await.map(|()| Next::Done);
        };
        if claim.spec().volume_name().is_empty() {
            self.report_mode_mismatch(&volume, &claim);
        } else if claim.spec().volume_name() == name {
            set_phase(writer, volume, "Bound", "").await?;
        } else if volume.annotation(plan::PROVISIONED_BY).is_some()
            && volume.spec().persistent_volume_reclaim_policy() == "Delete"
            && (is_new(&volume) && name.ends_with(claim.uid()) || is_released(&volume))
        {
            // It was provisioned for a claim that found another volume first. Provisioners name a volume after its claim's
            // UID, which tells it from a saved one that somebody has pointed at this claim.
            return self.release(volume, &key, writer).await;
        } else {
            unbind(writer, &volume).await?;
        }
        Ok(Next::Done)
    }

    /// Whether the volume's claim, which does not exist, is known to have been deleted.
    fn was_let_go(&self, volume: &PersistentVolume, claim_uid: &str) -> bool {
        if volume.status().phase() == "Bound" {
            // An older file that is applied to a bound volume can name an earlier claim.
            let mut claims = self.claims.indexed(&CLAIMS_BY_VOLUME, volume.name()).into_iter();
            return !claims.any(|claim| plan::is_bind_completed(&claim) && claim.uid() != claim_uid);
        }
        let is_provisioned = volume.annotation(plan::PROVISIONED_BY).is_some();
        is_released(volume) || is_provisioned && self.unused_claims.lock().iter().any(|uid| uid == claim_uid)
    }

    async fn keep(&self, mut volume: PersistentVolume, claim: &Key, writer: &Writer) -> Result<(), Error> {
        if volume.status().phase() == "Pending" && volume.status().reason() == KEPT {
            return Ok(());
        }
        let name = volume.name().to_owned();
        let message = format!(
            "the data stays, because nothing shows that the claim {claim} was deleted in this cluster. The volume is bound \
             again once that claim has the volumeName {name}, or once you remove spec.claimRef.uid. To apply the reclaim \
             policy instead, run: kubectl patch pv {name} --subresource=status -p '{{\"status\": {{\"phase\": \"Released\"}}}}'"
        );
        volume.status_mut().set_phase("Pending");
        volume.status_mut().set_reason(KEPT);
        volume.status_mut().set_message(&message);
        let kept = writer.update_status(&volume).await?;
        self.recorder.warning(&kept, KEPT, message);
        Ok(())
    }

    fn report_mode_mismatch(&self, volume: &PersistentVolume, claim: &PersistentVolumeClaim) {
        if plan::has_same_mode(volume, claim) {
            return;
        }
        let (to_claim, to_volume) = (claim.name(), volume.name());
        let cause = "due to incompatible volumeMode.";
        let message = format!("Cannot bind PersistentVolume to requested PersistentVolumeClaim {to_claim:?} {cause}");
        self.recorder.warning(volume, "VolumeMismatch", message);
        let message = format!("Cannot bind PersistentVolume {to_volume:?} to requested PersistentVolumeClaim {cause}");
        self.recorder.warning(claim, "VolumeMismatch", message);
    }

    async fn release(&self, mut volume: PersistentVolume, claim: &Key, writer: &Writer) -> Result<Next, Error> {
        let is_retained = volume.spec().persistent_volume_reclaim_policy() == "Retain"
            && volume.annotation(plan::PROVISIONED_BY) == Some(LOCAL_PROVISIONER);
        if is_retained && volume.status().reason() != RETAINED {
            volume.status_mut().set_phase("Released");
            volume.status_mut().set_reason(RETAINED);
            volume = writer.update_status(&volume).await?;
        } else if !is_released(&volume) {
            volume = set_phase(writer, volume, "Released", "").await?;
        }
        match volume.spec().persistent_volume_reclaim_policy() {
            "Retain" => {}
            "Delete" => self.delete(volume, writer).await?,
            "Recycle" => return self.recycle(volume, claim, writer).await,
            _ => {
                let message = "Volume has unrecognized PersistentVolumeReclaimPolicy";
                self.fail(volume, "VolumeUnknownReclaimPolicy", message, writer).await?;
            }
        }
        Ok(Next::Done)
    }

    /// External provisioners delete their own volumes. No other can be deleted: a hostPath volume names no node, and others
    /// may share its path.
    async fn delete(&self, volume: PersistentVolume, writer: &Writer) -> Result<(), Error> {
        let is_external = volume.spec().csi().is_some()
            || volume.annotation(plan::MIGRATED_TO).is_some()
            || volume.annotation(plan::PROVISIONED_BY).and_then(plan::external_provisioner).is_some();
        if is_external || volume.is_terminating() {
            return Ok(());
        }
        let message = match volume.spec().host_path().map(|source| source.path()) {
            Some(path) => format!(
                "the files of a hostPath volume are not deleted; remove {path} on its nodes, and delete the volume"
            ),
            None => format!(
                "error getting deleter volume plugin for volume {:?}: no deletable volume plugin matched",
                volume.name()
            ),
        };
        self.fail(volume, "VolumeFailedDelete", &message, writer).await
    }

    pub(super) async fn fail(
        &self,
        volume: PersistentVolume,
        reason: &'static str,
        message: &str,
        writer: &Writer,
    ) -> Result<(), Error> {
        if volume.status().phase() != "Failed" {
            let failed = set_phase(writer, volume, "Failed", message).await?;
            self.recorder.warning(&failed, reason, message);
        }
        Ok(())
    }
}

pub(super) async fn unbind(writer: &Writer, volume: &PersistentVolume) -> Result<(), Error> {
    let unbound = writer.update(&plan::unbound_volume(volume)).await?;
    set_phase(writer, unbound, "Available", "").await.map(drop)
}

/// A CSI driver takes over the volumes of an in-tree plugin only if they have this annotation.
fn with_migration_annotation(volume: &PersistentVolume) -> PersistentVolume {
    let mut annotated = volume.clone();
    if let Some(plugin) = volume.annotation(plan::PROVISIONED_BY)
        && let Some(driver) = plan::external_provisioner(plugin).filter(|driver| *driver != plugin)
    {
        annotated.metadata_mut().annotations_mut().insert(plan::MIGRATED_TO, driver);
    }
    annotated
}
