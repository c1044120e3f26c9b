//! The temporary directory and the processes of one sample.
//!
//! A shell (`sandbox.sh`) starts the programs, and cleans up when its standard input closes. So nothing is left behind even if
//! this process is killed. An isolated sandbox has its own network, mount, PID, UTS and IPC namespaces.

use std::cell::{Cell, RefCell};
use std::fs::{self, File, Permissions};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use fairlead_assembly::Component;
use rustix::process::{Signal, kill_process};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::time::sleep;

use crate::error::{During as _, Error, Result, require};
use crate::program::Program;
use crate::usage::Process;

const SCRIPT: &str = include_str!("sandbox.sh");
const EXIT_CHECK_INTERVAL: Duration = Duration::from_millis(250);
const WAIT_INTERVAL: Duration = Duration::from_millis(50);
const GONE_CHECK_INTERVAL: Duration = Duration::from_millis(1);
/// How much of a log an error message shows.
const LOG_TAIL_LINES: usize = 3;
const LOG_LINE_CHARS_MAX: usize = 300;

/// How a program is stopped at the end.
#[derive(Clone, Copy, Debug)]
pub enum Stop {
    /// With SIGKILL.
    Kill,
    /// For a program that has something of its own to clean up.
    Terminate,
}

/// Dropping it waits until its processes, cgroups and files are gone.
pub struct Sandbox {
    directory: PathBuf,
    shell: Child,
    answers: RefCell<BufReader<ChildStdout>>,
    /// The `/proc` in which the programs' IDs are valid.
    proc: PathBuf,
    /// The network namespace to return to.
    outside: Option<File>,
    started: RefCell<Vec<(&'static str, Process)>>,
    step: Cell<&'static str>,
}

impl Sandbox {
    /// The programs run in the calling thread's network namespace.
    ///
    /// With `is_isolated`, that is a new one, in which the thread stays until the drop.
    pub fn new(is_isolated: bool) -> Result<Sandbox> {
        let private = Permissions::from_mode(0o700);
        let temporary = tempfile::Builder::new().prefix("fairlead-bench-").permissions(private).tempdir();
        let temporary = temporary.during("create a temporary directory")?;
        let directory = temporary.path().canonicalize().during("resolve the temporary directory")?;
        fs::write(directory.join("sandbox.sh"), SCRIPT).during("write the sandbox's script")?;
        let log = File::create(directory.join("sandbox.log")).during("create the sandbox's log")?;
        let mut log_reader = File::open(directory.join("sandbox.log")).during("open the sandbox's log")?;
        let mut command = Command::new("bash");
        command.args(["sandbox.sh", if is_isolated { "isolated" } else { "plain" }]).current_dir(&directory);
        // Its own process group keeps Ctrl-C from interrupting the cleanup.
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).process_group(0);
        let mut shell = command.spawn().during("start bash")?;
        drop(temporary.keep());
        let answers = RefCell::new(BufReader::new(shell.stdout.take().expect("standard output is piped")));
        let (started, step) = (RefCell::default(), Cell::new("starting"));
        let mut sandbox = Sandbox { directory, shell, answers, proc: "/proc".into(), outside: None, started, step };
        let supervisor = sandbox.read_pid().map_err(|error| {
            Error::new(format!("{error}: {}", tail(&std::io::read_to_string(&mut log_reader).unwrap_or_default())))
        })?;
        if is_isolated {
            sandbox.proc = format!("/proc/{supervisor}/root/proc").into();
            let open = |path: &str| File::open(path).during(format_args!("open {path}"));
            let outside = open("/proc/thread-self/ns/net")?;
            enter_network(&open(&format!("/proc/{supervisor}/ns/net"))?)?;
            sandbox.outside = Some(outside);
        }
        Ok(sandbox)
    }

    fn read_pid(&self) -> Result<u32> {
        let mut line = String::new();
        self.answers.borrow_mut().read_line(&mut line).during("read from the sandbox")?;
        line.trim().parse().map_err(|_| Error::new("the sandbox has exited".to_owned()))
    }

    /// The programs' working directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The cgroup that an isolated sandbox has in each hierarchy.
    pub fn cgroup(&self) -> String {
        format!("/{}", self.directory.file_name().unwrap_or_default().to_string_lossy())
    }

    /// An absolute path as the programs of an isolated sandbox see it.
    pub fn inside(&self, path: &str) -> PathBuf {
        self.proc.with_file_name(path.trim_start_matches('/'))
    }

