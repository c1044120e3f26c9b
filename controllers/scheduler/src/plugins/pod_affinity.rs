//! `InterPodAffinity`: the pod's own terms, and those of pods on nodes that select it.

use std::sync::Arc;

use serde::Deserialize;

use crate::cache::{Force, Query, Subject, Tally, Term};
use crate::plugin::{
    Event, Filter, NodeInfo, PendingPod, Plugin, Point, PreFilter, PreScore, Rejection, SCORE_MAX, Snapshot, Trigger,
    scorer,
};

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Args {
    hard_pod_affinity_weight: i64,
    ignore_preferred_terms_of_existing_pods: bool,
}

impl Default for Args {
    fn default() -> Args {
        Args { hard_pod_affinity_weight: 1, ignore_preferred_terms_of_existing_pods: false }
    }
}

pub(super) struct InterPodAffinity(Args);

impl InterPodAffinity {
    pub(super) fn new(args: Args) -> Result<InterPodAffinity, String> {
        match args.hard_pod_affinity_weight {
            0..=100 => Ok(InterPodAffinity(args)),
            _ => Err("hardPodAffinityWeight: not in valid range [0, 100]".to_owned()),
        }
    }
}

fn tally(snapshot: &Snapshot, term: &Term, subject: Subject) -> Arc<Tally> {
    snapshot.tally(Query { subject, topology_key: term.topology_key.clone(), scope: None })
}

fn matched_by(snapshot: &Snapshot, term: &Arc<Term>) -> Arc<Tally> {
    tally(snapshot, term, Subject::MatchedBy(vec![Arc::clone(term)]))
}

fn holding(snapshot: &Snapshot, term: &Arc<Term>) -> Arc<Tally> {
    tally(snapshot, term, Subject::Holding(Arc::clone(term)))
}

struct Required<'a> {
    pod: &'a PendingPod,
    snapshot: &'a Snapshot,
    /// For each affinity term, the pods that match all of them.
    attracting: Vec<Arc<Tally>>,
    /// Whether the pod matches its own affinity terms, so that it may be the first of its group.
    attracts_itself: bool,
    repelling: Vec<Arc<Tally>>,
    /// The pods whose anti-affinity selects this one.
    repelled_by: Vec<Arc<Tally>>,
}

impl Required<'_> {
    #[inline]
    fn count(&self, tally: &Tally, node: &NodeInfo) -> Option<i32> {
        Some(tally.count(node)? + tally.difference(node, self.snapshot.namespaces()))
    }

    fn is_attracted(&self, node: &NodeInfo) -> bool {
        let is_first = |tally: &Arc<Tally>| {
            tally.domain(node).is_some() && tally.total() + tally.difference(node, self.snapshot.namespaces()) == 0
        };
        self.attracting.iter().all(|tally| self.count(tally, node) > Some(0))
            || (self.attracts_itself && self.attracting.iter().all(is_first))
    }

    /// A pod added to a clone may have a term that no tally covers, so differences are taken from the pods themselves.
    fn is_repelled_by_others(&self, node: &NodeInfo) -> bool {
        let applies = |term: &&Arc<Term>| {
            node.node().metadata().labels().contains_key(&term.topology_key)
                && term.pods.matches(&self.pod.info, self.snapshot.namespaces())
        };
        let difference =
            node.difference(|other| other.shape.terms_of(Force::AntiAffinity).filter(applies).count() as i32);
        self.repelled_by.iter().filter_map(|tally| tally.count(node)).sum::<i32>() + difference > 0
    }
}

impl Filter for Required<'_> {
    fn check(&self, node: &NodeInfo) -> Result<(), Rejection> {
        Rejection::unresolvable("node(s) didn't match pod affinity rules").unless(self.is_attracted(node))?;
        Rejection::resolvable("node(s) didn't match pod anti-affinity rules")
            .unless(self.repelling.iter().all(|tally| self.count(tally, node) <= Some(0)))?;
        Rejection::resolvable("node(s) didn't satisfy existing pods anti-affinity rules")
            .unless(!self.is_repelled_by_others(node))
    }
}

