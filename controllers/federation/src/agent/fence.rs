//! Lets at-most-one pods run only while the member's Lease lasts.
//!
//! Such a pod is created with a scheduling gate. The agent removes the gate and stamps the pod with the end of its permit, extends
//! that with each heartbeat, and deletes the pod when it has passed. A Fairlead node stops the pod then by itself, agent or not.

use std::convert::Infallible;
use std::time::Duration;

use fairlead_api::time::{Instant, Precision};
use fairlead_client::cache::Key;
use fairlead_client::clock;
use fairlead_client::rest::{Client, DeleteOptions, Error, ListOptions, Selection, found};
use fairlead_client::typed::{Api, Lister};
use fairlead_client::workqueue::Queue;
use fairlead_services::{RUN_UNTIL, run_until};
use fairlead_typed::core_v1::{Node, Pod};
use fairlead_typed::{InstantExt as _, Kind as _};

use super::{Agent, Handle, Link, queue, serve};
use crate::kinds::{AT_MOST_ONE, Order, WorkSpec};

pub(super) fn is_gated(pod: &Pod) -> bool {
    pod.spec().scheduling_gates().iter().any(|gate| gate.name() == AT_MOST_ONE)
}

/// A restored hub may have forgotten a permit of another member. That has ended by now.
pub(super) fn may_start(link: &Link, work: &WorkSpec) -> bool {
    work.at_most_one.is_none_or(|fence| link.since.elapsed() >= Duration::from_secs(fence.seconds))
}

/// For a member that leaves: no agent will delete these pods when their permits end, and upstream's kubelet ignores permits.
pub(crate) async fn delete_permitted_pods(member: &Client) -> Result<(), Error> {
    let (api, mut options) = (Api::<Pod>::new(member), ListOptions::default());
    options.selection.labels = AT_MOST_ONE.into();
    let (pods, mut result) = (api.list(&options).await?, Ok(()));
    for pod in pods.iter().filter(|pod| !is_gated(pod) && !pod.is_finished()) {
        let deleted = api.within(pod.namespace()).delete(pod.name(), &DeleteOptions::default()).await;
        result = result.and(found(deleted).map(drop));
    }
    result
}

impl Agent {
    pub(super) async fn fence(&self) -> Infallible {
        let pods =
            self.context.partial_informer::<Pod>("", Selection { labels: AT_MOST_ONE.into(), ..Selection::default() });
        let (queue, lister, api) =
            (&queue("federation_fence", &self.metrics), &pods.lister(), &Api::new(&self.client().with_own_rate()));
        let (mut changes, mut link) = (pods.every_change(), self.link.subscribe());
        let enqueue = async {
            loop {
                tokio::select! {
                    Some(delta) = changes.next() => queue.add(delta.key().to_string()),
                    _ = link.changed() => lister.list().iter().for_each(|pod| queue.add(Key::of(pod).to_string())),
                }
            }
        };
        let handle: Handle<'_> = &|key| Box::pin(self.fence_pod(key, lister, api, queue));
        tokio::select! {
            never = enqueue => never,
            never = serve(queue, "fence a pod", handle) => never,
        }
    }

    /// Why the deletion of these pods cannot be confirmed. Waiting is no proof: a node whose agent has died still runs them.
    pub(super) fn unconfirmed(&self, pods: &[Pod]) -> Option<String> {
        let nodes = self.context.informer::<Node>().lister();
        let node = pods.iter().filter_map(|pod| nodes.named("", pod.spec().node_name())).find(|it| !it.is_ready())?;
        Some(format!(
            "node {} is not Ready and may still run it; once the machine is off, delete that Node or give it the taint \
             node.kubernetes.io/out-of-service:NoExecute",
            node.name()
        ))
    }

    /// The end of the permit that a pod can get now.
    fn permit(&self, pod: &Pod) -> Option<Instant> {
        let (link, order) = (self.link.borrow().clone()?, self.order(pod.label(AT_MOST_ONE)?)?);
        let is_granted = order.spec.order == Order::Apply && (!is_gated(pod) || may_start(&link, &order.spec));
        is_granted.then_some(link.permit)
    }

    async fn fence_pod(
        &self,
        key: String,
        pods: &Lister<Pod>,
        api: &Api<Pod>,
        queue: &Queue<String>,
    ) -> Result<(), Error> {
        let (namespace, name) = key.split_once('/').unwrap_or_default();
        let Some(pod) = pods.named(namespace, name).filter(|pod| !pod.is_terminating()) else { return Ok(()) };
        let (permit, now) = (self.permit(&pod), clock::now());
        let until = run_until(&pod).unwrap_or(Instant::MIN);
        // A Job keeps its finished pods. Those that a node has stopped would pile up.
        if pod.is_finished() && pod.status().reason() != fairlead_services::PERMIT_EXPIRED {
            return Ok(());
        }
        if !is_gated(&pod) {
            if until <= now || pod.is_finished() {
                tracing::warn!(pod = key, "deleting an at-most-one pod whose permit has ended");
                return found(api.within(namespace).delete(name, &DeleteOptions::of(&pod)).await).map(drop);
            }
            queue.add_after(key.clone(), until.since(now));
        }
        // Orders bring extra heartbeats, which need not each cost a write.
        if let Some(permit) = permit.filter(|permit| *permit > now && permit.since(until) >= self.settings.lease / 16) {
            let mut pod = pod.to_mut();
            pod.spec_mut().scheduling_gates_mut().retain(|gate| gate.name() != AT_MOST_ONE);
            pod.meta_mut().annotations_mut().insert(RUN_UNTIL, permit.format(Precision::Micros));
            found(api.update(&pod).await)?;
        }
        Ok(())
    }
}
