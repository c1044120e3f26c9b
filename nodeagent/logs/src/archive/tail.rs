//! Reads a log file and its rotated files in order. No file stays open between reads.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_log_format::lines::Line;
use fairlead_log_format::records::{FEED_BYTES, Joiner, time_of};
use serde::{Deserialize, Serialize};

use super::pool;
use crate::files::{entries, if_present};

/// A runtime may still write to a rotated file after its first write to the new one.
const ROTATION_OVERLAP: Duration = Duration::from_secs(1);
/// The coarsest resolution of modification times.
const FILE_TIME_STEP: Duration = Duration::from_secs(1);

const FILES_AHEAD_MAX: usize = 1024;

/// Where reading goes on.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Tail {
    /// The time of the file's first record. Names and inode numbers are reused.
    file: Option<i64>,
    offset: u64,
    /// The other files, known like `file`: those that are read, and in order those that are not. Their names and times
    /// give no order if the clock was set back.
    behind: Option<Vec<i64>>,
    #[serde(default)]
    ahead: Vec<i64>,
    /// `file` is read to its end, and may be deleted.
    #[serde(default)]
    is_released: bool,
    /// A file has vanished before reading reached it.
    #[serde(default)]
    has_gap: bool,
    pub(super) joiner: Joiner,
    /// The current file when all of it had been read.
    #[serde(skip)]
    idle_at: Option<Fingerprint>,
}

/// Shows that a file is unchanged without opening it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Fingerprint {
    inode: u64,
    size: u64,
    modified: (i64, i64),
}

