//! An administrator who drains nodes, and nodes that flap.

use async_trait::async_trait;
use fairlead_client::clock;
use fairlead_client::rest::{Error, ListOptions, Patch, Selection};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, NodeCondition, Pod};
use fairlead_typed::policy_v1::Eviction;

use crate::NAMESPACE;
use crate::actor::{Actor, Me};

async fn all(me: &Me) -> Result<Vec<Node>, Error> {
    me.api("").list(&ListOptions::default()).await
}

pub(crate) struct Drain;

/// Returns whether a node was cordoned.
async fn uncordon(me: &Me) -> Result<bool, Error> {
    let mut cordoned = all(me).await?;
    cordoned.retain(|node| node.spec().unschedulable());
    for node in &mut cordoned {
        node.spec_mut().set_unschedulable(false);
        me.api("").update(node).await?;
    }
    Ok(!cordoned.is_empty())
}

#[async_trait]
impl Actor for Drain {
    async fn step(&self, me: &Me) -> Result<(), Error> {
        let (false, Some(name)) = (uncordon(me).await?, me.pick(&me.nodes)) else { return Ok(()) };
        let mut patch = Node::default();
        patch.spec_mut().set_unschedulable(true);
        me.api::<Node>("").patch(name, &Patch::Merge(patch.into_object().fields)).await?;
        let selection = Selection { fields: format!("spec.nodeName={name}"), ..Selection::default() };
        let pods = me.api::<Pod>(NAMESPACE);
        for pod in pods.list(&ListOptions { selection, ..ListOptions::default() }).await? {
            if pod.is_active() && pod.controller().is_none_or(|owner| owner.kind() != "DaemonSet") {
                let mut eviction = Eviction::named(NAMESPACE, pod.name());
                eviction.delete_options_mut().preconditions_mut().set_uid(pod.uid());
                match pods.submit(pod.name(), "eviction", &eviction).await {
                    Err(error) if error.is_not_found() || error.is_conflict() => {}
                    result => result?,
                }
            }
        }
        Ok(())
    }

    async fn settle(&self, me: &Me) -> Result<(), Error> {
        uncordon(me).await.map(drop)
    }
}

pub(crate) struct Flapping;

#[async_trait]
impl Actor for Flapping {
    async fn step(&self, me: &Me) -> Result<(), Error> {
        let nodes = all(me).await?;
        let (true, Some(node)) = (nodes.iter().all(Node::is_ready), me.pick(&nodes)) else { return Ok(()) };
        let condition = NodeCondition::default().with_type("Ready").with_status("False").with_reason("Flapping");
        let mut node = node.clone();
        node.status_mut()
            .set_condition(condition.with_last_heartbeat_time(clock::now()).with_last_transition_time(clock::now()));
        me.api("").subresource("status").update(&node).await.map(drop)
    }

    async fn unmet(&self, me: &Me) -> Result<Vec<String>, Error> {
        let nodes = all(me).await?;
        let is_well = |name: &String| {
            nodes.iter().any(|node| node.name() == name && node.is_ready() && node.spec().taints().is_empty())
        };
        Ok(me
            .nodes
            .iter()
            .filter(|name| !is_well(name))
            .map(|name| format!("{name} is missing, not ready or tainted"))
            .collect())
    }
}
