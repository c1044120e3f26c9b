//! Nodes with the Service proxy on one link, between an API server in memory and a client on that link.
//!
//! The link is 192.0.2.0/24, with the gateway .1, the client .100 and the nodes `n1` and `n2` at .11 and .12. Each node has a pod
//! that responds with the node's name.

mod serving;
mod takeover;
mod withdrawal;

use std::cell::Cell;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fairlead_client::controller::Context;
use fairlead_harness::{Cluster, parse};
use fairlead_nft::Protocol::Tcp;
use fairlead_nft::lab::{Namespace, Outcome, eventually};
use fairlead_proxy::{Config, Proxy};
use fairlead_typed::core_v1::{Node, Service};
use fairlead_typed::discovery_v1::EndpointSlice;
use fairlead_typed::networking_v1::IPAddress;
use tokio_util::sync::CancellationToken;

use crate::TABLE;
use crate::arp::Link;
use crate::election::Frame;

const PROVIDER: &str = "load-balancer.fairlead.io";
/// The hash prefers `n1` for it.
const WEB: &str = "192.0.2.52";
/// How long a packet that must be dropped is given to arrive.
const MOMENT: Duration = Duration::from_millis(150);

struct Machine {
    name: String,
    namespace: Namespace,
    _pod: Namespace,
    problems: Arc<Mutex<Vec<String>>>,
    /// Has the agent's record.
    directory: tempfile::TempDir,
    agent: Option<(CancellationToken, std::thread::JoinHandle<()>)>,
}

impl Machine {
    /// The agent has a runtime of its own, whose threads are in the node's namespace.
    fn start(&mut self, cluster: &Cluster) {
        let (name, client, problems) = (self.name.clone(), cluster.client(), Arc::clone(&self.problems));
        let stop = CancellationToken::new();
        let (shutdown, record) = (stop.clone(), self.directory.path().join("record"));
        let agent = async move {
            let context = Context::new(client, shutdown);
            let announce = crate::run_with_record(&name, &context, &record, |new| *problems.lock().unwrap() = new);
            tokio::join!(
                Proxy::new(Config::new(&name), &context).run(),
                context.shutdown().run_until_cancelled(announce)
            );
        };
        let run = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(agent);
        self.agent = Some((stop, self.namespace.inside(|| std::thread::spawn(run))));
    }

    fn stop(&mut self) {
        if let Some((stop, thread)) = self.agent.take() {
            stop.cancel();
            thread.join().unwrap();
        }
    }

    /// The announced addresses, each with the seconds that it has left.
    fn held(&self) -> Vec<(String, u32)> {
        let listing = self.namespace.shell("ip -oneline -4 address show dev lo label lo:fairlead");
        let between = |line: &str, start, end| line.split_once(start).unwrap().1.split_once(end).unwrap().0.to_owned();
        listing
            .lines()
            .map(|line| (between(line, "inet ", "/32"), between(line, "valid_lft ", "sec").parse().unwrap()))
            .collect()
    }

    fn addresses(&self) -> Vec<String> {
        self.held().into_iter().map(|(address, _)| address).collect()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.stop();
    }
}

struct Lab {
    nodes: Vec<Machine>,
    cluster: Cluster,
    client: Namespace,
}

fn node(number: usize, ready: &str) -> Node {
    parse(&format!(
        "metadata: {{name: n{number}}}\nstatus: {{addresses: [{{type: InternalIP, address: 192.0.2.1{number}}}], \
         conditions: [{{type: Ready, status: '{ready}'}}]}}"
    ))
}

impl Lab {
    fn start(nodes: usize) -> Lab {
        let (client, cluster) = (Namespace::enter(), Cluster::new());
        // The client never asks again for an address that it knows, so only gratuitous ARP can move it.
        client.shell(
            "ip link add lan type bridge; ip address add 192.0.2.100/24 dev lan; ip link set lan up\n\
             ip ntable change name arp_cache dev lan base_reachable 3600000 delay_probe 3600000",
        );
        let machine = |number| {
            let (name, namespace) = (format!("n{number}"), client.another());
            client.shell(&format!(
                "ip link add {name} type veth peer name uplink netns {}; ip link set {name} master lan up",
                namespace.path()
            ));
            namespace.shell(&format!(
                "ip address add 192.0.2.1{number}/24 dev uplink; ip link set uplink up; ip route add default via 192.0.2.1\n\
                 for setting in /proc/sys/net/ipv4/conf/*/arp_ignore /proc/sys/net/ipv4/conf/*/arp_announce; do echo 0 >$setting; done"
            ));
            let pod = namespace.attach("to-pod", &[&format!("100.64.{number}.2")]);
            pod.serve(&name, &[8080]);
            cluster.create(node(number, "True"));
            let directory = tempfile::tempdir().unwrap();
            let mut machine = Machine { name, namespace, _pod: pod, problems: Arc::default(), directory, agent: None };
            machine.start(&cluster);
            machine
        };
        Lab { nodes: (1..=nodes).map(machine).collect(), cluster, client }
    }

