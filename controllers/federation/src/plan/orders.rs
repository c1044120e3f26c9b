//! Decides the Works of one object.
//!
//! Guarantees: a cluster loses replicas or the object only once the replacements are ready. With at most one it is the other way
//! round. Where the input is in doubt (no policy, no cluster, a patch that fails), the Works stay as they are. Only an order
//! that carries a user's deletion or scale-down destroys a claim.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fairlead_api::json;
use fairlead_api::object::Object;
use fairlead_federation_api::Problem;

use super::fleet::State;
pub(crate) use super::input::{Existing, Followed, Input, Neighbor};
use super::{budget, claims, exclusive, manifest, ordinals, readiness, select, sum};
use crate::kinds::{Fence, Order, Served, WorkSpec, as_kind};
use crate::policy::{Mode, Policy};

/// How often to look whether a silent member's fence has passed.
const FENCE_POLL: Duration = Duration::from_secs(1);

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
    /// An at-most-one workload may still have a pod without a permit, so its rollout is not complete.
    pub(crate) is_ungated: bool,
    pub(crate) problems: Vec<Problem>,
    pub(crate) again_in: Option<Duration>,
}

pub(crate) fn problem<'a>(reason: &str, message: String, policies: impl IntoIterator<Item = &'a Policy>) -> Problem {
    let mut problem = Problem::default();
    (problem.reason, problem.message) = (reason.into(), message);
    problem.policies = policies.into_iter().map(|policy| policy.title.clone()).collect();
    problem
}

fn hub_replicas(input: &Input<'_>) -> Option<i64> {
    let (object, served) = input.source.filter(|(_, served)| claims::may_manage(input.id, served))?;
    manifest::replicas(object, &served.replicas_path)
}

pub(crate) fn decide<'a>(input: &Input<'a>) -> Decision<'a> {
    let mut decision = Decision::default();
    input.works.iter().for_each(|(cluster, work)| decision.carry_over(input, cluster, work));
    if let Some((object, served)) = input.source {
        decision.choose_policy(input);
        // This also reaches the Works that a problem leaves as they are.
        if decision.policy.is_some_and(|policy| policy.keep_on_delete) {
            let placed = decision.works.values_mut().filter(|it| input.is_source_of(it) && !it.policy.is_empty());
            placed.for_each(|work| work.keep = true);
        }
        if object.deletion_timestamp().is_some() {
            decision.await_finalizers(object);
        } else if as_kind(object).is_some_and(sum::has_finished) {
            // In another cluster it would run again.
            decision.works.values_mut().for_each(|work| work.workload = false);
        } else {
            decision.place(input, object, served);
            decision.check_exclusion(input);
            as_kind(object).inspect(|it| budget::divide(input, it, &mut decision.works));
        }
    }
    for work in decision.works.values_mut() {
        work.keep_claims = claims::may_manage(input.id, &work.served) && !work.destroys_claims();
    }
    decision
}

impl<'a> Decision<'a> {
    /// What becomes of a stored Work whatever the policies say.
    fn carry_over(&mut self, input: &Input<'a>, cluster: &str, work: &Existing) {
        let (spec, state) = (work.acknowledged(), input.fleet.state(cluster));
        let (is_applied, was_kept) = (spec.order == Order::Apply, spec.keep);
        let has_left = state == State::Leaving && (!exclusive::is_enforced(&spec) || input.fenced.contains(cluster));
        if has_left || (!is_applied && work.is_current && work.status.deleted) {
            return;
        }
        let keep = was_kept
            || input.orphaned == Some(&spec.source_uid)
            || (is_applied && input.followed.get(cluster).is_some_and(|it| it.keep));
        let next = self.works.entry(cluster.into()).or_insert(WorkSpec { keep, ..spec });
        if is_applied {
            next.kept_for = input.kept_for(cluster);
        }
        // Since the backup, those replicas may have come back.
        if state == State::Held {
            next.scaled_down.clear();
        }
        if state == State::Leaving {
            self.withdraw(input, cluster, false);
            self.wake_in(FENCE_POLL);
        } else if let Some((object, _)) = input.source.filter(|_| input.is_source_of(next)) {
            next.pod_security.clone_from(input.pod_security);
            (next.namespace_uid, next.role) = (input.namespace_uid.into(), input.role.clone());
            next.namespace_created = input.namespace_created;
            next.hub_replicas = hub_replicas(input);
            next.claims_go_with_set &= claims::go_with_set(object);
        } else if keep == was_kept {
            // A new `keep` is stored first, so that it reaches the objects that follow this one.
            let runs_on = keep && is_applied && next.workload && !next.served.custom && next.at_most_one.is_none();
            if runs_on && !(work.spec.is_released() && work.is_current) {
                // The hub must know of these pods until the member reports them as an orphan's.
                next.share = 0;
            } else {
                next.deleted_by_user = !keep;
                self.withdraw(input, cluster, keep);
            }
        }
    }

