//! Decides the size of each ReplicaSet of a Deployment.

use std::cmp::Reverse;

use fairlead_client::typed::Cached;
use fairlead_typed::apps_v1::{Deployment, ReplicaSet};
use fairlead_typed::{IntOrString, Kind as _};

use super::revisions::{self, DESIRED_REPLICAS, MAX_REPLICAS, number};

/// A Deployment with its ReplicaSets.
pub(super) struct Rollout<'a> {
    pub(super) deployment: &'a Deployment,
    /// Oldest first.
    pub(super) sets: Vec<Cached<ReplicaSet>>,
    /// The index of the set with the Deployment's template.
    pub(super) new: Option<usize>,
    pub(super) replicas: i64,
    /// The most replicas that all sets may have together.
    pub(super) ceiling: i64,
    /// The fewest pods that must stay available.
    pub(super) floor: i64,
}

/// What to do next. Sizes are pairs of an index into [`Rollout::sets`] and a number of replicas.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Create the new set with this size.
    Create(i64),
    /// Advance the rollout.
    Roll(Vec<(usize, i64)>),
    /// Follow a change of `spec.replicas`, without advancing.
    Scale(Vec<(usize, i64)>),
}

pub(super) fn size(set: &ReplicaSet) -> i64 {
    set.spec().replicas().unwrap_or(1)
}

/// After a scale-down the status still counts pods that are about to be deleted.
fn staying_available(set: &ReplicaSet) -> i64 {
    set.status().available_replicas().min(size(set))
}

/// Whether the ReplicaSet controller has confirmed that a set is empty.
pub(super) fn is_drained(set: &ReplicaSet) -> bool {
    size(set) == 0 && set.status().replicas() == 0 && set.status().observed_generation() >= set.generation()
}

pub(super) fn is_recreate(deployment: &Deployment) -> bool {
    deployment.spec().strategy().type_() == "Recreate"
}

