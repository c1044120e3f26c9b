//! Runs all checkers and combines their findings into a verdict.

use fairlead_plane_history::{Contents, History, Recording};

use crate::describe::Explainer;
use crate::findings::Findings;
use crate::guarantees::{Guarantee, guarantees};
use crate::run::Run;

/// The verdict on a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No guarantee is violated, and the run exercised what it had to.
    Pass,
    /// A guarantee is violated.
    Fail,
    /// No guarantee is violated, but the run proves too little.
    Inconclusive,
}

/// The result for one guarantee.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// It held in at least one case and was never violated.
    Held,
    /// It is violated.
    Violated,
    /// The history has nothing that it applies to.
    NotExercised,
    /// The history does not decide it, or it is required and was not exercised.
    Inconclusive,
}

/// One record in the explanation of a violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// Its line in the history file.
    pub line: usize,
    /// Nanoseconds since the start of the run.
    pub at: u64,
    /// What it reports, as a sentence.
    pub text: String,
}

/// One violation of a guarantee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// What is wrong.
    pub summary: String,
    /// The line of the record that shows it.
    pub line: usize,
    /// The records that lead to it, in time order.
    pub chain: Vec<Link>,
}

/// What a checker found.
#[derive(Clone, Debug)]
pub struct Checked {
    /// What was checked.
    pub guarantee: &'static Guarantee,
    /// The result.
    pub status: Status,
    /// How many cases it applied to.
    pub cases: u64,
    /// How many violations were found.
    pub violation_count: u64,
    /// The first few violations.
    pub violations: Vec<Violation>,
    /// Measurements, and the reasons for an inconclusive result.
    pub notes: Vec<String>,
}

/// The result of [`check`].
#[derive(Clone, Debug)]
pub struct Report {
    /// The verdict on the run.
    pub verdict: Verdict,
    /// One result for each guarantee of the catalogue.
    pub results: Vec<Checked>,
}

/// Checks a history against every guarantee, without the content of its objects.
pub fn check(history: &History) -> Report {
    check_all(history, &Contents::new())
}

/// Checks a history and the content of its objects against every guarantee.
pub fn check_recording(recording: &Recording) -> Report {
    check_all(&recording.history, &recording.contents)
}

fn check_all(history: &History, contents: &Contents) -> Report {
    let run = Run::with_overloads(history, contents, Vec::new());
    let explainer = Explainer::new(&run);
    let mut results: Vec<Checked> = guarantees().iter().map(|it| check_one(&run, &explainer, it)).collect();
    if results.iter().any(|it| it.status == Status::Violated)
        && let Some((excused, slow)) = run.excusing_overload()
    {
        let explainer = Explainer::new(&excused);
        for result in results.iter_mut().filter(|it| it.status == Status::Violated) {
            let again = check_one(&excused, &explainer, result.guarantee);
            if again.status == Status::Violated {
                *result = again;
            } else if let Some(first) = std::mem::take(&mut result.violations).first() {
                (result.status, result.violation_count) = (Status::Inconclusive, 0);
                let cause = format!("{slow} requests took over {} ms without a fault", run.limits.slow_ms);
                result.notes.push(format!("{}, but the machine may have been overloaded: {cause}", first.summary));
            }
        }
    }
    for required in &history.header.required {
        let mut named: Vec<_> = results.iter_mut().filter(|it| it.guarantee.is_named(required)).collect();
        if named.iter().all(|it| it.status == Status::NotExercised) {
            for result in &mut named {
                result.status = Status::Inconclusive;
                result.notes.push("the scenario requires it, but the run had nothing that it applies to".to_owned());
            }
        }
    }
    let any = |status| results.iter().any(|it| it.status == status);
    let verdict = match (any(Status::Violated), any(Status::Inconclusive)) {
        (true, _) => Verdict::Fail,
        (false, true) => Verdict::Inconclusive,
        (false, false) => Verdict::Pass,
    };
    Report { verdict, results }
}

pub(crate) fn check_one(run: &Run<'_>, explainer: &Explainer<'_>, guarantee: &'static Guarantee) -> Checked {
    let mut findings = Findings::default();
    (guarantee.check)(run, &mut findings);
    let status = match () {
        () if findings.violation_count > 0 => Status::Violated,
        () if findings.is_in_doubt => Status::Inconclusive,
        () if findings.cases > 0 => Status::Held,
        () => Status::NotExercised,
    };
    let mut violations: Vec<_> = findings.violations.into_iter().map(|it| explainer.explain(it)).collect();
    violations.sort_by_key(|it| it.line);
    let Findings { cases, violation_count, notes, .. } = findings;
    Checked { guarantee, status, cases, violation_count, violations, notes }
}

impl Report {
    /// The names of the violated guarantees.
    pub fn violated(&self) -> Vec<&'static str> {
        self.results.iter().filter(|it| it.status == Status::Violated).map(|it| it.guarantee.name).collect()
    }

    /// A summary for a terminal: what is violated or inconclusive, with the first violation of each.
    pub fn text(&self) -> String {
        crate::report::text(self)
    }
}

#[cfg(test)]
mod tests {
    use fairlead_plane_history::ReplicaStatus;

    use super::*;
    use crate::script::*;

    #[test]
    fn overload_excuses_a_missed_bound_but_no_wrong_action() {
        let statuses = |latency_ms| {
            let report = check(&history(|h| {
                h.put(replica_set("rs", 0, ReplicaStatus::default()));
                h.write("ctl", pod("a").owned_by("rs"));
                for _ in 0..40 {
                    let id = h.send("user", &map("a"), |_| {});
                    h.wait(latency_ms);
                    h.accept(id, map("a"));
                }
            }));
            let status = |name| report.results.iter().find(|it| it.guarantee.name == name).unwrap().status;
            [status("workloads-converge"), status("replica-set-bounded")]
        };
        assert_eq!(statuses(900), [Status::Violated, Status::Violated]);
        assert_eq!(statuses(1_500), [Status::Inconclusive, Status::Violated]);
    }
}
