//! The archive's metrics. A member reports what it wrote while it was the leader.

use prometheus::{Gauge, IntCounter, IntGauge, Registry};

#[derive(Clone)]
pub(super) struct Metrics {
    pub(super) time: Gauge,
    pub(super) revision: IntGauge,
    pub(super) interval: Gauge,
    pub(super) failures: IntCounter,
    pub(super) gaps: IntCounter,
}

impl Metrics {
    pub(super) fn register(registry: &Registry) -> prometheus::Result<Metrics> {
        let metrics = Metrics {
            time: Gauge::new(
                "fairlead_archive_restorable_timestamp_seconds",
                "The newest time that can be restored, as this member last saw it while it led; 0 if none.",
            )?,
            revision: IntGauge::new("fairlead_archive_restorable_revision", "The revision at that time.")?,
            interval: Gauge::new(
                "fairlead_archive_interval_seconds",
                "How often that time should advance; 0 without an archive.",
            )?,
            failures: IntCounter::new("fairlead_archive_failures_total", "Operations on the archive that failed.")?,
            gaps: IntCounter::new("fairlead_archive_gaps_total", "Gaps that this member has found in the archive.")?,
        };
        registry.register(Box::new(metrics.time.clone()))?;
        registry.register(Box::new(metrics.revision.clone()))?;
        registry.register(Box::new(metrics.interval.clone()))?;
        registry.register(Box::new(metrics.failures.clone()))?;
        registry.register(Box::new(metrics.gaps.clone()))?;
        Ok(metrics)
    }
}
