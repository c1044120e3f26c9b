//! The loop from informers to the kernel.
//!
//! An address counts only with the provider's IPAddress object, which is outside of every namespace and exists only for addresses
//! of the pool. So neither a Service's spec nor its status can make a node claim another address.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::pin::pin;
use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::controller::Context;
use fairlead_client::rest::Selection;
use fairlead_client::typed::{Api, Cached, Changes, Delta, Informer};
use fairlead_cni::netlink::Netlink;
use fairlead_cni::{During as _, Result};
use fairlead_nft::{Table, delete_table};
use fairlead_services::{ADDRESS_MANAGER_LABEL, BARE_METAL_MANAGER, service_of, slices_of};
use fairlead_typed::Kind;
use fairlead_typed::core_v1::{Node, Service};
use fairlead_typed::discovery_v1::EndpointSlice;
use fairlead_typed::networking_v1::IPAddress;
use futures::FutureExt as _;
use futures::future::join_all;
use tokio::time::{Interval, MissedTickBehavior, sleep, timeout};

use crate::election::{Priority, Standing, TICK, WATCHERS};
use crate::holder::Holder;
use crate::kernel::{self, Addresses, Attachment};
use crate::owner::{Balancer, Member, version};
use crate::{TABLE, guard};

/// How often the kernel's state is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// The least time between two passes.
const PAUSE: Duration = Duration::from_millis(50);

fn is_load_balancer(service: &Service) -> bool {
    service.spec().type_() == "LoadBalancer"
}

struct Announcer<'a> {
    node: &'a str,
    claims: Informer<IPAddress>,
    services: Informer<Service>,
    slices: Informer<EndpointSlice>,
    nodes: Informer<Node>,
    /// The resource version of the last change of a Node. If that was a deletion, no cached Node has it.
    last_node_change: u64,
    guard: Table,
    /// Whether the kernel may have the table, also from an earlier process. A node that watches no address has none.
    may_have_guard: bool,
    holder: Holder,
    ticks: Interval,
}

/// Announces the addresses that this node owns, and calls `report` with the current problems. It never returns.
///
/// Dropping the future leaves the addresses in the kernel until their lifetime ends.
pub async fn run(node: &str, context: &Context, report: impl Fn(Vec<String>)) {
    let labels = format!("{ADDRESS_MANAGER_LABEL}={BARE_METAL_MANAGER}");
    let mut announcer = Announcer {
        node,
        claims: context.partial_informer("", Selection { labels, ..Selection::default() }),
        services: context.informer(),
        slices: context.informer(),
        nodes: context.informer(),
        last_node_change: 0,
        guard: Table::new(TABLE),
        may_have_guard: true,
        holder: Holder::default(),
        ticks: tokio::time::interval(TICK),
    };
    announcer.ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let informers = [
        announcer.claims.untyped(),
        announcer.services.untyped(),
        announcer.slices.untyped(),
        announcer.nodes.untyped(),
    ];
    let (informers, mut failure) = (informers.map(Clone::clone), None);
    while !informers.iter().all(|informer| informer.is_synced()) {
        let problems = announcer.keep_held().await.unwrap_or_else(|error| vec![error.0]);
        report(problems.into_iter().chain(failure).collect());
        let synced = join_all(informers.iter().map(|informer| informer.synced()));
        failure = announcer.tick_until(async { drop(timeout(CHECK_INTERVAL, synced).await) }).await;
    }
    let (mut claims, mut services) = (announcer.claims.changes(None), announcer.services.changes(None));
    let (mut slices, mut nodes) = (announcer.slices.changes(None), announcer.nodes.changes(None));
    let lister = announcer.services.lister();
    let is_local = |slice: &EndpointSlice| {
        let service = service_of(slice).and_then(|key| lister.get(&key));
        service.is_some_and(|service| service.spec().external_traffic_policy() == "Local")
    };
    let api = Api::<Service>::new(context.client());
    loop {
        let problems = announcer.pass().await.unwrap_or_else(|error| vec![error.0]);
        report(problems.into_iter().chain(failure).collect());
        let (withdrawn, mut confirmed, mut last_node_change) = (announcer.withdrawn(), Vec::new(), None);
        let mut note = |delta: &Delta<Node>| last_node_change = Some(version(delta.object().resource_version()));
        let due = async {
            tokio::select! {
                () = sleep(CHECK_INTERVAL) => {}
                () = confirm(&api, &withdrawn, &mut confirmed) => {}
                () = next_that(&mut claims, |_| true) => {}
                () = next_that(&mut services, |delta| delta.states().any(|service| is_load_balancer(service))) => {}
                () = next_that(&mut slices, |delta| delta.states().any(|slice| is_local(slice))) => {}
                () = next_that(&mut nodes, |delta| {
                    note(delta);
                    !matches!(delta, Delta::Updated { old, new } if Member::of(old) == Member::of(new))
                }) => {}
            }
            // One pass covers all changes that are waiting.
            sleep(PAUSE).await;
        };
        failure = announcer.tick_until(due).await;
        skip_waiting(&mut claims, |_| {});
        skip_waiting(&mut services, |_| {});
        skip_waiting(&mut slices, |_| {});
        skip_waiting(&mut nodes, note);
        announcer.last_node_change = last_node_change.unwrap_or(announcer.last_node_change);
        for address in confirmed {
            announcer.holder.confirm(address);
        }
    }
}

