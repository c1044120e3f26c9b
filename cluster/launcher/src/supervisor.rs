//! Runs the components as child processes: prefixes their logs, restarts those that exit or hang, and stops them in order.
//!
//! A child never outlives the launcher, even after SIGKILL. The containers and the data plane process of the node agent do.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{BufRead as _, BufReader, PipeReader, Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use fairlead_assembly::Component;
use fairlead_logs::ComponentLog;
use fairlead_nodeagent::FOREIGN_NODE;
use rustix::process::{Pid, Signal, getppid, kill_process, set_parent_process_death_signal};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::error::{During as _, Error, Result};
use crate::liveness::Probe;
use crate::options::TOKEN_VARIABLE;

/// A component that exits sooner has failed to start.
const STABLE_AFTER: Duration = Duration::from_secs(10);
const FAILED_STARTS_MAX: u32 = 5;
/// The pause before a restart. It doubles with each failed start.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A component is then killed, which all of them survive.
const STOP_WITHIN: Duration = Duration::from_secs(5);
/// The apiserver and the store first send their clients elsewhere, and then finish their requests.
const SERVER_STOP_WITHIN: Duration = Duration::from_secs(10);
/// How long the log of a component that has exited is read.
const DRAIN_WITHIN: Duration = Duration::from_secs(1);
/// In the error of a store that rejects its data. It would do so at every start.
const STORE_REFUSAL: &str = "; nothing was changed; ";
/// A longer log line is split.
const LINE_BYTES_MAX: u64 = 64 * 1024;

/// The arguments of the hidden command through which a component starts.
#[derive(Debug, clap::Args)]
pub struct Supervised {
    parent: i32,
    #[arg(last = true)]
    arguments: Vec<OsString>,
}

/// Has the kernel kill this process when its parent ends, and then becomes the component. Returns only on failure.
pub fn run_supervised(supervised: &Supervised) -> Error {
    let become_component = || {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        if getppid() != Pid::from_raw(supervised.parent.max(0)) {
            return Err(std::io::Error::other("the server or agent has exited"));
        }
        Ok(std::process::Command::new(std::env::current_exe()?).args(&supervised.arguments).exec())
    };
    let (Ok(error) | Err(error)) = become_component();
    Error::permanent(format_args!("cannot start the component: {error}"))
}

/// When [`FAILED_STARTS_MAX`] failed starts in a row stop the launcher, and with it all other components.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GiveUp {
    Always,
    /// Only if the component has not yet run with these flags, so that they are the likely cause.
    BeforeFirstRun,
    Never,
}

/// The failed starts of a component since it last ran.
#[derive(Debug)]
struct Starts {
    give_up: GiveUp,
    failed: u32,
}

impl Starts {
    fn record(&mut self, lifetime: Duration) {
        self.failed = if lifetime < STABLE_AFTER { self.failed.saturating_add(1) } else { 0 };
        if self.failed == 0 && self.give_up == GiveUp::BeforeFirstRun {
            self.give_up = GiveUp::Never;
        }
    }

    /// The pause before the next start, or `None` to give up.
    fn pause(&self) -> Option<Duration> {
        let pause = PAUSE.saturating_mul(2_u32.saturating_pow(self.failed)).min(PAUSE_MAX);
        (self.give_up == GiveUp::Never || self.failed < FAILED_STARTS_MAX).then_some(pause)
    }
}

/// How a child's variables differ from this process's. It may hold credentials, and so is not `Debug`.
#[derive(Clone, Default)]
pub(crate) struct Environment(BTreeMap<String, Option<String>>);

impl Environment {
    /// Without a value, the variable stays as it is.
    pub(crate) fn set(&mut self, name: &str, value: Option<&str>) {
        self.0.extend(value.map(|value| (name.to_owned(), Some(value.to_owned()))));
    }

