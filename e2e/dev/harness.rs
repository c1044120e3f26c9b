//! Runs `fairlead dev` with a temporary directory of its own, and finds what it leaves behind.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

/// The longest wait for anything.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

#[track_caller]
pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

pub(crate) fn send(pid: u32, signal: Signal) {
    kill_process(Pid::from_raw(pid.try_into().unwrap()).unwrap(), signal).unwrap();
}

/// Every process with its arguments, separated by spaces.
pub(crate) fn processes() -> Vec<(u32, String)> {
    let process = |entry: fs::DirEntry| {
        let arguments = String::from_utf8_lossy(&fs::read(entry.path().join("cmdline")).ok()?).replace('\0', " ");
        Some((entry.file_name().to_str()?.parse().ok()?, arguments))
    };
    fs::read_dir("/proc").unwrap().flatten().filter_map(process).collect()
}

/// A process that is killed with the test, and the lines of its output.
pub(crate) struct Background {
    pub(crate) child: Child,
    lines: Mutex<Receiver<String>>,
}

impl Background {
    pub(crate) fn spawn(command: &mut Command) -> Background {
        Background::reading(command, Stdio::null())
    }

    pub(crate) fn reading(command: &mut Command, input: Stdio) -> Background {
        let mut child = command.stdin(input).stdout(Stdio::piped()).spawn().unwrap();
        let (sender, lines) = channel();
        let output = BufReader::new(child.stdout.take().unwrap());
        std::thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Background { child, lines: Mutex::new(lines) }
    }

    /// The lines that are left once the process has ended.
    pub(crate) fn rest(&self) -> Vec<String> {
        self.lines.lock().unwrap().iter().collect()
    }

    /// The rest of the next line with this prefix.
    #[track_caller]
    pub(crate) fn line(&self, prefix: &str) -> String {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match self.lines.lock().unwrap().recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) if line.starts_with(prefix) => return line[prefix.len()..].to_owned(),
                Ok(line) => println!("{line}"),
                Err(error) => panic!("no line begins with {prefix:?}: {error}"),
            }
        }
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        drop((self.child.kill(), self.child.wait()));
    }
}

pub(crate) fn dev_command(temporary: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_fairlead"));
    command.arg("dev").args(args).env("TMPDIR", temporary);
    command
}

pub(crate) struct Dev {
    pub(crate) process: Background,
    /// Its `TMPDIR`.
    pub(crate) temporary: TempDir,
}

impl Dev {
    pub(crate) fn spawn(args: &[&str]) -> Dev {
        let temporary = TempDir::new().unwrap();
        Dev { process: Background::spawn(&mut dev_command(temporary.path(), args)), temporary }
    }

    /// Waits until it is ready, and returns its kubeconfig.
    pub(crate) fn ready(&self) -> PathBuf {
        self.process.line("export KUBECONFIG=").into()
    }

    /// The processes whose arguments name its temporary directory.
    pub(crate) fn processes(&self) -> Vec<(u32, String)> {
        let directory = self.temporary.path().to_str().unwrap();
        processes().into_iter().filter(|(_, arguments)| arguments.contains(directory)).collect()
    }

    pub(crate) fn end(&mut self, signal: Signal) -> ExitStatus {
        let child = &mut self.process.child;
        send(child.id(), signal);
        until("dev exits", || child.try_wait().unwrap().is_some());
        child.wait().unwrap()
    }

    /// Processes, temporary files and mounts.
    pub(crate) fn leftovers(&self) -> Vec<String> {
        let files =
            fs::read_dir(self.temporary.path()).unwrap().flatten().map(|entry| entry.path().display().to_string());
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        let mounts = mounts.lines().filter(|mount| mount.contains(self.temporary.path().to_str().unwrap()));
        self.processes()
            .into_iter()
            .map(|(_, arguments)| arguments)
            .chain(files)
            .chain(mounts.map(str::to_owned))
            .collect()
    }

    /// SIGTERM must leave nothing by the time the process has exited.
    #[track_caller]
    pub(crate) fn stop(&mut self) {
        assert!(self.end(Signal::TERM).success());
        assert_eq!(self.leftovers(), [""; 0]);
    }
}