    fn await_finalizers(&mut self, object: &Object) {
        self.is_incomplete = true;
        // The hub's own controllers remove the others at once.
        let is_lasting =
            |it: &&str| !["orphan", "foregroundDeletion"].contains(it) && !it.starts_with("kubernetes.io/");
        if let Some(name) = object.finalizers().find(is_lasting) {
            let message = format!("the members keep it until the finalizer {name} is removed on the hub");
            self.problems.push(problem("Terminating", message, None));
        }
    }

    fn check_exclusion(&mut self, input: &Input<'a>) {
        let mut holders = self.works.iter().filter(|(_, it)| it.order == Order::Apply && it.at_most_one.is_some());
        if let Some(doubt) = holders.find_map(|(cluster, _)| exclusive::doubt(input, &self.works, cluster)) {
            self.await_fence("atMostOne is not in force yet", &doubt);
        }
    }

    fn await_fence(&mut self, effect: &str, doubt: &exclusive::Doubt) {
        self.is_ungated |= doubt.is_ungated;
        self.problems.push(problem("WaitingForFence", format!("{effect}: {}", doubt.message), None));
        self.wake_in(FENCE_POLL);
    }

    fn wake_in(&mut self, time: Duration) {
        self.again_in = Some(self.again_in.map_or(time, |sooner| sooner.min(time)));
    }

    fn blocked(&mut self, problem: Problem) {
        self.is_incomplete = true;
        self.problems.push(problem);
    }