fn scale_to_range(scores: &mut [i64]) {
    let (lowest, highest) = (scores.iter().copied().min().unwrap_or(0), scores.iter().copied().max().unwrap_or(0));
    scores
        .iter_mut()
        .for_each(|score| *score = (SCORE_MAX * (*score - lowest)).checked_div(highest - lowest).unwrap_or(0));
}

impl Plugin for InterPodAffinity {
    fn points(&self) -> &[Point] {
        &[Point::Filter, Point::Score]
    }

    fn triggers(&self) -> &[Trigger] {
        &[Trigger::Node, Trigger::PodAdded, Trigger::PodRemoved, Trigger::Namespace]
    }

    fn may_help(&self, event: Event<'_>, pod: &PendingPod, snapshot: &Snapshot) -> bool {
        let Some(other) = event.pod else { return true };
        let selects_other =
            |force| pod.info.shape.terms_of(force).any(|term| term.pods.matches(other, snapshot.namespaces()));
        let repelled_us = || {
            other.shape.terms_of(Force::AntiAffinity).any(|term| term.pods.matches(&pod.info, snapshot.namespaces()))
        };
        selects_other(Force::Affinity)
            || (event.trigger == Trigger::PodRemoved && (selects_other(Force::AntiAffinity) || repelled_us()))
    }

    fn pre_filter<'a>(&'a self, pod: &'a PendingPod, snapshot: &'a Snapshot) -> PreFilter<'a> {
        let selects_pod = |term: &Arc<Term>| term.pods.matches(&pod.info, snapshot.namespaces());
        let affinity: Vec<Arc<Term>> = pod.info.shape.terms_of(Force::Affinity).cloned().collect();
        let others = snapshot.terms().filter(|term| term.force == Force::AntiAffinity && selects_pod(term));
        let required = Required {
            pod,
            snapshot,
            attracting: affinity
                .iter()
                .map(|term| tally(snapshot, term, Subject::MatchedBy(affinity.clone())))
                .collect(),
            attracts_itself: affinity.iter().all(selects_pod),
            repelling: pod.info.shape.terms_of(Force::AntiAffinity).map(|term| matched_by(snapshot, term)).collect(),
            repelled_by: others.map(|term| holding(snapshot, term)).collect(),
        };
        let is_idle =
            required.attracting.is_empty() && required.repelling.is_empty() && required.repelled_by.is_empty();
        if is_idle && !snapshot.has_nominations() {
            return Ok(None);
        }
        Ok(Some(Box::new(required)))
    }

    fn pre_score<'a>(&'a self, pod: &'a PendingPod, snapshot: &'a Snapshot, _: &[&NodeInfo]) -> PreScore<'a> {
        let mut weighted = Vec::new();
        for term in &pod.info.shape.terms {
            if let Force::Preference(weight) = term.force {
                weighted.push((matched_by(snapshot, term), weight));
            }
        }
        if weighted.is_empty() && self.0.ignore_preferred_terms_of_existing_pods {
            return None;
        }
        for term in snapshot.terms() {
            let weight = match term.force {
                Force::Affinity => self.0.hard_pod_affinity_weight,
                Force::AntiAffinity => 0,
                Force::Preference(weight) => weight,
            };
            if weight != 0 && term.pods.matches(&pod.info, snapshot.namespaces()) {
                weighted.push((holding(snapshot, term), weight));
            }
        }
        if weighted.is_empty() {
            return None;
        }
        let sum = move |node: &NodeInfo| {
            weighted.iter().map(|(tally, weight)| weight * i64::from(tally.count(node).unwrap_or(0))).sum()
        };
        scorer(sum, scale_to_range)
    }
}
