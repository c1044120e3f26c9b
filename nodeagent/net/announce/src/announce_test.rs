//! Nodes with the Service proxy on one link, between an API server in memory and a client on that link.
//!
//! The link is 192.0.2.0/24, with the gateway .1, the client .100 and the nodes `n1` and `n2` at .11 and .12. Each node has a pod
//! that responds with the node's name.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use fairlead_client::controller::Context;
use fairlead_cni::netlink::Netlink;
use fairlead_harness::{Cluster, parse};
use fairlead_nft::Protocol::{Tcp, Udp};
use fairlead_nft::lab::{Namespace, Outcome, PATIENCE, eventually};
use fairlead_proxy::{Config, Proxy};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, Service};
use fairlead_typed::discovery_v1::EndpointSlice;
use fairlead_typed::networking_v1::IPAddress;
use tokio_util::sync::CancellationToken;

use crate::TABLE;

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
}

#[tokio::test]
async fn a_client_on_the_link_follows_the_address_from_node_to_node() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::start(2);
    let set_ready = |number, ready| {
        lab.cluster
            .edit_status(&format!("n{number}"), |it: &mut Node| it.set_status(node(number, ready).status().clone()));
    };
    lab.assign("web", WEB);
    lab.expect_owner(0).await;
    // As after it has forwarded a packet to the first owner.
    lab.nodes[1]
        .namespace
        .shell(&format!("ip neighbour replace {WEB} lladdr 02:00:00:00:00:01 nud reachable dev uplink"));
    set_ready(1, "False");
    lab.expect_owner(1).await;
    set_ready(1, "True");
    lab.expect_owner(0).await;

    let set_endpoint = |is_ready| {
        lab.cluster.edit("web", |slice: &mut EndpointSlice| {
            let mut endpoints: Vec<_> = slice.endpoints().iter().cloned().collect();
            endpoints[0].conditions_mut().set_ready(is_ready);
            slice.set_endpoints(endpoints);
        });
    };
    set_endpoint(false);
    lab.expect_owner(1).await;
    set_endpoint(true);
    lab.expect_owner(0).await;

    lab.cluster.edit("n1", |node: &mut Node| {
        node.meta_mut().labels_mut().insert("node.kubernetes.io/exclude-from-external-load-balancers", "");
    });
    lab.expect_owner(1).await;
    lab.cluster.delete::<Service>("web");
    eventually("no node has the address", async || lab.nodes.iter().all(|node| node.held().is_empty())).await;
}

#[tokio::test]
async fn an_address_that_the_provider_assigns_is_announced_until_its_service_is_deleted() {
    fairlead_nft::skip_without_root!();
    let (lab, mut config) = (Lab::start(1), fairlead_cloud::Config::default());
    config.pool = WEB.parse().unwrap();
    let _provider = lab.cluster.start(move |context| fairlead_cloud::run_controllers(config.clone(), context));
    lab.balancer("web", "", "");
    lab.expect_owner(0).await;
    lab.cluster.delete::<Service>("web");
    eventually("the node has no address", async || lab.nodes[0].held().is_empty()).await;
}

#[tokio::test]
async fn only_the_providers_addresses_are_announced_and_none_of_a_machine() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::start(1);
    let machine = &lab.nodes[0];
    machine.namespace.shell("ip address add 192.0.2.21/24 dev uplink");
    lab.cluster.create(node(3, "False"));
    lab.service("unclaimed", "192.0.2.60");
    lab.service("foreign", "192.0.2.61");
    lab.claim("192.0.2.61", "foreign", "another.example");
    lab.service("impostor", "192.0.2.62");
    lab.claim("192.0.2.62", "unclaimed", PROVIDER);
    for (at, address) in
        ["198.51.100.5", "192.0.2.1", "192.0.2.13", "192.0.2.21", "192.0.2.255", WEB].iter().enumerate()
    {
        lab.assign(&format!("s{at}"), address);
    }
    let expected = [
        ("192.0.2.1", "a gateway"),
        ("192.0.2.13", "an address of node n3"),
        ("192.0.2.21", "this node's"),
        ("192.0.2.255", "reserved in 192.0.2.0/24"),
    ];
    let expected = expected
        .map(|(address, what)| format!("{address} is not announced, because it is {what}; take it out of the pool"));
    eventually("each is reported", async || *machine.problems.lock().unwrap() == expected).await;
    lab.expect_owner(0).await;

    machine.namespace.shell("echo 1 >/proc/sys/net/ipv4/conf/uplink/arp_ignore");
    let obstacle = "ARP for load balancers needs 0 in /proc/sys/net/ipv4/conf/uplink/arp_ignore".to_owned();
    eventually("the sysctl is reported", async || machine.problems.lock().unwrap().contains(&obstacle)).await;
}

