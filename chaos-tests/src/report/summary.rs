//! A run in figures and words: what the JSON beside the page holds, and what the page, the index and JUnit are written from.
//!
//! Made of a history and its verdicts alone, so that a report can be written long after its run.

use serde::Serialize;

use super::example::{ByOp, Shown, example};
use super::external::known_bug;
use super::facts::{Facts, Injected};
use super::measure::{Band, Ends, Gaps, Measured};
use crate::check::{self, InvariantId, Judged, guarantees};
use crate::external::{Row, Table};
use crate::history::external::External;
use crate::history::names::Names;
use crate::history::{Line, SIMULATION};
use crate::run::{Verdict, overall};
use crate::scenario::Expected;
use crate::sweep::SCENARIO_PREFIX as SWEEP_PREFIX;

/// The version of the JSON's form.
pub const SUMMARY_SCHEMA: u32 = 1;

/// One run.
#[derive(Clone, Debug, Serialize)]
pub struct Summary {
    /// The version of this form, [`SUMMARY_SCHEMA`].
    pub schema: u32,
    /// Over all guarantees.
    pub verdict: Verdict,
    /// The scenario; `-` for a history without a plan.
    pub scenario: String,
    /// Whom.
    pub target: String,
    /// Its version.
    pub version: String,
    /// What everything random was drawn from.
    pub seed: u64,
    /// Members at the start.
    pub members: usize,
    /// How long it took, milliseconds.
    pub duration_ms: u64,
    /// What came of the operations.
    pub operations: Ends,
    /// Watches.
    pub watches: usize,
    /// Faults, in the order of their numbers.
    pub faults: Vec<Disturbed>,
    /// Rates and latencies under them.
    pub bands: Vec<Band>,
    /// The rows of the page's table of successes and delays, if it has one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub delays: Vec<Delays>,
    /// Every checker's word.
    pub guarantees: Vec<Guarantee>,
    /// What the harness failed at.
    pub doubts: Vec<String>,
    /// Commands that lead back to this run.
    pub reproduce: Vec<Reproduce>,
}

/// How one kind of request went.
#[derive(Clone, Debug, Serialize)]
pub struct Delays {
    /// The kind of request, or of what else a client waits for.
    pub kind: String,
    /// How many succeeded.
    pub succeeded: usize,
    /// How many got an unexpected error or no response.
    pub failed: usize,
    /// The median of the successes; `None` without one.
    pub p50_ms: Option<f64>,
    /// The slowest success.
    pub max_ms: Option<f64>,
}

impl Delays {
    fn of(row: &Row) -> Delays {
        let [p50_ms, max_ms] = [0, 2].map(|index| row.delays.map(|all| all[index].as_micros() as f64 / 1e3));
        Delays { kind: row.kind.clone(), succeeded: row.succeeded, failed: row.failed + row.unanswered, p50_ms, max_ms }
    }
}

/// A fault, and how writes went around it.
#[derive(Clone, Debug, Serialize)]
pub struct Disturbed {
    /// The fault.
    #[serde(flatten)]
    pub fault: Injected,
    /// How long writes stood still; `None` when it was never in force.
    pub gaps: Option<Gaps>,
}

/// What a checker says, and what it is about.
#[derive(Clone, Debug, Serialize)]
pub struct Guarantee {
    /// The guarantee.
    pub id: InvariantId,
    /// The checker.
    pub checker: &'static str,
    /// What is promised.
    pub promise: &'static str,
    /// In a word.
    pub word: Word,
    /// The checker's whole word.
    pub verdict: check::Verdict,
    /// Why this violation is no news of this version.
    pub known: Option<String>,
    /// The counter-example, if it was broken.
    pub example: Vec<Shown>,
}

/// A checker's word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Word {
    /// It was kept.
    Kept,
    /// Nothing came about that it is about.
    Silent,
    /// It was broken.
    Broken,
    /// It cannot be said.
    Unknown,
    /// This checker cannot say it, and need not: another judged the guarantee, or the target has no log to judge it by.
    Excused,
}

/// A command, and what it is for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Reproduce {
    /// What it does.
    pub what: &'static str,
    /// It.
    pub command: String,
}

