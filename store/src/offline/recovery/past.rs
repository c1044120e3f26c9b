//! What a stopped member's directory shows of its cluster's past, for a restore that takes its place.
//!
//! The members that earlier restores and repairs have set aside count too, so that a second restore knows all that the first did.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::Stopped;
use crate::offline::migration;
use crate::raft::offline::{Content, content};
use crate::state::apply::{LogReader, Logged, Proposal};
use crate::state::command::{Command, decode_header};
use crate::state::mvcc;
use crate::storage::engine::damaged::Damaged;
use crate::storage::engine::{Family, schema};
use crate::storage::meta;

/// The newest so many of the members that were set aside are read.
const SET_ASIDE_MAX: usize = 16;

/// In a member that was replaced, its [`Past::revision_max`]. Its log may have been moved elsewhere.
const REVISION_MAX: &str = "REVISION_MAX";

/// As far as it is readable.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Past {
    /// The highest revision that has certainly existed, or 0.
    pub revision: i64,
    /// The highest one that may have existed: a member that was killed has its last writes only in the log.
    pub revision_max: i64,
    /// The last timeline that it has written to an archive.
    pub timeline: Option<String>,
}

/// A state at its last flush.
#[derive(Default)]
struct Flushed {
    revision: Option<i64>,
    timeline: Option<String>,
}

impl Flushed {
    fn read(generations: &[PathBuf]) -> Flushed {
        let mut flushed = Flushed::default();
        for state in generations.iter().flat_map(|generation| Damaged::open(generation)) {
            let scanned = state.scan(Family::Meta, &mut |key, value| {
                if key == schema::META_MVCC {
                    let state = mvcc::State::decode(Bytes::copy_from_slice(value));
                    flushed.revision = flushed.revision.max(state.map(|it| it.revision));
                } else if key == meta::ARCHIVE {
                    flushed.timeline = migration::timeline_of_record(value);
                }
                Ok(())
            });
            scanned.ok();
        }
        flushed
    }
}

fn directories(parent: &Path) -> Vec<PathBuf> {
    fs::read_dir(parent).into_iter().flatten().flatten().map(|it| it.path()).filter(|it| it.is_dir()).collect()
}

fn may_make_revision(logged: &Logged) -> bool {
    use Command::{DeleteRange, LeaseExpire, LeaseRevoke, Put, Txn};
    // The reader does not know the permissions from before the log.
    let (Logged::Permitted(command) | Logged::Denied(command)) = logged else { return false };
    matches!(command, Put(_) | DeleteRange(_) | Txn(_) | LeaseRevoke(_) | LeaseExpire { .. })
}

impl Stopped {
    /// Reads this member, and those that were set aside beside it.
    #[must_use]
    pub fn past(&self) -> Past {
        let own = Flushed::read(&self.generations().unwrap_or_default());
        let with_log = self.after_unflushed(own.revision.unwrap_or(1));
        let set_aside = self.set_aside_members();
        let earlier = set_aside.iter().map(|it| Flushed::read(&directories(&it.join("state"))));
        let all: Vec<Flushed> = std::iter::once(own).chain(earlier).collect();
        let revision = all.iter().filter_map(|it| it.revision).max().unwrap_or(0);
        let noted = set_aside.iter().filter_map(|it| fs::read_to_string(it.join(REVISION_MAX)).ok()?.parse().ok());
        let revision_max = noted.fold(revision.max(with_log), i64::max);
        let timeline = self.logged_timeline().or_else(|| all.into_iter().find_map(|it| it.timeline));
        Past { revision, revision_max, timeline }
    }

    /// Before the member is set aside. A damaged directory must not prevent its replacement, so a failure is ignored.
    pub(super) fn note_revision_max(&self) {
        fs::write(self.data_dir.join("member").join(REVISION_MAX), self.past().revision_max.to_string()).ok();
    }

    /// Newest first.
    fn set_aside_members(&self) -> Vec<PathBuf> {
        let dated = |path: PathBuf| {
            let name = path.file_name()?.to_str()?;
            let time = name.strip_prefix("member.old-").or(name.strip_prefix("member.damaged-"))?;
            Some((time.parse::<u64>().ok()?, path))
        };
        let mut members: Vec<_> = directories(&self.workplace()).into_iter().filter_map(dated).collect();
        members.sort();
        members.into_iter().rev().take(SET_ASIDE_MAX).map(|(_, path)| path).collect()
    }

    /// A member that has ended without a flush may have its archive's record only in the log.
    fn logged_timeline(&self) -> Option<String> {
        self.log().entries.values().rev().find_map(|entry| {
            let Ok(Content::Commands(mut commands)) = content(entry) else { return None };
            let (_, count) = decode_header(&mut commands).ok()?;
            (0..count).map_while(|_| Proposal::decode(&mut commands).ok()).find_map(|proposal| match proposal {
                Proposal::Cluster(change) => migration::timeline_of_record(change.next_archive_record()?),
                _ => None,
            })
        })
    }

    /// The highest revision that the entries which are not in the state can make from `revision`.
    fn after_unflushed(&self, mut revision: i64) -> i64 {
        let applied = self.report.applied.map(|it| it.index);
        let mut reader = LogReader::default();
        for entry in self.log().entries.values().filter(|it| Some(it.id.index) > applied) {
            let Ok(Content::Commands(commands)) = content(entry) else { continue };
            for logged in reader.read(entry.id.index, commands).unwrap_or_default() {
                revision = match logged {
                    Logged::Jump { to, .. } => revision.max(to),
                    other => revision.saturating_add(may_make_revision(&other).into()),
                };
            }
        }
        revision
    }
}
