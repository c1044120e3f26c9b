//! What the election checkers share: who a holder identity is, and which writes are a leader's.

use std::collections::{BTreeMap, HashMap};

use fairlead_plane_history::{Election, ElectorStep, Event, Facts, Key, Lease, Object};

use crate::run::{Call, Incarnation, Run, Version};

pub(crate) fn lease_facts(object: &Object) -> Option<&Lease> {
    match &object.facts {
        Facts::Lease(lease) => Some(lease),
        _ => None,
    }
}

/// The labels of an early takeover. Their value is the epoch for which they count.
pub(super) const FENCED: &str = "fairlead.io/fenced-term";
pub(super) const DISCONNECTED: &str = "fairlead.io/disconnected-term";

pub(super) fn has_label(lease: &Object, label: &str) -> bool {
    lease_facts(lease).is_some_and(|facts| lease.labels.get(label) == Some(&facts.transitions.to_string()))
}

/// Whether the holder allows an early takeover, and an apiserver has marked it as disconnected.
pub(super) fn is_marked(lease: &Object) -> bool {
    has_label(lease, FENCED) && has_label(lease, DISCONNECTED)
}

/// Whether a change adds that mark, and does nothing else.
pub(crate) fn is_marking(version: &Version<'_>) -> bool {
    let others = |lease: &Object| lease.labels.clone().into_iter().filter(|(label, _)| label != DISCONNECTED);
    let new = version.object;
    !version.deleted
        && is_marked(new)
        && version.old.is_some_and(|old| !is_marked(old) && old.facts == new.facts && others(old).eq(others(new)))
}

/// The process behind each holder identity, as its own writes and reports show.
pub(crate) fn identities<'a>(run: &'a Run<'a>) -> HashMap<&'a str, &'a str> {
    let written =
        run.calls.iter().filter_map(|call| Some((claim(run, call)?.holder.as_str(), call.request.client.as_str())));
    let reported = run.events().filter_map(|(_, _, event)| match event {
        Event::Elector(elector) => match &elector.step {
            ElectorStep::Acquired { identity, .. } => Some((identity.as_str(), elector.client.as_str())),
            _ => None,
        },
        _ => None,
    });
    written.chain(reported).filter(|(identity, _)| !identity.is_empty()).collect()
}

/// What a candidate asks its Lease to be: held by itself, or released.
pub(super) fn claim<'a>(run: &Run<'_>, call: &Call<'a>) -> Option<&'a Lease> {
    let lease = lease_facts(call.request.body.as_ref()?)?;
    (run.sender(call)?.election.as_ref()?.lease == call.request.key).then_some(lease)
}

/// Whether a request is one that only a leader may send. Reviews and tokens change nothing in the store.
pub(super) fn is_leader_write(run: &Run<'_>, call: &Call<'_>) -> bool {
    let request = call.request;
    let resource = call.request.key.resource.as_str();
    let is_exempt =
        matches!(resource, "leases" | "events") || resource.ends_with("reviews") || request.subresource == "token";
    request.verb.is_write()
        && !request.dry_run
        && !is_exempt
        && run.sender(call).is_some_and(|it| it.election.is_some())
}

/// An incarnation of a process that stands for election.
pub(super) struct Candidate<'a> {
    pub(super) name: &'a str,
    pub(super) incarnation: &'a Incarnation<'a>,
    pub(super) election: &'a Election,
    pub(super) calls: Vec<&'a Call<'a>>,
}

/// All candidates, by the position of their start.
pub(super) fn candidates<'a>(run: &'a Run<'a>) -> BTreeMap<usize, Candidate<'a>> {
    let mut candidates = BTreeMap::new();
    for call in &run.calls {
        let name = call.request.client.as_str();
        if let Some(incarnation) = run.incarnation(name, call.pos)
            && let Some(election) = &incarnation.info.election
        {
            let candidate = candidates.entry(incarnation.start).or_insert(Candidate {
                name,
                incarnation,
                election,
                calls: Vec::new(),
            });
            candidate.calls.push(call);
        }
    }
    candidates
}

/// Whether candidates stand for a Lease.
pub(crate) fn is_contested(run: &Run<'_>, key: &Key) -> bool {
    let mut latest = run.processes.values().filter_map(|log| log.incarnations.last()?.info.election.as_ref());
    key.resource == "leases" && latest.any(|election| election.lease == *key)
}

/// How often a contested Lease got a new holder after its first.
pub(crate) fn elections(run: &Run<'_>) -> u64 {
    let changes = run.changes().filter(|(_, version)| {
        let old = version.old.and_then(lease_facts);
        let new = lease_facts(version.object);
        old.zip(new).is_some_and(|(old, new)| !new.holder.is_empty() && old.holder != new.holder)
    });
    changes.filter(|(_, version)| is_contested(run, &version.object.key)).count() as u64
}
