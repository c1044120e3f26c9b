//! Looks for valid requests that fail or get no response while their apiserver is healthy.
//!
//! An apiserver is healthy from the catch-up time after the last fault on it or on the store. A fault on clients excuses only
//! their waiting. Whether a 404, 409 or 410 is true is left to other guarantees.
//!
//! On an external cluster only a lasting failure counts, so the catch-up time is not granted a second time after a fault.

use std::collections::HashMap;
use std::hash::Hash;
use std::mem::discriminant;

use fairlead_plane_history::{Impact, Phase, Request, Role, Side, Verb, Version, WatchStep};

use super::errors_are_true::TOO_LARGE;
use super::request_kinds::{FINAL_CHECK, Kind, is_streaming_off, limit_failures, require_successes};
use crate::Guarantee;
use crate::describe::action;
use crate::findings::Findings;
use crate::run::{Call, CalmPeriods, FaultSpan, Run, ms, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-59",
    name: "requests-succeed",
    statement: "Without a fault on its apiserver or the store, a valid request succeeds, and no client waits for a \
                response for longer than the catch-up time.",
    check,
};

/// So many failures in a row, over more than the catch-up time, are a lasting failure.
pub(super) const FAILURES_MIN: usize = 3;

/// Consecutive requests of one kind by one client that were not served.
struct FailureStreak {
    first: usize,
    /// The healthy time that they took.
    waited: u64,
    /// When they failed although the apiserver was healthy.
    failures: Vec<u64>,
}

fn check(run: &Run<'_>, found: &mut Findings) {
    if run.is_external() {
        require_successes(run, found);
    }
    if found.violation_count == 0 {
        check_streaks(run, found, |_| ());
    }
    // Only lasting failures count there, and lists that succeed would hide that all of another form fail.
    if run.is_external() && found.violation_count == 0 {
        found.cases = 0;
        check_streaks(run, found, |it| {
            (Kind::of(it), discriminant(&it.version), it.labels.is_empty(), it.if_rv.is_some())
        });
        limit_failures(run, found);
    }
}

/// Requests are of one kind if they have the same client, verb, resource and `form`.
fn check_streaks<'h, F: Copy + Eq + Hash>(run: &Run<'h>, found: &mut Findings, form: impl Fn(&'h Request) -> F) {
    let bound = ms(run.limits.catch_up_ms);
    let mut healthy = HashMap::new();
    let mut streaks = HashMap::new();
    for call in &run.calls {
        let Request { client, server, verb, key, .. } = call.request;
        let healthy = &*healthy.entry(server).or_insert_with(|| healthy_periods(run, server));
        let is_healthy =
            |from: u64, to: u64| healthy.within(from, to.saturating_add(1)).eq([(from, to.saturating_add(1))]);
        let failure = failure(run, call);
        let kind = (client, verb, &key.resource, form(call.request));
        if failure.is_none() && call.sent.is_some() {
            let could_fail = !run.is_external() || client == FINAL_CHECK || healthy.total(call.at, u64::MAX) > bound;
            found.cases += u64::from(could_fail && is_healthy(call.at, call.at));
        }
        let streak = streaks.entry(kind).or_insert(FailureStreak { first: call.pos, waited: 0, failures: Vec::new() });
        let gone = run.incarnation(client, call.pos).map_or(usize::MAX, |incarnation| incarnation.stop);
        // An external apiserver that was paused responds long after its client has left it for another one.
        let given_up = call.delivered.filter(|_| run.is_external());
        let ended = given_up.or(call.sent).or(call.delivered).map_or(gone, |reply| reply.pos);
        let calm = run.calm.within(call.at, run.at(ended)).flat_map(|(from, to)| healthy.within(from, to));
        streak.waited = calm.fold(streak.waited, |sum, (from, to)| sum.saturating_add(to - from));
        let first = streak.first;
        let failed_at = failure.as_ref().map(|(pos, _)| run.at(*pos)).filter(|&at| is_healthy(at, at));
        streak.failures.extend(failed_at);
        let is_lasting = failed_at.is_some()
            && streak.failures.len() >= FAILURES_MIN
            && healthy.overdue(streak.failures[0], call.at, bound).is_some();
        if let Some((_, problem)) = failure.as_ref().filter(|_| failed_at.is_some() && !is_lasting)
            && run.is_external()
            && streak.failures.len() >= FAILURES_MIN
            && healthy.total(streak.failures[0], call.at) > bound
            && !found.is_in_doubt
        {
            let kind = Kind::of(call.request).name();
            let bound = seconds(bound);
            found.doubt(format!("between faults, {client}'s requests to {kind} got {problem} for over {bound} in all"));
        }
        let problem = match &failure {
            _ if streak.waited > bound => Some((call.pos, format!("no response within {}", seconds(bound)))),
            // Not even an overloaded machine explains this.
            Some(_) if is_lasting => failure.clone(),
            // The user may inject faults that the history lacks, so only a lasting failure counts.
            Some(_) if run.is_external() => None,
            Some((pos, _)) => {
                let from = if *pos > ended { run.at(*pos) } else { call.at };
                let to = run.at(*pos);
                failure.clone().filter(|_| is_healthy(from, to) && !run.is_overloaded(from, to))
            }
            None => None,
        };
        let has_delivered = call.sent_steps().any(|step| matches!(step.step, WatchStep::Event(..)));
        if problem.is_some() || has_delivered || failure.is_none() && call.sent.is_some() {
            streaks.remove(&kind);
        }
        if let Some((pos, problem)) = problem {
            let action = if run.is_external() { Kind::of(call.request).name() } else { action(call.request) };
            let summary = format!("without a fault, {client} asked {server} to {action} and got {problem}");
            found.violation(pos, [first], summary);
        }
    }
}

