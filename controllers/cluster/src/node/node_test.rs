//! Node lifecycle, taint eviction, IPAM and pod garbage collection against the API server in memory.

use fairlead_api::status::Status;
use fairlead_harness::{Cluster, crash_after_every_write, parse};
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::{Node, NodeCondition, Pod, Taint};
use fairlead_typed::{InstantExt as _, Kind as _};

use crate::support::start;

fn node(cluster: &Cluster, name: &str, zone: &str) {
    cluster.create(parse::<Node>(&format!(
        "metadata: {{name: {name}, labels: {{topology.kubernetes.io/zone: '{zone}', kubernetes.io/os: linux}}}}
status: {{conditions: [{{type: Ready, status: 'True'}}]}}"
    )));
    cluster.create(Lease::named("kube-node-lease", name));
}

fn pod(cluster: &Cluster, name: &str, spec: &str) {
    cluster.create(parse::<Pod>(&format!(
        "metadata: {{name: {name}}}
spec: {{containers: [{{name: c, image: i}}], {spec}}}
status: {{phase: Running, conditions: [{{type: Ready, status: 'True'}}]}}"
    )));
}

fn pods(cluster: &Cluster) -> Vec<String> {
    cluster.list::<Pod>().iter().filter(|pod| !pod.is_terminating()).map(|pod| pod.name().to_owned()).collect()
}

/// Lets time pass while these nodes renew their Leases, with clocks that are a day behind.
async fn run(cluster: &Cluster, seconds: u64, alive: &[&str]) {
    for _ in 0..seconds / 10 {
        for name in alive {
            let time = cluster.now().plus_seconds(-86_400);
            cluster.edit::<Lease>(&format!("kube-node-lease/{name}"), |lease| lease.spec_mut().set_renew_time(time));
        }
        cluster.advance(10).await;
    }
}

fn report(cluster: &Cluster, name: &str, condition: &str, status: &str) {
    let condition = NodeCondition::default().with_type(condition).with_status(status);
    let condition = condition.with_last_heartbeat_time(cluster.now());
    cluster.edit_status::<Node>(name, |node| node.status_mut().set_condition(condition));
}

fn taints(cluster: &Cluster, name: &str) -> Vec<String> {
    let describe =
        |taint: &Taint| format!("{}:{}", taint.key().trim_start_matches("node.kubernetes.io/"), taint.effect());
    let mut taints: Vec<_> = cluster.get::<Node>(name).spec().taints().iter().map(describe).collect();
    taints.sort();
    taints
}

fn set_taint(cluster: &Cluster, name: &str, key: Option<&str>) {
    let taint = key.map(|key| Taint::default().with_key(key).with_effect("NoExecute"));
    cluster.edit::<Node>(name, |node| node.spec_mut().set_taints(taint));
}

fn evicting(cluster: &Cluster) -> usize {
    let nodes = cluster.list::<Node>();
    nodes.iter().filter(|node| node.spec().taints().iter().any(|taint| taint.effect() == "NoExecute")).count()
}

