//! Our proxy beside kube-proxy's nftables mode: CPU for a full sync and for one change, and the time of a connect.
//!
//! Each proxy gets the same flags and a node namespace of its own. A sync counts as done when connections reach the right
//! endpoints, whose addresses are all local to the benchmark's namespace. CPU is that of the process and its children. For a full
//! sync it is counted from the start of the process, so it includes reading the objects.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::time::{Duration, Instant};

use fairlead_bench_common::control_plane::KUBECONFIG;
use fairlead_bench_common::program::{Program, fairlead_path};
use fairlead_bench_common::sandbox::{Sandbox, Stop};
use fairlead_bench_common::usage::Process;
use fairlead_bench_report::Bound;
use fairlead_client::typed::Api;
use fairlead_nft::lab::Namespace;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, NodeAddress, Service, ServicePort};
use fairlead_typed::discovery_v1::{Endpoint, EndpointPort, EndpointSlice};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::Result;
use crate::bench::Bench;
use crate::report::{Measured, Row, median};

const FEW_SERVICES: u32 = 10;
const PORT: u16 = 8080;
const FIRST_ENDPOINT: Ipv4Addr = Ipv4Addr::new(100, 64, 0, 1);
/// Beyond all initial endpoints.
const FIRST_REPLACEMENT: Ipv4Addr = Ipv4Addr::new(100, 120, 0, 1);
const CONCURRENCY: usize = 32;
const CONNECTS: usize = 4_000;
const CONNECT_LIMIT: Duration = Duration::from_millis(200);
/// A poll for a new endpoint makes this many connections for each endpoint of the Service.
const TRIES_PER_ENDPOINT: u32 = 3;
const SYNC_LIMIT: Duration = Duration::from_secs(1_800);
/// Longer than kube-proxy's least time between syncs, so that each change is a sync of its own.
const CHANGE_PAUSE: Duration = Duration::from_millis(1_100);
const FLAGS: [&str; 8] = [
    "--proxy-mode=nftables",
    "--hostname-override=node",
    "--cluster-cidr=100.64.0.0/10",
    "--kube-api-qps=1000",
    // These leave the machine's settings alone.
    "--conntrack-max-per-core=0",
    "--conntrack-tcp-timeout-established=0",
    "--conntrack-tcp-timeout-close-wait=0",
    "--oom-score-adj=0",
];

/// A Service proxy, in a sandbox within its node's namespace. Dropping it ends the process and leaves its rules.
struct Proxy {
    sandbox: Sandbox,
    process: Process,
}

struct Run<'a> {
    bench: &'a Bench<'a>,
    listener: TcpListener,
    /// By the index of the Service.
    cluster_ips: Vec<IpAddr>,
    nodes: u8,
    replacements: u32,
}

fn nth(first: Ipv4Addr, offset: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(first.to_bits() + offset)
}

pub(crate) async fn measure(bench: &Bench<'_>) -> Result<Measured> {
    let args = bench.args;
    let ours = Program::fairlead(&fairlead_path(args.fairlead.as_deref())?, "proxy");
    let directory = args.kubernetes.as_ref().map(std::path::absolute).transpose()?;
    let upstream = Program::plain(directory.unwrap_or_default().join("kube-proxy"));
    let versions = format!("{} beside kube-proxy of {}", ours.version()?, upstream.version()?);
    bench.network.shell("ip route add local 100.64.0.0/10 dev lo");
    let mut node = Node::named("", "node");
    node.status_mut().addresses_mut().push(NodeAddress::default().with_type("InternalIP").with_address("198.18.1.1"));
    Api::new(&bench.client).create(&node).await?;
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT))?;
    let mut run = Run { bench, listener, cluster_ips: Vec::new(), nodes: 0, replacements: 0 };

    // The rules for few Services stay in their namespace, so that both sizes can be timed in turns.
    run.create(0..FEW_SERVICES).await?;
    let (few, _) = run.start("fairlead", &ours).await?;
    run.create(FEW_SERVICES..args.services).await?;
    let (many, proxy) = run.start("fairlead", &ours).await?;
    let ours = run.cpu_millis(&many, &proxy).await?;
    drop(proxy);
    let [at_few, at_many] = run.connect_micros([(&few, FEW_SERVICES), (&many, args.services)])?;
    let (node, proxy) = run.start("kube-proxy", &upstream).await?;
    let theirs = run.cpu_millis(&node, &proxy).await?;

    Ok(Measured {
        description: format!(
            "Services: {} with {} endpoints each, {} changes; {versions}.",
            args.services, args.endpoints, args.changes
        ),
        rows: vec![
            Row::new("CPU ms, full sync", ours[0], ("kube-proxy", theirs[0]), Bound::AtMost(0.2)),
            Row::new("CPU ms, one change", ours[1], ("kube-proxy", theirs[1]), Bound::AtMost(0.2)),
            Row::new("median connect us", at_many, ("10 Services", at_few), Bound::AtMost(1.2)),
        ],
    })
}

