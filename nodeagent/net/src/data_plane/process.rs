//! What runs inside the data plane process.

use std::fs::File;
use std::net::IpAddr;
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::time::Duration;

use fairlead_balancer::Failover;
use fairlead_client::controller::Context;
use fairlead_client::rest::{self, Client, Options};
use fairlead_cni::netlink::{LOOPBACK, Netlink};
use fairlead_cni::{BRIDGE_PREFIX, During as _, ROUTED_PREFIX, Result};
use fairlead_errors::chain;
use fairlead_nft::Interface;
use fairlead_overlay::Relay;
use fairlead_task::SpawnBoxed as _;
use fairlead_typed::core_v1::{Node, Service};
use fairlead_typed::discovery_v1::EndpointSlice;
use fairlead_typed::networking_v1::{Ingress, IngressClass};
use futures::future::join_all;
use ipnet::Ipv4Net;
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixListener;
use tokio::net::unix::pipe;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::control::{self, Process, Report};
use super::dns_port::{self, Translation};
use super::{Pods, Spec};
use crate::network::spawned;
use crate::problems::{CHECK_INTERVAL, Problems};
use crate::reachability::Reachability;
use crate::{DNS_ADDRESS, Status};

/// On the socket. More wait in the kernel's queue.
const CLIENTS_MAX: usize = 16;
/// How often a successor tries to take the socket. Nobody serves DNS between its release and that.
const TAKEOVER_INTERVAL: Duration = Duration::from_millis(2);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(100);

/// Serves until `shutdown`, and until ingress has finished its requests. `log_error` is why there is no log.
///
/// Standard input must be a pipe from the agent. A successor gives up if that closes before it has taken over.
///
/// # Errors
/// If the kubeconfig cannot be read, or an earlier process cannot be replaced.
pub async fn run(spec: &Spec, log_error: Option<String>, shutdown: CancellationToken) -> Result<()> {
    let (config, text) = (spec.access.load()?, spec.text()?);
    let user_agent = concat!("kubelet/fairlead-", env!("CARGO_PKG_VERSION"), " dataplane").to_owned();
    let options = Options { user_agent, rate: spec.access.rate as f32, burst: spec.access.burst, ..Options::default() };
    let (balanced, _balancer) = balance(spec, &config)?;
    let client = Client::new(balanced, options).map_err(|error| chain(&error)).during("set up a client")?;
    let context = Context::new(client.clone(), shutdown.clone());
    let taken = shutdown.run_until_cancelled(take_over(spec, &context)).await;
    let Some(listener) = taken.transpose()?.flatten() else { return Ok(()) };
    tracing::info!(spec = text, "the data plane is running");

    let status = watch::Sender::new(Status::default());
    let recorder = context.recorder("fairlead-network", &client);
    let problems = Problems { node: &spec.node, recorder, status: &status };
    problems.set("data plane log", log_error);
    let mut clients = JoinSet::new();
    let accept = accept(listener, &mut clients, &status, || Report {
        spec: text.clone(),
        has_old_kubeconfig: has_changed(spec, &config),
        ..Report::default()
    });
    let reachability = Reachability::default();
    let probe = async {
        if let Some(config) = spec.probes {
            let slices = Some(context.informer::<EndpointSlice>().lister());
            shutdown.run_until_cancelled(reachability.run(config, &context, slices, &problems)).await;
        }
    };
    // The socket is released after the DNS port and the TUN device, which a successor then finds free.
    let exclusive = async {
        let relay = shutdown.run_until_cancelled(run_relay(spec, &problems));
        tokio::select! {
            _ = async { tokio::join!(run_dns(spec, &context, &reachability, &problems), relay, shutdown.cancelled()) } => {}
            _ = async { tokio::join!(accept, follow_certificate(spec, &client), run_guards(spec, &problems)) } => {}
        }
    };
    tokio::join!(run_ingress(spec, &context, &reachability, &problems), exclusive, probe);
    // To their clients, closed connections mean that the process has exited.
    clients.detach_all();
    Ok(())
}

