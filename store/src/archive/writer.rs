//! One leader's work on the archive: collects applied log entries, and uploads them as segments.

use std::time::Duration;
use std::{io, mem};

use tokio::time::Instant;

use super::backups::Backups;
use super::catalog::{self, Kind, Part, Timeline};
use super::segment::{FULL_BYTES, Segment, entry_bytes};
use super::task::{Member, detached};
use super::{Time, resume};
use crate::apply::{VERSION, stamp::Stamp};
use crate::log::{self, Entry};
use crate::planted::{self, NamedBug};
use crate::{raft, simulated};

/// So many bytes do not wait for the interval.
const EARLY_BYTES: usize = 4 << 20;

/// How often the archive is listed again, which notices files that someone has deleted.
const RELIST: Duration = Duration::from_secs(10 * 60);

/// A writer that was paused for so long lists the archive again: its machine may have been reverted to a snapshot.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// How long a segment waits for proof that it is current.
const BARRIER_MAX: Duration = Duration::from_secs(1);

pub(super) struct Writer {
    term: u64,
    timeline: Timeline,
    /// The last segment; or, at a beginning and after a gap, an empty one that is not in the archive.
    head: Part,
    /// The entries after `head`.
    pending: Vec<Entry>,
    pending_bytes: usize,
    relist_at: Instant,
    /// When this writer began its last upload.
    uploaded: Option<Instant>,
    stepped: Time,
}

fn nothing_before((end, revision): (u64, i64)) -> Part {
    Part { first: end, end, time: Time::now(), revision, kind: Kind::Segment, bytes: 0 }
}

async fn position(member: &Member) -> io::Result<(u64, i64)> {
    let feed = member.feed.clone();
    simulated::blocking(move || feed.position()).await?
}

/// Whether the state has every write that was acknowledged before the call.
async fn has_quorum(member: &Member) -> bool {
    tokio::time::timeout(BARRIER_MAX, member.ctx.consensus.read_barrier()).await == Ok(Ok(()))
}

impl Writer {
    pub(super) async fn resume(member: &Member, term: u64, backups: &mut Backups) -> io::Result<Writer> {
        let archived = member.feed.archived();
        let (timeline, head) = resume::find(member).await?;
        if head.map_or(0, |head| head.end) < archived && (head.is_some() || !timeline.is_fork()) {
            backups.report_loss(member, archived);
        }
        let head = head.unwrap_or(nothing_before(position(member).await?));
        member.feed.keep_from(head.end);
        let (relist_at, stepped) = (Instant::now() + RELIST, Time::now());
        Ok(Writer { term, timeline, head, pending: Vec::new(), pending_bytes: 0, relist_at, uploaded: None, stepped })
    }

    pub(super) fn timeline(&self) -> &str {
        &self.timeline.name
    }

    /// Whether it may go on without listing the archive again. `term` is the one that the member leads.
    pub(super) fn is_current(&self, term: Option<u64>) -> bool {
        term.is_none_or(|term| term == self.term)
            && Instant::now() < self.relist_at
            && Time::now().distance(self.stepped) < PAUSE_MAX
    }

    /// Does what is due. With `is_last`, nothing waits for its interval, and no backup begins.
    pub(super) async fn step(&mut self, member: &Member, backups: &mut Backups, is_last: bool) -> io::Result<()> {
        backups.collect(member, &mut self.timeline);
        self.report(member);
        let interval = member.ctx.extras().options.archive.interval;
        if interval.is_zero() {
            self.step_without_changes(member, backups, is_last).await?;
        } else {
            let is_due = is_last || self.uploaded.is_none_or(|at| at.elapsed() >= interval);
            let uploaded = self.uploaded;
            while !self.upload_changes(member, is_due).await? && is_last {}
            // Only after an upload, so that no backup is prepared for a destination that is down.
            if self.uploaded != uploaded && !is_last {
                backups.report_gap(member, &self.timeline, self.head.end);
                if backups.is_due(member, &self.timeline, Some(self.head.end)) && has_quorum(member).await {
                    backups.begin(member, &self.timeline.name);
                }
            }
        }
        self.report(member);
        self.stepped = Time::now();
        Ok(())
    }

    async fn step_without_changes(&mut self, member: &Member, backups: &mut Backups, is_last: bool) -> io::Result<()> {
        if !is_last && backups.is_due(member, &self.timeline, None) && has_quorum(member).await {
            let marker = Part { revision: 0, ..nothing_before(position(member).await?) };
            self.upload(member, marker, false).await?;
            backups.begin(member, &self.timeline.name);
        }
        Ok(())
    }

