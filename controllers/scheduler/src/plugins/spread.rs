//! `PodTopologySpread`: keeps the numbers of matching pods in topology domains close to each other.

use std::sync::Arc;

use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Pod, TopologySpreadConstraint};
use fairlead_typed::meta_v1::{LabelSelector, LabelSelectorRequirement};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cache::{PodSelector, Query, Scope, Subject, Tally, ZONE_LABEL};
use crate::plugin::{
    Event, NodeInfo, PendingPod, Plugin, Point, PreFilter, PreScore, Rejection, SCORE_MAX, Snapshot, Trigger, filter,
    scorer,
};

const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
const HARD: &str = "DoNotSchedule";
const SOFT: &str = "ScheduleAnyway";

/// The raw score of a node that lacks a topology label.
const IGNORED: i64 = -1;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Args {
    default_constraints: Vec<Value>,
    defaulting_type: Defaulting,
}

#[derive(Default, Deserialize, PartialEq)]
enum Defaulting {
    #[default]
    System,
    List,
}

pub(super) struct PodTopologySpread {
    /// For pods without constraints of their own.
    defaults: Vec<TopologySpreadConstraint>,
    has_system_defaults: bool,
}

/// A constraint as it applies to one pod.
struct Constraint<'a> {
    spec: &'a TopologySpreadConstraint,
    pods: PodSelector,
}

impl PodTopologySpread {
    pub(super) fn new(args: Args) -> Result<PodTopologySpread, String> {
        let has_system_defaults = args.defaulting_type == Defaulting::System;
        let listed = match (has_system_defaults, args.default_constraints.is_empty()) {
            (true, false) => return Err("defaultingType must be List when defaultConstraints are not empty".to_owned()),
            (true, true) => json!([
                {"maxSkew": 3, "topologyKey": HOSTNAME_LABEL, "whenUnsatisfiable": SOFT},
                {"maxSkew": 5, "topologyKey": ZONE_LABEL, "whenUnsatisfiable": SOFT},
            ]),
            (false, _) => Value::Array(args.default_constraints),
        };
        let spec = super::pod_spec(&json!({"topologySpreadConstraints": listed}))?;
        for (index, each) in spec.topology_spread_constraints().iter().enumerate() {
            let is_valid = each.max_skew() > 0
                && !each.topology_key().is_empty()
                && [HARD, SOFT].contains(&each.when_unsatisfiable());
            if !is_valid || each.label_selector().is_some() {
                return Err(format!(
                    "defaultConstraints[{index}] needs a positive maxSkew, a topologyKey, {HARD} or {SOFT}, and no labelSelector"
                ));
            }
        }
        Ok(PodTopologySpread {
            defaults: spec.topology_spread_constraints().iter().cloned().collect(),
            has_system_defaults,
        })
    }

    fn constraints<'a>(&'a self, pod: &'a PendingPod, snapshot: &Snapshot, action: &str) -> Vec<Constraint<'a>> {
        let own = &pod.info.shape.spread;
        let specs = if own.is_empty() { &self.defaults } else { own };
        let mut siblings = None;
        let constraint = |spec: &'a TopologySpreadConstraint| {
            let labels = match own.is_empty() {
                true => Some(siblings.get_or_insert_with(|| sibling_selector(&pod.object, snapshot)).clone()?),
                false => spec.label_selector().cloned(),
            };
            let labels = labels.map(|selector| with_label_keys(selector, spec, &pod.object));
            let namespaces = vec![pod.info.namespace().to_owned()];
            Some(Constraint { spec, pods: PodSelector { namespaces, namespace_selector: None, labels } })
        };
        specs.iter().filter(|spec| spec.when_unsatisfiable() == action).filter_map(constraint).collect()
    }
}

fn with_label_keys(mut selector: LabelSelector, spec: &TopologySpreadConstraint, pod: &Pod) -> LabelSelector {
    for (key, value) in spec.match_label_keys().iter().filter_map(|key| Some((key, pod.label(key)?))) {
        let requirement = LabelSelectorRequirement::default().with_key(key).with_operator("In").with_values([value]);
        selector.match_expressions_mut().push(requirement);
    }
    selector
}

/// Selects the pods that share all Services and the controller with this one; `None` if it has neither.
fn sibling_selector(pod: &Pod, snapshot: &Snapshot) -> Option<LabelSelector> {
    let (objects, namespace) = (&snapshot.objects, pod.namespace());
    let owner = pod.controller().map(|owner| (owner.api_version(), owner.kind(), owner.name()));
    let owners = match owner {
        Some(("apps/v1", "ReplicaSet", name)) => {
            objects.replica_sets.get(namespace, name).and_then(|set| set.spec().selector().cloned())
        }
        Some(("apps/v1", "StatefulSet", name)) => {
            objects.stateful_sets.get(namespace, name).and_then(|set| set.spec().selector().cloned())
        }
        Some(("v1", "ReplicationController", name)) => {
            let controller = objects.replication_controllers.get(namespace, name);
            controller.map(|controller| LabelSelector::default().with_match_labels(controller.spec().selector().iter()))
        }
        _ => None,
    };
    let mut selector = owners.unwrap_or_default();
    let services = objects.services.within(namespace).map(|service| service.spec().selector());
    for labels in services.filter(|labels| labels.is_subset_of(pod.metadata().labels())) {
        labels.iter().for_each(|(key, value)| selector.match_labels_mut().insert(key, value));
    }
    Some(selector).filter(|selector| !selector.is_empty())
}