    /// Writes a file in the sandbox's directory, and creates its parents.
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) -> Result<()> {
        let path = self.directory.join(name);
        let written = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(&path, content));
        written.during(format_args!("write {}", path.display()))
    }

    /// Starts a program that must keep running until the end of the sample.
    pub fn start(
        &self,
        name: &'static str,
        program: &Program,
        flags: &[impl AsRef<str>],
        stop: Stop,
    ) -> Result<Process> {
        let process = self.spawn(name, program, flags, stop)?;
        self.started.borrow_mut().push((name, process.clone()));
        Ok(process)
    }

    /// Starts a component of the cluster with the flags of a builder, followed by `more`. It is killed at the end.
    pub fn start_component(
        &self,
        component: Component,
        program: &Program,
        flags: &[String],
        more: &[&str],
    ) -> Result<Process> {
        let flags: Vec<&str> = flags.iter().map(String::as_str).chain(more.iter().copied()).collect();
        self.start(component.command(), program, &flags, Stop::Kill)
    }

    /// Signals a started program of a sandbox that is not isolated.
    ///
    /// After SIGKILL or SIGTERM it waits for the exit, which does not fail the sample, and the name can be started again.
    pub async fn signal(&self, name: &str, signal: Signal) -> Result<()> {
        require(self.outside.is_none(), "cannot signal a program in another PID namespace")?;
        let missing = || Error::new(format!("{name} is not running"));
        let index = self.started.borrow().iter().position(|(started, _)| *started == name).ok_or_else(missing)?;
        let pid = self.started.borrow()[index].1.pid().ok_or_else(missing)?;
        kill_process(pid, signal).during(format_args!("signal {name}"))?;
        if [Signal::KILL, Signal::TERM].contains(&signal) {
            let (_, process) = self.started.borrow_mut().remove(index);
            while process.pid().is_some() {
                sleep(GONE_CHECK_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Runs a program to its end, and returns the last lines of its output.
    pub async fn run(&self, name: &'static str, program: &Program, flags: &[&str]) -> Result<String> {
        let process = self.spawn(name, program, flags, Stop::Kill)?;
        while process.is_running() {
            sleep(Duration::from_millis(20)).await;
        }
        Ok(self.log_tail(name))
    }

    fn spawn(&self, name: &str, program: &Program, flags: &[impl AsRef<str>], stop: Stop) -> Result<Process> {
        let words = program.words().chain(flags.iter().map(|flag| flag.as_ref().into()));
        let bytes: Vec<u8> = words.flat_map(|word| word.into_vec().into_iter().chain([0])).collect();
        self.write(&format!("{name}.args"), bytes)?;
        let signal = match stop {
            Stop::Kill => "KILL",
            Stop::Terminate => "TERM",
        };
        let mut input = self.shell.stdin.as_ref().expect("standard input is open until the drop");
        input.write_all(format!("{name} {signal}\n").as_bytes()).during("write to the sandbox")?;
        Ok(Process::at(self.proc.join(self.read_pid()?.to_string())))
    }

    /// The programs of [`Sandbox::start`], in order.
    pub fn started(&self) -> Vec<Process> {
        self.started.borrow().iter().map(|(_, process)| process.clone()).collect()
    }

    /// Every process of an isolated sandbox except its supervisor.
    pub fn processes(&self) -> Result<Vec<Process>> {
        let entries = fs::read_dir(&self.proc).during("list the sandbox's processes")?.flatten();
        let is_program =
            |entry: &fs::DirEntry| entry.file_name().to_string_lossy().parse::<u32>().is_ok_and(|pid| pid > 1);
        Ok(entries.filter(is_program).map(|entry| Process::at(entry.path())).collect())
    }

    /// Names what the sample is doing, for the message if it times out.
    pub fn step(&self, step: &'static str) {
        self.step.set(step);
    }

    /// Runs a sample. It fails if it takes longer than `limit` or a started program exits.
    pub async fn supervise<T>(&self, limit: Duration, sample: impl Future<Output = Result<T>>) -> Result<T> {
        let exit = async {
            while self.check().is_ok() {
                sleep(EXIT_CHECK_INTERVAL).await;
            }
        };
        let result = tokio::select! {
            result = sample => result,
            () = exit => Err(Error::new("a program has exited".to_owned())),
            () = sleep(limit) => Err(self.timed_out(limit)),
        };
        self.check().and(result)
    }

    /// Repeats `check` until it is true, as a supervised step.
    pub async fn wait(&self, step: &'static str, limit: Duration, mut check: impl AsyncFnMut() -> bool) -> Result<()> {
        self.step(step);
        let poll = async {
            while !check().await {
                sleep(WAIT_INTERVAL).await;
            }
            Ok(())
        };
        self.supervise(limit, poll).await
    }

    fn check(&self) -> Result<()> {
        match self.started.borrow().iter().find(|(_, process)| !process.is_running()) {
            Some((name, _)) => Err(Error::new(format!("{name} has exited: {}", self.log_tail(name)))),
            None => Ok(()),
        }
    }

    fn timed_out(&self, limit: Duration) -> Error {
        let last = self.started.borrow().last().map(|(name, _)| format!("; log of {name}: {}", self.log_tail(name)));
        Error::new(format!("timed out after {limit:?} while {}{}", self.step.get(), last.unwrap_or_default()))
    }

    /// What a program has written so far.
    pub fn log(&self, name: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.directory.join(format!("{name}.log"))).unwrap_or_default()).into_owned()
    }

    fn log_tail(&self, name: &str) -> String {
        tail(&self.log(name))
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.outside.as_ref().map(enter_network) {
            eprintln!("fairlead bench: {error}");
        }
        // This closes standard input first.
        if !self.shell.wait().is_ok_and(|status| status.success()) {
            eprintln!("fairlead bench: cannot remove {} or the cgroups of that name", self.directory.display());
        }
    }
}

fn enter_network(namespace: &File) -> Result<()> {
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).during("enter a network namespace")
}

