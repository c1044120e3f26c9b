//! Measures published volumes, and grows their file systems once a driver's resizer has grown the volumes.

use std::path::Path;
use std::sync::Arc;

use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_typed::core_v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use fairlead_typed::{Kind as _, Quantity};

use crate::driver::{CALL_TIMEOUT, Driver, call, describe};
use crate::messages::{self, CapacityRange, Expand, GetStats, Stats};
use crate::publish::{finish, text};
use crate::records::{self, Record, STAGING};
use crate::request::{Request, Source};
use crate::{Csi, blocking};

const STORAGE: &str = "storage";
const PENDING: &str = "FileSystemResizePending";

/// The size and usage of a volume's file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct VolumeStats {
    /// The total, available and used bytes.
    pub bytes: [u64; 3],
    /// The total, free and used inodes.
    pub inodes: [u64; 3],
}

/// Whether the resizer has done its part.
fn awaits_node(claim: &PersistentVolumeClaim) -> bool {
    match claim.status().allocated_resource_statuses().get(STORAGE) {
        Some(state) => ["NodeResizePending", "NodeResizeInProgress"].contains(&state),
        None => claim.status().condition(PENDING).is_some(),
    }
}

/// Every node expands a shared volume, also after the first has updated the claim.
fn was_expanded_elsewhere(claim: &PersistentVolumeClaim, known: &Quantity) -> bool {
    claim.spec().access_modes().contains("ReadWriteMany")
        && claim.annotation("volume.kubernetes.io/node-expansion-not-required").is_none()
        && claim.status().capacity().get(STORAGE).is_some_and(|size| size > *known)
}

impl Csi {
    async fn published_at(&self, target: &Path) -> Result<(Record, Arc<Driver>), String> {
        let directory = target.parent().unwrap_or(target).to_owned();
        let record = blocking(move || records::read(&directory)).await?.ok_or("the volume is not published")?;
        let driver = self.driver(&record.driver_name).await?;
        Ok((record, driver))
    }

    /// The usage of the volume that is published at `target`, if its driver reports usage.
    ///
    /// # Errors
    /// If the driver is missing or fails.
    #[fairlead_task::compiled_once]
    pub async fn stats(&self, target: &Path) -> Result<Option<VolumeStats>, String> {
        let (record, driver) = self.published_at(target).await?;
        if !driver.can(messages::GET_VOLUME_STATS) {
            return Ok(None);
        }
        let (method, request) = (
            "/csi.v1.Node/NodeGetVolumeStats",
            GetStats { volume_id: record.volume_handle, volume_path: text(target) },
        );
        let stats: Stats =
            call(&driver.socket, method, request, CALL_TIMEOUT).await.map_err(|status| describe(method, &status))?;
        let [bytes, inodes] = [1, 2].map(|unit| {
            let usage = stats.usage.iter().find(|usage| usage.unit == unit).cloned().unwrap_or_default();
            [usage.total, usage.available, usage.used].map(|amount| amount.max(0).unsigned_abs())
        });
        Ok(Some(VolumeStats { bytes, inodes }))
    }

    /// Expands the volume at `target` if its claim waits for that, and returns the volume's name then. `known` holds the size
    /// between calls.
    ///
    /// # Errors
    /// If the driver or a request fails. The call can be repeated.
    #[fairlead_task::compiled_once]
    pub async fn expand(
        &self,
        pod: &Pod,
        claim: &str,
        target: &Path,
        known: &mut Option<Quantity>,
    ) -> Result<Option<String>, String> {
        // Until the claim is known to wait, a failure is not one of an expansion.
        let found = self.published_at(target).await.ok().filter(|(_, driver)| driver.can(messages::EXPAND_VOLUME));
        let Some((record, driver)) = found else { return Ok(None) };
        let claims = Api::<PersistentVolumeClaim>::new(&self.0.client).within(pod.namespace());
        let Ok(Some(mut claim)) = claims.get(claim).await else { return Ok(None) };
        if !awaits_node(&claim) && !known.as_ref().is_some_and(|known| was_expanded_elsewhere(&claim, known)) {
            *known = claim.status().capacity().get(STORAGE);
            return Ok(None);
        }
        let volume = Api::<PersistentVolume>::new(&self.0.client).get(claim.spec().volume_name()).await;
        let volume = volume.map_err(|error| chain(&error))?.ok_or("the claim's volume does not exist")?;
        let size = volume.spec().capacity().get(STORAGE).ok_or("the volume has no capacity")?;
        let secret = volume.spec().csi().and_then(|source| source.node_expand_secret_ref());
        let secret = secret.map(|it| (it.namespace().to_owned(), it.name().to_owned()));
        let staged = record.shared_directory(&self.0.root).filter(|_| driver.can(messages::STAGE_UNSTAGE_VOLUME));
        let secrets = self.secret(secret.as_ref()).await?;
        let request = Expand {
            volume_id: record.volume_handle.clone(),
            volume_path: text(target),
            capacity_range: CapacityRange { required_bytes: size.value() },
            staging_target_path: staged.map(|shared| text(&shared.join(STAGING))).unwrap_or_default(),
            volume_capability: Some(Request::new(pod, Source::Persistent(&volume, false), &driver, None)?.capability),
            secrets,
        };
        let turn = self.lock(&record).await;
        // The pod may have stopped meanwhile.
        self.published_at(target).await?;
        finish(&turn, async move { driver.send("/csi.v1.Node/NodeExpandVolume", request).await }).await?;
        drop(turn);
        if awaits_node(&claim) {
            let status = claim.status_mut();
            status.capacity_mut().insert(STORAGE, size.clone());
            status.allocated_resource_statuses_mut().remove(STORAGE);
            status.conditions_mut().retain(|it| ![PENDING, "Resizing", "NodeResizeError"].contains(&it.type_()));
            claims.subresource("status").update(&claim).await.map_err(|error| chain(&error))?;
        }
        *known = Some(size);
        Ok(Some(volume.name().to_owned()))
    }
}
