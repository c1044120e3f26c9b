//! Reports the member's version, capacity, network and orphans to the hub, whenever they have changed.

use std::collections::HashSet;
use std::convert::Infallible;

use fairlead_client::rest::{self, Client, Selection};
use fairlead_client::typed::{Api, Informer};
use fairlead_federation_api::MEMBER;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{ConfigMap, Node, Pod};
use fairlead_typed::networking_v1::ServiceCIDR;

use super::Agent;
use crate::Error;
use crate::clusterset::{Network, Peer};
use crate::kinds::{Amounts, MemberReport, Report, member_namespace, named, with};
use crate::membership::apply;
use crate::plan::manifest::requests;

pub(super) struct Caches {
    nodes: Informer<Node>,
    pods: Informer<Pod>,
}

fn add(sum: Amounts, more: Amounts) -> Amounts {
    std::array::from_fn(|at| sum[at].saturating_add(more[at]))
}

fn allocatable(node: &Node) -> Amounts {
    let amount = |name| node.status().allocatable().get(name);
    let whole = |name| amount(name).map_or(0, |it| it.value());
    [amount("cpu").map_or(0, |it| it.milli_value()), whole("memory"), whole("pods")]
}

fn peer(node: &Node) -> Option<Peer> {
    let mut addresses = node.status().addresses().iter().filter(|address| address.type_() == "InternalIP");
    Some(Peer {
        address: addresses.find_map(|address| address.address().parse().ok())?,
        pods: node.spec().pod_cidrs().iter().find(|cidr| !cidr.contains(':'))?.into(),
        key: node.annotation(fairlead_services::WIREGUARD_KEY).unwrap_or_default().into(),
    })
}

impl Caches {
    fn measure(&self, mut report: Report) -> Report {
        let (nodes, pods) = (self.nodes.lister().list(), self.pods.lister().list());
        let takes_pods = |node: &Node| node.spec().taints().iter().all(|taint| taint.effect() == "PreferNoSchedule");
        let usable = || nodes.iter().filter(|node| node.is_ready() && takes_pods(node));
        // Pods that wait for a node will take capacity too.
        let names: HashSet<&str> = usable().map(|node| node.name()).chain([""]).collect();
        let counted = pods.iter().filter(|pod| names.contains(pod.spec().node_name()));
        let used = counted.map(|pod| requests(pod.spec())).fold([0; 3], add);
        report.allocatable = usable().map(|node| allocatable(node)).fold([0; 3], add);
        report.free = std::array::from_fn(|at| report.allocatable[at].saturating_sub(used[at]).max(0));
        (report.nodes, report.ready_nodes) =
            (nodes.len() as i64, nodes.iter().filter(|it| it.is_ready()).count() as i64);
        if let Some(network) = &mut report.network {
            network.nodes = nodes.iter().filter_map(|node| peer(node)).collect();
        }
        report
    }
}

impl Agent {
    pub(super) fn watch_capacity(&self) -> Caches {
        let active =
            Selection { fields: "status.phase!=Succeeded,status.phase!=Failed".into(), ..Selection::default() };
        Caches { nodes: self.context.informer(), pods: self.context.partial_informer("", active) }
    }

    /// A range that is not known stays empty, which the hub reports.
    async fn ranges(&self) -> Result<Network, Error> {
        let info = Api::<ConfigMap>::new(self.client()).within("kube-public").get("cluster-info").await?;
        let published = info.as_ref().and_then(|info| info.data().get("cluster-cidr")).unwrap_or_default();
        let services = Api::<ServiceCIDR>::new(self.client()).get("kubernetes").await?;
        let services = services.iter().flat_map(|it| it.spec().cidrs()).find(|cidr| !cidr.contains(':'));
        let pods = self.settings.cluster_cidr.map_or_else(|| published.into(), |cidr| cidr.to_string());
        Ok(Network { pods, services: services.unwrap_or_default().into(), nodes: Vec::new() })
    }

    async fn describe(&self) -> Result<Report, Error> {
        let version = self.client().get_raw("/version".into(), String::new(), "application/json").await?;
        let version: serde_json::Value = serde_json::from_slice(&version).unwrap_or_default();
        Ok(Report {
            version: version["gitVersion"].as_str().unwrap_or_default().into(),
            network: if self.settings.clusterset { Some(self.ranges().await?) } else { None },
            orphans: self.orphans(),
            ..Report::default()
        })
    }

    pub(super) async fn report_capacity(&self, caches: &Caches, hub: &Client, member: &str) -> Infallible {
        tokio::join!(caches.nodes.synced(), caches.pods.synced());
        drop(self.link.subscribe().wait_for(Option::is_some).await);
        let mut sent = None;
        loop {
            let send = async {
                let report = caches.measure(self.describe().await?);
                if sent.take().as_ref() != Some(&report) {
                    apply::<MemberReport>(hub, &with(named(&member_namespace(member), MEMBER), "spec", &report))
                        .await?;
                }
                Ok::<_, Error>(report)
            };
            sent = send
                .await
                .inspect_err(|error| tracing::warn!(error = rest::chain(error), "cannot report the capacity"))
                .ok();
            tokio::time::sleep(self.settings.lease / 4).await;
        }
    }
}
