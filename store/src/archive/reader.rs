//! Reads an archive: its ranges, a snapshot of one point, and its changes. All calls block, and none writes to the archive.

use std::fmt::Write as _;
use std::fs::File;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use fairlead_destination::Destination;
use tempfile::TempPath;

use super::catalog::{Chain, Part, TIMELINE_PREFIX, Timeline};
use super::lone::Scratch;
use super::point::Visit;
use super::replay::Replay;
use super::segment::{Segment, damaged, is_damage};
use super::{Change, Extracted, Point, Range, Time};
use crate::migration::{self, Progress, with_causes};
use crate::recovery::failed;
use crate::{backup, snapshot_file};

/// Segments are fetched at once up to this number and size.
const FETCHED_MAX: usize = 32;
const FETCHED_BYTES_MAX: u64 = 8 << 20;

/// The listing of an archive.
pub struct Archive {
    destination: Destination,
    timelines: Vec<Timeline>,
    /// Of all timelines, also after [`Archive::select`].
    newest_revision: i64,
    progress: Option<Progress>,
}

/// An error, with the file that is damaged or missing if that is its cause.
struct Failure(io::Error, Option<Part>);

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure(error, None)
    }
}

fn about(part: &Part) -> impl FnOnce(io::Error) -> Failure {
    move |error| {
        let part = is_damage(&error).then_some(*part);
        Failure(error, part)
    }
}

impl Archive {
    /// Lists the archive at `destination`, which may be empty.
    ///
    /// # Errors
    /// Those of the destination.
    pub fn open(destination: Destination, progress: Option<Progress>) -> io::Result<Archive> {
        let names = destination.directories()?.into_iter().filter(|name| name.starts_with(TIMELINE_PREFIX));
        let mut timelines = names.map(|name| Timeline::list(&destination, name)).collect::<io::Result<Vec<_>>>()?;
        let newest_revision = timelines.iter().flat_map(Timeline::parts).map(|it| it.revision).max().unwrap_or(1);
        timelines.sort_by_key(|timeline| timeline.parts().next().map(|it| it.time));
        Ok(Archive { destination, timelines, newest_revision, progress })
    }

    /// What can be restored if the files are intact, oldest first.
    #[must_use]
    pub fn ranges(&self) -> Vec<Range> {
        self.timelines.iter().flat_map(Timeline::ranges).collect()
    }

    /// Ignores all other timelines.
    ///
    /// # Errors
    /// If there is none of that name.
    pub fn select(&mut self, name: &str) -> io::Result<()> {
        let is_named = |it: &Timeline| it.name == name || it.name.strip_prefix(TIMELINE_PREFIX) == Some(name);
        if !self.timelines.iter().any(is_named) {
            return Err(self.with_ranges(format!("there is no timeline {name:?}; choose one of these")));
        }
        self.timelines.retain(is_named);
        Ok(())
    }

    /// Writes a snapshot of `point` into the empty `file`, with temporary files below `scratch`. Another chain is taken in
    /// place of a damaged one.
    ///
    /// # Errors
    /// If the point cannot be restored; the message names the nearest that can.
    pub fn extract(mut self, point: Point, scratch: &Path, file: &mut File) -> io::Result<Extracted> {
        self.choose(point, &|range| range.contains(point))?;
        let timeline = &self.timelines[0];
        let ends = timeline.parts().chain(&timeline.cut).filter(|part| !part.is_marker()).map(|part| part.end);
        let (newest, mut warnings) = (ends.max().filter(|_| point == Point::Newest), Vec::new());
        loop {
            let Some(chain) = self.timelines[0].chain_to(point).filter(|chain| Some(chain.end) >= newest) else {
                return Err(self.unreachable(point, &warnings));
            };
            let state = Scratch::new(scratch)?;
            match self.replay(&chain, point, &state, &mut |_| Ok(())) {
                Ok((revision, time)) => {
                    migration::export(&*state.engine.snapshot(), file)?;
                    let time = if point == Point::Newest { Some(chain.time) } else { time };
                    let (timeline, newest_revision) = (self.timelines.pop().map(|it| it.name), self.newest_revision);
                    return Ok(Extracted { revision, time, timeline, newest_revision, warnings });
                }
                Err(Failure(error, Some(part))) => {
                    warnings.push(error.to_string());
                    self.timelines[0].remove(&part);
                }
                Err(Failure(error, None)) => return Err(error),
            }
        }
    }

