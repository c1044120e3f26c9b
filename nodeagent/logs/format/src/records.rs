//! Turns the records of a log file into whole lines.
//!
//! A runtime's record is `TIME STREAM P|F TEXT`, where `P` marks a part of a line. Anything else, such as a component's log
//! line, is kept whole. The lines depend only on the bytes, not on how they are fed, so a restart reproduces them.

use serde::{Deserialize, Serialize};

use crate::lines::{LINE_BYTES_MAX, Line};

/// [`Joiner::feed`] always makes progress on this many bytes.
pub const FEED_BYTES: usize = 256 << 10;
/// A time that is at most this many nanoseconds before the previous line's is moved behind it. Runtimes give one time to many
/// lines, which a search server would then reorder, or take for duplicates.
const REORDER_MAX: i64 = 100_000_000;
/// How far into a record its time is looked for.
const PREFIX_BYTES: usize = 64;

/// The unfinished line of standard output or standard error.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Partial {
    text: Vec<u8>,
    /// The line has been truncated and emitted.
    is_cut: bool,
}

/// The state between records.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Joiner {
    partial: [Partial; 2],
    time: i64,
    /// Within a record that is longer than [`FEED_BYTES`].
    is_skipping: bool,
}

fn parse_time(word: &[u8]) -> Option<i64> {
    jiff::fmt::temporal::DateTimeParser::new().parse_timestamp(word).ok()?.as_nanosecond().try_into().ok()
}

/// The time at the start of a record, or in the leading fields of a JSON log line.
pub fn time_of(record: &[u8]) -> Option<i64> {
    record[..record.len().min(PREFIX_BYTES)].split(|byte| b" \t\"\n".contains(byte)).find_map(parse_time)
}

/// The time, whether it is standard error, whether it is partial, and the text.
fn parse_record(record: &[u8]) -> Option<(i64, bool, bool, &[u8])> {
    let mut fields = record.splitn(4, |byte| *byte == b' ');
    let (time, stream, tags) = (fields.next()?, fields.next()?, fields.next()?);
    let is_stderr = matches!(stream, b"stdout" | b"stderr").then_some(stream == b"stderr")?;
    Some((parse_time(time)?, is_stderr, tags == b"P" || tags.starts_with(b"P:"), fields.next().unwrap_or_default()))
}

impl Joiner {
    /// Emits the lines that `bytes` completes, and returns how many bytes it has used. `is_last` ends the file.
    pub fn feed(&mut self, bytes: &[u8], is_last: bool, emit: &mut dyn FnMut(Line<'_>)) -> usize {
        let mut used = 0;
        for end in memchr::memchr_iter(b'\n', bytes) {
            self.record(&bytes[used..end], emit);
            used = end + 1;
        }
        if is_last || bytes.len() - used >= FEED_BYTES {
            if used < bytes.len() {
                self.record(&bytes[used..], emit);
            }
            (self.is_skipping, used) = (!is_last, bytes.len());
        }
        used
    }

    /// Emits the last lines of a container that ended them with no line feed.
    pub fn finish(&mut self, emit: &mut dyn FnMut(Line<'_>)) {
        for (partial, is_stderr) in std::mem::take(&mut self.partial).into_iter().zip([false, true]) {
            if !partial.text.is_empty() {
                self.emit(is_stderr, &partial.text, emit);
            }
        }
    }

    fn record(&mut self, record: &[u8], emit: &mut dyn FnMut(Line<'_>)) {
        if std::mem::take(&mut self.is_skipping) {
            return;
        }
        let (time, is_stderr, is_partial, text) =
            parse_record(record).unwrap_or_else(|| (time_of(record).unwrap_or(self.time), true, false, record));
        if time > self.time || time < self.time.saturating_sub(REORDER_MAX) {
            self.time = time;
        }
        let partial = &mut self.partial[usize::from(is_stderr)];
        if partial.is_cut {
            partial.is_cut = is_partial;
        } else if !is_partial && partial.text.is_empty() {
            self.emit(is_stderr, text, emit);
        } else {
            partial.text.extend_from_slice(text);
            if !is_partial || partial.text.len() > LINE_BYTES_MAX {
                let text = std::mem::replace(partial, Partial { text: Vec::new(), is_cut: is_partial }).text;
                self.emit(is_stderr, &text, emit);
            }
        }
    }

    fn emit(&mut self, is_stderr: bool, text: &[u8], emit: &mut dyn FnMut(Line<'_>)) {
        let is_truncated = text.len() > LINE_BYTES_MAX;
        emit(Line { time: self.time, is_stderr, is_truncated, text: &text[..text.len().min(LINE_BYTES_MAX)] });
        self.time = self.time.saturating_add(1);
    }
}
