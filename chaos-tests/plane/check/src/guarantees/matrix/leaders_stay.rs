//! Counts the terms that end between the start of a fault of the matrix and the next fault.

use std::collections::BTreeMap;

use fairlead_plane_history::Part;

use super::{cells, next_fault_at};
use crate::Guarantee;
use crate::findings::Findings;
use crate::guarantees::lease_facts;
use crate::run::{Run, Version, ms};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-69",
    name: "leaders-stay",
    statement: "A failing webhook, or an outage that is shorter than the renew deadline, ends no leader's term, and any \
                other failure behind a load balancer ends at most one of each Lease.",
    check,
};

fn ends_term(version: &Version<'_>) -> bool {
    let terms = version.old.and_then(lease_facts).zip(lease_facts(version.object));
    terms.is_some_and(|(old, new)| {
        !old.holder.is_empty() && (&old.holder, old.transitions) != (&new.holder, new.transitions)
    })
}

fn check(run: &Run<'_>, found: &mut Findings) {
    let elections = run.processes.values().filter_map(|log| log.incarnations.last()?.info.election.as_ref());
    let elections: BTreeMap<_, _> = elections.map(|election| (&election.lease, election)).collect();
    for (fault, cell) in cells(run) {
        let period = fault.at..next_fault_at(run, fault);
        for (&lease, election) in &elections {
            // The last renewal before the outage and the first one after it may each be a retry period away.
            let margin = ms(election.retry_period_ms.saturating_mul(2).saturating_add(run.limits.slack_ms));
            let is_short = (fault.end_at - fault.at).saturating_add(margin) < ms(election.renew_deadline_ms);
            let allowed = usize::from(cell.part != Part::Webhook && !(cell.part.is_essential() && is_short));
            let changes = run.changes().map(|(_, version)| version);
            let ends: Vec<usize> = changes
                .filter(|it| it.object.key == *lease && period.contains(&it.at) && ends_term(it))
                .map(|it| it.pos)
                .collect();
            found.case();
            if let Some(&pos) = ends.get(allowed) {
                let summary =
                    format!("{} ended {} terms of {lease}; at most {allowed} may end", fault.kind, ends.len());
                found.violation(pos, [fault.pos].into_iter().chain(ends[..allowed].iter().copied()), summary);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn a_term_may_end_only_if_the_leader_cannot_renew() {
        let faults = [("webhook-hung", 30_000, 0), ("store-dead", 3_000, 0), ("store-dead", 30_000, 1)];
        for (kind, lasts_ms, allowed) in faults.into_iter().chain([("member-dead", 3_000, 1)]) {
            detects(&GUARANTEE, |h, bad| {
                h.candidate("a", false);
                h.put(lease("a", 0));
                h.during(kind, "api", |h| h.wait(lasts_ms));
                for term in 1..=allowed + i64::from(bad) {
                    h.put(lease("", term - 1));
                    h.put(lease("a", term));
                }
            });
        }
    }
}
