//! Follows each mark on the Lease of a leader that is running, while no fault but cut watches affects it.

use super::leases::{identities, is_marking, lease_facts};
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{FaultSpan, Run, ms};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-69",
    name: "live-leader-stays",
    statement: "A cut connection alone does not cost a running leader its Lease.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let identities = identities(run);
    for (epoch, mark) in run.changes().filter(|(_, version)| is_marking(version)) {
        let (Some(lease), Some(next)) = (lease_facts(mark.object), epoch.next(mark)) else { continue };
        let Some(&leader) = identities.get(lease.holder.as_str()) else { continue };
        let Some(incarnation) = run.incarnation(leader, mark.pos) else { continue };
        let duration = ms(lease.duration_seconds.unsigned_abs().saturating_mul(1_000));
        let since = mark.at.saturating_sub(duration);
        // An earlier process of that name may have held the Lease.
        let has_claimed = run.calls.iter().any(|call| {
            (incarnation.start..mark.pos).contains(&call.pos)
                && call.request.client == leader
                && call.request.body.as_deref().and_then(lease_facts) == Some(lease)
        });
        let disturbs = |fault: &FaultSpan<'_>| fault.overlaps(since, next.at) && fault.kind != "close-watch";
        if !has_claimed
            || !incarnation.runs_throughout(run.pos_at(since).max(incarnation.start), next.pos)
            || run.faults.iter().any(disturbs)
            || run.is_overloaded(since, next.at)
        {
            continue;
        }
        found.case();
        if lease_facts(next.object).is_some_and(|next| next.holder != lease.holder) {
            found.violation(next.pos, [mark.pos], format!("{leader} lost {} to a cut connection", mark.object.key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::leases::{DISCONNECTED, FENCED};
    use super::*;
    use crate::script::*;

    #[test]
    fn running_leader_answers_a_mark() {
        detects(&GUARANTEE, |h, bad| {
            h.candidate("a", false);
            h.candidate("b", false);
            h.write("a", labelled(lease("a", 0), &[FENCED]));
            h.put(labelled(lease("a", 0), &[FENCED, DISCONNECTED]));
            let next = if bad { "b" } else { "a" };
            h.write(next, lease(next, bad.into()));
        });
    }
}
