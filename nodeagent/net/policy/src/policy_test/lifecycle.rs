//! A selected pod is never open: at its start, at a reused address, and across restarts.

use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::controller::Context;
use fairlead_harness::{Cluster, parse};
use fairlead_nft::Interface;
use fairlead_nft::Protocol::{self, Tcp, Udp};
use fairlead_nft::lab::{Namespace, Outcome, PATIENCE, eventually};
use fairlead_typed::core_v1::Pod;
use fairlead_typed::networking_v1::NetworkPolicy;
use tokio_util::sync::CancellationToken;

use super::Agent;
use crate::{Config, Enforcer, Sandbox, TABLE};

const SERVER: &str = "100.64.0.2";
/// How long a packet that must be dropped is given to arrive.
const MOMENT: Duration = Duration::from_millis(150);
const POLICY: &str = "metadata: {name: guard}\nspec:\n  podSelector: {matchLabels: {app: db}}\n  policyTypes: [Ingress, Egress]\n  \
                      ingress: [{from: [{podSelector: {matchLabels: {app: web}}}]}, {ports: [{port: 81}]}]";

struct Lab {
    cluster: Cluster,
    node: Namespace,
    server: Namespace,
    outside: Namespace,
}

impl Lab {
    fn new() -> Lab {
        let node = Namespace::enter();
        let (server, outside) = (node.attach("pod0", &[SERVER]), node.attach("outside", &["203.0.113.7"]));
        server.serve("server", &[80, 81]);
        outside.serve("outside", &[80]);
        node.shell("ip addr add 198.18.0.1 dev lo");
        Lab { cluster: Cluster::new(), node, server, outside }
    }

    fn start(&self, sandboxes: &[Sandbox]) -> Agent {
        Agent::start(&self.cluster, &self.node, "here", sandboxes)
    }

    /// Creates a pod. Its status shows the address only if that `is_reported`.
    fn pod(&self, app: &str, address: &str, is_reported: bool) -> Sandbox {
        let status = if is_reported { format!("podIP: {address}, podIPs: [{{ip: {address}}}]") } else { String::new() };
        let pod = self.cluster.create(parse::<Pod>(&format!(
            "metadata: {{name: {app}, labels: {{app: {app}}}}}\nspec: {{nodeName: here, containers: [{{name: c, image: i}}]}}\n\
             status: {{{status}}}"
        )));
        Sandbox { namespace: "default".into(), uid: pod.uid().into(), addresses: vec![address.parse().unwrap()] }
    }

    /// Whether the server has the rules of `POLICY`.
    async fn is_guarded(&self) -> bool {
        is_dropped(&self.outside, Tcp, 0, "100.64.0.2:80").await
            && reaches(&self.outside, Tcp, 0, "100.64.0.2:81").await
    }
}

async fn reaches(from: &Namespace, protocol: Protocol, port: u16, to: &str) -> bool {
    matches!(from.request(protocol, port, to.parse().unwrap(), PATIENCE).await, Outcome::Reply { .. })
}

async fn is_dropped(from: &Namespace, protocol: Protocol, port: u16, to: &str) -> bool {
    from.request(protocol, port, to.parse().unwrap(), MOMENT).await == Outcome::Silence
}

/// The informers run on this thread and the enforcer on another, where two of its own locks hold it at the right moments.
#[tokio::test]
async fn policy_that_only_a_compilation_has_seen_is_withdrawn() {
    fairlead_nft::skip_without_root!();
    let (lab, shutdown) = (Lab::new(), CancellationToken::new());
    lab.cluster.create(parse::<NetworkPolicy>(POLICY));
    let (pod_interfaces, sandboxes) = (vec![Interface::prefix("pod").unwrap()], vec![lab.pod("db", SERVER, true)]);
    let context = Context::new(lab.cluster.client(), shutdown.clone());
    let enforcer = Enforcer::new(Config { node_name: "here".into(), pod_interfaces, sandboxes }, &context);
    let (gate, summary, policies) = (enforcer.gate(), enforcer.summary(), context.informer::<NetworkPolicy>());
    let is_cached = |count: usize| policies.lister().list().len() == count;
    policies.synced().await;

    // Declared first, so that a failure releases the locks before it waits for the enforcer's thread.
    #[allow(clippy::needless_late_init)]
    let _agent;
    let (before_compiling, released) = std::sync::mpsc::channel::<()>();
    let (locked, is_locked) = tokio::sync::oneshot::channel();
    let holder = std::thread::spawn(move || {
        gate.registry.send_if_modified(|_| locked.send(()).is_ok() && released.recv().is_ok());
    });
    is_locked.await.unwrap();
    let after_committing = summary.borrow();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    _agent = Agent::run(enforcer, &lab.node, runtime, shutdown);
    eventually("the pods are listed", async || !lab.cluster.requests("/pods").is_empty()).await;
    tokio::time::sleep(MOMENT).await;

    lab.cluster.create(parse::<NetworkPolicy>("metadata: {name: open}\nspec: {podSelector: {}, ingress: [{}]}"));
    eventually("the policy is cached", async || is_cached(2)).await;
    drop(before_compiling);
    holder.join().unwrap();
    eventually("the rules are written", async || is_dropped(&lab.server, Tcp, 0, "203.0.113.7:80").await).await;
    assert!(reaches(&lab.outside, Tcp, 0, "100.64.0.2:80").await);
    lab.cluster.delete::<NetworkPolicy>("open");
    eventually("the policy has left the cache", async || is_cached(1)).await;
    drop(after_committing);
    eventually("the pod is guarded again", async || lab.is_guarded().await).await;
}

