//! Tests of the whole agent, on an API server in memory and the fake runtime.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fairlead_api::status::Status;
use fairlead_client::rest;
use fairlead_fake::FakeRuntime;
use fairlead_harness::Cluster;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::{Node, NodeCondition, Pod};
use fairlead_typed::{InstantExt as _, Kind as _, Quantity};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

use crate::agent::Environment;
use crate::machine::cgroup::Cgroups;
use crate::{Agent, Error, Request};

const KUBECONFIG: &str = "{current-context: x, contexts: [{name: x, context: {cluster: c, user: u}}],
  clusters: [{name: c, cluster: {server: 'https://apiserver.invalid'}}], users: [{name: u, user: {token: t}}]}";
const LEASE: &str = "kube-node-lease/n";

pub(crate) struct Bench {
    pub(crate) cluster: Cluster,
    pub(crate) runtime: FakeRuntime,
    /// The configuration of every client that was built.
    pub(crate) connections: Arc<Mutex<Vec<rest::Config>>>,
    /// What responds at the kubeconfig's own address.
    own_server: Cluster,
    directory: tempfile::TempDir,
}

pub(crate) struct Running(CancellationToken, tokio::task::JoinHandle<Result<(), Error>>);

impl Running {
    pub(crate) async fn stop(self) {
        self.0.cancel();
        self.1.await.unwrap().unwrap();
    }
}

