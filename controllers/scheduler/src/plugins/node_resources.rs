//! `NodeResourcesFit` and `NodeResourcesBalancedAllocation`: whether a pod's requests fit, and how well.

use serde::Deserialize;

use crate::plugin::{
    Filter, NodeInfo, PendingPod, Plugin, Point, PreFilter, PreScore, Rejection, SCORE_MAX, Snapshot, Trigger, scorer,
};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct FitArgs {
    ignored_resources: Vec<String>,
    ignored_resource_groups: Vec<String>,
    scoring_strategy: Strategy,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Strategy {
    #[serde(rename = "type")]
    kind: StrategyKind,
    resources: Vec<Weighted>,
    requested_to_capacity_ratio: Option<Ratio>,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
enum StrategyKind {
    #[default]
    LeastAllocated,
    MostAllocated,
    RequestedToCapacityRatio,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Weighted {
    name: String,
    #[serde(default)]
    weight: i64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Ratio {
    shape: Vec<CurvePoint>,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct CurvePoint {
    utilization: i64,
    /// From 0 to 10.
    score: i64,
}

fn with_defaults(mut resources: Vec<Weighted>) -> Vec<Weighted> {
    if resources.is_empty() {
        resources.extend(["cpu", "memory"].map(|name| Weighted { name: name.to_owned(), weight: 1 }));
    }
    resources.iter_mut().filter(|each| each.weight == 0).for_each(|each| each.weight = 1);
    resources
}

/// The resources that count for a pod on a node, with the node's amount. A pod is indifferent to devices that it does not request.
fn relevant<'a>(
    resources: &'a [Weighted],
    pod: &'a PendingPod,
    node: &'a NodeInfo,
) -> impl Iterator<Item = (&'a Weighted, i64)> + Clone {
    let matters =
        move |name: &str| matches!(name, "cpu" | "memory" | "ephemeral-storage") || pod.info.requests().get(name) > 0;
    let offered = resources.iter().map(move |each| (each, node.allocatable().get(&each.name)));
    offered.filter(move |(each, offered)| *offered > 0 && matters(&each.name))
}

pub(super) struct Fit {
    args: FitArgs,
    curve: Vec<CurvePoint>,
}

impl Fit {
    pub(super) fn new(mut args: FitArgs) -> Result<Fit, String> {
        let strategy = &mut args.scoring_strategy;
        strategy.resources = with_defaults(std::mem::take(&mut strategy.resources));
        if let Some(each) = strategy.resources.iter().find(|each| !(1..=100).contains(&each.weight)) {
            return Err(format!("resource weight of {} not in valid range (0, 100]", each.name));
        }
        let curve = strategy.requested_to_capacity_ratio.take().map_or_else(Vec::new, |ratio| ratio.shape);
        let is_in_range =
            |point: &CurvePoint| (0..=100).contains(&point.utilization) && (0..=10).contains(&point.score);
        if curve.is_empty() == (strategy.kind == StrategyKind::RequestedToCapacityRatio) {
            return Err(
                "requestedToCapacityRatio.shape is required for the type RequestedToCapacityRatio, and only for it"
                    .to_owned(),
            );
        }
        if !curve.iter().all(is_in_range) || !curve.is_sorted_by(|a, b| a.utilization < b.utilization) {
            return Err(
                "requestedToCapacityRatio.shape needs increasing utilizations from 0 to 100, and scores from 0 to 10"
                    .to_owned(),
            );
        }
        if args.ignored_resource_groups.iter().any(|group| group.contains('/')) {
            return Err("ignoredResourceGroups: resource group name can't contain '/'".to_owned());
        }
        Ok(Fit { args, curve })
    }

    /// Only extended resources can be ignored.
    fn ignores(&self, name: &str) -> bool {
        let Some((group, _)) = name.split_once('/').filter(|_| !name.contains("kubernetes.io/")) else { return false };
        self.args.ignored_resources.iter().any(|each| each == name)
            || self.args.ignored_resource_groups.iter().any(|each| each == group)
    }

    fn score(&self, pod: &PendingPod, node: &NodeInfo) -> i64 {
        let strategy = &self.args.scoring_strategy;
        let is_curve = strategy.kind == StrategyKind::RequestedToCapacityRatio;
        let (mut sum, mut weights) = (0, 0);
        for (Weighted { name, weight }, offered) in relevant(&strategy.resources, pod, node) {
            let used = node
                .scoring_requested
                .get(name)
                .saturating_add(pod.info.shape.scoring_requests.get(name))
                .clamp(0, offered);
            let score = match strategy.kind {
                StrategyKind::LeastAllocated => (offered - used) * SCORE_MAX / offered,
                StrategyKind::MostAllocated => used * SCORE_MAX / offered,
                StrategyKind::RequestedToCapacityRatio => interpolate(&self.curve, used * 100 / offered),
            };
            if score > 0 || !is_curve {
                sum += score * weight;
                weights += weight;
            }
        }
        let rounding = if is_curve { weights / 2 } else { 0 };
        (sum + rounding).checked_div(weights).unwrap_or(0)
    }
}

fn interpolate(curve: &[CurvePoint], utilization: i64) -> i64 {
    let next = curve.partition_point(|point| point.utilization < utilization);
    match (curve[..next].last(), curve.get(next)) {
        (Some(a), Some(b)) => {
            10 * a.score + 10 * (b.score - a.score) * (utilization - a.utilization) / (b.utilization - a.utilization)
        }
        (before, after) => before.or(after).map_or(0, |point| 10 * point.score),
    }
}

/// The nonzero requests of a pod, its place among the node's pods first.
struct Requests<'a>(Vec<(&'a str, i64)>);

/// The bit for a request. All beyond the 63rd share the last.
fn bit(index: usize) -> u64 {
    1 << index.min(63)
}

impl Filter for Requests<'_> {
    fn check(&self, node: &NodeInfo) -> Result<(), Rejection> {
        let mut rejection = Rejection::resolvable("");
        for (index, (name, wanted)) in self.0.iter().enumerate() {
            let offered = node.allocatable().get(name);
            let used = if index == 0 { node.pods().len() as i64 } else { node.requested().get(name) };
            if *wanted > offered.saturating_sub(used) {
                rejection.details |= bit(index);
                rejection.is_resolvable &= index == 0 || *wanted <= offered;
            }
        }
        rejection.unless(rejection.details == 0)
    }

    fn reasons(&self, rejection: Rejection) -> Vec<String> {
        let lacking = self.0.iter().enumerate().filter(|(index, _)| rejection.details & bit(*index) != 0);
        lacking
            .map(
                |(index, (name, _))| {
                    if index == 0 { "Too many pods".to_owned() } else { format!("Insufficient {name}") }
                },
            )
            .collect()
    }
}

impl Plugin for Fit {
    fn points(&self) -> &[Point] {
        &[Point::Filter, Point::Score]
    }

    fn triggers(&self) -> &[Trigger] {
        &[Trigger::Node, Trigger::PodRemoved]
    }

    fn pre_filter<'a>(&'a self, pod: &'a PendingPod, _: &'a Snapshot) -> PreFilter<'a> {
        let requests = pod.info.requests().iter().filter(|(name, _)| !self.ignores(name));
        Ok(Some(Box::new(Requests([("pods", 1)].into_iter().chain(requests).collect()))))
    }

    fn pre_score<'a>(&'a self, pod: &'a PendingPod, _: &'a Snapshot, _: &[&NodeInfo]) -> PreScore<'a> {
        scorer(move |node| self.score(pod, node), |_| {})
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct BalancedArgs {
    resources: Vec<Weighted>,
}

