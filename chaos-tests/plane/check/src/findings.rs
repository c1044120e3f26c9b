//! Collects what one checker finds, within fixed limits.

/// Violations and notes that are kept for one guarantee. More violations are only counted.
const KEPT_MAX: usize = 10;

/// A violation before it is explained.
pub(crate) struct Finding {
    pub(crate) summary: String,
    /// The position of the record that shows it.
    pub(crate) pos: usize,
    /// The positions of the records that lead to it.
    pub(crate) causes: Vec<usize>,
}

#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) cases: u64,
    pub(crate) violation_count: u64,
    pub(crate) violations: Vec<Finding>,
    pub(crate) is_in_doubt: bool,
    pub(crate) notes: Vec<String>,
}

impl Findings {
    /// Counts a case that the guarantee applies to.
    pub(crate) fn case(&mut self) {
        self.cases += 1;
    }

    pub(crate) fn violation(&mut self, pos: usize, causes: impl IntoIterator<Item = usize>, summary: String) {
        self.violation_count += 1;
        if self.violations.len() < KEPT_MAX {
            self.violations.push(Finding { summary, pos, causes: causes.into_iter().collect() });
        }
    }

    /// Makes the result inconclusive.
    pub(crate) fn doubt(&mut self, reason: String) {
        self.is_in_doubt = true;
        self.note(reason);
    }

    pub(crate) fn note(&mut self, note: String) {
        if self.notes.len() < KEPT_MAX {
            self.notes.push(note);
        }
    }
}
