//! The group `batch`: work that ends, once or by the clock.

#[cfg(test)]
mod batch_test;
mod cron_job;
mod indexes;
mod job;
mod job_spec;
mod job_status;
mod policies;
mod schedule;

use crate::strategy::Strategy;

/// What decides about a resource of this group.
pub(crate) fn strategy(resource: &str) -> Option<&'static dyn Strategy> {
    Some(match resource {
        "cronjobs" => &cron_job::CronJob,
        "jobs" => &job::Job,
        _ => return None,
    })
}
