//! Checks each change of a Lease's holder by a candidate.
//!
//! A renewal counts from the time its request arrived and a takeover from the time it was observed, so that no delay
//! makes a takeover look early.

use std::collections::HashSet;

use fairlead_plane_history::{ElectorStep, Event};

use super::leases::{claim, elections, is_marked, lease_facts};
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Call, Run, Version, ms, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-67",
    name: "lease-exclusive",
    statement: "A Lease is taken from its holder only a lease duration after the last renewal, or 0.5 s after a \
                holder that allows it was marked as disconnected; always with the next epoch. An elector leads only \
                if the Lease names it.",
    check,
};

const GRACE_MS: u64 = 500;

fn check(run: &Run<'_>, found: &mut Findings) {
    for (epoch, version) in run.changes() {
        let (Some(old), Some(new)) = (version.old.and_then(lease_facts), lease_facts(version.object)) else { continue };
        let Some(call) = run.writer(version).filter(|call| claim(run, call).is_some()) else { continue };
        if old.holder == new.holder || new.holder.is_empty() {
            continue;
        }
        found.case();
        let client = &call.request.client;
        let key = &version.object.key;
        let before = epoch.prev(version).map(|it| it.pos);
        if Some(new.transitions) != old.transitions.checked_add(1) {
            found.violation(
                version.pos,
                before,
                format!("{client} took {key} with epoch {} after {}", new.transitions, old.transitions),
            );
        }
        let mark = epoch.back_from(version).skip(1).take_while(|it| is_marked(it.object)).last();
        if mark.is_some_and(|mark| has_waited(run, call, mark)) {
            continue;
        }
        let held = epoch.back_from(version).skip(1).take_while(|it| lease_facts(it.object) == Some(old));
        let mut renewals = held.filter_map(|it| Some((it, run.writer(it).filter(|call| claim(run, call).is_some())?)));
        let Some((renewal, renewed)) = renewals.next().filter(|_| !old.holder.is_empty()) else { continue };
        // client-go compares renewal times in whole seconds, so it may overlook the last renewal.
        let is_foreign = run.sender(call).is_some_and(|info| info.foreign);
        let duration = u64::try_from(old.duration_seconds).unwrap_or(0).saturating_sub(u64::from(is_foreign));
        let waited = version.at.saturating_sub(renewed.at);
        if waited < ms(duration.saturating_mul(1_000)) {
            let summary = format!(
                "{client} took {key} at most {} after a renewal for {} s",
                seconds(waited),
                old.duration_seconds
            );
            found.violation(version.pos, [renewed.pos, renewal.pos], summary);
        }
    }
    let leases = run.epochs.iter().flat_map(|epoch| epoch.since("leases", 0)).filter_map(|it| lease_facts(it.object));
    let terms: HashSet<_> = leases.map(|lease| (&lease.holder, lease.transitions)).collect();
    for (pos, _, event) in run.events() {
        if let Event::Elector(elector) = event
            && let ElectorStep::Acquired { identity, epoch } = &elector.step
            && pos < run.epoch_at(pos).complete_before
            && !terms.contains(&(identity, *epoch))
        {
            found.violation(
                pos,
                [],
                format!("{} leads in epoch {epoch}, but no Lease ever named it so", elector.client),
            );
        }
    }
    if found.cases > 0 {
        found.note(format!("{} elections", elections(run)));
    }
}

/// Whether the sender of `takeover` had been shown the mark for long enough.
fn has_waited(run: &Run<'_>, takeover: &Call<'_>, mark: &Version<'_>) -> bool {
    let earlier = run.calls[..run.calls.partition_point(|call| call.pos < takeover.pos)].iter();
    let reads =
        earlier.filter(|call| call.request.client == takeover.request.client && call.request.key == mark.object.key);
    reads.filter_map(|call| call.delivered).any(|reply| {
        reply.response.object.as_ref().is_some_and(|lease| lease.rv >= mark.revision)
            && reply.at.saturating_add(ms(GRACE_MS)) <= takeover.at
    })
}

#[cfg(test)]
mod tests {
    use super::super::leases::{DISCONNECTED, FENCED};
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::{Elector, Verb};

    fn led_by_a(h: &mut Script) {
        h.candidate("a", false);
        h.candidate("b", false);
        h.write("a", lease("a", 0));
    }

    #[test]
    fn takeover_waits_for_the_last_renewal_to_expire() {
        detects(&GUARANTEE, |h, bad| {
            led_by_a(h);
            h.wait(9_000);
            h.write("a", lease("a", 0));
            h.wait(if bad { 14_000 } else { 15_000 });
            h.write("b", lease("b", 1));
        });
    }

    #[test]
    fn early_takeover_needs_consent_a_mark_and_the_grace() {
        let both = [FENCED, DISCONNECTED];
        for (labels, wait) in [(&both[..1], 500), (&both[1..], 500), (&both[..], 400)] {
            detects(&GUARANTEE, |h, bad| {
                let (labels, wait) = if bad { (labels, wait) } else { (&both[..], 500) };
                led_by_a(h);
                let marked = h.put(labelled(lease("a", 0), labels));
                let id = h.request("b", Verb::Get, &lease("a", 0).key, |_| {});
                h.respond(id, 200, |it| it.object = Some(marked));
                h.wait(wait);
                h.write("b", lease("b", 1));
            });
        }
    }

    #[test]
    fn released_lease_is_taken_at_once_with_the_next_epoch() {
        detects(&GUARANTEE, |h, bad| {
            led_by_a(h);
            h.write("a", lease("", 0));
            h.write("b", lease("b", if bad { 0 } else { 1 }));
        });
    }

    #[test]
    fn elector_leads_only_with_the_lease() {
        detects(&GUARANTEE, |h, bad| {
            led_by_a(h);
            h.wait(15_000);
            h.write("b", lease("b", 1));
            let identity = if bad { "a" } else { "b" }.to_owned();
            h.record(Elector { client: identity.clone(), step: ElectorStep::Acquired { identity, epoch: 1 } });
        });
    }
}
