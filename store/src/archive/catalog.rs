//! What the names of a timeline's files say: which points can be restored.

use std::io;

use fairlead_destination::Destination;

use super::record::{Published, Record};
use super::{Point, Range, Time, audit};
use crate::base::time::clock::JUMP_MIN;

pub(super) const TIMELINE_PREFIX: &str = "timeline-";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Backup,
    Segment,
}

impl Kind {
    fn directory(self, timeline: &str) -> String {
        format!("{timeline}/{}", if self == Kind::Backup { "backups" } else { "changes" })
    }
}

/// A file with the log entries from `first` to before `end`, or a backup of their result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Part {
    /// 0 for a backup.
    pub(super) first: u64,
    pub(super) end: u64,
    /// No entry in it is later.
    pub(super) time: Time,
    /// The store had at least this revision at `end`.
    pub(super) revision: i64,
    pub(super) kind: Kind,
    pub(super) bytes: u64,
}

impl Part {
    /// Names sort by `end`.
    pub(super) fn name(&self) -> String {
        let Part { first, end, time: Time(time), revision, bytes, .. } = self;
        match self.kind {
            Kind::Backup => format!("{end:016x}-{time}-{bytes}-rev{revision}.db"),
            Kind::Segment => format!("{end:016x}-{first:016x}-{time}-{bytes}-rev{revision}.seg"),
        }
    }

    pub(super) fn path(&self, timeline: &str) -> String {
        format!("{}/{}", self.kind.directory(timeline), self.name())
    }

    /// Accepts only what [`Part::name`] writes, so that no other file is ever read or deleted.
    pub(super) fn parse(kind: Kind, name: &str) -> Option<Part> {
        let mut fields = name.split(['-', '.']);
        let mut index = || u64::from_str_radix(fields.next()?, 16).ok();
        let (end, first) = (index()?, if kind == Kind::Segment { index()? } else { 0 });
        let time = Time(fields.next()?.parse().ok()?);
        let bytes = fields.next()?.parse().ok()?;
        let revision = fields.next()?.strip_prefix("rev")?.parse().ok()?;
        Some(Part { first, end, time, revision, kind, bytes }).filter(|part| first <= end && part.name() == name)
    }

    /// An archive of backups alone has such an empty segment before each, to show the next leader whose timeline it is.
    pub(super) fn is_marker(&self) -> bool {
        self.is_empty() && self.revision == 0
    }

    /// An empty segment says that nothing has happened until its time.
    pub(super) fn is_empty(&self) -> bool {
        self.first == self.end
    }
}

/// The files of one kind whose names follow `after`: those that have their size, and the others.
fn list(destination: &Destination, timeline: &str, kind: Kind, after: &str) -> io::Result<(Vec<Part>, Vec<Part>)> {
    let (mut whole, mut cut) = (Vec::new(), Vec::new());
    for object in destination.list(&kind.directory(timeline), after)? {
        let Some(part) = Part::parse(kind, &object.name) else { continue };
        if part.bytes == object.bytes { whole.push(part) } else { cut.push(part) }
    }
    whole.sort();
    Ok((whole, cut))
}

/// One history of one cluster. The lists are sorted. Segments overlap if a deposed leader's upload was late.
#[derive(Clone, Debug, Default)]
pub(super) struct Timeline {
    pub(super) name: String,
    pub(super) backups: Vec<Part>,
    pub(super) segments: Vec<Part>,
    /// The files that do not have the size in their name.
    pub(super) cut: Vec<Part>,
    /// For a reader: the published record, or a sentence about why there is none.
    pub(super) record: Option<Record>,
    pub(super) record_problem: Option<String>,
}

/// A backup, and the segments that continue it without a gap.
pub(super) struct Chain {
    pub(super) backup: Part,
    /// Without the empty ones.
    pub(super) segments: Vec<Part>,
    pub(super) end: u64,
    pub(super) revision: i64,
    pub(super) time: Time,
}

impl Timeline {
    pub(super) fn list(destination: &Destination, name: String) -> io::Result<Timeline> {
        let (backups, cut_backups) = list(destination, &name, Kind::Backup, "")?;
        let (segments, cut_segments) = list(destination, &name, Kind::Segment, "")?;
        Ok(Timeline { name, backups, segments, cut: [cut_backups, cut_segments].concat(), ..Timeline::default() })
    }

