//! Consecutive lines in one buffer, which is also a block's payload.

/// A longer line is cut to this length, and marked.
pub const LINE_BYTES_MAX: usize = 250_000;

/// One line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Line<'a> {
    /// Nanoseconds since 1970.
    pub time: i64,
    /// Whether it was written to standard error.
    pub is_stderr: bool,
    /// Whether its end was cut off.
    pub is_truncated: bool,
    /// Any bytes, without the line feed.
    pub text: &'a [u8],
}

/// Encoded lines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lines {
    pub(crate) bytes: Vec<u8>,
    pub(crate) count: u32,
}

fn take<'a>(bytes: &mut &'a [u8]) -> Option<Line<'a>> {
    let (time, rest) = bytes.split_first_chunk()?;
    let (word, rest) = rest.split_first_chunk()?;
    let word = u32::from_le_bytes(*word);
    let (text, rest) = rest.split_at_checked((word >> 2) as usize).filter(|(text, _)| text.len() <= LINE_BYTES_MAX)?;
    *bytes = rest;
    Some(Line { time: i64::from_le_bytes(*time), is_stderr: word & 1 != 0, is_truncated: word & 2 != 0, text })
}

impl Lines {
    /// No lines, in a buffer of `bytes`.
    pub fn with_capacity(bytes: usize) -> Lines {
        Lines { bytes: Vec::with_capacity(bytes), count: 0 }
    }

    /// `None` unless `bytes` is a whole number of lines.
    pub fn decode(bytes: Vec<u8>) -> Option<Lines> {
        let (mut rest, mut count) = (&bytes[..], 0);
        while !rest.is_empty() {
            take(&mut rest)?;
            count += 1;
        }
        Some(Lines { bytes, count })
    }

    /// Appends a line.
    pub fn push(&mut self, line: Line<'_>) {
        let word = (line.text.len() as u32) << 2 | u32::from(line.is_truncated) << 1 | u32::from(line.is_stderr);
        self.bytes.extend_from_slice(&line.time.to_le_bytes());
        self.bytes.extend_from_slice(&word.to_le_bytes());
        self.bytes.extend_from_slice(line.text);
        self.count += 1;
    }

    /// Appends all lines of `other`.
    pub fn append(&mut self, other: &Lines) {
        self.bytes.extend_from_slice(&other.bytes);
        self.count += other.count;
    }

    /// Removes all lines, and keeps the buffer.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.count = 0;
    }

    /// The lines in order.
    pub fn iter(&self) -> impl Iterator<Item = Line<'_>> {
        let mut rest = &self.bytes[..];
        std::iter::from_fn(move || take(&mut rest))
    }

    /// The number of lines.
    pub fn count(&self) -> u64 {
        self.count.into()
    }

    /// The encoded size.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }
}