#[tokio::test]
async fn the_address_leads_only_to_the_service_and_outlasts_the_agent() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(1);
    lab.assign("web", WEB);
    lab.expect_owner(0).await;
    let request = |from: &Namespace, protocol, to: &str, wait| from.request(protocol, 0, to.parse().unwrap(), wait);
    let reply =
        |server: &str, client: &str| Outcome::Reply { server: server.to_owned(), client: client.parse().unwrap() };
    let machine = &mut lab.nodes[0];
    machine.namespace.serve("node", &[22, 80]);
    lab.client.serve("client", &[22]);
    for (protocol, port, server) in [(Tcp, 22, "node"), (Udp, 80, "node"), (Tcp, 30010, "n1")] {
        assert_eq!(
            request(&lab.client, protocol, &format!("192.0.2.11:{port}"), PATIENCE).await,
            reply(server, "192.0.2.100")
        );
        assert_eq!(request(&lab.client, protocol, &format!("{WEB}:{port}"), MOMENT).await, Outcome::Silence, "{port}");
    }
    assert_eq!(request(&machine.namespace, Tcp, "192.0.2.100:22", PATIENCE).await, reply("client", "192.0.2.11"));

    let unsettled = || machine.namespace.shell(&format!("nft list set inet {TABLE} unsettled"));
    eventually("the rules are final", async || !unsettled().contains(WEB)).await;
    let rules = machine.namespace.listing(TABLE);
    machine.namespace.shell(&format!("nft delete table inet {TABLE}"));
    eventually("the table is back", async || machine.namespace.shell("nft list tables").contains(TABLE)).await;
    assert_eq!(machine.namespace.listing(TABLE), rules);

    machine.stop();
    assert!(matches!(machine.held()[..], [(_, 1..=60)]), "it stays, and expires");
    lab.client.shell("ip neighbour flush dev lan");
    lab.expect_owner(0).await;
    let machine = &mut lab.nodes[0];
    machine.namespace.shell("nft delete table inet fairlead-proxy");
    assert_eq!(request(&lab.client, Tcp, &format!("{WEB}:80"), MOMENT).await, Outcome::Silence, "not the node's port");

    // It is renewed by an agent that has read the API, and by one that cannot.
    for delay in [0, 3_600] {
        lab.cluster.delay("ipaddresses", Duration::from_secs(delay));
        machine.namespace.shell(&format!("ip address change {WEB}/32 dev lo valid_lft 40 preferred_lft 40"));
        machine.start(&lab.cluster);
        eventually("it is renewed", async || matches!(machine.held()[..], [(_, 41..)])).await;
        machine.stop();
    }
    let netlink = machine.namespace.inside(Netlink::connect).unwrap();
    assert_eq!(crate::remove_addresses(&netlink).await.unwrap(), [WEB.parse::<std::net::Ipv4Addr>().unwrap()]);
    assert_eq!(machine.namespace.shell("ip -oneline -4 address show dev lo").lines().count(), 1);
}

#[tokio::test]
async fn rules_for_an_address_that_expired_while_the_agent_was_down_are_removed() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(1);
    lab.assign("web", WEB);
    lab.expect_owner(0).await;
    let machine = &mut lab.nodes[0];
    machine.stop();
    machine.namespace.shell(&format!("ip address delete {WEB}/32 dev lo"));
    lab.cluster.delete::<IPAddress>(WEB);
    machine.start(&lab.cluster);
    eventually("the table is gone", async || !machine.namespace.shell("nft list tables").contains(TABLE)).await;
    lab.claim(WEB, "web", PROVIDER);
    lab.expect_owner(0).await;
    assert!(lab.nodes[0].namespace.shell("nft list tables").contains(TABLE));
}

