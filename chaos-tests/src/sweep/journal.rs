//! The trials of one target, as a file with a line of JSON for each.

use std::fmt;
use std::fs::{self, File, TryLockError};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use serde::{Deserialize, Serialize};

use super::{Condition, Harm, Subject};

/// What one trial does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// What is raised.
    pub condition: Condition,
    /// Milliseconds, or streams.
    pub level: u64,
    /// Whether the leader is killed meanwhile. Such a trial shows only [`Harm::NoLeader`].
    pub kills: bool,
}

impl Point {
    /// Such as `round-trip-470-kill`.
    #[must_use]
    pub fn file_name(self) -> String {
        format!("{}-{}{}", self.condition, self.level, if self.kills { "-kill" } else { "" })
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kill = if self.kills { ", with a kill" } else { "" };
        write!(f, "{} {}{kill}", self.condition, self.condition.level(self.level))
    }
}

/// What one trial has shown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observed {
    /// The level that the fault really had. A limit is not measured.
    pub measured: Option<u64>,
    /// Each once.
    pub harms: Vec<Harm>,
    /// The guarantees that its checkers found violated.
    pub violated: Vec<String>,
    /// The file name of its report.
    pub report: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Trial {
    pub(super) point: Point,
    pub(super) observed: Observed,
}

#[derive(Serialize, Deserialize)]
struct Line {
    identity: String,
    trial: Trial,
}

/// Changes when a program is replaced.
#[must_use]
pub fn fingerprint(program: &Path) -> String {
    let file = program.metadata().map(|it| (it.size(), it.mtime(), it.mtime_nsec())).unwrap_or_default();
    format!("{} {file:?}", program.display())
}

/// The finished trials of one target. Its file stays locked until this is dropped.
#[derive(Debug)]
pub struct Journal {
    file: File,
    directory: PathBuf,
    identity: String,
    pub(super) name: String,
    pub(super) version: String,
    trials: Vec<Trial>,
    /// The points of the trials with other programs or flags.
    others: Vec<Point>,
}

impl Journal {
    /// Reads the trials that the same programs have run with the same flags. A line that was cut off is left out.
    ///
    /// # Errors
    /// If the file cannot be used, or another sweep uses it.
    pub fn open(directory: &Path, subject: &dyn Subject) -> anyhow::Result<Journal> {
        let path = directory.join(format!("{}.trials", subject.name()));
        let unusable = || format!("cannot use {}", path.display());
        fs::create_dir_all(directory).with_context(unusable)?;
        let file = File::options().read(true).append(true).create(true).open(&path).with_context(unusable)?;
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => bail!("another sweep uses {}; choose another --out", path.display()),
            locked => locked.with_context(unusable)?,
        }
        let (identity, mut trials, mut others) = (subject.identity(), Vec::new(), Vec::new());
        for line in BufReader::new(&file).split(b'\n') {
            match serde_json::from_slice::<Line>(&line.with_context(unusable)?) {
                Ok(line) if line.identity == identity => trials.push(line.trial),
                Ok(line) => others.push(line.trial.point),
                Err(_) => {}
            }
        }
        let (name, version) = (subject.name().to_owned(), subject.version());
        Ok(Journal { file, directory: directory.to_owned(), identity, name, version, trials, others })
    }

    /// How many trials of these conditions it has.
    #[must_use]
    pub fn count(&self, conditions: &[Condition]) -> usize {
        self.trials.iter().filter(|it| conditions.contains(&it.point.condition)).count()
    }

    /// Numbers the files of the next trial of `point`, so that they replace those of no other trial.
    pub(super) fn next_number(&self, point: Point) -> usize {
        self.trials.iter().map(|it| &it.point).chain(&self.others).filter(|it| **it == point).count() + 1
    }

    pub(super) fn trials(&self) -> &[Trial] {
        &self.trials
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(super) fn add(&mut self, trial: Trial) -> anyhow::Result<()> {
        let line = Line { identity: self.identity.clone(), trial };
        // The break comes first, so that a line that was cut off does not take this one with it.
        let text = format!("\n{}", serde_json::to_string(&line)?);
        self.file
            .write_all(text.as_bytes())
            .with_context(|| format!("cannot write to {}", self.directory.display()))?;
        self.trials.push(line.trial);
        Ok(())
    }
}
