//! Follows each contested Lease through the periods of overload.

use super::leases::{is_contested, lease_facts};
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, ms, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-58",
    name: "overload-keeps-leaders",
    statement: "Overload alone causes no election: every leader renews its Lease before that expires.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for (epoch, version) in run.changes().filter(|(_, it)| is_contested(run, &it.object.key)) {
        let Some(lease) = lease_facts(version.object).filter(|it| !it.holder.is_empty()) else { continue };
        let key = &version.object.key;
        let next = epoch.next(version);
        let until = next.map_or(run.final_at, |it| it.at);
        let Some(fault) = run.flood_alone(version.at, until) else { continue };
        found.case();
        let age = until.saturating_sub(version.at);
        let pos = next.unwrap_or(version).pos;
        let successor = next.and_then(|it| lease_facts(it.object)).unwrap_or(lease);
        if (&successor.holder, successor.transitions) != (&lease.holder, lease.transitions) {
            found.violation(pos, [fault.pos, version.pos], format!("{} lost {key} under overload", lease.holder));
        } else if age > ms(lease.duration_seconds.unsigned_abs().saturating_mul(1_000)) {
            found.violation(pos, [fault.pos, version.pos], format!("{key} was not renewed for {}", seconds(age)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn a_lease_neither_changes_hands_nor_expires() {
        for (successor, pause_ms) in [("b", 1_000), ("a", 60_000)] {
            detects(&GUARANTEE, |h, bad| {
                h.candidate("a", false);
                h.put(lease("a", 0));
                h.overload(if bad { pause_ms } else { 1_000 });
                h.put(lease(if bad { successor } else { "a" }, 0));
            });
        }
    }
}
