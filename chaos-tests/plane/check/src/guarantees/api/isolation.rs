//! Checks that probes keep working during faults that are not aimed at them.
//!
//! A probe is checked from the detection time after such a fault begins until it is healed, except during other faults
//! that affect it and the detection time after those.

use std::collections::BTreeMap;

use fairlead_plane_history::{Impact, Role, Side};

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Call, CalmPeriods, FaultSpan, Run, ms, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-58",
    name: "isolation",
    statement: "A healthy client keeps making progress while another client misbehaves or a minority of the store \
                fails.",
    check,
};

/// Fewer failures than this are put down to chance.
const FAILURES_MIN: usize = 3;

fn check(run: &Run<'_>, found: &mut Findings) {
    let mut probes = BTreeMap::<_, Vec<&Call<'_>>>::new();
    for call in
        run.calls.iter().filter(|call| !call.is_watch() && run.sender(call).is_some_and(|it| it.role == Role::Probe))
    {
        probes
            .entry((&call.request.client, &call.request.server, call.request.verb.is_write()))
            .or_default()
            .push(call);
    }
    let detect = ms(run.limits.detect_ms);
    for ((client, server, _), calls) in probes {
        let affects = |fault: &&FaultSpan<'_>| fault.affects(client) || fault.targets(server);
        let excused =
            run.faults.iter().map(|it| (it.at, if affects(&it) { it.end_at } else { it.at }.saturating_add(detect)));
        let healthy = CalmPeriods::between(excused.collect(), 0, run.final_at);
        // Slow requests during a fault are what is looked for, so only those before it can show overload.
        let was_overloaded = |at: u64| {
            run.is_overloaded(at.saturating_sub(ms(run.limits.catch_up_ms)), at.saturating_sub(ms(run.limits.slow_ms)))
        };
        for fault in run.faults.iter().filter(|fault| fault.impact == Impact::Targets && !was_overloaded(fault.at)) {
            for (from, to) in healthy.within(fault.at, fault.end_at) {
                // A call that this fault caught before it could be detected must not hang on afterwards.
                let first = if from == fault.at.saturating_add(detect) { fault.at } else { from };
                let within = &calls[calls.partition_point(|it| it.at < first)..calls.partition_point(|it| it.at < to)];
                if within.len() >= FAILURES_MIN || to - from > ms(run.limits.stall_ms) {
                    found.cases += within.len() as u64;
                }
                if let Some((call, problem)) = stall(run, within, from, to) {
                    let pos = call.delivered.map_or(call.pos, |reply| reply.pos);
                    found.violation(
                        pos,
                        [fault.pos],
                        format!("during {}, the healthy client {client} {problem}", fault.kind),
                    );
                }
            }
        }
    }
}

fn stall<'a>(run: &Run<'_>, calls: &[&'a Call<'a>], from: u64, until: u64) -> Option<(&'a Call<'a>, String)> {
    let limit = ms(run.limits.stall_ms);
    let mut failed = Vec::new();
    let mut failing_since = None;
    for &call in calls {
        let reply = call.delivered.filter(|reply| reply.at <= until);
        let ended = reply.map_or(until, |reply| reply.at);
        if ended.saturating_sub(call.at.max(from)) > limit {
            return Some((call, format!("waited {} for a response", seconds(ended - call.at))));
        }
        if call.at < from {
            continue;
        }
        match reply.map(|reply| (reply.response.code, reply.response.side)) {
            Some((0, _) | (429 | 500.., Side::Both)) => failed.push(call),
            Some(_) => {
                failing_since = None;
                continue;
            }
            None => continue,
        }
        let failing = ended.saturating_sub(*failing_since.get_or_insert(call.at));
        if failing > limit {
            return Some((call, format!("got only errors for {}", seconds(failing))));
        }
    }
    let is_many =
        failed.len() >= FAILURES_MIN && failed.len() * 10 > calls.iter().filter(|call| call.at >= from).count();
    failed
        .last()
        .filter(|_| is_many)
        .map(|&call| (call, format!("had {} of {} requests fail", failed.len(), calls.len())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    /// Sends 40 writes during a fault; `outcome` gives the delay and status of each.
    fn probe(h: &mut Script, target: &str, impact: Impact, outcome: impl Fn(u64) -> (u64, u16)) {
        h.start("probe", Role::Probe);
        let fault = h.fault(target, impact);
        for (delay, code) in (0..40).map(outcome) {
            let id = h.send("probe", &map("p"), |_| {});
            h.wait(delay);
            h.respond(id, code, |_| {});
            h.wait(1_000);
        }
        h.heal(fault);
    }

    #[test]
    fn stalled_watchers_do_not_delay_others() {
        detects(&GUARANTEE, |h, bad| {
            probe(h, "stalled", Impact::Targets, |n| (if bad && n == 20 { 6_000 } else { 5 }, 201))
        });
    }

    #[test]
    fn a_call_from_the_detection_time_does_not_hang_on() {
        detects(&GUARANTEE, |h, bad| {
            probe(h, "stalled", Impact::Targets, |n| {
                (
                    if n > 0 {
                        5
                    } else if bad {
                        20_000
                    } else {
                        6_000
                    },
                    201,
                )
            })
        });
    }

    #[test]
    fn paused_follower_costs_writes_only_until_it_is_detected() {
        detects(&GUARANTEE, |h, bad| {
            probe(h, "member", Impact::Targets, |n| (5, if n % 5 == 0 && (bad || n < 10) { 504 } else { 201 }));
        });
    }

    #[test]
    fn affected_probe_may_fail() {
        for (target, impact) in [("pro*", Impact::Targets), ("api", Impact::Targets), ("member", Impact::Cluster)] {
            allows(&GUARANTEE, |h| probe(h, target, impact, |_| (9_000, 504)));
        }
    }
}
