//! The loop from informers to the kernel.
//!
//! An address counts only with the provider's IPAddress object, which is outside of every namespace and exists only for addresses
//! of the pool. So neither a Service's spec nor its status can make a node claim another address.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::Path;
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
use tokio::sync::watch;
use tokio::time::{Interval, MissedTickBehavior, sleep, timeout};

use crate::decisions::{Doubt, Open, Record, View};
use crate::election::TICK;
use crate::holder::Holder;
use crate::identity::ClusterId;
use crate::kernel::{self, Addresses};
use crate::owner::{Balancer, Grace, Member, hash, version};
use crate::{TABLE, guard, record};

/// How often the kernel's state is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// The least time between two passes.
const PAUSE: Duration = Duration::from_millis(50);
/// The pause after no Service was confirmed.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);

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
    /// The resource version of the last change of an IPAddress.
    last_claim_change: u64,
    grace: Grace,
    guard: Table,
    /// Whether the kernel may have the table, also from an earlier process. A node with no address in its subnets has none.
    may_have_guard: bool,
    holder: Holder,
    /// Those that the guard was last written for.
    doubts: Vec<Doubt>,
    settled: BTreeSet<Ipv4Addr>,
    ticks: Interval,
}

/// Announces the addresses that this node owns, and calls `report` with the current problems. It never returns.
///
/// Dropping the future leaves the addresses in the kernel until their lifetime ends.
pub async fn run(node: &str, context: &Context, report: impl Fn(Vec<String>)) {
    announce(node, context, &watch::Sender::default(), report).await;
}

/// Like [`run`], and keeps in the file `path` what the elections need after a restart.
pub async fn run_with_record(node: &str, context: &Context, path: &Path, report: impl Fn(Vec<String>)) {
    let (records, changes) = watch::channel(record::read(path).await);
    tokio::join!(announce(node, context, &records, report), record::keep(path, changes));
}

