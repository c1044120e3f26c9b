//! The archive's backups, and its retention. One runs at a time, beside the segments, and goes on if the leader changes.

use std::fs::File;
use std::io;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::Time;
use super::catalog::{Kind, Part, Timeline};
use super::task::{Member, Target, detached};
use crate::backup;
use crate::data_dir::INCOMING_PREFIX;
use crate::recovery::failed;

/// The pause after a backup is a second, doubled for each failure in a row, up to this.
const PAUSE_MAX: Duration = Duration::from_secs(5 * 60);

#[derive(Default)]
pub(super) struct Backups {
    /// With its timeline.
    running: Option<(String, BoxFuture<'static, io::Result<Part>>)>,
    not_before: Option<Instant>,
    failures: u32,
    made_room: Option<Instant>,
    /// Where the last gap that was reported begins.
    gap: Option<u64>,
    /// Where the last loss that was reported ends.
    loss: Option<u64>,
}

impl Backups {
    /// Adds a finished backup to `timeline`.
    pub(super) fn collect(&mut self, member: &Member, timeline: &mut Timeline) {
        let Some((name, running)) = &mut self.running else { return };
        let Some(result) = running.now_or_never() else { return };
        self.failures = if result.is_ok() { 0 } else { self.failures + 1 };
        if let Some(backup) = result.ok().filter(|_| *name == timeline.name) {
            timeline.insert(backup);
        }
        let pause = Duration::from_secs(2_u64.saturating_pow(self.failures));
        let pause = pause.min(PAUSE_MAX).min(member.ctx.extras().options.backup.interval);
        (self.running, self.not_before) = (None, Some(Instant::now() + pause));
    }

    /// Reports once that the newest backup does not lead to `end`.
    pub(super) fn report_gap(&mut self, member: &Member, timeline: &Timeline, end: u64) {
        let Some(chain) = timeline.backups.last().map(|backup| timeline.chain(backup)) else { return };
        if chain.end < end && self.gap.replace(chain.end) != Some(chain.end) {
            member.metrics.gaps.inc();
            tracing::error!(target: "archive", timeline = timeline.name, after_revision = chain.revision, after_time = %chain.time, "the archive has a gap; a new backup will close it");
        }
    }

    /// Reports once that the segment that ended at `end` is gone.
    pub(super) fn report_loss(&mut self, member: &Member, end: u64) {
        if self.loss.replace(end) != Some(end) {
            member.metrics.gaps.inc();
            tracing::error!(target: "archive", destination = %member.target.destination, "the destination lacks changes that were archived: it was emptied, damaged, changed or unmounted, or the members do not share it");
        }
    }

    /// Whether the newest backup is too old, or does not lead to the `end` of the segments.
    pub(super) fn is_due(&self, member: &Member, timeline: &Timeline, end: Option<u64>) -> bool {
        if self.running.is_some() || self.not_before.is_some_and(|at| Instant::now() < at) {
            return false;
        }
        let (Some(first), Some(newest)) = (timeline.backups.first(), timeline.backups.last()) else { return true };
        let age = Time::now().distance(newest.time);
        let is_behind = match end {
            Some(end) => timeline.chain(newest).end < end,
            // As with scheduled backups, young data does not wait for the interval.
            None => {
                let gap = backup::early_gap(newest.revision, newest.bytes, newest.time.since(first.time).as_secs());
                age >= gap && member.ctx.mvcc.revision() != newest.revision
            }
        };
        is_behind || age >= member.ctx.extras().options.backup.interval
    }

    /// Deletes what has expired after a failed upload: a full destination would never get the backup that does so.
    pub(super) fn make_room(&mut self, member: &Member, timeline: &str) {
        if self.made_room.is_none_or(|at| at.elapsed() >= PAUSE_MAX) {
            self.made_room = Some(Instant::now());
            // The upload's error is reported.
            drop(detached(pruning(member, timeline)));
        }
    }

    pub(super) fn begin(&mut self, member: &Member, timeline: &str) {
        let (ctx, target, name) = (member.ctx.clone(), member.target.clone(), timeline.to_owned());
        let (prune, failures) = (pruning(member, timeline), member.metrics.failures.clone());
        let running = detached(move || {
            let uploaded = write(ctx, &target).and_then(|(part, file)| {
                target.require_room(part.bytes)?;
                target.destination.upload(&part.path(&name), &file).map(|()| part)
            });
            match &uploaded {
                Ok(part) => {
                    tracing::info!(target: "archive", destination = %target.destination, path = part.path(&name), "archived a backup")
                }
                Err(error) => {
                    failures.inc();
                    tracing::error!(target: "archive", destination = %target.destination, %error, "cannot archive a backup");
                }
            }
            if let Err(error) = prune() {
                failures.inc();
                tracing::warn!(target: "archive", %error, "cannot delete expired files");
            }
            uploaded
        });
        self.running = Some((timeline.to_owned(), running.boxed()));
    }
}

/// Writes and verifies a backup, as a file without a name.
fn write(ctx: crate::rpc::Context, target: &Target) -> io::Result<(Part, File)> {
    if ctx.alarms.corrupt() {
        return Err(io::Error::other("the CORRUPT alarm is active, and this backup would replace a good one"));
    }
    if !target.reserve.can_spare(ctx.mvcc.sizes().in_use.unsigned_abs()) {
        return Err(io::Error::other("the data's disk has no room for a copy of the database"));
    }
    let scratch = target.data_dir.join("member/snap");
    std::fs::create_dir_all(&scratch)?;
    let (file, path) = tempfile::Builder::new().prefix(INCOMING_PREFIX).tempfile_in(scratch)?.into_parts();
    let export = ctx.snapshots.clone().begin_backup(Some(file));
    let time = Time::now();
    let file = export()?;
    let summary = backup::verify(&path).map_err(failed)?;
    let (end, revision) = (summary.header.applied.map_or(0, |it| it.index + 1), summary.header.revision);
    Ok((Part { first: 0, end, time, revision, kind: Kind::Backup, bytes: summary.file_bytes }, file))
}

fn pruning(member: &Member, timeline: &str) -> impl FnOnce() -> io::Result<()> + use<> {
    let (options, target, timeline) = (&member.ctx.extras().options, member.target.clone(), timeline.to_owned());
    let count = options.archive.retention;
    let window = options.backup.interval.saturating_mul(count.try_into().unwrap_or(u32::MAX));
    move || prune(&target, timeline, count, window)
}

fn prune(target: &Target, timeline: String, count: usize, window: Duration) -> io::Result<()> {
    let timeline = Timeline::list(&target.destination, timeline)?;
    // One request may delete in any order, and the backups must go before their segments.
    for parts in timeline.expired(count, window, Time::now()).chunk_by(|a, b| a.kind == b.kind) {
        target.destination.delete(&parts.iter().map(|part| part.path(&timeline.name)).collect::<Vec<_>>())?;
    }
    Ok(())
}
