//! One member's view of the replicated record, and the only way to change it.

use std::io;

use bytes::Bytes;
use tokio::time::Instant;

use super::host::Host;
use super::record::Record;
use crate::state::member::version;

pub(super) struct RecordCache {
    /// What `record` was decoded from.
    stored: Bytes,
    record: Option<Record>,
    /// When `record.running` was right. Followers count too, so that a new leader loses no time.
    since: Instant,
    refreshed: Instant,
}

/// Until all members know records, each leader keeps one of its own in memory, and publishes none.
pub(super) fn is_replicated(host: &dyn Host) -> bool {
    host.status().cluster_version >= version::ARCHIVE_RECORD
}

/// The replicated record. One that this version cannot read counts as none.
pub(super) fn decode(stored: &[u8]) -> Option<Record> {
    serde_json::from_slice(stored.get(size_of::<u64>()..)?).ok()
}

impl RecordCache {
    pub(super) fn new() -> RecordCache {
        RecordCache { stored: Bytes::new(), record: None, since: Instant::now(), refreshed: Instant::now() }
    }

    pub(super) fn refresh(&mut self, host: &dyn Host) {
        let (stored, status, now) = (host.record(), host.status(), Instant::now());
        // Without a leader nothing is archived, so that time must not make files expire. One without a quorum is still `leading`.
        if status.led.is_none() {
            self.since += now - self.refreshed.max(self.since);
        }
        self.refreshed = now;
        if stored != self.stored {
            (self.record, self.stored, self.since) = (decode(&stored), stored, Instant::now());
        }
    }

    /// The record that the members have agreed on.
    pub(super) fn agreed(&self) -> Option<&Record> {
        self.record.as_ref().filter(|_| !self.stored.is_empty())
    }

    /// The record with the present running time. It is empty if there is none.
    pub(super) fn present(&self) -> Record {
        let record = self.record.clone().unwrap_or_default();
        Record { running: self.running(), ..record }
    }

    pub(super) fn running(&self) -> i64 {
        self.record.as_ref().map_or(0, |it| it.running.saturating_add(self.since.elapsed().as_millis() as i64))
    }

    /// Replaces the record by a changed copy of [`RecordCache::present`], and waits until that is agreed.
    pub(super) async fn store(&mut self, host: &dyn Host, record: Record) -> io::Result<()> {
        if !is_replicated(host) {
            if !record.recipients.is_empty() {
                return Err(io::Error::other(
                    "encryption begins once every member runs this version; upgrade the others",
                ));
            }
            (self.record, self.since) = (Some(record), Instant::now());
            return Ok(());
        }
        if host.status().leading != Some(record.writer.term) {
            return Err(io::Error::other("this member leads no more"));
        }
        let generation = self.stored.first_chunk().map_or(0, |it| u64::from_be_bytes(*it)) + 1;
        let json = serde_json::to_vec(&Record { generation, ..record })?;
        let proposed = host.propose([&generation.to_be_bytes()[..], &json].concat().into()).await;
        self.refresh(host);
        proposed
    }
}
