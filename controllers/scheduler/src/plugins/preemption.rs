//! `DefaultPreemption`: finds the node where evicting pods of lower priority does the least harm.
//!
//! Disruption budgets are respected where any choice allows that; they do not prevent a preemption.

use std::cmp::Reverse;
use std::sync::Arc;

use fairlead_typed::Instant;
use serde::Deserialize;

use crate::cycle::Verdict;
use crate::plugin::{Attempt, NodeInfo, Plugin, PodInfo, Point, Remedy, Snapshot};

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Args {
    min_candidate_nodes_percentage: usize,
    min_candidate_nodes_absolute: usize,
}

impl Default for Args {
    fn default() -> Args {
        Args { min_candidate_nodes_percentage: 10, min_candidate_nodes_absolute: 100 }
    }
}

pub(super) struct DefaultPreemption(Args);

impl DefaultPreemption {
    pub(super) fn new(args: Args) -> Result<DefaultPreemption, String> {
        match (args.min_candidate_nodes_percentage, args.min_candidate_nodes_absolute) {
            (0, 0) => Err("minCandidateNodesPercentage and minCandidateNodesAbsolute cannot both be zero".to_owned()),
            (101.., _) => Err("minCandidateNodesPercentage: not in valid range [0, 100]".to_owned()),
            _ => Ok(DefaultPreemption(args)),
        }
    }
}

/// The pods to evict from one node.
struct Plan<'a> {
    node: &'a NodeInfo,
    /// The most important is first.
    victims: Vec<Arc<PodInfo>>,
    budget_violations: usize,
}

impl Plan<'_> {
    /// Less is better.
    fn harm(&self) -> impl Ord + use<> {
        let top = self.victims.first();
        // The offset makes every priority positive, so that more victims never weigh less.
        let sum: i64 = self.victims.iter().map(|pod| pod.priority + (1 << 31)).sum();
        (
            self.budget_violations,
            top.map(|pod| pod.priority),
            sum,
            self.victims.len(),
            Reverse(top.map(|pod| start(pod))),
        )
    }
}

/// A pod that has not started is the youngest.
fn start(pod: &PodInfo) -> Instant {
    pod.started.unwrap_or(Instant { seconds: i64::MAX, nanos: 0 })
}

fn by_importance(pods: &mut [Arc<PodInfo>]) {
    pods.sort_by_key(|pod| (Reverse(pod.priority), start(pod)));
}

/// For each pod, whether evicting it after those before it exceeds a budget.
fn exceeds_budget(pods: &[Arc<PodInfo>], snapshot: &Snapshot) -> Vec<bool> {
    let mut spent = rustc_hash::FxHashMap::<(&str, &str), i64>::default();
    let mut verdicts = Vec::with_capacity(pods.len());
    for pod in pods {
        let mut exceeds = false;
        for budget in snapshot.objects.budgets.within(pod.namespace()) {
            let selects =
                budget.spec().selector().is_some_and(|selector| !selector.is_empty() && selector.matches(pod.labels()));
            if selects && !budget.status().disrupted_pods().contains_key(pod.name()) {
                let spent = spent.entry((budget.namespace(), budget.name())).or_default();
                *spent += 1;
                exceeds |= *spent > budget.status().disruptions_allowed();
            }
        }
        verdicts.push(exceeds);
    }
    verdicts
}

/// Removes all pods of lower priority, and puts back as many as fit. `Err(None)` if there is no such pod.
fn plan<'a>(attempt: &Attempt<'_>, node: &'a NodeInfo) -> Result<Plan<'a>, Option<Verdict>> {
    let mut lower: Vec<_> =
        node.pods().iter().filter(|pod| pod.priority < attempt.pod().info.priority).cloned().collect();
    if lower.is_empty() {
        return Err(None);
    }
    let mut trial = node.clone();
    lower.iter().for_each(|pod| trial.try_without(pod));
    attempt.check(&trial).map_err(Some)?;
    by_importance(&mut lower);
    let mut order: Vec<_> = exceeds_budget(&lower, attempt.snapshot()).into_iter().zip(lower).collect();
    order.sort_by_key(|(exceeds, _)| !exceeds);
    let mut plan = Plan { node, victims: Vec::new(), budget_violations: 0 };
    for (exceeds, pod) in order {
        trial.try_with(&pod);
        if !attempt.fits(&trial) {
            trial.try_without(&pod);
            plan.budget_violations += usize::from(exceeds);
            plan.victims.push(pod);
        }
    }
    by_importance(&mut plan.victims);
    Ok(plan)
}

/// Whether an earlier preemption for this pod is still in progress and may yet succeed.
fn awaits_victims(attempt: &Attempt<'_>) -> bool {
    let (ours, snapshot) = (&attempt.pod().info, attempt.snapshot());
    snapshot.nomination(&ours.key).is_some_and(|held| {
        let is_leaving = |pod: &PodInfo| pod.is_preempted || snapshot.evicting.contains(&pod.uid);
        held.pods().iter().any(|pod| pod.priority < ours.priority && is_leaving(pod))
            && attempt.rejections().any(|(node, rejection)| node.slot == held.slot && rejection.is_resolvable())
    })
}

impl Plugin for DefaultPreemption {
    fn points(&self) -> &[Point] {
        &[Point::PreEnqueue, Point::PostFilter]
    }

    fn post_filter(&self, attempt: &Attempt<'_>) -> Remedy {
        if attempt.pod().object.spec().preemption_policy() == Some("Never") {
            return Remedy::None("preemption: not eligible due to preemptionPolicy=Never.".to_owned());
        }
        if awaits_victims(attempt) {
            return Remedy::None("preemption: not eligible due to a terminating pod on the nominated node.".to_owned());
        }
        let mut nodes: Vec<&NodeInfo> =
            attempt.rejections().filter(|(_, why)| why.is_resolvable()).map(|(node, _)| node).collect();
        let first = (attempt.chance.fraction() * nodes.len() as f64) as usize;
        nodes.rotate_left(first);
        let enough =
            (nodes.len() * self.0.min_candidate_nodes_percentage / 100).max(self.0.min_candidate_nodes_absolute);
        let (mut plans, mut verdicts, mut without_victims, mut has_clean_plan) = (Vec::new(), Vec::new(), 0, false);
        for node in &nodes {
            match plan(attempt, node) {
                Ok(plan) => {
                    has_clean_plan |= plan.budget_violations == 0;
                    plans.push(plan);
                }
                Err(Some(verdict)) => verdicts.push(verdict),
                Err(None) => without_victims += 1,
            }
            if has_clean_plan && plans.len() >= enough {
                break;
            }
        }
        if let Some(best) = plans.into_iter().min_by_key(|plan| plan.harm()) {
            return Remedy::Preempt { node: best.node.name().to_owned(), victims: best.victims };
        }
        let others = [
            ("No preemption victims found for incoming pod", without_victims),
            ("Preemption is not helpful for scheduling", attempt.snapshot().node_count() - nodes.len()),
        ];
        Remedy::Hopeless(format!("preemption: {}", attempt.summary(verdicts.into_iter(), &others)))
    }
}
