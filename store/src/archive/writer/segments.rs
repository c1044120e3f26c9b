//! Collects applied log entries, and uploads them as segments. No segment has entries from both sides of a jump of the clock.

use std::io;

use tokio::time::Instant;

use super::super::boot::Pause;
use super::super::catalog::Part;
use super::super::record::Break;
use super::super::record_cache::RecordCache;
use super::super::segment::{FULL_BYTES, Segment, entry_bytes};
use super::super::task::{Member, detached};
use super::{Writer, nothing_before};
use crate::base::planted::{self, Bug};
use crate::base::time::clock::SKEW_MAX;
use crate::raft;
use crate::state::apply::stamp::Stamp;
use crate::state::command::VERSION;
use crate::storage::log::Entry;

/// So many bytes do not wait for the interval.
const EARLY_BYTES: usize = 4 << 20;

/// The upload of a smaller segment is repeated soon if it hangs.
const SMALL_BYTES: usize = 256 << 10;

/// One for each entry of commands.
fn stamps(entries: &[Entry]) -> impl Iterator<Item = Option<Stamp>> {
    entries.iter().filter(|entry| entry.payload.first() == Some(&VERSION)).map(|entry| Stamp::of(&entry.payload))
}

/// Whether the entry `next` has been applied, and the log no longer has it.
pub(super) async fn is_purged(member: &Member, next: u64) -> io::Result<bool> {
    Ok(next < member.host.position().await?.0 && member.host.read(next, next + 1, 0).await?.is_empty())
}

impl Writer {
    /// Uploads a segment if it `is_due` or large enough. Returns `false` if entries were left for the next one.
    pub(super) async fn upload_changes(
        &mut self,
        member: &Member,
        record_cache: &mut RecordCache,
        is_due: bool,
    ) -> io::Result<bool> {
        let (host, began) = (&*member.host, member.host.now());
        let is_current = is_due && host.has_quorum().await;
        let (mut applied, mut revision) = host.position().await?;
        if !self.read_log(member, applied).await? && self.pending.is_empty() {
            // The log is not held during a gap. The hold must begin again at once, or a purge would open the next gap.
            (applied, revision) = host.position().await?;
            host.keep_from(applied);
            self.head = nothing_before((applied, revision), host.now());
        }
        let mut detector = self.detector;
        if let Some(jump) = self.next_jump(member, applied, &mut detector) {
            if self.scanned > 0 {
                self.upload_entries(member, record_cache, self.scanned, None).await?;
            }
            self.record_break(member, record_cache, jump).await?;
            // An entry at the jump is taken again, which changes nothing.
            self.detector = detector;
            return Ok(false);
        }
        let is_exact = self.head.end + self.pending.len() as u64 == applied;
        if is_exact && !is_current && self.pending_bytes < if is_due { 1 } else { EARLY_BYTES } {
            return Ok(true);
        }
        let exact = is_exact.then_some((revision, is_current.then_some(began)));
        self.upload_entries(member, record_cache, self.pending.len(), exact).await?;
        Ok(is_exact)
    }

    /// Fills `pending` with the entries before `applied`. Returns `false` if the log no longer has the next one.
    async fn read_log(&mut self, member: &Member, applied: u64) -> io::Result<bool> {
        loop {
            let next = self.head.end + self.pending.len() as u64;
            if next >= applied || self.pending_bytes >= FULL_BYTES {
                return Ok(true);
            }
            let entries = member.host.read(next, applied, FULL_BYTES - self.pending_bytes).await?;
            if entries.is_empty() {
                return Ok(false);
            }
            self.pending_bytes += entries.iter().map(entry_bytes).sum::<usize>();
            self.pending.extend(entries);
        }
    }

    /// Shows the detector all times up to the next jump. `after` gets its state behind that jump.
    fn next_jump(&mut self, member: &Member, applied: u64, after: &mut super::ClockJumpDetector) -> Option<Break> {
        while let Some(entry) = self.pending.get(self.scanned) {
            let jump = Stamp::of(&entry.payload).and_then(|it| after.entry(entry.id.index, entry.id.term, it.time));
            if jump.is_some() {
                return jump;
            }
            (self.detector, self.scanned) = (*after, self.scanned + 1);
        }
        if self.head.end + self.pending.len() as u64 == applied && member.host.status().leading == Some(self.term) {
            let jump = after.tick(applied, self.term, member.host.now());
            if jump.is_some() {
                return jump;
            }
            (self.detector, self.earlier) = (*after, None);
        }
        None
    }