    /// A LoadBalancer that requests and shows the address.
    fn service(&self, name: &str, address: &str) {
        self.balancer(name, &format!("loadBalancerIP: {address}"), &format!("{{ip: {address}}}"));
    }

    /// A LoadBalancer with the policy `Local` and an endpoint on each node.
    fn balancer(&self, name: &str, spec: &str, ingress: &str) {
        let number = self.cluster.list::<Service>().len() + 10;
        self.cluster.create(parse::<Service>(&format!(
            "metadata: {{name: {name}}}\nstatus: {{loadBalancer: {{ingress: [{ingress}]}}}}\n\
             spec: {{type: LoadBalancer, externalTrafficPolicy: Local, healthCheckNodePort: 310{number}, \
             clusterIP: 10.0.0.{number}, clusterIPs: [10.0.0.{number}], ipFamilies: [IPv4], ipFamilyPolicy: SingleStack, \
             ports: [{{port: 80, nodePort: 300{number}}}], {spec}}}"
        )));
        self.cluster.create(parse::<EndpointSlice>(&format!(
            "metadata: {{name: {name}, labels: {{kubernetes.io/service-name: {name}}}}}\naddressType: IPv4\nports: [{{port: 8080}}]\n\
             endpoints: [{{addresses: [100.64.1.2], nodeName: n1}}, {{addresses: [100.64.2.2], nodeName: n2}}]"
        )));
    }

    fn claim(&self, address: &str, service: &str, manager: &str) {
        self.cluster.create(parse::<IPAddress>(&format!(
            "metadata: {{name: {address}, labels: {{ipaddress.kubernetes.io/managed-by: {manager}}}}}\n\
             spec: {{parentRef: {{resource: services, namespace: default, name: {service}}}}}"
        )));
    }

    fn assign(&self, name: &str, address: &str) {
        self.service(name, address);
        self.claim(address, name, PROVIDER);
    }

    /// Waits until only this node holds [`WEB`], and the client reaches its pod there.
    async fn expect_owner(&self, owner: usize) {
        let holders = || (0..self.nodes.len()).filter(|at| self.nodes[*at].addresses() == [WEB]).collect::<Vec<_>>();
        eventually("the owner alone has the address", async || holders() == [owner]).await;
        let expected = Outcome::Reply { server: self.nodes[owner].name.clone(), client: [192, 0, 2, 100].into() };
        let to = format!("{WEB}:80").parse().unwrap();
        eventually("the client reaches the owner", async || self.client.request(Tcp, 0, to, MOMENT).await == expected)
            .await;
    }

    /// Assigns [`WEB`]. One of the two nodes reads a copy of the cluster, which is returned and misses all later changes.
    async fn assign_with_stale_node(&mut self, stale: usize) -> Cluster {
        let current = std::mem::replace(&mut self.cluster, Cluster::new());
        (1..=2).for_each(|number| _ = self.cluster.create(node(number, "True")));
        self.assign("web", WEB);
        let machine = &mut self.nodes[stale];
        machine.stop();
        machine.start(&self.cluster);
        eventually("it watches", async || machine.namespace.shell("nft list tables").contains(TABLE)).await;
        let copy = std::mem::replace(&mut self.cluster, current);
        self.assign("web", WEB);
        let other = &self.nodes[1 - stale].namespace;
        eventually("the other watches", async || other.shell("nft list tables").contains(TABLE)).await;
        self.expect_owner(0).await;
        copy
    }

    /// Receives the ARP broadcasts on the link from now on.
    fn listen(&self) -> Link {
        let listing = self.client.shell("ip -oneline link show lan");
        let index: u32 = listing.split_once(':').unwrap().0.parse().unwrap();
        self.client.inside(|| Link::open(index)).unwrap()
    }
}

/// Waits until `count` of the frames on `link` have been wanted ones.
async fn expect_frames(what: &str, link: &Link, count: usize, is_wanted: impl Fn(&Frame) -> bool) {
    let heard = Cell::new(0);
    eventually(what, async || {
        heard.set(heard.get() + link.receive().filter(&is_wanted).count());
        heard.get() >= count
    })
    .await;
}
