//! The plugins that have no arguments and need only the pod and the node.

use fairlead_typed::core_v1::{ContainerPort, Taint};

use crate::plugin::{
    Attempt, NodeInfo, PendingPod, Plugin, Point, PreFilter, PreScore, Rejection, Remedy, SCORE_MAX, Snapshot, Trigger,
    filter, scale_to_highest, scorer,
};

pub(super) struct SchedulingGates;

impl Plugin for SchedulingGates {
    fn points(&self) -> &[Point] {
        &[Point::PreEnqueue]
    }

    fn triggers(&self) -> &[Trigger] {
        &[]
    }

    fn pre_enqueue(&self, pod: &PendingPod) -> bool {
        pod.object.spec().scheduling_gates().is_empty()
    }
}

pub(super) struct PrioritySort;

impl Plugin for PrioritySort {
    fn points(&self) -> &[Point] {
        &[Point::QueueSort]
    }

    fn rank(&self, pod: &PendingPod) -> i64 {
        pod.info.priority
    }
}

pub(super) struct NodeUnschedulable;

impl Plugin for NodeUnschedulable {
    fn points(&self) -> &[Point] {
        &[Point::Filter]
    }

    fn triggers(&self) -> &[Trigger] {
        &[Trigger::Node]
    }

    fn pre_filter<'a>(&'a self, pod: &'a PendingPod, _: &'a Snapshot) -> PreFilter<'a> {
        let cordon = || Taint::default().with_key("node.kubernetes.io/unschedulable").with_effect("NoSchedule");
        filter(move |node| {
            let fits = !node.node().spec().unschedulable() || pod.info.shape.placement.tolerates(&cordon());
            Rejection::unresolvable("node(s) were unschedulable").unless(fits)
        })
    }
}

pub(super) struct NodeName;

impl Plugin for NodeName {
    fn points(&self) -> &[Point] {
        &[Point::Filter]
    }

    fn triggers(&self) -> &[Trigger] {
        &[Trigger::Node]
    }

    fn pre_filter<'a>(&'a self, pod: &'a PendingPod, _: &'a Snapshot) -> PreFilter<'a> {
        match pod.object.spec().node_name() {
            "" => Ok(None),
            name => filter(move |node| {
                Rejection::unresolvable("node(s) didn't match the requested node name").unless(node.name() == name)
            }),
        }
    }
}

pub(super) struct TaintToleration;

impl Plugin for TaintToleration {
    fn points(&self) -> &[Point] {
        &[Point::Filter, Point::Score]
    }

    fn triggers(&self) -> &[Trigger] {
        &[Trigger::Node]
    }

    fn pre_filter<'a>(&'a self, pod: &'a PendingPod, _: &'a Snapshot) -> PreFilter<'a> {
        let spec = &pod.info.shape.placement;
        filter(move |node| {
            Rejection::unresolvable("node(s) had untolerated taint(s)").unless(node.is_tolerated_by(spec))
        })
    }

    fn pre_score<'a>(&'a self, pod: &'a PendingPod, _: &'a Snapshot, _: &[&NodeInfo]) -> PreScore<'a> {
        let spec = &pod.info.shape.placement;
        let untolerated = move |node: &NodeInfo| {
            let taints = node.node().spec().taints().iter();
            taints.filter(|taint| taint.effect() == "PreferNoSchedule" && !spec.tolerates(taint)).count() as i64
        };
        scorer(untolerated, |scores| {
            scale_to_highest(scores);
            scores.iter_mut().for_each(|score| *score = SCORE_MAX - *score);
        })
    }
}

pub(super) struct NodePorts;

impl Plugin for NodePorts {
    fn points(&self) -> &[Point] {
        &[Point::Filter]
    }

    fn triggers(&self) -> &[Trigger] {
        &[Trigger::Node, Trigger::PodRemoved]
    }

    fn pre_filter<'a>(&'a self, pod: &'a PendingPod, _: &'a Snapshot) -> PreFilter<'a> {
        let wanted = &pod.info.shape.ports;
        if wanted.is_empty() {
            return Ok(None);
        }
        filter(move |node| {
            let mut used = node.pods().iter().flat_map(|pod| &pod.shape.ports);
            let is_taken = used.any(|used| wanted.iter().any(|wanted| ports_collide(used, wanted)));
            Rejection::resolvable("node(s) didn't have free ports for the requested pod ports").unless(!is_taken)
        })
    }
}

fn ports_collide(a: &ContainerPort, b: &ContainerPort) -> bool {
    let is_wildcard = |port: &ContainerPort| matches!(port.host_ip(), "" | "0.0.0.0");
    a.host_port() == b.host_port()
        && a.protocol() == b.protocol()
        && (is_wildcard(a) || is_wildcard(b) || a.host_ip() == b.host_ip())
}

/// Accepted so that upstream's default configuration loads. It rejects no node.
pub(super) struct NodeDeclaredFeatures;

impl Plugin for NodeDeclaredFeatures {
    fn points(&self) -> &[Point] {
        &[Point::Filter]
    }

    fn triggers(&self) -> &[Trigger] {
        &[]
    }

    fn pre_filter<'a>(&'a self, _: &'a PendingPod, _: &'a Snapshot) -> PreFilter<'a> {
        Ok(None)
    }
}

/// Allocates no devices: it keeps pods that need them from running without.
pub(super) struct DynamicResources;

impl Plugin for DynamicResources {
    fn points(&self) -> &[Point] {
        &[Point::PreEnqueue, Point::Filter, Point::PostFilter, Point::Reserve]
    }

    fn triggers(&self) -> &[Trigger] {
        &[]
    }

    fn pre_filter<'a>(&'a self, pod: &'a PendingPod, _: &'a Snapshot) -> PreFilter<'a> {
        match pod.object.spec().resource_claims().is_empty() {
            true => Ok(None),
            false => {
                Err("pod has resource claims, and this scheduler does not support dynamic resource allocation"
                    .to_owned())
            }
        }
    }

    /// Tools that parse upstream's message expect this clause.
    fn post_filter(&self, attempt: &Attempt<'_>) -> Remedy {
        Remedy::None(if attempt.failed_early { "" } else { "no new claims to deallocate" }.to_owned())
    }
}
