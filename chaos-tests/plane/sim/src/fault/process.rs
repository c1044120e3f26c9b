//! Faults of single processes: a kill, a clean stop, and a pause.

use super::Active;
use crate::component::Component;

pub(super) async fn kill(active: &Active<'_>, components: &[&Component], has_power: bool) -> anyhow::Result<String> {
    let ended: Vec<_> = components.iter().copied().filter(|component| component.kill(has_power)).collect();
    restart(active, &ended).await
}

pub(super) async fn terminate(active: &Active<'_>, components: &[&Component]) -> anyhow::Result<String> {
    let mut ended = Vec::new();
    for component in components {
        ended.extend(component.terminate().await?.then_some(*component));
    }
    restart(active, &ended).await
}

async fn restart(active: &Active<'_>, ended: &[&Component]) -> anyhow::Result<String> {
    let stayed = active.stay(|| ended.len() as u64).await;
    for component in ended {
        active.cluster.start_component(component).await?;
    }
    stayed?;
    Ok(format!("{} ended", names(ended)))
}

pub(super) async fn pause(active: &Active<'_>, components: &[&Component]) -> anyhow::Result<String> {
    components.iter().for_each(|component| component.set_paused(true));
    let held_up = || components.iter().filter(|it| active.cluster.system.is_held_up(&it.name)).count() as u64;
    let stayed = active.stay(held_up).await;
    components.iter().for_each(|component| component.set_paused(false));
    stayed?;
    Ok(format!("{} had work waiting", names(components)))
}

pub(super) fn names(components: &[&Component]) -> String {
    components.iter().map(|component| component.name.as_str()).collect::<Vec<_>>().join(", ")
}
