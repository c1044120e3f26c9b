//! Picks the one finding of a report that most likely caused the others.

use crate::{Checked, Report, Status};

impl Report {
    /// The summary of the likeliest cause of a verdict other than a pass.
    ///
    /// Informers, electors and workloads fail as a consequence of what the apiserver does, and caches serve wrong lists as a
    /// consequence of a lost event. Within one layer the earliest violation wins. Without a violation, the harness's own
    /// trouble explains why a guarantee is undecided.
    pub fn likeliest_cause(&self) -> Option<String> {
        let layer = |result: &Checked| match result.guarantee.name {
            "watch-complete" => 0,
            _ if ("I-50".."I-60").contains(&result.guarantee.id) => 1,
            _ => 2,
        };
        let violated = self.results.iter().filter_map(|result| Some((layer(result), result.violations.first()?)));
        let violation = violated.min_by_key(|(layer, first)| (*layer, first.line)).map(|(_, first)| &first.summary);
        let undecided = self.results.iter().filter(|result| result.status == Status::Inconclusive);
        let doubt = undecided.min_by_key(|result| result.guarantee.name != "coverage").and_then(|it| it.notes.first());
        Some(violation.or(doubt)?.chars().map(crate::report::printable).collect())
    }
}
