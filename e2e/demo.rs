//! The demo on a pipe, as a program drives it: what it says, what faults do, and that nothing is left behind.

#![allow(clippy::unwrap_used, reason = "the helpers below are part of tests")]

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use fairlead_client::rest::{Client, Config, Options};
use fairlead_client::typed::Api;
use fairlead_test_support::demo::{Demo, assert_nothing_left, break_the_store, level, patient_store, pids};
use fairlead_test_support::wait::PATIENCE;
use fairlead_typed::core_v1::{Container, Pod, PodSpec};
use rustix::process::Signal;

/// What a reader of the manual is promised to see.
fn assert_readme_is_true(heard: &HashSet<String>) {
    let readme =
        std::fs::read_to_string(std::env::current_dir().unwrap().join("../docs/cluster/local-cluster.md")).unwrap();
    let (_, transcript) = readme.split_once("<!-- DEMO TRANSCRIPT: begin").unwrap();
    let (transcript, _) = transcript.split_once("<!-- DEMO TRANSCRIPT: end").unwrap();
    let lines: Vec<_> =
        transcript.lines().filter(|line| line.starts_with("ok ") || line.starts_with("fail ")).collect();
    assert!(lines.len() > 10, "{transcript}");
    let unheard: Vec<_> = lines.into_iter().filter(|line| !heard.contains(&level(line))).collect();
    assert!(unheard.is_empty(), "the manual shows what this demo has not said: {unheard:#?}\nit said {heard:#?}");
}

#[test]
fn faults_do_what_they_say_and_sigterm_leaves_nothing_behind() {
    let mut demo = Demo::start(&[&patient_store()]);
    demo.said("ok ports n1 ");
    demo.said("ok store n1 n2 n3 ready");
    demo.said("ok leader n");
    let folder = demo.folder();
    assert!(folder.exists());
    let variables = demo.said("ok etcdctl ");
    let runs = |script: &str| {
        let script = format!("{variables}; ENDPOINT=${{ETCDCTL_ENDPOINTS%%,*}}; {script}");
        std::process::Command::new("sh").args(["-c", &script]).status().unwrap().success()
    };
    assert!(runs("etcdctl --command-timeout=60s put greeting hello"), "{variables}");
    // A store that leads to containers admits no stranger, at a client port or at a peer port.
    if crate::dev::containers::obstacle().is_none() {
        assert!(!runs("curl -sk --noproxy '*' $ENDPOINT/version"), "{variables}");
        assert!(runs(
            r#"peer=$(etcdctl member list | head -n 1 | cut -d' ' -f4) && ! curl -sk --noproxy '*' ${peer%,}/members"#
        ));
    }
    assert!(Path::new(&demo.said("ok kubectl export KUBECONFIG=")).is_file());
    demo.said("ok demo runs until SIGTERM");
    break_the_store(&mut demo);

    let (members, _) = demo.status();
    demo.signal(Signal::TERM);
    demo.said("ok stop n1 n2 n3 gone; no process and no directory is left");
    assert!(demo.ended().success());
    assert_readme_is_true(&demo.heard.borrow());
    assert_nothing_left(&pids(&members), &folder);
}

/// The value of `key` in the line of `status` that begins with `what`.
fn field(demo: &mut Demo, what: &str, key: &str) -> String {
    demo.type_in("status");
    let line = demo.said(&format!("ok {what} "));
    demo.said("ok api ");
    line.split(' ').find_map(|field| field.strip_prefix(key)?.strip_prefix('=')).unwrap().to_owned()
}

fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Creates a pod through the apiserver of this kubeconfig, on `node` unless that is empty.
fn create_pod(kubeconfig: &Path, name: &str, node: &str) {
    let container = Container::default().with_name("main").with_image("busybox:1").with_command(["sleep", "600"]);
    let pod =
        Pod::named("default", name).with_spec(PodSpec::default().with_containers([container]).with_node_name(node));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::new(Config::of_component(Some(kubeconfig), None).unwrap(), Options::default()).unwrap();
        Api::<Pod>::new(&client).within("default").create(&pod).await.unwrap();
    });
}

#[test]
fn components_fail_over_between_apiservers_and_every_one_can_be_broken() {
    let mut demo = Demo::start(&[&patient_store()]);
    demo.said("ok schedulers s1, s2 ready");
    // Without the image a real node would turn to a public registry.
    if demo.said("ok nodes w1 w2 w3 ready, ").starts_with("with containers")
        && demo.said("ok image ").starts_with("no ")
    {
        drop(demo);
        demo = Demo::start(&[&patient_store(), "--runtime", "fake"]);
    }
    let a1 = PathBuf::from(demo.said("ok kubectl export KUBECONFIG="));
    let a2 = a1.with_file_name("a2.kubeconfig");
    let wait_running = |demo: &mut Demo, pod: &str| {
        until(&format!("{pod} runs"), || field(demo, &format!("pod default/{pod}"), "phase") == "Running");
    };
    for pair in [["c1", "c2"], ["s1", "s2"]] {
        until("one replica leads", || {
            let mut roles = pair.map(|name| field(&mut demo, &format!("component {name}"), "role"));
            roles.sort();
            roles == ["leader", "standby"]
        });
    }

    for (name, fault, repair) in
        [("one", "partition a1", "heal"), ("two", "pause a1", "resume a1"), ("three", "kill a1", "restart a1")]
    {
        demo.type_in(fault);
        demo.said(&format!("ok {fault}"));
        // w1 prefers a1.
        create_pod(&a2, name, "w1");
        wait_running(&mut demo, name);
        demo.type_in(repair);
        demo.said(&format!("ok {repair}"));
    }
    create_pod(&a2, "scheduled", "");
    wait_running(&mut demo, "scheduled");

    for (node, fault, state, repair) in [
        ("w1", "kill", "stopped", "restart w1"),
        ("w2", "pause", "paused", "resume w2"),
        ("w3", "partition", "running", "heal"),
    ] {
        demo.type_in(&format!("{fault} {node}"));
        demo.said(&format!("ok {fault} {node}"));
        assert_eq!(field(&mut demo, &format!("node {node}"), "agent"), state);
        create_pod(&a2, node, node);
        // A pod on a healthy node shows that there was time enough.
        let witness = format!("{node}-witness");
        create_pod(&a2, &witness, if node == "w1" { "w2" } else { "w1" });
        wait_running(&mut demo, &witness);
        assert_eq!(field(&mut demo, &format!("pod default/{node}"), "phase"), "Pending");
        demo.type_in(repair);
        wait_running(&mut demo, node);
    }
    demo.type_in("partition w1 | w2");
    demo.said("fail partition there is no link between these");
    demo.type_in("quit");
    demo.said("ok stop ");
    assert!(demo.ended().success());
}

#[test]
fn the_store_runs_alone_with_the_dashboard_and_without_a_control_plane() {
    let mut demo = Demo::start(&["--store-only"]);
    demo.said("ok dashboard ");
    let folder = demo.folder();
    let (members, _) = demo.status();
    assert!(members.iter().all(|(state, _)| state == "running"), "{members:?}");
    demo.type_in("quit");
    demo.said("ok stop n1 n2 n3 gone; no process and no directory is left");
    assert!(demo.ended().success());
    assert_nothing_left(&pids(&members), &folder);
    assert!(!demo.heard.borrow().iter().any(|line| line.starts_with("ok kube")));
}
