//! How an archive and the restores from it are recorded, on the registers of [`super::admin`]. Values are JSON.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Members from this id on were restored from a file of `snapshot extract`, and are read back like any backup.
pub(crate) const EXTRACTED_FROM: u64 = 1_200;
/// Members from this id on were restored straight from the archive, which bumps their revision.
pub(crate) const BUMPED_FROM: u64 = 1_300;

/// The [`Listing`] after the traffic has stopped, or the error of `snapshot ls`.
pub(crate) const LISTING: &str = "archive/listing";
/// The gaps that the members' metrics count at that time.
pub(crate) const GAPS_REPORTED: &str = "archive/gaps";
/// By restored member: its [`Point`].
pub(crate) const POINT: &str = "archive/point/";
/// By restored member: the granted TTL of each of its leases, by ID.
pub(crate) const LEASES: &str = "archive/leases/";

/// The output of `snapshot ls`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Listing {
    pub(crate) ranges: Vec<Restorable>,
}

/// A range of points that can be restored, including both ends.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Restorable {
    pub(crate) timeline: Option<String>,
    pub(crate) first_revision: i64,
    pub(crate) last_revision: i64,
    pub(crate) first_time: Option<String>,
    pub(crate) last_time: Option<String>,
}

/// The target of a restore. It displays as the command's flag.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Point {
    Revision(i64),
    /// `time` is in RFC 3339, and between `earliest` and `latest` on the history's clock.
    Time {
        time: String,
        earliest: u64,
        latest: u64,
    },
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Point::Revision(revision) => write!(f, "--to-revision={revision}"),
            Point::Time { time, .. } => write!(f, "--to-time={time}"),
        }
    }
}
