//! What is known about a timeline beyond its files: whose it is, where it came from, and what should exist.
//!
//! The members agree on the [`Record`] in Raft. Its [`Published`] copy at the destination is for readers and for other clusters.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use bytes::Bytes;
use fairlead_destination::Destination;
use serde::{Deserialize, Serialize};

use super::Time;
use super::agreement::{Seen, Votes};
use super::envelope::is_post_quantum;
use super::segment::damaged;

const FORMAT: u32 = 1;
const FILE_BYTES_MAX: u64 = 1 << 20;
/// Beyond this, every second backup is left out of the list, and counts as being as young as the next one.
const BACKUPS_MAX: usize = 256;
const GAPS_MAX: usize = 64;
const BREAKS_MAX: usize = 128;

/// In place of a [`digest`]: the files of the newest point may have different keys.
pub(super) const MIXED_KEYS: u32 = u32::MAX;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Record {
    /// Counts the changes that Raft has agreed on.
    pub(super) generation: u64,
    pub(super) timeline: String,
    pub(super) cluster: String,
    pub(super) cluster_id: Option<u64>,
    /// The id that the writer's flags would give a new cluster. It is another after a restore with a new token.
    pub(super) flags_id: Option<u64>,
    pub(super) destination: String,
    pub(super) parent: Option<Parent>,
    pub(super) writer: Owner,
    /// Nothing expires until a majority has agreed on one.
    pub(super) retention: Option<Retention>,
    /// That of a writer which may have been another cluster's, and the value of `running` until which it holds too.
    pub(super) inherited: Option<(Retention, i64)>,
    pub(super) recipients: Vec<String>,
    /// Whether no voter names a key, so that `recipients` are the earlier ones, or those of an earlier timeline.
    pub(super) has_parent_keys: bool,
    /// The [`digest`] of the newest backup's recipients, or [`MIXED_KEYS`] if they have changed since it began.
    pub(super) backup_recipients: u32,
    /// Milliseconds for which the cluster has run, by clocks that nobody can set. Ages are measured in this.
    pub(super) running: i64,
    /// The value of `running` at the last backup.
    pub(super) backed_up: i64,
    /// Files that end before this index have expired.
    pub(super) kept_from: u64,
    /// Oldest first.
    pub(super) backups: Vec<Backup>,
    /// Segments hold every entry from the first backup to before this index, except in `gaps`.
    pub(super) end: u64,
    /// The store had at least this revision at `end`.
    pub(super) revision: i64,
    /// Entries that were never archived, each from an index to before another.
    pub(super) gaps: Vec<(u64, u64)>,
    /// In the order of the log.
    pub(super) breaks: Vec<Break>,
    /// The names of the newest files that a leader has found damaged, each with a sentence about it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) damaged: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Parent {
    /// A [`super::NamedPoint`].
    pub(super) point: String,
    /// The parent's newest segment when this timeline began. If it still is, the parent had ended by then.
    pub(super) last_segment: Option<String>,
    /// That of its record then. Without segments, this changes sooner.
    pub(super) generation: Option<u64>,
}

/// The process that writes a timeline.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Owner {
    pub(super) member: String,
    pub(super) host: String,
    pub(super) term: u64,
    /// Random.
    pub(super) process: u32,
    /// The kernel's boot and the data directory's lock file. Two processes with the same place never run at once.
    pub(super) place: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Retention {
    pub(super) backups: u64,
    pub(super) seconds: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Backup {
    pub(super) end: u64,
    pub(super) revision: i64,
    /// It was taken no later than this.
    pub(super) running: i64,
}

/// Before the entry at `index`, the leaders' clock went from one reading to another without passing the times between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Break {
    /// The entries from here to before `index` have no times.
    pub(super) from: u64,
    pub(super) index: u64,
    #[serde(with = "microseconds")]
    pub(super) before: Time,
    #[serde(with = "microseconds")]
    pub(super) after: Time,
    /// Whether the clock was set forward, so that the times between are no stop of the cluster.
    #[serde(default)]
    pub(super) is_step: bool,
    /// Whether it may have been, during a reboot.
    #[serde(default)]
    pub(super) is_unproven: bool,
    /// By how many microseconds the clock was set during a stop, if that is known. Negative if it was set back.
    #[serde(default)]
    pub(super) set_by: i64,
}

mod microseconds {
    use serde::{Deserialize as _, Deserializer, Serializer};

    use super::Time;

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
    pub(super) fn serialize<S: Serializer>(time: &Time, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(time.0)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Time, D::Error> {
        u64::deserialize(deserializer).map(Time)
    }
}

pub(super) fn digest(recipients: &[String]) -> u32 {
    crc32c::crc32c(recipients.join(",").as_bytes())
}

/// No file can have both post-quantum keys and others. The `present` kind stays for as long as it is `wanted`.
fn of_one_kind(mut wanted: Vec<String>, present: &[String]) -> Vec<String> {
    let kind = present.is_empty() || present.iter().any(|it| is_post_quantum(it));
    if wanted.iter().any(|it| is_post_quantum(it) == kind) {
        wanted.retain(|it| is_post_quantum(it) == kind);
    }
    wanted
}

impl Record {
    /// The keys of all files from the backup that ends at `end` on, if that is certain.
    pub(super) fn keys_from(&self, end: u64) -> Option<&[String]> {
        let is_newest = self.recipients.is_empty() || self.backups.last().is_some_and(|it| it.end == end);
        (is_newest && self.backup_recipients == digest(&self.recipients)).then_some(&self.recipients)
    }

