//! Decides which pods of a StatefulSet to create and delete, and computes its status.

use std::collections::BTreeMap;

use fairlead_client::typed::Cached;
use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::{ControllerRevision, StatefulSet, StatefulSetStatus};
use fairlead_typed::core_v1::Pod;

use super::identity;
use crate::pods::{Health, Timer};
use crate::revision::{History, POD_LABEL};

/// The most pods that one reconcile creates or deletes.
const BURST: usize = 500;

pub(super) struct Member<'a> {
    pub(super) pod: &'a Pod,
    health: Health,
    is_terminating: bool,
    is_current: bool,
    is_updated: bool,
}

impl Member<'_> {
    fn is_serving(&self) -> bool {
        self.health == Health::Available && !self.is_terminating
    }
}

/// A StatefulSet's pods and revisions.
pub(super) struct Members<'a> {
    set: &'a StatefulSet,
    pub(super) history: &'a History,
    /// The revision that the last finished rollout reached.
    pub(super) current: &'a ControllerRevision,
    pub(super) by_ordinal: BTreeMap<i64, Member<'a>>,
}

pub(super) enum Action<'a> {
    /// With the latest revision, or else with the current one.
    Create {
        ordinal: i64,
        is_updated: bool,
    },
    Delete(&'a Pod),
}