    /// Without the segments before the newest backup, unless there are no others.
    pub(super) fn list_recent(destination: &Destination, name: String) -> io::Result<Timeline> {
        let backups = list(destination, &name, Kind::Backup, "")?.0;
        let after = backups.last().map(|backup| format!("{:016x}", backup.end)).unwrap_or_default();
        let mut segments = list(destination, &name, Kind::Segment, &after)?.0;
        if segments.is_empty() && !after.is_empty() {
            segments = list(destination, &name, Kind::Segment, "")?.0;
        }
        Ok(Timeline { name, backups, segments, ..Timeline::default() })
    }

    /// The files with their record. The record is read first, so the listing has all that it expects, unless files expire meanwhile.
    pub(super) fn read(destination: &Destination, name: String) -> io::Result<Timeline> {
        const ATTEMPTS: usize = 3;
        let mut last = Timeline::default();
        for attempt in 0..ATTEMPTS {
            let (record, record_problem) = match Published::fetch(destination, &name) {
                Ok(Some(published)) => (Some(published.record), None),
                Ok(None) => (None, Some(format!("{name} has no record"))),
                Err(error) => (None, Some(error.to_string())),
            };
            let record_problem = record_problem.map(|it| format!("{it}, so a loss of its newest files would not show"));
            let new = Timeline { record, record_problem, ..Timeline::list(destination, name.clone())? };
            let start = |it: &Timeline| (it.record.as_ref().map(|it| it.kept_from), it.backups.first().copied());
            let is_whole =
                new.record.as_ref().map_or(new.ranges().len() <= 1, |it| audit::losses(&new, it, 0).is_empty());
            if is_whole || (attempt > 0 && start(&new) == start(&last)) {
                return Ok(new);
            }
            last = new;
        }
        Ok(last)
    }

    /// The newest segment.
    pub(super) fn head(&self) -> Option<&Part> {
        self.segments.iter().max_by_key(|it| (it.end, it.is_empty(), it.time))
    }

    /// The index that the newest point must reach.
    pub(super) fn newest_end(&self) -> u64 {
        let ends = self.parts().chain(&self.cut).filter(|part| !part.is_marker()).map(|part| part.end);
        ends.chain(self.record.as_ref().map(Record::newest_end)).max().unwrap_or(0)
    }

    /// A revision that the store had reached before the entry at `index`.
    pub(super) fn revision_before(&self, index: u64) -> Option<i64> {
        self.parts().filter(|it| it.end <= index).map(|it| it.revision).max()
    }

    /// Segments with all entries from `from` to before `to`.
    pub(super) fn segments_between(&self, from: u64, to: u64) -> Option<Vec<Part>> {
        let (mut next, mut parts) = (from, Vec::new());
        for segment in &self.segments {
            if segment.first <= next && next < segment.end.min(to) {
                parts.push(*segment);
                next = segment.end;
            }
        }
        (next >= to).then_some(parts)
    }

    /// A sentence about each file that is cut.
    pub(super) fn damage(&self) -> impl Iterator<Item = String> {
        self.cut.iter().map(|it| format!("{} is damaged: it does not have {} bytes", it.path(&self.name), it.bytes))
    }

    /// The times between which changes are missing, each with a sentence about it.
    pub(super) fn gaps(&self) -> Vec<(Time, Time, String)> {
        let (ranges, mut gaps) = (self.ranges(), Vec::new());
        let end = self.chain_to(Point::Newest).map_or(0, |chain| chain.end);
        let beyond = self.segments.last().filter(|it| it.end > end).map(|it| (it.revision, it.time));
        for (range, (revision, time)) in ranges.iter().zip(ranges.iter().skip(1).map(|it| it.first).chain(beyond)) {
            let (name, (last, after)) = (&self.name, range.last);
            if !self.segments.iter().any(|it| it.is_marker() && (after..=time).contains(&it.time)) {
                gaps.push((
                    after,
                    time,
                    format!("{name} has a gap from revision {last} ({after}) to {revision} ({time})"),
                ));
            }
        }
        gaps
    }

    pub(super) fn parts(&self) -> impl Iterator<Item = &Part> {
        self.backups.iter().chain(&self.segments)
    }

    pub(super) fn insert(&mut self, part: Part) {
        let parts = if part.kind == Kind::Backup { &mut self.backups } else { &mut self.segments };
        if let Err(at) = parts.binary_search(&part) {
            parts.insert(at, part);
        }
    }

    pub(super) fn remove(&mut self, part: &Part) {
        self.backups.retain(|it| it != part);
        self.segments.retain(|it| it != part);
    }

