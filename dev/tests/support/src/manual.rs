//! Runs the `sh` blocks of a page of the manual, in order, on imitated machines.
//!
//! Three things in a block are replaced: the addresses 10.0.0.N become a random loopback subnet, `/etc/` and `/var/` move into
//! the machine's temporary directory, and certificates also name 127.0.0.1, from which loopback connections originate.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;

use crate::wait::{PATIENCE, blocking};

/// Cheap settings that tolerate a loaded machine.
const VARIABLES: [(&str, &str); 5] = [
    // It does not count beside a config file.
    ("ETCD_UNSAFE_NO_FSYNC", "true"),
    ("ETCD_HEARTBEAT_INTERVAL", "200"),
    ("ETCD_ELECTION_TIMEOUT", "2000"),
    ("ETCD_BCRYPT_COST", "4"),
    ("ETCDCTL_COMMAND_TIMEOUT", "30s"),
];

/// Reads a file by its path from the top of the tree.
pub fn read(path: &str) -> String {
    fs::read_to_string(crate::top().join(path)).unwrap()
}

/// The contents of the fenced blocks of one language, without their indentation.
pub fn blocks(text: &str, language: &str) -> VecDeque<String> {
    let fenced = text.split("```").skip(1).step_by(2);
    let bodies = fenced.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'));
    bodies
        .map(|body| {
            let (body, indentation) = body.rsplit_once('\n').unwrap();
            body.lines().map(|line| format!("{}\n", line.trim_prefix(indentation))).collect()
        })
        .collect()
}

/// The `sh` blocks of a page. Dropping it fails the test if one was not taken.
pub struct Page {
    name: &'static str,
    blocks: VecDeque<String>,
}

impl Page {
    pub fn open(name: &'static str) -> Page {
        Page { name, blocks: blocks(&read(&format!("docs/{name}")), "sh") }
    }

    /// Takes the next block, which must contain `expected`.
    #[track_caller]
    pub fn next(&mut self, expected: &str) -> String {
        let block = self.blocks.pop_front().unwrap_or_default();
        assert!(block.contains(expected), "the next block of {} should contain {expected:?}:\n{block}", self.name);
        block
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        assert!(std::thread::panicking() || self.blocks.is_empty(), "not run in {}: {:#?}", self.name, self.blocks);
    }
}

/// A running block. Dropping it kills its process group.
pub struct Process {
    child: Child,
    stdout: PathBuf,
    stderr: PathBuf,
}

impl Process {
    pub fn stdout(&self) -> String {
        fs::read_to_string(&self.stdout).unwrap()
    }

    pub fn stderr(&self) -> String {
        fs::read_to_string(&self.stderr).unwrap()
    }

    /// Waits for the exit, and returns whether the status was 0.
    pub fn succeeds(&mut self) -> bool {
        assert!(blocking(PATIENCE, || self.child.try_wait().unwrap().is_some()), "no exit: {}", self.stderr());
        self.child.wait().unwrap().success()
    }

    pub fn has_failed(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some_and(|status| !status.success())
    }

    #[track_caller]
    pub fn wait_for_log(&self, message: &str) {
        assert!(blocking(PATIENCE, || self.stderr().contains(message)), "{message:?} is not in: {}", self.stderr());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.child.try_wait().unwrap().is_none() {
            kill_process_group(Pid::from_child(&self.child), Signal::KILL).unwrap();
            self.child.wait().unwrap();
        }
    }
}

/// The machines `n1`, `n2`, … of one test. They share a working directory.
pub struct Machines {
    directory: TempDir,
    subnet: String,
    /// Commands that run before every block, such as `export` lines.
    pub profile: String,
}

impl Machines {
    pub fn new() -> Machines {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("bin")).unwrap();
        std::os::unix::fs::symlink(crate::binary(), directory.path().join("bin/fairlead")).unwrap();
        let subnet = format!("127.{}.{}.", rand::random_range(1..=254), rand::random_range(0..=255));
        Machines { directory, subnet, profile: String::new() }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Starts a block on a machine, with its `$NAME` and `$IP`.
    pub fn start(&self, machine: u8, block: &str) -> Process {
        let script = format!("NAME=n{machine} IP=10.0.0.{machine}\n{}\n{block}", self.profile)
            .replace("10.0.0.", &self.subnet)
            .replace("/etc/", &format!("./n{machine}/etc/"))
            .replace("/var/", &format!("./n{machine}/var/"))
            .replace("--hosts ", "--hosts=127.0.0.1,")
            // A killed member must have released its ports and its directory by the time its shell is reaped.
            .replace("\nfairlead store", "\nexec fairlead store");
        let name = rand::random::<u64>();
        let [stdout, stderr] = ["out", "err"].map(|stream| self.path(&format!("{name}.{stream}")));
        let path = format!("{}:{}", self.path("bin").display(), std::env::var("PATH").unwrap());
        let mut command = Command::new("bash");
        command.args(["-euo", "pipefail", "-c", &script]).current_dir(self.directory.path()).process_group(0);
        command.env_clear().env("PATH", path).envs(VARIABLES).stdin(Stdio::null());
        command.stdout(File::create(&stdout).unwrap()).stderr(File::create(&stderr).unwrap());
        Process { child: command.spawn().unwrap(), stdout, stderr }
    }

    /// Runs a block, which must succeed, and returns its output.
    #[track_caller]
    pub fn run(&self, machine: u8, block: &str) -> String {
        let mut process = self.start(machine, block);
        assert!(process.succeeds(), "{block}\n{}{}", process.stdout(), process.stderr());
        process.stdout()
    }

    /// Polls on the first machine with a block that is expected to fail until a server is ready for it, and returns its output.
    #[track_caller]
    pub fn wait_until(&self, block: &str) -> String {
        let mut last = None;
        let succeeded = blocking(PATIENCE, || last.insert(self.start(1, block)).succeeds());
        let last = last.unwrap();
        assert!(succeeded, "{block}\n{}{}", last.stdout(), last.stderr());
        last.stdout()
    }
}
