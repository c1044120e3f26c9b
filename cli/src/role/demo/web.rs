//! The demo's dashboard: serves it, and reports the processes, links, leaders and writes to it.

use std::cell::RefCell;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use fairlead_assembly::Component;
use fairlead_chaos_tests::cluster::process::Cluster;
use fairlead_dashboard::{Dashboard, Demo, Snapshot, Tier};
use fairlead_store_cli::access::Access;
use fairlead_store_cli::demo::{Actor as _, Clients, Report, Stats, describe};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::overview::leaders;
use super::plane::Plane;
use crate::role::dashboard;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
const LEASE_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct Web {
    pub(crate) dashboard: Dashboard,
    pub(crate) demo: Arc<Demo>,
    /// Of the running workload.
    pub(crate) writes: RefCell<Option<Arc<Stats>>>,
    clients: Clients,
}

impl Web {
    /// Also returns the commands of the page's buttons.
    pub(crate) async fn bind(
        cluster: &Cluster,
        plane: Option<&Plane>,
    ) -> anyhow::Result<(Web, mpsc::Receiver<String>)> {
        let kubernetes = plane.map(|plane| {
            let apiservers = plane.parts().iter().filter_map(|part| Some((part.name().to_owned(), part.url()?)));
            let cluster = dashboard::of_kubeconfig(plane.kubeconfig())?.with_server(&plane.config().server)?;
            anyhow::Ok(cluster.with_apiservers(apiservers.collect()))
        });
        let files = cluster.certificates().map(|certificates| certificates.client_files());
        let (ca, pair) = files.map(|[ca, certificate, key]| (ca, (certificate, key))).unzip();
        let store = Access::new(cluster.client_urls(), ca, pair);
        let mut settings = dashboard::settings(kubernetes.transpose()?, Some(store))?;
        let (demo, commands) = Demo::channel();
        settings.demo = Some(Arc::clone(&demo));
        let dashboard = dashboard::bind(settings, 0).await?;
        Ok((Web { dashboard, demo, writes: RefCell::default(), clients: Clients::of(cluster)? }, commands))
    }

    pub(crate) async fn run(&self, cluster: &Cluster, plane: Option<&Plane>) -> Infallible {
        let holders = RefCell::new(Vec::new());
        let read_leases = async {
            let Some(plane) = plane else { return };
            loop {
                // Without the API no Lease changes hands.
                if let Some(names) = leaders(plane).await {
                    holders.replace(names);
                }
                sleep(LEASE_INTERVAL).await;
            }
        };
        let sample = async {
            loop {
                let report = self.clients.ask(cluster).await;
                let mut snapshot = store_snapshot(cluster, &report);
                snapshot.writes = self.writes.borrow().as_deref().map(Stats::totals);
                if let Some(plane) = plane {
                    add_plane(&mut snapshot, plane, &holders.borrow());
                }
                self.demo.record(snapshot);
                sleep(SAMPLE_INTERVAL).await;
            }
        };
        tokio::select! {
            never = self.dashboard.serve() => never,
            (never, ()) = futures::future::join(sample, read_leases) => never,
        }
    }
}

fn store_snapshot(cluster: &Cluster, report: &Report) -> Snapshot {
    let (mut snapshot, faults) = (Snapshot::default(), cluster.links().faults());
    let (Ok(verdict) | Err(verdict)) = report.verdict();
    snapshot.verdict = Some((report.health(), verdict));
    let leader = report.leader_of_quorum();
    for (index, member) in cluster.members().iter().enumerate() {
        snapshot.add(member.name(), Tier::Store, describe(member.state()), leader == Some(member.name()));
        for peer in &cluster.members()[..index] {
            let is_cut = faults.iter().any(|(from, to, _)| from == member.name() && to == peer.name());
            snapshot.links.push((member.name().to_owned(), peer.name().to_owned(), is_cut));
        }
    }
    snapshot
}

fn add_plane(snapshot: &mut Snapshot, plane: &Plane, holders: &[(&str, String)]) {
    snapshot.holders = holders.iter().map(|(name, identity)| (identity.clone(), (*name).to_owned())).collect();
    for part in plane.parts() {
        let tiers = [(Component::Apiserver, Tier::Apiserver), (Component::Scheduler, Tier::Scheduler)];
        let tier =
            tiers.into_iter().find(|each| each.0.upstream() == part.program()).map_or(Tier::Controllers, |each| each.1);
        let is_leader = holders.iter().any(|(name, _)| *name == part.name()) && !part.is_stopped();
        snapshot.add(part.name(), tier, describe(part.state()), is_leader);
    }
    for node in plane.nodes() {
        snapshot.add(node.name(), Tier::Node, describe(node.state()), false);
    }
    let cut = plane.relays().faults().cut;
    for link in plane.relays().links().map(|(client, server)| (client.to_owned(), server.to_owned())) {
        let is_cut = cut.contains(&link);
        snapshot.links.push((link.0, link.1, is_cut));
    }
}