    /// Orders a deletion, or with `keep` only drops the Work.
    fn withdraw(&mut self, input: &Input<'a>, cluster: &str, keep: bool) {
        let Some(work) = self.works.get_mut(cluster) else { return };
        // Deleting one of these would also delete objects that are the member's own.
        let is_container =
            !work.served.custom && ["Namespace", "CustomResourceDefinition"].contains(&&*work.object.kind);
        if is_container || (keep && work.at_most_one.is_none()) {
            self.works.remove(cluster);
        } else {
            (work.order, work.share, work.replicas, work.manifest) = (Order::Delete, 0, None, String::new());
            work.scaled_down.clear();
            // With at most one, the next member starts only after this one's count is gone.
            let is_handed_over = work.autoscaled && work.at_most_one.is_some();
            work.replicas_min = input.works.get(cluster).filter(|_| is_handed_over).map(Existing::replicas);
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
            namespace_uid: input.namespace_uid.into(),
            namespace_created: input.namespace_created,
            role: input.role.clone(),
            hub_replicas: hub_replicas(input),
            served: served.clone(),
            total: total.unwrap_or(0),
            workload: manifest::is_workload(source, served),
            pod_security: input.pod_security.clone(),
            ..WorkSpec::default()
        };
        let mut ordinals = self.ordinals(input, &shares, total).unwrap_or_default();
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
            work.ordinals = ordinals.remove(cluster.as_str()).unwrap_or_default();
            self.order(input, cluster, work);
        }
        if is_exclusive {
            unwanted.iter().for_each(|cluster| self.withdraw(input, cluster, false));
        } else {
            self.retire(input, &unwanted);
        }
    }

    /// `None` unless replicas that may have claims are divided.
    fn ordinals(
        &self,
        input: &Input<'a>,
        shares: &BTreeMap<&'a str, i64>,
        total: Option<i64>,
    ) -> Option<BTreeMap<&'a str, Vec<i64>>> {
        input
            .source
            .filter(|(object, served)| claims::may_manage(input.id, served) || claims::are_mounted_by(object))?;
        let total = total.filter(|total| *total <= ordinals::REPLICAS_MAX)?;
        let old = self.works.iter().map(|(cluster, work)| (cluster.as_str(), work));
        Some(ordinals::assign(shares, total, &old.collect()))
    }

    fn shares(&mut self, input: &Input<'a>, source: &Object, total: Option<i64>) -> BTreeMap<&'a str, i64> {
        let Some(policy) = self.policy else {
            if self.works.values().any(|it| it.order == Order::Apply && !it.policy.is_empty() && input.is_source_of(it))
            {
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
            claims_go_with_set: claims::go_with_set(&object),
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
        work.manifest = json::to_string(&object.fields.into());
        if work.manifest.len() > manifest::BYTES_MAX {
            return Err(problem("TooLarge", format!("it has more than {} bytes as JSON", manifest::BYTES_MAX), policy));
        }
        Ok(work)
    }

    /// Gives a cluster its new Work, as far as that takes nothing away.
    fn order(&mut self, input: &Input<'a>, cluster: String, mut new: WorkSpec) {
        let (earlier, stored) = (self.works.get(&cluster), input.works.get(&cluster));
        let old = earlier.filter(|old| input.is_source_of(old));
        if old.is_none() && earlier.is_some() && !stored.is_some_and(|it| it.spec.is_released()) {
            // An earlier object of this name is deleted or released first.
            self.is_incomplete |= !self.failed.contains(&cluster);
            return;
        }
        if let Some(fence) = &mut new.at_most_one {
            let is_new = old.is_none_or(|old| old.order == Order::Delete);
            if let Some(doubt) = exclusive::rival(input, &self.works, &cluster).filter(|_| is_new) {
                self.is_incomplete = true;
                return self.await_fence(&format!("it does not start in {cluster} yet"), &doubt);
            }
            fence.seconds = fence.seconds.max(old.and_then(|old| old.at_most_one).map_or(0, |old| old.seconds));
            let is_empty = stored.is_none_or(|it| it.status.deleted) && !exclusive::has_stray(input, &cluster);
            fence.enforced = old.map_or(is_empty && !new.adopt, exclusive::is_enforced);
        }
        if new.autoscaled && new.replicas > Some(0) {
            let takes_over = old.is_none_or(|old| old.total == new.total && old.share < new.share);
            let floor = if takes_over { input.autoscaled_replicas(&new) } else { old.and_then(|it| it.replicas_min) };
            new.replicas_min = floor.filter(|floor| *floor > 0);
        }
        if let Some((old, stored)) = old.zip(stored) {
            // These are decided last, and must not make the Work look changed until then.
            (new.keep_claims, new.min_available) = (old.keep_claims, old.min_available);
            let is_rolled_out = stored.is_ready() && stored.spec.manifest == new.manifest;
            // The pods of the previous version still need their ConfigMaps.
            if !is_rolled_out || readiness::may_run_older_pods(&input.id.kind, &stored.status) {
                new.needs.extend(old.needs.iter().cloned());
            }
            if let Some(running) = old.replicas.filter(|_| self.is_divided) {
                // A user's scale-down does not wait.
                new.replicas = Some(ordinals::count_below(old, running, new.total).max(new.share));
            }
            if input.fleet.state(&cluster) != State::Held {
                new.scaled_down = claims::scaled_down(&stored.spec, &old.scaled_down, &new);
            }
        }
        self.works.insert(cluster, new);
    }

    /// Removes surplus replicas and unwanted copies, if what replaces them is ready.
    fn retire(&mut self, input: &Input<'a>, unwanted: &[String]) {
        for cluster in unwanted {
            let Some(work) = self.works.get_mut(cluster) else { continue };
            work.share = 0;
            if work.policy.is_empty() {
                let keep = work.keep;
                self.withdraw(input, cluster, keep);
            }
        }
        let is_divided = self.is_divided;
        let has_surplus = |work: &WorkSpec| is_divided && work.replicas > Some(work.share) && input.is_source_of(work);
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
                work.replicas = Some(work.share);
            }
            for cluster in unwanted {
                if !self.works.get(cluster).is_some_and(|work| input.awaits_workload(cluster, work)) {
                    self.withdraw(input, cluster, claims::holds_data(input.id));
                }
            }
        }
    }
}
