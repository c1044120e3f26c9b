//! An output buffer that tracks the current column, in characters.

/// The characters that end a line in YAML 1.1.
pub(super) const LINE_BREAKS: [char; 5] = ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'];

#[derive(Default)]
pub(super) struct Page {
    text: String,
    column: usize,
}

impl Page {
    pub(super) fn column(&self) -> usize {
        self.column
    }

    pub(super) fn push(&mut self, text: &str) {
        self.text.push_str(text);
        self.column = match text.rsplit_once(LINE_BREAKS) {
            Some((_, last_line)) => last_line.chars().count(),
            None => self.column + text.chars().count(),
        };
    }

    /// Like [`Self::push`], but indents every line that it starts, unless that line is empty.
    pub(super) fn push_indented(&mut self, text: &str, margin: usize) {
        for line in text.split_inclusive(LINE_BREAKS) {
            if self.column == 0 && !line.starts_with(LINE_BREAKS) {
                self.pad_to(margin);
            }
            self.push(line);
        }
    }

    pub(super) fn pad_to(&mut self, margin: usize) {
        self.text.extend(std::iter::repeat_n(' ', margin.saturating_sub(self.column)));
        self.column = self.column.max(margin);
    }

    /// Ends the current line, if one has been started.
    pub(super) fn end_line(&mut self) {
        if self.column > 0 {
            self.push("\n");
        }
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.text.into_bytes()
    }
}
