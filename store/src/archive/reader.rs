//! Reads an archive: its ranges, a snapshot of one point, and its changes. All calls block, and none writes to the archive.

use std::fmt::Write as _;
use std::fs::File;
use std::io;
use std::path::Path;
use std::time::Instant;

use fairlead_destination::Destination;

use super::catalog::{Chain, Part, TIMELINE_PREFIX, Timeline};
use super::choose::is_named;
use super::envelope::is_locked;
use super::fetch::{Fetcher, PROGRESS_EVERY};
use super::locate::{Located, Span, Stretches};
use super::lone::Scratch;
use super::point::Visit;
use super::record::Published;
use super::replay::{Replay, Replayed};
use super::segment::is_damage;
use super::{Change, Extracted, Keys, NamedPoint, Point, Position, Range, Time};
use crate::base::files::failed;
use crate::base::planted::{self, Bug};
use crate::base::time::clock::SKEW_MAX;
use crate::offline::migration::{self, Progress};
use crate::raft::offline::{Content, content};
use crate::state::apply::stamp::Stamp;
use crate::state::command::decode_header;

/// The candidates that the error for a doubtful time lists.
const CANDIDATES_MAX: usize = 10;

/// How to read an archive.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct ReadOptions {
    /// For files that are encrypted.
    pub keys: Keys,
    /// The only timeline that is wanted. Of the others, only the records are read.
    pub timeline: Option<String>,
    /// Receives the progress of long steps.
    pub progress: Option<Progress>,
}

/// The listing of an archive.
pub struct Archive {
    pub(super) fetcher: Fetcher,
    pub(super) timelines: Vec<Timeline>,
    /// Of all timelines, also after [`Archive::select`].
    newest_revision: i64,
    /// This machine's time at the listing.
    pub(super) now: Time,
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
    /// Those of the destination, and of [`Archive::select`].
    pub fn open(destination: Destination, options: ReadOptions) -> io::Result<Archive> {
        let ReadOptions { keys, timeline: wanted, progress } = options;
        let mut names = destination.directories()?;
        names.retain(|name| name.starts_with(TIMELINE_PREFIX));
        let only = wanted.as_ref().and_then(|wanted| names.iter().find(|name| is_named(name, wanted)).cloned());
        let (mut timelines, mut newest_revision) = (Vec::new(), 1);
        for name in names {
            let is_wanted = only.as_ref().is_none_or(|only| *only == name);
            if let Some(Ok(Some(Published { record, .. }))) =
                (!is_wanted).then(|| Published::fetch(&destination, &name))
            {
                newest_revision =
                    record.backups.iter().map(|it| it.revision).fold(newest_revision.max(record.revision), i64::max);
                continue;
            }
            let timeline = Timeline::read(&destination, name)?;
            let recorded = timeline.record.as_ref().map(|it| it.revision);
            newest_revision = timeline.parts().map(|it| it.revision).chain(recorded).fold(newest_revision, i64::max);
            timelines.extend(
                (timeline.record.is_some() || timeline.parts().chain(&timeline.cut).next().is_some())
                    .then_some(timeline),
            );
        }
        timelines.sort_by_key(|timeline| timeline.parts().next().map(|it| it.time));
        let fetcher = Fetcher { destination, keys, progress };
        let mut archive = Archive { fetcher, timelines, newest_revision, now: Time::now() };
        wanted.map_or(Ok(()), |name| archive.select(&name)).map(|()| archive)
    }

    /// What can be restored if the files are intact, oldest first.
    #[must_use]
    pub fn ranges(&self) -> Vec<Range> {
        self.timelines.iter().flat_map(Timeline::ranges).collect()
    }