pub(super) fn healthy_periods(run: &Run<'_>, server: &str) -> CalmPeriods {
    let spares_it = |fault: &FaultSpan<'_>| {
        let mut targets = run.processes.iter().filter(|(name, _)| fault.targets(name)).peekable();
        // A target that is no process of the history is the store, or a flood.
        fault.impact == Impact::Targets
            && targets.peek().is_some()
            && targets
                .all(|(name, log)| *name != server && log.incarnations.iter().all(|it| it.info.role != Role::Store))
    };
    let faults = run.faults.iter().filter(|fault| !spares_it(fault));
    let recovery = if run.is_external() { 0 } else { ms(run.limits.catch_up_ms) };
    let disturbed = faults.map(|fault| (fault.at, fault.end_at.saturating_add(recovery)));
    CalmPeriods::between(
        disturbed.collect(),
        run.phase(Phase::Faults).map_or(u64::MAX, |pos| run.at(pos)),
        run.final_at,
    )
}

/// The position and the description of a failure that the request itself does not explain.
pub(super) fn failure(run: &Run<'_>, call: &Call<'_>) -> Option<(usize, String)> {
    let request = call.request;
    let epoch = run.epoch_at(call.pos);
    let Some(reply) = call.sent else {
        let broken = call.delivered.filter(|reply| reply.response.side == Side::Both);
        return broken.map(|reply| (reply.pos, format!("a broken connection: {}", reply.response.message)));
    };
    let response = reply.response;
    let is_foreign = run.has_foreign_server(call);
    let is_stored = request.subresource.is_empty() && epoch.stores(&request.key.resource);
    let Some((pos, code, reason)) = call.error() else {
        let has_body = response.list.is_some() || response.object.is_some() || call.is_watch() || call.is_removal();
        return (is_stored && !has_body).then(|| (reply.pos, "a response that cannot be decoded".to_owned()));
    };
    let is_explained = match code {
        409 => true,
        // Only a request that names a revision can expire, and a watch that falls behind.
        410 => call.is_watch() || !matches!(request.version, Version::Latest | Version::Any),
        404 => !is_stored || response.object.is_some() && !matches!(request.verb, Verb::List | Verb::Watch),
        // Upstream has streamed lists only with a feature gate and a recent etcd.
        _ if is_streaming_off(run, call) || is_foreign && request.initial_events && !run.is_external() => true,
        // A disruption budget, or upstream's cache of a kind that is read for the first time.
        429 => request.subresource == "eviction" || is_foreign && !run.is_external(),
        _ if reason == TOO_LARGE => match request.version {
            Version::AtLeast(rv) | Version::Exact(rv) => is_foreign || rv > epoch.floor(call.pos),
            _ => false,
        },
        401 | 500.. => false,
        // A component acts on its cache and has limited rights, and admission checks pods against other objects.
        _ if request.verb.is_write() => {
            run.is_from_component(call)
                || request.key.resource == "pods"
                || response.message.contains("being terminated")
        }
        _ => code == 403 && run.sender(call).is_some_and(|info| info.role == Role::Node),
    };
    let in_stream = run.contents.get(&pos).map_or("", |it| &it.message);
    (!is_explained).then(|| (pos, format!("{code} {reason} {}{in_stream}", response.message).trim_end().to_owned()))
}

#[cfg(test)]
mod tests {
    use fairlead_plane_history::EXTERNAL;

    use super::*;
    use crate::script::*;

    fn list(h: &mut Script, took_ms: u64, code: u16, side: Side) {
        let id = h.request("user", Verb::List, &map("").key, |_| {});
        h.wait(took_ms);
        h.respond(id, code, |it| it.side = side);
    }

    /// A successful list by the final check.
    fn serve(h: &mut Script, version: Version) {
        let id = h.request(FINAL_CHECK, Verb::List, &map("").key, |it| it.version = version);
        h.respond(id, 200, |it| it.list = Some(Default::default()));
    }

    /// Later pages that fail once a second, with a gap after every `calm` seconds.
    fn failing_pages(has_succeeded: bool, seconds: u32, calm: u32) -> crate::Status {
        let result = checked(&GUARANTEE, |h| {
            h.history.header.scenario = EXTERNAL.into();
            h.outage(900);
            if has_succeeded {
                serve(h, Version::Continue);
            }
            for second in 1..=seconds {
                let id = h.request("ctl", Verb::List, &map("").key, |it| it.version = Version::Continue);
                h.respond(id, 500, |_| {});
                h.wait(1_000);
                if second % calm == 0 {
                    h.outage(1_000);
                }
            }
        });
        result.status
    }

