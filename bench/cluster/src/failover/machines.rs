//! The cluster of `server-power-loss`: servers and an agent with default flags, on machines made of namespaces.
//!
//! The first server leads the store and the controllers. The calling thread is a client on the machines' subnet.

use std::fs::File;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use fairlead_bench_common::control_plane::{connect, until};
use fairlead_bench_common::error::{During as _, Error, Result, require};
use fairlead_bench_common::program::Program;
use fairlead_bench_common::sandbox::{Sandbox, Stop};
use fairlead_client::rest::{Client, ListOptions};
use fairlead_client::typed::Api;
use fairlead_etcd_client::{self as etcd, Identity, Tls};
use fairlead_tls::client::Trust;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::{Pod, Service};

use crate::control_plane::api;
use crate::image;
use crate::programs::on_path;

const NAMES: [&str; 4] = ["n1", "n2", "n3", "n4"];
pub(super) const SERVERS: u8 = 3;
/// The first server's data directory, in the sandbox's.
const DATA: &str = "n1/lib/fairlead/server";
const FIRST_MAC: &str = "02:00:00:00:00:01";
/// A hash chooses the node of each address, so several are needed to give one to the first server.
const LOAD_BALANCERS: usize = 24;
const CLIENT_COMMAND: &[u8] = b"/busybox\0sleep\x00999998\0";
const WEB_COMMAND: &[u8] = b"/busybox\0httpd\0-f\0-h\0/\0";

/// The address of machine `number`, which counts from 1.
pub(super) fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, number)
}

/// Why this machine cannot run the cluster.
pub(super) fn obstacle() -> Option<&'static str> {
    let has = |name: &str| on_path(name).is_ok() || Path::new("/usr/sbin").join(name).exists();
    if !rustix::process::geteuid().is_root() {
        return Some("needs root");
    }
    (!["busybox", "ip", "nft", "nsenter", "unshare"].into_iter().all(has))
        .then_some("needs busybox, ip, nft, nsenter and unshare")
}

/// Whether the first server has answered the calling thread's ARP request for `address`.
pub(super) fn is_on_first_server(address: Ipv4Addr) -> Result<bool> {
    let table = std::fs::read_to_string("/proc/thread-self/net/arp").during("read the ARP table")?;
    Ok(table.lines().any(|line| line.starts_with(&format!("{address} ")) && line.contains(FIRST_MAC)))
}

fn manifest() -> String {
    let load_balancer = |index| {
        format!(
            "---\n{{apiVersion: v1, kind: Service, metadata: {{name: lb-{index}, namespace: default}}, \
             spec: {{type: LoadBalancer, selector: {{app: web}}, ports: [{{port: 8080, targetPort: 80}}]}}}}\n"
        )
    };
    include_str!("application.yaml").to_owned() + &String::from_iter((0..LOAD_BALANCERS).map(load_balancer))
}

pub(super) struct Machines<'a> {
    sandbox: &'a Sandbox,
    admin: Client,
}