pub(super) struct Balanced(Vec<Weighted>);

impl Balanced {
    pub(super) fn new(args: BalancedArgs) -> Result<Balanced, String> {
        let resources = with_defaults(args.resources);
        match resources.iter().find(|each| each.weight != 1) {
            Some(each) => Err(format!("the weight of {} must be 1", each.name)),
            None => Ok(Balanced(resources)),
        }
    }

    /// 100 if all resources of the node are used to the same degree, and less by their standard deviation.
    fn balance(&self, pod: &PendingPod, node: &NodeInfo, with_pod: bool) -> i64 {
        let shares = relevant(&self.0, pod, node).map(|(each, offered)| {
            let added = if with_pod { pod.info.requests().get(&each.name) } else { 0 };
            (node.requested().get(&each.name).saturating_add(added) as f64 / offered as f64).min(1.0)
        });
        let count = shares.clone().count().max(1) as f64;
        let mean = shares.clone().sum::<f64>() / count;
        let variance = shares.map(|share| (share - mean).powi(2)).sum::<f64>() / count;
        ((1.0 - variance.sqrt()) * SCORE_MAX as f64) as i64
    }
}

impl Plugin for Balanced {
    fn points(&self) -> &[Point] {
        &[Point::Score]
    }

    /// A pod that leaves a node's balance as it is scores 75 there.
    fn pre_score<'a>(&'a self, pod: &'a PendingPod, _: &'a Snapshot, _: &[&NodeInfo]) -> PreScore<'a> {
        if self.0.iter().all(|each| pod.info.requests().get(&each.name) == 0) {
            return None;
        }
        let gain = move |node: &NodeInfo| self.balance(pod, node, true) - self.balance(pod, node, false);
        scorer(move |node| 50 + (50 + gain(node)) / 2, |_| {})
    }
}
