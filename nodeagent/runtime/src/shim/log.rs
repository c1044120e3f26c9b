//! Turns a stream of output into the lines of a CRI log file.

/// A longer line is split into partial entries.
pub(crate) const MAX_LINE: usize = 16 << 10;

/// The unfinished line of one stream.
pub(crate) struct Lines {
    stream: &'static str,
    pending: Vec<u8>,
}

impl Lines {
    pub(crate) fn new(stream: &'static str) -> Self {
        Self { stream, pending: Vec::new() }
    }

    /// Returns the entries that `bytes` completes.
    pub(crate) fn push(&mut self, bytes: &[u8], time: &str) -> Vec<u8> {
        let mut entries = Vec::new();
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            let line = piece.strip_suffix(b"\n");
            self.pending.extend_from_slice(line.unwrap_or(piece));
            // A terminal ends lines with a carriage return too.
            if line.is_some() && self.pending.ends_with(b"\r") {
                self.pending.pop();
            }
            while self.pending.len() > MAX_LINE {
                self.emit(&mut entries, time, " P ", MAX_LINE);
            }
            if line.is_some() {
                self.emit(&mut entries, time, " F ", self.pending.len());
            }
        }
        entries
    }

    /// Returns the entry for a last line without a line feed.
    pub(crate) fn finish(&mut self, time: &str) -> Vec<u8> {
        let mut entries = Vec::new();
        if !self.pending.is_empty() {
            self.emit(&mut entries, time, " P ", self.pending.len());
        }
        entries
    }

    fn emit(&mut self, entries: &mut Vec<u8>, time: &str, tag: &str, length: usize) {
        for part in [time.as_bytes(), b" ", self.stream.as_bytes(), tag.as_bytes(), &self.pending[..length], b"\n"] {
            entries.extend_from_slice(part);
        }
        self.pending.drain(..length);
    }
}

/// The time of an entry that is written now.
pub(super) fn timestamp() -> String {
    format!("{:.9}", jiff::Timestamp::now())
}