impl Summary {
    /// Sums a run up; `file` is where its history is.
    pub(super) fn of(
        facts: &Facts<'_>,
        measured: &Measured,
        judged: &[Judged],
        file: &str,
        table: Option<&Table>,
    ) -> Self {
        let header = facts.history.header();
        let plan = header.plan.as_ref();
        let scenario = plan.and_then(|plan| plan.get("scenario")?.as_str()).unwrap_or("-").to_owned();
        let expected = Expected::of(&header.version);
        let by_op = ByOp::of_facts(facts);
        let (external, names) = (External::of(header), Names::of(facts.history));
        let guarantee = |it: &Judged| Guarantee {
            id: it.invariant,
            checker: it.checker,
            promise: external
                .as_ref()
                .and_then(|run| check::external_promise(it.invariant, run))
                .unwrap_or(promise(it)),
            word: word(it, judged, facts.logged),
            verdict: it.verdict.clone(),
            known: it.verdict.violation().and_then(|violation| match external {
                Some(_) => known_bug(facts, violation),
                None => expected.known(&scenario, it.invariant),
            }),
            example: it.verdict.violation().map(|it| example(facts, &by_op, names.as_ref(), it)).unwrap_or_default(),
        };
        let disturbed =
            |fault: &Injected| Disturbed { gaps: measured.gaps.get(&fault.number).copied(), fault: fault.clone() };
        Summary {
            schema: SUMMARY_SCHEMA,
            verdict: overall(judged, facts.logged),
            seed: header.seed,
            target: header.target.clone(),
            version: header.version.clone(),
            members: header.members.len(),
            duration_ms: facts.end / 1_000_000,
            operations: measured.ends,
            watches: facts.watches.len(),
            faults: facts.faults.iter().map(disturbed).collect(),
            bands: measured.bands.clone(),
            delays: table.iter().flat_map(|table| &table.rows).map(Delays::of).collect(),
            guarantees: judged.iter().map(guarantee).collect(),
            doubts: facts.doubts.iter().map(|why| (*why).to_owned()).collect(),
            reproduce: reproduce(facts, &scenario, judged, file),
            scenario,
        }
    }

    /// The target with its version. Fairlead reports the version of etcd's API that it serves, not its own.
    pub(super) fn subject(&self) -> String {
        let (number, rest) = self.version.split_at(self.version.find(' ').unwrap_or(self.version.len()));
        match self.target.starts_with("fairlead") && number.starts_with("3.") {
            true => format!("{} (etcd API {number}){rest}", self.target),
            false => format!("{} {}", self.target, self.version),
        }
    }

    /// The guarantees that were broken, by what happened first.
    #[must_use]
    pub fn broken(&self) -> Vec<&Guarantee> {
        let mut broken: Vec<&Guarantee> = self.guarantees.iter().filter(|it| it.word == Word::Broken).collect();
        broken.sort_by_key(|it| it.first_at().unwrap_or(u64::MAX));
        broken
    }
}

impl Guarantee {
    /// The line of the first record that breaks it.
    #[must_use]
    pub fn first(&self) -> Option<Line> {
        self.verdict.violation().map(|violation| violation.first)
    }

    /// When it was first broken, nanoseconds.
    #[must_use]
    pub(crate) fn first_at(&self) -> Option<u64> {
        let first = self.first()?;
        self.example.iter().find(|shown| shown.line == first).map(|shown| shown.at)
    }
}

fn promise(judged: &Judged) -> &'static str {
    let mut all = guarantees();
    let own = all.find(|(id, checker, _)| *id == judged.invariant && *checker == judged.checker);
    own.map_or("", |(_, _, promise)| promise)
}

fn word(judged: &Judged, all: &[Judged], logged: bool) -> Word {
    match &judged.verdict {
        check::Verdict::Invalid(_) => Word::Broken,
        check::Verdict::Valid { judged: 0, .. } => Word::Silent,
        check::Verdict::Valid { .. } => Word::Kept,
        check::Verdict::Unknown { .. } => {
            let beside = all.iter().any(|it| it.invariant == judged.invariant && it.verdict.is_valid());
            if beside || !logged && judged.needs_log() { Word::Excused } else { Word::Unknown }
        }
    }
}

fn reproduce(facts: &Facts<'_>, scenario: &str, judged: &[Judged], file: &str) -> Vec<Reproduce> {
    let header = facts.history.header();
    let target = format!("--target {}", quoted(&header.target));
    let program = quoted(crate::program::name());
    let command = |what, command| Reproduce { what, command };
    let can_replay = header.plan.is_some() && External::of(header).is_none() && !scenario.starts_with(SWEEP_PREFIX);
    let mut all = Vec::new();
    if header.target == SIMULATION {
        let run = format!("FAIRLEAD_SEEDS={} make test TEST=every_seed", header.seed);
        all.push(command("repeat the run deterministically", run));
    } else if can_replay {
        let seed = header.seed;
        let run = format!("{program} chaos run {} {target} --seed {seed}", quoted(scenario));
        all.push(command("run again with the same seed", run));
        let replay = format!("{program} chaos replay {} {target}", quoted(file));
        all.push(command("replay the same faults at the same times", replay));
    }
    if judged.iter().any(|it| it.verdict.violation().is_some()) {
        let minimize = format!("{program} chaos minimize --history {}", quoted(file));
        all.push(command("find the fewest records that show the violation", minimize));
        if can_replay && header.target != SIMULATION {
            let minimize = format!("{program} chaos minimize {} {target}", quoted(file));
            all.push(command("find the fewest faults that reproduce the violation", minimize));
        }
    }
    all.push(command("check the history again", format!("{program} chaos check {}", quoted(file))));
    all
}

/// A word of a shell.
fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./=:@%+,".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_of_a_shell_is_quoted_where_it_must_be() {
        assert_eq!(quoted("a/b-1.jsonl"), "a/b-1.jsonl");
        assert_eq!(quoted("it's $HOME"), r"'it'\''s $HOME'");
        assert_eq!(quoted(""), "''");
    }
}
