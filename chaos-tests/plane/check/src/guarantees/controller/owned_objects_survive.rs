//! Checks the owners of each object that a controller deletes.
//!
//! All controllers share one client, so only deletions that no controller but the garbage collector makes are checked:
//! those of ConfigMaps and Secrets that other ConfigMaps or Secrets own, and of ReplicaSets that still want pods.

use fairlead_plane_history::{Facts, Owner, Role};

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{ObjectIndex, Run, Version};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-76",
    name: "owned-objects-survive",
    statement: "The garbage collector never deletes an object that has a live owner (rule 6).",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let is_plain = |resource: &str| matches!(resource, "configmaps" | "secrets");
    for epoch in &run.epochs {
        ObjectIndex::replay(epoch, |objects, version| {
            let object = version.object;
            let key = &version.object.key;
            let is_by_controller =
                run.writer(version).and_then(|call| run.sender(call)).is_some_and(|it| it.role == Role::Controller);
            if !version.is_checked || !version.begins_deletion() || object.owners.is_empty() || !is_by_controller {
                return;
            }
            let namespace = epoch.version_at(("namespaces", "", &key.namespace), version.revision);
            let is_wanted = |it: &Version<'_>| {
                is_plain(&key.resource) || matches!(&it.object.facts, Facts::ReplicaSet(set) if set.replicas > 0)
            };
            if namespace.is_some_and(|it| it.object.deleted_at.is_some()) || !epoch.back_from(version).all(is_wanted) {
                return;
            }
            found.case();
            let live = |reference: &Owner| {
                let owner = objects.live(&reference.uid)?;
                let it = owner.object;
                let at = &owner.object.key;
                let is_named = (&at.name, &at.namespace) == (&reference.name, &key.namespace)
                    && (it.kind.is_empty() || reference.kind.is_empty() || it.kind == reference.kind);
                // A reference that was added later may be newer than the collector's decision.
                let is_original = epoch.back_from(version).all(|it| it.object.owners.contains(reference));
                (is_named
                    && is_original
                    && it.deleted_at.is_none()
                    && (is_plain(&at.resource) || !is_plain(&key.resource)))
                .then_some(owner)
            };
            if let Some(owner) = object.owners.iter().find_map(live) {
                let causes = [epoch.back_from(owner).last(), epoch.back_from(version).last()]
                    .into_iter()
                    .flatten()
                    .map(|it| it.pos);
                found.violation(
                    version.pos,
                    causes,
                    format!("{key} was deleted although its owner {} exists", owner.object.key),
                );
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn dependent_is_deleted_only_after_its_owner() {
        detects(&GUARANTEE, |h, bad| {
            h.put(map("owner"));
            h.put(map("a").owned_by("owner"));
            if !bad {
                h.remove(map("owner"));
            }
            h.delete("ctl", map("a"));
        });
    }

    #[test]
    fn forged_reference_names_no_owner() {
        for forge in [(|it| it.kind = "Secret".into()) as fn(&mut Owner), |it| it.name = "other".into()] {
            allows(&GUARANTEE, |h| {
                h.put(map("owner"));
                h.put(map("a").owned_by("owner").edit(|it| forge(&mut it.owners[0])));
                h.delete("ctl", map("a"));
            });
        }
    }
}
