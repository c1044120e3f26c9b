//! Looks for writes of a Fairlead leader that are in flight, or still to come, when it releases its Lease.

use super::handover_time::REQUEST_TIMEOUT_MS;
use super::leases::{candidates, claim, is_leader_write};
use crate::Guarantee;
use crate::describe::action;
use crate::findings::Findings;
use crate::run::{Call, Run, ms};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-68",
    name: "release-after-writes",
    statement: "A Fairlead leader releases its Lease only when all its writes have returned (rule 4).",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for candidate in candidates(run).values().filter(|candidate| !candidate.incarnation.info.foreign) {
        let mut writes = Vec::<&Call<'_>>::new();
        let mut release = None;
        let mut term = None;
        for &call in &candidate.calls {
            let unfinished = match claim(run, call) {
                Some(lease) if lease.holder.is_empty() => {
                    found.case();
                    release = Some(call);
                    // Rule 4 ends a lease duration after a write has timed out.
                    let limit = ms(REQUEST_TIMEOUT_MS.saturating_add(candidate.election.lease_duration_ms));
                    let in_flight = |write: &&Call<'_>| match write.delivered {
                        Some(reply) => reply.pos > call.pos,
                        None => call.at.saturating_sub(write.at) < limit,
                    };
                    std::mem::take(&mut writes).into_iter().find(in_flight)
                }
                Some(lease) => {
                    if term.replace(lease.transitions) != Some(lease.transitions) {
                        (writes, release) = (Vec::new(), None);
                    }
                    None
                }
                None if !is_leader_write(run, call) => None,
                None if release.is_some() => Some(call).filter(|call| !run.may_be_delayed(call)),
                None => {
                    writes.push(call);
                    None
                }
            };
            if let Some((write, release)) = unfinished.zip(release) {
                let summary = format!(
                    "{} released its Lease before its request to {} had returned",
                    candidate.name,
                    action(write.request)
                );
                found.violation(
                    call.pos,
                    [write.pos, release.pos].into_iter().chain(write.sent.map(|it| it.pos)),
                    summary,
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn release_waits_for_a_write_in_flight() {
        detects(&GUARANTEE, |h, bad| {
            h.candidate("a", false);
            h.write("a", lease("a", 0));
            let id = h.send("a", &map("x"), |_| {});
            if bad {
                h.write("a", lease("", 0));
            }
            h.accept(id, map("x"));
            h.write("a", lease("", 0));
        });
    }

    #[test]
    fn a_write_that_timed_out_forbids_the_release_for_a_lease_duration() {
        detects(&GUARANTEE, |h, bad| {
            h.candidate("a", false);
            h.write("a", lease("a", 0));
            h.send("a", &map("x"), |_| {});
            h.wait(if bad { 74_000 } else { 76_000 });
            h.write("a", lease("", 0));
        });
    }

    #[test]
    fn no_write_follows_the_release_until_the_next_term() {
        detects(&GUARANTEE, |h, bad| {
            h.candidate("a", false);
            h.write("a", lease("a", 0));
            h.write("a", lease("", 0));
            if !bad {
                h.write("a", lease("a", 1));
            }
            h.write("a", map("x"));
        });
    }
}
