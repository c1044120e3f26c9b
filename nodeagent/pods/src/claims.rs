//! Expands and measures a pod's claims. A volume that hangs delays only the other claims of its pod, and no scrape.

use std::collections::BTreeMap;
use std::time::Duration;

use fairlead_typed::Quantity;
use fairlead_volume::Plugins;

use crate::shared::{Shared, Slot, Stage, View};

const PERIOD: Duration = Duration::from_secs(30);

/// Never returns.
pub(crate) async fn run(shared: &Shared, slot: &Slot) {
    let Some(plugins) = &shared.plugins else { return std::future::pending().await };
    let has_claims = |view: &View| {
        view.stage < Stage::Stopped && view.volumes.iter().flat_map(|all| all.iter()).any(|(_, it)| it.claim.is_some())
    };
    let mut sizes = BTreeMap::new();
    while slot.view.subscribe().wait_for(has_claims).await.is_ok() {
        Box::pin(check(shared, plugins, slot, &mut sizes)).await;
        tokio::time::sleep(PERIOD).await;
    }
}

async fn check(shared: &Shared, plugins: &Plugins, slot: &Slot, sizes: &mut BTreeMap<String, Option<Quantity>>) {
    let (pod, volumes) = (slot.pod(), slot.view.borrow().volumes.clone().unwrap_or_default());
    for (name, volume) in volumes.iter() {
        let Some(claim) = &volume.claim else { continue };
        match plugins.expand(&pod, volume, sizes.entry(claim.clone()).or_default()).await {
            Ok(None) => {}
            Ok(Some(name)) => shared.note(
                &pod,
                "FileSystemResizeSuccessful",
                format!("MountVolume.NodeExpandVolume succeeded for volume {name:?}"),
            ),
            Err(error) => {
                shared.warn(&pod, "VolumeResizeFailed", format!("cannot expand the claim {claim:?}: {error}"))
            }
        }
        match plugins.stats(volume).await {
            Some(stats) => slot.claims.lock().insert(name.clone(), (claim.clone(), stats)),
            None => slot.claims.lock().remove(name),
        };
    }
}
