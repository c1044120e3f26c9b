//! Points in a store's history, and what is reported about them.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime};

use bytes::Bytes;

/// A restore's revision is a multiple of this, and at least this far above the newest one that its source knows.
const BUMP_STEP: u64 = 1_000_000_000;

/// A reading of a leader's clock, in microseconds since 1970. Its text is RFC 3339.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time(pub(crate) u64);

impl Time {
    pub(crate) fn now() -> Time {
        Time(SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_micros() as u64))
    }

    /// Zero if `earlier` is later.
    pub(super) fn since(self, earlier: Time) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }

    pub(super) fn distance(self, other: Time) -> Duration {
        Duration::from_micros(self.0.abs_diff(other.0))
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.6}", jiff::Timestamp::from_microsecond(self.0.cast_signed()).unwrap_or(jiff::Timestamp::MAX))
    }
}

impl FromStr for Time {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Time, Self::Err> {
        let time: jiff::Timestamp = text.trim().parse().map_err(|_| {
            "expected a date and time with Z or an offset, such as 2026-05-04T13:20:59Z or '2026-05-04 15:20:59+02:00'"
        })?;
        Ok(Time(time.as_microsecond().max(0).cast_unsigned()))
    }
}

/// Where a restore ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Point {
    /// After everything that the source has.
    Newest,
    /// Right after the request that made this revision.
    Revision(i64),
    /// After the last request that the leader received up to this time.
    Time(Time),
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Point::Newest => f.write_str("the newest point"),
            Point::Revision(revision) => write!(f, "revision {revision}"),
            Point::Time(time) => time.fmt(f),
        }
    }
}

/// A part of a timeline in which every point can be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Range {
    /// The timeline's name.
    pub timeline: String,
    /// The revision and time of its first backup.
    pub first: (i64, Time),
    /// The revision and time of its end.
    pub last: (i64, Time),
    /// Its backups, relative to the archive's root.
    pub backups: Vec<String>,
}

impl Range {
    pub(super) fn contains(&self, point: Point) -> bool {
        match point {
            Point::Newest => true,
            Point::Revision(revision) => (self.first.0..=self.last.0).contains(&revision),
            Point::Time(time) => (self.first.1..=self.last.1).contains(&time),
        }
    }
}

/// What a snapshot of one point holds.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Extracted {
    /// The store's revision.
    pub revision: i64,
    /// When the store had this state, if that is known.
    pub time: Option<Time>,
    /// The timeline, if it is from an archive.
    pub timeline: Option<String>,
    /// The highest revision in the source, which clients may have seen.
    pub newest_revision: i64,
    /// What the operator should know.
    pub warnings: Vec<String>,
}

impl Extracted {
    /// A bump that is safe for clients. It is rounded, so that members agree on it even while the archive grows.
    #[must_use]
    pub fn bump(&self) -> u64 {
        (self.newest_revision.max(self.revision).unsigned_abs() / BUMP_STEP + 2) * BUMP_STEP
            - self.revision.unsigned_abs()
    }
}

/// A put or delete of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// When the leader received it, if that is known.
    pub time: Option<Time>,
    /// The revision that it made.
    pub revision: i64,
    /// The key.
    pub key: Bytes,
    /// Whether the key was deleted.
    pub is_delete: bool,
}

pub(super) type Visit<'a> = dyn FnMut(Change) -> std::io::Result<()> + 'a;