/// Collects the addresses whose cached Service is also the apiserver's. It returns only if there are some.
async fn confirm(api: &Api<Service>, withdrawn: &[(Ipv4Addr, Cached<Service>)], confirmed: &mut Vec<Ipv4Addr>) {
    for (address, cached) in withdrawn {
        let live = api.within(cached.namespace()).get(cached.name()).await.ok().flatten();
        confirmed.extend(live.filter(|live| live.resource_version() == cached.resource_version()).map(|_| *address));
    }
    if confirmed.is_empty() {
        std::future::pending::<()>().await;
    }
}

async fn next_that<K: Kind>(changes: &mut Changes<K>, mut matters: impl FnMut(&Delta<K>) -> bool) {
    while let Some(delta) = changes.next().await {
        if matters(&delta) {
            return;
        }
    }
    std::future::pending().await
}

fn skip_waiting<K: Kind>(changes: &mut Changes<K>, mut note: impl FnMut(&Delta<K>)) {
    while let Some(delta) = changes.next().now_or_never().flatten() {
        note(&delta);
    }
}

impl Announcer<'_> {
    /// Runs the elections until `end`, and returns their last failure.
    async fn tick_until(&mut self, end: impl Future<Output = ()>) -> Option<String> {
        let (mut end, mut failure) = (pin!(end), None);
        loop {
            tokio::select! {
                () = &mut end => return failure,
                _ = self.ticks.tick(), if !self.holder.is_idle() => {
                    failure = self.holder.tick().await.err().map(|error| error.0).or(failure);
                }
            }
        }
    }

    /// Without caches, keeps what an earlier process has announced, until any other node requests or holds it.
    async fn keep_held(&mut self) -> Result<Vec<String>> {
        let standing = Standing { rank: WATCHERS, priority: Priority::default(), cluster: self.holder.cluster };
        let netlink = Netlink::connect()?;
        let addresses = Addresses::read(&netlink).await?;
        let held =
            addresses.held.keys().filter_map(|address| Some((*address, addresses.subnet_of(*address)?, standing)));
        let held = Vec::from_iter(held);
        self.holder.watch(&netlink, &addresses, &held).await
    }

    fn load_balancer(&self, claim: &IPAddress) -> Option<Cached<Service>> {
        let parent = claim.spec().parent_ref()?;
        self.services.lister().named(parent.namespace(), parent.name()).filter(|service| is_load_balancer(service))
    }

    /// The addresses that another node has withdrawn, each with the Service that the caches still have for it.
    fn withdrawn(&self) -> Vec<(Ipv4Addr, Cached<Service>)> {
        let with_service = |address: Ipv4Addr| {
            let claim = self.claims.lister().named("", &address.to_string())?;
            Some((address, self.load_balancer(&claim)?))
        };
        self.holder.withdrawn().filter_map(with_service).collect()
    }

    /// The highest resource version of the Nodes.
    fn nodes_version(&self) -> u64 {
        let all = self.nodes.lister().list();
        all.iter().map(|node| version(node.resource_version())).fold(self.last_node_change, u64::max)
    }

    fn balancers(&self) -> Vec<Balancer> {
        let balancer = |claim: &IPAddress| {
            let service = self.load_balancer(claim)?;
            let slices = slices_of(&self.slices.lister(), &Key::of(&service));
            Balancer::new(claim.name().parse().ok()?, &service, &slices)
        };
        self.claims.lister().list().iter().filter_map(|claim| balancer(claim)).collect()
    }

    /// What this node must hold or watch, and where. An address that belongs to a machine is left out and added to `problems`.
    async fn watched<'a>(
        &self,
        netlink: &Netlink,
        addresses: &'a Addresses,
        balancers: Vec<Balancer>,
        problems: &mut Vec<String>,
    ) -> Result<Vec<(Balancer, &'a Attachment, Standing)>> {
        let near = balancers.into_iter().filter_map(|each| addresses.subnet_of(each.address).map(|at| (each, at)));
        let near: Vec<_> = near.collect();
        if near.is_empty() {
            return Ok(Vec::new());
        }
        // The version comes first, so that the ranking is at least as new.
        let (nodes, cluster) = (self.nodes_version(), self.holder.cluster);
        let all = self.nodes.lister().list();
        let members: Vec<_> = all.iter().map(|node| Member::of(node)).collect();
        let ranked = near.into_iter().filter_map(|(balancer, at)| {
            let (rank, score) = balancer.rank(self.node, at.address, &members)?;
            let standing = Standing { rank, priority: Priority { nodes, service: balancer.version, score }, cluster };
            (rank < WATCHERS || addresses.held.contains_key(&balancer.address)).then_some((balancer, at, standing))
        });
        let mut watched: Vec<_> = ranked.collect();
        let gateways = if watched.is_empty() { BTreeSet::new() } else { kernel::gateways(netlink).await? };
        watched.retain(|(Balancer { address, .. }, at, standing)| {
            let purpose = match members.iter().find(|member| member.addresses.contains(address)) {
                Some(member) => format!("an address of node {}", member.name),
                None if addresses.own.iter().any(|own| own.address.addr() == *address) => "this node's".to_owned(),
                None if gateways.contains(address) => "a gateway".to_owned(),
                None if [at.address.network(), at.address.broadcast()].contains(address) => {
                    format!("reserved in {}", at.address.trunc())
                }
                None => return true,
            };
            let problem = || format!("{address} is not announced, because it is {purpose}; take it out of the pool");
            problems.extend((standing.rank == 0).then(problem));
            false
        });
        Ok(watched)
    }

    /// Makes the kernel's state equal to the caches, and returns the problems of single addresses.
    async fn pass(&mut self) -> Result<Vec<String>> {
        let (netlink, mut problems) = (Netlink::connect()?, Vec::new());
        let addresses = Addresses::read(&netlink).await?;
        if let Some(slice) = self.slices.lister().named("default", "kubernetes") {
            self.holder.cluster.observe(slice.uid());
        }
        let balancers = self.balancers();
        let open: BTreeSet<_> = balancers.iter().filter(|each| each.is_open()).map(|each| each.address).collect();
        let watched = self.watched(&netlink, &addresses, balancers, &mut problems).await?;
        let wanted: BTreeSet<_> = watched.iter().map(|(balancer, ..)| balancer.address).collect();
        let nodes = if self.holder.is_idle() { 0 } else { self.nodes_version() };
        // An address is guarded for as long as it is watched. Without the guard none is taken or renewed.
        self.holder.retain(&netlink, &addresses, &wanted, &open, nodes).await?;
        if !wanted.is_empty() {
            self.may_have_guard = true;
            self.guard.verify().await;
            self.guard.replace(guard::ruleset(watched.iter().map(|(balancer, ..)| balancer)));
            if let Err(error) = self.guard.commit().await.during("write the rules for announced addresses") {
                self.holder.suspend();
                return Err(error);
            }
        } else if self.may_have_guard {
            self.guard.invalidate();
            delete_table(TABLE).await.during("remove the rules for announced addresses")?;
            self.may_have_guard = false;
        }
        let watched = Vec::from_iter(watched.iter().map(|(balancer, at, standing)| (balancer.address, *at, *standing)));
        problems.extend(self.holder.watch(&netlink, &addresses, &watched).await?);
        problems.sort();
        problems.dedup();
        Ok(problems)
    }
}
