//! The workload of `put-64` without and with `--archive-to`, at the archive's default settings.
//!
//! Each round has new members. The order is without, with, with, without, so that a drift of the machine cancels out.

use std::time::Duration;

use fairlead_chaos_tests::cluster::process::{Cluster, Config};
use tokio::time::sleep;

use super::{Archiving, ratio};
use crate::Error;
use crate::closed_loop::Window;
use crate::sample::{Figure, Sample};
use crate::target::Running;
use crate::workload::put;
use crate::workload::scenario::Steps;

const CLIENTS: usize = 64;
/// A round lasts so many times `--seconds`, to span several archive intervals.
const LENGTHS: u32 = 3;
/// The default `--archive-interval`, and a second to write the segment.
const LAG_MAX: Duration = Duration::from_secs(6);

pub(in crate::workload::scenario) async fn run(config: Config, steps: &mut Steps) -> Result<(), Error> {
    let config = Config { members: steps.settings.members, ..config };
    let window = Window { length: steps.settings.length * LENGTHS, ..steps.settings.window() };
    let first = without(&config, window).await?;
    let on = mean(with(&config, window).await?, with(&config, window).await?);
    let off = mean(first, without(&config, window).await?);
    steps.record("archive-put-ratio", Ok(ratio(Figure::Rate, &on, &off)));
    steps.record("archive-put-off", Ok(off));
    steps.record("archive-put-on", Ok(on));
    Ok(())
}

async fn without(config: &Config, window: Window) -> Result<Sample, Error> {
    let mut running = Running::of(Cluster::start(config.clone()).await?);
    running.arrange().await?;
    let sample = put::measure(&running, &running.endpoints, CLIENTS, window).await;
    running.end().await?;
    sample
}

async fn with(config: &Config, window: Window) -> Result<Sample, Error> {
    let archiving = Archiving::start(config.clone(), &[]).await?;
    let running = &archiving.running;
    // An archive that falls behind would do its work after the measurement.
    let due = async {
        let Some(wait) = (window.warm + window.length).checked_sub(LAG_MAX) else { return Ok(0) };
        sleep(wait).await;
        archiving.revision().await
    };
    let (mut sample, due) = tokio::try_join!(put::measure(running, &running.endpoints, CLIENTS, window), due)?;
    let archived = archiving.archived().await?;
    if archived < due {
        sample.refuse(|| format!("the archive was at revision {archived}, {LAG_MAX:?} after the store was at {due}"));
    }
    if let Err(error) = archiving.verify().await {
        sample.refuse(|| error.to_string());
    }
    archiving.running.end().await?;
    Ok(sample)
}

fn mean(one: Sample, other: Sample) -> Sample {
    let both = |(figure, value): (Figure, f64)| Some((figure, value.midpoint(*other.figures.get(&figure)?)));
    Sample {
        figures: one.figures.into_iter().filter_map(both).collect(),
        operations: one.operations + other.operations,
        errors: one.errors + other.errors,
        first_error: one.first_error.or(other.first_error),
        missing: one.missing + other.missing,
        work: Vec::new(),
        invalid: one.invalid.or(other.invalid),
    }
}