/// With a list of servers, the process chooses one by itself, and so follows changes while its agent is stopped.
fn balance(spec: &Spec, config: &rest::Config) -> Result<(rest::Config, Option<AbortOnDropHandle<()>>)> {
    let Some(failover) = Failover::beside(&spec.access.kubeconfig).map_err(fairlead_cni::Error)? else {
        return Ok((config.clone(), None));
    };
    let (balanced, config) = (failover.redirect(config.clone()), config.clone());
    let task = fairlead_task::spawn(async move { failover.run(&|| config.clone()).await });
    Ok((balanced, Some(AbortOnDropHandle::new(task))))
}

fn has_changed(spec: &Spec, config: &rest::Config) -> bool {
    spec.access.load().is_ok_and(|current| current != *config)
}

/// Takes the socket, from an earlier process only once this one can serve in its place. `None` if the agent has gone by then.
async fn take_over(spec: &Spec, context: &Context) -> Result<Option<UnixListener>> {
    if let Some(listener) = control::listen()? {
        return Ok(Some(listener));
    }
    let agent = std::io::stdin().as_fd().try_clone_to_owned().and_then(pipe::Receiver::from_owned_fd);
    let mut agent = agent.during("use standard input")?;
    loop {
        tokio::select! {
            () = fill_caches(spec, context) => break,
            _ = agent.read_u8() => return Ok(None),
            () = sleep(CHECK_INTERVAL) => {}
        }
        // The earlier process may have exited.
        if let Some(listener) = control::listen()? {
            return Ok(Some(listener));
        }
    }
    let stop = async {
        if let Some(mut earlier) = Process::find().await? {
            tracing::info!(pid = %earlier.id, "replacing an earlier data plane process");
            earlier.stop().await?;
        }
        sleep(CHECK_INTERVAL).await;
        Err("another process has taken it").during("open the data plane's socket")
    };
    let listen = async {
        loop {
            match control::listen()? {
                Some(listener) => return Ok(Some(listener)),
                None => sleep(TAKEOVER_INTERVAL).await,
            }
        }
    };
    tokio::select! {
        failed = stop => failed,
        listener = listen => listener,
    }
}

/// Starts the informers that DNS and ingress wait for, and waits for them.
async fn fill_caches(spec: &Spec, context: &Context) {
    let mut informers = Vec::new();
    if spec.dns.is_some() || spec.ingress.is_some() {
        informers.push(context.informer::<Service>().untyped().clone());
        informers.push(context.informer::<EndpointSlice>().untyped().clone());
        informers.push(context.informer::<Node>().untyped().clone());
    }
    if spec.ingress.is_some() {
        informers.push(context.informer::<Ingress>().untyped().clone());
        informers.push(context.informer::<IngressClass>().untyped().clone());
    }
    for informer in informers {
        informer.synced().await;
    }
}

/// Never returns.
async fn accept(
    listener: UnixListener,
    clients: &mut JoinSet<()>,
    status: &watch::Sender<Status>,
    report: impl Fn() -> Report,
) {
    loop {
        tokio::select! {
            Some(_) = clients.join_next() => {}
            accepted = listener.accept(), if clients.len() < CLIENTS_MAX => match accepted {
                Ok((stream, _)) => drop(clients.spawn_boxed(control::report(stream, report(), status.subscribe()))),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection on the data plane's socket");
                    sleep(CHECK_INTERVAL).await;
                }
            },
        }
    }
}