/// The last lines of a log, on one line.
fn tail(log: &str) -> String {
    let shortened = |line: &str| line.trim().chars().take(LOG_LINE_CHARS_MAX).collect::<String>();
    let mut lines: Vec<_> =
        log.lines().rev().map(shortened).filter(|line| !line.is_empty()).take(LOG_TAIL_LINES).collect();
    lines.reverse();
    lines.join(" / ")
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    const LONG: Duration = Duration::from_secs(120);

    #[tokio::test]
    async fn arguments_reach_the_program_as_they_are() {
        let sandbox = Sandbox::new(false).unwrap();
        let output = sandbox.run("printf", &Program::plain("printf"), &["<%s>", "a b", "", "$(id);'*"]).await;
        assert_eq!(output.unwrap(), "<a b><><$(id);'*>");
    }

    #[test]
    fn nothing_is_left_after_the_drop() {
        let sandbox = Sandbox::new(false).unwrap();
        let sleep = |name, stop| sandbox.start(name, &Program::plain("sleep"), &["600"], stop).unwrap();
        let processes = [sleep("a", Stop::Kill), sleep("b", Stop::Terminate)];
        let directory = sandbox.directory().to_owned();
        assert!(processes.iter().all(Process::is_running));
        drop(sandbox);
        assert!(!processes.iter().any(Process::is_running));
        assert!(!directory.exists());
    }

    #[tokio::test]
    async fn an_exit_fails_the_sample_with_the_log() {
        let sandbox = Sandbox::new(false).unwrap();
        sandbox.start("scheduler", &Program::plain("sh"), &["-c", "echo unknown flag >&2"], Stop::Kill).unwrap();
        let error = sandbox.supervise::<()>(LONG, pending()).await.unwrap_err();
        assert_eq!(error.to_string(), "scheduler has exited: unknown flag");
    }

    #[tokio::test]
    async fn a_timeout_names_the_step() {
        let sandbox = Sandbox::new(false).unwrap();
        sandbox.step("creating pods");
        let error = sandbox.supervise::<()>(Duration::from_millis(1), pending()).await.unwrap_err();
        assert_eq!(error.to_string(), "timed out after 1ms while creating pods");
    }

    #[tokio::test]
    async fn exit_fails_a_wait_with_the_log() {
        let sandbox = Sandbox::new(false).unwrap();
        sandbox.start("proxy", &Program::plain("sh"), &["-c", "echo unknown flag; exit 2"], Stop::Kill).unwrap();
        let error = sandbox.wait("waiting for the proxy", LONG, async || false).await.unwrap_err();
        assert_eq!(error.to_string(), "proxy has exited: unknown flag");
    }
}
