//! What an apiserver takes before anybody asks it: time until it is ready, memory while idle; and memory with all pods,
//! after one list of each form.
//!
//! Memory is read when the process has come to rest, since what is done after a start, or after many writes, is a part of it.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::list::{self, Way};
use super::pods;
use crate::Error;
use crate::sample::{Figure, Sample};
use crate::target::Running;

/// A process rests when it has used less than this part of a core for [`REST`].
const RESTING_CPU_PART: f64 = 0.05;
const REST: Duration = Duration::from_secs(2);
const REST_WITHIN: Duration = Duration::from_secs(30);

pub(super) async fn measure(running: &Running, pods: u64) -> Result<Sample, Error> {
    let start = running.apiserver()?.ready_after;
    let idle = resting_megabytes(running).await?;
    let (filled, path) = pods::fill(running, pods).await?;
    for way in [Way::Json, Way::Protobuf, Way::Table, Way::Stream] {
        list::once(running, path.clone(), way, pods).await?;
    }
    let loaded = resting_megabytes(running).await?;
    let sample = filled.map(|seen| seen.sample()).unwrap_or_default();
    Ok(sample.with(Figure::Start, start.as_secs_f64() * 1e3).with(Figure::Idle, idle).with(Figure::Loaded, loaded))
}

/// Waits until the process rests, which can only be seen by looking. Its memory then.
async fn resting_megabytes(running: &Running) -> Result<f64, Error> {
    let cpu = || running.cpu_seconds().map(Option::unwrap_or_default);
    let deadline = Instant::now() + REST_WITHIN;
    let mut before = cpu()?;
    loop {
        sleep(REST).await;
        let now = cpu()?;
        if now - before < RESTING_CPU_PART * REST.as_secs_f64() || Instant::now() >= deadline {
            return Ok(running.resident_bytes()? as f64 / 1e6);
        }
        before = now;
    }
}