    /// The agreed retention, or the inherited one where that is longer.
    pub(super) fn effective_retention(&self) -> Option<Retention> {
        let (own, inherited) = (self.retention?, self.inherited.filter(|it| self.running < it.1));
        let other = inherited.map_or(own, |it| it.0);
        Some(Retention { backups: own.backups.max(other.backups), seconds: own.seconds.max(other.seconds) })
    }

    /// Keeps the files that exist for as long as the present retention would, whatever is agreed next.
    pub(super) fn inherit_retention(&mut self) {
        let until = |it: Retention| self.running.saturating_add_unsigned(it.seconds.saturating_mul(1000));
        let unexpired = self.inherited.filter(|it| self.running < it.1 && self.effective_retention() != self.retention);
        // A cluster that has shortened its own retention does not prolong the old one by each reboot.
        self.inherited = unexpired.or(self.retention.map(|it| (it, until(it))));
    }

    /// Takes the retention and the keys that the voters want.
    pub(super) fn adopt(&mut self, votes: &Votes) {
        let is_kept = votes.recipients(&[]).is_empty() && !votes.end_encryption();
        self.has_parent_keys = is_kept && !self.recipients.is_empty() && (self.has_parent_keys || votes.are_complete());
        let recipients = if is_kept { self.recipients.clone() } else { votes.recipients(&self.recipients) };
        let recipients = of_one_kind(recipients, &self.recipients);
        if recipients != self.recipients {
            self.backup_recipients = MIXED_KEYS;
        }
        if recipients.is_empty() && !self.recipients.is_empty() {
            tracing::warn!(target: "archive", "every voter has an empty --archive-key-file, so the archive is no longer encrypted");
        }
        (self.retention, self.recipients) = (votes.retention().or(self.retention), recipients);
    }

    /// Does nothing for a backup that is not the newest.
    pub(super) fn add_backup(&mut self, end: u64, revision: i64) {
        if self.backups.last().is_some_and(|newest| end <= newest.end) || end < self.kept_from {
            return;
        }
        if self.backups.len() >= BACKUPS_MAX {
            self.backups = self.backups.iter().step_by(2).copied().collect();
        }
        self.backups.push(Backup { end, revision, running: self.running });
    }

    pub(super) fn add_gap(&mut self, from: u64, to: u64) {
        match self.gaps.last_mut().filter(|last| from <= last.1) {
            Some(last) => *last = (last.0.min(from), last.1.max(to)),
            None => self.gaps.push((from, to)),
        }
        if self.gaps.len() > GAPS_MAX {
            let oldest = self.gaps.remove(0);
            self.gaps[0].0 = oldest.0;
        }
    }

    pub(super) fn add_break(&mut self, new: Break) {
        if self.breaks.len() >= BREAKS_MAX {
            // Without a step forward, more times are doubtful. Without a step back, fewer would be.
            self.breaks.remove(self.breaks.iter().position(|it| it.before < it.after).unwrap_or(0));
        }
        self.breaks.insert(self.breaks.partition_point(|it| it.index <= new.index), new);
    }

    /// Forgets the files before `index`. The breaks stay, because they tell whether the clock was right after them.
    pub(super) fn keep_from(&mut self, index: u64) {
        self.kept_from = index;
        self.backups.retain(|it| it.end >= index);
        self.gaps.retain(|it| it.1 > index);
    }

    /// The index that the newest point must reach.
    pub(super) fn newest_end(&self) -> u64 {
        self.end.max(self.backups.last().map_or(0, |it| it.end))
    }
}

/// The file `TIMELINE/record.json`. Its `end`, `revision` and `running` are newer than those in Raft.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Published {
    pub(super) format: u32,
    pub(super) record: Record,
    /// Random for each upload, so that the writer notices any other.
    pub(super) upload: u32,
    /// The writer has stopped, or leads no more.
    pub(super) is_released: bool,
    /// A process that asks whether the writer is alive.
    pub(super) claim: Option<u32>,
    /// The process to which the writer has responded that it is.
    pub(super) rejected: Option<u32>,
    /// That of the clock which gave the newest file its time.
    pub(super) boot: Option<super::boot::Boot>,
}

pub(super) fn path(timeline: &str) -> String {
    format!("{timeline}/record.json")
}

fn opening(content: &[u8]) -> String {
    format!("{{\"crc32c\":\"{:08x}\",\"content\":", crc32c::crc32c(content))
}

