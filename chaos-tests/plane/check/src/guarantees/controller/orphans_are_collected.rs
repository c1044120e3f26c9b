//! Tracks how long an object outlives all its owners.

use fairlead_plane_history::{Object, Role};

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{ObjectIndex, Run, Waits};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-76",
    name: "orphans-are-collected",
    statement: "Without faults, an object whose owners are all gone is deleted within the convergence time.",
    check,
};

pub(super) fn is_orphan(object: &Object, is_gone: impl Fn(&str) -> bool) -> bool {
    object.deleted_at.is_none()
        && !object.owners.is_empty()
        && object.key.resource != "leases"
        && object.owners.iter().all(|owner| is_gone(&owner.uid))
}

fn check(run: &Run<'_>, found: &mut Findings) {
    if !run.has_role(Role::Controller) {
        return;
    }
    for epoch in &run.epochs {
        let mut waits = Waits::new(run, epoch);
        ObjectIndex::replay(epoch, |objects, version| {
            for subject in objects.dependents(version.object).filter(|_| version.deleted).chain([version]) {
                // An owner that never existed may be of a kind that the collector cannot look up.
                let is_left = !subject.deleted
                    && is_orphan(subject.object, |uid| objects.latest(uid).is_some_and(|it| it.deleted));
                waits.set(subject, is_left.then_some("still exists without an owner"), version, found);
            }
        });
        waits.finish(found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn dependent_goes_with_its_last_owner() {
        detects(&GUARANTEE, |h, bad| {
            h.put(map("one"));
            h.put(map("two"));
            h.put(map("a").owned_by("one").owned_by("two"));
            h.remove(map("one"));
            h.wait(60_000);
            h.remove(map("two"));
            if !bad {
                h.remove(map("a"));
            }
            h.wait(31_000);
        });
    }
}
