//! Measures the time from a leader's crash, pause or release until the Lease has a new holder.
//!
//! A hand-over is measured only if another candidate was standing and no other fault could have delayed it.

use fairlead_plane_history::{Event, ProcessStep};

use super::leases::{Candidate, candidates, identities, is_leader_write, lease_facts};
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{FaultSpan, Run, Version, key_ref, ms, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-69",
    name: "handover-time",
    statement: "A new leader is elected within the lease duration plus two retry periods after a crash, and within \
                two retry periods after a clean stop.",
    check,
};

/// A fault that begins this shortly before a process is asked to stop is that request.
const STOP_DELAY_MS: u64 = 50;
/// The longest that a component waits for a response.
pub(super) const REQUEST_TIMEOUT_MS: u64 = 60_000;

/// A leader stops leading.
struct Vacancy<'a> {
    pos: usize,
    leader: &'a str,
    /// The Lease as the leader last held it.
    held: &'a Version<'a>,
    is_clean: bool,
}

fn check(run: &Run<'_>, found: &mut Findings) {
    let candidates = candidates(run);
    let mut longest = [(0, 0); 2];
    let candidates: Vec<_> = candidates.values().collect();
    for Vacancy { pos, leader, held, is_clean } in vacancies(run) {
        let epoch = run.epoch_at(pos);
        let at = run.at(pos);
        let key = &held.object.key;
        let old = lease_facts(held.object);
        let taken = epoch
            .after(held)
            .find(|it| lease_facts(it.object).is_some_and(|new| !new.holder.is_empty() && Some(new) != old));
        let until = taken.map_or(epoch.end_at.min(run.final_at), |version| version.at);
        let successors = candidates.iter().filter(|it| {
            it.election.lease == *key && it.name != leader && it.incarnation.start < pos && pos < it.incarnation.stop
        });
        let bounds = successors.filter_map(|successor| {
            let bound = bound(successor, held, is_clean).saturating_add(ms(run.limits.slack_ms));
            let end = until.min(at.saturating_add(bound));
            let stays_away = run.incarnation(leader, pos).is_none_or(|it| {
                is_clean || it.end <= pos || it.pauses.iter().any(|&(from, to)| from == pos && run.at(to) > end)
            });
            (stays_away && is_undisturbed(run, successor, leader, pos, end)).then_some(bound)
        });
        let (Some(bound), Some(took)) = (bounds.max().filter(|_| at >= epoch.stable_at), until.checked_sub(at)) else {
            continue;
        };
        if took > bound {
            let how = if is_clean { "clean stop" } else { "failure" };
            let verb = if taken.is_some() { "got a" } else { "still had no" };
            let summary = format!(
                "{key} {verb} new holder {} after the {how} of {leader}; the bound is {}",
                seconds(took),
                seconds(bound)
            );
            found.violation(taken.map_or(pos, |version| version.pos), [held.pos, pos], summary);
        }
        if taken.is_some() {
            found.case();
            let (count, most) = &mut longest[usize::from(is_clean)];
            (*count, *most) = (*count + 1, took.max(*most));
        }
    }
    for ((count, most), how) in
        longest.into_iter().zip(["a crash or pause", "a clean stop"]).filter(|((count, _), _)| *count > 0)
    {
        found.note(format!("{count} hand-overs after {how}, the longest {}", seconds(most)));
    }
}

fn bound(successor: &Candidate<'_>, held: &Version<'_>, is_clean: bool) -> u64 {
    let duration =
        lease_facts(held.object).filter(|_| !is_clean).and_then(|lease| u64::try_from(lease.duration_seconds).ok());
    // client-go waits up to 2.2 periods between attempts.
    let retries =
        successor.election.retry_period_ms.saturating_mul(if successor.incarnation.info.foreign { 5 } else { 2 });
    ms(duration.unwrap_or(0).saturating_mul(1_000).saturating_add(retries))
}

fn is_undisturbed(run: &Run<'_>, successor: &Candidate<'_>, leader: &str, pos: usize, until: u64) -> bool {
    // An attempt that hangs takes up to half the renew deadline.
    let from = run.at(pos).saturating_sub(ms(successor.election.renew_deadline_ms / 2));
    let Some(last) = successor.calls[..successor.calls.partition_point(|call| call.pos < pos)].last() else {
        return false;
    };
    let disturbs = |fault: &FaultSpan<'_>| {
        fault.overlaps(from, until) && fault.targets != [leader] && run.may_disturb(fault, last)
    };
    successor.incarnation.runs_throughout(pos, run.pos_at(until))
        && !run.faults.iter().any(disturbs)
        && !run.is_overloaded(from, until)
}