impl Published {
    /// `None` if the file is missing.
    pub(super) fn fetch(destination: &Destination, timeline: &str) -> io::Result<Option<Published>> {
        match destination.get(&path(timeline), FILE_BYTES_MAX) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            file => Published::decode(timeline, &file?).map(Some),
        }
    }

    /// As [`Published::fetch`], for a writer, which replaces a damaged file.
    pub(super) fn fetch_intact(destination: &Destination, timeline: &str) -> io::Result<Option<Published>> {
        Seen::fetch(destination, timeline).map(|(_, published)| published)
    }

    pub(super) fn decode(timeline: &str, file: &[u8]) -> io::Result<Published> {
        let (path, file) = (path(timeline), file.trim_ascii_end());
        let parts = file.strip_suffix(b"}").and_then(|it| it.split_at_checked(opening(&[]).len()));
        let content = parts.filter(|(first, content)| *first == opening(content).as_bytes());
        let (_, content) = content.ok_or_else(|| damaged(&path, "its checksum is wrong"))?;
        let published: Published = serde_json::from_slice(content).map_err(|_| damaged(&path, "it is malformed"))?;
        if published.format != FORMAT {
            return Err(io::Error::other(format!(
                "{path} has format version {}; use a newer binary",
                published.format
            )));
        }
        if published.record.timeline != timeline {
            return Err(damaged(&path, "it is the record of another timeline"));
        }
        Ok(published)
    }

    pub(super) fn encode(&self) -> Bytes {
        let content = serde_json::to_vec(&Published { format: FORMAT, ..self.clone() }).expect("it has no maps");
        [opening(&content).as_bytes(), &content, b"}\n"].concat().into()
    }

    pub(super) fn put(&self, destination: &Destination) -> io::Result<()> {
        destination.put(&path(&self.record.timeline), self.encode())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_json_and_any_changed_byte_is_found() {
        let record = Record { timeline: "t".to_owned(), end: 7, ..Record::default() };
        let published = Published { format: FORMAT, record, ..Published::default() };
        let file = published.encode();
        assert_eq!(serde_json::from_slice::<serde_json::Value>(&file).unwrap()["content"]["record"]["end"], 7);
        assert_eq!(Published::decode("t", &file).unwrap(), published);
        assert!(Published::decode("other", &file).is_err());
        for at in 0..file.len() {
            let mut changed = file.to_vec();
            changed[at] ^= 1;
            assert_eq!(Published::decode("t", &changed).unwrap_err().kind(), ErrorKind::InvalidData, "{at}");
        }
    }

    /// A voter with the key `-` does not respond.
    fn adopt(record: &mut Record, keys: &str) -> String {
        use super::super::agreement::{Vote, Wishes};
        let vote = |key: &str| Vote {
            wishes: Wishes { recipients: vec![key.to_owned()], ..Wishes::default() },
            ..Vote::default()
        };
        record.adopt(&Votes(keys.split(' ').map(|key| (key != "-").then(|| vote(key))).collect()));
        record.recipients.join(" ")
    }

    #[test]
    fn the_kind_of_keys_changes_once_every_voter_has_the_new_one() {
        for (old, new) in [("age1a", "age1pq1b"), ("age1pq1b", "age1a")] {
            let mut record = Record::default();
            for voters in [[old, old, old], [new, old, old], [new, new, old], [new, new, "-"]] {
                assert_eq!(adopt(&mut record, &voters.join(" ")), old);
            }
            assert_eq!(adopt(&mut record, &[new; 3].join(" ")), new);
        }
        // As 0.5.0 has left it.
        let mut mixed = Record { recipients: vec!["age1a".to_owned(), "age1pq1b".to_owned()], ..Record::default() };
        assert_eq!(adopt(&mut mixed, "age1a age1pq1b -"), "age1pq1b");
    }

    #[test]
    fn the_keys_of_the_newest_point_are_unknown_after_any_change() {
        let mut record = Record::default();
        adopt(&mut record, "a");
        record.add_backup(7, 1);
        record.backup_recipients = digest(&record.recipients);
        assert_eq!((record.keys_from(7), record.keys_from(3)), (Some(&["a".to_owned()][..]), None));
        for key in ["b", "a"] {
            adopt(&mut record, key);
            assert_eq!(record.keys_from(7), None);
        }
    }

    #[test]
    fn its_lists_are_bounded() {
        let mut record = Record::default();
        for index in (1..2000).map(|it| 10 * it) {
            record.add_backup(index, 1);
            record.add_gap(index, index + 1);
            record.add_break(Break {
                is_unproven: false,
                set_by: 0,
                from: index,
                index,
                before: Time(1),
                after: Time(if index == 10 { 0 } else { 2 }),
                is_step: false,
            });
        }
        assert!(record.backups.len() <= BACKUPS_MAX && (record.backups[0].end, record.newest_end()) == (10, 19_990));
        assert_eq!((record.gaps.len(), record.gaps[0].0), (GAPS_MAX, 10));
        assert_eq!((record.breaks.len(), record.breaks[0].index), (BREAKS_MAX, 10));
    }
}