async fn announce(node: &str, context: &Context, records: &watch::Sender<Record>, report: impl Fn(Vec<String>)) {
    let holder = Holder::new(records.borrow().clone());
    let save = |holder: &Holder| {
        let new = holder.decisions.record();
        records.send_if_modified(|old| std::mem::replace(old, new) != *old);
    };
    let labels = format!("{ADDRESS_MANAGER_LABEL}={BARE_METAL_MANAGER}");
    let mut announcer = Announcer {
        node,
        claims: context.partial_informer("", Selection { labels, ..Selection::default() }),
        services: context.informer(),
        slices: context.informer(),
        nodes: context.informer(),
        last_node_change: 0,
        last_claim_change: 0,
        grace: Grace::default(),
        guard: Table::new(TABLE),
        may_have_guard: true,
        holder,
        doubts: Vec::new(),
        settled: BTreeSet::new(),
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
        save(&announcer.holder);
        report(problems.into_iter().chain(failure).collect());
        let synced = join_all(informers.iter().map(|informer| informer.synced()));
        failure = announcer.tick_until(async { drop(timeout(CHECK_INTERVAL, synced).await) }).await;
    }
    let (mut claims, mut services) = (announcer.claims.every_change(), announcer.services.changes(None));
    let (mut slices, mut nodes) = (announcer.slices.changes(None), announcer.nodes.every_change());
    let lister = announcer.services.lister();
    let is_local = |slice: &EndpointSlice| {
        let service = service_of(slice).and_then(|key| lister.get(&key));
        service.is_some_and(|service| service.spec().external_traffic_policy() == "Local")
    };
    let api = Api::<Service>::new(context.client());
    loop {
        let problems = announcer.pass().await.unwrap_or_else(|error| {
            // Without the guard no address is taken or renewed.
            announcer.holder.decisions.suspend();
            announcer.note_decisions();
            vec![error.0]
        });
        save(&announcer.holder);
        report(problems.into_iter().chain(failure).collect());
        let (doubted, mut confirmed) = (announcer.doubted(), Vec::new());
        let (mut last_node_change, mut last_claim_change) = (announcer.last_node_change, announcer.last_claim_change);
        let mut note = |delta: &Delta<Node>| last_node_change = version(delta.object().resource_version());
        let mut note_claim = |delta: &Delta<IPAddress>| last_claim_change = version(delta.object().resource_version());
        let due = async {
            tokio::select! {
                () = sleep(CHECK_INTERVAL) => {}
                () = confirm(&api, &doubted, &mut confirmed) => {}
                () = next_that(&mut claims, |delta| {
                    note_claim(delta);
                    true
                }) => {}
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
        skip_waiting(&mut claims, note_claim);
        skip_waiting(&mut services, |_| {});
        skip_waiting(&mut slices, |_| {});
        skip_waiting(&mut nodes, note);
        (announcer.last_node_change, announcer.last_claim_change) = (last_node_change, last_claim_change);
        for doubt in confirmed {
            announcer.holder.decisions.confirm(doubt);
        }
    }
}

/// Collects the doubts whose cached Service is also the apiserver's. It returns only if there are some.
async fn confirm(api: &Api<Service>, doubted: &[(Doubt, Cached<Service>)], confirmed: &mut Vec<Doubt>) {
    loop {
        for (doubt, cached) in doubted {
            let live = api.within(cached.namespace()).get(cached.name()).await.ok().flatten();
            confirmed.extend(live.filter(|live| live.resource_version() == cached.resource_version()).map(|_| *doubt));
        }
        if !confirmed.is_empty() {
            return;
        }
        sleep(CONFIRM_INTERVAL).await;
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
    fn note_decisions(&mut self) {
        (self.doubts, self.settled) = (self.holder.decisions.doubts(), self.holder.decisions.settled());
    }

    /// Runs the elections until `end` or a change of what the guard depends on, and returns their last failure.
    async fn tick_until(&mut self, end: impl Future<Output = ()>) -> Option<String> {
        let (mut end, mut failure) = (pin!(end), None);
        loop {
            tokio::select! {
                () = &mut end => return failure,
                _ = self.ticks.tick(), if !self.holder.is_idle => {
                    failure = self.holder.tick().await.err().map(|error| error.0).or(failure);
                    if self.holder.decisions.doubts() != self.doubts || self.holder.decisions.settled() != self.settled {
                        return failure;
                    }
                }
            }
        }
    }

    /// Without caches, keeps what an earlier process has announced, until any other node requests or holds it.
    async fn keep_held(&mut self) -> Result<Vec<String>> {
        self.note_decisions();
        let netlink = Netlink::connect()?;
        let addresses = Addresses::read(&netlink).await?;
        let problems = self.holder.update(&netlink, &addresses, None).await?;
        self.holder.renew(&netlink, &addresses).await?;
        Ok(problems)
    }

    fn load_balancer(&self, claim: &IPAddress) -> Option<Cached<Service>> {
        let parent = claim.spec().parent_ref()?;
        self.services.lister().named(parent.namespace(), parent.name()).filter(|service| is_load_balancer(service))
    }

    /// Each doubt with its cached Service.
    fn doubted(&self) -> Vec<(Doubt, Cached<Service>)> {
        let with_service = |doubt: &Doubt| {
            let claim = self.claims.lister().named("", &doubt.address.to_string())?;
            Some((*doubt, self.load_balancer(&claim)?))
        };
        self.doubts.iter().filter_map(with_service).collect()
    }

    /// The highest resource version of the Nodes.
    fn nodes_version(&self) -> u64 {
        let all = self.nodes.lister().list();
        all.iter().map(|node| version(node.resource_version())).fold(self.last_node_change, u64::max)
    }

    /// What the caches say, so far without this node's ranks, and the open addresses.
    fn view(&self) -> (View, Vec<Balancer>) {
        let (mut view, mut balancers) =
            (View { claims_version: self.last_claim_change, ..View::default() }, Vec::new());
        if let Some(slice) = self.slices.lister().named("default", "kubernetes") {
            let created = slice.creation_timestamp().and_then(|time| time.seconds.try_into().ok()).unwrap_or(0);
            view.cluster = ClusterId { created, current: hash(slice.uid().bytes()).max(1), previous: 0 };
        }
        for claim in self.claims.lister().list() {
            let (Ok(address), claimed) = (claim.name().parse(), version(claim.resource_version())) else { continue };
            view.claims.insert(address, claimed);
            let Some(service) = self.load_balancer(&claim) else { continue };
            let slices = slices_of(&self.slices.lister(), &Key::of(&service));
            let Some(balancer) = Balancer::new(address, &service, &slices) else { continue };
            let newest = balancer.version.max(claimed);
            if balancer.is_open() {
                view.open.insert(address, Open { version: newest, rank: None });
                balancers.push(balancer);
            } else {
                view.claims.insert(address, newest);
            }
        }
        (view, balancers)
    }

    /// Adds this node's ranks to `view`, and returns the addresses in its subnets, each with the interface's index. An address
    /// that belongs to a machine is left out and added to `problems`.
    async fn rank(
        &mut self,
        netlink: &Netlink,
        addresses: &Addresses,
        balancers: Vec<Balancer>,
        view: &mut View,
        problems: &mut Vec<String>,
    ) -> Result<Vec<(Balancer, u32)>> {
        let near = balancers.into_iter().filter_map(|each| addresses.subnet_of(each.address).map(|at| (each, at)));
        let (near, mut usable) = (Vec::from_iter(near), Vec::new());
        if near.is_empty() && self.holder.is_idle {
            return Ok(usable);
        }
        // The version comes first, so that the ranking is at least as new.
        view.nodes = self.nodes_version();
        if near.is_empty() {
            return Ok(usable);
        }
        let mut members: Vec<_> = self.nodes.lister().list().iter().map(|node| Member::of(node)).collect();
        self.grace.apply(&mut members, tokio::time::Instant::now().into_std());
        view.is_cordoned = members.iter().any(|member| member.is_cordoned && member.name == self.node);
        let gateways = kernel::gateways(netlink).await?;
        for (balancer, at) in near {
            let (address, rank) = (balancer.address, balancer.rank(self.node, at.address, &members));
            let purpose = match members.iter().find(|member| member.addresses.contains(&address)) {
                Some(member) => format!("an address of node {}", member.name),
                None if addresses.own.iter().any(|own| own.address.addr() == address) => "this node's".to_owned(),
                None if gateways.contains(&address) => "a gateway".to_owned(),
                None if [at.address.network(), at.address.broadcast()].contains(&address) => {
                    format!("reserved in {}", at.address.trunc())
                }
                None => {
                    view.open.entry(address).and_modify(|open| open.rank = rank);
                    usable.push((balancer, at.index));
                    continue;
                }
            };
            if matches!(rank, Some((0, _))) {
                problems.push(format!("{address} is not announced, because it is {purpose}; take it out of the pool"));
            }
        }
        Ok(usable)
    }

    /// Makes the kernel's state equal to the decisions, and returns the problems of single addresses.
    async fn pass(&mut self) -> Result<Vec<String>> {
        let (netlink, mut problems) = (Netlink::connect()?, Vec::new());
        let addresses = Addresses::read(&netlink).await?;
        let (mut view, balancers) = self.view();
        let usable = self.rank(&netlink, &addresses, balancers, &mut view, &mut problems).await?;
        // An address is released before its rules are removed, and taken only after they are written.
        problems.extend(self.holder.update(&netlink, &addresses, Some(&view)).await?);
        self.note_decisions();
        if !usable.is_empty() {
            self.may_have_guard = true;
            self.guard.verify().await;
            let is_open = |address| !self.doubts.iter().any(|doubt| doubt.address == address && doubt.is_closed);
            let balancers = usable.iter().map(|(it, index)| (it, *index, is_open(it.address)));
            self.guard.replace(guard::ruleset(balancers, &self.settled));
            self.guard.commit().await.during("write the rules for announced addresses")?;
        } else if self.may_have_guard {
            self.guard.invalidate();
            delete_table(TABLE).await.during("remove the rules for announced addresses")?;
            self.may_have_guard = false;
        }
        self.holder.renew(&netlink, &addresses).await?;
        problems.sort();
        problems.dedup();
        Ok(problems)
    }
}
