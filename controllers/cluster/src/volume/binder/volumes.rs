//! The binder's work on a volume: its phase, and its reclaim policy once the claim is gone.

use fairlead_client::cache::Key;
use fairlead_client::controller::{Error, Next, Writer};
use fairlead_client::rest::DeleteOptions;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{PersistentVolume, PersistentVolumeClaim};

use super::{Binder, Work, plan, recycler, save, set_phase};
use crate::support::{RecorderExt as _, lock};

fn is_released(volume: &PersistentVolume) -> bool {
    matches!(volume.status().phase(), "Released" | "Failed")
}

impl Binder {
    pub(super) async fn reconcile_volume(&self, name: &str, writer: &Writer) -> Result<Next, Error> {
        let cached = self.volumes.named("", name);
        let version = cached.as_ref().map(|volume| volume.resource_version());
        lock(&self.taken).retain(|each, taken_at| each != name || version == Some(taken_at.as_str()));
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
            if live.is_some_and(|live| live.uid() == uid) {
                return Ok(Next::After(self.settings.sync_period));
            }
        }
        let Some(claim) = claim else { return self.release(volume, &key, writer).await };
        if claim.spec().volume_name().is_empty() {
            self.report_mode_mismatch(&volume, &claim);
        } else if claim.spec().volume_name() == name {
            set_phase(writer, volume, "Bound", "").await?;
        } else if volume.annotation(plan::PROVISIONED_BY).is_some()
            && volume.spec().persistent_volume_reclaim_policy() == "Delete"
        {
            // It was provisioned for a claim that found another volume first.
            return self.release(volume, &key, writer).await;
        } else {
            unbind(writer, &volume).await?;
        }
        Ok(Next::Done)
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
        if !is_released(&volume) {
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

    /// External provisioners delete their own volumes. Of the others only a hostPath volume under `/tmp/` can be deleted, and
    /// only its object: the directory is on a node, not on this machine.
    async fn delete(&self, volume: PersistentVolume, writer: &Writer) -> Result<(), Error> {
        let is_external = volume.spec().csi().is_some()
            || volume.annotation(plan::MIGRATED_TO).is_some()
            || volume.annotation(plan::PROVISIONED_BY).and_then(plan::external_provisioner).is_some();
        if is_external || volume.is_terminating() {
            return Ok(());
        }
        let message = match volume.spec().host_path().map(|source| source.path()) {
            Some(path) if path.strip_prefix("/tmp/").is_some_and(|rest| !rest.is_empty()) => {
                // The policy may have just been changed to Retain.
                let resource_version = volume.resource_version().to_owned();
                return Ok(writer
                    .delete_with(&volume, DeleteOptions { resource_version, ..Default::default() })
                    .await?);
            }
            Some(path) => format!("host_path deleter only supports /tmp/.+ but received provided {path}"),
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
