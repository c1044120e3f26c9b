//! One leader's work on the archive. [`segments`] uploads the log, and [`upkeep`] keeps the record and the files in line.

mod segments;
mod upkeep;

use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;

use super::Time;
use super::agreement::Votes;
use super::backups::Backups;
use super::boot::{Boot, Pause};
use super::catalog::{Kind, Part, Timeline};
use super::clock_jumps::ClockJumpDetector;
use super::integrity::Integrity;
use super::record::Record;
use super::record_cache::{self, RecordCache};
use super::report::Newest;
use super::resume::{self, Found, Past};
use super::retention::Swept;
use super::task::Member;
use crate::storage::log::Entry;

/// A writer that was paused for so long checks the timeline first: its machine may have been reverted to a snapshot.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Without a published record, only a new listing shows what others have written.
const UNGUARDED_MAX: Duration = Duration::from_secs(60);

/// What a process keeps from one term to the next.
pub(super) struct Lasting {
    pub(super) record_cache: RecordCache,
    /// The first term in which this process has heard from a leader.
    pub(super) first_led: Option<u64>,
    backups: Backups,
    integrity: Integrity,
}

impl Lasting {
    pub(super) fn new() -> Lasting {
        Lasting {
            record_cache: RecordCache::new(),
            first_led: None,
            backups: Backups::default(),
            integrity: Integrity::default(),
        }
    }
}

pub(super) struct Writer {
    term: u64,
    /// Whether the record is in Raft and at the destination, and files are packed.
    is_replicated: bool,
    /// Without the segments before its newest backup.
    timeline: Timeline,
    /// The last segment; or, at a beginning and after a gap, an empty one that is not in the archive.
    head: Part,
    /// The record's `end` and `revision`, which advance with each segment.
    archived: (u64, i64),
    /// The entries after `head`, and their bytes.
    pending: Vec<Entry>,
    pending_bytes: usize,
    /// It has taken the times of the first `scanned` pending entries.
    detector: ClockJumpDetector,
    scanned: usize,
    /// Until the detector has come to this writer's own clock: the boot of the writer before, and what lies between the two.
    earlier: Option<(Option<Boot>, Pause)>,
    /// When this writer began its last upload of a segment.
    uploaded: Option<Instant>,
    /// The uploads that the published record may be from: the last that succeeded, and the last that was tried.
    uploads: [Option<u32>; 2],
    /// The generation and the end that were last published.
    published: Option<(u64, u64)>,
    /// When the published record, the hold, the newest files and all files were last read.
    guarded: Option<Instant>,
    held: Option<Instant>,
    listed: Instant,
    swept: Option<Instant>,
    sweep: Option<BoxFuture<'static, io::Result<Swept>>>,
    /// Whether the published record was missing when it was last read.
    was_missing: bool,
    stepped: Time,
}

fn nothing_before((end, revision): (u64, i64), time: Time) -> Part {
    Part { first: end, end, time, revision, kind: Kind::Segment, bytes: 0 }
}

impl Writer {
    pub(super) async fn resume(member: &Member, term: u64, lasting: &mut Lasting, votes: &Votes) -> io::Result<Writer> {
        let (host, is_replicated) = (&*member.host, record_cache::is_replicated(&*member.host));
        let past = Past { record_cache: &mut lasting.record_cache, first_led: lasting.first_led };
        let Found { timeline, head, published, .. } = resume::take_over(member, term, past, votes).await?;
        let detector = head
            .as_ref()
            .map(|(part, header)| ClockJumpDetector::after(part.end, part.time, header.history.applied.term));
        let (record, now) = (lasting.record_cache.present(), Instant::now());
        let head = head.map_or_else(|| nothing_before((record.end, record.revision), host.now()), |(part, _)| part);
        host.keep_from(head.end);
        let boot = published.as_ref().and_then(|it| it.boot.clone());
        let has_majority_clock = votes.0.len() > 2 && votes.clock_offset().is_some();
        let pause = Boot::pause(boot.as_ref(), Boot::of(host).as_ref(), has_majority_clock);
        let mut detector = detector.unwrap_or_default();
        detector.expects_step = matches!(pause, Pause::Step(_));
        let mut writer = Writer {
            term,
            is_replicated,
            timeline,
            head,
            archived: (record.end, record.revision),
            pending: Vec::new(),
            pending_bytes: 0,
            detector,
            scanned: 0,
            earlier: Some((boot, pause)),
            uploaded: None,
            uploads: [published.map(|it| it.upload), None],
            published: None,
            guarded: Some(now),
            held: None,
            listed: now,
            swept: None,
            sweep: None,
            was_missing: false,
            stepped: host.now(),
        };
        lasting.integrity.resume(member, &record);
        member.health.update(|it| it.timeline = Some(record.timeline));
        writer.take_listing(member, &mut lasting.record_cache).await?;
        Ok(writer)
    }