    async fn record_break(
        &mut self,
        member: &Member,
        record_cache: &mut RecordCache,
        mut jump: Break,
    ) -> io::Result<()> {
        if let Some((_, pause)) = &self.earlier {
            if let Pause::Step(set_by) = *pause {
                (jump.is_step, jump.set_by) = (true, set_by);
            }
            jump.is_unproven = *pause == Pause::Unknown && jump.before < jump.after;
        }
        let mut record = self.record(record_cache);
        // An earlier leader may have recorded it, and not uploaded the segment.
        if !record.breaks.iter().any(|it| it.index == jump.index && it.after.distance(jump.after) <= SKEW_MAX) {
            record.add_break(jump);
            record_cache.store(&*member.host, record).await?;
            if jump.after < jump.before {
                tracing::warn!(target: "archive", from = %jump.before, to = %jump.after, "the leaders' clock went back; a restore may not find these times");
            }
        }
        self.head.time = jump.after;
        Ok(())
    }

    /// Uploads the first `count` pending entries. If they end at the state, `exact` has its revision, and a time at which no
    /// other write had been acknowledged, if there is one.
    async fn upload_entries(
        &mut self,
        member: &Member,
        record_cache: &mut RecordCache,
        count: usize,
        exact: Option<(i64, Option<super::Time>)>,
    ) -> io::Result<()> {
        let stamps: Vec<Option<Stamp>> = stamps(&self.pending[..count]).collect();
        let newest = stamps.iter().map(|stamp| stamp.map_or_else(|| member.host.now(), |it| it.time)).max();
        let time = newest.max(exact.and_then(|it| it.1)).unwrap_or(self.head.time);
        let at_least = || stamps.iter().flatten().map(|it| it.revision).fold(self.head.revision, i64::max);
        let (first, revision) = (self.head.end, exact.map_or_else(at_least, |it| it.0));
        if first > self.archived.0 {
            let mut record = self.record(record_cache);
            record.add_gap(self.archived.0, first);
            record.end = first;
            record_cache.store(&*member.host, record).await?;
            self.archived.0 = first;
        }
        let part = Part { first, end: first + count as u64, time, revision: revision.max(1), ..self.head };
        self.upload(member, record_cache, part, exact.is_some()).await?;
        self.pending_bytes -= self.pending.drain(..count).map(|it| entry_bytes(&it)).sum::<usize>();
        self.scanned -= count;
        self.archived = self.archived.max((part.end, revision));
        member.host.set_archived(part.end);
        Ok(())
    }

    /// After a failure the file may exist all the same. The next one then overlaps it.
    pub(super) async fn upload(
        &mut self,
        member: &Member,
        record_cache: &RecordCache,
        part: Part,
        is_exact: bool,
    ) -> io::Result<()> {
        let entries = self.pending[..(part.end - part.first) as usize].to_vec();
        let mut segment = Segment { is_exact, history: member.host.history(), entries };
        if self.uploaded.is_none() && planted::is(Bug::ArchiveSkipsEntry) {
            segment.entries.iter_mut().take(8).for_each(|entry| entry.payload = raft::seed::blank_entry());
        }
        let (began, recipients) = (Instant::now(), self.is_replicated.then(|| record_cache.present().recipients));
        // Before entries without times, an empty segment shows until when nothing changed.
        let has_times = stamps(&segment.entries).all(|it| it.is_some());
        let is_replaced = |it: &&Part| has_times && it.is_empty() && it.end == part.first;
        let replaced: Vec<Part> = self.timeline.segments.iter().filter(is_replaced).copied().collect();
        let (target, timeline, old) = (member.target.clone(), self.timeline.name.clone(), replaced.clone());
        let upload = detached(move || {
            let (part, bytes) = segment.encode(&timeline, part, recipients.as_deref())?;
            let path = part.path(&timeline);
            target.require_room(part.bytes)?;
            match bytes.len() {
                ..SMALL_BYTES => target.quickly(&|destination| destination.put(&path, bytes.clone()))?,
                _ => target.destination.put(&path, bytes)?,
            }
            let old: Vec<String> = old.iter().filter(|it| **it != part).map(|it| it.path(&timeline)).collect();
            // A bucket may forbid deletions. The probe reports that.
            if !old.is_empty() {
                target.quickly(&|destination| destination.delete(&old)).ok();
            }
            Ok(part)
        });
        self.head = upload.await?;
        self.uploaded = Some(began);
        replaced.iter().for_each(|part| self.timeline.remove(part));
        self.timeline.insert(self.head);
        Ok(())
    }
}
