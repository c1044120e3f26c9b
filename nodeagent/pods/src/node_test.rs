//! Tests of a node as a whole: admission, adoption, static pods, faults and files.

use std::fs;
use std::time::Duration;

use fairlead_api::status::{Reason, Status};
use fairlead_cri::Runtime as _;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{ConfigMap, Node, Pod};
use tempfile::TempDir;

use crate::testing::{TestNode, moment};

const APP: &str = "containers: [{name: c, image: i}]";

fn requesting(cpu: &str) -> String {
    format!("containers: [{{name: c, image: i, resources: {{requests: {{cpu: '{cpu}'}}}}}}]")
}

fn manifest(image: &str) -> String {
    let container = format!("{{name: c, image: '{image}', readinessProbe: {{exec: {{command: [ready]}}}}}}");
    format!("\u{feff}apiVersion: v1\r\nkind: Pod\r\nmetadata: {{name: web}}\r\nspec: {{containers: [{container}]}}\r\n")
}

fn set_failing(node: &TestNode, requests: &str, is_failing: bool) {
    let status = Status::failure(Reason::InternalError, "away", None);
    node.cluster.respond(requests, is_failing.then(|| status.to_object()));
}

#[tokio::test(start_paused = true)]
async fn pods_that_do_not_fit_are_rejected() {
    let node = TestNode::with(|settings| settings.allowed_unsafe_sysctls = vec!["kernel.msg*".into()]);
    let port = "containers: [{name: c, image: i, ports: [{containerPort: 80, hostPort: 80}]}]";
    let sysctl = |name: &str| format!("securityContext: {{sysctls: [{{name: {name}, value: '1'}}]}}, {APP}");
    let cases = [
        (requesting("1500m"), "Running"),
        (requesting("1"), "Failed OutOfcpu"),
        (port.into(), "Running"),
        (port.into(), "Failed NodePorts"),
        (format!("nodeSelector: {{a: b}}, {APP}"), "Failed NodeAffinity"),
        (format!("os: {{name: windows}}, {APP}"), "Failed PodOSNotSupported"),
        (sysctl("kernel.msgmax"), "Running"),
        (sysctl("net.core.somaxconn"), "Failed SysctlForbidden"),
        (format!("hostUsers: false, {APP}"), "Failed UserNamespacesNotSupported"),
        (
            format!("securityContext: {{supplementalGroupsPolicy: Strict}}, {APP}"),
            "Failed SupplementalGroupsPolicyNotSupported",
        ),
    ];
    for (index, (spec, outcome)) in cases.iter().enumerate() {
        node.run(&format!("p{index}"), spec).await;
        assert_eq!(node.outcome(&format!("p{index}")), *outcome, "{spec}");
    }
    let message =
        "Pod was rejected: Node didn't have enough resource: cpu, requested: 1000, used: 1500, capacity: 2000";
    assert_eq!(node.pod("p1").status().message(), message);
    node.manager.set_pressure(true, false, false);
    node.run("idle", APP).await;
    node.run("critical", &format!("priority: 2000000000, {}", requesting("1"))).await;
    assert_eq!(
        ["idle", "p0", "critical"].map(|name| node.outcome(name)),
        ["Failed Evicted", "Failed Preempting", "Running"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_younger_pod_does_not_take_the_share_of_one_whose_worker_is_late() {
    let mut node = TestNode::fake();
    node.stop().await;
    node.run("old", &requesting("1500m")).await;
    // Its worker backs off, so the next ones reach admission first.
    node.runtime.set_available(false);
    node.start();
    node.cluster.advance(7).await;
    node.runtime.set_available(true);
    node.run("small", &requesting("100m")).await;
    node.run("young", &requesting("1500m")).await;
    assert_eq!(["old", "small"].map(|name| node.outcome(name)), ["Pending", "Running"]);
    node.cluster.advance(10).await;
    assert_eq!(["old", "young"].map(|name| node.outcome(name)), ["Running", "Failed OutOfcpu"]);
}

/// Rule 6.
#[tokio::test(start_paused = true)]
async fn a_stale_node_rejects_no_pod() {
    let node = TestNode::fake();
    node.cluster.edit::<Node>("n1", |node| node.meta_mut().labels_mut().insert("a", "b"));
    set_failing(&node, "GET /nodes/", true);
    node.run("p", &format!("nodeSelector: {{a: b}}, {APP}")).await;
    node.cluster.advance(20).await;
    assert_eq!(node.outcome("p"), "Pending");
    set_failing(&node, "GET /nodes/", false);
    node.cluster.advance(15).await;
    assert_eq!(node.outcome("p"), "Running");
}

#[tokio::test(start_paused = true)]
async fn a_new_agent_adopts_fifty_pods_without_a_write() {
    let mut node = TestNode::fake();
    let probes = "readinessProbe: {exec: {command: [x]}, successThreshold: 2}, startupProbe: {exec: {command: [x]}}";
    for index in 0..50 {
        node.run(&format!("p{index}"), &format!("containers: [{{name: c, image: i, {probes}}}]")).await;
    }
    node.cluster.advance(25).await;
    let (pods, writes) = (node.cluster.list::<Pod>(), node.cluster.writes());
    assert!(pods.iter().all(Pod::is_ready));
    node.stop().await;
    node.start();
    node.cluster.advance(25).await;
    assert_eq!((node.cluster.list::<Pod>(), node.cluster.writes()), (pods, writes));
    assert_eq!((node.sandboxes().await.len(), node.manager.pods().len()), (50, 50));
}

/// Rule 8.
#[tokio::test(start_paused = true)]
async fn without_the_api_static_pods_run_and_no_other_pod_is_killed() {
    let manifests = TempDir::new().unwrap();
    let mut node = TestNode::with(|settings| settings.static_pod_path = Some(manifests.path().into()));
    fs::write(manifests.path().join("old.yaml"), manifest("i").replace("web", "old")).unwrap();
    node.run("kept", APP).await;
    node.run("gone", APP).await;
    node.cluster.advance(21).await;
    assert!(node.runtime.running("old-n1", "c").is_some());
    let gone = node.settings.pod_directory(node.pod("gone").uid());
    let kept = node.runtime.running("kept", "c");
    node.stop().await;

    node.cluster.force_delete::<Pod>("gone");
    fs::remove_file(manifests.path().join("old.yaml")).unwrap();
    fs::write(manifests.path().join("web.yaml"), manifest("i")).unwrap();
    set_failing(&node, "/api/", true);
    node.start();
    node.cluster.advance(300).await;
    let running = || ["kept", "gone", "old-n1", "web-n1"].map(|name| node.runtime.running(name, "c").is_some());
    assert_eq!((running(), gone.exists()), ([true, true, false, true], true));

    set_failing(&node, "/api/", false);
    node.cluster.advance(120).await;
    assert_eq!((running(), gone.exists()), ([true, false, false, true], false));
    assert_eq!(node.runtime.running("kept", "c"), kept);
    assert!(node.pod("web-n1").is_ready() && node.cluster.find::<Pod>("old-n1").is_none());
}

#[tokio::test(start_paused = true)]
async fn a_static_pod_follows_its_file_and_keeps_its_mirror() {
    let manifests = TempDir::new().unwrap();
    let file = manifests.path().join("web.yaml");
    fs::write(&file, manifest("web:1")).unwrap();
    let mut node = TestNode::with(|settings| settings.static_pod_path = Some(manifests.path().into()));
    node.cluster.advance(1).await;
    let (first, id) = (node.pod("web-n1"), node.runtime.running("web-n1", "c"));
    assert!(first.is_mirror() && first.is_ready() && first.controller().unwrap().kind() == "Node");
    assert_eq!(node.manager.container_id(first.uid(), "c"), id);
    node.stop().await;
    node.start();
    node.cluster.advance(5).await;
    assert_eq!(node.pod("web-n1"), first);

    node.cluster.delete::<Pod>("web-n1");
    fs::write(&file, "spec: [").unwrap();
    node.cluster.advance(21).await;
    assert!(node.pod("web-n1").uid() != first.uid() && node.pod("web-n1").is_ready());
    assert_eq!(node.runtime.running("web-n1", "c"), id);

    fs::write(&file, manifest("web:2")).unwrap();
    node.cluster.advance(21).await;
    assert_eq!((node.container("web-n1", "c").image(), node.sandboxes().await.len()), ("web:2", 1));
    fs::remove_file(&file).unwrap();
    node.cluster.advance(21).await;
    assert!(node.cluster.list::<Pod>().is_empty() && node.sandboxes().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_manifest_that_changed_while_the_agent_was_down_waits_for_the_old_pod() {
    let manifests = TempDir::new().unwrap();
    let file = manifests.path().join("web.yaml");
    fs::write(&file, manifest("web:1")).unwrap();
    let mut node = TestNode::with(|settings| settings.static_pod_path = Some(manifests.path().into()));
    node.cluster.advance(1).await;
    let old = node.sandboxes().await.remove(0).metadata.unwrap().uid;
    node.stop().await;

    fs::write(&file, manifest("web:2")).unwrap();
    let mut events = node.runtime.events();
    node.start();
    node.cluster.advance(5).await;
    assert_eq!((node.container("web-n1", "c").image(), node.sandboxes().await.len()), ("web:2", 1));
    let of_old: Vec<bool> = std::iter::from_fn(|| events.try_recv().ok()).map(|event| event.pod_uid == old).collect();
    assert_eq!(of_old[..2], [true, true], "the old container and sandbox stop before the new sandbox starts");
}

/// Rule 5.
#[tokio::test(start_paused = true)]
async fn a_new_pod_of_the_same_name_gets_no_status_and_no_delete_of_the_old() {
    let node = TestNode::fake();
    node.run("p", "containers: [{name: c, image: i, lifecycle: {preStop: {sleep: {seconds: 5}}}}]").await;
    node.cluster.delete::<Pod>("p");
    moment().await;
    node.cluster.freeze::<Pod>(true);
    node.cluster.force_delete::<Pod>("p");
    node.run("p", APP).await;
    node.cluster.advance(30).await;
    assert_eq!(node.outcome("p"), "Pending");
    node.cluster.freeze::<Pod>(false);
    moment().await;
    assert_eq!((node.outcome("p").as_str(), node.sandboxes().await.len()), ("Running", 1));
}

/// Rule 5.
#[tokio::test(start_paused = true)]
async fn a_new_pod_of_the_same_name_survives_a_delete_in_flight() {
    let node = TestNode::fake();
    node.run("p", APP).await;
    node.cluster.delay("DELETE", std::time::Duration::from_secs(10));
    node.cluster.delete::<Pod>("p");
    node.cluster.advance(5).await;
    node.cluster.freeze::<Pod>(true);
    node.cluster.force_delete::<Pod>("p");
    node.run("p", APP).await;
    node.cluster.advance(30).await;
    assert!(!node.cluster.requests("DELETE").is_empty());
    assert!(node.cluster.find::<Pod>("p").is_some_and(|pod| !pod.is_terminating()));
}

#[tokio::test(start_paused = true)]
async fn a_runtime_without_events_is_relisted_and_an_outage_is_survived() {
    let node = TestNode::fake();
    node.runtime.set_events(false);
    node.run("p", APP).await;
    node.exit("p", "c", 1).await;
    node.cluster.advance(1).await;
    assert_eq!(node.container("p", "c").restart_count(), 1);
    node.runtime.set_available(false);
    node.run("q", APP).await;
    node.cluster.advance(200).await;
    assert!(node.manager.health().is_err() && node.pod("p").is_ready());
    node.runtime.set_available(true);
    node.cluster.advance(6).await;
    assert!(node.manager.health().is_ok() && node.pod("q").is_ready());
    assert_eq!(node.container("p", "c").restart_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn files_are_written_updated_rotated_and_removed() {
    let node = TestNode::with(|settings| (settings.container_log_max_size, settings.container_log_max_files) = (99, 3));
    node.cluster.apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: m}\ndata: {a: one}");
    let container = "{name: c, image: i, terminationMessagePolicy: FallbackToLogsOnError, volumeMounts: [{name: v, mountPath: /v}]}";
    let aliases = "hostAliases: [{ip: 192.0.2.1, hostnames: [a, b]}]";
    node.run("p", &format!("{aliases}, volumes: [{{name: v, configMap: {{name: m}}}}], containers: [{container}]"))
        .await;
    let host_path = |inside: &str| {
        node.config("p", "c").mounts.into_iter().find(|it| it.container_path == inside).unwrap().host_path
    };
    let hosts = fs::read_to_string(host_path("/etc/hosts")).unwrap();
    assert!(hosts.ends_with("10.88.0.2\tp\n\n# Entries added by HostAliases.\n192.0.2.1\ta\tb\n"), "{hosts}");
    node.cluster.edit::<ConfigMap>("m", |map| map.set_data([("a", "two")]));
    moment().await;
    assert_eq!(fs::read_to_string(host_path("/v") + "/a").unwrap(), "two");

    let uid = node.pod("p").uid().to_owned();
    let log = || node.manager.log_path(&uid, "c", false).unwrap();
    for _ in 0..4 {
        fs::write(log(), [b'x'; 100]).unwrap();
        node.cluster.advance(10).await;
    }
    assert_eq!(crate::files::entries(log().parent().unwrap()).len(), 2, "the fake runtime reopens no file");
    let usage = node.manager.disk_usage(&uid).await;
    assert!(usage.logs["c"].inodes == 3 && usage.volumes["v"].inodes > 1, "{usage:?}");

    let message = || node.container("p", "c").last_state().terminated().unwrap().message().to_owned();
    fs::write(host_path("/dev/termination-log"), "written").unwrap();
    node.exit("p", "c", 1).await;
    assert_eq!(message(), "written");
    fs::write(log(), "2030-01-01T00:00:00Z stderr P log\n2030-01-01T00:00:00Z stderr F ged\n").unwrap();
    node.exit("p", "c", 1).await;
    assert_eq!(message(), "logged\n");

    node.cluster.delete::<Pod>("p");
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(node.cluster.find::<Pod>("p").is_none() && !node.settings.pod_directory(&uid).exists());
    assert!(crate::files::entries(&node.settings.pod_logs_dir).is_empty());
}

#[test]
fn rotated_logs_sort_in_their_order_after_the_clock_is_set_back() {
    let directory = tempfile::tempdir().unwrap();
    let rotate = |time: &str| {
        let path = crate::files::next_rotated(&directory.path().join("0.log"), &format!("2030-01-02T{time}Z"));
        fs::File::create_new(&path).unwrap();
        path.extension().unwrap().to_owned()
    };
    let stamps = ["05:00:00", "05:00:00", "03:00:00", "06:00:00"].map(rotate);
    assert_eq!(stamps, ["20300102-050000", "20300102-050001", "20300102-050002", "20300102-060000"]);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_log_is_replaced_by_one_that_reports_the_gap() {
    let node = TestNode::with(|_| {});
    node.run("p", APP).await;
    let log = node.manager.log_path(node.pod("p").uid(), "c", false).unwrap();
    fs::write(&log, "").unwrap();
    node.cluster.advance(30).await;
    assert_eq!(fs::read_to_string(&log).unwrap(), "");
    fs::remove_dir_all(log.parent().unwrap()).unwrap();
    node.cluster.advance(30).await;
    let text = crate::files::log_tail(&fs::read_to_string(&log).unwrap());
    assert_eq!(text, "the log file was deleted [fairlead: log lines are missing here]\n");
}

#[tokio::test(start_paused = true)]
async fn a_pod_cannot_pass_as_static_or_hide() {
    let node = TestNode::fake();
    for source in ["file", "orphan"] {
        node.run_annotated(source, &format!("kubernetes.io/config.source: {source}"), APP).await;
    }
    let pods = node.manager.pods();
    let sources: Vec<_> = pods.iter().map(|pod| pod.annotation("kubernetes.io/config.source")).collect();
    assert_eq!(sources, [Some("api"); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_probe_that_cannot_start_kills_nothing() {
    let node = TestNode::fake();
    node.runtime.fail_exec("live", Some("no space left on device"));
    node.run("p", "containers: [{name: c, image: i, livenessProbe: {exec: {command: [live]}, periodSeconds: 1}}]")
        .await;
    node.cluster.advance(10).await;
    assert_eq!((node.state("p", "c").as_str(), node.container("p", "c").restart_count()), ("Running", 0));
    node.assert_event("Unhealthy: Liveness probe errored and resulted in unknown state: no space left on device");
}

#[tokio::test(start_paused = true)]
async fn repeated_values_are_limited_in_size() {
    let node = TestNode::fake();
    node.cluster.create(ConfigMap::named("default", "m").with_data([("A", "x".repeat(512 << 10).as_str())]));
    let source = "{configMapRef: {name: m}}";
    let (args, sources) = (["'$(A)'"; 9].join(", "), [source; 9].join(", "));
    node.run("args", &format!("containers: [{{name: c, image: i, envFrom: [{source}], args: [{args}]}}]")).await;
    node.run("env", &format!("containers: [{{name: c, image: i, envFrom: [{sources}]}}]")).await;
    node.cluster.advance(1).await;
    assert_eq!(["args", "env"].map(|pod| node.state(pod, "c")), ["CreateContainerConfigError"; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_read_only_volume_gets_the_mount_points_of_nested_ones() {
    let node = TestNode::with(|_| {});
    node.cluster.apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: m}\ndata: {a: one}");
    let mounts = "[{name: v, mountPath: /v}, {name: e, mountPath: /v/x/y}, {name: e, mountPath: /v/../escaped}]";
    let volumes = "[{name: v, configMap: {name: m}}, {name: e, emptyDir: {}}]";
    node.run("p", &format!("volumes: {volumes}, containers: [{{name: c, image: i, volumeMounts: {mounts}}}]")).await;
    node.cluster.edit::<ConfigMap>("m", |map| map.set_data([("a", "two")]));
    moment().await;
    let volume = std::path::PathBuf::from(&node.config("p", "c").mounts[0].host_path);
    assert_eq!(fs::read_to_string(volume.join("a")).unwrap(), "two");
    assert!(volume.join("x/y").is_dir() && !volume.join("../escaped").exists());
}

#[tokio::test(start_paused = true)]
async fn mount_points_among_a_volumes_files_outlast_an_update() {
    use std::os::unix::fs::MetadataExt as _;
    let node = TestNode::with(|_| {});
    node.cluster.apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: m}\ndata: {a: one}");
    let items = "[{key: a, path: sub/a}, {key: a, path: hidden/a}, {key: a, path: hosts}]";
    let volumes = format!("[{{name: v, configMap: {{name: m, items: {items}}}}}, {{name: e, emptyDir: {{}}}}]");
    let nested = ["sub/tls", "hidden", "hidden/inner"].map(|path| format!("{{name: e, mountPath: /etc/{path}}}"));
    let mounts = format!("[{{name: v, mountPath: /etc/}}, {}]", nested.join(", "));
    node.run("p", &format!("volumes: {volumes}, containers: [{{name: c, image: i, volumeMounts: {mounts}}}]")).await;
    let volume = std::path::PathBuf::from(&node.config("p", "c").mounts[0].host_path);
    let points = ["sub/tls", "hidden", "hosts"].map(|path| fs::File::open(volume.join(path)).unwrap());
    node.cluster.edit::<ConfigMap>("m", |map| map.set_data([("a", "two")]));
    moment().await;
    assert!(points.iter().all(|point| point.metadata().unwrap().nlink() > 0) && !volume.join("hidden/inner").exists());
    assert_eq!(["sub/a", "hidden/a", "hosts"].map(|path| fs::read_to_string(volume.join(path)).unwrap()), ["two"; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_container_waits_for_a_vanished_local_volume_and_an_untyped_host_path_is_created() {
    use fairlead_typed::core_v1::PersistentVolumeClaim;
    let node = TestNode::with(|_| {});
    let (data, untyped) = (node.settings.root_dir.join("disk/data"), node.settings.root_dir.join("untyped"));
    fs::create_dir_all(&data).unwrap();
    node.cluster.apply(
        "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: data}
spec: {accessModes: [ReadWriteOnce], volumeName: pv, resources: {requests: {storage: 1Gi}}}",
    );
    node.cluster.edit_status::<PersistentVolumeClaim>("data", |claim| claim.status_mut().set_phase("Bound"));
    node.cluster.apply(&format!(
        "apiVersion: v1\nkind: PersistentVolume\nmetadata: {{name: pv}}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {{storage: 1Gi}}
  local: {{path: {}}}
  claimRef: {{name: data, namespace: default, uid: {}}}
  nodeAffinity: {{required: {{nodeSelectorTerms: [{{matchExpressions: [{{key: absent, operator: DoesNotExist}}]}}]}}}}",
        data.display(),
        node.cluster.get::<PersistentVolumeClaim>("data").uid()
    ));
    let volumes = format!(
        "[{{name: v, persistentVolumeClaim: {{claimName: data}}}}, {{name: h, hostPath: {{path: {}}}}}]",
        untyped.display()
    );
    let mounts = "[{name: v, mountPath: /v}, {name: h, mountPath: /h}]";
    node.run("p", &format!("volumes: {volumes}, containers: [{{name: c, image: i, volumeMounts: {mounts}}}]")).await;
    assert!(node.state("p", "c") == "Running" && untyped.is_dir());

    fs::remove_dir(&data).unwrap();
    node.exit("p", "c", 1).await;
    node.cluster.advance(30).await;
    node.assert_event(r#"Failed: Error: cannot mount volume "v": "#);
    assert!(node.state("p", "c") != "Running" && !data.exists());
    fs::create_dir(&data).unwrap();
    node.cluster.advance(300).await;
    assert_eq!(node.state("p", "c"), "Running");
}

/// A file in place of a directory fails every write, as a full disk does.
#[tokio::test(start_paused = true)]
async fn a_pod_waits_while_the_disk_takes_no_writes_and_others_go_on() {
    let node = TestNode::with(|_| {});
    node.run("old", APP).await;
    let (pods, away) = (node.settings.root_dir.join("pods"), node.settings.root_dir.join("away"));
    fs::rename(&pods, &away).unwrap();
    fs::write(&pods, "").unwrap();
    node.run("new", APP).await;
    node.run(
        "mounts",
        "volumes: [{name: e}], containers: [{name: c, image: i, volumeMounts: [{name: e, mountPath: /e}]}]",
    )
    .await;
    node.cluster.advance(2).await;
    node.assert_event("FailedCreatePodSandBox: Failed to create pod sandbox: mkdir ");
    node.assert_event("FailedMount: MountVolume.SetUp failed for volume \"e\"");
    let states = || ["old", "new", "mounts"].map(|pod| node.state(pod, "c"));
    assert_eq!(states(), ["Running", "ContainerCreating", "ContainerCreating"]);
    fs::remove_file(&pods).unwrap();
    fs::rename(&away, &pods).unwrap();
    node.cluster.advance(40).await;
    assert_eq!(states(), ["Running"; 3]);
    assert_eq!(node.container("old", "c").restart_count(), 0);
}

#[test]
fn a_static_pods_directory_is_closed_to_other_users() {
    let directory = TempDir::new().unwrap();
    let pod = directory.path().join("pods/uid");
    crate::files::save_status(&pod, &Default::default()).unwrap();
    assert_eq!(std::os::unix::fs::MetadataExt::mode(&fs::metadata(pod).unwrap()) & 0o007, 0);
}

#[tokio::test(start_paused = true)]
async fn an_undecodable_pod_keeps_running_across_a_restart_and_stops_no_other() {
    let mut node = TestNode::fake();
    node.run("p", APP).await;
    let container = node.runtime.running("p", "c").unwrap();
    node.cluster.overwrite::<Pod>("p", |pod| drop(pod.fields.map_entry("spec").insert("containers", true)));
    node.cluster.advance(60).await;
    node.stop().await;
    node.start();
    node.run("other", APP).await;
    node.cluster.advance(60).await;
    assert_eq!(node.runtime.running("p", "c"), Some(container));
    assert_eq!(node.state("other", "c"), "Running");
    node.cluster.force_delete::<Pod>("p");
    node.cluster.advance(60).await;
    assert_eq!(node.sandboxes().await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_start_removes_the_directories_of_gone_pods_and_nothing_else() {
    let mut node = TestNode::with(|_| {});
    node.stop().await;
    let (top, [gone, linked]) = (node.directory.path().to_owned(), ["0", "1"].map(|digit| digit.repeat(32)));
    let kept = ["root/pods/blog/volumes/db", "logs/my_blog", "photos/volumes"].map(|path| top.join(path));
    let orphan = node.settings.pod_directory(&gone);
    kept.iter().chain([&orphan]).for_each(|path| fs::create_dir_all(path).unwrap());
    for link in [node.settings.pod_directory(&linked), orphan.join("volumes"), top.join(format!("logs/a_b_{gone}"))] {
        std::os::unix::fs::symlink(top.join("photos"), link).unwrap();
    }
    node.start();
    node.cluster.advance(10).await;
    assert_eq!((orphan.exists(), kept.map(|path| path.exists())), (false, [true; 3]));
}
