//! Reports the member's version, capacity, network and orphans to the hub, whenever they have changed.

use std::collections::HashSet;
use std::convert::Infallible;
use std::time::Duration;

use fairlead_client::controller::Context;
use fairlead_client::rest::{self, Client, Selection};
use fairlead_client::typed::{Api, Informer};
use fairlead_federation_api::MEMBER;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{ConfigMap, Node, PersistentVolumeClaim, Pod};
use fairlead_typed::networking_v1::ServiceCIDR;
use fairlead_typed::policy_v1::PodDisruptionBudget;

use super::Agent;
use crate::Error;
use crate::clusterset::{Network, Peer};
use crate::kinds::{Amounts, KEPT, MemberReport, Report, member_namespace, named, with};
use crate::membership::apply;
use crate::plan::manifest::requests;

/// Lets many new orphans cost one report.
const BATCH_DELAY: Duration = Duration::from_millis(100);

pub(super) struct Caches {
    nodes: Informer<Node>,
    /// Those that have not finished.
    pub(super) pods: Informer<Pod>,
    pub(super) kept: Informer<PersistentVolumeClaim>,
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
    pub(super) fn new(context: &Context) -> Caches {
        let active =
            Selection { fields: "status.phase!=Succeeded,status.phase!=Failed".into(), ..Selection::default() };
        let kept = context.partial_informer("", Selection { labels: KEPT.into(), ..Selection::default() });
        Caches { nodes: context.informer(), pods: context.partial_informer("", active), kept }
    }

    pub(super) fn is_mounted(&self, claim: &PersistentVolumeClaim) -> bool {
        let pods = self.pods.lister().within(claim.namespace());
        let mut sources =
            pods.iter().flat_map(|pod| pod.spec().volumes()).filter_map(|it| it.persistent_volume_claim());
        sources.any(|source| source.claim_name() == claim.name())
    }

    pub(super) fn is_draining(&self, budget: &PodDisruptionBudget) -> bool {
        self.pods.lister().within(budget.namespace()).iter().any(|pod| {
            budget.spec().selector().is_some_and(|selector| selector.matches(pod.meta().labels()))
                && self.nodes.lister().named("", pod.spec().node_name()).is_some_and(|it| it.spec().unschedulable())
        })
    }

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
            ..Report::default()
        })
    }

    /// A member that is `held` has no orders, and finds its orphans from the Works of that API.
    pub(super) async fn report_capacity(&self, hub: &Client, member: &str, held: Option<&rest::Api>) -> Infallible {
        tokio::join!(self.caches.nodes.synced(), self.caches.pods.synced(), self.caches.kept.synced());
        drop(self.link.subscribe().wait_for(|link| link.is_some() || held.is_some()).await);
        let mut sent = None;
        loop {
            let send = async {
                let mut report = self.caches.measure(self.describe().await?);
                self.list_kept(held, &mut report).await?;
                if sent.take().as_ref() != Some(&report) {
                    apply::<MemberReport>(hub, &with(named(&member_namespace(member), MEMBER), "spec", &report))
                        .await?;
                }
                Ok::<_, Error>(report)
            };
            sent = send
                .await
                .inspect_err(|error| {
                    tracing::warn!(error = fairlead_errors::chain(error), "cannot report the capacity")
                })
                .ok();
            if tokio::time::timeout(self.settings.lease / 4, self.orphans_changed.notified()).await.is_ok() {
                tokio::time::sleep(BATCH_DELAY).await;
            }
        }
    }
}