#[tokio::test]
async fn an_address_leaves_a_node_that_is_cut_off_and_one_with_a_stale_cache() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(2);
    lab.assign("web", WEB);
    lab.expect_owner(0).await;
    // For longer than a takeover needs, only the kernel answers, as it does with an earlier release.
    lab.nodes[0].stop();
    for _ in 0..20 {
        tokio::time::sleep(Duration::from_millis(200)).await;
        assert!(lab.nodes[1].held().is_empty());
    }
    lab.nodes[0].start(&lab.cluster);

    // The Nodes stay ready.
    lab.client.shell("ip link set n1 nomaster");
    eventually("the other node stands in", async || lab.nodes[1].addresses() == [WEB]).await;
    let (to, client) = (format!("{WEB}:80").parse().unwrap(), [192, 0, 2, 100].into());
    let expected = Outcome::Reply { server: "n2".to_owned(), client };
    eventually("the client follows", async || lab.client.request(Tcp, 0, to, MOMENT).await == expected).await;
    assert_eq!(lab.nodes[0].addresses(), [WEB]);
    lab.client.shell("ip link set n1 master lan");
    lab.expect_owner(0).await;

    // The first node reads a copy of the cluster, which misses the next change.
    let current = std::mem::replace(&mut lab.cluster, Cluster::new());
    (1..=2).for_each(|number| _ = lab.cluster.create(node(number, "True")));
    lab.assign("web", WEB);
    lab.nodes[0].stop();
    lab.nodes[0].start(&lab.cluster);
    current.edit_status("n1", |it: &mut Node| it.set_status(node(1, "False").status().clone()));
    lab.expect_owner(1).await;
}

impl Lab {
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
}

#[tokio::test]
async fn a_stale_node_leaves_the_address_of_a_deleted_service_alone_unless_its_apiserver_confirms_it() {
    fairlead_nft::skip_without_root!();
    for stale in [0, 1] {
        let mut lab = Lab::start(2);
        let copy = lab.assign_with_stale_node(stale).await;
        copy.respond("GET services/web", Some(parse::<Service>("metadata: {name: web}").into_object()));
        lab.cluster.delete::<Service>("web");
        let is_free = || lab.nodes.iter().all(|node| node.held().is_empty());
        eventually("the address is released", async || is_free()).await;
        for _ in 0..20 {
            tokio::time::sleep(Duration::from_millis(200)).await;
            assert!(is_free(), "node {stale} is stale");
        }
        // As if a restore had brought the Service back.
        copy.respond("GET services/web", None);
        eventually("it is taken", async || lab.nodes[stale].addresses() == [WEB]).await;
    }
}

#[tokio::test]
async fn a_withdrawn_address_is_closed_to_a_client_that_keeps_its_arp_entry_and_to_pods() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(2);
    let copy = lab.assign_with_stale_node(0).await;
    copy.respond("GET services/web", Some(parse::<Service>("metadata: {name: web}").into_object()));
    let is_served = async |from: &Namespace| {
        matches!(from.request(Tcp, 0, format!("{WEB}:80").parse().unwrap(), MOMENT).await, Outcome::Reply { .. })
    };
    let pod = lab.nodes[0].namespace.attach("to-other", &["100.64.1.3"]);
    eventually("the pod is served", async || is_served(&pod).await).await;
    eventually("the node's own process is served", async || is_served(&lab.nodes[0].namespace).await).await;
    lab.cluster.delete::<Service>("web");
    eventually("the address is released", async || lab.nodes[0].held().is_empty()).await;
    assert!(lab.client.shell(&format!("ip neighbour show {WEB}")).contains("lladdr"));
    assert!(!is_served(&lab.client).await);
    let ports = || lab.nodes[0].namespace.shell(&format!("nft list set inet {TABLE} service-ports"));
    eventually("the ports are closed", async || !ports().contains(WEB)).await;
    for _ in 0..10 {
        assert!(!is_served(&pod).await && !is_served(&lab.nodes[0].namespace).await);
    }
}

#[tokio::test]
async fn a_node_that_does_not_hold_the_address_serves_its_pods_and_passes_the_links_clients_on() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(2);
    lab.assign("web", WEB);
    lab.expect_owner(0).await;
    let other = &lab.nodes[1].namespace;
    let (pod, to) = (other.attach("to-other", &["100.64.2.3"]), format!("{WEB}:80").parse().unwrap());
    other.shell("ip route add unreachable 100.64.1.2");
    for from in [&pod, other] {
        let is_served =
            async || matches!(from.request(Tcp, 0, to, MOMENT).await, Outcome::Reply { server, .. } if server == "n2");
        eventually("the node's own proxy serves it", is_served).await;
    }
    eventually("it is guarded", async || other.shell("nft list tables").contains(TABLE)).await;
    let hardware = other.shell("ip -brief link show uplink").split_whitespace().nth(2).unwrap().to_owned();
    lab.client.shell(&format!("ip neighbour replace {WEB} lladdr {hardware} nud permanent dev lan"));
    lab.expect_owner(0).await;

    // As when the address expires under a stopped agent, whose rules stay.
    lab.nodes.iter_mut().for_each(Machine::stop);
    lab.nodes[0].namespace.shell(&format!("ip address delete {WEB}/32 dev lo"));
    let outcome = lab.client.request(Tcp, 0, to, MOMENT).await;
    assert!(!matches!(outcome, Outcome::Reply { .. }), "{outcome:?}");
}

