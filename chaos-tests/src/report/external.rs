//! What the report of a run on an external store adds: the likeliest cause, known bugs, and the fault behind a violation.

use super::example::{Part, Shown};
use super::facts::Facts;
use super::markup::seconds;
use super::summary::{Guarantee, Summary, Word};
use crate::check::{EXPIRED_EARLY, InvariantId, NEVER_SUCCEEDED, Op, Verdict, Violation};
use crate::history::external::{SCENARIO, gaps};
use crate::history::{Event, FaultStep};

const DURABILITY: InvariantId = InvariantId(4);
/// A fault that ended at most this many nanoseconds before a violation may have caused it.
const AFTERMATH: u64 = 10_000_000_000;
const OLD_LEADER_EXPIRES_LEASES: &str = "like etcd#15247: a leader that resumes after a pause still acts on its old \
    leases, so it expires live ones or reports them as expired. It has been seen on etcd 3.4.23 and 3.5.30";

impl Summary {
    /// Why a run on an external store did not pass, in one sentence. `None` if it passed, and for other runs.
    ///
    /// One defect often violates several guarantees. A lost write explains the others; otherwise the earliest is taken.
    #[must_use]
    pub fn likeliest_cause(&self) -> Option<String> {
        if self.scenario != SCENARIO {
            return None;
        }
        let broken = self.broken();
        if let Some(first) = broken.iter().find(|it| it.id == DURABILITY).or(broken.first()) {
            let known = first.known.as_ref().map(|bug| format!(". This is a known bug, {bug}")).unwrap_or_default();
            return Some(format!("{} ({}){known}", first.verdict.violation()?.explanation, first.id));
        }
        let reason = |it: &Guarantee| match &it.verdict {
            Verdict::Unknown { why } if it.word == Word::Unknown => Some(format!("{why} ({})", it.id)),
            _ => None,
        };
        let reasons: Vec<String> = self.guarantees.iter().filter_map(reason).collect();
        let blamed = reasons.iter().find(|why| why.contains(NEVER_SUCCEEDED));
        blamed.or(self.doubts.first()).or(reasons.first()).cloned()
    }
}

/// The bug of etcd that a violation matches. The version alone is not enough: the history has to show the bug's trigger.
pub(super) fn known_bug(facts: &Facts<'_>, violation: &Violation) -> Option<String> {
    let (version, at) = (&facts.history.header().version, facts.history.line(violation.first)?.at);
    let is_affected = ["3.4.", "3.5."].iter().any(|series| version.starts_with(series));
    let term_at = |at: u64| {
        let responses = facts.ops.iter().filter_map(Op::ok);
        responses.filter(|(mark, _)| mark.at <= at).map(|(_, response)| response.term).max()
    };
    // The new leader was elected while the fault was active.
    let has_trigger = faults_before(facts, at).iter().any(|fault| term_at(fault.from) < term_at(at));
    (is_affected && has_trigger && violation.explanation.contains(EXPIRED_EARLY))
        .then(|| OLD_LEADER_EXPIRES_LEASES.to_owned())
}

/// The records of the faults that were active at a moment or shortly before it.
pub(super) fn active_faults(facts: &Facts<'_>, at: u64) -> Vec<Shown> {
    faults_before(facts, at).into_iter().flat_map(|fault| fault.shown).collect()
}

struct Recent {
    from: u64,
    shown: Vec<Shown>,
}

/// The last injected fault and the last gap that started before a moment, unless they ended long before it.
fn faults_before(facts: &Facts<'_>, at: u64) -> Vec<Recent> {
    let is_recent = |from: u64, to: u64| from <= at && at <= to.saturating_add(AFTERMATH);
    let mut recent = Vec::new();
    let mut windows = facts.faults.iter().filter_map(|fault| Some((fault, facts.window(fault)?)));
    if let Some((fault, (from, _))) = windows.rfind(|(_, (from, to))| is_recent(*from, *to)) {
        let target = fault.members.first().map(|member| format!(" on member {member}")).unwrap_or_default();
        let mut shown = Vec::new();
        for record in facts.history.records() {
            let Event::Fault(event) = &record.event else { continue };
            let words = match event.step {
                _ if event.id != fault.number => continue,
                FaultStep::Applied { .. } => format!("fault {:?} starts{target}", fault.name),
                FaultStep::Healed { .. } => format!("fault {:?} has ended", fault.name),
                _ => continue,
            };
            shown.push(Shown { line: record.line, at: record.at, part: Part::Evidence, words });
        }
        recent.push(Recent { from, shown });
    }
    if let Some(gap) = gaps(facts.history).into_iter().filter(|it| is_recent(it.from, it.to)).max_by_key(|it| it.to) {
        let words = format!("an endpoint serves no write or no lease renewal from now until {}", seconds(gap.to));
        let shown = vec![Shown { line: gap.line, at: gap.from, part: Part::Evidence, words }];
        recent.push(Recent { from: gap.from, shown });
    }
    recent
}
