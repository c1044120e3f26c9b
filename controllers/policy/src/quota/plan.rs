//! Computes a quota's status from the objects in its namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use fairlead_api::object::Object;
use fairlead_typed::Instant;
use fairlead_typed::core_v1::{ResourceQuota, ResourceQuotaStatus};
use fairlead_typed::quota::{Amounts, add, count};

use super::usage;

/// The resources that a quota limits.
pub(super) fn resources(quota: &ResourceQuota) -> BTreeSet<&str> {
    quota.spec().hard().iter().filter_map(|(name, _)| usage::resource_of(name)).collect()
}

/// The new status, or `None` if the old one is right.
///
/// With `released`, usage falls by no more than that. A name whose resource is not in `objects` keeps its usage, or stays without one, which makes admission reject its objects.
pub(super) fn status(
    quota: &ResourceQuota,
    objects: &BTreeMap<&str, Vec<Arc<Object>>>,
    released: Option<&Amounts>,
    now: Instant,
) -> Option<ResourceQuotaStatus> {
    let (hard, old) = (quota.spec().hard(), quota.status());
    let mut counted = Amounts::new();
    for (resource, objects) in objects {
        for object in objects.iter().filter(|object| usage::is_covered(quota.spec(), resource, object)) {
            for (name, amount) in usage::of(resource, object, now) {
                if hard.contains_key(&name) && usage::resource_of(&name) == Some(*resource) {
                    add(&mut counted, name, amount);
                }
            }
        }
    }
    let used = hard.iter().filter_map(|(name, _)| {
        let is_known = usage::resource_of(name).is_some_and(|resource| objects.contains_key(resource));
        let new = is_known.then(|| counted.get(name).cloned().unwrap_or_else(|| count(0)));
        let old = old.used().get(name);
        let left = old.as_ref().zip(released).map(|(old, all)| all.get(name).map_or(old.clone(), |it| old.minus(it)));
        let used = new.map(|new| left.filter(|left| *left > new).unwrap_or(new));
        Some((name, used.or(old)?))
    });
    let new = ResourceQuotaStatus::default().with_hard(hard.iter()).with_used(used);
    let is_same = new.hard().iter().eq(old.hard().iter()) && new.used().iter().eq(old.used().iter());
    (!is_same).then_some(new)
}
