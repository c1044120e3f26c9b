//! Renders a [`Report`] as a self-contained HTML page, as JSON, as JUnit XML, and for a terminal.
//!
//! Text from the history is always escaped.

mod lanes;
mod page;
#[cfg(test)]
mod report_test;

use fairlead_chaos_markup::junit::{Case, Outcome, Suite};
use fairlead_plane_history::History;
use serde_json::{Value, json};

pub use page::html;

use crate::run::seconds;
use crate::{Checked, Report, Status, Verdict, Violation};

/// Replaces what a terminal would interpret.
pub(crate) fn printable(c: char) -> char {
    if c != '\n' && c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}') { '\u{fffd}' } else { c }
}

impl Verdict {
    /// `pass`, `fail` or `inconclusive`.
    pub fn as_str(self) -> &'static str {
        match self {
            Verdict::Pass => "pass",
            Verdict::Fail => "fail",
            Verdict::Inconclusive => "inconclusive",
        }
    }
}

impl Status {
    /// `held`, `violated`, `not exercised` or `inconclusive`.
    pub fn as_str(self) -> &'static str {
        match self {
            Status::Held => "held",
            Status::Violated => "violated",
            Status::NotExercised => "not exercised",
            Status::Inconclusive => "inconclusive",
        }
    }
}

fn count(report: &Report, status: Status) -> usize {
    report.results.iter().filter(|it| it.status == status).count()
}

fn duration(history: &History) -> u64 {
    history.records.last().map_or(0, |record| record.at)
}

/// A violation's chain, one record on each line.
fn chain_text(violation: &Violation) -> String {
    let lines = violation.chain.iter().map(|link| {
        let mark = if link.line == violation.line { '>' } else { ' ' };
        format!("  {mark} {:>9}  line {:<7} {}\n", seconds(link.at), link.line, link.text)
    });
    lines.collect()
}

pub(crate) fn text(report: &Report) -> String {
    let mut text = String::new();
    for Checked { guarantee, status, violations, violation_count, notes, .. } in &report.results {
        let title = format!("{} {} ({})", status.as_str(), guarantee.name, guarantee.id);
        if let Some(first) = violations.first() {
            let more =
                if *violation_count > 1 { format!(" (and {} more)", violation_count - 1) } else { String::new() };
            text += &format!("{title}: {}{more}\n{}", first.summary, chain_text(first));
        } else if *status == Status::Inconclusive {
            text += &format!("{title}: {}\n", notes.join("; "));
        }
    }
    let statuses = [Status::Held, Status::Violated, Status::Inconclusive, Status::NotExercised];
    let counts = statuses.map(|status| format!("{} {}", count(report, status), status.as_str()));
    text += &format!("{}: {}\n", report.verdict.as_str(), counts.join(", "));
    text.chars().map(printable).collect()
}

/// The report as one JSON object.
pub fn json(history: &History, report: &Report) -> String {
    let violation = |it: &Violation| {
        let chain = it.chain.iter().map(|link| json!({ "line": link.line, "at_ns": link.at, "text": link.text }));
        json!({ "summary": it.summary, "line": it.line, "chain": chain.collect::<Value>() })
    };
    let results = report.results.iter().map(|it| {
        json!({
            "id": it.guarantee.id,
            "name": it.guarantee.name,
            "statement": it.guarantee.statement,
            "status": it.status.as_str(),
            "cases": it.cases,
            "violation_count": it.violation_count,
            "violations": it.violations.iter().map(violation).collect::<Value>(),
            "notes": it.notes,
        })
    });
    let header = &history.header;
    let summary = json!({
        "scenario": header.scenario,
        "seed": header.seed,
        "targets": header.targets,
        "argv": header.argv,
        "verdict": report.verdict.as_str(),
        "duration_ms": duration(history) / 1_000_000,
        "records": history.records.len(),
        "guarantees": results.collect::<Value>(),
    });
    format!("{summary:#}\n")
}

/// The report as JUnit XML, with a test case for each guarantee. An inconclusive one is an error.
pub fn junit(history: &History, report: &Report) -> String {
    let case = |it: &Checked| {
        let outcome = match (it.status, it.violations.first()) {
            (_, Some(first)) => Outcome::Failure(first.summary.clone(), chain_text(first)),
            (Status::Inconclusive, _) => Outcome::Error(it.notes.join("; "), String::new()),
            (Status::NotExercised, _) => Outcome::Skipped("not exercised".to_owned()),
            _ => Outcome::Passed,
        };
        Case::new(format!("{} {}", it.guarantee.id, it.guarantee.name), outcome)
    };
    let header = &history.header;
    let suite = Suite {
        name: &format!("chaos {} seed {}", header.scenario, header.seed),
        class: &format!("chaos.plane.{}", header.scenario),
        seconds: Some(duration(history) as f64 / 1e9),
        properties: &[],
        cases: report.results.iter().map(case).collect(),
    };
    suite.xml()
}
