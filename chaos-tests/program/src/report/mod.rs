//! The outcome of a run as text, and of all runs as JSON, JUnit XML and a page.

mod page;
mod timeline;

use std::fmt::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use fairlead_chaos_markup::junit::{self, Case, Suite};
use fairlead_chaos_tests::run::Verdict;
use serde::Serialize;

use self::timeline::{Entry, Lane, timeline};
use crate::check::{Checked, Violation, check};
use crate::history::History;
use crate::{Fault, Settings};

const SCHEMA: u32 = 1;
const PAGE: &str = "program.html";
/// The terminal shows this many entries of the timeline, up to the first violation.
const PRINTED_ENTRIES_MAX: usize = 16;

/// The result of one run. It displays as the lines for a terminal.
#[derive(Clone, Debug, Serialize)]
pub struct Outcome {
    fault: &'static str,
    description: &'static str,
    seed: u64,
    /// A violation counts whatever else is in doubt.
    pub verdict: Verdict,
    seconds: f64,
    checked: Checked,
    violations: Vec<Violation>,
    doubts: Vec<String>,
    logs: String,
    replay: String,
    timeline: Vec<Entry>,
}

impl Outcome {
    pub(crate) fn new(
        settings: &Settings,
        (fault, seed): (Fault, u64),
        took: Duration,
        history: &History,
        is_complete: bool,
        doubts: Vec<String>,
    ) -> Outcome {
        let (violations, checked) = check(history, is_complete);
        let verdict = match (violations.is_empty(), doubts.is_empty()) {
            (false, _) => Verdict::Violated,
            (true, false) => Verdict::Inconclusive,
            (true, true) => Verdict::Pass,
        };
        Outcome {
            fault: fault.name(),
            description: fault.description(),
            seed,
            verdict,
            seconds: took.as_secs_f64(),
            checked,
            timeline: timeline(&history.records, &violations),
            violations,
            doubts,
            logs: settings.out.join(format!("{}-{seed}", fault.name())).display().to_string(),
            replay: format!("{} --only {} --seed {seed}", settings.replay, fault.name()),
        }
    }

    fn word(&self) -> &'static str {
        match self.verdict {
            Verdict::Pass => "passed",
            Verdict::Inconclusive => "inconclusive",
            Verdict::Violated => "VIOLATED",
        }
    }

    fn name(&self) -> String {
        format!("{} seed {}", self.fault, self.seed)
    }

    /// What the rules had to check.
    fn coverage(&self) -> String {
        let Checked { writes_with_token, acts, cache_lines, .. } = self.checked;
        format!("{acts} acts, {writes_with_token} writes with a token, {cache_lines} cache lines")
    }

    /// The violations with their causes, and the doubts.
    fn explanation(&self) -> String {
        let mut text = String::new();
        for Violation { rule, what, likely_cause, .. } in &self.violations {
            writeln!(text, "  {}: {what}", rule.name()).ok();
            if let Some(cause) = likely_cause {
                writeln!(text, "    Likely cause: {cause}").ok();
            }
        }
        self.doubts.iter().fold(text, |text, doubt| format!("{text}  {doubt}\n"))
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:12} {:17} seed {:<3} {:3.0} s  {}",
            self.word(),
            self.fault,
            self.seed,
            self.seconds,
            self.coverage()
        )?;
        if self.verdict == Verdict::Pass {
            return Ok(());
        }
        write!(f, "\n{}", self.explanation())?;
        if let Some(first) = self.timeline.iter().position(|entry| entry.lane == Lane::Violation) {
            writeln!(f, "  Timeline:")?;
            for entry in &self.timeline[first.saturating_sub(PRINTED_ENTRIES_MAX)..=first] {
                writeln!(f, "    {:6.2} s  {:9}  {}", entry.seconds, entry.lane.name(), entry.text)?;
            }
        }
        write!(f, "  Logs and reports: {}\n  Replay: {}", self.logs, self.replay)
    }
}

/// Removes the files of an earlier command, which would pass for this one's if it wrote none.
pub(crate) fn remove_earlier(directory: &Path) -> io::Result<()> {
    let remove = |ending| match fs::remove_file(directory.join(PAGE).with_extension(ending)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    };
    ["html", "json", "xml"].into_iter().try_for_each(remove)
}

