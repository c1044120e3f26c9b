//! Writes a backup at each interval. The newest file says when the next is due, so a restart neither skips nor adds one.
//! While the data is younger than one interval, changes are saved sooner: see [`gap`].
//!
//! A failure is logged, counted and retried; it never stops the member.

use std::io;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use prometheus::{IntCounter, IntGauge, Registry};
use tokio::time::Instant;

use crate::base::config::backup::Settings;
use crate::base::simulated;
use crate::offline::backup::directory::{Backup, Directory};
use crate::offline::backup::early::early_gap;
use crate::rpc::Context;

/// The longest wait after a failure.
const RETRY_MAX: Duration = Duration::from_secs(5 * 60);

/// How often the revision is compared with the newest backup's, once an early backup is allowed.
const CHANGE_POLL: Duration = Duration::from_secs(1);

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
pub(crate) async fn run(ctx: Context, data_dir: PathBuf, incarnation: u64, founders: Option<Vec<u64>>) {
    let settings = &ctx.config.backup;
    let Some(path) = settings.directory.clone() else { return };
    let member = ctx.consensus.status().member;
    if let Some(founders) = founders {
        let path = path.clone();
        // A directory that fails shows at the first backup.
        drop(crate::archive::detached(move || crate::offline::backup::directory::note_alias(&path, &founders, member)));
    }
    let directory = Directory::open(path, data_dir, member, incarnation);
    match Metrics::register(ctx.metrics.registry()) {
        Ok(metrics) => drop(ctx.shutdown.run_until_cancelled(repeat(&ctx, settings, &directory, &metrics)).await),
        Err(error) => tracing::error!(target: "backup", %error, "cannot register the metrics; no backups are written"),
    }
}

async fn repeat(ctx: &Context, settings: &Settings, directory: &Directory, metrics: &Metrics) {
    let interval = settings.interval.max(Duration::from_secs(1));
    let listed = directory.clone();
    let mut newest = blocking(move || listed.newest(unix_time())).await.unwrap_or_else(|error| {
        tracing::warn!(target: "backup", directory = %directory.path.display(), %error, "cannot list the backups");
        None
    });
    newest.iter().for_each(|backup| metrics.set(backup));
    // Before that, the state may be far behind the cluster's, or empty.
    ctx.ready().await;
    let (listed, revision) = (directory.clone(), ctx.mvcc.revision());
    if simulated::blocking(move || listed.disown_after(revision)).await.is_err() {
        return;
    }
    newest = newest.filter(|backup| backup.revision <= revision);
    let mut wait = interval.saturating_sub(newest.as_ref().map_or(interval, age));
    loop {
        tracing::info!(target: "backup", in_seconds = wait.as_secs(), "scheduled the next backup");
        // Either result means that a backup is due.
        tokio::time::timeout(wait, changed_early(ctx, newest.take(), directory.first_data())).await.ok();
        let begun = Instant::now();
        wait = match write(ctx, directory.clone()).await {
            Ok(backup) => {
                newest = Some(backup.clone());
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

/// The time after `newest` from which a change is saved without waiting for the interval. It is the age that the data had at that
/// backup, so it doubles with each one, and at least a second per MiB, so that a large store is not copied over and over.
fn gap(newest: &Backup, first_data: Option<u64>) -> Duration {
    early_gap(newest.revision, newest.bytes, first_data.map_or(0, |first| newest.time.abs_diff(first)))
}

/// Resolves once the [`gap`] has passed and the store differs from `newest`.
async fn changed_early(ctx: &Context, newest: Option<Backup>, first_data: Option<u64>) {
    let Some(newest) = newest else { return std::future::pending().await };
    tokio::time::sleep(gap(&newest, first_data).saturating_sub(age(&newest))).await;
    while ctx.mvcc.revision() == newest.revision {
        tokio::time::sleep(CHANGE_POLL).await;
    }
}

fn age(backup: &Backup) -> Duration {
    Duration::from_secs(unix_time().saturating_sub(backup.time))
}

async fn write(ctx: &Context, directory: Directory) -> io::Result<Backup> {
    let stale = |error| io::Error::other(format!("cannot confirm with a quorum that this member is current: {error}"));
    ctx.consensus.read_barrier().await.map_err(stale)?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gap_grows_with_the_age_and_the_size_of_the_data() {
        let seconds =
            |revision, time, bytes| gap(&Backup { time, revision, bytes, path: PathBuf::new() }, Some(1_000)).as_secs();
        assert_eq!(seconds(1, 90_000, 0), 5);
        assert_eq!([1_000, 1_060, 1_120, 1_240, 91_000].map(|time| seconds(9, time, 0)), [60, 60, 120, 240, 90_000]);
        assert_eq!(seconds(9, 1_000, 2 << 30), 2_048);
    }
}