    pub(super) fn chain(&self, backup: &Part) -> Chain {
        let Part { end, revision, time, .. } = *backup;
        let mut chain = Chain { backup: *backup, segments: Vec::new(), end, revision, time };
        for segment in &self.segments {
            // A wrong clock must not hide the empty segments that follow its own.
            let is_later =
                segment.time > chain.time || (segment.is_empty() && chain.time.since(segment.time) > JUMP_MIN);
            if segment.first <= chain.end && (segment.end > chain.end || (segment.end == chain.end && is_later)) {
                chain.segments.extend((segment.end > chain.end).then_some(*segment));
                (chain.end, chain.time) = (segment.end, segment.time);
                chain.revision = chain.revision.max(segment.revision);
            }
        }
        chain
    }

    /// Oldest first, with a gap between any two.
    pub(super) fn ranges(&self) -> Vec<Range> {
        let (mut ranges, mut end) = (Vec::<Range>::new(), 0);
        for backup in &self.backups {
            let (chain, path) = (self.chain(backup), backup.path(&self.name));
            let last = (chain.revision, chain.time);
            match ranges.last_mut().filter(|_| backup.end <= end) {
                Some(range) => {
                    (range.last, range.entries.1) = (last, chain.end);
                    range.backups.push(path);
                }
                None => {
                    let (first, entries) = ((backup.revision, backup.time), (backup.end, chain.end));
                    ranges.push(Range { timeline: self.name.clone(), first, last, backups: vec![path], entries });
                }
            }
            end = chain.end;
        }
        ranges
    }

    /// The shortest chain that reaches `point`.
    pub(super) fn chain_to(&self, point: Point) -> Option<Chain> {
        let range = self.ranges().into_iter().rfind(|range| range.contains(point))?;
        let backups = || self.backups.iter().filter(|it| range.backups.contains(&it.path(&self.name)));
        let before = backups().rfind(|backup| match point {
            Point::Newest => true,
            // A backup of this very revision may also have later changes of leases and auth.
            Point::Revision(revision) => backup.revision < revision,
            Point::Position(at) => backup.end <= at.entry,
            Point::Time(_) => false,
        });
        Some(self.chain(before.or(backups().next())?))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    /// Entry N - 1 makes revision N, at time N.
    pub(in crate::archive) fn part(kind: Kind, first: u64, end: u64) -> Part {
        Part { first, end, time: Time(end), revision: end.cast_signed(), kind, bytes: 0 }
    }

    /// With gaps, overlaps and empty segments.
    pub(in crate::archive) fn random(rng: &mut StdRng) -> Timeline {
        let mut timeline = Timeline::default();
        for _ in 0..rng.random_range(0..30) {
            let first = rng.random_range(1..50);
            timeline.insert(part(Kind::Segment, first, first + rng.random_range(0..8)));
        }
        for _ in 0..rng.random_range(0..7) {
            timeline.insert(part(Kind::Backup, 0, rng.random_range(1..60)));
        }
        timeline
    }

    fn reaches(backup: &Part, segments: &[Part], end: u64) -> bool {
        backup.end <= end && (backup.end..end).all(|at| segments.iter().any(|it| (it.first..it.end).contains(&at)))
    }

    #[test]
    fn a_point_has_a_chain_exactly_if_a_backup_and_all_entries_up_to_it_exist() {
        for seed in 0..100 {
            let timeline = random(&mut StdRng::seed_from_u64(seed));
            for end in 0..62 {
                let exists = timeline.backups.iter().any(|backup| reaches(backup, &timeline.segments, end));
                for point in
                    [Point::Revision(end.cast_signed()), Point::Position(crate::archive::Position::before(end))]
                {
                    let found = timeline.chain_to(point).map(|chain| reaches(&chain.backup, &chain.segments, end));
                    assert_eq!(found, exists.then_some(true), "seed {seed}: {point}");
                }
            }
        }
    }

    #[test]
    fn only_our_own_names_are_parsed() {
        for part in [part(Kind::Backup, 0, 30), part(Kind::Segment, 7, 30)] {
            let name = part.name();
            assert_eq!(Part::parse(part.kind, &name), Some(part));
            for other in [format!("{name}.keep"), name[1..].to_owned(), name.replace("rev", "rev+"), String::new()] {
                assert_eq!(Part::parse(part.kind, &other), None, "{other}");
            }
        }
    }
}
