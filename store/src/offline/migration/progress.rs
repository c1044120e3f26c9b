//! Progress reports of steps that read a whole file.

use std::time::{Duration, Instant};

/// Receives the name of a step and how much of it is done, in percent. Steps of under two seconds are not reported.
pub type Progress = fn(step: &str, percent: u64);

const INTERVAL: Duration = Duration::from_secs(2);

/// Limits the reports of one step to one per [`INTERVAL`].
pub(super) struct Meter {
    progress: Option<Progress>,
    step: &'static str,
    total: u64,
    reported: Instant,
}

impl Meter {
    pub(super) fn new(progress: Option<Progress>, step: &'static str, total: u64) -> Meter {
        Meter { progress, step, total: total.max(1), reported: Instant::now() }
    }

    pub(super) fn update(&mut self, done: u64) {
        if let Some(progress) = self.progress
            && self.reported.elapsed() >= INTERVAL
        {
            progress(self.step, (done.saturating_mul(100) / self.total).min(100));
            self.reported = Instant::now();
        }
    }
}
