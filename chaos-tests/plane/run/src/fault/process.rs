//! Faults that are signals: kill, clean stop, pause, and starvation of CPU.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::sleep;

use super::Active;
use crate::{Component, Error};

const THROTTLED_FOR: Duration = Duration::from_millis(450);
const RUNNING_FOR: Duration = Duration::from_millis(50);

pub(super) async fn stop(
    active: &Active<'_>,
    end: impl AsyncFn(&Component) -> Result<(), Error>,
) -> Result<String, Error> {
    let (components, mut exits) = (active.components()?, Vec::new());
    for component in &components {
        end(component).await?;
        exits.extend(component.process().exit_status().map(|status| format!("{} ended, {status}", component.name())));
    }
    let stayed = active.stay(|| exits.len() as u64).await;
    for component in components {
        active.cluster.start_component(component.name()).await?;
    }
    stayed.map(|_| exits.join("; "))
}

fn stopped(components: &[&Component]) -> u64 {
    components.iter().filter(|it| it.status("State").is_some_and(|state| state.starts_with('T'))).count() as u64
}

pub(super) async fn pause(active: &Active<'_>) -> Result<String, Error> {
    let components = active.components()?;
    components.iter().try_for_each(|component| component.pause())?;
    let stayed = active.stay(|| stopped(&components)).await;
    components.iter().try_for_each(|component| component.resume())?;
    Ok(format!("the kernel showed {} of {} processes as stopped", stayed?, components.len()))
}

pub(super) async fn throttle(active: &Active<'_>) -> Result<String, Error> {
    let (components, stops) = (active.components()?, Cell::new(0));
    let cycle = async {
        loop {
            components.iter().try_for_each(|component| component.pause())?;
            sleep(THROTTLED_FOR).await;
            stops.set(stops.get() + stopped(&components));
            components.iter().try_for_each(|component| component.resume())?;
            sleep(RUNNING_FOR).await;
        }
    };
    let stayed = tokio::select! {
        stayed = active.stay(|| stops.get()) => stayed,
        failed = cycle => failed,
    };
    components.iter().try_for_each(|component| component.resume())?;
    Ok(format!("stopped {} times for {} ms", stayed?, THROTTLED_FOR.as_millis()))
}