#[tokio::test]
async fn gate_waits_for_a_policy_that_the_watch_has_not_delivered() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::new();
    let mut agent = lab.start(&[]);
    agent.synced().await;
    lab.cluster.freeze::<NetworkPolicy>(true);
    lab.cluster.create(parse::<NetworkPolicy>(POLICY));
    let admitted = agent.admit(&lab.pod("db", SERVER, false));
    let lists = async || lab.cluster.requests("namespaces/default/networkpolicies").len() >= 3;
    eventually("the gate has compared the cache", lists).await;
    assert!(!admitted.is_finished());
    assert!(is_dropped(&lab.outside, Tcp, 0, "100.64.0.2:81").await, "an unknown address is closed");
    assert!(is_dropped(&lab.server, Tcp, 0, "203.0.113.7:80").await);
    lab.cluster.freeze::<NetworkPolicy>(false);
    admitted.await.unwrap().unwrap();
    assert!(lab.is_guarded().await);
    assert!(is_dropped(&lab.server, Udp, 0, "203.0.113.7:80").await);
    assert!(agent.summary.borrow().isolated[&Key::new("default", "db")].contains(&Key::new("default", "guard")));
    lab.node.serve("node", &[53]);
    assert!(reaches(&lab.node, Tcp, 0, "100.64.0.2:80").await && reaches(&lab.server, Udp, 0, "169.254.1.1:53").await);
}

#[tokio::test]
async fn reused_address_inherits_neither_rules_nor_connections() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::new();
    lab.cluster.create(parse::<NetworkPolicy>(POLICY));
    let (agent, old) = (lab.start(&[]), lab.pod("old", SERVER, true));
    agent.admit(&old).await.unwrap().unwrap();
    assert!(reaches(&lab.outside, Udp, 5000, "100.64.0.2:80").await);
    // The old pod's status still has the address, and the new pod's does not have it yet.
    agent.gate.release(&old.uid);
    let new = lab.pod("db", SERVER, false);
    agent.admit(&new).await.unwrap().unwrap();
    assert!(is_dropped(&lab.outside, Udp, 5000, "100.64.0.2:80").await);
    assert!(lab.is_guarded().await);
    drop(agent);
    lab.start(&[new]).synced().await;
    assert!(lab.is_guarded().await);
}

#[tokio::test]
async fn reused_address_is_no_longer_an_allowed_peer() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::new();
    lab.cluster.create(parse::<NetworkPolicy>(POLICY));
    let (client, web) = (lab.node.attach("pod1", &["100.64.0.3"]), lab.pod("web", "100.64.0.3", true));
    let mut agent = lab.start(&[lab.pod("db", SERVER, true), web.clone()]);
    agent.synced().await;
    assert!(reaches(&client, Tcp, 0, "100.64.0.2:80").await);
    agent.gate.release(&web.uid);
    agent.admit(&lab.pod("other", "100.64.0.3", false)).await.unwrap().unwrap();
    assert!(is_dropped(&client, Tcp, 0, "100.64.0.2:80").await && reaches(&client, Tcp, 0, "100.64.0.2:81").await);
}

#[tokio::test]
async fn pods_and_peers_outgrow_their_sets_and_shrink_again() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::new();
    lab.cluster.create(parse::<NetworkPolicy>(POLICY));
    let client = lab.node.attach("pod1", &["100.64.0.3"]);
    let mut agent = lab.start(&[lab.pod("db", SERVER, true)]);
    agent.synced().await;
    let others = 0..crate::check::Size::MIN;
    for index in others.clone() {
        lab.cluster.create(parse::<Pod>(&format!(
            "metadata: {{name: web-{index}, labels: {{app: web}}}}\n\
             spec: {{nodeName: here, containers: [{{name: c, image: i}}]}}\nstatus: {{podIP: 100.64.1.{index}}}"
        )));
    }
    agent.admit(&lab.pod("web", "100.64.0.3", true)).await.unwrap().unwrap();
    let large = || lab.node.shell("nft --terse list sets; nft --terse list maps").matches("size 128").count();
    assert_eq!(large(), 17, "the maps of all checks in both families, and the peers");
    assert!(reaches(&client, Tcp, 0, "100.64.0.2:80").await && lab.is_guarded().await);
    others.for_each(|index| lab.cluster.force_delete::<Pod>(&format!("web-{index}")));
    eventually("the sets are small again", async || large() == 0).await;
    assert!(reaches(&client, Tcp, 0, "100.64.0.2:80").await && lab.is_guarded().await);
}

