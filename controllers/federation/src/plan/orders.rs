//! Decides the Works of one object.
//!
//! Guarantees: a cluster loses replicas or the object only once the replacements are ready. With at most one it is the other way
//! round. Where the input is in doubt (no policy, no cluster, a patch that fails), the Works stay as they are.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_federation_api::{ObjectId, Problem};

use super::fleet::{Fleet, State};
use super::{manifest, readiness, select, sum};
use crate::kinds::{Fence, KeptFor, Order, Served, WorkSpec, WorkStatus, as_kind};
use crate::policy::{Mode, Policy};

/// How often to look whether a silent member's fence has passed.
const FENCE_POLL: Duration = Duration::from_secs(1);

/// A Work as it is stored.
#[derive(Clone, Debug, Default)]
pub(crate) struct Existing {
    pub(crate) spec: WorkSpec,
    pub(crate) status: WorkStatus,
    /// The status is for this spec.
    pub(crate) is_current: bool,
}

impl Existing {
    pub(super) fn is_ready(&self) -> bool {
        self.spec.order == Order::Apply && self.is_current && self.status.ready
    }
}

/// The workloads in one cluster that an object follows.
#[derive(Clone, Debug, Default)]
pub(crate) struct Followed {
    pub(crate) first: String,
    pub(crate) keep: bool,
    /// By the name of each one's Work: whether its object outlasts that Work.
    pub(crate) works: BTreeMap<String, bool>,
}

/// A workload in the namespace of an object that runs no pods itself.
#[derive(Clone, Debug)]
pub(crate) struct Neighbor {
    pub(crate) cluster: String,
    pub(crate) policy: String,
    pub(crate) is_leaving: bool,
}

pub(crate) struct Input<'a> {
    pub(crate) id: &'a ObjectId,
    /// `None` only if the hub's apiserver has confirmed that it is gone.
    pub(crate) source: Option<(&'a Object, &'a Served)>,
    /// The policies that select it, by kind and name.
    pub(crate) policies: Vec<&'a Policy>,
    pub(crate) followed: &'a BTreeMap<String, Followed>,
    /// At least those in the clusters that a policy does not select, and all if it has `maxClusters`.
    pub(crate) neighbors: &'a [Neighbor],
    pub(crate) pod_security: &'a BTreeMap<String, String>,
    /// The UID of an object of this name that was deleted with the propagation policy `Orphan`.
    pub(crate) orphaned: Option<&'a str>,
    pub(crate) works: &'a BTreeMap<String, Existing>,
    /// The clusters that have an order to delete it, and have been silent for their whole fence.
    pub(crate) fenced: &'a BTreeSet<String>,
    pub(crate) fleet: &'a Fleet,
    pub(crate) now: Duration,
}

impl Input<'_> {
    fn kept_for(&self, cluster: &str) -> KeptFor {
        let mut kept_for = self.works.get(cluster).map(|work| work.spec.kept_for.clone()).unwrap_or_default();
        for (work, is_kept) in self.followed.get(cluster).into_iter().flat_map(|it| &it.works) {
            kept_for.set(work, *is_kept);
        }
        kept_for
    }

    /// Whether `atMostOne` applies. Objects that run nothing, such as a workload's Service, go to all of the policy's clusters.
    pub(super) fn is_exclusive(&self, policy: &Policy) -> bool {
        policy.at_most_one && self.source.is_some_and(|(object, served)| manifest::is_workload(object, served))
    }

    /// Whether the object stays for a workload: one of its policy or, for a Service, any that is about to leave too.
    pub(super) fn awaits_workload(&self, cluster: &str, work: &WorkSpec) -> bool {
        let mut within = self.neighbors.iter().filter(|it| it.cluster == cluster);
        within.any(|it| it.policy == work.policy || (it.is_leaving && self.id.kind == "Service"))
    }
}

