//! Keeps a timeline's record and its files in line: publishes the record, notices other writers and losses, and expires files.

use std::io;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::time::Instant;

use super::super::agreement::{Seen, Votes};
use super::super::backups::Backups;
use super::super::boot::Boot;
use super::super::catalog::Timeline;
use super::super::integrity::Integrity;
use super::super::owner::CHECK_MAX;
use super::super::record::{MIXED_KEYS, Published};
use super::super::record_cache::RecordCache;
use super::super::task::{Member, detached};
use super::super::{audit, retention};
use super::Writer;
use crate::base::planted::{self, Bug};
use crate::base::simulated;

/// How often the files from the newest backup on are listed, the running time is saved, and a failed deletion is repeated.
const RELIST: Duration = Duration::from_secs(10 * 60);

/// How often all files are listed.
const SWEEP: Duration = Duration::from_secs(60 * 60);

impl Writer {
    /// Reads the published record if that is due. Returns `false` if another process has replaced it.
    pub(super) async fn guard(
        &mut self,
        member: &Member,
        record_cache: &mut RecordCache,
        votes: &Votes,
        is_last: bool,
    ) -> io::Result<bool> {
        let every = Some(member.interval).filter(|it| !it.is_zero()).map_or(CHECK_MAX, |it| it.min(CHECK_MAX));
        let is_recent = self.guarded.is_some_and(|at| at.elapsed() < every) && !self.was_paused(member);
        if !self.is_replicated || (is_recent && !is_last) {
            return Ok(true);
        }
        let (name, began) = (self.timeline.name.clone(), Instant::now());
        self.guarded = None;
        let (seen, published) = member.quickly(move |destination| Seen::fetch(destination, &name)).await?;
        match published {
            None if self.uploads[0].is_none() || planted::is(Bug::ArchiveTrustsItself) => {}
            None => {
                votes.require_record_not_elsewhere(seen)?;
                self.was_missing = true;
                tracing::warn!(target: "archive", timeline = self.timeline.name, "the timeline's record is missing or damaged; listing its files");
                self.relist(member, record_cache).await?;
                (self.published, self.swept) = (None, None);
            }
            Some(Published { claim: Some(claim), record, .. })
                if record.writer.process == member.host.owner().process =>
            {
                // The claim is older than this proof, so it is not that of this cluster's next leader.
                if is_last || !member.host.has_quorum().await || member.host.status().leading != Some(self.term) {
                    return Ok(false);
                }
                self.put_record(member, record_cache, false, Some(claim)).await?;
                tracing::warn!(target: "archive", timeline = self.timeline.name, "a copy of this cluster has asked for its timeline, and will begin another");
            }
            Some(published) if self.uploads.contains(&Some(published.upload)) => {
                // The files that were missing with it may be back too.
                if self.was_missing {
                    self.relist(member, record_cache).await?;
                    (self.was_missing, self.swept) = (false, None);
                }
            }
            Some(_) => return Ok(false),
        }
        self.guarded = Some(began);
        Ok(true)
    }

    /// Uploads the record if it has changed or `is_released`. It is read first, because replacing it would hide that it was lost.
    /// Returns `false` if another process has replaced it.
    pub(super) async fn publish(
        &mut self,
        member: &Member,
        record_cache: &mut RecordCache,
        votes: &Votes,
        is_released: bool,
    ) -> io::Result<bool> {
        if !self.is_replicated || (self.state(record_cache) == self.published && !is_released) {
            return Ok(true);
        }
        self.guarded = None;
        if !self.guard(member, record_cache, votes, is_released).await? {
            return Ok(false);
        }
        self.put_record(member, record_cache, is_released, None).await.map(|()| true)
    }

    fn state(&self, record_cache: &RecordCache) -> Option<(u64, u64)> {
        record_cache.agreed().map(|it| (it.generation, self.archived.0))
    }

    async fn put_record(
        &mut self,
        member: &Member,
        record_cache: &RecordCache,
        is_released: bool,
        rejected: Option<u32>,
    ) -> io::Result<()> {
        let (record, upload) = (self.record(record_cache), simulated::number() as u32);
        // The next leader has taken over.
        if record.writer.term != self.term {
            return Ok(());
        }
        let boot = self.earlier.as_ref().map_or_else(|| Boot::of(&*member.host), |(boot, _)| boot.clone());
        let published = Published { record, upload, is_released, rejected, boot, ..Published::default() };
        self.uploads[1] = Some(upload);
        member.quickly(move |destination| published.put(destination)).await?;
        (self.uploads, self.published) = ([Some(upload), None], self.state(record_cache));
        Ok(())
    }