    /// Uploads a segment if it `is_due` or large enough. Returns `false` if entries were left for the next one.
    async fn upload_changes(&mut self, member: &Member, is_due: bool) -> io::Result<bool> {
        let began = Time::now();
        let is_current = is_due && has_quorum(member).await;
        let (applied, revision) = position(member).await?;
        if !self.read_log(member, applied).await? && self.pending.is_empty() {
            self.head = nothing_before((applied, revision));
        }
        let end = self.head.end + self.pending.len() as u64;
        let is_exact = end == applied;
        if is_exact && !is_current && self.pending_bytes < if is_due { 1 } else { EARLY_BYTES } {
            return Ok(true);
        }
        let commands = self.pending.iter().filter(|entry| entry.payload.first() == Some(&VERSION));
        let newest = commands.map(|entry| Stamp::of(&entry.payload).map_or_else(Time::now, |it| it.time)).max();
        let time = newest.max((is_exact && is_current).then_some(began)).unwrap_or(self.head.time);
        let stamped = || self.pending.iter().filter_map(|entry| Stamp::of(&entry.payload)).map(|it| it.revision);
        let revision = if is_exact { revision } else { stamped().fold(self.head.revision, i64::max) };
        self.upload(member, Part { first: self.head.end, end, time, revision, ..self.head }, is_exact).await?;
        Ok(is_exact)
    }

    /// Fills `pending` with the entries before `applied`. Returns `false` if the log no longer has the next one.
    async fn read_log(&mut self, member: &Member, applied: u64) -> io::Result<bool> {
        loop {
            let next = self.head.end + self.pending.len() as u64;
            if next >= applied || self.pending_bytes >= FULL_BYTES {
                return Ok(true);
            }
            let (feed, room) = (member.feed.clone(), FULL_BYTES - self.pending_bytes);
            let entries = match simulated::blocking(move || feed.read(next, applied, room)).await? {
                Ok(entries) if !entries.is_empty() => entries,
                // The log ends before the state while a snapshot is installed.
                Ok(_) | Err(log::Error::Purged { .. }) => return Ok(false),
                Err(error) => return Err(io::Error::other(error)),
            };
            self.pending_bytes += entries.iter().map(entry_bytes).sum::<usize>();
            self.pending.extend(entries);
        }
    }

    async fn upload(&mut self, member: &Member, part: Part, is_exact: bool) -> io::Result<()> {
        let mut segment = Segment { is_exact, history: member.feed.history(), entries: mem::take(&mut self.pending) };
        self.pending_bytes = 0;
        let is_first = self.uploaded.replace(Instant::now()).is_none();
        if is_first && planted::is(NamedBug::ArchiveSkipsEntry) {
            segment.entries.iter_mut().take(8).for_each(|entry| entry.payload = raft::seed::blank_entry());
        }
        let part = Part { bytes: segment.bytes() as u64, ..part };
        let is_replaced = |it: &&Part| it.is_empty() && it.end == part.first && it.name() != part.name();
        let replaced: Vec<Part> = self.timeline.segments.iter().filter(is_replaced).copied().collect();
        let paths: Vec<String> = replaced.iter().map(|it| it.path(&self.timeline.name)).collect();
        // While this cluster was idle, a copy of it may have continued the timeline.
        let idle_at = (!is_first && self.head.is_empty() && part.end > self.head.end).then_some(self.head);
        let (target, timeline) = (member.target.clone(), self.timeline.name.clone());
        let upload = detached(move || {
            if let Some(head) = idle_at {
                let later = catalog::list(&target.destination, &timeline, Kind::Segment, &head.name())?.0;
                if later.iter().any(|it| it.end > head.end) {
                    return Err(io::Error::other(format!("another leader has written to {timeline}")));
                }
            }
            let path = part.path(&timeline);
            let bytes = segment.encode(&path);
            drop(segment);
            target.require_room(bytes.len() as u64)?;
            target.destination.put(&path, bytes)?;
            // A bucket may forbid deletions. Retention reports that.
            if !paths.is_empty() {
                target.destination.delete(&paths).ok();
            }
            Ok(())
        });
        upload.await?;
        replaced.iter().for_each(|part| self.timeline.remove(part));
        self.timeline.insert(part);
        self.head = part;
        member.feed.set_archived(part.end);
        Ok(())
    }

    fn report(&self, member: &Member) {
        let chain = self.timeline.backups.last().map(|backup| self.timeline.chain(backup));
        member.metrics.revision.set(chain.as_ref().map_or(0, |it| it.revision));
        member.metrics.time.set(chain.map_or(0.0, |it| it.time.since(Time(0)).as_secs_f64()));
    }
}