impl<'a> Members<'a> {
    pub(super) fn new(set: &'a StatefulSet, pods: &'a [Cached<Pod>], history: &'a History, timer: &mut Timer) -> Self {
        let name = set.status().current_revision();
        let older = history.older.iter().find(|revision| revision.name() == name && !history.is_up_to_date(name));
        let current: &ControllerRevision = older.unwrap_or(&history.latest);
        let min_ready_seconds = set.spec().min_ready_seconds();
        let member = |pod: &'a Cached<Pod>| {
            let revision = pod.label(POD_LABEL).unwrap_or("");
            let is_updated = history.is_up_to_date(revision);
            let is_running = pod.status().phase() == "Running";
            let member = Member {
                pod,
                health: if is_running { timer.health(pod, min_ready_seconds) } else { Health::NotReady },
                is_terminating: pod.is_terminating(),
                is_current: older.map_or(is_updated, |older| older.name() == revision),
                is_updated,
            };
            Some((identity::ordinal(set, pod)?, member))
        };
        Members { set, history, current, by_ordinal: pods.iter().filter_map(member).collect() }
    }

    fn count(&self, counts: impl Fn(&Member<'_>) -> bool) -> i64 {
        self.by_ordinal.values().map(|member| i64::from(counts(member))).sum()
    }

    fn is_rolling(&self) -> bool {
        self.set.spec().update_strategy().type_() != "OnDelete"
    }

    /// Whether no pod will need the current revision again. Surplus pods do not count, and neither do the missing ones of a set
    /// that is scaled to zero below its partition.
    fn has_rolled_out(&self) -> bool {
        let (mut ordinals, rolling) =
            (identity::ordinals(self.set), self.set.spec().update_strategy().rolling_update());
        let holds_back = self.is_rolling() && rolling.and_then(|it| it.partition()).is_some_and(|it| it > 0);
        let is_done = |it: &Member<'_>| it.is_updated && !it.is_terminating && it.health >= Health::Ready;
        !(ordinals.is_empty() && holds_back)
            && ordinals.all(|ordinal| self.by_ordinal.get(&ordinal).is_some_and(is_done))
    }

    pub(super) fn status(&self) -> StatefulSetStatus {
        let ready = self.count(|member| member.health >= Health::Ready);
        let updated = self.count(|member| member.is_updated && !member.is_terminating);
        let (revision, current) = if self.has_rolled_out() {
            (self.history.latest.name(), updated)
        } else {
            (self.current.name(), self.count(|member| member.is_current && !member.is_terminating))
        };
        (self.set.status().clone())
            .with_observed_generation(self.set.generation())
            .with_replicas(self.count(|_| true))
            .with_ready_replicas(ready)
            .with_available_replicas(self.count(|member| member.health == Health::Available))
            .with_current_revision(revision)
            .with_current_replicas(current)
            .with_update_revision(self.history.latest.name())
            .with_updated_replicas(updated)
            .with_collision_count(self.history.collisions)
    }

    /// Missing pods come first, then surplus pods, then outdated ones.
    pub(super) fn actions(&self) -> Vec<Action<'a>> {
        let mut actions = Vec::new();
        let is_ordered = self.set.spec().pod_management_policy() != "Parallel";
        let may_update = self.fill(is_ordered, &mut actions) && self.shrink(is_ordered, &mut actions);
        if may_update && self.is_rolling() {
            self.update(&mut actions);
        }
        actions.truncate(BURST);
        actions
    }

    /// Creates missing pods and deletes finished ones. Returns whether later phases may run.
    fn fill(&self, is_ordered: bool, actions: &mut Vec<Action<'a>>) -> bool {
        let ordinals = identity::ordinals(self.set);
        let held_back = match self.set.spec().update_strategy().rolling_update() {
            _ if !self.is_rolling() => 0,
            Some(rolling) => rolling.partition().unwrap_or(0),
            // Without a partition, the pods that the rollout has not reached keep their revision.
            None => self.count(|member| member.is_current && !member.is_terminating),
        };
        let first_updated = ordinals.start + held_back;
        for ordinal in ordinals {
            match self.by_ordinal.get(&ordinal) {
                Some(member) if member.is_serving() => continue,
                Some(member) if member.pod.is_finished() && !member.is_terminating => {
                    actions.push(Action::Delete(member.pod));
                }
                Some(_) => {}
                None => actions.push(Action::Create { ordinal, is_updated: ordinal >= first_updated }),
            }
            if is_ordered || actions.len() >= BURST {
                return false;
            }
        }
        true
    }

    /// Deletes pods outside the range of ordinals, highest first. Returns whether the update may run.
    fn shrink(&self, is_ordered: bool, actions: &mut Vec<Action<'a>>) -> bool {
        let ordinals = identity::ordinals(self.set);
        let mut surplus = self.by_ordinal.iter().rev().filter(|each| !ordinals.contains(each.0)).map(|each| each.1);
        if !is_ordered {
            actions.extend(surplus.filter(|member| !member.is_terminating).map(|member| Action::Delete(member.pod)));
            return true;
        }
        let Some(last) = surplus.next() else { return true };
        // An unhealthy pod is removed only if it is the only one.
        if !last.is_terminating && (last.is_serving() || surplus.all(Member::is_serving)) {
            actions.push(Action::Delete(last.pod));
        }
        false
    }

    /// Deletes outdated pods from the highest ordinal down to the partition.
    fn update(&self, actions: &mut Vec<Action<'a>>) {
        let ordinals = identity::ordinals(self.set);
        let rolling = self.set.spec().update_strategy().rolling_update();
        let partition = rolling.and_then(|rolling| rolling.partition()).unwrap_or(0);
        let mut candidates = (ordinals.start + partition..ordinals.end).rev().map(|each| self.by_ordinal.get(&each));
        // Finished pods are being deleted already.
        let is_outdated = |member: &Member<'_>| !member.is_updated && member.pod.is_active();
        let Some(max_unavailable) = rolling.and_then(|rolling| rolling.max_unavailable()) else {
            let next = candidates.find(|member| member.is_none_or(|member| !member.is_updated || !member.is_serving()));
            return actions
                .extend(next.flatten().filter(|each| is_outdated(each)).map(|each| Action::Delete(each.pod)));
        };
        let wanted = ordinals.end - ordinals.start;
        let serving: i64 = self.by_ordinal.range(ordinals).map(|(_, member)| i64::from(member.is_serving())).sum();
        let mut budget = max_unavailable.scaled(wanted, false).unwrap_or(1).max(1) - (wanted - serving);
        for member in candidates.flatten().filter(|member| is_outdated(member)) {
            // Replacing a pod that is unavailable anyway costs nothing.
            if budget > 0 || !member.is_serving() {
                budget -= i64::from(member.is_serving());
                actions.push(Action::Delete(member.pod));
            }
        }
    }
}