impl<'a> Rollout<'a> {
    pub(super) fn new(deployment: &'a Deployment, mut sets: Vec<Cached<ReplicaSet>>) -> Rollout<'a> {
        sets.sort_by_cached_key(|set| (set.creation_timestamp(), set.name().to_owned()));
        // Releases up to 0.2.0 created a set for each notation of a quantity. The one that they rolled out stays the new one.
        let current = (0..sets.len()).filter(|index| revisions::is_current(deployment, &sets[*index]));
        let new =
            current.min_by_key(|index| sets[*index].spec().template().spec() != deployment.spec().template().spec());
        let replicas = deployment.spec().replicas().unwrap_or(1);
        let resolve = |bound: Option<IntOrString>, round_up| {
            bound.and_then(|bound| bound.scaled(replicas, round_up)).unwrap_or(0).clamp(0, i32::MAX.into())
        };
        let rolling = deployment.spec().strategy().rolling_update().filter(|_| !is_recreate(deployment));
        let (surge, unavailable) = match rolling
            .map(|rolling| (resolve(rolling.max_surge(), true), resolve(rolling.max_unavailable(), false)))
        {
            None => (0, 0),
            // Rounding must not make progress impossible.
            Some((0, 0)) => (0, 1),
            Some(bounds) => bounds,
        };
        Rollout { deployment, sets, new, replicas, ceiling: replicas + surge, floor: (replicas - unavailable).max(0) }
    }

    pub(super) fn new_set(&self) -> Option<&ReplicaSet> {
        self.new.map(|index| &*self.sets[index])
    }

    pub(super) fn old_sets(&self) -> impl Iterator<Item = (usize, &ReplicaSet)> {
        self.sets.iter().map(|set| &**set).enumerate().filter(|(index, _)| Some(*index) != self.new)
    }

    pub(super) fn sum(&self, count: impl Fn(&ReplicaSet) -> i64) -> i64 {
        self.sets.iter().map(|set| count(set)).sum()
    }

    /// `has_pods` is whether any pod of a set may still be running.
    pub(super) fn step(&self, has_pods: impl Fn(&ReplicaSet) -> bool) -> Step {
        if self.deployment.is_terminating() {
            return Step::Scale(Vec::new());
        }
        let active: Vec<usize> = (0..self.sets.len()).filter(|index| size(&self.sets[*index]) > 0).collect();
        let is_rescaled = active
            .iter()
            .any(|index| number(&self.sets[*index], DESIRED_REPLICAS).is_some_and(|desired| desired != self.replicas));
        let is_recreate = is_recreate(self.deployment);
        if self.deployment.spec().paused() || (is_rescaled && !(is_recreate && active.len() > 1)) {
            Step::Scale(self.scale(active))
        } else if is_recreate {
            self.recreate(has_pods)
        } else {
            self.roll()
        }
    }

    fn empty_old_sets(&self) -> Vec<(usize, i64)> {
        self.old_sets().filter(|(_, set)| size(set) > 0).map(|(index, _)| (index, 0)).collect()
    }

    fn recreate(&self, has_pods: impl Fn(&ReplicaSet) -> bool) -> Step {
        if self.old_sets().any(|(_, set)| !is_drained(set) || has_pods(set)) {
            return Step::Roll(self.empty_old_sets());
        }
        self.new.map_or(Step::Create(self.replicas), |new| Step::Roll(vec![(new, self.replicas)]))
    }

    fn roll(&self) -> Step {
        let total = self.sum(size);
        let current = self.new_set().map_or(0, size);
        let target = (current + (self.ceiling - total).max(0)).min(self.replicas);
        let Some(new) = self.new else { return Step::Create(target) };
        if target != current {
            return Step::Roll(vec![(new, target)]);
        }
        // New pods that are not available yet may never be, so old pods do not make way for them.
        let mut removable = total - self.floor - (current - staying_available(&self.sets[new]));
        let mut spare = self.sum(staying_available) - self.floor;
        let mut sizes: Vec<(usize, i64)> = self.old_sets().map(|(index, set)| (index, size(set))).collect();
        // Replicas that are not available go first, since removing them costs nothing.
        for (index, replicas) in &mut sizes {
            let removed = (*replicas - staying_available(&self.sets[*index])).min(removable).max(0);
            *replicas -= removed;
            removable -= removed;
        }
        for (_, replicas) in &mut sizes {
            let removed = spare.min(*replicas).max(0);
            *replicas -= removed;
            spare -= removed;
        }
        sizes.retain(|(index, replicas)| *replicas != size(&self.sets[*index]));
        Step::Roll(sizes)
    }

    fn scale(&self, active: Vec<usize>) -> Vec<(usize, i64)> {
        if active.len() <= 1 {
            let only = active.first().copied().or(self.new).or(self.sets.len().checked_sub(1));
            return only.map(|index| (index, self.replicas)).into_iter().collect();
        }
        let is_finished = self.new_set().is_some_and(|new| {
            [size(new), new.status().available_replicas()] == [self.replicas; 2]
                && number(new, DESIRED_REPLICAS) == Some(self.replicas)
        });
        if is_finished {
            self.empty_old_sets()
        } else if is_recreate(self.deployment) {
            Vec::new()
        } else {
            self.scale_proportionally(active)
        }
    }

    /// Scales every set by the factor by which the ceiling has changed since the set was last sized.
    fn scale_proportionally(&self, mut active: Vec<usize>) -> Vec<(usize, i64)> {
        let ceiling = if self.replicas == 0 { 0 } else { self.ceiling };
        let mut remaining = ceiling - self.sum(size);
        // The largest set is served first; among equals the newest grows and the oldest shrinks.
        if remaining > 0 {
            active.reverse();
        }
        active.sort_by_key(|index| Reverse(size(&self.sets[*index])));
        let is_growing = remaining > 0;
        let mut sizes = Vec::new();
        for index in active {
            let set = &self.sets[index];
            let previous = number(set, MAX_REPLICAS).filter(|previous| *previous > 0);
            let share = match previous.unwrap_or(self.deployment.status().replicas()) {
                _ if ceiling == 0 => 0,
                0 => size(set),
                previous => (size(set) as f64 * ceiling as f64 / previous as f64).round() as i64,
            };
            let change = match share - size(set) {
                _ if remaining == 0 => 0,
                change if is_growing => change.min(remaining),
                change => change.max(remaining),
            };
            remaining -= change;
            sizes.push((index, size(set) + change));
        }
        if let Some((_, largest)) = sizes.first_mut() {
            *largest = (*largest + remaining).max(0);
        }
        sizes
    }
}
