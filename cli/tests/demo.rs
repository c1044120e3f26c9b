//! The demo on a pipe, as a program drives it: what it says, what faults do, and that nothing is left behind.

#![allow(clippy::unwrap_used, reason = "the helpers below are part of tests")]

use std::cell::RefCell;
use std::collections::HashSet;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use fairlead_client::rest::{Client, Config, Options};
use fairlead_client::typed::Api;
use fairlead_typed::core_v1::{Container, Pod, PodSpec};
use regex::Regex;
use rustix::process::{Pid, Signal, kill_process};

/// The longest wait for anything.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long the demos of other tests may keep port 2379.
const PORT_FREE_WITHIN: Duration = Duration::from_secs(1_200);

/// Runs our store with a long election timeout, so that only the test's faults cause elections.
const PATIENT_STORE: &str = "--store-binary=tests/patient-store.sh";

struct Demo {
    child: Child,
    /// Closed when `None`.
    input: Option<ChildStdin>,
    lines: Receiver<String>,
    /// All that was said, in the form of [`level`].
    heard: RefCell<HashSet<String>>,
}

/// Without what differs from run to run: numbers, names, paths, and which ports others use.
fn level(line: &str) -> String {
    let rules = [(r" \(in use by others[^)]*\)", ""), (r"KUBECONFIG=\S+/", "KUBECONFIG=…/"), (r"\d+(\.\d+)?", "0")];
    let replace = |text: String, (pattern, with): (&str, &str)| {
        Regex::new(pattern).unwrap().replace_all(&text, with).into_owned()
    };
    rules.into_iter().fold(line.to_owned(), replace)
}

impl Demo {
    fn start(args: &[&str]) -> Self {
        let mut child = Command::new(env!("CARGO_BIN_EXE_fairlead"))
            .args(["demo"])
            .args(args)
            .envs([("STORE_PROGRAM", env!("CARGO_BIN_EXE_fairlead")), ("STORE_ROLE", "store")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (sender, lines) = channel();
        let output = BufReader::new(child.stdout.take().unwrap());
        std::thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Demo { input: child.stdin.take(), child, lines, heard: RefCell::default() }
    }

    fn type_in(&mut self, line: &str) {
        writeln!(self.input.as_ref().unwrap(), "{line}").unwrap();
    }

    /// The rest of the next line that begins so; every line on the way must have its prefix.
    fn said(&self, wanted: &str) -> String {
        let deadline = Instant::now() + PATIENCE;
        let mut seen = Vec::new();
        loop {
            let line = match self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) => line,
                Err(RecvTimeoutError::Timeout) => {
                    panic!("{wanted:?} was not said within {PATIENCE:?}; said: {seen:#?}")
                }
                Err(RecvTimeoutError::Disconnected) => panic!("ended without {wanted:?}; said: {seen:#?}"),
            };
            assert!(line.starts_with("ok ") || line.starts_with("fail "), "neither ok nor fail: {line}");
            assert!(!line.contains('\x1b'), "colour on a pipe: {line:?}");
            self.heard.borrow_mut().insert(level(&line));
            if let Some(rest) = line.strip_prefix(wanted) {
                return rest.to_owned();
            }
            seen.push(line);
        }
    }

    /// State and pid of each member, and the verdict's line.
    fn status(&mut self) -> (Vec<(String, Option<u32>)>, String) {
        self.type_in("status");
        let members = ["n1", "n2", "n3"].map(|name| {
            let line = self.said(&format!("ok status {name} "));
            let field = |key: &str| line.split(' ').find_map(|field| field.strip_prefix(key)).unwrap().to_owned();
            (field("state="), field("pid=").parse().ok())
        });
        let verdict = self.lines.recv_timeout(PATIENCE).unwrap();
        (members.to_vec(), verdict)
    }

    fn signal(&self, signal: Signal) {
        send(self.child.id(), signal);
    }

