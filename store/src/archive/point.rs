//! Points in a store's history, and what is reported about them.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;

use super::Time;
use super::catalog::TIMELINE_PREFIX;
use crate::state::jump::STEP;

/// A place in a timeline's log: after all entries before `entry`, and after the first `request` requests of that one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Position {
    /// The index of an entry.
    pub entry: u64,
    /// The number of its requests that have been applied.
    pub request: u32,
}

impl Position {
    pub(super) fn before(entry: u64) -> Position {
        Position { entry, request: 0 }
    }

    /// The index after the last entry that it needs.
    pub(super) fn end(self) -> u64 {
        self.entry.saturating_add(self.request.min(1).into())
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.entry, self.request)
    }
}

/// One state of one cluster, whatever the clocks said and however the archive grows. Its text is `TIMELINE@ENTRY.REQUEST`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NamedPoint {
    /// The timeline's name.
    pub timeline: String,
    /// The place in it.
    pub position: Position,
}

impl NamedPoint {
    /// For [`crate::offline::restore::Options::content_id`].
    #[must_use]
    pub fn digest(&self) -> u32 {
        crc32c::crc32c(self.to_string().as_bytes())
    }
}

impl fmt::Display for NamedPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.timeline, self.position)
    }
}

impl FromStr for NamedPoint {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<NamedPoint, Self::Err> {
        let parse = || {
            let (timeline, position) = text.trim().rsplit_once('@')?;
            let (entry, request) = position.split_once('.')?;
            let id = timeline.trim_prefix(TIMELINE_PREFIX);
            let id = Some(id).filter(|id| !id.is_empty() && !id.contains(|it: char| it == '/' || it.is_control()))?;
            let position = Position { entry: entry.parse().ok()?, request: request.parse().ok()? };
            Some(NamedPoint { timeline: format!("{TIMELINE_PREFIX}{id}"), position })
        };
        parse().ok_or("expected TIMELINE@ENTRY.REQUEST, as a restore prints it")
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
    /// At this place in a timeline's log.
    Position(Position),
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Point::Newest => f.write_str("the newest point"),
            Point::Revision(revision) => write!(f, "revision {revision}"),
            Point::Time(time) => time.fmt(f),
            Point::Position(position) => write!(f, "point {position}"),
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
    /// The index of the next entry at its first backup, and at its end.
    pub(super) entries: (u64, u64),
}

impl Range {
    pub(super) fn contains(&self, point: Point) -> bool {
        match point {
            Point::Newest => true,
            Point::Revision(revision) => (self.first.0..=self.last.0).contains(&revision),
            Point::Position(at) => self.entries.0 <= at.entry && at.end() <= self.entries.1,
            // A time is turned into a position first.
            Point::Time(_) => false,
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
    /// The place in that timeline.
    pub position: Option<Position>,
    /// The highest revision in the source, which clients may have seen.
    pub newest_revision: i64,
    /// What the operator should know.
    pub warnings: Vec<String>,
}

impl Extracted {
    /// A bump for a restore into etcd, which makes no jump. It is rounded, so that members agree on it even while the archive grows.
    #[must_use]
    pub fn bump(&self) -> u64 {
        (self.newest_revision.max(self.revision) / STEP + 2).saturating_mul(STEP).abs_diff(self.revision)
    }

    /// The point, if it is from an archive.
    #[must_use]
    pub fn point(&self) -> Option<NamedPoint> {
        Some(NamedPoint { timeline: self.timeline.clone()?, position: self.position? })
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
