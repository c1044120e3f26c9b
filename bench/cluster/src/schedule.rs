//! The scheduler's workloads. All nodes and pods exist before it starts, so the benchmark cannot be the limit.
//!
//! The rate is from the first binding to the last. CPU time is the process's whole, so it includes reading the objects and
//! writing events.

use std::collections::HashMap;
use std::time::Instant;

use fairlead_assembly::Component;
use fairlead_bench_common::error::{Error, Result, require};
use fairlead_bench_common::sandbox::Sandbox;
use fairlead_bench_common::usage::Cpu;
use fairlead_typed::Kind as _;

use crate::control_plane::{self, PodWatch, api, create_all};
use crate::objects::{self, GROUP_LABEL, PODS_PER_NODE_MAX, Placement, ZONES};
use crate::programs::{Programs, Side};
use crate::report::{Figure, Figures};

pub(crate) fn nodes_for(pods: usize) -> usize {
    pods / 2
}

pub(crate) async fn measure(
    sandbox: &Sandbox,
    programs: &Programs,
    side: Side,
    placement: Placement,
    pods: usize,
) -> Result<Figures> {
    let client = control_plane::start(sandbox, programs).await?;
    sandbox.step("creating nodes and pods");
    create_all(&api(&client), (0..nodes_for(pods)).map(objects::node)).await?;
    create_all(&api(&client), (0..pods).map(|index| objects::pending_pod(index, placement))).await?;
    let mut watch = PodWatch::open(&client, "spec.nodeName!=").await;

    sandbox.step("waiting for all pods to be bound");
    let scheduler = control_plane::start_component(sandbox, programs, side, Component::Scheduler)?;
    let (mut bound, mut first) = (HashMap::new(), None);
    while bound.len() < pods {
        let change = watch.changes.next().await.ok_or_else(|| Error::new("the watch of pods has ended".to_owned()))?;
        first.get_or_insert_with(Instant::now);
        bound.insert(change.key(), change.object().clone());
    }
    let took = first.map(|first| first.elapsed()).unwrap_or_default();
    let cpu = scheduler.cpu_when_quiet().await?.since(&Cpu::default());

    let bindings = bound.values().map(|pod| (pod.label(GROUP_LABEL).unwrap_or_default(), pod.spec().node_name()));
    verify(placement, nodes_for(pods), bindings)?;
    Ok(Figures::from([
        (Figure::CpuPerPod, cpu.as_secs_f64() * 1e6 / pods as f64),
        (Figure::PodsPerSecond, (pods - 1) as f64 / took.as_secs_f64()),
        (Figure::Rss, scheduler.rss_mib()?),
    ]))
}

/// Checks the pairs of group and node name against the nodes' capacity and the pods' constraint.
fn verify<'a>(placement: Placement, nodes: usize, bindings: impl Iterator<Item = (&'a str, &'a str)>) -> Result<()> {
    let indexes: HashMap<_, _> = (0..nodes).map(|index| (objects::node_name(index), index)).collect();
    let mut groups_on_node = vec![Vec::new(); nodes];
    let mut zones_of_group = HashMap::<_, [usize; ZONES]>::new();
    for (group, node) in bindings {
        let index =
            *indexes.get(node).ok_or_else(|| Error::new(format!("a pod is bound to the unknown node {node:?}")))?;
        let neighbours = &mut groups_on_node[index];
        require(neighbours.len() < PODS_PER_NODE_MAX, format_args!("{node} has too many pods"))?;
        let is_allowed = placement != Placement::AntiAffinity || !neighbours.contains(&group);
        require(is_allowed, format_args!("{node} has two pods of {group}"))?;
        neighbours.push(group);
        zones_of_group.entry(group).or_default()[objects::zone(index)] += 1;
    }
    zones_of_group.into_iter().filter(|_| placement == Placement::Spread).try_for_each(|(group, mut zones)| {
        zones.sort_unstable();
        require(zones[ZONES - 1] - zones[0] <= 1, format_args!("{group} has {zones:?} pods in its zones"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(placement: Placement, bindings: &[(&str, &str)]) -> Option<String> {
        verify(placement, 10, bindings.iter().copied()).err().map(|error| error.to_string())
    }

    #[test]
    fn a_binding_needs_a_node_with_capacity() {
        assert_eq!(error(Placement::Plain, &[("a", "node-1"); 110]), None);
        assert_eq!(error(Placement::Plain, &[("a", "node-1"); 111]).unwrap(), "node-1 has too many pods");
        assert!(error(Placement::Plain, &[("a", "node-10")]).unwrap().contains("unknown node"));
    }

    #[test]
    fn ignoring_a_constraint_is_invalid() {
        let (same_node, same_zone) = ([("a", "node-1"); 2], [("a", "node-1"), ("a", "node-6"), ("b", "node-1")]);
        assert_eq!(error(Placement::AntiAffinity, &same_node).unwrap(), "node-1 has two pods of a");
        assert_eq!(error(Placement::AntiAffinity, &same_zone), None);
        assert_eq!(error(Placement::Spread, &same_zone).unwrap(), "a has [0, 0, 0, 0, 2] pods in its zones");
        assert_eq!(error(Placement::Spread, &[("a", "node-1"), ("a", "node-2"), ("b", "node-1")]), None);
    }
}
