//! The result of a trial, and its form on a terminal. It may name keys, leases, users and roles, but holds no value.

use std::fmt;
use std::time::Duration;

/// Whether Fairlead's state equals etcd's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// Every comparison with every member found it equal, and covered writes.
    Pass,
    /// A comparison found a difference.
    Different,
    /// The trial ended early, saw no write, or left something behind.
    Inconclusive,
}

/// Rows of text under a head.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Table {
    /// The columns' names.
    pub head: Vec<String>,
    /// Each has a cell for every column.
    pub rows: Vec<Vec<String>>,
}

/// The result of a trial.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Report {
    /// Hindrances do not change it.
    pub verdict: Verdict,
    /// Whether the trial's member is still in the cluster.
    pub has_left_member: bool,
    /// Figures with their names.
    pub facts: Vec<(&'static str, String)>,
    /// Where Fairlead and etcd differ.
    pub differences: Vec<String>,
    /// Why the trial is inconclusive.
    pub doubts: Vec<String>,
    /// What would hinder a move to Fairlead.
    pub hindrances: Vec<String>,
    /// What else the reader should know.
    pub notes: Vec<String>,
    /// Memory, disk and restart time, beside each member's.
    pub resources: Table,
    /// The latest comparisons.
    pub comparisons: Table,
}

impl Report {
    pub(crate) fn doubt(&mut self, reason: String) {
        self.doubts.push(reason);
        if self.verdict == Verdict::Pass {
            self.verdict = Verdict::Inconclusive;
        }
    }

    /// The verdict in a sentence.
    pub fn summary(&self) -> &'static str {
        match self.verdict {
            Verdict::Pass => "Fairlead's keys, leases, users and roles equal those of every etcd member.",
            Verdict::Different => "Fairlead's state differs from that of an etcd member.",
            Verdict::Inconclusive => "The trial found no difference, but is not complete.",
        }
    }

    /// The lists that are not empty, with their headings.
    pub fn sections(&self) -> impl Iterator<Item = (&'static str, &[String])> {
        let all = [
            ("Differences", &self.differences),
            ("Not complete", &self.doubts),
            ("What would hinder the move", &self.hindrances),
            ("Notes", &self.notes),
        ];
        all.into_iter().filter(|(_, lines)| !lines.is_empty()).map(|(heading, lines)| (heading, lines.as_slice()))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, fact) in &self.facts {
            writeln!(f, "{name:16} {fact}")?;
        }
        if !self.resources.rows.is_empty() {
            write!(f, "\n{}", self.resources)?;
        }
        for (heading, lines) in self.sections() {
            writeln!(f, "\n{heading}:")?;
            lines.iter().try_for_each(|line| writeln!(f, "- {line}"))?;
        }
        let word = match self.verdict {
            Verdict::Pass => "pass",
            Verdict::Different => "DIFFERENT",
            Verdict::Inconclusive => "unknown",
        };
        write!(f, "\n{word}: {}", self.summary())
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rows = || std::iter::once(&self.head).chain(&self.rows);
        let width = |column| rows().filter_map(|row| row.get(column)).map(|cell: &String| cell.chars().count()).max();
        for row in rows() {
            let cells = row.iter().enumerate().map(|(at, cell)| format!("{cell:0$}  ", width(at).unwrap_or(0)));
            writeln!(f, "{}", cells.collect::<String>().trim_end())?;
        }
        Ok(())
    }
}

pub(crate) fn size(bytes: u64) -> String {
    match bytes as f64 / f64::from(1 << 20) {
        mebibytes if mebibytes < 1.0 => format!("{} KiB", bytes >> 10),
        mebibytes if mebibytes < 1_024.0 => format!("{mebibytes:.1} MiB"),
        mebibytes => format!("{:.2} GiB", mebibytes / 1_024.0),
    }
}

pub(crate) fn seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}
