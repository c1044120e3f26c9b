//! Measures the time from a leader's kill or stop until its successor can work, where the Lease need not expire.
//!
//! The bounds get no slack in a simulation. A case counts only if no other fault could have delayed it.

use fairlead_plane_history::{Event, ProcessStep};

use super::leases::{Candidate, FENCED, candidates, has_label, identities, lease_facts};
use super::new_leader_syncs_first::listed;
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{FaultSpan, Run, key_ref, ms, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-69",
    name: "prompt-takeover",
    statement: "If a leader allows an early takeover, the next one is elected and has its list of pods within 2 s \
                after a kill, and within 0.3 s after a request to stop.",
    check,
};

/// A leader opens its watch just after its election.
const SETTLED_MS: u64 = 1_000;

fn check(run: &Run<'_>, found: &mut Findings) {
    let candidates = candidates(run);
    let identities = identities(run);
    let mut longest = [0; 2];
    let slack = if run.history.header.targets.contains_key("simulation") { 0 } else { run.limits.slack_ms };
    for leader in candidates.values() {
        let pos = leader.incarnation.stop;
        let key = &leader.election.lease;
        let Some(Event::Process(process)) = run.history.records.get(pos).map(|record| &record.event) else { continue };
        let is_clean = process.step == ProcessStep::Terminate;
        // After a kill, the successor may be a restarted process.
        let (bound, restart) = if is_clean { (300, 0) } else { (2_000, 500) };
        let at = run.at(pos);
        let epoch = run.epoch_at(pos);
        let due = at.saturating_add(ms(slack.saturating_add(bound)));
        let settled = run.pos_at(at.saturating_sub(ms(SETTLED_MS)));
        let held = |pos| {
            let version = epoch.version_at(key_ref(key), epoch.floor(pos)).filter(|it| !it.deleted)?;
            let lease = lease_facts(version.object).filter(|_| has_label(version.object, FENCED))?;
            (identities.get(lease.holder.as_str()) == Some(&leader.name)).then_some(lease)
        };
        let Some(old) = held(pos).filter(|old| held(settled) == Some(old)) else { continue };
        let since = at.saturating_sub(ms(leader.election.lease_duration_ms));
        let ready = if is_clean { pos } else { run.pos_at(at.saturating_add(ms(restart))) };
        let end = run.pos_at(due);
        let rivals = || {
            candidates
                .values()
                .filter(|it| it.election.lease == *key && it.incarnation.start <= end && ready < it.incarnation.stop)
        };
        let is_ready = |it: &Candidate<'_>| {
            it.incarnation.runs_throughout(ready, end)
                && it.calls.iter().any(|call| call.is_watch() && call.request.key.resource == "leases")
        };
        let is_measured = leader.incarnation.runs_throughout(run.pos_at(since).max(leader.incarnation.start), pos - 1)
            && leader.incarnation.start <= settled
            && due < run.final_at
            && run.stable_epoch(settled, end).is_some()
            && !run.is_overloaded(since, due)
            && rivals().any(is_ready)
            && rivals().all(|it| {
                !it.incarnation.info.foreign && it.incarnation.runs_throughout(it.incarnation.start.max(pos), end)
            })
            && !rivals().chain([leader]).any(|it| is_disturbed(run, it, since, due));
        if !is_measured {
            continue;
        }
        found.case();
        let works_at = rivals().filter_map(|it| works_at(run, it, old.transitions)).min();
        match works_at.filter(|&works_at| works_at <= due) {
            Some(works_at) => {
                let longest = &mut longest[usize::from(is_clean)];
                *longest = works_at.saturating_sub(at).max(*longest);
            }
            None => {
                let how = if is_clean { "stop" } else { "kill" };
                let bound = seconds(due - at);
                found.violation(
                    end,
                    [pos],
                    format!("nobody worked under {key} {bound} after the {how} of {}", leader.name),
                );
            }
        }
    }
    if found.cases > 0 {
        found.note(format!("the longest after a kill {}, after a stop {}", seconds(longest[0]), seconds(longest[1])));
    }
}

/// Kills and stops of candidates do not count, since their lives show them.
fn is_disturbed(run: &Run<'_>, candidate: &Candidate<'_>, from: u64, to: u64) -> bool {
    let ends_candidates = |fault: &FaultSpan<'_>| {
        let mut targets = run.processes.iter().filter(|(name, _)| fault.targets(name));
        matches!(fault.kind, "kill" | "terminate")
            && targets
                .next()
                .is_some_and(|(_, log)| log.incarnations.iter().all(|incarnation| incarnation.info.election.is_some()))
    };
    let mut faults = run.faults.iter().filter(|fault| fault.overlaps(from, to) && !ends_candidates(fault));
    faults.any(|fault| {
        fault.affects(candidate.name)
            || candidate.calls.iter().any(|call| (from..to).contains(&call.at) && run.may_disturb(fault, call))
    })
}

/// When a candidate had won a later epoch, and had then been given a list of pods.
fn works_at(run: &Run<'_>, candidate: &Candidate<'_>, epoch: i64) -> Option<u64> {
    let won = candidate.calls.iter().position(|call| {
        let lease = call.request.body.as_deref().and_then(lease_facts);
        call.is_accepted()
            && call.request.key == candidate.election.lease
            && lease.is_some_and(|it| it.transitions > epoch)
    })?;
    let lists = candidate.calls[won..].iter().filter(|call| call.request.key.resource == "pods");
    lists.filter_map(|call| listed(call)).min().map(|pos| run.at(pos))
}

#[cfg(test)]
mod tests {
    use fairlead_plane_history::{Key, List, Verb};

    use super::*;
    use crate::script::*;

    #[test]
    fn successor_works_in_time() {
        for (step, bound) in [(ProcessStep::Kill, 4_000), (ProcessStep::Terminate, 2_300)] {
            detects(&GUARANTEE, |h, bad| {
                h.candidate("a", false);
                h.candidate("b", false);
                h.write("a", labelled(lease("a", 0), &[FENCED]));
                h.request("b", Verb::Watch, &lease("a", 0).key, |_| {});
                h.wait(2_000);
                h.process("a", step.clone());
                h.write("b", lease("b", 1));
                h.wait(if bad { bound + 100 } else { bound - 100 });
                let id = h.request("b", Verb::List, &Key::new("pods", "", ""), |_| {});
                h.respond(id, 200, |it| it.list = Some(List::default()));
                h.wait(1_000);
            });
        }
    }
}
