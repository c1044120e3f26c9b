//! Pods that fill the nodes, so that any mistake of the scheduler overcommits one. Two of them fit a node.

use async_trait::async_trait;
use fairlead_client::rest::{Error, Propagation};
use fairlead_typed::core_v1::Pod;
use fairlead_typed::scheduling_v1::PriorityClass;
use fairlead_typed::{Kind as _, Quantity};

use crate::actor::{Actor, Me};
use crate::{NAMESPACE, pods};

/// 40 % of a fake node's 32 CPUs and 128 GiB.
const CPU: (&str, &str) = ("cpu", "12800m");
const MEMORY: (&str, &str) = ("memory", "51Gi");

const LOW: (&str, i64) = ("chaos-low", -10);
const HIGH: (&str, i64) = ("chaos-high", 1000);

async fn add(me: &Me, (resource, amount): (&str, &str), class: &str) -> Result<(), Error> {
    let mut spec = pods::spec(me).with_priority_class_name(class);
    for container in spec.containers_mut().iter_mut() {
        container.resources_mut().set_requests([(resource, Quantity::parse(amount).expect("a literal quantity"))]);
    }
    me.create(&me.object::<Pod>(NAMESPACE, &me.unique()).with_spec(spec)).await.map(drop)
}

/// The client's pods that are not terminating. Those that have failed are deleted.
async fn active(me: &Me) -> Result<Vec<Pod>, Error> {
    let mut all = me.own::<Pod>(NAMESPACE).await?;
    for failed in all.iter().filter(|pod| pod.is_finished() && !pod.is_terminating()) {
        me.delete(failed, Propagation::Background).await?;
    }
    all.retain(Pod::is_active);
    Ok(all)
}

/// Deletes one of the pods that are bound, and returns how many it has deleted.
async fn free_one(me: &Me, pods: &[Pod]) -> Result<usize, Error> {
    let bound: Vec<&Pod> = pods.iter().filter(|pod| !pod.spec().node_name().is_empty()).collect();
    let Some(pod) = me.pick(&bound) else { return Ok(0) };
    me.delete(*pod, Propagation::Background).await.map(|()| 1)
}

/// Every place on a node is taken by a ready pod, unless there are too few pods. All clients of a kind compete for the places.
async fn unfilled(me: &Me, resource: &str) -> Result<Vec<String>, Error> {
    let mut pods = me.api::<Pod>(NAMESPACE).list(&Default::default()).await?;
    pods.retain(|pod| {
        !pod.is_finished()
            && pod.spec().containers().iter().any(|each| each.resources().requests().contains_key(resource))
    });
    let wanted = pods.len().min(2 * me.nodes.len());
    let ready = pods.iter().filter(|pod| pod.is_ready() && !pod.is_terminating()).count();
    let mut unmet = Vec::from_iter((ready != wanted).then(|| format!("{ready} pods are ready where {wanted} fit")));
    let priority = |pod: &Pod| pod.spec().priority().unwrap_or_default();
    let lowest_ready = pods.iter().filter(|pod| pod.is_ready()).map(priority).min();
    let passed_over =
        pods.iter().filter(|pod| !pod.is_ready() && lowest_ready.is_some_and(|lowest| lowest < priority(pod)));
    unmet.extend(passed_over.map(|pod| format!("{} waits while a pod of lower priority runs", pod.name())));
    Ok(unmet)
}

pub(crate) struct Packing;

#[async_trait]
impl Actor for Packing {
    async fn step(&self, me: &Me) -> Result<(), Error> {
        let pods = active(me).await?;
        for _ in pods.len() - free_one(me, &pods).await?..me.size as usize {
            add(me, CPU, "").await?;
        }
        Ok(())
    }

    async fn unmet(&self, me: &Me) -> Result<Vec<String>, Error> {
        unfilled(me, CPU.0).await
    }
}

pub(crate) struct Preemption;

#[async_trait]
impl Actor for Preemption {
    async fn step(&self, me: &Me) -> Result<(), Error> {
        let (high, low): (Vec<Pod>, Vec<Pod>) =
            active(me).await?.into_iter().partition(|pod| pod.spec().priority_class_name() == HIGH.0);
        if low.is_empty() {
            for (name, value) in [LOW, HIGH] {
                me.ensure(&PriorityClass::named("", name).with_value(value)).await?;
            }
        }
        for _ in low.len()..me.size as usize {
            add(me, MEMORY, LOW.0).await?;
        }
        match me.below(2) == 0 || high.len() >= me.nodes.len() {
            true if !high.is_empty() => free_one(me, &high).await.map(drop),
            _ => add(me, MEMORY, HIGH.0).await,
        }
    }

    async fn unmet(&self, me: &Me) -> Result<Vec<String>, Error> {
        unfilled(me, MEMORY.0).await
    }
}
