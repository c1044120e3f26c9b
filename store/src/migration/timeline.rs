//! The archive's timeline that a backup belongs to. A cluster that is restored from the file finds its keys by that.

use std::path::Path;

use serde::Deserialize;

use super::backend::Backend;
use super::{buckets, is_database};
use crate::engine::{self, Batch, Engine, Family};
use crate::{meta, snapshot_file};

const NAME_BYTES_MAX: usize = 64;

/// The one key of the bucket.
pub(super) const NAME: &[u8] = b"name";

/// A name from a file becomes a path at the destination.
pub(crate) fn is_timeline(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-')
}

/// `record` is the value of [`meta::ARCHIVE`].
pub(crate) fn timeline_of_record(record: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Named {
        timeline: String,
    }
    let named: Named = serde_json::from_slice(record.get(size_of::<u64>()..)?).ok()?;
    Some(named.timeline).filter(|name| is_timeline(name))
}

/// Makes the exports of a scratch state name `timeline`.
pub(crate) fn name_timeline(scratch: &dyn Engine, timeline: &str) -> Result<(), engine::Error> {
    let (mut batch, json) = (Batch::default(), serde_json::json!({ "timeline": timeline }).to_string());
    batch.put(Family::Meta, meta::ARCHIVE, [&0_u64.to_be_bytes(), json.as_bytes()].concat());
    scratch.write(batch)
}

/// `None` also if the file cannot be read, which whatever loads it reports.
pub(crate) fn timeline_in(backup: &Path) -> Option<String> {
    if !is_database(backup) {
        // A pipe could not be read again.
        return backup.is_file().then(|| timeline_in_snapshot_file(backup))?;
    }
    let (mut backend, mut found) = (Backend::open(backup).ok()?, None);
    let scanned = backend.scan(buckets::TIMELINE, |key, value| {
        if key == NAME {
            found = str::from_utf8(&value).ok().filter(|name| is_timeline(name)).map(str::to_owned);
        }
        Ok(())
    });
    scanned.ok().and(found)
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
    use crate::engine::mem::MemEngine;
    use crate::snapshot_file::Header;

    #[test]
    fn compressed_snapshot_file_names_its_timeline() {
        let (engine, file) = (MemEngine::new(), tempfile::NamedTempFile::new().unwrap());
        name_timeline(&engine, "timeline-1").unwrap();
        let header = Header { cluster: 1, member: None, applied: None, revision: 1, membership: Default::default() };
        let mut out = snapshot_file::encoder(file.as_file()).unwrap();
        snapshot_file::write(&*engine.snapshot(), &header, &mut out).unwrap();
        out.finish().unwrap();
        assert_eq!(timeline_in(file.path()).as_deref(), Some("timeline-1"));
    }
}
