//! Applies a chain's segments to the state of its backup, up to a point.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};

use super::catalog::Part;
use super::point::Visit;
use super::segment::{Segment, damaged};
use super::{Change, Point, Time};
use crate::apply::batches::Tracked;
use crate::apply::stamp::{Stamp, commands_length};
use crate::apply::{Applier, decode_header, encode_header};
use crate::engine::Engine;
use crate::log::{Entry, LogId};
use crate::mvcc::Mvcc;
use crate::planted::{self, NamedBug};
use crate::raft::History;
use crate::raft::offline::{Content, content};
use crate::recovery::{failed, offline_applier};
use crate::watch::Kind;

/// Bytes of entries that are applied in one batch.
const GROUP_BYTES: usize = 256 << 10;

/// Leaders' clocks may differ by this much before a time counts as ambiguous.
const SKEW_MAX: Duration = Duration::from_secs(1);

pub(super) struct Replay<'a, 'v> {
    mvcc: Mvcc,
    applier: Applier,
    point: Point,
    visit: &'a mut Visit<'v>,
    /// Entries that wait for one batch, and their bytes and number of requests.
    group: Vec<(LogId, Option<Time>, Bytes)>,
    group_size: (usize, i64),
    history: Option<History>,
    /// The index of the next entry.
    next: u64,
    /// Of the last entry or the backup.
    pub(super) time: Option<Time>,
}

impl<'a, 'v> Replay<'a, 'v> {
    pub(super) fn new(
        engine: &Arc<dyn Engine>,
        backup: &Part,
        point: Point,
        visit: &'a mut Visit<'v>,
    ) -> io::Result<Self> {
        let (mvcc, applier) = offline_applier(engine)?;
        let (next, time) = (backup.end, Some(backup.time));
        Ok(Replay { mvcc, applier, point, visit, group: Vec::new(), group_size: (0, 0), history: None, next, time })
    }

    pub(super) fn revision(&self) -> i64 {
        self.mvcc.revision()
    }

    /// Whether the point is a revision that has been reached.
    pub(super) fn is_done(&self) -> bool {
        matches!(self.point, Point::Revision(revision) if self.revision() >= revision)
    }

    /// Applies the next segment, and breaks at the point.
    pub(super) fn segment(&mut self, path: &str, part: &Part, segment: Segment) -> io::Result<ControlFlow<()>> {
        if self.history.replace(segment.history.clone()).is_some_and(|it| !it.agrees_with(&segment.history)) {
            return Err(damaged(path, "it is from another history than the segment before it"));
        }
        for entry in segment.entries.iter().skip(self.next.saturating_sub(part.first) as usize) {
            if self.entry(entry, part.time)?.is_break() {
                return self.flush().map(ControlFlow::Break);
            }
            self.next += 1;
        }
        self.flush()?;
        if self.revision() < part.revision || (segment.is_exact && self.revision() != part.revision) {
            return Err(damaged(path, &format!("replaying it ends at revision {}", self.revision())));
        }
        self.mvcc.finish_compaction().map_err(failed)?;
        Ok(ControlFlow::Continue(()))
    }

    /// Fails if the replay has ended at a time that one of the `later` segments has again.
    pub(super) fn require_steady_clock(&self, later: &[Part]) -> io::Result<()> {
        let Point::Time(time) = self.point else { return Ok(()) };
        let Some(again) = later.iter().rfind(|it| time.since(it.time) > SKEW_MAX) else { return Ok(()) };
        Err(io::Error::other(format!(
            "{time} is ambiguous, because a leader's clock was set back: it follows both revision {} and {}; use --to-revision",
            self.revision(),
            again.revision
        )))
    }