#[derive(Default)]
pub(crate) struct Decision<'a> {
    /// By cluster. Any other Work is removed, which leaves its object in the member.
    pub(crate) works: BTreeMap<String, WorkSpec>,
    pub(crate) policy: Option<&'a Policy>,
    pub(crate) is_divided: bool,
    /// The clusters that the policy has given up.
    pub(crate) failed: BTreeSet<String>,
    /// Some cluster has not got the order that the policy wants.
    pub(crate) is_incomplete: bool,
    pub(crate) problems: Vec<Problem>,
    pub(crate) again_in: Option<Duration>,
}

pub(crate) fn problem<'a>(reason: &str, message: String, policies: impl IntoIterator<Item = &'a Policy>) -> Problem {
    let mut problem = Problem::default();
    (problem.reason, problem.message) = (reason.into(), message);
    problem.policies = policies.into_iter().map(|policy| policy.title.clone()).collect();
    problem
}

pub(crate) fn decide<'a>(input: &Input<'a>) -> Decision<'a> {
    let mut decision = Decision::default();
    let source = input.source.filter(|(object, _)| object.deletion_timestamp().is_none());
    for (cluster, work) in input.works {
        let (spec, is_leaving) = (&work.spec, input.fleet.state(cluster) == State::Leaving);
        let is_deleted = spec.order == Order::Delete && work.is_current && work.status.deleted;
        let has_fence = spec.at_most_one.is_some_and(|fence| fence.enforced);
        if is_deleted || (is_leaving && (!has_fence || input.fenced.contains(cluster))) {
            continue;
        }
        let keep = spec.keep
            || input.orphaned == Some(&spec.source_uid)
            || (spec.order == Order::Apply && input.followed.get(cluster).is_some_and(|it| it.keep));
        let next = decision.works.entry(cluster.clone()).or_insert(WorkSpec { keep, ..spec.clone() });
        if spec.order == Order::Apply {
            next.kept_for = input.kept_for(cluster);
        }
        if is_leaving {
            decision.move_away(cluster, false);
            decision.wake_in(FENCE_POLL);
        } else if source.is_some_and(|(object, _)| object.uid() == spec.source_uid) {
            next.pod_security.clone_from(input.pod_security);
        } else if keep == spec.keep {
            // A new `keep` is stored first, so that it reaches the objects that follow this one.
            next.keep_claims = keep;
            decision.withdraw(cluster, keep);
        }
    }
    if let Some((object, served)) = source {
        decision.choose_policy(input);
        // This also reaches the Works that a problem leaves as they are.
        if decision.policy.is_some_and(|policy| policy.keep_on_delete) {
            let placed =
                decision.works.values_mut().filter(|it| it.source_uid == object.uid() && !it.policy.is_empty());
            placed.for_each(|work| work.keep = true);
        }
        // In another cluster it would run again.
        if as_kind(object).is_some_and(sum::has_finished) {
            decision.works.values_mut().for_each(|work| work.workload = false);
        } else {
            decision.place(input, object, served);
        }
    }
    decision
}

impl<'a> Decision<'a> {
    fn wake_in(&mut self, time: Duration) {
        self.again_in = Some(self.again_in.map_or(time, |sooner| sooner.min(time)));
    }

    fn blocked(&mut self, problem: Problem) {
        self.is_incomplete = true;
        self.problems.push(problem);
    }

    /// Orders a deletion, or with `keep` only drops the Work.
    fn withdraw(&mut self, cluster: &str, keep: bool) {
        let Some(work) = self.works.get_mut(cluster) else { return };
        // Deleting one of these would also delete objects that are the member's own.
        let is_container =
            !work.served.custom && ["Namespace", "CustomResourceDefinition"].contains(&&*work.object.kind);
        if is_container || (keep && work.at_most_one.is_none()) {
            self.works.remove(cluster);
        } else {
            (work.order, work.share, work.replicas, work.manifest) = (Order::Delete, 0, None, String::new());
        }
    }