#[tokio::test]
async fn restarts_let_no_packet_through_and_lose_none() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::new();
    lab.cluster.create(parse::<NetworkPolicy>(POLICY));
    let sandboxes = [lab.pod("db", SERVER, false)];
    lab.start(&sandboxes).synced().await;
    let restarts = async {
        for _ in 0..10 {
            lab.start(&sandboxes).synced().await;
        }
        // Pods and namespaces arrive, and policies do not.
        lab.cluster.delay("networkpolicies", Duration::from_secs(3_600));
        let agent = lab.start(&sandboxes);
        eventually("pods are cached", async || !agent.gate.caches.pods.list().is_empty()).await;
        assert!(lab.is_guarded().await && !agent.summary.borrow().is_synced);
    };
    let intruder = lab.outside.inside(|| std::net::UdpSocket::bind("0.0.0.0:0")).unwrap();
    let victim = lab.server.inside(|| std::net::UdpSocket::bind("0.0.0.0:90")).unwrap();
    let traffic = async {
        loop {
            intruder.send_to(b"?", "100.64.0.2:90").unwrap();
            assert!(reaches(&lab.outside, Tcp, 0, "100.64.0.2:81").await);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        () = restarts => {}
        () = traffic => {}
    }
    lab.node.inside(|| std::net::UdpSocket::bind("0.0.0.0:0")).unwrap().send_to(b"end", "100.64.0.2:90").unwrap();
    assert_eq!(victim.recv(&mut [0; 8]).unwrap(), b"end".len());
}

#[tokio::test]
async fn flushed_rules_come_back_and_a_deleted_pod_is_closed() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::new();
    lab.cluster.create(parse::<NetworkPolicy>(POLICY));
    let mut agent = lab.start(&[lab.pod("db", SERVER, true)]);
    agent.synced().await;
    lab.node.shell("nft flush ruleset");
    eventually("the table is back", async || lab.node.shell("nft list tables").contains(TABLE)).await;
    assert!(lab.is_guarded().await);
    lab.cluster.force_delete::<Pod>("db");
    eventually("the sandbox is closed", async || is_dropped(&lab.outside, Tcp, 0, "100.64.0.2:81").await).await;
    assert!(is_dropped(&lab.outside, Tcp, 0, "100.64.0.2:80").await);
}

#[tokio::test]
async fn a_flush_without_an_agent_opens_no_pod_and_closes_only_a_node_that_isolates_one() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::new();
    lab.cluster.create(parse::<NetworkPolicy>(POLICY));
    let sandboxes = [lab.pod("db", SERVER, true)];
    // Another program's marks, of which one has a bit of ours, are as they were afterwards.
    lab.node.shell(
        "nft 'add table inet other; add chain inet other before { type filter hook prerouting priority 0; }
        add rule inet other before meta mark set 0x01000007; add chain inet other after { type filter hook postrouting priority 0; }
        add rule inet other after meta mark != { 0, 0x01000007 } drop'",
    );
    let guard = crate::guard(&[Interface::prefix("pod").unwrap()]);
    let has_guard = async || fairlead_nft::exists(crate::GUARD_TABLE).unwrap();
    let steps = async {
        for damage in ["flush ruleset", "flush table inet fairlead-policy", "delete table inet fairlead-policy"] {
            let mut agent = lab.start(&sandboxes);
            agent.synced().await;
            eventually("the guard exists", has_guard).await;
            assert!(lab.is_guarded().await);
            drop(agent);
            lab.node.shell(&format!("nft {damage}"));
            tokio::time::sleep(MOMENT * 4).await;
            assert!(is_dropped(&lab.outside, Tcp, 0, "100.64.0.2:80").await, "{damage}");
            assert!(is_dropped(&lab.server, Tcp, 0, "203.0.113.7:80").await, "{damage}");
            assert!(reaches(&lab.node, Tcp, 0, "100.64.0.2:80").await, "probes go on");
        }
        let _agent = lab.start(&sandboxes);
        lab.cluster.force_delete::<NetworkPolicy>("guard");
        eventually("the guard is gone", async || !has_guard().await).await;
        assert!(reaches(&lab.outside, Tcp, 0, "100.64.0.2:80").await);
    };
    tokio::select! {
        () = steps => {}
        never = guard.run(|problem| assert_eq!(problem, None)) => match never {},
    }
}