impl Bench {
    pub(crate) fn new() -> Bench {
        let cluster = Cluster::new();
        let runtime = FakeRuntime::starting_at(cluster.now().seconds * 1_000_000_000);
        let (own_server, directory) = (cluster.clone(), tempfile::tempdir().unwrap());
        let bench = Bench { cluster, runtime, connections: Arc::default(), own_server, directory };
        std::fs::write(bench.path("kubeconfig"), KUBECONFIG).unwrap();
        bench
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// `DIR` in `line` stands for the test's directory.
    async fn build(&self, line: &str) -> Result<Agent, String> {
        let line = format!(
            "--runtime=fake --hostname-override=n --address=127.0.0.1 --port=0 --healthz-port=0 --root-dir=DIR/root \
             --pod-logs-dir=DIR/logs --kubeconfig=DIR/kubeconfig {line}"
        );
        let args = line.split_whitespace().map(|arg| arg.replace("DIR", self.directory.path().to_str().unwrap()));
        let Request::Run(config, _) = crate::parse(args).unwrap() else { panic!("{line} does not run") };
        let (cluster, connections, runtime) =
            (self.cluster.clone(), Arc::clone(&self.connections), self.runtime.clone());
        let (is_single, own_server) = (config.node_names.len() == 1, self.own_server.clone());
        let environment = Environment {
            clock: cluster.clock(),
            cgroups: self.path("cgroup").exists().then(|| Cgroups::at(self.path("cgroup"))),
            connect: Arc::new(move |config, _| {
                let server = if config.server.contains("apiserver.invalid") { &own_server } else { &cluster };
                connections.lock().unwrap().push(config);
                Ok(server.client())
            }),
            fake_runtime: Box::new(move || Arc::new(if is_single { runtime.clone() } else { FakeRuntime::new() })),
        };
        Agent::build_in(*config, environment).await
    }

    /// Returns after a few milliseconds on the paused clock.
    pub(crate) async fn start(&self, line: &str) -> Running {
        let (agent, stop) = (self.build(line).await.unwrap(), CancellationToken::new());
        let running = Running(stop.clone(), fairlead_task::spawn(agent.run(stop)));
        tokio::time::sleep(Duration::from_millis(5)).await;
        running
    }

    fn add_pod(&self, name: &str) {
        let spec = format!("{{nodeName: 'n', containers: [{{name: {name}, image: i}}]}}");
        self.cluster.apply(&format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec: {spec}"));
    }

    /// Makes the next agent measure its node, and sets the memory in use.
    fn use_memory(&self, bytes: u64) {
        std::fs::create_dir_all(self.path("cgroup/memory")).unwrap();
        std::fs::write(self.path("cgroup/memory/memory.stat"), "total_inactive_file 0").unwrap();
        std::fs::write(self.path("cgroup/memory/memory.usage_in_bytes"), bytes.to_string()).unwrap();
    }

    fn node(&self) -> Node {
        self.cluster.get("n")
    }

    fn lease_age(&self) -> Duration {
        self.cluster.now().since(self.cluster.get::<Lease>(LEASE).spec().renew_time().unwrap())
    }
}

#[tokio::test(start_paused = true)]
async fn one_write_registers_a_ready_node_and_an_idle_one_only_renews_its_lease() {
    let bench = Bench::new();
    let line = "--node-labels=a=b --register-with-taints=k=v:NoSchedule --provider-id=p://1 --node-ip=10.0.0.1,fd00::1 \
        --kube-reserved=cpu=500m,memory=1Gi --system-reserved=cpu=1 --pods-per-core=2";
    let _agent = bench.start(line).await;
    let node = bench.node();
    assert!(node.is_ready());
    assert_eq!((node.label("a"), node.label("kubernetes.io/hostname")), (Some("b"), Some("n")));
    assert_eq!((node.spec().taints().first().unwrap().key(), node.spec().provider_id()), ("k", "p://1"));
    let addresses: Vec<_> = node.status().addresses().iter().map(|address| address.address()).collect();
    assert_eq!(addresses, ["10.0.0.1", "fd00::1", "n"]);
    let allocatable = ["cpu", "memory", "pods"].map(|name| node.status().allocatable().get(name).unwrap().to_string());
    assert_eq!(allocatable, ["30500m", "129948Mi", "64"]);
    assert_ne!(node.status().daemon_endpoints().kubelet_endpoint().port(), 0);
    assert_eq!(bench.cluster.get::<Lease>(LEASE).metadata().owner_references().first().unwrap().uid(), node.uid());

    bench.cluster.advance(235).await;
    assert_eq!(bench.cluster.writes().len(), 2 + 23, "{:?}", bench.cluster.writes());
    assert!(bench.cluster.events().contains(&"NodeReady: Node n status is now: NodeReady".to_owned()));
    bench.cluster.advance(80).await;
    assert_eq!(bench.cluster.requests("PATCH /nodes/n/status").len(), 1);
    let ready = bench.node().status().condition("Ready").unwrap().clone();
    assert!(ready.last_heartbeat_time() > ready.last_transition_time());
}

#[tokio::test(start_paused = true)]
async fn a_dead_runtime_makes_the_node_not_ready_until_it_returns() {
    let bench = Bench::new();
    let _agent = bench.start("").await;
    bench.runtime.set_available(false);
    bench.cluster.advance(25).await;
    assert!(bench.node().is_ready());
    bench.cluster.advance(10).await;
    let ready = bench.node().status().condition("Ready").unwrap().clone();
    assert_eq!(
        (ready.status(), ready.reason(), ready.message()),
        ("False", "KubeletNotReady", "container runtime is down")
    );
    assert!(bench.lease_age() <= Duration::from_secs(10));
    bench.runtime.set_available(true);
    bench.cluster.advance(3).await;
    assert!(bench.node().is_ready());
}

#[tokio::test(start_paused = true)]
async fn the_lease_is_renewed_while_status_updates_fail_and_is_recreated() {
    let bench = Bench::new();
    let _agent = bench.start("--node-status-update-frequency=1s").await;
    bench.cluster.respond("/nodes", Some(Status::bad_request("no").to_object()));
    bench.cluster.delete::<Lease>(LEASE);
    bench.cluster.advance(60).await;
    assert!(bench.lease_age() <= Duration::from_secs(10));
    assert!(bench.cluster.requests("/nodes").len() < 40);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_or_replaced_node_is_registered_again() {
    let bench = Bench::new();
    let _agent = bench.start("").await;
    for is_replaced in [false, true] {
        let old = bench.node();
        bench.cluster.delete::<Node>("n");
        if is_replaced {
            bench.cluster.create(Node::named("", "n"));
        }
        bench.cluster.advance(1).await;
        let (node, lease) = (bench.node(), bench.cluster.get::<Lease>(LEASE));
        assert!(node.uid() != old.uid() && node.is_ready() && node.label("kubernetes.io/os") == Some("linux"));
        assert_eq!(lease.metadata().owner_references().first().unwrap().uid(), node.uid());
    }
}

#[tokio::test(start_paused = true)]
async fn an_existing_node_runs_pods_while_admission_rejects_its_creation_and_its_labels() {
    let bench = Bench::new();
    bench.cluster.create(Node::named("", "n"));
    bench.add_pod("p");
    let denial = Some(Status::bad_request("denied").to_object());
    bench.cluster.respond("POST /nodes", denial.clone());
    bench.cluster.respond("PATCH /nodes/n", denial);
    let _agent = bench.start("").await;
    bench.cluster.advance(5).await;
    assert!(bench.runtime.running("p", "p").is_some());
    assert_eq!(bench.cluster.requests("POST /nodes").len(), 0);

    bench.cluster.respond("PATCH /nodes/n", None);
    bench.cluster.advance(10).await;
    assert!(bench.node().is_ready() && bench.node().label("kubernetes.io/os").is_none());
    bench.cluster.advance(60).await;
    assert_eq!(bench.node().label("kubernetes.io/os"), Some("linux"));
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_own_server_has_lost_its_store_reports_through_others_but_does_not_register_again() {
    let bench = Bench { own_server: Cluster::new(), ..Bench::new() };
    bench.own_server.respond("/nodes", Some(Status::internal("no store").to_object()));
    let listed = TcpListener::bind("127.0.0.1:0").await.unwrap();
    std::fs::write(bench.path("kubeconfig.servers"), listed.local_addr().unwrap().to_string()).unwrap();
    bench.cluster.create(Node::named("", "n"));
    let _agent = bench.start("").await;
    bench.cluster.advance(1).await;
    assert!(bench.node().is_ready());
    bench.cluster.delete::<Node>("n");
    bench.cluster.advance(10).await;
    assert!(bench.cluster.find::<Node>("n").is_none());
    assert!(!bench.own_server.requests("POST /nodes").is_empty());
}

#[tokio::test(start_paused = true)]
async fn status_is_restored_at_once_and_what_others_own_is_kept() {
    let bench = Bench::new();
    let agent = bench.start("--node-ip=10.0.0.1,fd00::1").await;
    bench.cluster.edit_status::<Node>("n", |node| {
        node.status_mut().set_condition(NodeCondition::default().with_type("Ready").with_status("Unknown"));
        node.status_mut().set_condition(NodeCondition::default().with_type("KernelDeadlock").with_status("False"));
        node.status_mut().capacity_mut().insert("example.com/dongle", Quantity::parse("4").unwrap());
    });
    bench.cluster.advance(1).await;
    let node = bench.node();
    assert!(node.is_ready() && node.status().condition("KernelDeadlock").is_some());
    assert_eq!(node.status().allocatable().get("example.com/dongle").unwrap().value(), 4);

    agent.stop().await;
    let _agent = bench.start("--node-ip=10.0.0.2 --enable-server=false").await;
    let addresses: Vec<_> = bench.node().status().addresses().iter().map(|each| each.address().to_owned()).collect();
    assert_eq!(addresses, ["10.0.0.2", "n"]);
    bench.cluster.advance(60).await;
    assert_eq!(bench.cluster.requests("PATCH /nodes/n/status").len(), 2);
}

#[tokio::test(start_paused = true)]
async fn containers_outlive_the_agent_and_its_directory_has_one_user() {
    let bench = Bench::new();
    let agent = bench.start("").await;
    assert!(bench.build("").await.unwrap_err().contains("another node agent is using"));
    bench.add_pod("p");
    bench.cluster.advance(12).await;
    assert!(bench.cluster.get::<Pod>("p").is_ready());
    assert_eq!(bench.node().status().images().len(), 1);
    let container = bench.runtime.running("p", "p").unwrap();
    agent.stop().await;
    let _agent = bench.start("").await;
    bench.cluster.advance(5).await;
    assert_eq!(bench.runtime.running("p", "p"), Some(container));
}

#[tokio::test(start_paused = true)]
async fn fake_nodes_share_the_node_watch_and_spread_their_heartbeats() {
    let bench = Bench::new();
    let _agent = bench.start("--fake-nodes=20").await;
    assert_eq!(bench.cluster.list::<Node>().iter().filter(|node| node.is_ready()).count(), 20);
    let reads_by_name = bench.cluster.requests("GET /nodes/").len();
    assert_eq!(reads_by_name, 20);
    assert!(bench.cluster.requests("GET /nodes").len() - reads_by_name <= 2);
    bench.cluster.advance(20).await;
    let before = bench.cluster.requests("PUT /leases").len();
    bench.cluster.advance(1).await;
    assert_eq!(bench.cluster.requests("PUT /leases").len() - before, 2);
}

#[tokio::test(start_paused = true)]
async fn a_reservation_above_the_capacity_is_rejected() {
    let error = Bench::new().build("--kube-reserved=cpu=33").await.unwrap_err();
    assert_eq!(error, "the reservation of 33 cpu exceeds the capacity of 32");
}

#[tokio::test]
async fn healthz_responds_beside_a_client_that_stalls() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    fairlead_task::spawn(crate::healthz::serve(listener));
    let _stalled = TcpStream::connect(address).await.unwrap();
    for (path, expected) in [("/healthz", "HTTP/1.1 200"), ("/pods", "HTTP/1.1 404")] {
        let (mut stream, mut response) = (TcpStream::connect(address).await.unwrap(), String::new());
        stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: n\r\n\r\n").as_bytes()).await.unwrap();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with(expected), "{response}");
    }
}

#[tokio::test(start_paused = true)]
async fn memory_pressure_evicts_the_largest_pod_and_stops_admission_until_it_has_passed() {
    let bench = Bench::new();
    bench.use_memory(0);
    let _agent = bench.start("--eviction-hard=memory.available<1Gi").await;
    for (name, memory) in [("large", 2 << 30), ("small", 1 << 30)] {
        bench.runtime.set_usage(name, 0, memory);
        bench.add_pod(name);
    }
    bench.cluster.advance(9).await;
    bench.use_memory(128 << 30);
    tokio::time::sleep(Duration::from_millis(1500)).await;
    bench.use_memory(0);
    bench.add_pod("late");
    bench.cluster.advance(20).await;
    let pressure = || bench.node().status().condition("MemoryPressure").unwrap().status().to_owned();
    let [large, small, late] = ["large", "small", "late"].map(|name| bench.cluster.get::<Pod>(name));
    assert_eq!((pressure().as_str(), large.status().reason(), late.status().reason()), ("True", "Evicted", "Evicted"));
    assert!(large.status().message().contains("Container large was using 2Gi") && small.is_ready());
    assert!(large.status().condition("DisruptionTarget").is_some());
    assert!(bench.cluster.events().contains(&"EvictionThresholdMet: Attempting to reclaim memory".to_owned()));
    bench.cluster.advance(300).await;
    assert_eq!(pressure(), "False");
}

#[tokio::test(start_paused = true)]
async fn an_unused_image_is_removed_at_the_maximum_age() {
    let bench = Bench::new();
    bench.use_memory(0);
    let config = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\nimageMaximumGCAge: 4m";
    std::fs::write(bench.path("config"), config).unwrap();
    let unused = fairlead_cri::v1::Image { id: "old".into(), repo_tags: vec!["old:1".into()], ..Default::default() };
    bench.runtime.add_image(unused);
    let _agent = bench.start("--config=DIR/config --eviction-hard= --image-gc-high-threshold=100").await;
    bench.add_pod("p");
    bench.cluster.advance(290).await;
    assert_eq!(bench.node().status().images().len(), 2);
    bench.cluster.advance(30).await;
    let node = bench.node();
    assert_eq!(node.status().images().len(), 1);
    assert!(!node.status().images().first().unwrap().names().contains("old:1"));
}

#[tokio::test(start_paused = true)]
async fn a_node_serves_one_owner_until_it_is_deleted() {
    let bench = Bench::new();
    for line in ["", "--node-owner=a", "", "--node-owner=a"] {
        bench.start(line).await.stop().await;
    }
    bench.add_pod("p");
    let (before, second) = (bench.node(), bench.start("--node-owner=b --node-ip=10.0.0.2").await);
    let ended = tokio::time::timeout(Duration::from_secs(10), second.1).await.unwrap().unwrap();
    assert!(ended.unwrap_err().to_string().contains("the Node n belongs to another machine"));
    assert_eq!((bench.node(), bench.runtime.running("p", "p")), (before, None));

    bench.cluster.delete::<Node>("n");
    bench.start("--node-owner=b").await.stop().await;
    assert_eq!(bench.node().annotation(crate::NODE_OWNER), Some("b"));
}

#[tokio::test(start_paused = true)]
async fn qos_classes_are_weighed_by_their_pods_and_containers_run_out_of_memory_as_a_whole() {
    let bench = Bench::new();
    let classes = ["besteffort", "burstable"].map(|class| bench.path(&format!("cgroup/kubepods/{class}")));
    classes.iter().for_each(|path| std::fs::create_dir_all(path).unwrap());
    std::fs::write(bench.path("cgroup/cgroup.controllers"), "cpu memory").unwrap();
    let _agent = bench.start("--eviction-hard=memory.available<1").await;
    for (name, resources) in [("a", "requests"), ("b", "requests"), ("guaranteed", "limits")] {
        let container = format!("{{name: c, image: i, resources: {{{resources}: {{cpu: '1', memory: 1Mi}}}}}}");
        let spec = format!("{{nodeName: 'n', containers: [{container}]}}");
        bench.cluster.apply(&format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec: {spec}"));
    }
    let weights = || classes.each_ref().map(|path| std::fs::read_to_string(path.join("cpu.weight")).unwrap());
    bench.cluster.advance(11).await;
    assert_eq!(weights(), ["1", "79"]);
    bench.cluster.delete::<Pod>("b");
    bench.cluster.advance(11).await;
    assert_eq!(weights(), ["1", "39"]);
    let config = bench.runtime.container_config(&bench.runtime.running("a", "c").unwrap()).unwrap();
    assert_eq!(config.linux.unwrap().resources.unwrap().unified["memory.oom.group"], "1");
}