    /// Whether it may go on. `term` is the one that the member leads.
    pub(super) fn is_current(&self, member: &Member, term: Option<u64>) -> bool {
        let is_fresh = || self.listed.elapsed() < UNGUARDED_MAX && !self.was_paused(member);
        term.is_none_or(|term| term == self.term)
            && self.is_replicated == record_cache::is_replicated(&*member.host)
            && (self.is_replicated || is_fresh())
    }

    fn was_paused(&self, member: &Member) -> bool {
        member.host.now().distance(self.stepped) >= PAUSE_MAX
    }

    /// The record with what only the writer knows.
    fn record(&self, record_cache: &RecordCache) -> Record {
        Record { end: self.archived.0, revision: self.archived.1, ..record_cache.present() }
    }

    /// Does what is due. With `is_last`, nothing waits for its interval, and nothing begins. Returns `false` if another process
    /// has written to the timeline.
    pub(super) async fn step(
        &mut self,
        member: &Member,
        lasting: &mut Lasting,
        votes: &Votes,
        is_last: bool,
    ) -> io::Result<bool> {
        let Lasting { record_cache, backups, integrity, .. } = lasting;
        if !self.guard(member, record_cache, votes, is_last).await? {
            return Ok(false);
        }
        self.stepped = member.host.now();
        if !is_last {
            // Before any upload, because a full destination gets room only from expiry.
            self.keep_up(member, record_cache, (backups, integrity), votes).await?;
            self.report(member, record_cache);
        }
        let (uploaded, has_changes) = (self.uploaded, !member.interval.is_zero());
        if has_changes {
            let is_due = is_last || self.uploaded.is_none_or(|at| at.elapsed() >= member.interval);
            while !self.upload_changes(member, record_cache, is_due).await? && is_last {}
        }
        if !self.publish(member, record_cache, votes, is_last).await? {
            return Ok(false);
        }
        // With segments only after an upload, so that no backup is prepared for a destination that is down.
        if !is_last && (!has_changes || self.uploaded != uploaded) {
            self.back_up(member, record_cache, backups, has_changes).await?;
        }
        self.report(member, record_cache);
        Ok(true)
    }

    async fn back_up(
        &mut self,
        member: &Member,
        record_cache: &mut RecordCache,
        backups: &mut Backups,
        has_changes: bool,
    ) -> io::Result<()> {
        let (record, end) = (self.record(record_cache), has_changes.then_some(self.head.end));
        end.inspect(|end| backups.report_gap(member, &self.timeline, *end));
        if backups.is_due(member, &self.timeline, &record, end) && member.host.has_quorum().await {
            // Within a gap, no segment would continue the backup, and another would be needed at once.
            if has_changes && segments::is_purged(member, self.head.end).await? {
                return Ok(());
            }
            if !has_changes {
                let marker = nothing_before((member.host.position().await?.0, 0), member.host.now());
                self.upload(member, record_cache, marker, false).await?;
            }
            backups.begin(member, &self.timeline.name, self.is_replicated.then_some(record.recipients));
        }
        Ok(())
    }

    fn report(&self, member: &Member, record_cache: &RecordCache) {
        let newest = self.timeline.backups.last().map(|backup| {
            let chain = self.timeline.chain(backup);
            // The head has the present clock's time, also if an earlier file has a wrong one.
            let time = if chain.end == self.head.end && !self.head.is_marker() { self.head.time } else { chain.time };
            Newest { revision: chain.revision, time, is_whole: chain.end >= self.archived.0 }
        });
        member.metrics.show(newest);
        let keys = match record_cache.agreed().zip(self.timeline.backups.last()) {
            Some((record, backup)) => record.keys_from(backup.end).map(<[String]>::to_vec),
            None => Some(Vec::new()),
        };
        member.health.update(|it| (it.newest, it.newest_keys) = (Some(newest), keys));
    }
}
