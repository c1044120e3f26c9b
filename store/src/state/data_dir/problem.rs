//! One finding of the check, and the refusal that a start builds from it.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use crate::state::data_dir;
use crate::storage::log;

/// The part of a member's data that has a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Part {
    /// The IDENTITY file, or the member's directory as a whole.
    Identity,
    /// The Raft log.
    Log,
    /// The database.
    State,
}

/// What is wrong with a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// The file does not exist.
    Missing,
    /// The content is not what was written.
    Corrupt,
    /// The file is intact, but does not fit the others.
    Mismatch,
    /// The system returned an error, so the content is unknown.
    Unreadable,
    /// A newer release wrote the file.
    NewerFormat,
    /// The log belongs to another data directory.
    Foreign,
}

/// A reason why a member must not start on its data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problem {
    /// The part that is affected.
    pub part: Part,
    /// The class of the problem.
    pub kind: Kind,
    /// The file or directory.
    pub path: PathBuf,
    /// The start of the damaged record or block in bytes, if known.
    pub offset: Option<u64>,
    /// The cause, for people.
    pub reason: String,
}

impl Problem {
    pub(crate) fn new(part: Part, kind: Kind, path: &Path, reason: impl fmt::Display) -> Problem {
        Problem { part, kind, path: path.to_owned(), offset: None, reason: reason.to_string() }
    }

    pub(crate) fn io(part: Part, path: &Path, error: &io::Error) -> Problem {
        match error.kind() {
            io::ErrorKind::NotFound => Problem::new(part, Kind::Missing, path, "it is missing"),
            _ => Problem::new(part, Kind::Unreadable, path, format_args!("cannot read it: {error}")),
        }
    }

    pub(crate) fn at(self, offset: u64) -> Problem {
        Problem { offset: Some(offset), ..self }
    }

    pub(crate) fn no_log(directory: &Path) -> Problem {
        let reason = "the raft log is missing, unless the member was started with another --wal-dir";
        Problem::new(Part::Log, Kind::Missing, directory, reason)
    }

    pub(crate) fn of_log(directory: &Path, error: &log::Error) -> Problem {
        let problem = |kind, path, reason: &str| Problem::new(Part::Log, kind, path, reason);
        match error {
            log::Error::Io { path, source, .. } => Problem::io(Part::Log, path, source),
            log::Error::Corrupt { path, offset, reason } => {
                problem(Kind::Corrupt, path, &format!("the raft log is damaged: {reason}")).at(*offset)
            }
            log::Error::Missing { path } => problem(Kind::Missing, path, "this segment of the raft log is missing"),
            log::Error::Foreign { path } => problem(Kind::Corrupt, path, "it is not a Fairlead raft log segment").at(0),
            log::Error::NewerFormat { path, found, supported } => {
                let reason = format!("it has log format {found}, but this binary supports up to {supported}");
                problem(Kind::NewerFormat, path, &reason)
            }
            _ => problem(Kind::Unreadable, directory, &error.to_string()),
        }
    }

    /// The error of a start that has found this problem.
    pub(crate) fn refusal(&self, data_dir: &Path, wal_dir: Option<&Path>) -> data_dir::Error {
        let flags = crate::base::shell::directory_flags(data_dir, wal_dir);
        let repair = format!("run `fairlead doctor {flags}` and then `fairlead member repair {flags}`");
        let advice = match self.kind {
            Kind::NewerFormat => "start the newer binary that wrote it".to_owned(),
            Kind::Foreign => "correct --data-dir or --wal-dir".to_owned(),
            Kind::Unreadable => format!("correct the permissions or the mount; if the disk is failing, {repair}"),
            Kind::Missing | Kind::Corrupt | Kind::Mismatch => format!("put the original back, or {repair}"),
        };
        let reason = format!("{self}; nothing was changed; {advice}");
        data_dir::Error::Refused { path: data_dir.to_owned(), reason, remedy: "see docs/recovery.md" }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.offset {
            Some(offset) => write!(f, "{} at offset {offset}: {}", self.path.display(), self.reason),
            None => write!(f, "{}: {}", self.path.display(), self.reason),
        }
    }
}