    /// Writes a snapshot of `point` into the empty `file`, with temporary files below `scratch`. Another chain is taken in
    /// place of a damaged one.
    ///
    /// # Errors
    /// If the point cannot be restored; the message names the nearest that can.
    pub fn extract(mut self, point: Point, scratch: &Path, file: &mut File) -> io::Result<Extracted> {
        self.choose(point, &|archive, timeline| archive.may_have(timeline, point))?;
        let timeline = &self.timelines[0];
        let (name, newest) = (timeline.name.clone(), if point == Point::Newest { timeline.newest_end() } else { 0 });
        let doubts = match point {
            Point::Time(_) => self.doubts(timeline),
            _ => Vec::from_iter(timeline.record_problem.clone()),
        };
        // Before any file is set aside, because each has a time.
        let located = if let Point::Time(time) = point { Some((time, self.locate(time)?)) } else { None };
        let mut damage = Vec::new();
        loop {
            let attempt = || {
                let exact = match located {
                    Some((time, span)) => self.position_at(time, span)?.map(Point::Position),
                    None => Some(point),
                };
                let chain = exact.and_then(|it| self.timelines[0].chain_to(it)).filter(|chain| chain.end >= newest);
                let (exact, chain) = exact.zip(chain).ok_or_else(|| self.unreachable(point, &damage))?;
                let state = Scratch::new(scratch)?;
                let replayed = self.replay(&chain, exact, (Time(0), Time(u64::MAX)), &state, &mut |_| Ok(()))?;
                Ok((replayed, chain.time, state))
            };
            match attempt() {
                Ok((Replayed { revision, position, time }, last_time, state)) => {
                    // The record has the newest keys. An old point may have earlier ones, or none.
                    let mut origin = migration::Origin::of_state(&*state.engine.snapshot()).map_err(failed)?;
                    origin.timeline = Some(name.clone());
                    if let Some(record) = &self.timelines[0].record {
                        origin.recipients.clone_from(&record.recipients);
                    }
                    let mut batch = crate::storage::engine::Batch::default();
                    origin.save(&mut batch);
                    state.engine.write(batch).map_err(failed)?;
                    migration::export(&*state.engine.snapshot(), file)?;
                    return Ok(Extracted {
                        revision,
                        time: if point == Point::Newest { Some(last_time) } else { time },
                        timeline: Some(name),
                        position: Some(position),
                        newest_revision: self.newest_revision,
                        warnings: [damage, doubts].concat(),
                    });
                }
                Err(Failure(error, Some(part))) => {
                    damage.push(error.to_string());
                    self.timelines[0].remove(&part);
                }
                Err(Failure(error, None)) => return Err(error),
            }
        }
    }

    /// The entries among which the clock has passed `time`.
    fn locate(&self, time: Time) -> io::Result<Span> {
        let timeline = &self.timelines[0];
        if planted::is(Bug::TimeOrdersFiles)
            && let Some(backup) = timeline.backups.iter().rfind(|it| it.time <= time)
        {
            return Ok((backup.end, timeline.chain(backup).end));
        }
        match Stretches::of(timeline, self.now).locate(time) {
            Located::Clear(span) => Ok(span),
            Located::Outside => Err(self.unreachable(Point::Time(time), &[])),
            Located::Doubtful(spans) => {
                let exact = |span: &Span| self.position_at(time, *span).ok().flatten().map_or(span.0, |it| it.entry);
                Err(self.doubtful(time, spans.iter().take(CANDIDATES_MAX).map(exact).collect()))
            }
        }
    }

    fn doubtful(&self, time: Time, mut candidates: Vec<u64>) -> io::Error {
        let timeline = &self.timelines[0];
        let mut text = format!("{time} is ambiguous, because a leader's clock was wrong or was set back:");
        text.extend(self.doubts(timeline).iter().take(CANDIDATES_MAX).map(|doubt| format!("\n  {doubt}")));
        text.push_str("\nchoose one of these, or a revision that `snapshot changes` shows:");
        candidates.dedup();
        for entry in candidates {
            let point = NamedPoint { timeline: timeline.name.clone(), position: Position::before(entry) };
            let revision = timeline.revision_before(entry).unwrap_or_default();
            write!(text, "\n  --to-point {point}  (revision {revision}, or soon after it)").ok();
        }
        io::Error::other(text)
    }