#[tokio::test]
async fn a_stale_holder_gives_way_when_its_node_is_deleted() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(2);
    let _copy = lab.assign_with_stale_node(0).await;
    lab.cluster.delete::<Node>("n1");
    lab.expect_owner(1).await;
}

#[tokio::test]
async fn a_node_that_missed_the_withdrawal_releases_the_address_when_its_link_returns() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(2);
    let copy = lab.assign_with_stale_node(0).await;
    copy.respond("GET services/web", Some(parse::<Service>("metadata: {name: web}").into_object()));
    lab.client.shell("ip link set n1 nomaster");
    lab.cluster.delete::<Service>("web");
    eventually("the other sees it", async || !lab.nodes[1].namespace.shell("nft list tables").contains(TABLE)).await;
    // Longer than a withdrawal is sent unasked.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(lab.nodes[0].addresses(), [WEB]);
    lab.client.shell("ip link set n1 master lan");
    eventually("the address is released", async || lab.nodes[0].held().is_empty()).await;
}

#[tokio::test]
async fn a_node_of_a_copy_reports_the_originals_address_and_leaves_it_alone() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(2);
    let identify =
        |cluster: &Cluster| cluster.create(parse::<EndpointSlice>("metadata: {name: kubernetes}\naddressType: IPv4"));
    lab.nodes[1].stop();
    let slice = identify(&lab.cluster);
    lab.assign("web", WEB);
    lab.expect_owner(0).await;

    let _original = std::mem::replace(&mut lab.cluster, Cluster::new());
    assert_ne!(identify(&lab.cluster).uid(), slice.uid());
    lab.assign("web", WEB);
    // Its Node is newer than the original's.
    lab.cluster.create(node(2, "True"));
    lab.nodes[1].start(&lab.cluster);
    let expected = [format!("{WEB} is not announced, because a node of another cluster holds it")];
    eventually("it is reported", async || *lab.nodes[1].problems.lock().unwrap() == expected).await;
    lab.expect_owner(0).await;

    // After a restart, only its record tells the holder that a withdrawal is another cluster's.
    let unreachable = Cluster::new();
    unreachable.delay("ipaddresses", Duration::from_secs(3_600));
    lab.nodes[0].stop();
    lab.nodes[0].start(&unreachable);
    eventually("the agent runs", async || !unreachable.requests("services").is_empty()).await;
    lab.cluster.delete::<Service>("web");
    eventually("the copy sees it", async || lab.nodes[1].problems.lock().unwrap().is_empty()).await;
    // For as long as a withdrawal is sent unasked.
    for _ in 0..8 {
        tokio::time::sleep(Duration::from_millis(200)).await;
        assert_eq!(lab.nodes[0].addresses(), [WEB]);
    }
}

#[tokio::test]
async fn a_holder_with_two_interfaces_is_replaced_without_an_apiserver() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(2);
    let path = lab.nodes[0].namespace.path();
    lab.client
        .shell(&format!("ip link add wifi type veth peer name wlan0 netns {path}; ip link set wifi master lan up"));
    lab.nodes[0].namespace.shell("ip link set wlan0 up");
    lab.assign("web", WEB);
    lab.expect_owner(0).await;
    // For two of the holder's probes, and then for one of the watcher's, which both interfaces answer.
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    lab.nodes[0].stop();
    lab.cluster.respond("GET services/web", Some(parse::<Service>("metadata: {name: web}").into_object()));
    tokio::time::sleep(Duration::from_secs(2)).await;
    lab.client.shell("ip link set n1 nomaster; ip link set wifi nomaster");
    eventually("the other node stands in", async || lab.nodes[1].addresses() == [WEB]).await;
}

#[tokio::test]
async fn an_address_leaves_a_node_that_is_cordoned_or_shuts_down() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(2);
    lab.assign("web", WEB);
    lab.expect_owner(0).await;
    for is_cordoned in [true, false] {
        lab.cluster.edit("n1", |node: &mut Node| node.spec_mut().set_unschedulable(is_cordoned));
        lab.expect_owner(usize::from(is_cordoned)).await;
    }
    let machine = &mut lab.nodes[0];
    machine.stop();
    let record = machine.directory.path().join("record");
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let thread = machine.namespace.inside(|| std::thread::spawn(move || runtime().block_on(crate::hand_over(&record))));
    eventually("the offer has ended", async || thread.is_finished()).await;
    thread.join().unwrap().unwrap();
    assert!(machine.held().is_empty());
    lab.expect_owner(1).await;
}