    pub(crate) fn remove(&mut self, names: &[&str]) {
        self.0.extend(names.iter().map(|name| ((*name).to_owned(), None)));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn apply(&self, command: &mut Command) {
        for (name, value) in &self.0 {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
    }
}

struct Running {
    command: &'static str,
    stop: CancellationToken,
    /// Each value that is sent restarts the component.
    flags: watch::Sender<Vec<OsString>>,
    task: AbortOnDropHandle<()>,
}

impl Running {
    async fn stop(self) -> Result<()> {
        self.stop.cancel();
        self.task.await.during(format_args!("stop `fairlead {}`", self.command))
    }
}

pub(crate) struct Supervisor {
    /// Resolved once, because the path of a running program is lost when an upgrade replaces the file.
    pub(crate) executable: PathBuf,
    /// Gets a copy of each component's log.
    logs: PathBuf,
    pki: PathBuf,
    /// That of the store, and that of the other components.
    pub(crate) environments: (Environment, Environment),
    running: RefCell<Vec<Running>>,
    failure: watch::Sender<Option<Error>>,
}

impl Supervisor {
    pub(crate) fn new(data_dir: &Path) -> Result<Supervisor> {
        let executable = std::env::current_exe().during("find the path of this program")?;
        Ok(Supervisor {
            executable,
            logs: data_dir.join(crate::logs::COMPONENT_LOGS),
            pki: data_dir.join("pki"),
            environments: Default::default(),
            running: RefCell::default(),
            failure: watch::Sender::new(None),
        })
    }

    /// Starts `fairlead COMMAND FLAGS`, and keeps it running.
    pub(crate) fn start(&self, component: Component, flags: Vec<OsString>, give_up: GiveUp) {
        let command = component.command();
        let (stop, flags) = (CancellationToken::new(), watch::Sender::new(flags));
        let (executable, logs) = (self.executable.clone(), self.logs.clone());
        let (store, others) = &self.environments;
        let environment = if component == Component::Store { store } else { others }.clone();
        let probe = Probe::new(component, &self.pki);
        let process =
            Process { executable, logs, environment, probe, command, flags: flags.subscribe(), stop: stop.clone() };
        let failure = self.failure.clone();
        let task = fairlead_task::spawn(async move {
            if let Err(error) = process.keep_running(Starts { give_up, failed: 0 }).await {
                failure.send_replace(Some(error));
            }
        });
        self.running.borrow_mut().push(Running { command, stop, flags, task: AbortOnDropHandle::new(task) });
    }

    pub(crate) fn restart(&self, component: Component) {
        self.restart_with(component, |_| {});
    }

    /// Restarts a component with changed flags.
    pub(crate) fn restart_with(&self, component: Component, change: impl FnOnce(&mut Vec<OsString>)) {
        if let Some(running) = self.running.borrow().iter().find(|it| it.command == component.command()) {
            running.flags.send_modify(change);
        }
    }

    /// Restarts a component unless it has these flags already.
    pub(crate) fn update(&self, component: Component, new: Vec<OsString>) {
        if let Some(running) = self.running.borrow().iter().find(|it| it.command == component.command()) {
            running.flags.send_if_modified(|flags| std::mem::replace(flags, new) != *flags);
        }
    }

    /// Stops a component, if it runs.
    pub(crate) async fn stop(&self, component: Component) -> Result<()> {
        let running = self.running.borrow_mut().extract_if(.., |it| it.command == component.command()).next();
        match running {
            Some(running) => running.stop().await,
            None => Ok(()),
        }
    }

    /// Runs `work` until it ends, a component fails for good, or `stop` is cancelled. Then stops all components.
    pub(crate) async fn run(&self, stop: &CancellationToken, work: impl Future<Output = Result<()>>) -> Result<()> {
        let mut failure = self.failure.subscribe();
        let result = tokio::select! {
            result = work => result,
            Ok(error) = failure.wait_for(Option::is_some) => error.clone().map_or(Ok(()), Err),
            () = stop.cancelled() => Ok(()),
        };
        let mut all = self.running.take();
        // Otherwise in the reverse order of their start. The node's proxy has to see the apiserver leave its Service.
        all.sort_by_key(|it| (it.command != Component::Store.command(), it.command != Component::NodeAgent.command()));
        for running in all.into_iter().rev() {
            running.stop().await?;
        }
        result
    }
}

struct Process {
    executable: PathBuf,
    logs: PathBuf,
    environment: Environment,
    probe: Option<Probe>,
    command: &'static str,
    flags: watch::Receiver<Vec<OsString>>,
    stop: CancellationToken,
}

/// How one run of a component has ended.
enum Ended {
    Stopped,
    RestartRequested,
    /// With the cause.
    Failed(String),
}

impl Process {
    async fn keep_running(mut self, mut starts: Starts) -> Result<()> {
        let (component, may_give_up) = (self.command, starts.give_up != GiveUp::Never);
        loop {
            let started = Instant::now();
            let cause = match self.run().await? {
                Ended::Stopped => return Ok(()),
                Ended::RestartRequested => {
                    if started.elapsed() >= STABLE_AFTER {
                        starts.record(started.elapsed());
                    }
                    continue;
                }
                Ended::Failed(cause) if may_give_up && cause.contains(FOREIGN_NODE) => {
                    return Err(Error::foreign_node(cause.trim_start_matches("error: ")));
                }
                Ended::Failed(cause) => cause,
            };
            starts.record(started.elapsed());
            let Some(pause) = starts.pause() else {
                let count = starts.failed;
                return Err(Error::permanent(format_args!(
                    "`fairlead {component}` failed to start {count} times: {cause}"
                )));
            };
            tracing::warn!(component, cause, ?pause, "a component has exited; restarting it");
            if self.stop.run_until_cancelled(sleep(pause)).await.is_none() {
                return Ok(());
            }
        }
    }

    /// Fails if a restart cannot help.
    async fn run(&mut self) -> Result<Ended> {
        let (component, flags) = (self.command, self.flags.borrow_and_update().clone());
        // This fails for a while if memory or processes run out, or an upgrade replaces the program.
        let (mut child, mut last_line) = match spawn(&self.executable, &self.logs, component, &flags, &self.environment)
        {
            Ok(spawned) => spawned,
            Err(error) => return Ok(Ended::Failed(format!("cannot run {}: {error}", self.executable.display()))),
        };
        tracing::info!(component, pid = child.id(), "started a component");
        let (probe, pid) = (self.probe.as_ref(), child.id());
        let hang = async move { Some(probe?.hang(pid?).await) };
        let status = tokio::select! {
            Some(silence) = hang => {
                tracing::error!(component, ?silence, "a component hangs; killing it");
                kill(component, child).await;
                return Ok(Ended::Failed(format!("it has not responded on its health port for {silence:?}")));
            }
            status = child.wait() => status.during(format_args!("wait for `fairlead {component}`"))?,
            Ok(()) = self.flags.changed() => {
                terminate(component, &flags, child).await;
                return Ok(Ended::RestartRequested);
            }
            () = self.stop.cancelled() => {
                terminate(component, &flags, child).await;
                return Ok(Ended::Stopped);
            }
        };
        drop(timeout(DRAIN_WITHIN, last_line.wait_for(|_| false)).await);
        if component == Component::Store.command() && status.success() {
            let advice = "to join again, move its data directory away";
            return Err(Error::permanent(format_args!(
                "this server has been removed from the store's cluster; {advice}"
            )));
        }
        if component == Component::Store.command() && last_line.borrow().contains(STORE_REFUSAL) {
            return Err(Error::permanent(last_line.borrow().trim_start_matches("error: ")));
        }
        Ok(Ended::Failed(format!("{} ({status})", *last_line.borrow())))
    }
}

/// Also returns the component's last error, or else its last log line.
fn spawn(
    executable: &Path,
    logs: &Path,
    component: &'static str,
    flags: &[OsString],
    environment: &Environment,
) -> std::io::Result<(Child, watch::Receiver<String>)> {
    let ((reader, writer), (sender, last_line)) = (std::io::pipe()?, watch::channel(String::new()));
    let file = ComponentLog::start(logs, component)?;
    std::thread::Builder::new()
        .name(component.to_owned())
        .spawn(move || copy_log(component, reader, &file, &sender))?;
    let mut command = Command::new(executable);
    command.args(["supervised", &std::process::id().to_string(), "--", component]).args(flags);
    command.env_remove("NOTIFY_SOCKET").env_remove(TOKEN_VARIABLE).stdin(Stdio::null()).stderr(writer);
    environment.apply(&mut command);
    // Ctrl-C is for the launcher, which stops the components in order.
    Ok((command.process_group(0).kill_on_drop(true).spawn()?, last_line))
}

fn copy_log(component: &str, reader: PipeReader, file: &dyn Fn(&str), last_line: &watch::Sender<String>) {
    let (mut reader, mut bytes, mut has_error) = (BufReader::new(reader), Vec::new(), false);
    while reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes).is_ok_and(|length| length > 0) {
        let line = String::from_utf8_lossy(&bytes).trim_end().to_owned();
        // A component must keep running when the log is gone.
        drop(std::io::stderr().write_all(format!("[{component}] {line}\n").as_bytes()));
        file(&line);
        let is_error = line.starts_with("error: ");
        if is_error || !has_error {
            last_line.send_replace(line);
        }
        has_error |= is_error;
        bytes.clear();
    }
}

/// How long a component may take to stop.
fn stop_limit(component: &str, flags: &[OsString]) -> Duration {
    let delay = flags.iter().rev().find_map(|flag| flag.to_str()?.strip_prefix("--shutdown-delay-duration="));
    let delay = delay.and_then(|delay| fairlead_gocompat::parse_duration(delay).ok()).unwrap_or_default();
    let drains = [Component::Apiserver, Component::Store].iter().any(|it| it.command() == component);
    delay.saturating_add(if drains { SERVER_STOP_WITHIN } else { STOP_WITHIN })
}

async fn terminate(component: &str, flags: &[OsString], mut child: Child) {
    // The child has not been reaped, so the ID is still its own.
    let pid = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let limit = stop_limit(component, flags);
    if pid.is_some_and(|pid| kill_process(pid, Signal::TERM).is_ok()) && timeout(limit, child.wait()).await.is_ok() {
        return;
    }
    tracing::warn!(component, "a component has not stopped in time; killing it");
    kill(component, child).await;
}

async fn kill(component: &str, mut child: Child) {
    if let Err(error) = child.kill().await {
        tracing::error!(component, %error, "cannot kill a component");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pause after each of these lifetimes, in milliseconds.
    fn pauses(give_up: GiveUp, lifetimes: &[u64]) -> Vec<Option<u128>> {
        let mut starts = Starts { give_up, failed: 0 };
        let pause = |seconds: &u64| {
            starts.record(Duration::from_secs(*seconds));
            starts.pause().map(|pause| pause.as_millis())
        };
        lifetimes.iter().map(pause).collect()
    }

    #[test]
    fn the_apiserver_gets_its_shutdown_delay_on_top() {
        let flags = ["--shutdown-delay-duration=1s", "--shutdown-delay-duration=30s"].map(OsString::from);
        assert_eq!(stop_limit(Component::Apiserver.command(), &flags), Duration::from_secs(40));
        assert_eq!(stop_limit(Component::Scheduler.command(), &[]), STOP_WITHIN);
    }

    #[test]
    fn the_policy_decides_whether_five_failed_starts_are_final() {
        for (give_up, at_first, after_a_run) in [
            (GiveUp::Always, None, None),
            (GiveUp::BeforeFirstRun, None, Some(3200)),
            (GiveUp::Never, Some(3200), Some(3200)),
        ] {
            assert_eq!(pauses(give_up, &[0; 5]), [Some(200), Some(400), Some(800), Some(1600), at_first]);
            assert_eq!(pauses(give_up, &[0, 10, 0, 0, 0, 0, 0])[5..], [Some(1600), after_a_run]);
        }
        assert_eq!(pauses(GiveUp::Never, &[0; 100])[8..], [Some(30_000); 92]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_program_that_cannot_be_run_stops_the_launcher_only_by_policy() {
        for (give_up, is_final) in [(GiveUp::Always, true), (GiveUp::Never, false)] {
            let supervisor =
                Supervisor { executable: "/nonexistent/fairlead".into(), ..Supervisor::new(Path::new("")).unwrap() };
            supervisor.start(Component::NodeAgent, Vec::new(), give_up);
            let ten_minutes = async {
                sleep(Duration::from_secs(600)).await;
                Ok(())
            };
            let error = supervisor.run(&CancellationToken::new(), ten_minutes).await.err().map(|it| it.to_string());
            let expected = "`fairlead nodeagent` failed to start 5 times: cannot run /nonexistent/fairlead";
            assert_eq!(error.map(|error| error.starts_with(expected)), is_final.then_some(true));
        }
    }
}
