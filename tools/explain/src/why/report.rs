//! The result of `why`, and its text form.

use std::fmt;

use fairlead_api::object::Object;
use serde::Serialize;

use super::{Fix, Reference};
use crate::text::printable;

/// The most characters of one line of a report.
const LINE_MAX: usize = 1000;

/// What is known about an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Verdict {
    /// Something is wrong, and the root cause is known.
    Problem,
    /// The object does not exist.
    Gone,
    /// The evidence does not show a cause, or does not show whether anything is wrong.
    Unknown,
    /// Work is in progress, and nothing is known to block it.
    Progressing,
    /// The rules for its kind find nothing wrong, and it has no current Warning.
    Healthy,
    /// Something is wrong, and only its effect is known.
    Symptom,
    /// A state that would explain trouble, but that may be intended or harmless.
    Suspect,
    /// Nothing points at a fault, but the API does not show whether the object works.
    Unchecked,
}

impl Verdict {
    /// The most informative is the lowest.
    pub(super) fn rank(self) -> u8 {
        match self {
            Verdict::Problem => 0,
            Verdict::Gone => 1,
            Verdict::Symptom => 2,
            Verdict::Suspect => 3,
            Verdict::Unknown => 4,
            Verdict::Progressing => 5,
            Verdict::Unchecked => 6,
            Verdict::Healthy => 7,
        }
    }

    /// Whether it points at something.
    pub(super) fn is_lead(self) -> bool {
        self.rank() < Verdict::Unknown.rank()
    }
}

/// An object of a namespace or cluster that is not known to be healthy.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// The object.
    pub object: Reference,
    /// Its report, without fixes.
    pub report: Report,
}

/// An explanation. Its strings hold no control characters.
#[derive(Clone, Debug, Serialize)]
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
    /// The commands of `remedies`, with their warnings and advice as comments.
    pub fixes: Vec<String>,
    /// What could not be read.
    pub notes: Vec<String>,
    /// The fixes or next steps, each an alternative.
    pub remedies: Vec<Fix>,
    /// Intended states, what the rules cannot see, and fixes that were withheld.
    pub remarks: Vec<String>,
    /// For a namespace or cluster, the worst first.
    pub findings: Vec<Finding>,
    /// Whether it is about a whole namespace or cluster.
    #[serde(skip)]
    pub is_survey: bool,
}

impl Report {
    /// A report without evidence. Pass it through [`Report::sanitized`] when it is complete.
    pub fn new(verdict: Verdict, reason: &str, summary: String) -> Report {
        let (chain, evidence, fixes, notes, remedies, remarks, findings) = Default::default();
        Report {
            verdict,
            reason: reason.to_owned(),
            summary,
            chain,
            evidence,
            fixes,
            notes,
            remedies,
            remarks,
            findings,
            is_survey: false,
        }
    }

    /// The words before the summary.
    pub fn heading(&self) -> &'static str {
        match self.verdict {
            Verdict::Problem => "Root cause",
            Verdict::Symptom => "Symptom",
            Verdict::Suspect => "Possible cause",
            Verdict::Gone => "Not found",
            Verdict::Unknown => "Cause not known",
            Verdict::Progressing => "In progress",
            Verdict::Unchecked => "Not checked",
            Verdict::Healthy => "No problem found",
        }
    }

    /// The words before the fixes.
    pub fn fix_heading(&self) -> &'static str {
        let only_reads = !self.remedies.is_empty() && self.remedies.iter().all(|fix| fix.risk == super::Risk::ReadOnly);
        match (self.verdict, self.fixes.len()) {
            _ if only_reads => "Next step",
            (Verdict::Problem, 1) => "Fix",
            (Verdict::Problem, _) => "Fix, one of",
            (Verdict::Suspect, _) => "Fix, if that is the cause",
            _ => "Next step",
        }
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

    /// Adds the end of a log to the evidence.
    pub(super) fn log(self, log: &[&str]) -> Report {
        self.evidence(super::logs::tail(log).iter().map(|line| format!("log: {line}")))
    }

    pub(super) fn fix(mut self, mut fix: Fix) -> Report {
        fix.trial.cause.clone_from(&self.reason);
        self.remedies.push(fix);
        self
    }

    /// Shortens long lines, and escapes control characters.
    #[must_use]
    pub fn sanitized(mut self) -> Report {
        let lists = [&mut self.chain, &mut self.evidence, &mut self.notes, &mut self.remarks];
        for line in lists.into_iter().flatten().chain([&mut self.summary, &mut self.reason]) {
            if let Some((end, _)) = line.char_indices().nth(LINE_MAX) {
                line.replace_range(end.., "…");
            }
            *line = printable(line.trim_end());
        }
        for fix in &mut self.remedies {
            (fix.command, fix.trial) = (printable(&fix.command), Default::default());
        }
        if self.fixes.is_empty() {
            let line =
                |fix: &Fix| commented(&fix.command, &format!("{} {}", fix.warning().unwrap_or_default(), fix.advice));
            self.fixes = self.remedies.iter().map(line).collect();
        }
        self.fixes.iter_mut().for_each(|command| *command = printable(command));
        self
    }
}

fn commented(command: &str, comment: &str) -> String {
    match comment.trim() {
        "" => command.to_owned(),
        comment => format!("{command}  # {comment}"),
    }
}

fn fix_text(fix: &Fix) -> String {
    let warning = fix.warning().map(|text| format!("# Warning: {text}\n  ")).unwrap_or_default();
    let assurance = fix.assurance().map(|text| format!("\n    # {text}")).unwrap_or_default();
    format!("{warning}{}{assurance}", commented(&fix.command, &fix.advice))
}

fn finding_text(Finding { object, report }: &Finding) -> String {
    let scope = if object.namespace.is_empty() { String::new() } else { format!(" -n {}", object.namespace) };
    format!("{}\n    {}: {}", printable(&format!("{object}{scope}")), report.heading(), report.summary)
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "{}: {}", self.heading(), self.summary)?;
        if !self.chain.is_empty() || !self.evidence.is_empty() {
            writeln!(out, "\nEvidence:")?;
        }
        for (depth, step) in self.chain.iter().enumerate() {
            let branch = depth.checked_sub(1).map(|depth| "   ".repeat(depth) + "└─ ");
            writeln!(out, "  {}{step}", branch.unwrap_or_default())?;
        }
        self.evidence.iter().try_for_each(|line| writeln!(out, "  {line}"))?;
        let fixes =
            if self.remedies.is_empty() { self.fixes.clone() } else { self.remedies.iter().map(fix_text).collect() };
        let findings = self.findings.iter().map(finding_text).collect();
        for (heading, lines) in [
            (self.fix_heading(), &fixes),
            ("All findings", &findings),
            ("Notes", &self.remarks),
            ("Could not check", &self.notes),
        ] {
            if !lines.is_empty() {
                writeln!(out, "\n{heading}:\n  {}", lines.join("\n  "))?;
            }
        }
        Ok(())
    }
}
