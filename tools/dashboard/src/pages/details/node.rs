//! A node's taints, addresses and Lease, and its capacity beside what its pods request.

use fairlead_client::typed::resource;
use fairlead_inspect::Target;
use fairlead_typed::Kind as _;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::{Node, Pod, PodSpec};
use fairlead_typed::pod::Resources;
use maud::{Html, html};

use super::{chips, pairs, row};
use crate::cluster::by_fields;
use crate::problem::{Cause, Result};
use crate::{Cluster, ui};

const PODS_MAX: u32 = 1000;

/// As `kubectl taint` takes it.
pub(super) fn taint(key: &str, value: &str, effect: &str) -> String {
    let part = |separator, text: &str| if text.is_empty() { String::new() } else { format!("{separator}{text}") };
    format!("{key}{}{}", part('=', value), part(':', effect))
}

async fn lease(cluster: &Cluster, node: &str) -> Html {
    let target = Target::new(resource::<Lease>(), "kube-node-lease", node);
    match cluster.get(&target).await.map(Lease::from_object) {
        Ok(lease) => html! {
            a href=(ui::target_url(&target)) { "Renewed " (ui::ago(lease.spec().renew_time())) }
            @if let Some(holder) = lease.spec().holder_identity() { " by " (ui::clip(holder, 200)) }
        },
        Err(problem) => html! { span.soft { (problem.message) } },
    }
}

pub(super) async fn card(cluster: &Cluster, node: &Node) -> Html {
    let lease = lease(cluster, node.name()).await;
    let (spec, info) = (node.spec(), node.status().node_info());
    let taints = chips(spec.taints().iter().map(|each| taint(each.key(), each.value(), each.effect())));
    let rows = html! {
        (row("Taints", if spec.taints().is_empty() { html! { "None" } } else { taints }))
        (row("Lease", lease))
        (row("Addresses", chips(node.status().addresses().iter().map(|each| format!("{} {}", each.type_(), each.address())))))
        (row("Pod CIDRs", chips(spec.pod_cidrs())))
        (row("Provider ID", spec.provider_id()))
        (row("Operating system", info.operating_system()))
        (row("Architecture", info.architecture()))
        (row("Machine ID", info.machine_id()))
        (row("System UUID", info.system_uuid()))
        (row("Boot ID", info.boot_id()))
    };
    pairs("Node", rows)
}

async fn unfinished_pods(cluster: &Cluster, node: &str) -> Result<Vec<Pod>> {
    let selection = by_fields(format!("spec.nodeName={node},status.phase!=Succeeded,status.phase!=Failed"));
    let list = cluster.first(&resource::<Pod>(), "", selection, PODS_MAX).await?;
    if !list.continued.is_empty() {
        return Err(Cause::Invalid.with(format!("the node has more than {PODS_MAX} pods")));
    }
    Ok(list.items.into_iter().map(Pod::from_object).collect())
}

fn amount(resource: &str, amount: f64) -> String {
    match resource {
        "cpu" => ui::cores(amount),
        _ if matches!(resource, "memory" | "ephemeral-storage") || resource.starts_with("hugepages-") => {
            ui::bytes(amount)
        }
        _ => amount.to_string(),
    }
}

fn sum(pods: &[Pod], resource: &str, amounts: fn(&PodSpec) -> Resources) -> f64 {
    pods.iter().filter_map(|pod| amounts(pod.spec()).remove(resource)).fold(0.0, |sum, each| sum + ui::number(&each))
}

pub(super) async fn capacity(cluster: &Cluster, node: &Node) -> Html {
    let pods = unfinished_pods(cluster, node.name()).await;
    let rows = html! {
        @for (name, capacity) in node.status().capacity().iter() {
            @let allocatable = node.status().allocatable().get(name).map_or(0.0, |each| ui::number(&each));
            tr {
                td { (name) } td { (amount(name, ui::number(&capacity))) } td { (amount(name, allocatable)) }
                @if let Ok(pods) = &pods {
                    @let requested = if name == "pods" { pods.len() as f64 } else { sum(pods, name, PodSpec::requests) };
                    td { (ui::meter(requested, allocatable, &amount(name, requested))) }
                    td { @if name != "pods" { (amount(name, sum(pods, name, PodSpec::limits))) } }
                } @else { td.soft colspan="2" { "–" } }
            }
        }
    };
    let body = html! {
        (ui::table(&["Resource", "Capacity", "Allocatable", "Requests", "Limits"], rows, "The node reports no capacity."))
        @if let Err(problem) = &pods { footer { "Requests are not known: " (problem.message) } }
    };
    ui::card("Resources", body)
}
