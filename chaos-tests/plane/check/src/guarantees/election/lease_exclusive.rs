//! Checks each change of a Lease's holder by a candidate.
//!
//! A renewal counts from the time its request arrived and a takeover from the time it was observed, so that no delay
//! makes a takeover look early.

use std::collections::HashSet;

use fairlead_plane_history::{ElectorStep, Event};

use super::leases::{claim, elections, lease_facts};
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, ms, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-67",
    name: "lease-exclusive",
    statement: "A Lease is taken from its holder only a lease duration after the last renewal, with the next \
                epoch, and an elector leads only if the Lease names it.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for (epoch, version) in run.changes() {
        let (Some(old), Some(new)) = (version.old.and_then(lease_facts), lease_facts(version.object)) else { continue };
        let Some(call) = run.writer(version).filter(|call| claim(run, call).is_some()) else { continue };
        if old.holder == new.holder || new.holder.is_empty() {
            continue;
        }
        found.case();
        let (client, key, before) = (&call.request.client, &version.object.key, epoch.prev(version).map(|it| it.pos));
        if Some(new.transitions) != old.transitions.checked_add(1) {
            found.violation(
                version.pos,
                before,
                format!("{client} took {key} with epoch {} after {}", new.transitions, old.transitions),
            );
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::Elector;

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