/// The results of all runs of a command.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    schema: u32,
    subject: String,
    target: String,
    /// In the order in which they ended.
    pub runs: Vec<Outcome>,
}

impl Report {
    /// A report without runs. `target` names the store and its version.
    #[must_use]
    pub fn new(subject: &str, target: String) -> Report {
        Report { schema: SCHEMA, subject: subject.to_owned(), target, runs: Vec::new() }
    }

    /// The number of runs with each verdict, and the rules that no run has exercised.
    #[must_use]
    pub fn summary(&self) -> String {
        let count = |verdict| self.runs.iter().filter(|run| run.verdict == verdict).count();
        let [passed, violated, inconclusive] = [Verdict::Pass, Verdict::Violated, Verdict::Inconclusive].map(count);
        let is_unused = |amount: fn(&Checked) -> usize| self.runs.iter().all(|run| amount(&run.checked) == 0);
        let rules = [
            ("fencing (no value began with a token)", is_unused(|it| it.writes_with_token)),
            ("election (no `act` line)", is_unused(|it| it.acts)),
            ("cache (no `cache` line)", is_unused(|it| it.cache_lines)),
            ("progress", is_unused(|it| it.recoveries)),
        ];
        let unused: Vec<&str> = rules.into_iter().filter_map(|(rule, is_unused)| is_unused.then_some(rule)).collect();
        let unused = if unused.is_empty() { String::new() } else { format!("; not checked: {}", unused.join(", ")) };
        format!("{passed} passed, {violated} violated, {inconclusive} inconclusive{unused}")
    }

    fn junit(&self) -> String {
        let case = |run: &Outcome| {
            let outcome = match (run.violations.first(), run.doubts.first()) {
                (Some(violation), _) => junit::Outcome::Failure(violation.what.clone(), run.to_string()),
                (None, Some(doubt)) => junit::Outcome::Error(doubt.clone(), run.to_string()),
                (None, None) => junit::Outcome::Passed,
            };
            Case { seconds: Some(run.seconds), output: Some(run.coverage()), ..Case::new(run.name(), outcome) }
        };
        let properties = [("subject", self.subject.as_str()), ("target", self.target.as_str())];
        let cases = self.runs.iter().map(case).collect();
        Suite { name: "program", class: "program", seconds: None, properties: &properties, cases }.xml()
    }

    /// Writes `program.json`, `program.xml` and `program.html` into a directory, and returns the last one's path.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn write(&self, directory: &Path) -> io::Result<PathBuf> {
        let page = directory.join(PAGE);
        fs::create_dir_all(directory)?;
        fs::write(page.with_extension("json"), serde_json::to_string_pretty(self)?)?;
        fs::write(page.with_extension("xml"), self.junit())?;
        fs::write(&page, page::page(self))?;
        Ok(page)
    }
}

#[cfg(test)]
mod tests {
    use fairlead_chaos_tests::cluster::process::Target;

    use super::*;
    use crate::history::{Event, Process};
    use crate::line::Line;

    #[test]
    fn a_violation_outranks_a_doubt_and_the_programs_text_is_never_markup() {
        let settings = Settings {
            subject: "<b>".into(),
            replicas: 2,
            expects_report: true,
            recovery_timeout: Duration::ZERO,
            target: Target::Etcd(PathBuf::new()),
            keeper: Vec::new(),
            out: "/out".into(),
            keep: None,
            replay: "again".into(),
        };
        let (mut history, mut report) = (History::default(), Report::new(&settings.subject, "etcd".into()));
        let mut add = |history: &History, doubts| {
            report.runs.push(Outcome::new(&settings, (Fault::Compact, 7), Duration::ZERO, history, true, doubts));
        };
        add(&history, Vec::new());
        add(&history, vec!["<b>".into()]);
        let line = Line::Act { election: "<b>".into(), token: 1 };
        history.push(Duration::ZERO, Event::Line(Process { replica: 0, start: 1 }, line));
        add(&history, vec!["<b>".into()]);
        assert!(report.summary().starts_with("1 passed, 1 violated, 1 inconclusive; not checked: fencing"));
        assert!(report.runs[2].to_string().ends_with("Replay: again --only compact --seed 7"));
        let (page, junit) = (page::page(&report), report.junit());
        assert!(!page.contains("<b>") && !junit.contains("<b>"));
        assert!(junit.contains(r#"tests="3" failures="1" errors="1""#), "{junit}");
    }
}
