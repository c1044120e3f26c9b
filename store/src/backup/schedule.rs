//! Writes a backup at each interval. The newest file says when the next is due, so a restart neither skips nor adds one.
//!
//! A failure is logged, counted and retried; it never stops the member.

use std::io;
use std::time::{Duration, SystemTime};

use prometheus::{IntCounter, IntGauge, Registry};
use tokio::time::Instant;

use super::Settings;
use super::directory::{Backup, Directory};
use crate::rpc::Context;
use crate::simulated;

/// The longest wait after a failure.
const RETRY_MAX: Duration = Duration::from_secs(5 * 60);

struct Metrics {
    time: IntGauge,
    revision: IntGauge,
    bytes: IntGauge,
    failures: IntCounter,
}

impl Metrics {
    fn register(registry: &Registry) -> prometheus::Result<Metrics> {
        let gauge = |name: &str, help: &str| {
            let gauge = IntGauge::new(format!("fairlead_backup_last_success_{name}"), help)?;
            registry.register(Box::new(gauge.clone())).map(|()| gauge)
        };
        let failures =
            IntCounter::new("fairlead_backup_failures_total", "Scheduled backups or deletions that failed.")?;
        registry.register(Box::new(failures.clone()))?;
        Ok(Metrics {
            time: gauge("timestamp_seconds", "When the newest verified backup was started; 0 if there is none.")?,
            revision: gauge("revision", "The revision of the newest verified backup.")?,
            bytes: gauge("size_bytes", "The size of the newest verified backup.")?,
            failures,
        })
    }

    fn set(&self, backup: &Backup) {
        self.revision.set(backup.revision);
        self.bytes.set(backup.bytes.cast_signed());
        self.time.set(backup.time.cast_signed());
    }
}

/// Runs until the member stops.
pub(crate) async fn run(ctx: Context) {
    let settings = &ctx.extras().options.backup;
    let Some(path) = settings.directory.clone() else { return };
    let directory = Directory { path, member: ctx.consensus.status().member };
    match Metrics::register(ctx.metrics.registry()) {
        Ok(metrics) => drop(ctx.shutdown.run_until_cancelled(repeat(&ctx, settings, &directory, &metrics)).await),
        Err(error) => tracing::error!(target: "backup", %error, "cannot register the metrics; no backups are written"),
    }
}

async fn repeat(ctx: &Context, settings: &Settings, directory: &Directory, metrics: &Metrics) {
    let interval = settings.interval.max(Duration::from_secs(1));
    let listed = directory.clone();
    let newest = simulated::blocking(move || listed.newest(unix_time())).await.ok().flatten();
    newest.iter().for_each(|backup| metrics.set(backup));
    // Before that, the state may be far behind the cluster's, or empty.
    ctx.ready().await;
    let age = newest.map_or(interval, |backup| Duration::from_secs(unix_time().saturating_sub(backup.time)));
    let mut wait = interval.saturating_sub(age);
    loop {
        tracing::info!(target: "backup", in_seconds = wait.as_secs(), "scheduled the next backup");
        tokio::time::sleep(wait).await;
        let begun = Instant::now();
        wait = match write(ctx, directory.clone()).await {
            Ok(backup) => {
                let (path, took_ms) = (backup.path.display(), begun.elapsed().as_millis() as u64);
                tracing::info!(target: "backup", %path, backup.revision, backup.bytes, took_ms, "wrote a backup");
                metrics.set(&backup);
                let (directory, retention) = (directory.clone(), settings.retention);
                if let Err(error) = blocking(move || directory.prune(&backup, retention)).await {
                    metrics.failures.inc();
                    tracing::warn!(target: "backup", %error, "cannot delete old backups");
                }
                interval.saturating_sub(begun.elapsed())
            }
            Err(error) => {
                metrics.failures.inc();
                tracing::error!(target: "backup", directory = %directory.path.display(), %error, "cannot write a backup");
                interval.min(RETRY_MAX)
            }
        };
    }
}

async fn write(ctx: &Context, directory: Directory) -> io::Result<Backup> {
    if ctx.alarms.corrupt() {
        return Err(io::Error::other("the CORRUPT alarm is active, and this backup would replace a good one"));
    }
    let (snapshots, time) = (ctx.snapshots.clone(), unix_time());
    blocking(move || {
        let file = snapshots.begin_backup(Some(directory.create()?))();
        file.and_then(|file| directory.publish(&file, time)).inspect_err(|_| directory.discard())
    })
    .await
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    simulated::blocking(work).await?
}

fn unix_time() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs())
}
