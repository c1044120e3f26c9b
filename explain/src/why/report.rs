//! The result of `why`, and its text form.

use std::fmt;

use fairlead_api::object::Object;
use serde::Serialize;

use crate::text::printable;

/// The most characters of one line of a report.
const LINE_MAX: usize = 1000;

/// What is known about an object, from the most informative to the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Verdict {
    /// Something is wrong, and the root cause is known.
    Problem,
    /// The object does not exist.
    Gone,
    /// The evidence does not show a cause, or does not show whether anything is wrong.
    Unknown,
    /// Work is in progress, and nothing is known to block it.
    Progressing,
    /// Nothing is wrong.
    Healthy,
}

/// An explanation. Its strings hold no control characters.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Report {
    /// What is known.
    pub verdict: Verdict,
    /// A stable name of the cause, such as `StorageClassMissing`.
    pub reason: String,
    /// The root cause, or the state, in one line.
    pub summary: String,
    /// The steps from the object down to the cause.
    pub chain: Vec<String>,
    /// The statuses, Events and log lines that show it.
    pub evidence: Vec<String>,
    /// Commands that would fix it, each an alternative. Words in capitals are placeholders.
    pub fixes: Vec<String>,
    /// What could not be read.
    pub notes: Vec<String>,
}

impl Report {
    /// A report without evidence. Pass it through [`Report::sanitized`] when it is complete.
    pub fn new(verdict: Verdict, reason: &str, summary: String) -> Report {
        let [chain, evidence, fixes, notes] = Default::default();
        Report { verdict, reason: reason.to_owned(), summary, chain, evidence, fixes, notes }
    }

    /// Records that the cause was reached through `object`, whose `state` is a predicate such as "is Pending".
    pub(super) fn via(mut self, object: &Object, state: &str) -> Report {
        self.chain.insert(0, format!("{} {state}", super::id(object)));
        self
    }

    pub(super) fn evidence(mut self, lines: impl IntoIterator<Item = String>) -> Report {
        self.evidence.extend(lines.into_iter().filter(|line| !line.is_empty()));
        self
    }

    pub(super) fn fix(mut self, command: String) -> Report {
        self.fixes.push(command);
        self
    }

    /// Shortens long lines, and escapes control characters.
    #[must_use]
    pub fn sanitized(mut self) -> Report {
        let lists = [&mut self.chain, &mut self.evidence, &mut self.notes];
        for line in lists.into_iter().flatten().chain([&mut self.summary, &mut self.reason]) {
            if let Some((end, _)) = line.char_indices().nth(LINE_MAX) {
                line.replace_range(end.., "…");
            }
            *line = printable(line.trim_end());
        }
        self.fixes.iter_mut().for_each(|command| *command = printable(command));
        self
    }
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let heading = match self.verdict {
            Verdict::Problem => "Root cause",
            Verdict::Gone => "Not found",
            Verdict::Unknown => "Cause not known",
            Verdict::Progressing => "In progress",
            Verdict::Healthy => "No problem found",
        };
        writeln!(out, "{heading}: {}", self.summary)?;
        if !self.chain.is_empty() || !self.evidence.is_empty() {
            writeln!(out, "\nEvidence:")?;
        }
        for (depth, step) in self.chain.iter().enumerate() {
            let branch = depth.checked_sub(1).map(|depth| "   ".repeat(depth) + "└─ ");
            writeln!(out, "  {}{step}", branch.unwrap_or_default())?;
        }
        self.evidence.iter().try_for_each(|line| writeln!(out, "  {line}"))?;
        let fix = match (self.verdict, self.fixes.len()) {
            (Verdict::Problem, 1) => "Fix",
            (Verdict::Problem, _) => "Fix, one of",
            _ => "Next step",
        };
        for (heading, lines) in [(fix, &self.fixes), ("Could not check", &self.notes)] {
            if !lines.is_empty() {
                writeln!(out, "\n{heading}:\n  {}", lines.join("\n  "))?;
            }
        }
        Ok(())
    }
}
