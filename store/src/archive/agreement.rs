//! What one member's flags or clock must not decide alone. Each member asks the voters for theirs.

use std::collections::BTreeSet;
use std::io;

use serde::{Deserialize, Serialize};

use super::record::Retention;
use super::{Health, Time};
use crate::Options;
use crate::time::clock::{SKEW_MAX, majority_offset};

/// The path of the peer port that has a member's [`Vote`].
pub(crate) const WISHES_PATH: &str = "/members/archive";

/// A member's flags. One without an archive has the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Wishes {
    pub(super) retention: Option<Retention>,
    pub(super) recipients: Vec<String>,
    /// Its key file is empty.
    pub(super) is_plain: bool,
}

impl Wishes {
    pub(super) fn of(options: &Options) -> Wishes {
        let backups = options.archive.retention.max(1) as u64;
        let interval = options.backup.interval.as_secs_f64();
        let retention = Retention { backups, seconds: (interval * backups as f64).ceil() as u64 };
        Wishes {
            retention: options.archive.destination.as_ref().map(|_| retention),
            recipients: options.archive.recipients.clone(),
            is_plain: options.archive.is_plain,
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Response {
    wishes: Wishes,
    /// In microseconds since 1970.
    time: u64,
    #[serde(default)]
    lacks_record: bool,
}

/// The response of [`WISHES_PATH`].
pub(crate) fn wishes(options: &Options, health: &Health) -> impl Serialize + use<> {
    Response { wishes: Wishes::of(options), time: Time::now().0, lacks_record: health.lacks_record() }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Vote {
    pub(super) wishes: Wishes,
    /// The microseconds by which its clock is ahead, unless its response was too slow to tell.
    pub(super) offset: Option<i64>,
    /// Whether it has seen that its destination has no record of the timeline.
    pub(super) lacks_record: bool,
}

impl Vote {
    pub(super) fn decode(response: &[u8], sent: Time, received: Time) -> Option<Vote> {
        let Response { wishes, time, lacks_record } = serde_json::from_slice(response).ok()?;
        let offset = time.cast_signed().saturating_sub(sent.0.midpoint(received.0).cast_signed());
        Some(Vote { wishes, offset: (sent.distance(received) < SKEW_MAX / 2).then_some(offset), lacks_record })
    }
}

/// The leader's destination lacks the timeline's record, and another voter's may have it.
#[derive(Debug, thiserror::Error)]
#[error(
    "the timeline's record is missing here, but another member has it or cannot tell; is the volume mounted, and do all voters run?"
)]
pub(super) struct RecordElsewhere;

/// The last responses of all voters, this member's first.
#[derive(Clone, Debug)]
pub(super) struct Votes(pub(super) Vec<Option<Vote>>);

impl Votes {
    fn wishes(&self) -> impl Iterator<Item = &Wishes> {
        self.0.iter().flatten().map(|it| &it.wishes)
    }

    /// Call before a missing record is written again. An unmounted volume leaves an empty directory, which takes writes.
    /// Silence proves nothing: the only voter with the volume may be paused.
    pub(super) fn require_record_nowhere(&self) -> io::Result<()> {
        let has_none = |vote: &Vote| vote.lacks_record || vote.wishes.retention.is_none();
        let is_nowhere = self.0.iter().skip(1).all(|it| it.as_ref().is_some_and(has_none));
        if is_nowhere { Ok(()) } else { Err(io::Error::other(RecordElsewhere)) }
    }

    /// The least that is enough for a majority, if a majority has responded with an archive.
    pub(super) fn retention(&self) -> Option<Retention> {
        let enough = |field: fn(Retention) -> u64| {
            let mut wanted: Vec<u64> = self.wishes().filter_map(|it| it.retention).map(field).collect();
            wanted.sort_unstable();
            wanted.get(self.0.len() / 2).copied()
        };
        Some(Retention { backups: enough(|it| it.backups)?, seconds: enough(|it| it.seconds)? })
    }

    /// Every key that a voter names. One of the `present` keys is dropped only if all voters have responded without it.
    pub(super) fn recipients(&self, present: &[String]) -> Vec<String> {
        let kept = if self.are_complete() { &[] } else { present };
        let all: BTreeSet<&String> = self.wishes().flat_map(|it| &it.recipients).chain(kept).collect();
        all.into_iter().cloned().collect()
    }

    pub(super) fn are_complete(&self) -> bool {
        self.0.iter().all(Option::is_some)
    }

    /// Whether every voter with an archive asks for the end of its encryption. A missing flag may be a mistake.
    pub(super) fn end_encryption(&self) -> bool {
        self.are_complete()
            && self.wishes().any(|it| it.is_plain)
            && self.wishes().all(|it| it.is_plain || it.retention.is_none())
    }

    /// A sentence about each of this member's flags that does not hold.
    pub(super) fn dissent(&self, own: &Wishes) -> Vec<String> {
        let retention = match self.retention() {
            None if self.are_complete() => Some("most voters have no archive, so nothing expires".to_owned()),
            agreed => agreed.filter(|it| Some(*it) != own.retention).map(|Retention { backups, seconds }| {
                format!("this member's retention is not the majority's, which is {backups} backups and {seconds} s")
            }),
        };
        let is_other_key = self.recipients(&[]).iter().any(|key| !own.recipients.contains(key));
        retention
            .into_iter()
            .chain(is_other_key.then(|| "another voter has a key that this member lacks".to_owned()))
            .collect()
    }

    /// The offsets of the other voters' clocks.
    pub(super) fn offsets(&self) -> Vec<i64> {
        self.0.iter().skip(1).flatten().filter_map(|it| it.offset).collect()
    }

    pub(super) fn clock_offset(&self) -> Option<i64> {
        majority_offset(&self.offsets(), self.0.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A voter that wants 0 backups does not respond.
    fn votes(backups: &[u64]) -> Votes {
        let wishes = |backups| Wishes {
            retention: Some(Retention { backups, seconds: backups }),
            recipients: Vec::from_iter((backups == 60).then(|| "key".to_owned())),
            is_plain: false,
        };
        Votes(backups.iter().map(|it| (*it > 0).then(|| Vote { wishes: wishes(*it), ..Vote::default() })).collect())
    }

    #[test]
    fn an_empty_destination_is_filled_only_if_every_voter_has_seen_it_empty() {
        let with_archive = |lacks_record| Vote { lacks_record, ..votes(&[5]).0.remove(0).unwrap() };
        let of_0_6_0 = br#"{"wishes": {"retention": {"backups": 5, "seconds": 5}}, "time": 0}"#;
        for (third, is_filled) in [
            (Some(with_archive(true)), true),
            (Some(Vote::default()), true),
            (Some(with_archive(false)), false),
            (Some(with_archive(Health::default().lacks_record())), false),
            (Some(Vote::decode(of_0_6_0, Time(0), Time(0)).unwrap()), false),
            (None, false),
        ] {
            let votes = Votes(vec![Some(with_archive(false)), Some(with_archive(true)), third]);
            assert_eq!(votes.require_record_nowhere().is_ok(), is_filled, "{votes:?}");
        }
    }

    #[test]
    fn retention_shrinks_only_by_a_majority() {
        let agreed = |backups: &[u64]| votes(backups).retention().map(|it| it.backups);
        assert_eq!([agreed(&[5, 60, 60]), agreed(&[5, 60, 0]), agreed(&[5, 60])], [Some(60); 3]);
        assert_eq!([agreed(&[5, 5, 60]), agreed(&[5, 5, 0]), agreed(&[5])], [Some(5); 3]);
        assert_eq!(agreed(&[5, 0, 0]), None);
    }

    #[test]
    fn encryption_ends_only_if_no_voter_has_a_key() {
        let key = ["key".to_owned()];
        assert_eq!(votes(&[5, 5, 60]).recipients(&[]), key);
        assert_eq!(votes(&[5, 5, 0]).recipients(&key), key);
        assert!(votes(&[5, 5, 5]).recipients(&key).is_empty());
    }
}
