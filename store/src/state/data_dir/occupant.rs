//! Which program's data a directory holds, by the names of its files. Opens and changes nothing.
//!
//! What cannot be examined counts as Fairlead's, so that an error never makes a caller pass over a directory.

use std::path::Path;

use super::{ETCD_GUARD, has_member, is_ours, is_present, log_dir};

/// The program whose data is in a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Occupant {
    /// The directory is absent, or has no member.
    Nothing,
    /// An etcd member, which a start imports.
    Etcd,
    /// A Fairlead member, or the marker that one has left.
    Fairlead,
}

/// The program whose data is in `data_dir`.
#[must_use]
pub fn occupant(data_dir: &Path) -> Occupant {
    let member = data_dir.join("member");
    if !is_ours(&member) && ["wal", "snap/db"].iter().any(|name| is_present(&member.join(name))) {
        Occupant::Etcd
    } else if has_member(data_dir) || data_dir.join(ETCD_GUARD).is_file() {
        Occupant::Fairlead
    } else {
        Occupant::Nothing
    }
}

/// Whether `wal_dir` holds a Fairlead log, or one that an interrupted import has built.
#[must_use]
pub fn has_log(wal_dir: &Path) -> bool {
    let is_log = |path: &Path| {
        path.extension().is_some_and(|it| it == "log") || path.ends_with(log_dir::OWNER) || path.ends_with("importing")
    };
    match std::fs::read_dir(wal_dir) {
        Ok(mut entries) => entries.any(|entry| entry.map_or(true, |entry| is_log(&entry.path()))),
        Err(_) => is_present(wal_dir),
    }
}
