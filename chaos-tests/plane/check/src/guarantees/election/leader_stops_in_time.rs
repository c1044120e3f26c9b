//! Compares the arrival of each write of a leader with its last successful renewal, whether or not the write is accepted.
//!
//! A write that arrives just after a pause or a fault may have been sent in time, and is not checked.

use super::leases::{candidates, claim, is_leader_write};
use crate::Guarantee;
use crate::describe::action;
use crate::findings::Findings;
use crate::run::{Run, ms, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-68",
    name: "leader-stops-in-time",
    statement: "A leader sends no write after its renew deadline (rule 3).",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for candidate in candidates(run).values() {
        let election = candidate.election;
        let mut renewals = Vec::new();
        for &call in
            candidate.calls.iter().filter(|call| claim(run, call).is_some_and(|lease| !lease.holder.is_empty()))
        {
            renewals.extend(call.delivered.filter(|reply| reply.response.is_success()).map(|reply| (reply, call)));
        }
        renewals.sort_by_key(|(reply, _)| reply.pos);
        // The first writes may be those of the previous incarnation.
        let first =
            candidate.calls.iter().find(|call| call.request.key == election.lease).map_or(usize::MAX, |call| call.pos);
        let mut reported = None;
        for call in candidate.calls.iter().filter(|call| call.pos > first && is_leader_write(run, call)) {
            let count = renewals.partition_point(|(reply, _)| reply.pos < call.pos);
            // client-go starts its deadline one retry period after a renewal has returned.
            let renewed_at =
                renewals[..count].last().map(|(reply, renewal)| match candidate.incarnation.info.foreign {
                    true => reply.at.saturating_add(ms(election.retry_period_ms)),
                    false => renewal.at,
                });
            let late = renewed_at.map(|at| call.at.saturating_sub(at).saturating_sub(ms(election.renew_deadline_ms)));
            // A write counts only if its term then lapsed for long enough that another one could have been late.
            let lapse =
                renewals.get(count).map_or(run.final_at, |(reply, _)| reply.at).saturating_sub(renewed_at.unwrap_or(0));
            found.cases += u64::from(lapse > ms(election.renew_deadline_ms.saturating_add(run.limits.slack_ms)));
            if late.is_some_and(|late| late <= ms(run.limits.slack_ms))
                || reported == Some(count)
                || run.may_be_delayed(call)
            {
                continue;
            }
            reported = Some(count);
            let when = late.map_or("without having been elected".to_owned(), |late| {
                format!("{} after its renew deadline", seconds(late))
            });
            let causes = renewals[..count].last().into_iter().flat_map(|(reply, renewal)| [renewal.pos, reply.pos]);
            found.violation(call.pos, causes, format!("{} asked to {} {when}", candidate.name, action(call.request)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::{Impact, ProcessStep, Side};

    #[test]
    fn renewal_counts_only_if_the_leader_learned_of_it() {
        detects(&GUARANTEE, |h, bad| {
            h.candidate("a", false);
            h.write("a", lease("a", 0));
            h.wait(8_000);
            let id = h.send("a", &lease("a", 0), |_| {});
            h.respond(id, 200, |it| it.side = Side::Server);
            h.respond(id, if bad { 504 } else { 200 }, |it| it.side = Side::Client);
            h.wait(5_000);
            h.send("a", &map("x"), |_| {});
            h.wait(8_000);
        });
    }

    #[test]
    fn only_a_fault_that_let_nothing_through_excuses_a_late_write() {
        detects(&GUARANTEE, |h, bad| {
            h.candidate("a", false);
            h.write("a", lease("a", 0));
            let fault = h.fault("a", Impact::Targets);
            h.wait(20_000);
            if bad {
                h.send("a", &lease("a", 0), |_| {});
            }
            h.wait(1_500);
            h.heal(fault);
            h.send("a", &map("x"), |_| {});
        });
    }

    #[test]
    fn paused_leader_may_only_finish_what_it_was_sending() {
        detects(&GUARANTEE, |h, bad| {
            h.candidate("a", false);
            h.write("a", lease("a", 0));
            h.process("a", ProcessStep::Pause);
            h.wait(30_000);
            h.process("a", ProcessStep::Resume);
            h.wait(if bad { 3_000 } else { 10 });
            h.send("a", &map("x"), |_| {});
        });
    }
}