    /// The entry is no later than `bound`.
    fn entry(&mut self, entry: &Entry, bound: Time) -> io::Result<ControlFlow<()>> {
        // A restore has its own members.
        let Content::Commands(mut commands) = content(entry).map_err(failed)? else {
            return Ok(ControlFlow::Continue(()));
        };
        let time = Stamp::of(&commands).map(|stamp| stamp.time);
        if matches!(self.point, Point::Time(until) if time.unwrap_or(bound) > until) {
            self.flush()?;
            return time.map(|_| ControlFlow::Break(())).ok_or_else(|| {
                let revision = self.revision();
                io::Error::other(format!(
                    "the changes after revision {revision} have no times, because their leader did not archive; use --to-revision"
                ))
            });
        }
        let (id, count) = decode_header(&mut commands).map_err(failed)?;
        // A request raises the revision by at most one.
        let at_most = self.revision() + self.group_size.1 + i64::from(count);
        let may_end = matches!(self.point, Point::Revision(revision) if at_most >= revision);
        self.time = time;
        if may_end && !planted::is(NamedBug::RestoreWholeBatch) {
            // The single requests below are not tracked, so their batch is checked and recorded here.
            self.flush()?;
            if self.applier.begin().skips(&entry.payload).map_err(failed)? {
                return Ok(ControlFlow::Continue(()));
            }
            self.group.extend(Tracked::of(&entry.payload).map(|it| (entry.id, time, it.without_commands())));
            for _ in 0..count {
                let length =
                    commands_length(&commands, 1).ok_or_else(|| io::Error::other("a log entry is truncated"))?;
                let mut single = BytesMut::new();
                encode_header(id, 1, &mut single);
                single.extend_from_slice(&commands.split_to(length));
                self.group.push((entry.id, time, single.freeze()));
                self.flush()?;
                if self.is_done() {
                    break;
                }
            }
        } else {
            self.group.push((entry.id, time, entry.payload.clone()));
            self.group_size = (self.group_size.0 + entry.payload.len(), self.group_size.1 + i64::from(count));
            if may_end || self.group_size.0 >= GROUP_BYTES {
                self.flush()?;
            }
        }
        Ok(if self.is_done() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }

    fn flush(&mut self) -> io::Result<()> {
        let Some(&(last, ..)) = self.group.last() else { return Ok(()) };
        self.group_size = (0, 0);
        let (mut applying, mut times) = (self.applier.begin(), Vec::new());
        for (id, time, commands) in self.group.drain(..) {
            let (_, replies) = applying.proposals(id.term, id.index, commands).map_err(failed)?;
            times.extend(replies.last().map(|reply| (reply.revision, time)));
        }
        for made in applying.write(last.term, last.index, &mut || false).map_err(failed)? {
            let time = times.get(times.partition_point(|it| it.0 < made.revision)).and_then(|it| it.1);
            for event in made.events {
                let is_delete = event.kind == Kind::Delete;
                (self.visit)(Change { time, revision: made.revision, key: event.key, is_delete })?;
            }
        }
        Ok(())
    }
}

/// Reads `data` as a name, as a URL, and as a segment with a valid checksum, which it replays. The first byte has the number of entries,
/// and the second the point.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(data: &[u8]) {
    use super::catalog::Kind;
    for kind in [Kind::Backup, Kind::Segment] {
        Part::parse(kind, &String::from_utf8_lossy(data)).map(|part| part.time.to_string());
    }
    drop(fairlead_destination::Destination::of_object(&String::from_utf8_lossy(data)));
    let [count, point, content @ ..] = data else { return };
    let backup = Part { first: 0, end: 1, time: Time(0), revision: 1, kind: Kind::Backup, bytes: 0 };
    let part = Part { first: 1, end: 1 + u64::from(*count), kind: Kind::Segment, ..backup };
    let file = [content, &super::segment::checksum("", content)].concat();
    let Ok(segment) = Segment::decode("", &part, file.into()) else { return };
    assert_eq!(Segment::decode("", &part, segment.encode("")).ok().as_ref(), Some(&segment));
    let point = if *point < 128 { Point::Revision(2 + i64::from(*point)) } else { Point::Time(Time((*point).into())) };
    let (engine, mut visit): (Arc<dyn Engine>, _) = (Arc::new(crate::engine::mem::MemEngine::new()), |_| Ok(()));
    let mut replay = Replay::new(&engine, &backup, point, &mut visit).expect("an empty state opens");
    drop(replay.segment("", &part, segment));
    assert!(!matches!(point, Point::Revision(revision) if replay.revision() > revision));
}

#[cfg(test)]
mod tests {
    use fairlead_proto::served::etcdserverpb as pb;

    use super::super::catalog::Kind;
    use super::*;
    use crate::apply::{BatchId, Command};
    use crate::engine::mem::MemEngine;

    fn entry(index: u64, batch: u64, keys: &[&'static str]) -> Entry {
        let (id, mut payload) = (BatchId { member: 1, boot: 1, batch }, BytesMut::new());
        encode_header(id, keys.len() as u32, &mut payload);
        for key in keys {
            Command::Put(pb::PutRequest { key: (*key).into(), ..Default::default() }).encode(&mut payload);
        }
        Tracked { id, since: 1 }.add_to(&mut payload);
        Entry { id: LogId { term: 1, index }, payload: payload.freeze() }
    }

    #[test]
    fn a_restore_to_any_revision_skips_the_batches_that_the_live_apply_skipped() {
        let (first, second) = (["a", "b", "c"], ["d", "e"]);
        let entries = [entry(1, 1, &first), entry(2, 1, &first), entry(3, 2, &second), entry(4, 1, &first)];
        for revision in 2..=7 {
            let (engine, mut keys): (Arc<dyn Engine>, _) = (Arc::new(MemEngine::new()), Vec::new());
            let mut visit = |change: Change| {
                keys.extend(change.key);
                Ok(())
            };
            let backup = Part { first: 0, end: 1, time: Time(0), revision: 1, kind: Kind::Backup, bytes: 0 };
            let mut replay = Replay::new(&engine, &backup, Point::Revision(revision), &mut visit).unwrap();
            _ = entries.iter().try_for_each(|entry| replay.entry(entry, Time(0)).unwrap());
            replay.flush().unwrap();
            drop(replay);
            assert_eq!(keys, b"abcde"[..5.min(revision as usize - 1)], "to revision {revision}");
        }
    }
}
