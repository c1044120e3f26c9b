//! Applies a chain's segments to the state of its backup, up to a point.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::catalog::Part;
use super::point::Visit;
use super::segment::{Segment, damaged};
use super::{Change, Point, Position, Time};
use crate::base::files::failed;
use crate::base::planted::{self, Bug};
use crate::raft::History;
use crate::raft::offline::{Content, content};
use crate::state::apply::batches::Tracked;
use crate::state::apply::stamp::{Stamp, commands_length};
use crate::state::apply::{Applier, has_jump, offline_applier};
use crate::state::command::{decode_header, encode_header};
use crate::state::mvcc::{Jumps, Mvcc};
use crate::state::watch::Kind;
use crate::storage::engine::{Batch, Engine, Family};
use crate::storage::log::{Entry, LogId};
use crate::storage::meta;

/// Bytes of entries that are applied in one batch.
const GROUP_BYTES: usize = 256 << 10;

/// Where a replay has ended.
pub(super) struct Replayed {
    pub(super) revision: i64,
    pub(super) position: Position,
    /// Of the last entry or the backup.
    pub(super) time: Option<Time>,
}

/// The time of an entry, and whether its changes are visited.
type Mark = (Option<Time>, bool);

pub(super) struct Replay<'a, 'v> {
    mvcc: Mvcc,
    applier: Applier,
    /// It is no time.
    point: Point,
    /// The first and the last time of the changes that are visited.
    times: (Time, Time),
    visit: &'a mut Visit<'v>,
    /// Entries that wait for one batch, and their bytes and number of requests.
    group: Vec<(LogId, Mark, Bytes)>,
    group_size: (usize, i64),
    history: Option<History>,
    position: Position,
    time: Option<Time>,
}

impl<'a, 'v> Replay<'a, 'v> {
    pub(super) fn new(
        engine: &Arc<dyn Engine>,
        backup: &Part,
        point: Point,
        times: (Time, Time),
        visit: &'a mut Visit<'v>,
    ) -> io::Result<Self> {
        let (mvcc, applier) = offline_applier(engine)?;
        let (position, time, group) = (Position::before(backup.end), Some(backup.time), Vec::new());
        Ok(Replay { mvcc, applier, point, times, visit, group, group_size: (0, 0), history: None, position, time })
    }

    fn revision(&self) -> i64 {
        self.mvcc.revision()
    }

    /// Whether the point has been reached.
    pub(super) fn is_done(&self) -> bool {
        match self.point {
            Point::Revision(revision) => self.revision() >= revision,
            Point::Position(position) => self.position >= position,
            Point::Newest | Point::Time(_) => false,
        }
    }

    /// Gives the state an index that depends only on the point, so that members agree on it whichever backup they began with.
    pub(super) fn finish(self, engine: &dyn Engine) -> io::Result<Replayed> {
        if let Point::Revision(wanted) = self.point
            && Jumps::load(|key| engine.get(Family::Meta, key)).map_err(failed)?.skips(wanted)
        {
            return Err(io::Error::other(format!("the store never had revision {wanted}, which it has skipped")));
        }
        let term = meta::applied(&*engine.snapshot()).map_err(failed)?.map_or(0, |(term, _)| term);
        let mut batch = Batch::default();
        batch.put(Family::Meta, meta::APPLIED, meta::encode_applied(term, self.position.end().saturating_sub(1)));
        engine.write(batch).map_err(failed)?;
        Ok(Replayed { revision: self.revision(), position: self.position, time: self.time })
    }

    /// Applies the next segment, and breaks at the point.
    pub(super) fn segment(&mut self, path: &str, part: &Part, segment: Segment) -> io::Result<ControlFlow<()>> {
        if self.history.replace(segment.history.clone()).is_some_and(|it| !it.agrees_with(&segment.history)) {
            return Err(damaged(path, "it is from another history than the segment before it"));
        }
        for entry in segment.entries.iter().skip(self.position.entry.saturating_sub(part.first) as usize) {
            self.entry(entry, part.time)?;
            if self.is_done() {
                return self.flush().map(ControlFlow::Break);
            }
        }
        self.flush()?;
        if self.revision() < part.revision || (segment.is_exact && self.revision() != part.revision) {
            return Err(damaged(path, &format!("replaying it ends at revision {}", self.revision())));
        }
        self.mvcc.finish_compaction().map_err(failed)?;
        Ok(ControlFlow::Continue(()))
    }

