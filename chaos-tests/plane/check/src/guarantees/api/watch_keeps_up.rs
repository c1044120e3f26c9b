//! Measures how long after a change an open watch sends it.
//!
//! An external cluster's gaps may leave no calm period as long as the bound. A delay that exceeds it only in several calm
//! periods together makes the run inconclusive.

use fairlead_plane_history::Request;

use super::event_delays::committed_at;
use super::stream::{has_sent_state, replay, start};
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, Version, ms, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-52",
    name: "watch-keeps-up",
    statement: "Without a fault, an open watch sends its initial state and each change within the catch-up time.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let bound = ms(run.limits.catch_up_ms);
    for (call, reply, epoch) in run.answered().filter(|(call, ..)| call.is_watch() && call.is_accepted()) {
        let since = |version: &Version<'_>| committed_at(run, version).max(reply.at);
        let due = |version: &Version<'_>, until| run.calm.overdue(since(version), until, bound);
        let is_slow = |version: &Version<'_>, until| run.is_external() && run.calm.total(since(version), until) > bound;
        let closed_at = call.end().map_or(u64::MAX, |end| end.at).min(epoch.end_at);
        let gone_at =
            run.incarnation(&call.request.client, call.pos).map_or(u64::MAX, |incarnation| run.at(incarnation.stop));
        // Until the replay starts, a watch without a version has sent only additions.
        let before = start(call).map_or(usize::MAX, |(_, pos)| pos);
        let until = run.at(before).min(closed_at).min(gone_at);
        if !call.request.initial_events
            && let Some(settled) = run.calm.settled(until, bound).filter(|&at| at >= reply.at)
            && let Some(has_sent) = has_sent_state(call, epoch, epoch.floor(run.pos_at(settled)), before)
        {
            found.case();
            if !has_sent {
                let Request { server, client, key, .. } = call.request;
                let summary =
                    format!("{server} did not send {client} in time the {key} that existed at {}", seconds(settled));
                found.violation(reply.pos, [call.pos], summary);
            }
        }
        let mut late = None;
        let mut slow = None;
        let replayed = replay(call, epoch, |version, step| {
            // The event counts only if the watch lived long enough to be late with it.
            found.cases += u64::from(due(version, closed_at.min(gone_at)).is_some());
            late = late.or_else(|| due(version, step.at).map(|due| (version, due)));
            slow = slow.or(is_slow(version, step.at).then_some(version));
        });
        let unsent = replayed.unsent.and_then(|version| Some((version, due(version, closed_at.min(gone_at))?)));
        if let Some((version, due)) = late.or(unsent) {
            let server = &call.request.server;
            let client = &call.request.client;
            let key = &version.object.key;
            let summary = format!("{server} had not sent {client} the change of {key} by {}", seconds(due));
            found.violation(version.pos, [call.pos], summary);
        } else if let Some(version) = slow.or(replayed.unsent.filter(|it| is_slow(it, closed_at.min(gone_at)))) {
            let client = &call.request.client;
            let key = &version.object.key;
            let bound = seconds(bound);
            found.doubt(format!("between faults, {client} waited over {bound} in all for the change of {key}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::{EventType, Side, WatchStep};

    #[test]
    fn only_a_fault_excuses_a_late_event() {
        detects(&GUARANTEE, |h, bad| {
            let id = h.watch(|_| {});
            let a = h.put(map("a"));
            if bad {
                h.wait(6_000)
            } else {
                h.outage(6_000)
            }
            h.event(id, EventType::Added, &a);
            h.wait(6_000);
        });
    }

    #[test]
    fn gaps_of_an_external_cluster_do_not_hide_a_late_event() {
        let statuses = [2, 3].map(|periods| {
            let result = checked(&GUARANTEE, |h| {
                h.history.header.scenario = fairlead_plane_history::EXTERNAL.into();
                let id = h.watch(|_| {});
                let a = h.put(map("a"));
                for _ in 0..periods {
                    h.wait(2_000);
                    h.outage(1_000);
                }
                h.event(id, EventType::Added, &a);
            });
            result.status
        });
        assert_eq!(statuses, [crate::Status::NotExercised, crate::Status::Inconclusive]);
    }

    #[test]
    fn silent_watch_must_be_closed() {
        detects(&GUARANTEE, |h, bad| {
            let id = h.watch(|_| {});
            let a = h.put(map("a"));
            h.event(id, EventType::Added, &a);
            h.wait(6_000);
            h.put(map("b"));
            if !bad {
                h.step(id, Side::Both, WatchStep::End);
            }
            h.wait(6_000);
        });
    }

    #[test]
    fn watch_without_a_version_owes_its_state_and_later_changes() {
        for sent in [0, 1] {
            detects(&GUARANTEE, |h, bad| {
                let a = h.put(map("a"));
                let id = h.watch(|it| it.version = fairlead_plane_history::Version::Latest);
                let all = [a, h.put(map("b"))];
                all.iter().take(if bad { sent } else { 2 }).for_each(|it| h.event(id, EventType::Added, it));
                h.wait(6_000);
            });
        }
    }
}
