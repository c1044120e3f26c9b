//! Counts, as metrics and as the report from which a destination's status is summed.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use fairlead_log_format::lines::Line;
use fairlead_sync::Mutex;
use serde::{Deserialize, Serialize};

use crate::Archive;
use crate::archive::Losses;

const MESSAGE_BYTES_MAX: usize = 512;

/// Why a line is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Reason {
    BufferFull,
    Expired,
    DiskPressure,
    NotCollected,
    Damaged,
    Rejected,
    TooLarge,
}

const REASONS: [Reason; 7] = {
    use Reason::*;
    [BufferFull, Expired, DiskPressure, NotCollected, Damaged, Rejected, TooLarge]
};

/// Since the process started, but for `losses`.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) lines: AtomicU64,
    truncated: AtomicU64,
    invalid: AtomicU64,
    pub(crate) missed_files: AtomicU64,
    pub(crate) errors: AtomicU64,
    pub(crate) bytes: AtomicU64,
    dropped: Mutex<BTreeMap<Reason, u64>>,
    pub(crate) losses: Losses,
}

impl Counters {
    pub(crate) fn new(losses: Losses) -> Counters {
        Counters { losses, ..Counters::default() }
    }

    pub(crate) fn count(&self, line: &Line<'_>) {
        self.lines.fetch_add(1, Relaxed);
        if line.is_truncated {
            self.truncated.fetch_add(1, Relaxed);
        } else if str::from_utf8(line.text).is_err() {
            self.invalid.fetch_add(1, Relaxed);
        }
    }

    pub(crate) fn add_dropped(&self, reason: Reason, lines: u64) {
        *self.dropped.lock().entry(reason).or_default() += lines;
    }
}

/// One node's shipping to one destination.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Progress {
    pub(crate) observed_generation: i64,
    pub(crate) sent_lines: u64,
    pub(crate) pending_lines: u64,
    pub(crate) lag_seconds: u64,
    pub(crate) dropped_lines: BTreeMap<Reason, u64>,
    pub(crate) simplified_lines: u64,
    pub(crate) failed_requests: u64,
    /// Why shipping is held up now.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) error: String,
    /// The latest problem that did not hold it up.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) warning: String,
}

/// By the destination's name.
pub(crate) type Report = BTreeMap<String, Progress>;

/// Receives a metric's name, help, labels and value.
pub type SetMetric<'a> = dyn FnMut(&'static str, &'static str, &[(&str, &str)], f64) + 'a;

/// Bounds a message from another server, and removes its control characters.
pub(crate) fn brief(message: &str) -> String {
    message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].trim().replace(char::is_control, " ")
}

impl Archive {
    pub(crate) fn progress(&self) -> Report {
        let streams = self.streams();
        self.ledgers().iter().map(|ledger| ledger.progress(&streams)).collect()
    }

    /// The progress of each destination, as JSON.
    pub fn report(&self) -> String {
        serde_json::json!(self.progress()).to_string()
    }

    /// Reports all metrics.
    pub fn metrics(&self, set: &mut SetMetric<'_>) {
        let Counters { lines, truncated, invalid, missed_files, errors, bytes, dropped, .. } = &self.counters;
        for (name, help, value) in [
            ("fairlead_logs_collected_lines_total", "Lines collected", lines),
            ("fairlead_logs_truncated_lines_total", "Lines cut at the length limit", truncated),
            ("fairlead_logs_invalid_utf8_lines_total", "Lines that are not valid UTF-8", invalid),
            ("fairlead_logs_missed_files_total", "Log files that vanished while being collected", missed_files),
            ("fairlead_logs_storage_errors_total", "Failed reads and writes, and reads of damaged blocks", errors),
            ("fairlead_logs_retained_bytes", "Disk space of the retained logs", bytes),
        ] {
            set(name, help, &[], value.load(Relaxed) as f64);
        }
        for (reason, lines) in dropped.lock().iter() {
            let help = "Lines that the node no longer has, shipped or not";
            set("fairlead_logs_deleted_lines_total", help, &[("reason", &format!("{reason:?}"))], *lines as f64);
        }
        for (destination, progress) in self.progress() {
            let label = ("destination", destination.as_str());
            for (name, help, value) in [
                ("fairlead_logs_sent_lines_total", "Lines that the destination has accepted", progress.sent_lines),
                ("fairlead_logs_pending_lines", "Lines that wait to be sent", progress.pending_lines),
                ("fairlead_logs_lag_seconds", "Age of the oldest line being sent", progress.lag_seconds),
                (
                    "fairlead_logs_simplified_lines_total",
                    "Lines sent again after a mapping conflict",
                    progress.simplified_lines,
                ),
                ("fairlead_logs_failed_requests_total", "Failed attempts to send", progress.failed_requests),
            ] {
                set(name, help, &[label], value as f64);
            }
            for reason in REASONS {
                let (help, lines) = ("Lines that the destination will never get", progress.dropped_lines.get(&reason));
                set(
                    "fairlead_logs_dropped_lines_total",
                    help,
                    &[label, ("reason", &format!("{reason:?}"))],
                    *lines.unwrap_or(&0) as f64,
                );
            }
        }
    }
}