    fn ended(&mut self) -> ExitStatus {
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            assert!(Instant::now() < deadline, "the demo does not end");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn folder(&self) -> PathBuf {
        PathBuf::from(self.said("ok folder ").split(' ').next().unwrap())
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        if self.child.try_wait().is_ok_and(|ended| ended.is_none()) {
            // Its guard takes the members with it.
            self.child.kill().and_then(|()| self.child.wait()).unwrap();
        }
    }
}

fn send(pid: u32, signal: Signal) {
    kill_process(Pid::from_raw(pid.try_into().unwrap()).unwrap(), signal).unwrap();
}

fn pids(members: &[(String, Option<u32>)]) -> Vec<u32> {
    members.iter().filter_map(|(_, pid)| *pid).collect()
}

/// What a reader of the manual is promised to see.
fn assert_readme_is_true(heard: &HashSet<String>) {
    let readme = std::fs::read_to_string(std::env::current_dir().unwrap().join("../docs/local-cluster.md")).unwrap();
    let (_, transcript) = readme.split_once("<!-- DEMO TRANSCRIPT: begin").unwrap();
    let (transcript, _) = transcript.split_once("<!-- DEMO TRANSCRIPT: end").unwrap();
    let lines: Vec<_> =
        transcript.lines().filter(|line| line.starts_with("ok ") || line.starts_with("fail ")).collect();
    assert!(lines.len() > 10, "{transcript}");
    let unheard: Vec<_> = lines.into_iter().filter(|line| !heard.contains(&level(line))).collect();
    assert!(unheard.is_empty(), "the manual shows what this demo has not said: {unheard:#?}\nit said {heard:#?}");
}

/// The guard of a demo that was killed works after its end, so this asks until it has.
#[track_caller]
fn assert_nothing_left(pids: &[u32], folder: &Path) {
    let left = || {
        let alive = pids.iter().filter(|pid| Path::new(&format!("/proc/{pid}/cmdline")).exists());
        (alive.copied().collect::<Vec<_>>(), folder.exists())
    };
    let deadline = Instant::now() + PATIENCE;
    while left() != (Vec::new(), false) {
        assert!(Instant::now() < deadline, "left behind: {:?}, {}", left().0, folder.display());
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn faults_do_what_they_say_and_sigterm_leaves_nothing_behind() {
    let mut demo = Demo::start(&[PATIENT_STORE]);
    demo.said("ok ports n1 ");
    demo.said("ok store n1 n2 n3 ready");
    demo.said("ok leader n");
    let folder = demo.folder();
    assert!(folder.exists());
    assert!(demo.said("ok etcdctl export ETCDCTL_API=3 ETCDCTL_ENDPOINTS=").contains("127.0.0.1:"));
    assert!(Path::new(&demo.said("ok kubectl export KUBECONFIG=")).is_file());
    demo.said("ok demo runs until SIGTERM");

    let (members, verdict) = demo.status();
    assert!(members.iter().all(|(state, _)| state == "running"), "{members:?}");
    assert!(verdict.starts_with("ok quorum n"), "{verdict}");

    demo.type_in("failover");
    demo.said("ok kill n");
    let total = demo.said("ok failover at the other members: ");
    assert!(total.contains("  failed 0  unknown 0  longest gap "), "{total}");
    demo.said("ok restart n");

    demo.type_in("workload on");
    demo.said("ok workload on ");
    demo.type_in("kill leader");
    demo.said("ok kill n");
    assert!(demo.said("ok leader n").contains("with 2 of 3 members: writes succeed"));
    demo.type_in("status");
    for _ in 0..3 {
        let line = demo.said("ok status n");
        assert!(!line.contains(" index=0 "), "the commit index went back in an election: {line}");
    }
    demo.said("ok quorum ");
    assert_eq!(demo.status().0.iter().filter(|(state, _)| state == "stopped").count(), 1);
    demo.type_in("failover");
    demo.said("fail failover it needs ");
    demo.type_in("restart n1 n2 n3");
    demo.said("ok restart n3 ");
    assert!(demo.status().0.iter().all(|(state, _)| state != "stopped"));

    // As in the manual: its leader alone on one side.
    demo.said("ok workload ");
    let (_, verdict) = demo.status();
    let leader = verdict.trim_start_matches("ok quorum ").split(' ').next().unwrap().to_owned();
    let others = ["n1", "n2", "n3"].into_iter().filter(|name| *name != leader).collect::<Vec<_>>().join(" ");
    demo.type_in(&format!("partition {leader} | {others}"));
    assert!(demo.said("ok leader n").contains("cut: "));

    demo.type_in("partition n1 | n2 | n3");
    demo.said("ok partition n1 | n2 | n3");
    demo.said("fail leader ");
    demo.type_in("heal");
    demo.said("ok heal ");
    assert!(demo.said("ok leader n").contains("3 of 3 members"));

    demo.type_in("pause n1");
    demo.said("ok pause n1 ");
    assert_eq!(demo.status().0[0].0, "paused");
    demo.type_in("resume n1");
    demo.said("ok resume n1 ");

    let (members, _) = demo.status();
    send(members[1].1.unwrap(), Signal::KILL);
    assert!(demo.said("fail n2 ended unexpectedly, ").contains("restart n2"));

    for (line, answer) in
        [("kill n9", "fail kill n9 unknown name"), ("frob", "fail input "), ("help", "ok help status, ")]
    {
        demo.type_in(line);
        demo.said(answer);
    }
    demo.type_in("workload off");
    let total = demo.said("ok workload off ");
    let writes: u64 = total.split(' ').next().unwrap().parse().unwrap();
    assert!(writes > 0 && total.contains("longest gap"), "{total}");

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
    let mut demo = Demo::start(&[PATIENT_STORE]);
    demo.said("ok schedulers s1, s2 ready");
    // Without the image a real node would turn to a public registry.
    if demo.said("ok nodes w1 w2 w3 ready, ").starts_with("with containers")
        && demo.said("ok image ").starts_with("no ")
    {
        drop(demo);
        demo = Demo::start(&[PATIENT_STORE, "--runtime", "fake"]);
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
fn the_end_of_the_input_does_not_end_it_and_its_own_death_takes_the_members_along() {
    let mut demo = Demo::start(&[]);
    let folder = demo.folder();
    let (members, _) = demo.status();
    drop(demo.input.take());
    assert!(matches!(demo.lines.recv_timeout(Duration::from_secs(1)), Err(RecvTimeoutError::Timeout) | Ok(_)));
    assert!(demo.child.try_wait().unwrap().is_none(), "it has ended with its input");
    demo.signal(Signal::KILL);
    demo.ended();
    assert_nothing_left(&pids(&members), &folder);
}

#[test]
fn kept_data_stays_and_is_not_mixed_with_a_later_demo() {
    let kept = tempfile::tempdir().unwrap();
    let dir = kept.path().join("demo");
    let mut demo = Demo::start(&["--keep", dir.to_str().unwrap()]);
    demo.said("ok demo runs ");
    demo.type_in("quit");
    assert!(demo.said("ok stop ").contains("data and logs are in"));
    assert!(demo.ended().success());
    assert!(dir.join("n1.etcd").exists() && dir.join("n1.log").exists());

    let again = Command::new(env!("CARGO_BIN_EXE_fairlead")).args(["demo", "--keep"]).arg(&dir).output().unwrap();
    assert!(!again.status.success());
    let said = String::from_utf8_lossy(&again.stdout).into_owned();
    assert!(said.starts_with("fail demo ") && said.contains("is not empty"), "{said}");
}

#[test]
fn strict_ports_fail_where_a_port_is_in_use() {
    // Demos reserve a port by binding it for UDP. One that has 2379 now could release it in the middle of this test.
    let deadline = Instant::now() + PORT_FREE_WITHIN;
    let reservation = loop {
        match UdpSocket::bind(("127.0.0.1", 2379)) {
            Ok(socket) => break socket,
            Err(error) => assert!(Instant::now() < deadline, "cannot reserve port 2379: {error}"),
        }
        std::thread::sleep(Duration::from_millis(100));
    };
    // In use by us or, if that fails, by somebody else.
    let held = TcpListener::bind(("127.0.0.1", 2379));
    let _reservation = held.is_err().then_some(reservation);
    let demo = Command::new(env!("CARGO_BIN_EXE_fairlead")).args(["demo", "--strict-ports"]).output().unwrap();
    drop(held);
    assert!(!demo.status.success());
    let said = String::from_utf8_lossy(&demo.stdout).into_owned();
    assert!(said.starts_with("fail demo port 2379") && said.contains("--strict-ports"), "{said}");
}
