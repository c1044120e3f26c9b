//! Drives the demo of the binary under test on a pipe, as a program would.

use std::cell::RefCell;
use std::collections::HashSet;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use regex::Regex;
use rustix::process::{Pid, Signal, kill_process};

use crate::wait::PATIENCE;

/// Runs our store with a long election timeout, so that only the test's faults cause elections.
pub fn patient_store() -> String {
    format!("--store-binary={}/e2e/patient-store.sh", crate::top().display())
}

pub struct Demo {
    pub child: Child,
    /// Closed when `None`.
    pub input: Option<ChildStdin>,
    pub lines: Receiver<String>,
    /// All that was said, in the form of [`level`].
    pub heard: RefCell<HashSet<String>>,
}

/// Without what differs from run to run: numbers, names, paths, and which ports others use.
pub fn level(line: &str) -> String {
    let rules = [(r" \(in use by others[^)]*\)", ""), (r"KUBECONFIG=\S+/", "KUBECONFIG=…/"), (r"\d+(\.\d+)?", "0")];
    let replace = |text: String, (pattern, with): (&str, &str)| {
        Regex::new(pattern).unwrap().replace_all(&text, with).into_owned()
    };
    rules.into_iter().fold(line.to_owned(), replace)
}

impl Demo {
    pub fn start(args: &[&str]) -> Self {
        let mut child = Command::new(crate::binary())
            .args(["demo"])
            .args(args)
            .envs([("STORE_PROGRAM", crate::binary()), ("STORE_ROLE", "store".into())])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (sender, lines) = channel();
        let output = BufReader::new(child.stdout.take().unwrap());
        std::thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Demo { input: child.stdin.take(), child, lines, heard: RefCell::default() }
    }

    pub fn type_in(&mut self, line: &str) {
        writeln!(self.input.as_ref().unwrap(), "{line}").unwrap();
    }

    /// The rest of the next line that begins so; every line on the way must have its prefix.
    pub fn said(&self, wanted: &str) -> String {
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
    pub fn status(&mut self) -> (Vec<(String, Option<u32>)>, String) {
        self.type_in("status");
        let members = ["n1", "n2", "n3"].map(|name| {
            let line = self.said(&format!("ok status {name} "));
            let field = |key: &str| line.split(' ').find_map(|field| field.strip_prefix(key)).unwrap().to_owned();
            (field("state="), field("pid=").parse().ok())
        });
        let verdict = self.lines.recv_timeout(PATIENCE).unwrap();
        (members.to_vec(), verdict)
    }

    pub fn signal(&self, signal: Signal) {
        send(self.child.id(), signal);
    }

    pub fn ended(&mut self) -> ExitStatus {
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            assert!(Instant::now() < deadline, "the demo does not end");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    pub fn folder(&self) -> PathBuf {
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

pub fn pids(members: &[(String, Option<u32>)]) -> Vec<u32> {
    members.iter().filter_map(|(_, pid)| *pid).collect()
}

/// The guard of a demo that was killed works after its end, so this asks until it has.
#[track_caller]
pub fn assert_nothing_left(pids: &[u32], folder: &Path) {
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

/// Plays `failover` and each fault of the members, and checks what the demo says. It leaves `n2` dead.
pub fn break_the_store(demo: &mut Demo) {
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
}