    /// Visits the changes between two times, both included, in order. Returns a warning for each part that is missing.
    ///
    /// # Errors
    /// If no range has any of that time, the destination fails, or `visit` fails.
    pub fn changes(
        mut self,
        (since, until): (Option<Time>, Option<Time>),
        scratch: &Path,
        visit: &mut Visit<'_>,
    ) -> io::Result<Vec<String>> {
        let (from, to) = (since.unwrap_or(Time(0)), until.unwrap_or(Time(u64::MAX)));
        let overlaps = |range: &Range| range.first.1 <= to && from <= range.last.1;
        self.choose(since.or(until).map_or(Point::Newest, Point::Time), &overlaps)?;
        let (point, mut warnings) = (until.map_or(Point::Newest, Point::Time), Vec::new());
        // Up to which revision the changes have been visited, and up to which backup the ranges.
        let (mut visited, mut done) = (0, None);
        loop {
            let timeline = &self.timelines[0];
            let Some(range) = self.ranges().into_iter().find(|it| overlaps(it) && Some(it.first) > done) else { break };
            let backups = || timeline.backups.iter().filter(|it| range.backups.contains(&it.path(&timeline.name)));
            let Some(backup) = backups().rfind(|it| it.time < from).or(backups().next()) else { break };
            let repeated = visited;
            let mut unseen = |change: Change| {
                visited = visited.max(change.revision);
                if change.revision > repeated && change.time.is_none_or(|it| it >= from) {
                    visit(change)
                } else {
                    Ok(())
                }
            };
            match self.replay(&timeline.chain(backup), point, &Scratch::new(scratch)?, &mut unseen) {
                Ok(_) => done = Some(range.first),
                Err(Failure(error, Some(part))) => {
                    warnings.push(format!("changes may be missing: {error}"));
                    self.timelines[0].remove(&part);
                }
                Err(Failure(error, None)) => return Err(error),
            }
        }
        let gaps = self.timelines[0].gaps().into_iter().filter(|(after, before, _)| *after < to && from < *before);
        warnings.extend(gaps.map(|(.., text)| text).chain(self.timelines[0].damage()));
        Ok(warnings)
    }

