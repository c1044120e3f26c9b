//! The group `batch`: work that ends, once or by the clock.

#[cfg(test)]
mod batch_test;
pub(crate) mod cron_job;
mod indexes;
pub(crate) mod job;
mod job_spec;
mod job_status;
mod policies;
mod schedule;
