//! Replays an epoch with indexes by UID and owner, and tracks how long work stays pending.

use std::collections::{BTreeMap, HashMap};

use fairlead_plane_history::{Facts, Node, Object, Phase, Pod};

use super::{Epoch, Run, Version, ms, seconds};
use crate::findings::Findings;

pub(crate) fn pod_facts(object: &Object) -> Option<&Pod> {
    match &object.facts {
        Facts::Pod(pod) => Some(pod),
        _ => None,
    }
}

pub(crate) fn node_facts(object: &Object) -> Option<&Node> {
    match &object.facts {
        Facts::Node(node) => Some(node),
        _ => None,
    }
}

/// Whether it is a pod that has neither finished nor been deleted.
pub(crate) fn is_active(object: &Object) -> bool {
    object.deleted_at.is_none() && pod_facts(object).is_some_and(|pod| !pod.phase.is_terminal())
}

/// The objects at one revision.
#[derive(Default)]
pub(crate) struct ObjectIndex<'a> {
    /// The latest version of each UID, including deletions.
    latest: HashMap<&'a str, &'a Version<'a>>,
    dependents: HashMap<&'a str, BTreeMap<&'a str, &'a Version<'a>>>,
}

impl<'a> ObjectIndex<'a> {
    /// Calls `visit` after each change of an epoch, inherited ones included. Leases and Events are left out.
    pub(crate) fn replay(epoch: &'a Epoch<'a>, mut visit: impl FnMut(&ObjectIndex<'a>, &'a Version<'a>)) {
        let mut objects = ObjectIndex::default();
        for version in
            epoch.versions.iter().filter(|it| !matches!(it.object.key.resource.as_str(), "leases" | "events"))
        {
            let uid = version.object.uid.as_str();
            for owner in version.old.iter().flat_map(|old| &old.owners) {
                objects.dependents.get_mut(owner.uid.as_str()).map(|all| all.remove(uid));
            }
            for owner in version.object.owners.iter().filter(|_| !version.deleted) {
                objects.dependents.entry(&owner.uid).or_default().insert(uid, version);
            }
            objects.latest.insert(uid, version);
            visit(&objects, version);
        }
    }

    /// The latest version of an object, which may be its deletion.
    pub(crate) fn latest(&self, uid: &str) -> Option<&'a Version<'a>> {
        self.latest.get(uid).copied()
    }

    pub(crate) fn live(&self, uid: &str) -> Option<&'a Version<'a>> {
        self.latest(uid).filter(|version| !version.deleted)
    }

    pub(crate) fn controller_of(&self, object: &Object) -> Option<&'a Version<'a>> {
        self.live(&object.controller()?.uid)
    }

    pub(crate) fn dependents(&self, owner: &Object) -> impl Iterator<Item = &'a Version<'a>> + use<'a, '_> {
        self.dependents.get(owner.uid.as_str()).into_iter().flat_map(|all| all.values().copied())
    }

    pub(crate) fn active_pods(&self, owner: &Object) -> Vec<&'a Version<'a>> {
        self.dependents(owner).filter(|version| is_active(version.object)).collect()
    }
}

/// Work that must be done within [`fairlead_plane_history::Limits::converge_ms`], by UID.
pub(crate) struct Waits<'a> {
    run: &'a Run<'a>,
    epoch: &'a Epoch<'a>,
    pending: BTreeMap<&'a str, Wait<'a>>,
}

struct Wait<'a> {
    since: &'a Version<'a>,
    subject: &'a Version<'a>,
    problem: &'static str,
}

impl<'a> Waits<'a> {
    pub(crate) fn new(run: &'a Run<'a>, epoch: &'a Epoch<'a>) -> Waits<'a> {
        Waits { run, epoch, pending: BTreeMap::new() }
    }

    /// Notes what is left to do for `subject` after the change `now`. A new generation starts a new wait.
    pub(crate) fn set(
        &mut self,
        subject: &'a Version<'a>,
        problem: Option<&'static str>,
        now: &'a Version<'a>,
        found: &mut Findings,
    ) {
        let uid = subject.object.uid.as_str();
        let is_over =
            |wait: &Wait<'_>| problem.is_none() || wait.subject.object.generation != subject.object.generation;
        if now.at > self.run.final_at {
            return;
        }
        if self.pending.get(uid).is_some_and(is_over)
            && let Some(wait) = self.pending.remove(uid)
        {
            found.cases += u64::from(now.is_checked && problem.is_none());
            self.report(&wait, now.at, found);
        }
        if let Some(problem) = problem {
            let wait = self.pending.entry(uid).or_insert(Wait { since: now, subject, problem });
            (wait.subject, wait.problem) = (subject, problem);
        }
    }

    fn report(&self, wait: &Wait<'_>, until: u64, found: &mut Findings) -> bool {
        let from = wait.since.at.max(self.epoch.start_at);
        let bound = ms(self.run.limits.converge_ms);
        let Some(due) = self.run.calm.overdue(from, until, bound) else { return false };
        let summary = format!("{} {} after {} without a fault", wait.subject.object.key, wait.problem, seconds(bound));
        found.violation(wait.subject.pos, [wait.since.pos], format!("{summary} (at {})", seconds(due)));
        true
    }

    /// Reports what is still pending at the end of the epoch.
    pub(crate) fn finish(self, found: &mut Findings) {
        let healed = self.run.phase(Phase::Healed).filter(|_| self.epoch.end == usize::MAX);
        for wait in self.pending.values() {
            if !self.report(wait, self.epoch.end_at, found) && healed.is_some_and(|healed| wait.since.pos < healed) {
                found.doubt(format!(
                    "{} {}, but the run ended before its time was over",
                    wait.subject.object.key, wait.problem
                ));
            }
        }
    }
}
