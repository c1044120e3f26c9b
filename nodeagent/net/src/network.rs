//! Starts the parts of a node's network, and collects their state.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use fairlead_client::controller::Context;
use fairlead_client::rest::Client;
use fairlead_cni::netlink::{Netlink, sysctl};
use fairlead_cni::{Attachment, BRIDGE_PREFIX, Error, PodRules, ROUTED_PREFIX, Result, Sandbox};
use fairlead_nft::{Interface, Table, delete_table};
use fairlead_policy_rules::Enforcer;
use fairlead_proxy::Proxy;
use fairlead_sync::Mutex;
use fairlead_typed::discovery_v1::EndpointSlice;
use ipnet::IpNet;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::data_plane::{Launch, Supervisor};
use crate::gate::{Enforcement, Gate, for_policy};
use crate::health::Health;
use crate::problems::{CHECK_INTERVAL, Problems};
use crate::reachability::{self, Reachability};
use crate::routing::Routing;
use crate::{Backend, Claim, Options, Settings, Status, checks};

/// For a node whose address is on no interface yet.
const ASSUMED_MTU: u32 = 1500;

/// The network of one node.
#[derive(Debug)]
pub struct Network {
    settings: Settings,
    options: Options,
    attachment: Attachment,
    node: String,
    address: watch::Sender<Ipv4Addr>,
    mtu: u32,
    gate: Arc<Gate>,
    status: watch::Sender<Status>,
    health: watch::Sender<Health>,
    data_plane: Supervisor,
    reachability: Reachability,
    /// The nodes that routes lead to; `None` until all are known.
    gateways: watch::Sender<Option<BTreeSet<Ipv4Addr>>>,
    _claim: Claim,
}

