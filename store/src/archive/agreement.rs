//! What one member's flags or clock must not decide alone. Each member asks the voters for theirs.

use std::collections::BTreeSet;
use std::io;

use fairlead_destination::Destination;
use serde::{Deserialize, Serialize};

use super::record::{Published, Retention};
use super::{Health, Time};
use crate::base::config::Config;
use crate::base::time::clock::{SKEW_MAX, majority_offset};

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
    pub(super) fn of(config: &Config) -> Wishes {
        let backups = config.archive.retention.max(1) as u64;
        let interval = config.backup.interval.as_secs_f64();
        let retention = Retention { backups, seconds: (interval * backups as f64).ceil() as u64 };
        Wishes {
            retention: config.archive.destination.as_ref().map(|_| retention),
            recipients: config.archive.recipients.clone(),
            is_plain: config.archive.is_plain,
        }
    }
}

/// What a member's destination has of the timeline's record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Seen {
    /// The member has not looked, or has got an error.
    #[default]
    Unknown,
    Missing,
    /// That shows that the volume is mounted.
    Damaged,
    Generation(u64),
}

impl Seen {
    /// With the record, if it is intact. Blocks.
    pub(super) fn fetch(destination: &Destination, timeline: &str) -> io::Result<(Seen, Option<Published>)> {
        match Published::fetch(destination, timeline) {
            Ok(Some(published)) => Ok((Seen::Generation(published.record.generation), Some(published))),
            Ok(None) => Ok((Seen::Missing, None)),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok((Seen::Damaged, None)),
            Err(error) => Err(error),
        }
    }

    pub(super) fn generation(self) -> Option<u64> {
        if let Seen::Generation(generation) = self { Some(generation) } else { None }
    }
}

#[derive(Serialize, Deserialize)]
struct Response {
    wishes: Wishes,
    /// In microseconds since 1970.
    time: u64,
    #[serde(default)]
    seen: Seen,
}

/// The response of [`WISHES_PATH`].
pub(crate) fn wishes(config: &Config, health: &Health) -> impl Serialize + use<> {
    Response { wishes: Wishes::of(config), time: Time::now().0, seen: health.seen() }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Vote {
    pub(super) wishes: Wishes,
    /// The microseconds by which its clock is ahead, unless its response was too slow to tell.
    pub(super) offset: Option<i64>,
    pub(super) seen: Seen,
}

impl Vote {
    pub(super) fn decode(response: &[u8], sent: Time, received: Time) -> Option<Vote> {
        let Response { wishes, time, seen } = serde_json::from_slice(response).ok()?;
        let offset = time.cast_signed().saturating_sub(sent.0.midpoint(received.0).cast_signed());
        Some(Vote { wishes, offset: (sent.distance(received) < SKEW_MAX / 2).then_some(offset), seen })
    }
}

/// The leader's destination has this of the timeline's record, and another voter's may have the real one.
#[derive(Debug, thiserror::Error)]
#[error(
    "the timeline's record is missing or outdated here, but another member has it or cannot tell; mount the volume, or if the \
     archive is gone, see that every voter runs this version and reaches the destination, and remove a voter that is gone for good"
)]
pub(super) struct RecordElsewhere(pub(super) Seen);

/// The last responses of all voters, this member's first.
#[derive(Clone, Debug)]
pub(super) struct Votes(pub(super) Vec<Option<Vote>>);

impl Votes {
    fn wishes(&self) -> impl Iterator<Item = &Wishes> {
        self.0.iter().flatten().map(|it| &it.wishes)
    }

    /// Call before writing to a destination that has `own`. An unmounted volume leaves a directory that takes writes, and that may
    /// have files from an earlier time without the volume.
    pub(super) fn require_record_not_elsewhere(&self, own: Seen) -> io::Result<()> {
        let mut others = self.0.iter().skip(1).map(Option::as_ref);
        let has_none = |vote: &Vote| vote.seen == Seen::Missing || vote.wishes.retention.is_none();
        let is_elsewhere = match own {
            // Silence proves nothing: the only voter with the volume may be paused.
            Seen::Missing | Seen::Unknown => !others.all(|it| it.is_some_and(has_none)),
            Seen::Damaged => false,
            // Each successor then has a newer one, so the leadership does not go round.
            Seen::Generation(own) => others.flatten().filter_map(|it| it.seen.generation()).min() > Some(own),
        };
        if is_elsewhere { Err(io::Error::other(RecordElsewhere(own))) } else { Ok(()) }
    }

    /// Whether a majority, with this member, has looked at its destination. After a start, that takes a moment.
    pub(super) fn have_looked(&self) -> bool {
        let others = self.0.iter().skip(1).flatten();
        others.filter(|it| it.seen != Seen::Unknown || it.wishes.retention.is_none()).count() >= self.0.len() / 2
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

    fn vote_with(seen: Seen) -> Option<Vote> {
        votes(&[5]).0.remove(0).map(|vote| Vote { seen, ..vote })
    }

    #[test]
    fn an_empty_destination_is_filled_only_if_every_voter_has_seen_it_empty() {
        let of_0_6_0 = br#"{"wishes": {"retention": {"backups": 5, "seconds": 5}}, "time": 0}"#;
        for (third, is_filled) in [
            (vote_with(Seen::Missing), true),
            (Some(Vote::default()), true),
            (vote_with(Seen::Generation(1)), false),
            (vote_with(Seen::Damaged), false),
            (vote_with(Health::default().seen()), false),
            (Some(Vote::decode(of_0_6_0, Time(0), Time(0)).unwrap()), false),
            (None, false),
        ] {
            let votes = Votes(vec![vote_with(Seen::Unknown), vote_with(Seen::Missing), third]);
            assert_eq!(votes.require_record_not_elsewhere(Seen::Missing).is_ok(), is_filled, "{votes:?}");
            assert!(votes.require_record_not_elsewhere(Seen::Damaged).is_ok(), "{votes:?}");
        }
    }

    #[test]
    fn a_record_is_continued_unless_all_voters_that_find_one_find_a_newer_one() {
        let [older, same, newer] = [4, 5, 6].map(|it| vote_with(Seen::Generation(it)));
        for (second, third, is_continued) in [
            (&same, &same, true),
            (&older, &None, true),
            (&None, &vote_with(Seen::Missing), true),
            (&newer, &same, true),
            (&newer, &newer, false),
            (&newer, &None, false),
        ] {
            let votes = Votes(vec![vote_with(Seen::Unknown), second.clone(), third.clone()]);
            assert_eq!(votes.require_record_not_elsewhere(Seen::Generation(5)).is_ok(), is_continued, "{votes:?}");
        }
    }

    #[test]
    fn a_majority_must_have_looked() {
        let have_looked = |others: &[Option<Vote>]| Votes([&[vote_with(Seen::Unknown)], others].concat()).have_looked();
        assert!(have_looked(&[]) && have_looked(&[None, vote_with(Seen::Missing)]));
        assert!(!have_looked(&[None, vote_with(Seen::Unknown)]));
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
