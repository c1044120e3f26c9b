//! Turns the CRI log format into what a client sees.
//!
//! A record is a line `TIME STREAM TAGS TEXT`. The tag `P` marks a part of a long line, which the next record continues.

use jiff::Timestamp;

/// Longer records are skipped. Runtimes split lines at 16 KiB.
const RECORD_MAX: usize = 4 * 1024 * 1024;

/// Decodes a log file that is fed in pieces. Malformed records are skipped.
#[derive(Debug)]
pub struct Decoder {
    since: Option<Timestamp>,
    timestamps: bool,
    remaining: u64,
    record: Vec<u8>,
    is_oversized: bool,
    is_at_line_start: bool,
}

impl Decoder {
    /// Leaves out records before `since`, prefixes lines with their time if `timestamps`, and stops after `limit` bytes.
    pub fn new(since: Option<Timestamp>, timestamps: bool, limit: Option<u64>) -> Decoder {
        let remaining = limit.unwrap_or(u64::MAX);
        Decoder { since, timestamps, remaining, record: Vec::new(), is_oversized: false, is_at_line_start: true }
    }

    /// Whether the limit is reached.
    pub fn is_done(&self) -> bool {
        self.remaining == 0
    }

    /// The output for the records that `piece` completes.
    pub fn feed(&mut self, piece: &[u8]) -> Vec<u8> {
        let mut output = Vec::new();
        for part in piece.split_inclusive(|byte| *byte == b'\n') {
            self.is_oversized |= self.record.len() + part.len() > RECORD_MAX;
            if !self.is_oversized {
                self.record.extend_from_slice(part);
            }
            if part.ends_with(b"\n") {
                if !std::mem::take(&mut self.is_oversized) {
                    self.decode_record(&mut output);
                }
                self.record.clear();
            }
        }
        output.truncate(usize::try_from(self.remaining).unwrap_or(usize::MAX));
        self.remaining -= output.len() as u64;
        output
    }

    /// Forgets an unfinished record, at the end of a file.
    pub(crate) fn next_file(&mut self) {
        self.record.clear();
        self.is_oversized = false;
    }

    fn decode_record(&mut self, output: &mut Vec<u8>) -> Option<()> {
        let mut fields = self.record.strip_suffix(b"\n")?.splitn(4, |byte| *byte == b' ');
        let time: Timestamp = std::str::from_utf8(fields.next()?).ok()?.parse().ok()?;
        let (stream, tags, text) = (fields.next()?, fields.next()?, fields.next().unwrap_or_default());
        if !matches!(stream, b"stdout" | b"stderr") || self.since.is_some_and(|since| time < since) {
            return None;
        }
        if self.timestamps && self.is_at_line_start {
            output.extend(format!("{time:.9} ").as_bytes());
        }
        output.extend(text);
        self.is_at_line_start = tags.split(|byte| *byte == b':').next() != Some(b"P");
        output.extend(self.is_at_line_start.then_some(b'\n'));
        Some(())
    }
}