    /// The place in `span` before the first request that the leader received after `time`. `None` if a segment is missing.
    fn position_at(&self, time: Time, (from, to): Span) -> Result<Option<Position>, Failure> {
        let timeline = &self.timelines[0];
        let Some(parts) = timeline.segments_between(from, to) else { return Ok(None) };
        let (mut found, mut next, mut latest) = (None, from, Time(0));
        for (part, segment) in parts.iter().zip(self.fetcher.segments(&timeline.name, &parts)) {
            for entry in segment.map_err(about(part))?.entries.iter().filter(|it| it.id.index < to) {
                let index = entry.id.index;
                if index < next {
                    continue;
                }
                next = index + 1;
                let Content::Commands(mut commands) = content(entry).map_err(failed)? else { continue };
                let Some(stamp) = Stamp::of(&commands) else {
                    if found.is_none() && decode_header(&mut commands).map_err(failed)?.1 > 0 {
                        let revision = timeline.revision_before(index).unwrap_or_default();
                        let reason = "have no times, because their leader did not archive; use --to-revision";
                        return Err(io::Error::other(format!("changes after revision {revision} {reason}")).into());
                    }
                    continue;
                };
                // Earlier releases have not ended a segment where the clock jumped.
                if latest.min(time).since(stamp.time) > SKEW_MAX && !planted::is(Bug::TimeOrdersFiles) {
                    return Err(self.doubtful(time, vec![found.unwrap_or(index), to]).into());
                }
                latest = latest.max(stamp.time);
                found = found.or((stamp.time > time).then_some(index));
            }
        }
        Ok(Some(Position::before(found.unwrap_or(to))))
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
        let overlaps =
            |_: &Archive, it: &Timeline| it.parts().any(|it| it.time <= to) && it.parts().any(|it| from <= it.time);
        self.choose(since.or(until).map_or(Point::Newest, Point::Time), &overlaps)?;
        // No entry of a segment is later than its time. With wrong clocks, the wanted ones may be far apart.
        let segments = &self.timelines[0].segments;
        let first = segments.iter().filter(|it| from <= it.time).map(|it| it.first).min().unwrap_or(u64::MAX);
        let before = self.timelines[0].parts().filter(|it| it.time <= to).map(|it| it.end).max().unwrap_or(0);
        let end = segments.iter().filter(|it| it.end > before).map(|it| it.end).min().unwrap_or(before);
        // Up to which revision the changes have been visited, and up to which backup the ranges.
        let (mut visited, mut done, mut warnings) = (0, None, self.doubts(&self.timelines[0]));
        loop {
            let (timeline, is_wanted) = (&self.timelines[0], |it: &Range| it.entries.0 < end && first < it.entries.1);
            let Some(range) = self.ranges().into_iter().find(|it| is_wanted(it) && Some(it.entries.0) > done) else {
                break;
            };
            let backups = || timeline.backups.iter().filter(|it| (range.entries.0..=range.entries.1).contains(&it.end));
            let Some(backup) = backups().rfind(|it| it.end <= first).or(backups().next()) else { break };
            let repeated = visited;
            let mut unseen = |change: Change| {
                visited = visited.max(change.revision);
                if change.revision > repeated { visit(change) } else { Ok(()) }
            };
            let point = Point::Position(Position::before(end.clamp(backup.end, range.entries.1)));
            match self.replay(&timeline.chain(backup), point, (from, to), &Scratch::new(scratch)?, &mut unseen) {
                Ok(_) => done = Some(range.entries.0),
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

    /// `point` is no time. Only the changes within `times` are visited.
    fn replay(
        &self,
        chain: &Chain,
        point: Point,
        times: (Time, Time),
        state: &Scratch,
        visit: &mut Visit<'_>,
    ) -> Result<Replayed, Failure> {
        let (timeline, progress) = (&self.timelines[0].name, self.fetcher.progress);
        // With the right key, a backup that stays locked may have a changed byte in its header.
        let has_key = self.timelines[0].record.as_ref().is_some_and(|it| self.fetcher.keys.may_open(&it.recipients));
        let backup = match self.fetcher.backup(timeline, &chain.backup, state.path()) {
            Err(error) if has_key && is_locked(&error) => return Err(Failure(error, Some(chain.backup))),
            fetched => fetched.map_err(about(&chain.backup))?,
        };
        migration::load_for_replay(&backup, &*state.engine, progress).map_err(failed)?;
        drop(backup);
        let (mut replay, mut reported) =
            (Replay::new(&state.engine, &chain.backup, point, times, visit)?, Instant::now());
        let is_needed = |it: &&Part| !matches!(point, Point::Position(at) if it.first >= at.end());
        let count = if replay.is_done() { 0 } else { chain.segments.iter().take_while(is_needed).count() };
        let parts = &chain.segments[..count];
        for (at, (part, segment)) in parts.iter().zip(self.fetcher.segments(timeline, parts)).enumerate() {
            let flow = segment.and_then(|segment| replay.segment(&part.path(timeline), part, segment));
            if flow.map_err(about(part))?.is_break() {
                break;
            }
            if let Some(progress) = progress.filter(|_| reported.elapsed() >= PROGRESS_EVERY) {
                progress("replaying the changes", (100 * at / count) as u64);
                reported = Instant::now();
            }
        }
        Ok(replay.finish(&*state.engine)?)
    }
}
