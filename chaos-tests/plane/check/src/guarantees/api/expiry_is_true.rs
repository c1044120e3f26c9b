//! Compares each 410 with what may have compacted the store.
//!
//! In the suite's own clusters only faults compact. Elsewhere the evidence is a later list at the expired revision.

use fairlead_plane_history::{Item, Request, Verb, Version, WatchStep};

use crate::Guarantee;
use crate::findings::Findings;
use crate::guarantees::matrix::spoils_revisions;
use crate::run::{Call, FaultSpan, Run};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-56",
    name: "expiry-is-true",
    statement: "Fairlead's apiserver sends 410 only when the store has lost the revision, or a watch cannot deliver it.",
    check,
};

const COMPACTING_FAULT: &str = "store: compactions";
/// Its apiservers compact by themselves.
const COMPACTING_SCENARIO: &str = "endurance";

fn check(run: &Run<'_>, found: &mut Findings) {
    for (index, call) in run.calls.iter().enumerate().filter(|(_, call)| !run.has_foreign_server(call)) {
        found.cases += u64::from(call.is_accepted() && !matches!(call.request.version, Version::Latest | Version::Any));
        let Some((pos, 410, _)) = call.error() else { continue };
        found.case();
        // After a restore, the same number may name another revision.
        if run.epoch_at(pos).start > 0 {
            continue;
        }
        let revision = reached(call);
        let Request { server, client, key, .. } = call.request;
        let spoils = |fault: &FaultSpan<'_>| {
            fault.pos < pos
                && spoils_revisions(fault, &key.resource)
                && !run.epoch_at(pos).is_future(revision, run.pos_at(fault.end_at))
        };
        if call.is_watch() && run.faults.iter().any(spoils) {
            continue;
        }
        let next = run.calls[index + 1..].iter().find(|it| it.request.client == *client && it.pos > pos);
        let listed = next.filter(|it| {
            (it.request.verb, &it.request.server, it.is_accepted()) == (Verb::List, server, true)
                && matches!(it.request.version, Version::Exact(rv) if rv <= revision)
        });
        if listed.is_some() || !may_be_compacted(run, revision, pos) {
            let summary = format!("{server} sent {client} 410 for {key}, although the store had not lost the revision");
            found.violation(pos, [call.pos].into_iter().chain(listed.map(|it| it.pos)), summary);
        }
    }
}

/// The revision that a request needed when it failed, or a lower one.
fn reached(call: &Call<'_>) -> u64 {
    let start = if let Version::AtLeast(rv) | Version::Exact(rv) = call.request.version { rv } else { 0 };
    let sent = call.sent_steps().filter_map(|step| match step.step {
        WatchStep::Event(_, Item { rv, .. }) | WatchStep::Bookmark { rv, .. } => Some(*rv),
        _ => None,
    });
    sent.fold(start, u64::max)
}

fn may_be_compacted(run: &Run<'_>, revision: u64, pos: usize) -> bool {
    let mut compactions = run.faults.iter().filter(|fault| fault.kind == COMPACTING_FAULT && fault.pos < pos);
    let is_later = |at| run.epoch_at(pos).is_future(revision, run.pos_at(at));
    run.is_external()
        || run.history.header.scenario == COMPACTING_SCENARIO
        || compactions.any(|it| !is_later(it.end_at))
}

#[cfg(test)]
mod tests {
    use fairlead_plane_history::{EXTERNAL, Fault, FaultStep, Impact, ProcessInfo, ProcessStep, Side};

    use super::*;
    use crate::script::*;

    fn expire(h: &mut Script, rv: u64) {
        let id = h.watch(|it| it.version = Version::AtLeast(rv));
        h.step(id, Side::Both, WatchStep::Error { code: 410, reason: "Expired".into() });
    }

    #[test]
    fn compaction_excuses_only_earlier_revisions() {
        detects(&GUARANTEE, |h, bad| {
            let old = h.write("ctl", map("a"));
            let kind = COMPACTING_FAULT.into();
            h.record(Fault { id: 0, step: FaultStep::Start { kind, targets: Vec::new(), impact: Impact::Cluster } });
            h.heal(0);
            h.wait(2_000);
            let new = h.write("ctl", map("a"));
            expire(h, if bad { new.rv } else { old.rv });
        });
    }

    #[test]
    fn later_list_refutes_the_410_of_an_external_cluster() {
        detects(&GUARANTEE, |h, bad| {
            h.history.header.scenario = EXTERNAL.into();
            expire(h, 5);
            h.list(Version::Exact(if bad { 5 } else { 6 }), 5, &[]);
        });
    }

    #[test]
    fn upstream_may_expire_what_its_cache_lacks() {
        allows(&GUARANTEE, |h| {
            h.process("api", ProcessStep::Start(Box::new(ProcessInfo { foreign: true, ..ProcessInfo::default() })));
            expire(h, 5);
        });
    }
}