impl Fingerprint {
    fn of(file: &fs::Metadata) -> Fingerprint {
        Fingerprint { inode: file.ino(), size: file.len(), modified: (file.mtime(), file.mtime_nsec()) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Reading has moved to the first file, or to the next after a rotation. Nothing of it is read yet.
    Began,
    Advanced,
    /// Like `Began`, but an earlier file is gone, with any lines that it still had.
    Skipped,
    /// There is no file to read: none has a record yet, or the last one is gone.
    Missing,
    AtEnd,
}

impl Step {
    pub(super) fn may_have_more(self) -> bool {
        !matches!(self, Step::Missing | Step::AtEnd)
    }
}

struct LogFile {
    path: PathBuf,
    file: File,
    first_time: i64,
    metadata: fs::Metadata,
}

/// `None` until the file has a record.
fn open(path: &Path) -> io::Result<Option<LogFile>> {
    let Some(file) = if_present(File::open(path))? else { return Ok(None) };
    let mut start = [0; 64];
    let length = file.read_at(&mut start, 0)?;
    let Some(end) = start.iter().position(|byte| *byte == b'\n').or((length == start.len()).then_some(length)) else {
        return Ok(None);
    };
    let metadata = file.metadata()?;
    // Above every time, so that such a file is never taken for an old one.
    let first_time = time_of(&start[..end]).unwrap_or(i64::MAX - i64::from(metadata.ino() as u32));
    Ok(Some(LogFile { path: path.to_owned(), file, first_time, metadata }))
}

/// `0.log.TIME` for `0.log`, or `NAME-TIME.log` for `NAME.log`. Compressed files are left out.
fn is_rotation(name: &str, stem: &str) -> bool {
    let stamp = name.strip_prefix(stem).and_then(|rest| rest.strip_prefix(".log.").or(rest.strip_prefix('-')));
    stamp.is_some_and(|stamp| stamp.trim_end_matches(".log").bytes().all(|byte| b"0123456789-.T".contains(&byte)))
}

/// Oldest first.
fn open_all(path: &Path) -> io::Result<Vec<LogFile>> {
    // In this order, a rotation in between shows a file twice instead of hiding it.
    let mut current = open(path)?;
    let (stem, mut all) = (path.file_stem().unwrap_or_default().to_string_lossy(), Vec::new());
    for (name, rotated) in entries(path.parent().unwrap_or(path))? {
        if is_rotation(&name, &stem) {
            all.extend(open(&rotated)?);
        }
    }
    current.take_if(|current| all.iter().any(|each| each.metadata.ino() == current.metadata.ino()));
    all.extend(current);
    Ok(all)
}

impl Tail {
    /// Splits off the files that are read, and sorts the others.
    fn sort(&self, all: &mut Vec<LogFile>, path: &Path) -> Vec<i64> {
        let is_read = |each: &mut LogFile| {
            let is_earlier = Some(each.first_time) < self.file;
            let is_behind = self.behind.as_ref().map_or(is_earlier, |behind| behind.contains(&each.first_time));
            is_behind && each.path != path && Some(each.first_time) != self.file
        };
        let behind = all.extract_if(.., is_read).map(|each| each.first_time).collect();
        let known = || self.file.iter().chain(&self.ahead);
        all.sort_by_key(|each| known().position(|time| *time == each.first_time).unwrap_or(usize::MAX));
        behind
    }

    fn begin(&mut self, next: &LogFile, has_read_last: bool) -> Step {
        let passed = self.ahead.iter().take_while(|time| **time != next.first_time).count();
        self.ahead.drain(..self.ahead.len().min(passed + 1));
        self.behind.get_or_insert_default().extend(self.file.replace(next.first_time));
        (self.offset, self.is_released) = (0, false);
        if std::mem::take(&mut self.has_gap) || passed > 0 || !has_read_last { Step::Skipped } else { Step::Began }
    }

    /// The time of the first record of the file that is read.
    pub(super) fn first_time(&self) -> i64 {
        self.file.unwrap_or(i64::MAX)
    }

    /// Reads the current file again from its start.
    pub(super) fn rewind(&mut self) {
        (self.offset, self.joiner) = Default::default();
    }

    /// After [`Step::Missing`], whether lines may be gone.
    pub(super) fn has_lost_file(&self) -> bool {
        self.has_gap || self.file.is_some() && !self.is_released
    }

    /// Announces the deletion of a rotated file that is read to its end.
    pub(super) fn release(&mut self, rotated: &Path) {
        self.is_released |= matches!(open(rotated), Ok(Some(file)) if Some(file.first_time) == self.file);
    }

    /// Reads one piece. `is_finished` means that nothing more is written.
    pub(super) fn step(&mut self, path: &Path, is_finished: bool, emit: &mut dyn FnMut(Line<'_>)) -> io::Result<Step> {
        if !is_finished && fs::metadata(path).is_ok_and(|now| Some(Fingerprint::of(&now)) == self.idle_at) {
            return Ok(Step::AtEnd);
        }
        self.idle_at = None;
        let mut all = open_all(path)?;
        self.behind = Some(self.sort(&mut all, path));
        for time in all.iter().map(|each| each.first_time).filter(|time| Some(*time) != self.file) {
            if !self.ahead.contains(&time) && self.ahead.len() < FILES_AHEAD_MAX {
                self.ahead.push(time);
            }
        }
        let Some(index) = all.iter().rposition(|each| Some(each.first_time) == self.file) else {
            // The directory is made before the container starts.
            self.has_gap |= !is_finished
                && !self.is_released
                && path.parent().is_some_and(|it| matches!(it.try_exists(), Ok(false)));
            return Ok(all.first().map_or(Step::Missing, |next| self.begin(next, !self.has_lost_file())));
        };
        let (LogFile { file, metadata, .. }, next) = (&all[index], all.get(index + 1));
        // A power failure can shorten a file.
        self.offset = self.offset.min(metadata.len());
        let mut piece = pool::BYTES.take();
        piece.resize((metadata.len() - self.offset).min(FEED_BYTES as u64) as usize, 0);
        file.read_exact_at(&mut piece, self.offset)?;
        let age = metadata.modified()?.elapsed().ok();
        let is_recent = age.is_some_and(|age| age < ROTATION_OVERLAP);
        let is_last = piece.len() < FEED_BYTES && (is_finished || next.is_some() && !is_recent);
        let used = self.joiner.feed(&piece, is_last, emit);
        self.offset += used as u64;
        self.is_released = is_last || self.is_released && used == 0;
        match next {
            Some(next) if is_last => Ok(self.begin(next, true)),
            _ if piece.len() < FEED_BYTES => {
                // A younger file can still be replaced by one with the same fingerprint.
                self.idle_at = (age >= Some(FILE_TIME_STEP)).then(|| Fingerprint::of(metadata));
                Ok(Step::AtEnd)
            }
            _ => Ok(Step::Advanced),
        }
    }

    /// Whether the rotated file `rotated` of the log at `path` has unread bytes.
    pub(super) fn needs(&self, path: &Path, rotated: &Path) -> io::Result<bool> {
        let mut all = open_all(path)?;
        self.sort(&mut all, path);
        let reading = all.iter().rposition(|each| Some(each.first_time) == self.file).unwrap_or(0);
        let is_read = |each: &LogFile| reading + 1 == all.len() && self.offset >= each.metadata.len();
        Ok(all[reading..].iter().any(|each| each.path == rotated && !is_read(each)))
    }
}
