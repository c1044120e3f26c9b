//! The controllers of the `batch` API group: Job, CronJob and TTL after finished.

mod cron_job;
mod job;
mod settings;
mod ttl_after_finished;

use fairlead_client::controller::Start;

pub use cron_job::Schedule;
pub use job::Indexes;
pub use settings::Settings;

/// The controllers, by upstream's names.
pub const CONTROLLERS: &[(&str, Start<Settings>)] = &[
    ("job-controller", |context, settings| Box::pin(job::run(context, settings))),
    ("cronjob-controller", |context, settings| Box::pin(cron_job::run(context, settings))),
    ("ttl-after-finished-controller", |context, settings| Box::pin(ttl_after_finished::run(context, settings))),
];