#[tokio::test]
async fn pods_on_one_bridge_are_filtered_and_static_pods_have_their_mirrors_policies() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::new();
    lab.cluster.create(parse::<NetworkPolicy>(POLICY));
    lab.node.shell(
        "ip link add pods type bridge; ip addr add 100.64.7.1/24 dev pods; ip link set pods up\n\
         echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables",
    );
    let [db, other] = [2, 3].map(|host| {
        let pod = lab.node.another();
        lab.node.shell(&format!(
            "ip link add b{host} type veth peer name eth0 netns {}; ip link set b{host} master pods up",
            pod.path()
        ));
        pod.shell(&format!("ip addr add 100.64.7.{host}/24 dev eth0; ip link set eth0 up"));
        pod
    });
    db.serve("db", &[80, 81]);
    lab.cluster.create(parse::<Pod>(
        "metadata: {name: db-here, labels: {app: db}, annotations: {kubernetes.io/config.mirror: hash}}\n\
         spec: {nodeName: here, containers: [{name: c, image: i}]}",
    ));
    let agent = lab.start(&[lab.pod("other", "100.64.7.3", false)]);
    let sandbox =
        Sandbox { namespace: "default".into(), uid: "hash".into(), addresses: vec!["100.64.7.2".parse().unwrap()] };
    agent.admit(&sandbox).await.unwrap().unwrap();
    assert!(reaches(&other, Tcp, 0, "100.64.7.2:81").await && is_dropped(&other, Tcp, 0, "100.64.7.2:80").await);
}

#[tokio::test]
async fn link_local_addresses_do_not_bypass_a_policy_on_a_plugins_bridge() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::new();
    lab.node.shell(
        "ip link add cni0 type bridge; ip link set cni0 up; echo 1 >/proc/sys/net/bridge/bridge-nf-call-ip6tables",
    );
    let [db, other] = [2, 3].map(|host| {
        let pod = lab.node.another();
        lab.node.shell(&format!(
            "ip link add b{host} type veth peer name eth0 netns {}; ip link set b{host} master cni0 up",
            pod.path()
        ));
        pod.shell(&format!("ip addr add fe80::{host}/64 dev eth0; ip link set eth0 up"));
        pod
    });
    db.serve("db", &[80]);
    let to = format!("[fe80::2%{}]:80", other.shell("ip -o link show eth0 | cut -d: -f1").trim());
    let context = fairlead_client::controller::Context::new(lab.cluster.client(), Default::default());
    let enforcer = crate::Enforcer::new(crate::Config { node_name: "here".into(), ..Default::default() }, &context);
    let mut summary = enforcer.summary();
    lab.pod("db", "100.64.7.2", true);
    fairlead_task::spawn(enforcer.run());
    summary.wait_for(|summary| summary.is_synced).await.unwrap();
    assert!(reaches(&other, Tcp, 0, &to).await);
    lab.cluster.create(parse::<NetworkPolicy>(POLICY));
    summary.wait_for(|summary| !summary.isolated.is_empty()).await.unwrap();
    assert!(is_dropped(&other, Tcp, 0, &to).await);
}

#[tokio::test]
async fn invalid_block_allows_nothing_and_leaves_the_rest() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::new();
    // This server does not validate.
    let server = fairlead_client::fake::Server::new([
        fairlead_client::typed::resource::<Pod>(),
        fairlead_client::typed::resource::<NetworkPolicy>(),
        fairlead_client::typed::resource::<fairlead_typed::core_v1::Namespace>(),
        fairlead_client::typed::resource::<fairlead_typed::core_v1::Node>(),
    ]);
    let pod: Pod = parse("metadata: {namespace: a, name: db}\nspec: {nodeName: here}\nstatus: {podIP: 100.64.0.2}");
    let policy: NetworkPolicy = parse(
        "metadata: {namespace: a, name: '\"; flush ruleset'}\nspec: {ingress: [{from: [{ipBlock: {cidr: 0.0.0.0/0, except: ['x }']}}]},\n  \
         {from: [{podSelector: {}}], ports: [{port: 70000}, {port: 'a b'}]}, {ports: [{port: 81}]}]}",
    );
    server.put((*pod).clone());
    server.put((*policy).clone());
    let context = fairlead_client::controller::Context::new(server.client(1), Default::default());
    let enforcer = crate::Enforcer::new(crate::Config { node_name: "here".into(), ..Default::default() }, &context);
    let mut summary = enforcer.summary();
    fairlead_task::spawn(enforcer.run());
    summary.wait_for(|summary| summary.is_synced).await.unwrap();
    assert!(lab.is_guarded().await);
    eventually("both problems are reported", async || server.requests("POST events").len() == 2).await;
}