impl Run<'_> {
    /// The slice of a Service. `replacement` takes the place of its first endpoint.
    fn slice(&self, service: u32, replacement: Option<Ipv4Addr>) -> EndpointSlice {
        let (name, count) = (format!("s{service}"), self.bench.args.endpoints);
        let address =
            |index| replacement.filter(|_| index == 0).unwrap_or(nth(FIRST_ENDPOINT, service * count + index));
        let endpoint = |index| Endpoint::default().with_addresses([address(index).to_string()]).with_node_name("other");
        let mut slice = EndpointSlice::named("default", &name).with_address_type("IPv4");
        slice.meta_mut().labels_mut().insert("kubernetes.io/service-name", name);
        slice.with_ports([EndpointPort::default().with_port(PORT.into())]).with_endpoints((0..count).map(endpoint))
    }

    async fn create(&mut self, indexes: Range<u32>) -> Result<()> {
        let (services, slices) = (Api::new(&self.bench.client), Api::new(&self.bench.client));
        let create = async |index| -> Result<IpAddr> {
            let mut service = Service::named("default", &format!("s{index}"));
            service.spec_mut().ports_mut().push(ServicePort::default().with_port(80));
            slices.create(&self.slice(index, None)).await?;
            Ok(services.create(&service).await?.spec().cluster_ip().parse()?)
        };
        let created: Vec<IpAddr> = stream::iter(indexes).map(create).buffered(CONCURRENCY).try_collect().await?;
        self.cluster_ips.extend(created);
        Ok(())
    }

    /// Connects to a Service. Returns the time that took and the endpoint that was reached.
    fn connect(&self, node: &Namespace, service: usize) -> Result<(Duration, IpAddr)> {
        let (stream, took) = node.inside(|| {
            let started = Instant::now();
            (
                TcpStream::connect_timeout(&SocketAddr::new(self.cluster_ips[service], 80), CONNECT_LIMIT),
                started.elapsed(),
            )
        });
        let _open = stream.map_err(|error| format!("cannot connect to Service s{service}: {error}"))?;
        Ok((took, self.listener.accept()?.0.local_addr()?.ip()))
    }

    /// Starts a proxy on a new node, and waits until the first and the last Service work.
    async fn start(&mut self, name: &'static str, program: &Program) -> Result<(Namespace, Proxy)> {
        self.nodes += 1;
        let node = self.bench.network.attach(&format!("node{}", self.nodes), &[&format!("198.18.1.{}", self.nodes)]);
        let sandbox = node.inside(|| Sandbox::new(false))?;
        let kubeconfig = format!("--kubeconfig={}", self.bench.sandbox.directory().join(KUBECONFIG).display());
        let process = sandbox.start(name, program, &[&FLAGS[..], &[&kubeconfig]].concat(), Stop::Kill)?;
        let works =
            async || [self.cluster_ips.len() - 1, 0].iter().all(|service| self.connect(&node, *service).is_ok());
        sandbox.wait("waiting for the first sync", SYNC_LIMIT, works).await?;
        Ok((node, Proxy { sandbox, process }))
    }

    /// The CPU time of the full sync that a new proxy has done, and the mean of some changes.
    async fn cpu_millis(&mut self, node: &Namespace, proxy: &Proxy) -> Result<[f64; 2]> {
        let (args, slices) = (self.bench.args, Api::new(&self.bench.client));
        let full = proxy.process.cpu_when_idle().await?.total();
        for service in 0..args.services {
            let own = |index| IpAddr::from(nth(FIRST_ENDPOINT, service * args.endpoints + index));
            let (_, endpoint) = self.connect(node, service as usize)?;
            if !(own(0)..own(args.endpoints)).contains(&endpoint) && endpoint < FIRST_REPLACEMENT {
                return Err(format!("Service s{service} leads to {endpoint}, which is not one of its endpoints").into());
            }
        }
        let before = proxy.process.cpu_when_idle().await?.total();
        for change in 0..args.changes {
            tokio::time::sleep(CHANGE_PAUSE).await;
            self.replacements += 1;
            let (service, new) = (change * args.services / args.changes, nth(FIRST_REPLACEMENT, self.replacements));
            let mut slice = self.slice(service, Some(new));
            let old: EndpointSlice = slices.within("default").get(slice.name()).await?.ok_or("a slice is gone")?;
            slice.set_resource_version(old.resource_version());
            slices.update(&slice).await?;
            let reaches_new = |_| self.connect(node, service as usize).is_ok_and(|(_, endpoint)| endpoint == new);
            let is_applied = async || (0..args.endpoints * TRIES_PER_ENDPOINT).any(reaches_new);
            proxy.sandbox.wait("waiting for a change to be applied", SYNC_LIMIT, is_applied).await?;
        }
        let change = (proxy.process.cpu_when_idle().await?.total() - before) / args.changes;
        Ok([full, change].map(|time| time.as_secs_f64() * 1e3))
    }

    /// The median time of a connect on each node, to Services spread over all that it has.
    fn connect_micros(&self, nodes: [(&Namespace, u32); 2]) -> Result<[f64; 2]> {
        let mut times = [Vec::new(), Vec::new()];
        for round in 0..CONNECTS {
            for ((node, services), times) in nodes.iter().zip(&mut times) {
                times.push(self.connect(node, round * 7_919 % *services as usize)?.0.as_secs_f64() * 1e6);
            }
        }
        Ok(times.map(median))
    }
}