#[tokio::test(start_paused = true)]
async fn a_silent_node_becomes_unknown_and_recovers_through_crashes() {
    let outcome = crash_after_every_write(async |cluster| {
        node(cluster, "a", "z");
        node(cluster, "b", "z");
        pod(cluster, "p", "nodeName: b");
        let _running = start(cluster, &["node-lifecycle"], &[]);
        run(cluster, 40, &["a"]).await;
        assert!(cluster.get::<Node>("b").is_ready());
        run(cluster, 40, &["a"]).await;
        let dead = cluster.get::<Node>("b");
        let reasons = ["Ready", "DiskPressure"].map(|name| dead.status().condition(name).unwrap().reason());
        assert_eq!(reasons, ["NodeStatusUnknown", "NodeStatusNeverUpdated"]);
        assert_eq!(dead.label("beta.kubernetes.io/os"), Some("linux"));
        assert!(cluster.get::<Node>("a").is_ready() && !cluster.get::<Pod>("p").is_ready());
        let mut seen = vec![taints(cluster, "b")];
        for status in ["False", "True"] {
            report(cluster, "b", "Ready", status);
            run(cluster, 10, &["a", "b"]).await;
            seen.push(taints(cluster, "b"));
        }
        seen
    })
    .await;
    assert_eq!(outcome[0], ["unreachable:NoExecute", "unreachable:NoSchedule"]);
    assert_eq!(outcome[1], ["not-ready:NoExecute", "not-ready:NoSchedule"]);
    assert_eq!(outcome[2], [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_stuck_lease_cache_neither_kills_a_node_nor_keeps_one_alive() {
    let cluster = Cluster::new();
    node(&cluster, "a", "z");
    // The controller's own role may not grant `get` on Leases.
    cluster.respond("GET leases/a", Some(Status::unauthorized().to_object()));
    let _running = start(&cluster, &["node-lifecycle"], &[]);
    run(&cluster, 20, &["a"]).await;
    cluster.freeze::<Lease>(true);
    run(&cluster, 300, &["a"]).await;
    assert!(cluster.history::<Node>().iter().all(|(node, _)| node.is_ready()));
    run(&cluster, 130, &[]).await;
    assert!(!cluster.get::<Node>("a").is_ready());
    assert!(cluster.events().contains(&"NodeNotReady: Node a status is now: NodeNotReady".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_is_renewed_during_a_slow_read_keeps_its_node_ready() {
    let cluster = Cluster::new();
    node(&cluster, "a", "z");
    cluster.delay("GET /nodes/a", std::time::Duration::from_secs(30));
    let _running = start(&cluster, &["node-lifecycle"], &[]);
    run(&cluster, 70, &[]).await;
    cluster.freeze::<Lease>(true);
    run(&cluster, 30, &["a"]).await;
    assert!(!cluster.requests("GET /nodes/a").is_empty());
    assert!(cluster.history::<Node>().iter().all(|(node, _)| node.is_ready()));
}

#[tokio::test(start_paused = true)]
async fn conditions_become_no_schedule_taints_beside_those_of_users() {
    let cluster = Cluster::new();
    node(&cluster, "a", "z");
    set_taint(&cluster, "a", Some("mine"));
    cluster.edit::<Node>("a", |node| node.spec_mut().set_unschedulable(true));
    report(&cluster, "a", "MemoryPressure", "True");
    let _running = start(&cluster, &["node-lifecycle"], &[]);
    cluster.advance(1).await;
    assert_eq!(taints(&cluster, "a"), ["memory-pressure:NoSchedule", "mine:NoExecute", "unschedulable:NoSchedule"]);
    report(&cluster, "a", "MemoryPressure", "False");
    cluster.advance(1).await;
    assert_eq!(taints(&cluster, "a"), ["mine:NoExecute", "unschedulable:NoSchedule"]);
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_a_live_kubelet_reports_ready_again_is_left_alone() {
    let cluster = Cluster::new();
    node(&cluster, "a", "z");
    pod(&cluster, "p", "nodeName: a");
    let ready = cluster.get::<Pod>("p").status().clone();
    report(&cluster, "a", "Ready", "False");
    let _running = start(&cluster, &["node-lifecycle"], &[]);
    cluster.advance(1).await;
    assert!(!cluster.get::<Pod>("p").is_ready());
    cluster.edit_status::<Pod>("p", |pod| pod.set_status(ready));
    run(&cluster, 20, &["a"]).await;
    assert!(cluster.get::<Pod>("p").is_ready());
}

#[tokio::test(start_paused = true)]
async fn the_eviction_rate_depends_on_the_health_and_size_of_the_zone() {
    // Zone z has six nodes. The nodes tainted 25 s after the failure, and 100 s later:
    for (failed, large, expected) in [(3, "50", [3, 3]), (5, "50", [0, 0]), (5, "5", [1, 2]), (6, "50", [3, 6])] {
        let cluster = Cluster::new();
        node(&cluster, "other", "y");
        for number in 0..6 {
            node(&cluster, &format!("n{number}"), "z");
            report(&cluster, &format!("n{number}"), "Ready", if number < failed { "False" } else { "True" });
        }
        let flags = [("large-cluster-size-threshold", large), ("node-monitor-grace-period", "1h")];
        let _running = start(&cluster, &["node-lifecycle"], &flags);
        cluster.advance(25).await;
        let early = evicting(&cluster);
        cluster.advance(100).await;
        assert_eq!([early, evicting(&cluster)], expected, "{failed} failed, threshold {large}");
    }
}

#[tokio::test(start_paused = true)]
async fn evictions_are_suspended_while_no_node_is_ready() {
    let cluster = Cluster::new();
    node(&cluster, "a", "y");
    node(&cluster, "b", "z");
    let _running = start(&cluster, &["node-lifecycle"], &[]);
    run(&cluster, 80, &["a"]).await;
    assert_eq!(evicting(&cluster), 1);
    run(&cluster, 80, &[]).await;
    assert_eq!(evicting(&cluster), 0);
    report(&cluster, "a", "Ready", "True");
    run(&cluster, 20, &["a"]).await;
    assert_eq!(evicting(&cluster), 1);
}

fn tolerating(seconds: &str) -> String {
    format!("nodeName: a, tolerations: [{{key: t, operator: Exists, effect: NoExecute, tolerationSeconds: {seconds}}}]")
}

#[tokio::test(start_paused = true)]
async fn pods_are_evicted_when_their_toleration_ends_through_crashes() {
    let outcome = crash_after_every_write(async |cluster| {
        node(cluster, "a", "z");
        pod(cluster, "at-once", "nodeName: a");
        pod(cluster, "later", &tolerating("60"));
        pod(cluster, "longest", &tolerating(&i64::MAX.to_string()));
        pod(cluster, "never", &tolerating("null"));
        let _running = start(cluster, &["taint-eviction"], &[]);
        set_taint(cluster, "a", Some("t"));
        cluster.advance(55).await;
        let early = pods(cluster);
        cluster.advance(10).await;
        let evicted = cluster.get::<Pod>("later");
        assert_eq!(evicted.status().condition("DisruptionTarget").unwrap().reason(), "DeletionByTaintManager");
        // A crash between the condition and the delete starts the toleration anew.
        cluster.advance(65).await;
        (early, pods(cluster))
    })
    .await;
    assert_eq!(outcome.0, ["later", "longest", "never"]);
    assert_eq!(outcome.1, ["longest", "never"]);
}

#[tokio::test(start_paused = true)]
async fn a_removed_taint_evicts_nothing_even_if_the_cache_still_has_it() {
    let cluster = Cluster::new();
    node(&cluster, "a", "z");
    pod(&cluster, "p", &tolerating("60"));
    set_taint(&cluster, "a", Some("t"));
    let _running = start(&cluster, &["taint-eviction"], &[]);
    cluster.advance(30).await;
    cluster.freeze::<Node>(true);
    set_taint(&cluster, "a", None);
    cluster.advance(100).await;
    cluster.freeze::<Node>(false);
    cluster.advance(100).await;
    assert_eq!(cluster.writes(), [""; 0]);
    assert_eq!(cluster.events(), ["TaintManagerEviction: Cancelling deletion of Pod default/p"]);
}

#[tokio::test(start_paused = true)]
async fn each_toleration_counts_from_its_own_taint() {
    let (not_ready, unreachable) = ("node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable");
    let tolerations = [("long", 3600), ("short", 60), (not_ready, 100), (unreachable, 100)].map(|(key, seconds)| {
        format!("{{key: {key}, operator: Exists, effect: NoExecute, tolerationSeconds: {seconds}}}")
    });
    for (first, then, left) in [
        ("long", vec!["long", "short"], 60),
        (not_ready, vec![not_ready, "short"], 30),
        (not_ready, vec!["short"], 60),
        (not_ready, vec![unreachable], 30),
    ] {
        let cluster = Cluster::new();
        node(&cluster, "a", "z");
        pod(&cluster, "p", &format!("nodeName: a, tolerations: [{}]", tolerations.join(", ")));
        let _running = start(&cluster, &["taint-eviction"], &[]);
        for (keys, seconds) in [(&vec![first], 70), (&then, left - 2)] {
            let taints = keys.iter().map(|key| Taint::default().with_key(*key).with_effect("NoExecute"));
            cluster.edit::<Node>("a", |node| node.spec_mut().set_taints(taints));
            cluster.advance(seconds).await;
        }
        assert_eq!(pods(&cluster), ["p"], "{then:?}");
        cluster.advance(4).await;
        assert_eq!(pods(&cluster), [""; 0], "{then:?}");
    }
}

fn cidrs(cluster: &Cluster) -> Vec<String> {
    let nodes = cluster.list::<Node>();
    let mut cidrs: Vec<_> = nodes.iter().flat_map(|node| node.spec().pod_cidrs()).map(str::to_owned).collect();
    cidrs.sort();
    cidrs
}

#[tokio::test(start_paused = true)]
async fn no_cidr_is_given_twice_through_crashes() {
    let outcome = crash_after_every_write(async |cluster| {
        cluster.create(parse::<Node>(
            "{metadata: {name: z}, spec: {podCIDR: 10.0.1.0/24, podCIDRs: [10.0.1.0/24, 'fd00::/64']}}",
        ));
        ["a", "b", "c"].iter().for_each(|name| node(cluster, name, "z"));
        let flags = [
            ("allocate-node-cidrs", "true"),
            ("cluster-cidr", "10.0.0.0/22,fd00::/62"),
            ("service-cluster-ip-range", "10.0.2.128/25"),
        ];
        let _running = start(cluster, &["node-ipam"], &flags);
        cluster.advance(600).await;
        let exhausted = cidrs(cluster);
        assert!(cluster.events().iter().any(|event| event.starts_with("CIDRNotAvailable")));
        cluster.delete::<Node>("z");
        cluster.advance(3).await;
        let mut after = cidrs(cluster);
        after.dedup();
        (exhausted[..3].to_vec(), exhausted.len(), after.len())
    })
    .await;
    assert_eq!(outcome.0, ["10.0.0.0/24", "10.0.1.0/24", "10.0.3.0/24"]);
    assert_eq!((outcome.1, outcome.2), (6, 6));
}

#[tokio::test(start_paused = true)]
async fn a_cidr_stays_reserved_after_a_failed_write() {
    let cluster = Cluster::new();
    cluster.respond("PATCH nodes/a", Some(Status::internal("timed out").to_object()));
    node(&cluster, "a", "z");
    let _running = start(&cluster, &["node-ipam"], &[("allocate-node-cidrs", "true"), ("cluster-cidr", "10.0.0.0/24")]);
    cluster.advance(20).await;
    node(&cluster, "b", "z");
    cluster.advance(20).await;
    assert_eq!(cidrs(&cluster), [""; 0]);
    cluster.respond("PATCH nodes/a", None);
    cluster.advance(100).await;
    assert_eq!(cluster.get::<Node>("a").spec().pod_cidr(), "10.0.0.0/24");
}

#[tokio::test(start_paused = true)]
async fn garbage_pods_are_collected_through_crashes() {
    let outcome = crash_after_every_write(async |cluster| {
        node(cluster, "a", "z");
        node(cluster, "down", "z");
        report(cluster, "down", "Ready", "Unknown");
        set_taint(cluster, "down", Some("node.kubernetes.io/out-of-service"));
        for (name, reason) in [("old", ""), ("new", ""), ("evicted", "Evicted")] {
            pod(cluster, name, "nodeName: a");
            cluster.edit_status::<Pod>(name, |pod| {
                pod.status_mut().set_phase("Failed");
                pod.status_mut().set_reason(reason);
            });
            cluster.advance(1).await;
        }
        for (name, node) in [("orphan", "gone"), ("stranded", "down"), ("stopping", "a"), ("unscheduled", "''")] {
            pod(cluster, name, &format!("nodeName: {node}"));
        }
        cluster.edit::<Pod>("unscheduled", |pod| pod.metadata_mut().set_finalizers(["example.com/hold"]));
        ["stranded", "stopping", "unscheduled"].iter().for_each(|name| cluster.delete::<Pod>(name));
        let _running = start(cluster, &["pod-garbage-collector"], &[("terminated-pod-gc-threshold", "1")]);
        cluster.advance(35).await;
        assert!(cluster.find::<Pod>("orphan").is_some());
        cluster.advance(100).await;
        let (orphan, _) = cluster.history::<Pod>().into_iter().rfind(|(pod, _)| pod.name() == "orphan").unwrap();
        assert_eq!(orphan.status().condition("DisruptionTarget").unwrap().reason(), "DeletionByPodGC");
        cluster.list::<Pod>().iter().map(|pod| format!("{} {}", pod.name(), pod.status().phase())).collect::<Vec<_>>()
    })
    .await;
    assert_eq!(outcome, ["new Failed", "stopping Running", "unscheduled Failed"]);
}

#[tokio::test(start_paused = true)]
async fn a_pod_on_a_node_that_only_the_cache_lacks_is_kept() {
    let cluster = Cluster::new();
    let _running = start(&cluster, &["pod-garbage-collector"], &[]);
    cluster.advance(1).await;
    cluster.freeze::<Node>(true);
    node(&cluster, "a", "z");
    pod(&cluster, "p", "nodeName: a");
    cluster.advance(200).await;
    assert!(!cluster.requests("GET nodes/a").is_empty());
    assert_eq!(cluster.writes(), [""; 0]);
}
