//! Which logs lack lines that have not expired, so that a query can say so even when nothing of the log is left.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use fairlead_sync::Mutex;
use serde::{Deserialize, Serialize};

use super::{Metadata, Source, Stream};
use crate::{SECOND, files, now};

/// Beyond it, only the namespace of the oldest is remembered.
const LOGS_MAX: usize = 256;
/// Beyond it, only the time of the oldest is remembered.
const NAMESPACES_MAX: usize = 1024;
/// A segment that is this close to its expiry is taken to follow an expired one.
const EXPIRY_SLACK: i64 = 24 * 3600 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Cause {
    /// To make room.
    Deleted,
    NotCollected,
    /// The log itself reports a gap.
    NotWritten,
    /// The machine went down while the container ran, and not in a shutdown that the agent saw.
    NotSynced,
    /// The runtime had no room for its log, and does not report what it drops.
    DiskFull,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Loss {
    stream: String,
    pub(crate) metadata: Metadata,
    pub(crate) cause: Cause,
    /// No missing line is later.
    pub(crate) until: i64,
    #[serde(skip)]
    pub(crate) recorded_at: i64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Record {
    logs: Vec<Loss>,
    /// Until when lines of unknown pods are missing, in a namespace and in any.
    namespaces: BTreeMap<String, i64>,
    anywhere: Option<i64>,
    #[serde(skip)]
    is_dirty: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Losses {
    path: PathBuf,
    record: Mutex<Record>,
}

impl Losses {
    /// If the file cannot be read, any earlier line may be missing.
    pub(super) fn open(path: PathBuf) -> Losses {
        let record = match files::load(&path) {
            Ok(Some(record)) => record,
            Ok(None) if !path.exists() => Record { is_dirty: true, ..Record::default() },
            _ => Record { anywhere: Some(now()), is_dirty: true, ..Record::default() },
        };
        Losses { path, record: Mutex::new(record) }
    }

    /// Without a file, as after 0.3.0, a stream whose first lines are gone has lost them, unless they may have expired.
    pub(super) fn infer(&self, streams: &[Arc<Stream>], expired: i64) {
        for stream in streams.iter().filter(|stream| stream.start() > 0 && !self.path.exists()) {
            let until = stream.state.lock().segments.oldest().unwrap_or_else(now);
            if stream.metadata.created.saturating_mul(SECOND).max(until - EXPIRY_SLACK) > expired {
                self.add(stream, Cause::Deleted, until);
            }
        }
    }

    pub(super) fn add(&self, stream: &Stream, cause: Cause, until: i64) {
        let record = &mut *self.record.lock();
        match stream.metadata.source {
            Some(Source::Pods) => {
                let earlier = record.logs.extract_if(.., |it| it.stream == stream.id && it.cause == cause).next();
                let until = earlier.map_or(until, |earlier| earlier.until.max(until));
                let (stream, metadata) = (stream.id.clone(), stream.metadata.clone());
                record.logs.push(Loss { stream, metadata, cause, until, recorded_at: now() });
            }
            Some(_) => return,
            None => record.anywhere = record.anywhere.max(Some(until)),
        }
        if record.logs.len() > LOGS_MAX {
            let oldest = record.logs.remove(0);
            let until = record.namespaces.entry(oldest.metadata.namespace).or_default();
            *until = oldest.until.max(*until);
        }
        if record.namespaces.len() > NAMESPACES_MAX {
            record.anywhere = record.anywhere.max(record.namespaces.values().copied().min());
            record.namespaces.retain(|_, until| Some(*until) > record.anywhere);
        }
        record.is_dirty = true;
    }

    pub(crate) fn matching(&self, matches: &dyn Fn(&Loss) -> bool) -> Vec<Loss> {
        self.record.lock().logs.iter().filter(|loss| matches(loss)).cloned().collect()
    }

    /// Until when lines of any of the namespace's pods may be missing.
    pub(crate) fn of_unknown_pods(&self, namespace: &str) -> Option<i64> {
        let record = self.record.lock();
        record.namespaces.get(namespace).copied().max(record.anywhere)
    }

    pub(super) fn expire(&self, before: i64) {
        let mut record = self.record.lock();
        record.logs.retain(|loss| loss.until >= before);
        record.namespaces.retain(|_, until| *until >= before);
        record.anywhere.take_if(|until| *until < before);
    }

    pub(super) fn save(&self) {
        let mut record = self.record.lock();
        if record.is_dirty {
            match files::save(&self.path, &*record) {
                Ok(()) => record.is_dirty = false,
                Err(error) => {
                    // An empty file needs no space, and makes the next process warn of all earlier lines.
                    let has_losses =
                        !record.logs.is_empty() || !record.namespaces.is_empty() || record.anywhere.is_some();
                    let marked = has_losses && std::fs::File::create(&self.path).is_ok();
                    tracing::warn!(path = %self.path.display(), %error, marked, "cannot save which logs lack lines");
                }
            }
        }
    }
}