impl<'a> Machines<'a> {
    /// Starts up to [`SERVERS`] servers and an agent. Returns when the application's pods are ready.
    pub(super) async fn start(sandbox: &'a Sandbox, fairlead: &Path, servers: u8) -> Result<Machines<'a>> {
        sandbox.write("machine.sh", include_str!("machine.sh"))?;
        image::write(sandbox)?;
        sandbox.write(&format!("{DATA}/manifests/application.yaml"), manifest())?;
        let (cgroup, directory) = (sandbox.cgroup(), sandbox.directory().display());
        sandbox.step("starting the machines");
        for (number, name) in (1..=servers + 1).zip(NAMES) {
            let role = if number <= servers { "server" } else { "agent" };
            let mut words = ["machine.sh", "run", &number.to_string(), &cgroup].map(str::to_owned).to_vec();
            words.extend([
                fairlead.to_string_lossy().into_owned(),
                role.to_owned(),
                format!("--image-archive={directory}/{}", image::ARCHIVE),
                format!("--nodeagent-arg=--cgroup-root={cgroup}/{name}"),
                "--nodeagent-arg=--eviction-hard=memory.available<1Mi".to_owned(),
            ]);
            words.extend((number <= servers).then(|| "--load-balancer-pool=10.0.0.100-10.0.0.199".to_owned()));
            if number > 1 {
                words.push(format!("--server=https://{}:6443", address(1)));
                words.push(format!("--token-file={directory}/{DATA}/{role}-token"));
            }
            sandbox.start(name, &Program::plain("bash"), &words, Stop::Kill)?;
            until(async || Ok(sandbox.log(name).contains(&format!("the {role} is ready")))).await?;
        }
        let admin = connect(&sandbox.directory().join(DATA).join("admin.kubeconfig"))?;
        sandbox.step("waiting for the application");
        until(async || {
            let pods = api::<Pod>(&admin).list(&ListOptions::default()).await.during("list the pods")?;
            Ok(pods.iter().filter(|pod| pod.is_ready()).count() == usize::from(servers) + 2)
        })
        .await?;
        Ok(Machines { sandbox, admin })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.sandbox.directory().join(DATA).join(name)
    }

    pub(super) fn kubeconfig(&self) -> PathBuf {
        self.file("admin.kubeconfig")
    }

    /// The load balancers' addresses, once all have one.
    pub(super) async fn load_balancers(&self) -> Result<Vec<Ipv4Addr>> {
        let mut addresses = Vec::new();
        until(async || {
            let services =
                api::<Service>(&self.admin).list(&ListOptions::default()).await.during("list the Services")?;
            let assigned = services.iter().flat_map(|service| service.status().load_balancer().ingress());
            addresses = assigned.filter_map(|ingress| ingress.ip().parse().ok()).collect();
            Ok(addresses.len() == LOAD_BALANCERS)
        })
        .await?;
        Ok(addresses)
    }

    fn networks_of(&self, command: &[u8]) -> Result<Vec<File>> {
        let processes = std::fs::read_dir(self.sandbox.inside("/proc")).during("list the sandbox's processes")?;
        let processes = processes.flatten().map(|entry| entry.path());
        let chosen = processes.filter(|path| std::fs::read(path.join("cmdline")).is_ok_and(|it| it == command));
        chosen.map(|path| File::open(path.join("ns/net")).during("open the network namespace of a pod")).collect()
    }

    /// The network namespace of the client's pod.
    pub(super) fn pod_network(&self) -> Result<File> {
        self.networks_of(CLIENT_COMMAND)?.pop().ok_or_else(|| Error::new("the client's pod has no process".to_owned()))
    }

    /// Those of the web servers. Call it before any request, for which a web server starts another process.
    pub(super) async fn web_networks(&self, count: usize) -> Result<Vec<File>> {
        until(async || Ok(self.networks_of(WEB_COMMAND)?.len() == count)).await?;
        self.networks_of(WEB_COMMAND)
    }

    /// The address of the web server on the first server.
    pub(super) async fn first_pod(&self) -> Result<Ipv4Addr> {
        let pods = api::<Pod>(&self.admin).list(&ListOptions::default()).await.during("list the pods")?;
        let address = pods.iter().find(|pod| pod.spec().node_name() == NAMES[0]).map(|pod| pod.status().pod_ip());
        address.unwrap_or_default().parse().during("read the address of the first server's pod")
    }

    /// Fails unless the first server leads the controllers, and makes it the store's leader.
    pub(super) async fn make_first_server_lead(&self) -> Result<()> {
        let leases = Api::<Lease>::new(&self.admin).within("kube-system");
        let lease = leases.get("kube-controller-manager").await.during("read the controllers' Lease")?;
        let leads = lease.is_some_and(|lease| lease.spec().holder_identity().is_some_and(|it| it.starts_with("n1_")));
        require(leads, "the first server has lost the controllers' Lease before the fault")?;
        let read = |name: &str| std::fs::read(self.file(name)).during(format_args!("read {name}"));
        let identity = Identity { certificate: read("pki/store-client.crt")?, key: read("pki/store-client.key")? };
        let tls = Tls::trusting(Trust::Authorities(&read("pki/store-ca.crt")?), Some(&identity));
        let options = etcd::Options { tls: Some(tls.during("prepare TLS for the store")?), ..etcd::Options::default() };
        let member = |number| etcd::Client::connect([format!("https://{}:2379", address(number))], options.clone());
        let members =
            (1..=SERVERS).map(member).collect::<std::result::Result<Vec<_>, _>>().during("create a client")?;
        until(async || {
            let status = members[0].status().await.during("find the store's leader")?;
            let first = status.header.unwrap_or_default().member_id;
            // Only the leader accepts it.
            for other in members[1..].iter().filter(|_| status.leader != first) {
                drop(other.move_leader(first).await);
            }
            Ok(status.leader == first)
        })
        .await
    }

    pub(super) async fn power_off_first_server(&self) -> Result<()> {
        let output = self.sandbox.run("off", &Program::plain("bash"), &["machine.sh", "off", "1"]).await?;
        require(output == "off", format_args!("cannot cut the server's power: {output}"))
    }
}
