//! The archive's backups. One runs at a time, beside the segments, and goes on if the leader changes.

use std::fs::File;
use std::io::{self, Seek as _};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tempfile::NamedTempFile;
use tokio::time::Instant;

use super::catalog::{Kind, Part, Timeline};
use super::record::{Record, digest};
use super::task::{Member, Target, detached};
use super::{Time, envelope, integrity};
use crate::base::files::failed;
use crate::offline::backup;

/// The pause after a backup is a second, doubled for each failure in a row, up to this.
const PAUSE_MAX: Duration = Duration::from_secs(5 * 60);

#[derive(Default)]
pub(super) struct Backups {
    /// With its timeline.
    running: Option<(String, BoxFuture<'static, io::Result<Part>>)>,
    not_before: Option<Instant>,
    failures: u32,
    /// The digest of the last one's recipients.
    pub(super) recipients: u32,
    /// Where the last gap that was reported begins.
    gap: Option<u64>,
}

impl Backups {
    /// Returns a finished backup of `timeline`.
    pub(super) fn collect(&mut self, member: &Member, timeline: &str) -> Option<Part> {
        let (name, running) = self.running.as_mut()?;
        let (result, is_own) = (running.now_or_never()?, name == timeline);
        self.failures = if result.is_ok() { 0 } else { self.failures + 1 };
        member.health.update(|it| it.backup_error = result.as_ref().err().map(ToString::to_string));
        let pause = Duration::from_secs(2_u64.saturating_pow(self.failures));
        let pause = pause.min(PAUSE_MAX).min(member.backup_interval);
        (self.running, self.not_before) = (None, Some(Instant::now() + pause));
        result.ok().filter(|_| is_own)
    }

    /// Reports once that the newest backup does not lead to `end`.
    pub(super) fn report_gap(&mut self, member: &Member, timeline: &Timeline, end: u64) {
        let Some(chain) = timeline.backups.last().map(|backup| timeline.chain(backup)) else { return };
        if chain.end < end && self.gap.replace(chain.end) != Some(chain.end) {
            member.metrics.gaps.inc();
            tracing::error!(target: "archive", timeline = timeline.name, after_revision = chain.revision, after_time = %chain.time, "the archive has a gap; a new backup will close it");
        }
    }

    /// Whether the newest backup is too old, or does not lead to the `end` of the segments. Without segments, `end` is `None`.
    pub(super) fn is_due(&self, member: &Member, timeline: &Timeline, record: &Record, end: Option<u64>) -> bool {
        if self.running.is_some() || self.not_before.is_some_and(|at| Instant::now() < at) {
            return false;
        }
        let Some(newest) = timeline.backups.last() else { return true };
        let between = |from: i64, to: i64| Duration::from_millis(to.saturating_sub(from).max(0).unsigned_abs());
        let age = between(record.backed_up, record.running);
        let is_behind = match end {
            Some(end) => timeline.chain(newest).end < end,
            // As with scheduled backups, young data does not wait for the interval.
            None => {
                let data_age = between(record.backups.first().map_or(0, |it| it.running), record.backed_up).as_secs();
                let is_early = age >= crate::offline::backup::early::early_gap(newest.revision, newest.bytes, data_age);
                newest.end < record.newest_end() || (is_early && member.host.status().revision != newest.revision)
            }
        };
        // A new key should restore without the old one.
        is_behind || record.backup_recipients != digest(&record.recipients) || age >= member.backup_interval
    }

    /// Without `recipients`, the backup is not packed.
    pub(super) fn begin(&mut self, member: &Member, timeline: &str, recipients: Option<Vec<String>>) {
        let (host, target, name) = (member.host.clone(), member.target.clone(), timeline.to_owned());
        self.recipients = digest(recipients.as_deref().unwrap_or_default());
        let failures = member.metrics.failures.clone();
        let running = detached(move || {
            let exported = host.export();
            // A hung upload must keep neither the log nor the state open.
            drop(host);
            let uploaded = exported.and_then(|(file, time)| {
                let (part, mut file) = prepare(file, time, recipients.as_deref(), &target)?;
                target.require_room(part.bytes)?;
                integrity::put_checksum(&target.destination, &name, &part, checksum(&mut file)?)?;
                target.destination.upload(&part.path(&name), &file).map(|()| part)
            });
            match &uploaded {
                Ok(part) => {
                    tracing::info!(target: "archive", destination = %target.destination, path = part.path(&name), "archived a backup")
                }
                Err(error) => {
                    failures.inc();
                    tracing::error!(target: "archive", destination = %target.destination, %error, "cannot archive a backup; see docs/runbooks/failing-archive.md");
                }
            }
            uploaded
        });
        self.running = Some((timeline.to_owned(), running.boxed()));
    }
}

fn checksum(file: &mut File) -> io::Result<u32> {
    file.rewind()?;
    let mut writer = crc32c::Crc32cWriter::new(io::sink());
    io::copy(&mut io::BufReader::with_capacity(1 << 20, file), &mut writer)?;
    Ok(writer.crc32c())
}

/// Verifies and packs a backup, and returns it as a file without a name.
fn prepare(
    backup: NamedTempFile,
    time: Time,
    recipients: Option<&[String]>,
    target: &Target,
) -> io::Result<(Part, File)> {
    let (mut file, path) = backup.into_parts();
    let header = backup::verify(&path).map_err(failed)?.header;
    if let Some(recipients) = recipients {
        let packed = tempfile::tempfile_in(path.parent().unwrap_or(&path))?;
        file.rewind()?;
        let mut output = Sparing { file: packed, target, unchecked: 0 };
        envelope::pack(recipients, &mut file, &mut output)?;
        file = output.file;
    }
    let (end, bytes) = (header.applied.map_or(0, |it| it.index + 1), file.metadata()?.len());
    Ok((Part { first: 0, end, time, revision: header.revision, kind: Kind::Backup, bytes }, file))
}

/// A file on the data's disk that does not take its last space, and is synced in steps, so that it holds up no sync of the log.
struct Sparing<'a> {
    file: File,
    target: &'a Target,
    unchecked: u64,
}

impl io::Write for Sparing<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        const STEP_BYTES: u64 = 8 << 20;
        if self.unchecked >= STEP_BYTES {
            self.file.sync_data()?;
            if !(self.target.can_spare)(STEP_BYTES) {
                return Err(io::Error::other("the data's disk has no room for a compressed copy of the database"));
            }
            self.unchecked = 0;
        }
        self.file.write(bytes).inspect(|count| self.unchecked += *count as u64)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
