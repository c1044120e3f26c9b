//! Renders a [`Report`] as a self-contained HTML page, as JSON, as JUnit XML, and for a terminal.
//!
//! Text from the history is always escaped.

mod lanes;
mod page;
#[cfg(test)]
mod report_test;

use std::fmt;

use fairlead_plane_history::History;
use serde_json::{Value, json};

pub use page::{html, html_with_section};

use crate::run::seconds;
use crate::{Checked, Report, Status, Verdict, Violation};

/// Text that is safe in an element or a quoted attribute, in HTML and XML.
struct Escaped<'a>(&'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|c| match c {
            '&' | '<' | '>' | '"' | '\'' => write!(f, "&#{};", u32::from(c)),
            _ => write!(f, "{}", printable(c)),
        })
    }
}

/// Makes text safe in an element or a quoted attribute, in HTML and XML.
pub fn escaped(text: &str) -> impl fmt::Display {
    Escaped(text)
}

/// Replaces what XML forbids or a terminal would interpret.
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
    let scenario = Escaped(&history.header.scenario);
    let cases = report.results.iter().map(|it| {
        let outcome = match (it.status, it.violations.first()) {
            (_, Some(first)) => {
                format!("<failure message=\"{}\">{}</failure>", Escaped(&first.summary), Escaped(&chain_text(first)))
            }
            (Status::Inconclusive, _) => format!("<error message=\"{}\"/>", Escaped(&it.notes.join("; "))),
            (Status::NotExercised, _) => "<skipped message=\"not exercised\"/>".to_owned(),
            _ => String::new(),
        };
        format!(
            "<testcase classname=\"chaos.plane.{scenario}\" name=\"{} {}\">{outcome}</testcase>\n",
            it.guarantee.id, it.guarantee.name
        )
    });
    let [failures, errors, skipped] =
        [Status::Violated, Status::Inconclusive, Status::NotExercised].map(|it| count(report, it));
    let (tests, time) = (report.results.len(), duration(history) as f64 / 1e9);
    let counts = format!(
        "tests=\"{tests}\" failures=\"{failures}\" errors=\"{errors}\" skipped=\"{skipped}\" time=\"{time:.3}\""
    );
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites {counts}>\n\
         <testsuite name=\"chaos {scenario} seed {}\" {counts}>\n{}</testsuite>\n</testsuites>\n",
        history.header.seed,
        cases.collect::<String>()
    )
}