    /// Applies an entry, or its requests up to the point. It is no later than `bound`.
    fn entry(&mut self, entry: &Entry, bound: Time) -> io::Result<()> {
        let index = entry.id.index;
        self.position = Position::before(index + 1);
        // A restore has its own members.
        let commands = if let Content::Commands(it) = content(entry).map_err(failed)? { Some(it) } else { None };
        let header = commands.map(|mut rest| decode_header(&mut rest).map(|(id, count)| (id, count, rest)));
        let (header, time) = (header.transpose().map_err(failed)?, Stamp::of(&entry.payload).map(|stamp| stamp.time));
        let count = header.as_ref().map_or(0, |it| it.1);
        let may_end = match self.point {
            Point::Position(at) if at.entry == index && at.request > count => {
                return Err(io::Error::other(format!("there is no point {at}: that entry has {count} requests")));
            }
            Point::Position(at) => at.entry == index && at.request < count,
            // Any request but a jump raises the revision by at most one.
            Point::Revision(revision) => {
                self.revision() + self.group_size.1 + i64::from(count) >= revision
                    || header.as_ref().is_some_and(|it| has_jump(it.2.clone(), count))
            }
            Point::Newest | Point::Time(_) => false,
        };
        let Some((id, count, mut commands)) = header else { return Ok(()) };
        let mark = (time, self.times.0 <= time.unwrap_or(bound) && time.is_none_or(|it| it <= self.times.1));
        self.time = time;
        if !may_end || planted::is(Bug::RestoreWholeBatch) {
            self.group.push((entry.id, mark, entry.payload.clone()));
            self.group_size = (self.group_size.0 + entry.payload.len(), self.group_size.1 + i64::from(count));
            return if may_end || self.group_size.0 >= GROUP_BYTES { self.flush() } else { Ok(()) };
        }
        // The single requests below are not tracked, so their batch is checked and recorded here.
        self.flush()?;
        if self.applier.begin().skips(&entry.payload).map_err(failed)? {
            return Ok(());
        }
        self.group.extend(Tracked::of(&entry.payload).map(|it| (entry.id, mark, it.without_commands())));
        for request in 1..=count {
            let length = commands_length(&commands, 1).ok_or_else(|| io::Error::other("a log entry is truncated"))?;
            let mut single = BytesMut::new();
            encode_header(id, 1, &mut single);
            single.extend_from_slice(&commands.split_to(length));
            self.group.push((entry.id, mark, single.freeze()));
            self.flush()?;
            self.position =
                if request < count { Position { entry: index, request } } else { Position::before(index + 1) };
            if self.is_done() {
                break;
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.group_size = (0, 0);
        while !self.group.is_empty() {
            self.write_group()?;
        }
        Ok(())
    }

    /// Applies the first of the waiting entries in one batch, as many as it takes.
    fn write_group(&mut self) -> io::Result<()> {
        let (mut applying, mut times) = (self.applier.begin(), Vec::new());
        for (id, time, commands) in &self.group {
            times.push((applying.without_replies(id.term, id.index, commands.clone()).map_err(failed)?, *time));
            if applying.is_full() {
                break;
            }
        }
        let Some((last, ..)) = self.group.drain(..times.len()).next_back() else { return Ok(()) };
        for made in applying.write(last.term, last.index, &mut || false).map_err(failed)? {
            let (time, is_wanted) =
                times.get(times.partition_point(|it| it.0 < made.revision)).map_or((None, true), |it| it.1);
            for event in made.events.into_iter().filter(|_| is_wanted) {
                let is_delete = event.kind == Kind::Delete;
                (self.visit)(Change { time, revision: made.revision, key: event.key, is_delete })?;
            }
        }
        Ok(())
    }
}

/// Reads `data` as a name, a URL, a time, a point, a key file, a record, a packed file, and as a segment with a valid checksum, which it replays. The first byte has the number of entries,
/// and the second the point.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(data: &[u8]) {
    use super::catalog::Kind;
    for kind in [Kind::Backup, Kind::Segment] {
        Part::parse(kind, &String::from_utf8_lossy(data)).map(|part| part.time.to_string());
    }
    drop(fairlead_destination::Destination::of_object(&String::from_utf8_lossy(data)));
    let text = String::from_utf8_lossy(data);
    text.parse::<Time>().map(|time| time.to_string()).ok();
    if let Ok(point) = text.parse::<super::NamedPoint>() {
        assert_eq!(point.to_string().parse(), Ok(point));
    }
    let keys = super::Keys::parse(data).unwrap_or_default();
    drop(super::record::Published::decode("", data));
    drop(super::envelope::unpack("", &keys, &mut &data[..], &mut io::sink(), 1 << 20));
    let [count, point, content @ ..] = data else { return };
    let backup = Part { first: 0, end: 1, time: Time(0), revision: 1, kind: Kind::Backup, bytes: 0 };
    let part = Part { first: 1, end: 1 + u64::from(*count), kind: Kind::Segment, ..backup };
    let file = [content, &super::segment::checksum("", content)].concat();
    let open = |path, part: &Part, file| super::segment::SegmentFile::decode(path, part, file)?.open(&keys);
    let Ok(segment) = open(String::new(), &part, file.into()) else { return };
    let (packed, file) = segment.clone().encode("", part, Some(&[])).expect("memory takes it");
    assert_eq!(open(packed.path(""), &packed, file).ok().as_ref(), Some(&segment));
    let position = Position { entry: 1 + u64::from(point & 15), request: u32::from(point >> 4 & 7) };
    let point = if *point < 128 { Point::Revision(2 + i64::from(*point)) } else { Point::Position(position) };
    let (engine, mut visit): (Arc<dyn Engine>, _) =
        (Arc::new(crate::storage::engine::mem::MemEngine::new()), |_| Ok(()));
    let mut replay =
        Replay::new(&engine, &backup, point, (Time(0), Time(0)), &mut visit).expect("an empty state opens");
    drop(replay.segment("", &part, segment));
    assert!(!matches!(point, Point::Revision(revision) if replay.revision() > revision));
}

#[cfg(test)]
mod tests {
    use fairlead_proto::served::etcdserverpb as pb;

