//! Faults of a node with real containers.

use super::{Active, EFFECT_WITHIN, no_effect};
use crate::Error;
use crate::cluster::{Machine, until};

pub(super) async fn kill_agent(active: &Active<'_>, machine: &Machine) -> Result<String, Error> {
    machine.kill_agent()?;
    let stayed = active.stay(|| u64::from(!machine.has_agent())).await;
    let running = machine.running().len();
    machine.start_agent()?;
    stayed.map(|_| format!("the agent was down while {running} containers ran"))
}

pub(super) async fn kill_container(active: &Active<'_>) -> Result<String, Error> {
    let machine = active.cluster.machine(&active.target).ok_or_else(|| no_effect("the node has no real containers"))?;
    let mut killed = None;
    until(EFFECT_WITHIN, || {
        killed = machine.kill_container();
        killed.is_some()
    })
    .await;
    let pod = killed.ok_or_else(|| no_effect("no container runs"))?;
    active.stay(|| 1).await?;
    Ok(format!("the process of {pod} was killed"))
}
