//! What a backup says about its cluster's archive. A cluster that is restored from the file goes on encrypting by that.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::backend::Backend;
use super::{Error, buckets, is_database};
use crate::state::snapshot_file;
use crate::storage::engine::{self, Batch, Engine, Family, Snapshot};
use crate::storage::meta;

const NAME_BYTES_MAX: usize = 64;

/// The keys of the bucket.
const NAME: &[u8] = b"name";
const RECIPIENTS: &[u8] = b"recipients";

/// A name from a file becomes a path at the destination.
pub(crate) fn is_timeline(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-')
}

/// The part of the archive's record that outlives a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Origin {
    pub(crate) timeline: Option<String>,
    /// Public keys.
    pub(crate) recipients: Vec<String>,
}

impl Origin {
    /// `record` is the value of [`meta::ARCHIVE`].
    pub(crate) fn of_record(record: &[u8]) -> Option<Origin> {
        let origin: Origin = serde_json::from_slice(record.get(size_of::<u64>()..)?).ok()?;
        Some(Origin { timeline: origin.timeline.filter(|name| is_timeline(name)), ..origin })
    }

    /// By the archive's record. Until there is one, by what a restore has left.
    pub(crate) fn of_state(state: &dyn Snapshot) -> Result<Origin, engine::Error> {
        let origin = match (state.get(Family::Meta, meta::ARCHIVE)?, state.get(Family::Meta, meta::ARCHIVE_ORIGIN)?) {
            (Some(record), _) => Origin::of_record(&record),
            (None, Some(kept)) => serde_json::from_slice(&kept).ok(),
            (None, None) => Some(Origin::default()),
        };
        // To take it for none would end the archive's encryption.
        origin.ok_or_else(|| engine::Error::Io {
            operation: "read",
            reason: "the archive's record is malformed".to_owned(),
        })
    }

    /// Until the archive has a record, backups take their keys from this member's own.
    pub(crate) fn note_keys(engine: &dyn Engine, recipients: &[String]) -> Result<(), engine::Error> {
        let origin = Origin { recipients: recipients.to_vec(), ..Origin::of_state(&*engine.snapshot())? };
        let mut batch = Batch::default();
        batch.put(Family::Meta, meta::ARCHIVE_ORIGIN, serde_json::to_vec(&origin).expect("strings are JSON"));
        engine.write(batch)
    }

    /// Puts it in place of the archive's record.
    pub(crate) fn save(&self, batch: &mut Batch) {
        batch.delete(Family::Meta, meta::ARCHIVE);
        batch.delete(Family::Meta, meta::ARCHIVE_ORIGIN);
        if *self != Origin::default() {
            batch.put(Family::Meta, meta::ARCHIVE_ORIGIN, serde_json::to_vec(self).expect("strings are JSON"));
        }
    }

    /// The records of the bucket.
    pub(super) fn records(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let values = [(NAME, self.timeline.clone().unwrap_or_default()), (RECIPIENTS, self.recipients.join("\n"))];
        values
            .into_iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(key, value)| (key.into(), value.into()))
            .collect()
    }

    pub(super) fn of_database(backend: &mut Backend) -> Result<Origin, Error> {
        let mut origin = Origin::default();
        backend.scan(buckets::TIMELINE, |key, value| {
            let text = String::from_utf8_lossy(&value);
            match &key[..] {
                NAME => origin.timeline = is_timeline(&text).then(|| text.into_owned()),
                RECIPIENTS => origin.recipients = text.lines().map(str::to_owned).collect(),
                _ => {}
            }
            Ok(())
        })?;
        Ok(origin)
    }
}

/// `record` is the value of [`meta::ARCHIVE`].
pub(crate) fn timeline_of_record(record: &[u8]) -> Option<String> {
    Origin::of_record(record)?.timeline
}

/// `None` also if the file cannot be read, which whatever loads it reports.
pub(crate) fn timeline_in(backup: &Path) -> Option<String> {
    if !is_database(backup) {
        // A pipe could not be read again.
        return backup.is_file().then(|| timeline_in_snapshot_file(backup))?;
    }
    Origin::of_database(&mut Backend::open(backup).ok()?).ok()?.timeline
}

/// Reads the whole file, because `Family::Meta` comes last.
fn timeline_in_snapshot_file(backup: &Path) -> Option<String> {
    let mut found = None;
    let read = snapshot_file::Reader::open(backup).ok()?.drain(|block| {
        let record = block.records.iter().find(|(key, _)| block.family == Family::Meta && key == meta::ARCHIVE);
        if let Some((_, record)) = record {
            found = timeline_of_record(record);
        }
        Ok(())
    });
    // The record has passed its frame's checksum, and `--skip-hash-check` accepts a file with a damaged end.
    drop(read);
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::snapshot_file::Header;
    use crate::storage::engine::mem::MemEngine;

    #[test]
    fn a_malformed_record_does_not_count_as_one_without_keys() {
        for key in [meta::ARCHIVE, meta::ARCHIVE_ORIGIN] {
            let (engine, mut batch) = (MemEngine::new(), Batch::default());
            batch.put(Family::Meta, key, &br#"00000000{"recipients":["age1"#[..]);
            engine.write(batch).unwrap();
            assert!(Origin::of_state(&*engine.snapshot()).unwrap_err().to_string().contains("malformed"));
        }
    }

    #[test]
    fn compressed_snapshot_file_names_its_timeline() {
        let (engine, file) = (MemEngine::new(), tempfile::NamedTempFile::new().unwrap());
        let mut batch = Batch::default();
        batch.put(Family::Meta, meta::ARCHIVE, [&[0; 8], &br#"{"timeline":"timeline-1"}"#[..]].concat());
        crate::storage::engine::Engine::write(&engine, batch).unwrap();
        let header = Header { cluster: 1, member: None, applied: None, revision: 1, membership: Default::default() };
        let mut out = snapshot_file::encoder(file.as_file()).unwrap();
        snapshot_file::write(&*engine.snapshot(), &header, &mut out).unwrap();
        out.finish().unwrap();
        assert_eq!(timeline_in(file.path()).as_deref(), Some("timeline-1"));
    }
}
