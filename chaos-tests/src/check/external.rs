//! What changes for the history of an external store, of which only the clients' side is known.
//!
//! A guarantee that needs more is reported as not checked, with the reason. A store that does not recover makes the run
//! inconclusive and not violated, because the user's fault may still be active.

use super::evidence::{Evidence, Op};
use super::verdict::{InvariantId, Verdict};
use crate::history::Phase;
use crate::history::external::SEVERAL_MEMBERS;

/// With fewer acknowledged writes a run is inconclusive.
const WRITES_MIN: usize = 20;

/// The verdict that replaces the usual checker's, if there is one.
pub(super) fn verdict(invariant: InvariantId, evidence: &Evidence<'_>) -> Option<Verdict> {
    let external = evidence.external.as_ref()?;
    let reason = match invariant.0 {
        12 => return Some(liveness(evidence)),
        5 | 14 | 15 | 18 | 19 | 36..=43 | 45 => "needs a fault that the suite injects itself",
        7 => "the run does not compact",
        9 => "HashKV would read other clients' data",
        13 | 29 | 33 => "needs the members' processes, metrics or logs",
        16 | 17 | 44 | 48 | 49 => "the run changes no users or members",
        25 if !external.progress => "progress notifications are requested only from version 3.6.2 on (etcd#20221)",
        _ => return None,
    };
    Some(Verdict::Valid { judged: 0, note: Some(reason.to_owned()) })
}

/// Whether several members responded at an endpoint, so that what holds for one member need not hold there.
pub(super) fn has_several_members(evidence: &Evidence<'_>, endpoint: u64) -> bool {
    evidence.registers.under(SEVERAL_MEMBERS).any(|(number, _)| number.parse() == Ok(endpoint))
}

/// Why the run had too little traffic, if it had.
pub(super) fn too_few_writes(evidence: &Evidence<'_>) -> Option<String> {
    evidence.external.as_ref()?;
    let writes = evidence.ops.iter().filter(|op| has_written(op)).count();
    (writes < WRITES_MIN).then(|| format!("{writes} writes were acknowledged, the minimum is {WRITES_MIN}"))
}

fn has_written(op: &Op<'_>) -> bool {
    op.ok().is_some_and(|(_, response)| response.answer.changed_keys())
}

/// Applied indexes cannot be compared while other clients write. A linearizable read shows that a member has caught up.
fn liveness(evidence: &Evidence<'_>) -> Verdict {
    let Some(end) = evidence.phase(Phase::End) else {
        return Verdict::Unknown { why: "the run has no phase `end`".to_owned() };
    };
    let endpoints = &evidence.history.header().members;
    for endpoint in endpoints {
        let mut last = evidence.ops.iter().filter(|op| op.member == *endpoint && op.invoked > end && op.ok().is_some());
        if !(last.clone().any(has_written) && last.any(Op::is_linearizable_read)) {
            return Verdict::Unknown {
                why: format!("endpoint {endpoint} did not serve a write and a read at the end"),
            };
        }
    }
    Verdict::Valid { judged: endpoints.len() as u64, note: None }
}