    /// Withdraws an object that still exists on the hub.
    fn move_away(&mut self, cluster: &str, keep: bool) {
        if let Some(work) = self.works.get_mut(cluster).filter(|work| work.order == Order::Apply) {
            work.keep_claims = true;
            self.withdraw(cluster, keep);
        }
    }

    /// Of several, the one that has placed the object stays; otherwise the oldest counts.
    fn choose_policy(&mut self, input: &Input<'a>) {
        let rivals: Vec<_> = input.policies.iter().copied().filter(|policy| !policy.is_override).collect();
        let is_new = |policy: &Policy| !self.works.values().any(|work| work.share > 0 && work.policy == policy.name);
        self.policy = rivals.iter().copied().min_by_key(|policy| (is_new(policy), policy.created));
        if let Some(chosen) = self.policy.filter(|_| rivals.len() > 1) {
            let names = Vec::from_iter(rivals.iter().map(|policy| &*policy.name)).join(", ");
            let message = format!("several policies select it ({names}); only {} applies", chosen.name);
            self.problems.push(problem("PolicyConflict", message, rivals));
        }
    }

    fn place(&mut self, input: &Input<'a>, source: &Object, served: &Served) {
        let divides = self.policy.is_some_and(|it| it.replicas.mode != Mode::Duplicated && !it.at_most_one);
        let total = manifest::replicas(source, &served.replicas_path).filter(|_| divides);
        self.is_divided = total.is_some();
        let shares = self.shares(input, source, total);
        let base = WorkSpec {
            object: input.id.clone(),
            source_uid: source.uid().into(),
            served: served.clone(),
            total: total.unwrap_or(0),
            workload: manifest::is_workload(source, served),
            pod_security: input.pod_security.clone(),
            ..WorkSpec::default()
        };
        let portable = manifest::portable(source);
        let followers = input.followed.keys().filter(|cluster| input.fleet.state(cluster) != State::Leaving);
        let wanted: BTreeSet<&str> = shares.keys().copied().chain(followers.map(String::as_str)).collect();
        let mut rendered = BTreeMap::new();
        for cluster in wanted.iter().copied() {
            match self.render(input, cluster, shares.get(cluster).copied(), portable.clone(), &base) {
                Ok(work) => drop(rendered.insert(cluster.to_owned(), work)),
                Err(problem) => self.blocked(problem),
            }
        }
        // Without a usable policy, what a policy has placed stays.
        let is_settled = |work: &WorkSpec| work.policy.is_empty() || !shares.is_empty() || total == Some(0);
        let unwanted = self.works.iter().filter(|(cluster, work)| {
            !wanted.contains(cluster.as_str())
                && work.order == Order::Apply
                && work.source_uid == base.source_uid
                && is_settled(work)
        });
        let unwanted: Vec<String> = unwanted.map(|(cluster, _)| cluster.clone()).collect();
        let is_exclusive = rendered.values().any(|work| work.at_most_one.is_some());
        for (cluster, mut work) in rendered {
            // That also holds for an object that follows a workload too.
            if let Some(old) = self.works.get(&cluster).filter(|old| old.order == Order::Apply && !is_settled(old)) {
                (work.policy, work.keep) = (old.policy.clone(), old.keep);
            }
            self.order(input, cluster, work);
        }
        if is_exclusive {
            unwanted.iter().for_each(|cluster| self.move_away(cluster, false));
        } else {
            self.retire(input, &unwanted);
        }
    }