/// Moves new requests to the certificate that the agent has renewed.
async fn follow_certificate(spec: &Spec, client: &Client) {
    let Some(file) = &spec.access.certificate else { return };
    let mut known = None;
    loop {
        let current = std::fs::read(file).ok();
        if current != known {
            client.reconnect();
            known = current;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Holds the tables that keep pods closed after a flush of nftables, also while the agent is down.
async fn run_guards(spec: &Spec, problems: &Problems<'_>) {
    let interfaces = Vec::from_iter([ROUTED_PREFIX, BRIDGE_PREFIX].into_iter().filter_map(Interface::prefix));
    let policies = spec.policy.then(|| fairlead_policy_rules::guard(&interfaces));
    let pods = spec.pods.and_then(|Pods { backend, cluster: (network, length) }| {
        let cluster = Ipv4Net::new(network, length).ok()?;
        Some(fairlead_cni::guard(cluster, backend.reserved(cluster).as_ref(), backend.tunnel().as_ref()))
    });
    join_all(policies.iter().chain(&pods).map(|guard| guard.run(|problem| problems.set(guard.name, problem)))).await;
}

async fn run_relay(spec: &Spec, problems: &Problems<'_>) {
    let Some(address) = spec.ipip else { return };
    loop {
        let error = problems.retry("ipip", || Relay::attach(address)).await.run().await;
        tracing::warn!(%error, "the IPIP relay has stopped; starting it again");
        sleep(PAUSE_AFTER_FAILURE).await;
    }
}

/// Returns at shutdown, with its sockets closed.
async fn run_dns(spec: &Spec, context: &Context, reachability: &Reachability, problems: &Problems<'_>) {
    let Some(dns) = &spec.dns else { return };
    let add_address = || async { Netlink::connect()?.add_address(LOOPBACK, IpAddr::from(DNS_ADDRESS).into()).await };
    let check = async |mut translation: Option<Translation>| {
        loop {
            let translated = match &mut translation {
                Some(translation) => translation.ensure().await,
                None => Ok(()),
            };
            problems.set("dns", add_address().await.and(translated).err());
            let open = |file: &PathBuf| File::open(file).during(format_args!("read {}", file.display())).err();
            problems.set("dns forwarding", dns.resolv_conf.as_ref().and_then(open));
            match &translation {
                Some(translation) => translation.check_due().await,
                None => sleep(CHECK_INTERVAL).await,
            }
        }
    };
    let listen = || async {
        add_address().await?;
        let mut translation = Translation::new();
        let translated =
            translation.ensure().await.inspect_err(|error| tracing::warn!(%error, "DNS needs port 53 itself"));
        // Rules that an earlier process has left may still lead to the private port.
        let ports = [dns_port::PRIVATE].into_iter().chain(translated.is_err().then_some(dns_port::PUBLIC));
        let addresses = ports.map(|port| (DNS_ADDRESS, port).into()).collect();
        let mut config = fairlead_dns::Config::new(addresses, &dns.domain, dns.upstreams.clone());
        config.aliases.push((DNS_ADDRESS, dns_port::PUBLIC).into());
        config.resolv_conf.clone_from(&dns.resolv_conf);
        let server = fairlead_dns::Server::bind(config).during("start the DNS server");
        server.map(|server| (server, translated.is_ok().then_some(translation)))
    };
    if let Some((server, translation)) = context.shutdown().run_until_cancelled(problems.retry("dns", listen)).await {
        let (context, server) = (context.clone(), server.avoiding(reachability.addresses.subscribe()));
        tokio::select! {
            () = spawned(async move { server.run(&context).await }) => {}
            never = check(translation) => never,
        }
    }
    dns_port::remove().await;
}

/// Returns after shutdown, once its requests have finished.
async fn run_ingress(spec: &Spec, context: &Context, reachability: &Reachability, problems: &Problems<'_>) {
    let Some(ingress) = &spec.ingress else { return };
    let run = || async {
        if context.shutdown().is_cancelled() {
            return Ok(());
        }
        let (mut config, context) = (fairlead_ingress::Config::new(&spec.node), context.clone());
        (config.address, config.http_port, config.https_port) =
            (ingress.address, ingress.http_port, ingress.https_port);
        config.trusted_proxies = ingress.trusted_proxies.iter().filter_map(|range| range.parse().ok()).collect();
        let unreachable = reachability.addresses.subscribe();
        spawned(async move { fairlead_ingress::run_avoiding(config, unreachable, &context).await }).await
    };
    problems.retry("ingress", run).await;
}