    use super::super::catalog::Kind;
    use super::*;
    use crate::state::command::{BatchId, Command};
    use crate::storage::engine::mem::MemEngine;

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
            let mut replay =
                Replay::new(&engine, &backup, Point::Revision(revision), (Time(0), Time(0)), &mut visit).unwrap();
            for entry in &entries {
                if !replay.is_done() {
                    replay.entry(entry, Time(0)).unwrap();
                }
            }
            replay.flush().unwrap();
            drop(replay);
            assert_eq!(keys, b"abcde"[..5.min(revision as usize - 1)], "to revision {revision}");
        }
    }

    #[test]
    fn a_group_that_holds_too_much_ends_and_each_change_keeps_the_time_of_its_entry() {
        let (metered, mut changes) = (Arc::new(crate::storage::engine::metered::Metered::new()), Vec::new());
        let mut visit = |change: Change| {
            changes.push((change.revision, change.time));
            Ok(())
        };
        let engine: Arc<dyn Engine> = metered.clone();
        let backup = Part { first: 0, end: 1, time: Time(0), revision: 1, kind: Kind::Backup, bytes: 0 };
        let mut replay = Replay::new(&engine, &backup, Point::Newest, (Time(0), Time(0)), &mut visit).unwrap();
        for index in 1..=20 {
            let (value, mut payload) = (vec![0; if index == 1 { 1 << 20 } else { 0 }].into(), BytesMut::new());
            encode_header(BatchId { member: 1, boot: 1, batch: index }, 1, &mut payload);
            Command::Put(pb::PutRequest { key: "k".into(), value, ignore_value: index > 1, ..Default::default() })
                .encode(&mut payload);
            replay.group.push((LogId { term: 1, index }, (Some(Time(index as _)), true), payload.freeze()));
        }
        metered.take_written();
        replay.flush().unwrap();
        drop(replay);
        assert!(metered.take_written().len() >= 3);
        assert_eq!(meta::applied(&*engine.snapshot()).unwrap(), Some((1, 20)));
        assert_eq!(changes, (1..=20).map(|index: i64| (index + 1, Some(Time(index as _)))).collect::<Vec<_>>());
    }
}