fn vacancies<'a>(run: &'a Run<'a>) -> Vec<Vacancy<'a>> {
    let identities = identities(run);
    let leader = |version: &Version<'_>| identities.get(lease_facts(version.object)?.holder.as_str()).copied();
    let released = run
        .changes()
        .filter(|(_, it)| !it.deleted && lease_facts(it.object).is_some_and(|lease| lease.holder.is_empty()));
    let released = released.filter_map(|(epoch, version)| {
        let held = epoch.prev(version)?;
        Some(Vacancy { pos: version.pos, leader: leader(held)?, held, is_clean: true })
    });
    let failed = run.events().filter_map(|(pos, at, event)| {
        let Event::Process(process) = event else { return None };
        let incarnation = run.incarnation(&process.name, pos)?;
        let epoch = run.epoch_at(pos);
        let election = incarnation
            .info
            .election
            .as_ref()
            .filter(|_| process.step == ProcessStep::Pause || incarnation.end == pos)?;
        let held = epoch
            .version_at(key_ref(&election.lease), epoch.floor(pos))
            .filter(|it| !it.deleted && leader(it) == Some(&process.name))?;
        // A Fairlead leader that is asked to stop releases its Lease, unless a fault keeps it from doing so.
        let since = run.at(incarnation.stop).saturating_sub(ms(election.lease_duration_ms));
        let mut faults = run.faults.iter().filter(|fault| fault.overlaps(since, at));
        let is_the_stop = |fault: &FaultSpan<'_>| {
            fault.targets == [process.name.as_str()] && fault.at.abs_diff(run.at(incarnation.stop)) < ms(STOP_DELAY_MS)
        };
        // Nor does it soon after giving up on a write.
        let has_abandoned = run.calls.iter().any(|call| {
            (incarnation.start..pos).contains(&call.pos)
                && call.at.saturating_add(ms(REQUEST_TIMEOUT_MS)) >= since
                && call.request.client == process.name
                && is_leader_write(run, call)
                && call.delivered.is_none_or(|reply| matches!(reply.response.code, 0 | 502 | 504))
        });
        let is_hindered = has_abandoned
            || !faults.all(is_the_stop)
            || incarnation.pauses.iter().any(|&(_, end)| run.at(end) >= since);
        let has_stopped = matches!(process.step, ProcessStep::Exit { code: Some(_), .. }) && incarnation.stop < pos;
        Some(Vacancy {
            pos,
            leader: &process.name,
            held,
            is_clean: has_stopped && !incarnation.info.foreign && !is_hindered,
        })
    });
    released.chain(failed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::Impact;

    fn led_by_a(h: &mut Script) {
        h.candidate("a", false);
        h.candidate("b", false);
        h.write("a", lease("a", 0));
    }

    #[test]
    fn successor_follows_a_crash_or_pause_in_time() {
        for step in [ProcessStep::Kill, ProcessStep::Pause] {
            detects(&GUARANTEE, |h, bad| {
                led_by_a(h);
                h.fault("a", Impact::Cluster);
                h.process("a", step.clone());
                h.wait(if bad { 22_000 } else { 19_000 });
                h.write("b", lease("b", 1));
            });
        }
    }

    #[test]
    fn clean_stop_must_release_the_lease() {
        detects(&GUARANTEE, |h, bad| {
            led_by_a(h);
            h.process("a", ProcessStep::Terminate);
            if !bad {
                h.write("a", lease("", 0));
            }
            h.process("a", ProcessStep::Exit { code: Some(143), panic: None });
            h.wait(if bad { 16_000 } else { 4_000 });
            h.write("b", lease("b", 1));
        });
    }

    #[test]
    fn other_faults_and_short_pauses_are_not_measured() {
        allows(&GUARANTEE, |h| {
            led_by_a(h);
            h.process("a", ProcessStep::Pause);
            h.process("a", ProcessStep::Resume);
            h.wait(60_000);
            h.write("a", lease("a", 0));
            h.process("a", ProcessStep::Kill);
            h.outage(60_000);
        });
    }

    #[test]
    fn a_write_without_a_response_excuses_the_release() {
        detects(&GUARANTEE, |h, bad| {
            led_by_a(h);
            let id = h.send("a", &map("x"), |_| {});
            if bad {
                h.accept(id, map("x"));
            }
            h.process("a", ProcessStep::Terminate);
            h.process("a", ProcessStep::Exit { code: Some(143), panic: None });
            h.wait(16_000);
            h.write("b", lease("b", 1));
        });
    }
}