    fn shares(&mut self, input: &Input<'a>, source: &Object, total: Option<i64>) -> BTreeMap<&'a str, i64> {
        let Some(policy) = self.policy else {
            if self.works.values().any(|work| work.order == Order::Apply && !work.policy.is_empty()) {
                let message = "no policy selects it any more; the members keep it as it was until it is deleted";
                self.blocked(problem("NoPolicy", message.into(), None));
            }
            return BTreeMap::new();
        };
        let requests = manifest::pod_spec(source).map_or([0, 0, 1], manifest::requests);
        let mut shares = select::shares(input, policy, total, requests);
        if shares.is_empty() {
            self.blocked(problem("NoCluster", format!("{} matches no ready cluster", policy.title), [policy]));
            return shares;
        }
        shares.retain(|_, share| *share > 0);
        for (cluster, work) in input.works {
            let Some(member) = input.fleet.members.get(cluster).filter(|it| it.state != State::Leaving) else {
                continue;
            };
            match select::fails_in(policy, member, input.now) {
                Some(Duration::ZERO) => drop(self.failed.insert(cluster.clone())),
                Some(time) => self.wake_in(time),
                None => {}
            }
            // A cluster that is still selected is scaled to zero, so that a fail-over deletes nothing.
            if total.is_some() && work.spec.order == Order::Apply && policy.clusters.selects(cluster, &member.labels) {
                shares.entry(cluster).or_insert(0);
            }
        }
        shares
    }

    /// The Work that a cluster is to have in the end. `share` is `None` where the object only follows a workload.
    fn render(
        &self,
        input: &Input<'a>,
        cluster: &str,
        share: Option<i64>,
        mut object: Object,
        base: &WorkSpec,
    ) -> Result<WorkSpec, Problem> {
        let labels = &input.fleet.members[cluster].labels;
        for policy in input.policies.iter().copied().filter(|policy| policy.is_override) {
            let failed = |error: &str| {
                problem("PatchFailed", format!("{} does not apply for {cluster}: {error}", policy.title), [policy])
            };
            if let Some(error) = policy.invalid_selector() {
                return Err(failed(error));
            }
            for rule in policy.rules.iter().filter(|rule| rule.clusters.selects(cluster, labels)) {
                object = manifest::patched(object, rule, base.served.custom).map_err(|error| failed(&error))?;
            }
        }
        let (policy, followed) = (self.policy.filter(|_| share.is_some()), input.followed.get(cluster));
        let mut work = WorkSpec {
            policy: policy.map(|policy| policy.name.clone()).unwrap_or_default(),
            share: share.unwrap_or(1),
            replicas: if self.is_divided { share } else { manifest::replicas(&object, &base.served.replicas_path) },
            autoscaled: policy.is_some_and(|it| it.replicas.autoscaled),
            adopt: policy.is_some_and(|it| it.adopt),
            keep: policy.is_some_and(|it| it.keep_on_delete) || followed.is_some_and(|it| it.keep),
            kept_for: input.kept_for(cluster),
            needs: manifest::needs(&object),
            ..base.clone()
        };
        work.keep |= !work.kept_for.is_empty();
        if policy.is_some_and(|policy| input.is_exclusive(policy)) {
            let Some(grace) = manifest::gate(&mut object) else {
                let message = "atMostOne needs a built-in kind with a pod template; use another policy for this object";
                return Err(problem("NotFenceable", message.into(), policy));
            };
            work.at_most_one = Some(Fence { seconds: input.fleet.lease_max.as_secs() + grace, enforced: false });
        }
        manifest::set_replicas(&mut object, &base.served.replicas_path, None);
        work.manifest = manifest::to_json(&object.fields.into());
        if work.manifest.len() > manifest::BYTES_MAX {
            return Err(problem("TooLarge", format!("it has more than {} bytes", manifest::BYTES_MAX), policy));
        }
        Ok(work)
    }

    /// Gives a cluster its new Work, as far as that takes nothing away.
    fn order(&mut self, input: &Input<'a>, cluster: String, mut new: WorkSpec) {
        let old = self.works.get(&cluster);
        if old.is_some_and(|old| old.source_uid != new.source_uid) {
            // An earlier object of this name is deleted first.
            self.is_incomplete = true;
            return;
        }
        let stored = input.works.get(&cluster).filter(|work| work.is_current && work.spec.manifest == new.manifest);
        if let Some(fence) = &mut new.at_most_one {
            let rival = self.works.keys().find(|other| **other != cluster && !input.fenced.contains(*other));
            if let Some(rival) = rival.filter(|_| old.is_none_or(|old| old.order == Order::Delete)) {
                let message = format!("it starts in {cluster} once {rival} has stopped it, or its fence has passed");
                self.blocked(problem("WaitingForFence", message, None));
                return self.wake_in(FENCE_POLL);
            }
            let earlier = old.map(|old| old.at_most_one.unwrap_or_default());
            fence.seconds = fence.seconds.max(earlier.map_or(0, |earlier| earlier.seconds));
            fence.enforced = earlier.map_or(!new.adopt, |it| it.enforced) || stored.is_some_and(Existing::is_ready);
        }
        if let Some(old) = old {
            // The pods of the previous version still need their ConfigMaps.
            if stored.is_none_or(|it| !it.is_ready() || readiness::may_run_older_pods(&input.id.kind, &it.status)) {
                new.needs.extend(old.needs.iter().cloned());
            }
            if let Some(running) = old.replicas.filter(|_| self.is_divided) {
                // A user's scale-down does not wait.
                let kept = if new.total < old.total { running.saturating_mul(new.total) / old.total } else { running };
                new.replicas = Some(kept.max(new.share));
                let has_moved =
                    input.works.get(&cluster).is_some_and(|it| it.is_ready() && it.status.reason.is_empty());
                new.keep_claims = old.keep_claims && !(new.total < old.total && has_moved);
            } else if self.is_divided {
                // A member that has missed the order to delete still has its earlier replicas.
                new.keep_claims = old.keep_claims;
            }
        }
        // The member may run more replicas than the hub knows of: its own, or from before it left or the hub was restored.
        let may_have_more = (new.adopt && old.is_none_or(|old| !old.adopt))
            || (old.is_none() && !input.works.is_empty())
            || input.fleet.state(&cluster) == State::Held;
        new.keep_claims |= self.is_divided && may_have_more;
        self.works.insert(cluster, new);
    }

    /// Removes surplus replicas and unwanted copies, if what replaces them is ready.
    fn retire(&mut self, input: &Input<'a>, unwanted: &[String]) {
        for cluster in unwanted {
            let Some(work) = self.works.get_mut(cluster) else { continue };
            work.share = 0;
            if work.policy.is_empty() {
                let keep = work.keep;
                self.withdraw(cluster, keep);
            }
        }
        let is_divided = self.is_divided;
        let has_surplus = |work: &WorkSpec| is_divided && work.replicas > Some(work.share);
        let has_condition =
            |cluster: &str| input.works.get(cluster).is_some_and(|it| readiness::has_ready_condition(&it.status));
        let needs_condition = unwanted.iter().any(|cluster| has_condition(cluster.as_str()));
        let mut replacements = self.works.iter().filter(|(_, work)| work.share > 0 && !has_surplus(work));
        let are_ready = replacements.all(|(cluster, work)| {
            input.fleet.state(cluster) == State::Ready
                && input.works.get(cluster).is_some_and(|stored| stored.is_ready() && stored.spec == *work)
                && (!needs_condition || has_condition(cluster.as_str()))
        });
        if are_ready && !self.is_incomplete && !input.fleet.is_disrupted {
            for work in self.works.values_mut().filter(|work| has_surplus(work)) {
                (work.replicas, work.keep_claims) = (Some(work.share), true);
            }
            // Data does not move with its claim or snapshot.
            let keep = (input.id.group.is_empty() && input.id.kind.starts_with("PersistentVolume"))
                || input.id.group.ends_with("snapshot.storage.k8s.io");
            for cluster in unwanted {
                if !self.works.get(cluster).is_some_and(|work| input.awaits_workload(cluster, work)) {
                    self.move_away(cluster, keep);
                }
            }
        }
    }
}