    pub(super) async fn keep_up(
        &mut self,
        member: &Member,
        record_cache: &mut RecordCache,
        (backups, integrity): (&mut Backups, &mut Integrity),
        votes: &Votes,
    ) -> io::Result<()> {
        if let Some(backup) = backups.collect(member, &self.timeline.name) {
            self.timeline.insert(backup);
            self.timeline.segments.retain(|it| it.end >= backup.end.min(self.head.end));
        }
        integrity.collect(member, &mut self.timeline);
        let (before, check) = (self.record(record_cache), member.health.wanted_check());
        let mut record = before.clone();
        if let Some(backup) =
            self.timeline.backups.last().filter(|it| record.backups.last().map(|it| it.end) < Some(it.end))
        {
            record.add_backup(backup.end, backup.revision);
            (record.backed_up, record.backup_recipients) = (record.running, backups.recipients);
        }
        record.adopt(votes);
        record.damaged = integrity.recorded();
        if record.recipients != before.recipients {
            // The segments after a backup that is running get other keys.
            backups.recipients = MIXED_KEYS;
        }
        let saved = record_cache.agreed().map_or(record.running, |it| it.running);
        if record != before || record.running.abs_diff(saved) >= 1000 * RELIST.as_secs() {
            record_cache.store(&*member.host, record.clone()).await?;
        }
        if record.retention != before.retention {
            tracing::warn!(target: "archive", before = ?before.retention, now = ?record.retention, "a majority of the voters has changed the retention");
        }
        if self.listed.elapsed() >= RELIST || member.health.read(|it| it.listed_check) < check {
            self.relist(member, record_cache).await?;
            integrity.collect(member, &mut self.timeline);
            if member.health.read(|it| it.listed_check) < check {
                integrity.check(member, &mut self.timeline).await;
            }
            self.report(member, record_cache);
            member.health.update(|it| it.listed_check = check);
        }
        if self.is_replicated { self.expire(member, record_cache, integrity, votes).await } else { Ok(()) }
    }

    async fn relist(&mut self, member: &Member, record_cache: &mut RecordCache) -> io::Result<()> {
        let (destination, name) = (member.target.destination.clone(), self.timeline.name.clone());
        let listed = detached(move || Timeline::list_recent(&destination, name)).await?;
        if !planted::is(Bug::ArchiveTrustsItself) {
            self.timeline = listed;
        }
        self.listed = Instant::now();
        self.take_listing(member, record_cache).await
    }

    /// Reports what `self.timeline` lacks, and records the backups that an earlier leader or release has not.
    pub(super) async fn take_listing(&mut self, member: &Member, record_cache: &mut RecordCache) -> io::Result<()> {
        let mut record = self.record(record_cache);
        let listed_from = self.timeline.backups.last().map_or(0, |it| it.end);
        member.report_losses(audit::losses(&self.timeline, &record, listed_from), false);
        let known = record.backups.last().copied();
        self.timeline.backups.iter().for_each(|it| record.add_backup(it.end, it.revision));
        let Some(newest) = self.timeline.backups.last().filter(|_| record.backups.last().copied() != known) else {
            return Ok(());
        };
        // A wrong clock can only make the next backup early.
        record.backed_up = record.running.saturating_sub(member.host.now().distance(newest.time).as_millis() as i64);
        record_cache.store(&*member.host, record).await
    }

    async fn expire(
        &mut self,
        member: &Member,
        record_cache: &mut RecordCache,
        integrity: &mut Integrity,
        votes: &Votes,
    ) -> io::Result<()> {
        if let Some(sweep) = &mut self.sweep {
            let Some(result) = sweep.now_or_never() else { return Ok(()) };
            self.sweep = None;
            let deleted = result.and_then(|mut swept| {
                swept.losses.extend(integrity.losses(record_cache.present().kept_from));
                member.report_losses(swept.losses, true);
                swept.deleted
            });
            member.report_deletion(deleted);
        }
        let mut record = self.record(record_cache);
        let is_waiting = integrity.is_busy() || self.held.is_some_and(|at| at.elapsed() < CHECK_MAX);
        let verified = integrity.take_base();
        if let Some(index) = retention::kept_from(&record, &self.timeline.backups).filter(|_| !is_waiting) {
            let hold = member.quickly(retention::hold_reason).await;
            if !matches!(hold, Ok(None)) {
                self.held = Some(Instant::now());
                // Uploads do not depend on expiry.
                if let Err(error) = hold {
                    member.report_deletion(Err(error));
                }
            } else if let Some(index) = verified.filter(|it| record.kept_from < *it && *it <= index) {
                record.keep_from(index);
                record_cache.store(&*member.host, record).await?;
                self.timeline.backups.retain(|it| it.end >= index);
                // A full destination rejects it. It is then published after the deletion.
                if let Ok(false) = self.publish(member, record_cache, votes, false).await {
                    return Ok(());
                }
                self.swept = None;
            } else {
                integrity.read_base(member, &self.timeline, index);
            }
        }
        let every = if member.health.read(|it| it.expiry_error.is_some()) { RELIST } else { SWEEP };
        if self.swept.is_none_or(|at| at.elapsed() >= every) {
            let (destination, record) = (member.target.destination.clone(), self.record(record_cache));
            self.swept = Some(Instant::now());
            self.sweep = Some(detached(move || retention::sweep(&destination, &record)).boxed());
            integrity.has_read_newest = false;
        }
        if !integrity.has_read_newest && !integrity.is_busy() {
            integrity.read_newest(member, &self.timeline);
        }
        Ok(())
    }
}
