//! Reads stored files back, so that the leader neither counts on a damaged one nor deletes a good backup in its favour.
//!
//! A segment ends with its checksum. That of a backup is in `TIMELINE/checksums/`, under the backup's name. Both cover the
//! stored bytes, so no secret key is needed. A file that cannot be read is not a damaged one.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::time::Duration;

use fairlead_destination::Destination;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::catalog::{Kind, Part, Timeline};
use super::owner::CHECK_MAX;
use super::record::Record;
use super::segment::{SegmentFile, damaged};
use super::task::{Member, detached};

/// How often the newest backup and its segments are read again.
const REREAD: Duration = Duration::from_secs(24 * 60 * 60);
/// What a check for `doctor` reads at most. Anybody may ask for one.
const CHECK_BYTES_MAX: u64 = 64 << 20;
const CHECK_TIME_MAX: Duration = Duration::from_millis(1500);

/// How many damaged files the record names.
const RECORDED_MAX: usize = 64;

/// The files that were read, with a sentence about each that is damaged.
type Findings = Vec<(Part, Option<String>)>;

fn checksums(timeline: &str) -> String {
    format!("{timeline}/checksums")
}

fn checksum_path(timeline: &str, backup: &Part) -> String {
    format!("{}/{}", checksums(timeline), backup.name())
}

fn checksum_text(checksum: u32) -> String {
    format!("crc32c {checksum:08x}\n")
}

/// Call before the backup is uploaded, so that it never exists without one.
pub(super) fn put_checksum(destination: &Destination, timeline: &str, backup: &Part, checksum: u32) -> io::Result<()> {
    destination.put(&checksum_path(timeline, backup), checksum_text(checksum).into())
}

fn with_checksums(destination: &Destination, timeline: &str) -> io::Result<impl Iterator<Item = Part> + use<>> {
    Ok(destination.list(&checksums(timeline), "")?.into_iter().filter_map(|it| Part::parse(Kind::Backup, &it.name)))
}

/// Deletes those of the backups that have expired, or were never uploaded.
pub(super) fn delete_checksums(destination: &Destination, timeline: &str, kept_from: u64) -> io::Result<()> {
    let backups = with_checksums(destination, timeline)?;
    let paths: Vec<String> = backups.filter(|it| it.end < kept_from).map(|it| checksum_path(timeline, &it)).collect();
    if paths.is_empty() { Ok(()) } else { destination.delete(&paths) }
}

fn verify(destination: &Destination, timeline: &str, part: &Part) -> io::Result<()> {
    if part.kind == Kind::Segment {
        return SegmentFile::fetch(destination, timeline, part).map(drop);
    }
    let path = part.path(timeline);
    let expected = match destination.get(&checksum_path(timeline, part), 64) {
        // Releases up to 0.6.0 have written none. An expired backup has no older one.
        Err(error)
            if error.kind() == ErrorKind::NotFound
                && with_checksums(destination, timeline)?.any(|it| it.end < part.end) =>
        {
            return Err(damaged(&path, "its checksum is missing"));
        }
        read => read?,
    };
    if expected == checksum_text(destination.checksum(&path)?) {
        Ok(())
    } else {
        Err(damaged(&path, "its checksum is wrong"))
    }
}

/// Blocks. The listing reports files that are missing.
fn find_damage(
    destination: &Destination,
    timeline: &str,
    parts: impl IntoIterator<Item = Part>,
) -> io::Result<Findings> {
    let mut found = Vec::new();
    for part in parts {
        match verify(destination, timeline, &part) {
            Err(error) if error.kind() == ErrorKind::InvalidData => found.push((part, Some(error.to_string()))),
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            Err(_) => {}
            Ok(()) => found.push((part, None)),
        }
    }
    Ok(found)
}

/// What a job has shown, unless it has failed.
#[derive(Clone, Copy)]
enum Goal {
    /// The oldest backup that stays once the files before the index expire.
    Base(u64, Part),
    /// The chain of a backup up to an index, and when the backup was read.
    Newest(Part, u64, Instant),
}

/// What one process has read of one timeline.
#[derive(Default)]
pub(super) struct Integrity {
    timeline: String,
    damaged: BTreeMap<Part, String>,
    running: Option<(Goal, Instant, BoxFuture<'static, io::Result<Findings>>)>,
    not_before: Option<Instant>,
    base: Option<u64>,
    newest: Option<(Part, u64, Instant)>,
    /// Since the last sweep.
    pub(super) has_read_newest: bool,
}

impl Integrity {
    /// Begins a term with the damage that the leaders before have found.
    pub(super) fn resume(&mut self, member: &Member, record: &Record) {
        let parse = |name: &str| Part::parse(Kind::Backup, name).or_else(|| Part::parse(Kind::Segment, name));
        if self.timeline != record.timeline {
            *self = Integrity { timeline: record.timeline.clone(), ..Integrity::default() };
        }
        self.damaged = record.damaged.iter().filter_map(|(name, text)| Some((parse(name)?, text.clone()))).collect();
        member.health.update(|it| it.losses.extend(self.losses(record.kept_from)));
    }

    /// The value of [`Record::damaged`].
    pub(super) fn recorded(&self) -> BTreeMap<String, String> {
        let mut names: BTreeMap<_, _> = self.damaged.iter().map(|(part, text)| (part.name(), text.clone())).collect();
        while names.len() > RECORDED_MAX {
            names.pop_first();
        }
        names
    }