impl Constraint<'_> {
    /// Counts on the nodes that have all `keys` and that the constraint's policies include.
    fn tally(&self, keys: &[String], pod: &PendingPod, snapshot: &Snapshot) -> Arc<Tally> {
        let scope = Scope {
            keys: keys.to_vec(),
            placement: Arc::clone(&pod.info.shape.placement),
            honors_affinity: self.spec.node_affinity_policy() != Some("Ignore"),
            honors_taints: self.spec.node_taints_policy() == Some("Honor"),
        };
        // As upstream, an empty selector counts no pod.
        let pods =
            PodSelector { labels: self.pods.labels.clone().filter(|each| !each.is_empty()), ..self.pods.clone() };
        snapshot.tally(Query {
            subject: Subject::Running(pods),
            topology_key: self.spec.topology_key().to_owned(),
            scope: Some(scope),
        })
    }
}

fn keys(constraints: &[Constraint<'_>]) -> Vec<String> {
    constraints.iter().map(|each| each.spec.topology_key().to_owned()).collect()
}

/// A hard constraint, ready to check nodes.
struct Limit {
    tally: Arc<Tally>,
    /// By how many pods a domain may exceed the emptiest one before this pod is added.
    slack: i64,
    /// The counts of the two emptiest domains.
    lowest: [i32; 2],
}

impl Limit {
    fn check(&self, node: &NodeInfo, snapshot: &Snapshot) -> Result<(), Rejection> {
        let unlabeled =
            Rejection::unresolvable("node(s) didn't match pod topology spread constraints (missing required label)");
        let before = self.tally.count(node).ok_or(unlabeled)?;
        let count = before + self.tally.difference(node, snapshot.namespaces());
        let lowest_elsewhere = if before == self.lowest[0] { self.lowest[1] } else { self.lowest[0] };
        let skew = count - lowest_elsewhere.min(count);
        Rejection::resolvable("node(s) didn't match pod topology spread constraints")
            .unless(i64::from(skew) <= self.slack)
    }
}

fn distinct_domains<'n>(tally: &Tally, nodes: impl Iterator<Item = &'n NodeInfo>) -> usize {
    let mut seen = vec![false; tally.domain_bound() + 1];
    nodes.filter(|node| !std::mem::replace(&mut seen[tally.domain(node).map_or(0, |domain| domain + 1)], true)).count()
}

/// The fewer matching pods, the better.
fn invert(scores: &mut [i64]) {
    let ranked = || scores.iter().copied().filter(|score| *score != IGNORED);
    let (lowest, highest) = (ranked().min().unwrap_or(0), ranked().max().unwrap_or(0));
    for score in scores {
        *score = match *score {
            IGNORED => 0,
            raw if raw == lowest => SCORE_MAX,
            raw => SCORE_MAX * (highest + lowest - raw) / highest,
        };
    }
}

impl Plugin for PodTopologySpread {
    fn points(&self) -> &[Point] {
        &[Point::Filter, Point::Score]
    }

    fn triggers(&self) -> &[Trigger] {
        &[Trigger::Node, Trigger::PodAdded, Trigger::PodRemoved]
    }

    fn may_help(&self, event: Event<'_>, pod: &PendingPod, snapshot: &Snapshot) -> bool {
        event.pod.is_none_or(|other| {
            other.namespace() == pod.info.namespace()
                && self
                    .constraints(pod, snapshot, HARD)
                    .iter()
                    .any(|each| each.pods.matches(other, snapshot.namespaces()))
        })
    }

    fn pre_filter<'a>(&'a self, pod: &'a PendingPod, snapshot: &'a Snapshot) -> PreFilter<'a> {
        let constraints = self.constraints(pod, snapshot, HARD);
        if constraints.is_empty() {
            return Ok(None);
        }
        let keys = keys(&constraints);
        let limit = |each: &Constraint<'_>| {
            let tally = each.tally(&keys, pod, snapshot);
            let has_enough_domains = tally.domains_in_scope() as i64 >= each.spec.min_domains().unwrap_or(1);
            let slack = each.spec.max_skew() - i64::from(each.pods.matches(&pod.info, snapshot.namespaces()));
            Limit { lowest: if has_enough_domains { tally.lowest_two() } else { [0, 0] }, tally, slack }
        };
        let limits: Vec<Limit> = constraints.iter().map(limit).collect();
        filter(move |node| limits.iter().try_for_each(|limit| limit.check(node, snapshot)))
    }

    fn pre_score<'a>(&'a self, pod: &'a PendingPod, snapshot: &'a Snapshot, nodes: &[&NodeInfo]) -> PreScore<'a> {
        let constraints = self.constraints(pod, snapshot, SOFT);
        if constraints.is_empty() {
            return None;
        }
        // The system's defaults also spread over nodes that have no zone.
        let needs_all_labels = !self.has_system_defaults || !pod.info.shape.spread.is_empty();
        let keys = if needs_all_labels { keys(&constraints) } else { Vec::new() };
        let tallies: Vec<Arc<Tally>> = constraints.iter().map(|each| each.tally(&keys, pod, snapshot)).collect();
        let is_ranked =
            |node: &&NodeInfo| !needs_all_labels || tallies.iter().all(|tally| tally.domain(node).is_some());
        let term = |(each, tally): (&Constraint<'_>, &Arc<Tally>)| {
            let domains = distinct_domains(tally, nodes.iter().copied().filter(is_ranked));
            (Arc::clone(tally), (domains as f64 + 2.0).ln(), (each.spec.max_skew() - 1) as f64)
        };
        let terms: Vec<_> = constraints.iter().zip(&tallies).map(term).collect();
        let crowding = move |node: &NodeInfo| {
            let mut sum = 0.5;
            for (tally, weight, offset) in &terms {
                match tally.count(node) {
                    Some(count) => sum += f64::from(count) * weight + offset,
                    None if needs_all_labels => return IGNORED,
                    None => {}
                }
            }
            (sum as i64).max(0)
        };
        scorer(crowding, invert)
    }
}