    #[test]
    fn gaps_do_not_hide_a_kind_that_keeps_failing() {
        use crate::Status::{Held, Inconclusive, Violated};
        assert_eq!([failing_pages(false, 2, 99), failing_pages(false, 4, 2)], [Inconclusive, Violated]);
        assert_eq!([failing_pages(true, 4, 2), failing_pages(true, 8, 2)], [Held, Inconclusive]);
        assert_eq!(failing_pages(true, 7, 99), Violated);
    }

    #[test]
    fn a_kind_that_often_fails_is_inconclusive() {
        let status = |failing_every: u32| {
            let result = checked(&GUARANTEE, |h| {
                h.history.header.scenario = EXTERNAL.into();
                for second in 1..=60 {
                    let id = h.request("user", Verb::List, &map("").key, |_| {});
                    match second % failing_every {
                        0 => h.respond(id, 500, |_| {}),
                        _ => h.respond(id, 200, |it| it.list = Some(Default::default())),
                    }
                    h.list(Version::Latest, 1, &[]);
                    h.wait(1_000);
                }
            });
            result.status
        };
        assert_eq!([status(2), status(6)], [crate::Status::Inconclusive, crate::Status::Held]);
    }

    #[test]
    fn external_request_without_time_to_fail_is_no_case() {
        let cases = [4_000, 6_000].map(|later_ms| {
            let result = checked(&GUARANTEE, |h| {
                h.history.header.scenario = EXTERNAL.into();
                h.write("user", map("a"));
                h.wait(later_ms);
            });
            result.cases
        });
        assert_eq!(cases, [0, 1]);
    }

    #[test]
    fn late_response_of_an_abandoned_external_apiserver_is_no_wait() {
        allows(&GUARANTEE, |h| {
            h.history.header.scenario = EXTERNAL.into();
            let id = h.send("user", &map("a"), |_| {});
            h.outage(3_000);
            h.respond(id, 0, |it| it.side = Side::Client);
            h.write("user", map("b"));
            h.wait(60_000);
            h.respond(id, 409, |it| it.side = Side::Server);
        });
    }

    #[test]
    fn only_a_recent_fault_on_the_server_excuses_a_failure() {
        for code in [0, 200, 400, 403, 404, 429, 500, 504] {
            for (target, later_ms) in [("api", 6_000), ("ctl", 0)] {
                detects(&GUARANTEE, |h, bad| {
                    h.write("user", map("a"));
                    let fault = h.fault(if bad { target } else { "api" }, Impact::Targets);
                    h.heal(fault);
                    h.wait(if bad { later_ms } else { 4_000 });
                    list(h, 0, code, Side::Both);
                    h.wait(1);
                });
            }
        }
    }

    #[test]
    fn error_in_a_stream_is_a_failure_unless_it_was_injected() {
        detects(&GUARANTEE, |h, bad| {
            let id = h.watch(|_| {});
            h.outage(10);
            h.wait(6_000);
            h.step(
                id,
                if bad { Side::Both } else { Side::Client },
                WatchStep::Error { code: 429, reason: String::new() },
            );
        });
    }

    #[test]
    fn waits_of_a_client_that_gives_up_are_added() {
        detects(&GUARANTEE, |h, bad| {
            h.write("user", map("a"));
            (0..=u8::from(bad)).for_each(|_| list(h, 3_000, 0, Side::Client));
        });
    }

    #[test]
    fn external_cluster_may_fail_briefly() {
        detects(&GUARANTEE, |h, bad| {
            h.history.header.scenario = EXTERNAL.into();
            for _ in 0..if bad { 7 } else { 4 } {
                list(h, 0, 500, Side::Both);
                h.write("user", map("a"));
                h.wait(1_000);
            }
            serve(h, Version::Latest);
        });
    }

    #[test]
    fn successful_lists_do_not_hide_another_form_that_keeps_failing() {
        for (failing, code) in [(Version::Continue, 500), (Version::Any, 500), (Version::Latest, 410)] {
            detects(&GUARANTEE, |h, bad| {
                h.history.header.scenario = EXTERNAL.into();
                for _ in 0..if bad { 7 } else { 4 } {
                    let id = h.request("ctl", Verb::List, &map("").key, |it| it.version = failing);
                    h.respond(id, code, |_| {});
                    h.list(Version::AtLeast(1), 1, &[]);
                    h.wait(1_000);
                }
                serve(h, failing);
            });
        }
    }

    #[test]
    fn slow_failures_do_not_excuse_themselves_as_overload() {
        let history = history(|h| {
            for _ in 0..4 {
                let id = h.send("user", &map("a"), |_| {});
                h.wait(3_000);
                h.respond(id, 500, |_| {});
            }
        });
        assert_eq!(crate::check(&history).violated(), [GUARANTEE.name]);
    }
}