    /// Takes the result of a job, and removes the damaged files from `timeline`, so that they count as lost.
    pub(super) fn collect(&mut self, member: &Member, timeline: &mut Timeline) {
        if let Some((goal, began, job)) = &mut self.running
            && let Some(result) = job.now_or_never()
        {
            let (goal, took) = (*goal, began.elapsed());
            self.running = None;
            match (self.add(member, result), goal) {
                (true, Goal::Base(index, backup)) => self.base = (!self.damaged.contains_key(&backup)).then_some(index),
                (true, Goal::Newest(backup, end, at)) => self.newest = Some((backup, end, at)),
                (false, _) => self.not_before = Some(Instant::now() + CHECK_MAX.max(took)),
            }
        }
        self.damaged.keys().for_each(|part| timeline.remove(part));
    }

    /// Returns whether the files could be read. If not, that is a problem until the newest point has been read again.
    fn add(&mut self, member: &Member, found: io::Result<Findings>) -> bool {
        member.health.update(|it| it.read_error = found.as_ref().err().map(ToString::to_string));
        let Ok(found) = found else {
            (self.newest, self.has_read_newest) = (None, false);
            return false;
        };
        member.report_losses(found.iter().filter_map(|(_, text)| text.clone()).collect(), false);
        for (part, damage) in found {
            if let Some(text) = damage {
                self.damaged.insert(part, text);
            } else if let Some(text) = self.damaged.remove(&part) {
                member.health.update(|it| it.losses.retain(|loss| *loss != text));
            }
        }
        true
    }

    /// Forgets the files that have expired, and returns a sentence about each other damaged one.
    pub(super) fn losses(&mut self, kept_from: u64) -> impl Iterator<Item = String> {
        self.damaged.retain(|part, _| part.end >= kept_from);
        self.damaged.values().cloned()
    }

    pub(super) fn is_busy(&self) -> bool {
        self.running.is_some() || self.not_before.is_some_and(|at| Instant::now() < at)
    }

    /// An index before which files may expire, because the next backup has just been read.
    pub(super) fn take_base(&mut self) -> Option<u64> {
        self.base.take()
    }

    /// Begins to read the first backup from `index` on, and the segments up to the next one.
    pub(super) fn read_base(&mut self, member: &Member, timeline: &Timeline, index: u64) {
        let mut staying = timeline.backups.iter().copied().filter(|it| it.end >= index);
        let (Some(base), next) = (staying.next(), staying.next()) else { return };
        let (destination, name) = (member.target.destination.clone(), timeline.name.clone());
        self.begin(Goal::Base(index, base), move || {
            let listed = Timeline::list(&destination, name)?;
            if !listed.backups.contains(&base) {
                return Ok(vec![(base, Some(format!("{} is missing or cut", base.path(&listed.name))))]);
            }
            let segments =
                listed.chain(&base).segments.into_iter().filter(|it| next.is_none_or(|next| it.first < next.end));
            find_damage(&destination, &listed.name, [base].into_iter().chain(segments))
        });
    }

    /// Begins to read those files of the newest point that have not been read for a day, and with its backup the damaged ones, which
    /// may have been repaired.
    pub(super) fn read_newest(&mut self, member: &Member, timeline: &Timeline) {
        let Some(chain) = timeline.backups.last().map(|backup| timeline.chain(backup)) else { return };
        self.has_read_newest = true;
        let read = self.newest.filter(|(backup, _, at)| *backup == chain.backup && at.elapsed() < REREAD);
        let segments = chain.segments.into_iter().filter(move |it| read.is_none_or(|(_, end, _)| it.end > end));
        let daily = read.is_none().then(|| self.damaged.keys().copied().chain([chain.backup]).collect::<Vec<_>>());
        let parts = daily.into_iter().flatten().chain(segments);
        let (destination, name) = (member.target.destination.clone(), timeline.name.clone());
        let goal = Goal::Newest(chain.backup, chain.end, read.map_or_else(Instant::now, |(.., at)| at));
        self.begin(goal, move || find_damage(&destination, &name, parts));
    }

    fn begin(&mut self, goal: Goal, job: impl FnOnce() -> io::Result<Findings> + Send + 'static) {
        self.running = Some((goal, Instant::now(), detached(job).boxed()));
    }

    /// Reads as much of the newest point as a check may: its backup if that is small, and its segments from the last one back.
    /// The damaged files follow.
    pub(super) async fn check(&mut self, member: &Member, timeline: &mut Timeline) {
        let Some(chain) = timeline.backups.last().map(|backup| timeline.chain(backup)) else { return };
        let (mut left, began) = (CHECK_BYTES_MAX, std::time::Instant::now());
        let parts =
            [chain.backup].into_iter().chain(chain.segments.into_iter().rev()).chain(self.damaged.clone().into_keys());
        let parts = parts.filter(move |it| left.checked_sub(it.bytes).inspect(|rest| left = *rest).is_some());
        let parts = parts.take_while(move |_| began.elapsed() < CHECK_TIME_MAX);
        let (destination, name) = (member.target.destination.clone(), timeline.name.clone());
        let found = detached(move || find_damage(&destination, &name, parts)).await;
        self.add(member, found);
        self.collect(member, timeline);
    }
}
