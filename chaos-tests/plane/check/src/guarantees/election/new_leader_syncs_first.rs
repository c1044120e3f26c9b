//! Checks that a Fairlead leader has a fresh list of pods before it creates or binds one.
//!
//! All controllers share one client, so only writes that certainly depend on the pod cache are checked.

use fairlead_plane_history::{Phase, Verb, Version, WatchStep};

use super::leases::{candidates, claim, lease_facts};
use crate::Guarantee;
use crate::describe::action;
use crate::findings::Findings;
use crate::run::{Call, Run};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-66",
    name: "new-leader-syncs-first",
    statement: "A new Fairlead leader creates or binds no pod until it has been given a list of pods that is not \
                older than its election (rule 2).",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for candidate in candidates(run).values().filter(|candidate| !candidate.incarnation.info.foreign) {
        // The epoch that it last asked for, the position of its first request for that, and when it had a list since.
        let mut term: Option<(i64, usize, usize)> = None;
        for &call in &candidate.calls {
            let request = call.request;
            if let Some(lease) =
                claim(run, call).filter(|lease| term.is_none_or(|(epoch, ..)| epoch != lease.transitions))
            {
                term = Some((lease.transitions, call.pos, if continues_term(run, call) { 0 } else { usize::MAX }));
            }
            let Some((epoch, claimed, synced)) = term.as_mut().filter(|_| request.key.resource == "pods") else {
                continue;
            };
            let is_fresh = match request.version {
                Version::Latest => true,
                Version::AtLeast(rv) => rv >= run.epoch_at(*claimed).floor(*claimed),
                _ => false,
            };
            *synced = listed(call).filter(|_| is_fresh).map_or(*synced, |pos| pos.min(*synced));
            let is_of_term = request.fence.as_ref().is_some_and(|(_, fence)| fence == epoch);
            if request.verb == Verb::Create && matches!(request.subresource.as_str(), "" | "binding") && is_of_term {
                found.case();
                if call.pos < *synced {
                    let summary =
                        format!("{} asked to {} before it had a fresh list of pods", candidate.name, action(request));
                    found.violation(call.pos, [*claimed, *synced], summary);
                }
            }
        }
    }
}

/// Whether a claim renews a term that began before the history.
fn continues_term(run: &Run<'_>, call: &Call<'_>) -> bool {
    let first = run.epochs[0].since("leases", 0).find(|version| version.object.key == call.request.key);
    let is_setup = |pos| run.phase(Phase::Faults).is_some_and(|faults| pos < faults);
    call.request.verb != Verb::Create
        && first.is_some_and(|first| is_setup(first.pos) && lease_facts(first.object) == claim(run, call))
}

/// The position at which the client was given a list, or the end of a streamed one.
pub(super) fn listed(call: &Call<'_>) -> Option<usize> {
    let is_end = |step: &WatchStep| matches!(step, WatchStep::Bookmark { initial_events_end: true, .. });
    let streamed = call.steps.iter().find(|step| step.side.is_delivered() && is_end(step.step)).map(|step| step.pos);
    streamed.or(call.delivered.filter(|reply| reply.response.list.is_some()).map(|reply| reply.pos))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn list_must_be_consistent_complete_and_of_this_term() {
        for mistake in ["stale", "unfinished", "earlier"] {
            detects(&GUARANTEE, |h, bad| {
                let is = |name| bad && mistake == name;
                h.candidate("a", false);
                h.write("a", lease("a", 0));
                let id = h.request("a", Verb::Watch, &pod("").key, |it| {
                    it.version = if is("stale") { Version::Any } else { Version::Latest }
                });
                h.bookmark(id, 2, !is("unfinished"));
                let epoch = i64::from(is("earlier"));
                h.write("a", lease("a", epoch));
                h.send("a", &pod("p"), |it| it.fence = Some((lease("", 0).key, epoch)));
            });
        }
    }
}
