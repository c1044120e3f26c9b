//! Maps watch events to the owners that have to be reconciled.

use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::controller::Controller;
use fairlead_client::typed::{Delta, Lister};
use fairlead_client::workqueue::Queue;
use fairlead_typed::core_v1::Pod;
use fairlead_typed::meta_v1::LabelSelector;
use fairlead_typed::{Kind, ResourceKind};

/// An object that controls others by a label selector.
pub(crate) trait Owner: ResourceKind {
    /// Whether its selector matches an object.
    fn selects(&self, dependent: &impl Kind) -> bool;

    /// About how many pods one reconcile reads.
    fn size(&self) -> i64;
}

/// An absent or empty selector matches nothing, so that it cannot adopt a whole namespace.
pub(crate) fn matches(selector: Option<&LabelSelector>, dependent: &impl Kind) -> bool {
    selector.is_some_and(|selector| !selector.is_empty() && selector.matches(dependent.meta().labels()))
}

/// How long events are collected before a reconcile that reads `size` pods.
///
/// One reconcile per event would make a rollout quadratic in its pods. A delay in proportion to the cost of a reconcile keeps
/// an owner's share of the CPU small and constant.
pub(crate) fn batch_delay(size: i64) -> Duration {
    if size < 50 { Duration::ZERO } else { Duration::from_micros(size.min(10_000).unsigned_abs() * 50) }
}

/// Queues `owner` after its [`batch_delay`].
pub(crate) fn enqueue(owner: &impl Owner, queue: &Queue<Key>) {
    queue.add_after(Key::of(owner), batch_delay(owner.size()));
}

/// Watches the owners themselves. A change of the spec is handled at once.
pub(crate) fn watch_owners<O: Owner>(controller: &mut Controller<Key>) -> Lister<O> {
    controller.watch::<O>(|delta, queue| match &delta {
        Delta::Updated { old, new } if old.generation() == new.generation() => enqueue(&**new, queue),
        _ => queue.add(delta.key()),
    })
}

/// Watches objects that `owners` control or could adopt. Other than for labels, owners and deletion, an update counts only if
/// `differs`.
pub(crate) fn watch_dependents<O: Owner, K: ResourceKind>(
    controller: &mut Controller<Key>,
    owners: &Lister<O>,
    differs: fn(&K, &K) -> bool,
) -> Lister<K> {
    let owners = owners.clone();
    controller.watch::<K>(move |delta, queue| {
        let may_be_adopted = match &delta {
            Delta::Added(_) => true,
            Delta::Deleted(_) => false,
            Delta::Updated { old, new } => {
                let (before, after) = (old.meta(), new.meta());
                let moved = before.labels() != after.labels() || before.owner_references() != after.owner_references();
                if !moved && old.is_terminating() == new.is_terminating() && !differs(old, new) {
                    return;
                }
                moved
            }
        };
        // The UID is not compared: an owner may be waiting for a name that its predecessor's dependent holds.
        let object = delta.object();
        let references = delta.states().filter_map(|state| state.controller()).filter(|each| each.kind() == O::KIND);
        for owner in references.filter_map(|reference| owners.named(object.namespace(), reference.name())) {
            enqueue(&*owner, queue);
        }
        if may_be_adopted && object.controller().is_none() {
            for owner in owners.within(object.namespace()).iter().filter(|owner| owner.selects(&**object)) {
                enqueue(&**owner, queue);
            }
        }
    })
}

/// Watches the pods of `owners`, ignoring updates that change neither phase nor readiness.
pub(crate) fn watch_pods<O: Owner>(controller: &mut Controller<Key>, owners: &Lister<O>) -> Lister<Pod> {
    watch_dependents::<O, Pod>(controller, owners, |old, new| {
        let [before, after] =
            [old, new].map(|pod| pod.status().condition("Ready").filter(|each| each.status() == "True"));
        before != after || old.status().phase() != new.status().phase()
    })
}
