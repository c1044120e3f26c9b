//! The archive's metrics. Those about the newest point are the leader's.

use prometheus::core::Collector;
use prometheus::{Gauge, IntCounter, IntGauge, Registry};

use super::Time;
use super::report::Newest;

#[derive(Clone)]
pub(super) struct Metrics {
    pub(super) time: Gauge,
    pub(super) revision: IntGauge,
    pub(super) interval: Gauge,
    pub(super) failures: IntCounter,
    pub(super) gaps: IntCounter,
    pub(super) problems: IntGauge,
    pub(super) warnings: IntGauge,
    pub(super) deleted: IntCounter,
}

impl Metrics {
    pub(super) fn register(registry: &Registry) -> prometheus::Result<Metrics> {
        let metrics = Metrics {
            time: Gauge::new(
                "fairlead_archive_restorable_timestamp_seconds",
                "On the leader, the newest time that can be restored; 0 if none, and on other members.",
            )?,
            revision: IntGauge::new(
                "fairlead_archive_restorable_revision",
                "The newest revision that can be restored, as this member last saw it while it led.",
            )?,
            interval: Gauge::new(
                "fairlead_archive_interval_seconds",
                "How often that time should advance; 0 without an archive.",
            )?,
            failures: IntCounter::new("fairlead_archive_failures_total", "Operations on the archive that failed.")?,
            gaps: IntCounter::new("fairlead_archive_gaps_total", "Gaps that this member has found in the archive.")?,
            problems: IntGauge::new(
                "fairlead_archive_problems",
                "Reasons why this member cannot use the destination, or the newest point cannot be restored.",
            )?,
            warnings: IntGauge::new(
                "fairlead_archive_warnings",
                "Other findings about the archive, such as lost older files, failed deletions, a hold or a wrong clock.",
            )?,
            deleted: IntCounter::new("fairlead_archive_deleted_files_total", "Expired files that were deleted.")?,
        };
        let Metrics { time, revision, interval, failures, gaps, problems, warnings, deleted } = metrics.clone();
        let all: [Box<dyn Collector>; _] = [
            Box::new(time),
            Box::new(revision),
            Box::new(interval),
            Box::new(failures),
            Box::new(gaps),
            Box::new(problems),
            Box::new(warnings),
            Box::new(deleted),
        ];
        all.into_iter().try_for_each(|it| registry.register(it)).map(|()| metrics)
    }

    pub(super) fn show(&self, newest: Option<Newest>) {
        self.revision.set(newest.map_or(0, |it| it.revision));
        self.time.set(newest.map_or(0.0, |it| it.time.since(Time(0)).as_secs_f64()));
    }
}
