//! The whole scheduler against an API server in memory, with paused time.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::status::Status;
use fairlead_client::rest::{self, Client};
use fairlead_client::typed::Api;
use fairlead_harness::{Cluster, Running, crash_after_every_write, parse};
use fairlead_typed::Kind as _;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::{Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::metrics::Metrics;
use crate::plugin::{Placement, Plugin, Point};
use crate::{Scheduler, term};

pub(crate) fn configured(yaml: &str) -> Result<Config, String> {
    let text = format!("apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n{yaml}");
    Config::from_yaml(text.as_bytes())
}

/// A node with two CPUs.
pub(crate) fn node(name: &str, labels: &str, spec: &str) -> Node {
    let mut node: Node = parse(&format!(
        "{{metadata: {{name: {name}, labels: {{{labels}}}}}, spec: {{{spec}}}, status: {{allocatable: {{cpu: '2', memory: 4Gi, pods: '20'}}}}}}"
    ));
    node.metadata_mut().labels_mut().insert("kubernetes.io/hostname", name);
    node
}

pub(crate) fn pod(name: &str, labels: &str, cpu: &str, spec: &str) -> Pod {
    parse(&format!(
        "{{metadata: {{name: {name}, namespace: default, labels: {{{labels}}}}}, spec: {{containers: [{{name: c, image: app, resources: {{requests: {{cpu: '{cpu}'}}}}}}], {spec}}}}}"
    ))
}

fn start_with(cluster: &Cluster, config: Config) -> Running {
    let config = Arc::new(config);
    cluster.start(move |context| {
        let metrics = Arc::new(Metrics::new(&prometheus::Registry::new()).unwrap());
        term::run(context.clone(), context.client().clone(), Arc::clone(&config), metrics)
    })
}

fn start(cluster: &Cluster) -> Running {
    start_with(cluster, Config::default())
}

fn on(cluster: &Cluster, pod: &str) -> String {
    cluster.get::<Pod>(pod).spec().node_name().to_owned()
}

fn why(cluster: &Cluster, pod: &str) -> String {
    cluster.get::<Pod>(pod).status().condition("PodScheduled").unwrap().message().to_owned()
}

fn terminating(cluster: &Cluster) -> Vec<String> {
    cluster.list::<Pod>().iter().filter(|pod| pod.is_terminating()).map(|pod| pod.name().to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_rejected_pod_gets_upstreams_message_and_is_woken_only_by_relevant_events() {
    let cluster = Cluster::new();
    cluster.create(node("full", "", ""));
    cluster.create(node("tainted", "", "taints: [{key: a, effect: NoSchedule}]"));
    cluster.create(node("cordoned", "", "unschedulable: true"));
    cluster.create(pod("old", "", "2", "nodeName: full"));
    cluster.create(pod("new", "", "1", ""));
    cluster.create(pod("foreign", "", "0", "schedulerName: other"));
    let _running = start(&cluster);
    cluster.advance(1).await;
    let message = "0/3 nodes are available: 1 Insufficient cpu, 1 node(s) had untolerated taint(s), 1 node(s) were unschedulable. \
        no new claims to deallocate, preemption: 0/3 nodes are available: 1 No preemption victims found for incoming pod, \
        2 Preemption is not helpful for scheduling.";
    assert_eq!(why(&cluster, "new"), message);
    cluster.create(Namespace::named("", "unrelated"));
    cluster.edit_status::<Node>("full", |node| node.status_mut().node_info_mut().set_boot_id("other"));
    cluster.advance(60).await;
    assert_eq!(cluster.requests("/events").len(), 1);
    cluster.edit::<Node>("tainted", |node| node.spec_mut().clear_taints());
    cluster.advance(1).await;
    assert_eq!((on(&cluster, "new"), on(&cluster, "foreign")), ("tainted".into(), String::new()));
    assert_eq!(
        cluster.events(),
        [format!("FailedScheduling: {message}"), "Scheduled: Successfully assigned default/new to tainted".into()]
    );
}

#[tokio::test(start_paused = true)]
async fn a_wake_up_during_the_status_write_is_not_lost() {
    let cluster = Cluster::new();
    cluster.create(pod("a", "", "1", ""));
    cluster.respond("PATCH /status", Some(Status { code: 504, ..Status::internal("slow") }.to_object()));
    let _running = start(&cluster);
    cluster.advance(1).await;
    cluster.create(node("n1", "", ""));
    cluster.advance(1).await;
    assert_eq!(on(&cluster, "a"), "");
    cluster.respond("PATCH /status", None);
    cluster.advance(15).await;
    assert_eq!(on(&cluster, "a"), "n1");
}

#[tokio::test(start_paused = true)]
async fn an_assumed_pod_holds_its_node_however_long_its_event_takes() {
    let cluster = Cluster::new();
    cluster.create(node("n1", "", ""));
    cluster.create(pod("a", "", "2", ""));
    cluster.create(pod("b", "", "2", ""));
    cluster.respond("POST /a/binding", Some(Status { code: 504, ..Status::internal("slow") }.to_object()));
    let _running = start(&cluster);
    cluster.advance(400).await;
    assert_eq!(cluster.requests("/b/binding"), [""; 0], "the outcome of the first binding is unknown");
    cluster.freeze::<Pod>(true);
    cluster.respond("POST /a/binding", None);
    cluster.advance(1300).await;
    assert_eq!((on(&cluster, "a"), on(&cluster, "b")), ("n1".into(), String::new()));
    cluster.force_delete::<Pod>("a");
    cluster.freeze::<Pod>(false);
    cluster.advance(40).await;
    assert_eq!(on(&cluster, "b"), "n1");
}

#[tokio::test(start_paused = true)]
async fn a_refused_binding_releases_the_node_and_backs_off() {
    let cluster = Cluster::new();
    cluster.create(node("n1", "", ""));
    cluster.create(pod("a", "", "2", ""));
    cluster.respond("POST /a/binding", Some(Status::bad_request("denied").to_object()));
    let _running = start(&cluster);
    cluster.advance(10).await;
    assert_eq!(cluster.requests("/a/binding").len(), 4, "after 0, 1, 3 and 7 seconds");
    assert_eq!(why(&cluster, "a"), r#"running Bind plugin "DefaultBinder": denied"#);
    cluster.create(pod("b", "", "2", ""));
    cluster.advance(1).await;
    assert_eq!(on(&cluster, "b"), "n1");
}

#[tokio::test(start_paused = true)]
async fn binding_and_preemption_survive_a_crash_or_a_lost_response_after_every_write() {
    let outcome = crash_after_every_write(async |cluster| {
        cluster.create(node("n1", "", ""));
        cluster.create(pod("low", "", "2", ""));
        let _running = start(cluster);
        cluster.advance(5).await;
        cluster.create(pod("high", "", "2", "priority: 10"));
        cluster.advance(5).await;
        let reason =
            cluster.get::<Pod>("low").status().condition("DisruptionTarget").map(|each| each.reason().to_owned());
        let before = (terminating(cluster), reason, on(cluster, "high"));
        cluster.force_delete::<Pod>("low");
        cluster.advance(15).await;
        (before, on(cluster, "high"))
    })
    .await;
    assert_eq!(outcome, ((vec!["low".into()], Some("PreemptionByScheduler".into()), String::new()), "n1".into()));
}

#[tokio::test(start_paused = true)]
async fn preemption_respects_budgets_spares_what_it_can_and_holds_the_node() {
    let cluster = Cluster::new();
    cluster.apply("{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: b}, spec: {selector: {matchLabels: {app: db}}}}");
    cluster.create(node("n1", "", ""));
    cluster.create(node("n2", "", ""));
    cluster.create(pod("guarded", "app: db", "2", "nodeName: n1, priority: 1"));
    cluster.create(pod("victim", "", "1500m", "nodeName: n2, priority: 2"));
    cluster.create(pod("spared", "", "250m", "nodeName: n2, priority: 1"));
    cluster.create(pod("polite", "", "2", "priority: 9, preemptionPolicy: Never"));
    let high = cluster.create(pod("high", "", "1750m", "priority: 5"));
    let _running = start(&cluster);
    cluster.advance(1).await;
    cluster.create(pod("small", "", "250m", ""));
    cluster.edit::<Pod>("high", |pod| pod.metadata_mut().labels_mut().insert("try", "again"));
    cluster.advance(20).await;
    assert_eq!(terminating(&cluster), ["victim"]);
    assert_eq!(cluster.get::<Pod>("high").status().nominated_node_name(), "n2");
    assert!(why(&cluster, "high").ends_with("not eligible due to a terminating pod on the nominated node."));
    assert!(why(&cluster, "polite").ends_with("not eligible due to preemptionPolicy=Never."));
    assert!(cluster.events().contains(&format!("Preempted: Preempted by pod {} on node n2", high.uid())));
    cluster.force_delete::<Pod>("victim");
    cluster.advance(20).await;
    assert_eq!((on(&cluster, "high"), on(&cluster, "small")), ("n2".into(), String::new()));
}

#[tokio::test(start_paused = true)]
async fn no_victim_is_deleted_for_a_pod_that_only_a_stale_cache_has() {
    let cluster = Cluster::new();
    cluster.create(node("n1", "", "unschedulable: true"));
    cluster.create(pod("low", "", "2", "nodeName: n1"));
    cluster.create(pod("high", "", "2", "priority: 5"));
    let _running = start(&cluster);
    cluster.advance(1).await;
    cluster.freeze::<Pod>(true);
    cluster.force_delete::<Pod>("high");
    cluster.edit::<Node>("n1", |node| node.spec_mut().set_unschedulable(false));
    cluster.advance(20).await;
    assert_eq!((cluster.requests("PATCH /high/status").len(), terminating(&cluster).len()), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn gates_affinity_and_namespace_selectors_hold_pods_until_they_are_met() {
    let cluster = Cluster::new();
    cluster.create(Namespace::named("", "default"));
    cluster.create(node("n1", "", ""));
    cluster.create(node("n2", "", ""));
    cluster.create(pod(
        "db",
        "app: db",
        "0",
        "schedulingGates: [{name: wait}], nodeSelector: {kubernetes.io/hostname: n2}",
    ));
    let term = "{labelSelector: {matchLabels: {app: db}}, namespaceSelector: {matchLabels: {team: a}}, topologyKey: kubernetes.io/hostname}";
    cluster.create(pod(
        "web",
        "",
        "0",
        &format!("affinity: {{podAffinity: {{requiredDuringSchedulingIgnoredDuringExecution: [{term}]}}}}"),
    ));
    let _running = start(&cluster);
    cluster.advance(1).await;
    assert_eq!(cluster.requests("/db/"), [""; 0]);
    cluster.edit::<Pod>("db", |pod| pod.spec_mut().clear_scheduling_gates());
    cluster.advance(1).await;
    assert_eq!((on(&cluster, "db"), on(&cluster, "web")), ("n2".into(), String::new()));
    cluster.edit::<Namespace>("default", |namespace| namespace.metadata_mut().labels_mut().insert("team", "a"));
    cluster.advance(1).await;
    assert_eq!(on(&cluster, "web"), "n2");
}

const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

fn storage(cluster: &Cluster, provisioner: &str, mode: &str) {
    cluster.create(node("n1", "", ""));
    cluster.create(node("n2", "", ""));
    cluster.apply(&format!(
        "{{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {{name: late}}, provisioner: {provisioner}, \
         volumeBindingMode: WaitForFirstConsumer, allowedTopologies: [{{matchLabelExpressions: [{{key: kubernetes.io/hostname, values: [n2]}}]}}]}}"
    ));
    for name in ["one", "two"] {
        cluster.create(parse::<PersistentVolumeClaim>(&format!(
            "{{metadata: {{name: {name}}}, spec: {{storageClassName: late, accessModes: [{mode}], resources: {{requests: {{storage: 1Gi}}}}}}}}"
        )));
    }
}

fn volume(name: &str, size: &str, node: &str) -> PersistentVolume {
    parse(&format!(
        "{{metadata: {{name: {name}}}, status: {{phase: Available}}, spec: {{storageClassName: late, accessModes: [ReadWriteOnce], \
         capacity: {{storage: {size}}}, csi: {{driver: example.com, volumeHandle: {name}}}, nodeAffinity: {{required: {{nodeSelectorTerms: \
         [{{matchExpressions: [{{key: kubernetes.io/hostname, operator: In, values: [{node}]}}]}}]}}}}}}}}"
    ))
}

fn using(name: &str, claim: &str) -> Pod {
    pod(name, "", "0", &format!("volumes: [{{name: v, persistentVolumeClaim: {{claimName: {claim}}}}}]"))
}

fn complete_binding(cluster: &Cluster, claim: &str, volume: &str) {
    cluster.edit::<PersistentVolumeClaim>(claim, |claim| {
        claim.spec_mut().set_volume_name(volume);
        claim.metadata_mut().annotations_mut().insert("pv.kubernetes.io/bind-completed", "yes");
    });
}

#[tokio::test(start_paused = true)]
async fn a_static_volume_goes_to_one_claim_and_the_pod_waits_for_the_binding() {
    let cluster = Cluster::new();
    storage(&cluster, "kubernetes.io/no-provisioner", "ReadWriteOnce");
    cluster.create(volume("tiny", "1Mi", "n2"));
    cluster.create(volume("right", "2Gi", "n1"));
    for (name, claim) in [("a", "one"), ("b", "two"), ("c", "none")] {
        cluster.create(using(name, claim));
    }
    let _running = start(&cluster);
    cluster.advance(5).await;
    assert_eq!(cluster.get::<PersistentVolume>("right").spec().claim_ref().unwrap().name(), "one");
    assert_eq!(on(&cluster, "a"), "");
    assert!(why(&cluster, "b").contains(": 2 node(s) didn't find available persistent volumes to bind. "));
    assert_eq!(
        why(&cluster, "c"),
        "0/2 nodes are available: persistentvolumeclaim \"none\" not found. \
         preemption: 0/2 nodes are available: 2 Preemption is not helpful for scheduling."
    );
    complete_binding(&cluster, "one", "right");
    cluster.advance(5).await;
    assert_eq!(on(&cluster, "a"), "n1");
}

#[tokio::test(start_paused = true)]
async fn provisioning_respects_topology_volume_limits_and_exclusive_claims() {
    let cluster = Cluster::new();
    storage(&cluster, "example.com", "ReadWriteOncePod");
    cluster.apply("{apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: {name: n2}, spec: {drivers: [{name: example.com, nodeID: x, allocatable: {count: 1}}]}}");
    for (name, claim) in [("a", "one"), ("b", "one"), ("c", "two")] {
        cluster.create(using(name, claim));
    }
    let _running = start(&cluster);
    cluster.advance(5).await;
    assert_eq!(cluster.get::<PersistentVolumeClaim>("one").annotation(SELECTED_NODE), Some("n2"));
    assert!(why(&cluster, "b").contains("2 node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod"));
    assert!(why(&cluster, "c").contains("1 node(s) exceed max volume count"));
    cluster.create(volume("new", "1Gi", "n2"));
    complete_binding(&cluster, "one", "new");
    cluster.advance(5).await;
    assert_eq!(["a", "b", "c"].map(|pod| on(&cluster, pod)), ["n2", "", ""]);
}

struct SlowPermit;

#[async_trait]
impl Plugin for SlowPermit {
    fn points(&self) -> &[Point] {
        &[Point::Permit]
    }

    async fn permit(&self, placement: &Placement) -> Result<(), String> {
        if placement.pod.info.priority() == 0 {
            tokio::time::sleep(Duration::from_secs(100)).await;
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_waits_for_a_users_permit_is_preempted_without_being_deleted() {
    let cluster = Cluster::new();
    cluster.create(node("n1", "", ""));
    cluster.create(pod("low", "", "2", ""));
    let mut config = Config::default();
    config.register("SlowPermit", |_| Ok(SlowPermit));
    let _running = start_with(&cluster, config);
    cluster.advance(10).await;
    cluster.create(pod("high", "", "2", "priority: 1"));
    cluster.advance(200).await;
    assert_eq!((on(&cluster, "high"), on(&cluster, "low")), ("n1".into(), String::new()));
}

#[tokio::test(start_paused = true)]
async fn only_the_leader_schedules_and_its_successor_starts_from_a_fresh_list() {
    let cluster = Cluster::new();
    cluster.create(node("n1", "", ""));
    let replica = || {
        let mut config = Config::default();
        config.common.serving.port = 0;
        let (scheduler, stop) =
            (Scheduler::with_clients(config, |_| Ok(cluster.client())).unwrap(), CancellationToken::new());
        (scheduler.metrics(), stop.clone(), fairlead_task::spawn(scheduler.run(stop)))
    };
    let (first_metrics, stop, first) = replica();
    cluster.advance(1).await;
    let (second_metrics, _, _second) = replica();
    cluster.create(pod("a", "", "2", ""));
    cluster.advance(30).await;
    let bound = r#"scheduler_schedule_attempts_total{profile="default-scheduler",result="scheduled"} 1"#;
    assert!(first_metrics.text().unwrap().contains(bound));
    assert_eq!(cluster.requests("/binding").len(), 1);
    stop.cancel();
    first.await.unwrap().unwrap();
    // Only a release lets the standby in this early.
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert_eq!(cluster.get::<Lease>("kube-system/kube-scheduler").spec().lease_transitions(), Some(1));
    cluster.create(pod("b", "", "1", ""));
    cluster.advance(10).await;
    assert!(why(&cluster, "b").contains("1 Insufficient cpu"));
    assert!(second_metrics.text().unwrap().contains(r#"scheduler_pending_pods{queue="unschedulable"} 1"#));
}

#[tokio::test(start_paused = true)]
async fn a_shared_victim_is_deleted_although_its_first_preemptor_is_gone() {
    let cluster = Cluster::new();
    cluster.create(node("n1", "", ""));
    cluster.create(pod("low", "", "2", "nodeName: n1"));
    cluster.create(pod("first", "", "1", "priority: 5"));
    cluster.create(pod("second", "", "1", "priority: 5"));
    cluster.delay("PATCH /first/status", Duration::from_secs(5));
    let _running = start(&cluster);
    cluster.advance(1).await;
    assert_eq!(cluster.get::<Pod>("second").status().nominated_node_name(), "n1");
    cluster.force_delete::<Pod>("first");
    cluster.advance(20).await;
    assert_eq!(terminating(&cluster), ["low"]);
}

#[tokio::test(start_paused = true)]
async fn pods_that_wait_for_a_provisioner_do_not_use_up_the_request_rate() {
    let cluster = Cluster::new();
    cluster.limit_rate(2.0);
    storage(&cluster, "example.com", "ReadWriteMany");
    cluster.edit::<PersistentVolumeClaim>("one", |claim| {
        claim.metadata_mut().annotations_mut().insert(SELECTED_NODE, "n2");
    });
    for index in 0..15 {
        cluster.create(using(&format!("waiting-{index}"), "one"));
    }
    let _running = start(&cluster);
    cluster.advance(60).await;
    assert!(cluster.requests("GET /persistentvolumeclaims/one").len() > 100);
    cluster.create(pod("plain", "", "0", ""));
    cluster.advance(1).await;
    assert_ne!(on(&cluster, "plain"), "");
}

const LEASE: &str = "kube-system/kube-scheduler";

fn stand_for_election(cluster: &Cluster, mut config: Config, stop: CancellationToken) -> JoinHandle<()> {
    config.common.serving.port = 0;
    let scheduler = Scheduler::with_clients(config, |_| Ok(cluster.client())).unwrap();
    fairlead_task::spawn(async move { scheduler.run(stop).await.unwrap() })
}

/// Keeps the client that bindings are sent with, as a task does that was paused before its write.
struct KeepClient(Arc<OnceLock<Client>>);

impl Plugin for KeepClient {
    fn points(&self) -> &[Point] {
        &[Point::PostBind]
    }

    fn post_bind(&self, placement: &Placement) {
        self.0.get_or_init(|| placement.client.clone());
    }
}

#[tokio::test(start_paused = true)]
async fn writes_carry_the_epoch_and_end_at_the_renew_deadline() {
    let (cluster, mut config, kept) = (Cluster::new(), Config::default(), Arc::new(OnceLock::new()));
    let shared = Arc::clone(&kept);
    config.register("KeepClient", move |_| Ok(KeepClient(Arc::clone(&shared))));
    cluster.create(node("n1", "", ""));
    cluster.create(pod("a", "", "1", ""));
    cluster.create(pod("big", "", "3", ""));
    let _scheduler = stand_for_election(&cluster, config, CancellationToken::new());
    cluster.advance(5).await;
    let epoch = format!("{LEASE}/0");
    assert_eq!(cluster.epochs("POST /a/binding"), [epoch.as_str()]);
    assert_eq!(cluster.epochs("PATCH /big/status"), [epoch.as_str()]);
    assert_eq!(cluster.epochs("POST /default/events"), [epoch.as_str(); 2]);

    cluster.respond("/leases", Some(Status::internal("down").to_object()));
    cluster.advance(11).await;
    cluster.create(pod("b", "", "1", ""));
    let late = Api::<Pod>::new(kept.get().unwrap()).within("default").delete("a", &Default::default()).await;
    assert!(matches!(late, Err(rest::Error::NotPermitted(_))), "{late:?}");
    cluster.advance(60).await;
    assert_eq!(on(&cluster, "b"), "");
}

#[tokio::test(start_paused = true)]
async fn the_lease_is_released_only_after_bindings_in_flight() {
    let (cluster, stop) = (Cluster::new(), CancellationToken::new());
    let holder = || cluster.get::<Lease>(LEASE).spec().holder_identity().unwrap_or_default().to_owned();
    cluster.create(node("n1", "", ""));
    cluster.create(pod("a", "", "1", ""));
    // It ends between two renewals of the Lease.
    cluster.delay("POST /binding", Duration::from_secs(21));
    let scheduler = stand_for_election(&cluster, Config::default(), stop.clone());
    cluster.advance(1).await;
    stop.cancel();
    cluster.create(pod("b", "", "1", ""));
    cluster.advance(18).await;
    assert_ne!(holder(), "");
    scheduler.await.unwrap();
    assert_eq!([holder(), on(&cluster, "a"), on(&cluster, "b")], ["", "n1", ""]);
}