/// Runs a part on a task of its own, so that its work delays no other.
pub(crate) async fn spawned<T: Send + 'static>(part: impl Future<Output = T> + Send + 'static) -> T {
    AbortOnDropHandle::new(fairlead_task::spawn(part))
        .await
        .unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

/// Otherwise traffic between the pods on a bridge passes no rule. Pods have link-local IPv6 addresses in any case.
fn filter_bridges() -> Result<()> {
    let set = ["bridge/bridge-nf-call-iptables", "bridge/bridge-nf-call-ip6tables"]
        .iter()
        .try_for_each(|name| sysctl(name, "1"));
    set.map_err(|error| Error(format!("{error}; load the kernel module br_netfilter")))
}

/// Calls `report` with the value now and after each change.
async fn follow<T>(mut values: watch::Receiver<T>, report: impl Fn(&T)) {
    values.mark_changed();
    while values.changed().await.is_ok() {
        report(&values.borrow_and_update());
    }
}

impl Network {
    /// Checks the settings against the node's addresses. It changes nothing in the kernel.
    ///
    /// # Errors
    /// If the node has no usable IPv4 address, or another agent runs the network of this network namespace.
    pub async fn new(
        settings: Settings,
        attachment: Attachment,
        launch: Launch,
        node: &str,
        addresses: &[IpAddr],
    ) -> Result<Network> {
        let address =
            addresses.iter().find_map(|address| if let IpAddr::V4(address) = address { Some(*address) } else { None });
        let address =
            address.ok_or_else(|| Error("--network needs an IPv4 address for the node (--node-ip)".to_owned()))?;
        if settings.cluster_cidr.contains(&address) {
            return Err(Error(format!(
                "--cluster-cidr {} contains the node's address {address}",
                settings.cluster_cidr
            )));
        }
        let _claim = Claim::take()?;
        let uplink = Netlink::connect()?.interface_with(address.into()).await.map_or(ASSUMED_MTU, |(_, mtu)| mtu);
        let mtu = settings
            .mtu
            .unwrap_or(uplink.min(u16::MAX.into()).saturating_sub(settings.backend.encapsulation().overhead()));
        let status = Status {
            backend: settings.backend.name().to_owned(),
            mtu,
            address: address.to_string(),
            ..Status::default()
        };
        let data_plane = Supervisor::new(launch);
        let (node, gate, status) = (node.to_owned(), Arc::<Gate>::default(), watch::Sender::new(status));
        if !settings.policy {
            gate.enforcement.send_replace(Enforcement::Disabled);
        }
        let (address, health) = (watch::Sender::new(address), watch::Sender::default());
        Ok(Network {
            settings,
            options: Options::default(),
            attachment,
            node,
            address,
            mtu,
            gate,
            status,
            health,
            data_plane,
            reachability: Reachability::default(),
            gateways: watch::Sender::default(),
            _claim,
        })
    }

    /// Adds further settings. Call it once, before any other method.
    #[must_use]
    pub fn with_options(mut self, options: Options) -> Network {
        if options.wireguard {
            let uplink = self.mtu + self.settings.backend.encapsulation().overhead();
            self.mtu = self.settings.mtu.unwrap_or(uplink.saturating_sub(fairlead_overlay::wireguard::OVERHEAD));
            self.settings.backend = Backend::HostGateway;
            self.status.send_modify(|status| (status.backend, status.mtu) = ("wireguard".to_owned(), self.mtu));
        }
        Network { options, ..self }
    }

    /// For the container runtime.
    pub fn pod_settings(&self) -> fairlead_cni::Settings {
        let gate = Some(Arc::clone(&self.gate) as _);
        fairlead_cni::Settings { attachment: self.attachment.clone(), mtu: Some(self.mtu), gate }
    }

    /// The current state, with the routes that the kernel has.
    pub async fn status(&self) -> Status {
        let mut status = self.status.borrow().clone();
        status.problems.extend(self.data_plane.problems());
        self.reachability.describe(&mut status);
        match fairlead_overlay::kernel_routes().await {
            Ok(routes) => status.routes = routes.iter().map(|(to, via)| (to.to_string(), via.to_string())).collect(),
            Err(error) => status.problems.entry("routes".to_owned()).or_default().push(error.0),
        }
        status
    }

    /// Whether the node may be ready.
    ///
    /// # Errors
    /// With the reason, while a part that all pods need keeps failing.
    pub fn health(&self) -> std::result::Result<(), String> {
        self.health.borrow().verdict()
    }

    /// Runs until `shutdown`. Rules and routes stay in the kernel, and the data plane process keeps running.
    ///
    /// `sandboxes` returns the node's running sandboxes that have addresses.
    pub async fn run(&self, client: Client, sandboxes: impl Fn() -> Vec<Sandbox>, shutdown: CancellationToken) {
        let stop = shutdown.child_token();
        let _stop_when_dropped = stop.clone().drop_guard();
        let context = Context::new(client.clone(), stop);
        let problems = Problems {
            node: &self.node,
            recorder: context.recorder("fairlead-network", &client),
            status: &self.status,
        };
        let key = self.options.wireguard.then(watch::Sender::default);
        let probes = reachability::Config::new(&self.settings, &self.options, &self.attachment);
        let slices = self.settings.proxy.then(|| context.informer::<EndpointSlice>().lister());
        let routing = Routing {
            path: probes.path,
            key: key.as_ref(),
            settings: &self.settings,
            address: &self.address,
            gateways: &self.gateways,
            mtu: self.mtu,
            problems: &problems,
        };
        // The lock keeps this future `Send` for a function that is not `Sync`.
        let sandboxes = Mutex::new(sandboxes);
        let sandboxes = || sandboxes.lock()();
        let parts = async {
            tokio::join!(
                self.keep_sysctls(&problems),
                routing.run(&context),
                self.reachability.run(probes, &context, slices, &problems),
                crate::wireguard::publish(key.as_ref(), &context, &problems),
                self.run_nftables(&context, &problems, sandboxes),
                self.run_data_plane(probes, &problems),
                checks::pod_cidrs(context.informer(), &self.attachment, sandboxes, &problems),
                follow(self.gate.problems.subscribe(), |reported| problems.set("pods", reported)),
                crate::used_ports::publish(&context, sandboxes, &problems),
                self.check_health(),
            );
        };
        shutdown.run_until_cancelled(parts).await;
    }

    async fn check_health(&self) {
        loop {
            let mut problems = self.data_plane.failures();
            problems.extend(self.status.borrow().problems.clone());
            // Without the Service proxy, the node does not depend on nftables.
            problems.retain(|part, _| part != "nftables" || self.settings.proxy);
            self.health.send_modify(|health| health.observe(&problems));
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// The IPIP relay is bound to the node's address, so a new address needs a new process.
    async fn run_data_plane(&self, probes: reachability::Config, problems: &Problems<'_>) {
        let mut addresses = self.address.subscribe();
        loop {
            let address = *addresses.borrow();
            let changed = async { drop(addresses.wait_for(|now| *now != address).await) };
            tokio::select! {
                () = self.data_plane.run(&self.settings, &self.options, address, probes, problems) => return,
                () = changed, if self.settings.backend == Backend::Ipip => {}
            }
        }
    }

    async fn keep_sysctls(&self, problems: &Problems<'_>) {
        let mut names = vec!["ipv4/ip_forward"];
        let has_ipv6 = self.settings.cluster_cidrs.iter().any(|cidr| matches!(cidr, IpNet::V6(_)));
        names.extend(has_ipv6.then_some("ipv6/conf/all/forwarding"));
        loop {
            let forwarding = names.iter().filter_map(|name| sysctl(name, "1").err());
            let bridges = (self.attachment != Attachment::Routed).then(filter_bridges).and_then(Result::err);
            problems.set("forwarding", forwarding);
            problems.set("sysctls", bridges);
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// The parts that need nftables. They start once it works.
    async fn run_nftables(&self, context: &Context, problems: &Problems<'_>, sandboxes: impl Fn() -> Vec<Sandbox>) {
        let cluster = self.settings.cluster_cidr;
        let (reserved, tunnel) = (self.settings.backend.reserved(cluster), self.settings.backend.tunnel());
        let (mut rules, mut gateways) =
            (PodRules::new(cluster, self.settings.masquerade, reserved), self.gateways.subscribe());
        // An earlier process's routes hold until the Nodes are known.
        if let Some((tunnel, routes)) = tunnel.as_ref().zip(fairlead_overlay::kernel_routes().await.ok()) {
            rules.admit_senders(tunnel, routes.into_values().collect());
        }
        while let Err(error) = rules.ensure().await {
            problems.set("nftables", [format!("Services, NetworkPolicy and masquerade do not work: {error}")]);
            if self.settings.policy {
                self.gate.enforcement.send_replace(Enforcement::Impossible(context.informer(), error));
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        let keep_rules = async {
            loop {
                if let Some((tunnel, nodes)) = tunnel.as_ref().zip(gateways.borrow_and_update().clone()) {
                    rules.admit_senders(tunnel, nodes);
                }
                problems.set("nftables", rules.ensure().await.err());
                tokio::select! {
                    _ = gateways.changed() => {}
                    () = rules.deleted() => {}
                    () = tokio::time::sleep(CHECK_INTERVAL) => {}
                }
            }
        };
        let (proxy, announce) =
            (self.run_proxy(context, problems), crate::announce::run(&self.settings, &self.options, context, problems));
        let firewall = checks::firewall(cluster, problems);
        tokio::join!(keep_rules, proxy, announce, firewall, self.run_policy(context, problems, sandboxes));
    }

    async fn run_proxy(&self, context: &Context, problems: &Problems<'_>) {
        if !self.settings.proxy {
            return problems.retry("proxy", || delete_table(fairlead_proxy::TABLE)).await;
        }
        let config = fairlead_proxy::Config {
            cluster_cidrs: self.settings.cluster_cidrs.clone(),
            ..fairlead_proxy::Config::new(&self.node)
        };
        let proxy = Proxy::new(config, context).avoiding(self.reachability.addresses.subscribe());
        let report = follow(proxy.summary(), |summary| {
            self.status.send_modify(|status| status.services = summary.is_synced.then_some(summary.services));
            problems.set("proxy", &summary.error);
        });
        let mut summary = proxy.summary();
        let tune = async {
            if summary.wait_for(|summary| summary.is_synced).await.is_ok() {
                let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
                for error in crate::conntrack::tune("/proc/sys/net".as_ref(), cores) {
                    tracing::warn!(%error, "connection tracking keeps a setting that can break connections");
                }
            }
        };
        tokio::join!(report, tune, spawned(proxy.run()));
    }

    async fn run_policy(&self, context: &Context, problems: &Problems<'_>, sandboxes: impl Fn() -> Vec<Sandbox>) {
        if !self.settings.policy {
            // To the guard, a missing table is a flush, and an empty one the end of all policies.
            while fairlead_nft::exists(fairlead_policy_rules::GUARD_TABLE).unwrap_or(true) {
                problems.set("policy", Table::new(fairlead_policy_rules::TABLE).commit().await.err());
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            return problems.retry("policy", || delete_table(fairlead_policy_rules::TABLE)).await;
        }
        while let Some(Err(error)) = (self.attachment == Attachment::Bridge).then(filter_bridges) {
            self.gate.enforcement.send_replace(Enforcement::Impossible(context.informer(), error));
            // The gate admits only pods without a policy, and the guard must let those be.
            if matches!(fairlead_nft::exists(fairlead_policy_rules::TABLE), Ok(false)) {
                problems.set("policy", Table::new(fairlead_policy_rules::TABLE).commit().await.err());
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        let prefix = match self.attachment {
            Attachment::Routed => Some(ROUTED_PREFIX),
            Attachment::Bridge => Some(BRIDGE_PREFIX),
            Attachment::Plugins { .. } => None,
        };
        let config = fairlead_policy_rules::Config {
            node_name: self.node.clone(),
            pod_interfaces: prefix.and_then(Interface::prefix).into_iter().collect(),
            sandboxes: sandboxes().iter().map(for_policy).collect(),
        };
        let enforcer = Enforcer::new(config, context).with_ingress_ports(self.settings.ingress_ports);
        self.gate.enforcement.send_replace(Enforcement::Running(enforcer.gate()));
        let report = follow(enforcer.summary(), |summary| {
            let mut policies = BTreeMap::new();
            summary
                .isolated
                .values()
                .flatten()
                .for_each(|policy| *policies.entry(policy.to_string()).or_default() += 1);
            self.status.send_modify(|status| status.policies = summary.is_synced.then_some(policies));
            problems.set("policy", &summary.error);
        });
        tokio::join!(report, spawned(enforcer.run()));
    }
}