    /// What the listing shows to be missing: gaps, cut files, and timelines without a backup.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let gaps = self.timelines.iter().flat_map(Timeline::gaps).map(|(.., text)| text);
        gaps.chain(self.timelines.iter().flat_map(Timeline::damage))
            .chain(self.without_backup().map(|it| it.1))
            .collect()
    }

    /// The last time of each timeline that has only segments, and a sentence about it.
    fn without_backup(&self) -> impl Iterator<Item = (Time, String)> {
        self.timelines.iter().filter(|it| it.backups.is_empty()).filter_map(|timeline| {
            let time = timeline.segments.last()?.time;
            Some((time, format!("{} ran until {time}, but has no backup to restore it from", timeline.name)))
        })
    }

    /// Reads every file, and returns what is wrong with each damaged one. The ranges then leave those out.
    ///
    /// # Errors
    /// Those of the destination and of `scratch`.
    pub fn verify(&mut self, scratch: &Path) -> io::Result<Vec<String>> {
        let mut problems: Vec<String> = self.timelines.iter().flat_map(Timeline::damage).collect();
        for (at, timeline) in self.timelines.clone().iter().enumerate() {
            let backups = timeline.backups.iter().map(|it| self.fetch_backup(&timeline.name, it, scratch).err());
            let segments = self.fetch_segments(&timeline.name, &timeline.segments).map(Result::err);
            let mut lost = Vec::new();
            for (part, error) in timeline.parts().zip(backups.chain(segments)) {
                match error {
                    // The leader replaces an empty segment with the next one.
                    Some(error) if part.is_empty() && error.kind() == io::ErrorKind::NotFound => {}
                    Some(error) if is_damage(&error) => {
                        problems.push(error.to_string());
                        lost.push(part);
                    }
                    Some(error) => return Err(error),
                    None => {}
                }
            }
            lost.into_iter().for_each(|part| self.timelines[at].remove(part));
        }
        Ok(problems)
    }

    /// Selects the one timeline with a range that `fits`. If another ran at the same time, it may be the wrong cluster's.
    fn choose(&mut self, point: Point, fits: &dyn Fn(&Range) -> bool) -> io::Result<()> {
        let ranges = self.ranges();
        let Some(found) = ranges.iter().find(|range| fits(range)) else { return Err(self.unreachable(point, &[])) };
        let (own, others): (Vec<_>, Vec<_>) = ranges.iter().partition(|range| range.timeline == found.timeline);
        let (first, last) = (own[0].first.1, own[own.len() - 1].last.1);
        let has_successor = point == Point::Newest && self.without_backup().any(|(time, _)| time > first);
        if has_successor || others.iter().any(|other| fits(other) || (other.first.1 <= last && first <= other.last.1)) {
            return Err(self.with_ranges("the archive has several timelines; choose one with --timeline".to_owned()));
        }
        self.select(&found.timeline)
    }

    fn with_ranges(&self, mut text: String) -> io::Error {
        for Range { timeline, first, last, .. } in self.ranges() {
            write!(text, "\n  {timeline}: revisions {} to {}, {} to {}", first.0, last.0, first.1, last.1).ok();
        }
        text.extend(self.without_backup().map(|(_, line)| format!("\n  {line}")));
        io::Error::other(text)
    }

    /// The error for a point without a chain, with the nearest points before and after it.
    fn unreachable(&self, point: Point, damage: &[String]) -> io::Error {
        let order = |(revision, time): (i64, Time)| match point {
            Point::Revision(wanted) => i128::from(revision) - i128::from(wanted),
            Point::Time(wanted) => i128::from(time.0) - i128::from(wanted.0),
            Point::Newest => i128::from(time.0) - i128::from(u64::MAX),
        };
        let ranges = self.ranges();
        let before = ranges.iter().map(|it| (order(it.last), it.last, &it.timeline)).filter(|it| it.0 < 0).max();
        let after = ranges.iter().map(|it| (order(it.first), it.first, &it.timeline)).filter(|it| it.0 > 0).min();
        let is_between = |at| before.map_or(at <= 0, |it| it.0 <= at) && after.is_none_or(|it| at <= it.0);
        let cut = self.timelines.iter().flat_map(|timeline| timeline.cut.iter().zip(timeline.damage()));
        let cut = cut.filter(|(part, _)| is_between(order((part.revision, part.time)))).map(|(_, text)| text);
        let damage: Vec<String> = damage.iter().cloned().chain(cut).collect();
        let gap = self
            .timelines
            .iter()
            .flat_map(Timeline::gaps)
            .find(|gap| before.is_some_and(|(_, last, _)| last.1 == gap.0));
        let mut text = match gap {
            _ if !damage.is_empty() => format!("{point} cannot be restored: {}", damage.join("; ")),
            Some((.., gap)) => format!("{point} cannot be restored: {gap}, where segments are missing"),
            None => format!("{point} is outside the archive"),
        };
        for (side, nearest) in [("earlier", before), ("later", after)] {
            let Some((_, (revision, time), timeline)) = nearest else { continue };
            write!(text, "\n  the nearest {side} point is revision {revision}, at {time}, in {timeline}").ok();
        }
        io::Error::other(text)
    }

    /// Returns the revision and time at which it ended.
    fn replay(
        &self,
        chain: &Chain,
        point: Point,
        state: &Scratch,
        visit: &mut Visit<'_>,
    ) -> Result<(i64, Option<Time>), Failure> {
        let timeline = &self.timelines[0].name;
        let backup = self.fetch_backup(timeline, &chain.backup, state.path()).map_err(about(&chain.backup))?;
        migration::load_for_replay(&backup, &*state.engine, self.progress).map_err(failed)?;
        drop(backup);
        let (mut replay, mut reported) = (Replay::new(&state.engine, &chain.backup, point, visit)?, Instant::now());
        let count = if replay.is_done() { 0 } else { chain.segments.len() };
        let parts = &chain.segments[..count];
        for (at, (part, segment)) in parts.iter().zip(self.fetch_segments(timeline, parts)).enumerate() {
            let flow = segment.and_then(|segment| replay.segment(&part.path(timeline), part, segment));
            if flow.map_err(about(part))?.is_break() {
                replay.require_steady_clock(&parts[at + 1..])?;
                break;
            }
            if let Some(progress) = self.progress.filter(|_| reported.elapsed() >= Duration::from_secs(2)) {
                progress("replaying the changes", (100 * at / count) as u64);
                reported = Instant::now();
            }
        }
        Ok((replay.revision(), replay.time))
    }

    fn fetch_backup(&self, timeline: &str, part: &Part, scratch: &Path) -> io::Result<TempPath> {
        let (name, (mut file, path)) =
            (part.path(timeline), tempfile::NamedTempFile::new_in(scratch).map_err(failed)?.into_parts());
        self.destination.download(&name, &mut file)?;
        let header = match backup::verify(&path) {
            Ok(summary) => summary.header,
            Err(snapshot_file::Error::File { source, .. }) if source.raw_os_error().is_some() => {
                return Err(failed(source));
            }
            Err(error) => return Err(damaged(&name, &with_causes(&error).replace(&*path.to_string_lossy(), "it"))),
        };
        if (header.applied.map(|it| it.index + 1), header.revision) != (Some(part.end), part.revision) {
            return Err(damaged(&name, "it is not the backup that its name describes"));
        }
        Ok(path)
    }

    fn fetch_segments(&self, timeline: &str, mut parts: &[Part]) -> impl Iterator<Item = io::Result<Segment>> {
        let next = move || {
            let mut bytes = 0_u64;
            let fitting = parts.iter().take(FETCHED_MAX).take_while(|part| {
                bytes = bytes.saturating_add(part.bytes);
                bytes <= FETCHED_BYTES_MAX
            });
            let now = parts.split_off(..fitting.count().max(1))?;
            Some(std::thread::scope(|scope| {
                let fetch = |part| scope.spawn(move || Segment::fetch(&self.destination, timeline, part));
                let threads: Vec<_> = now.iter().map(fetch).collect();
                threads.into_iter().map(|it| it.join().expect("a fetch does not panic")).collect::<Vec<_>>()
            }))
        };
        std::iter::from_fn(next).flatten()
    }
}
