//! A container runtime that runs no process, for tests and for clusters of simulated nodes.
//!
//! Images pull at once, pods get addresses from the pod CIDR, and containers run until they are stopped. Init containers that
//! are not sidecars, and containers of pods whose restart policy is not `Always`, exit with 0 at once. These pod annotations
//! change that; with the suffix `.NAME` they apply to one container, which is the only way to address an init container.
//!
//! | annotation | value |
//! |---|---|
//! | `fake.fairlead.io/exit-after` | a duration such as `1m30s`, or `never` |
//! | `fake.fairlead.io/exit-code` | the exit code, 0 by default; without `exit-after` the container exits at once |
//!
//! An idle runtime has no task and no timer. It writes no log files. With [`FakeRuntime::open`] its containers outlive the process.

mod journal;
mod lifetime;
mod records;
mod runtime;
mod state;

use std::path::Path;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use fairlead_cri::{Error, label, v1};
use fairlead_sync::Mutex;

use crate::journal::Event;
use crate::state::State;

/// How often a call that hangs looks whether it may go on.
const HANG_POLL: Duration = Duration::from_millis(50);

/// The runtime; clones share their state.
#[derive(Clone, Debug)]
pub struct FakeRuntime(Arc<Mutex<State>>);

impl Default for FakeRuntime {
    fn default() -> FakeRuntime {
        FakeRuntime::new()
    }
}

impl FakeRuntime {
    /// A runtime without images or pods.
    pub fn new() -> FakeRuntime {
        FakeRuntime::starting_at(journal::unix_nanos())
    }

    /// A runtime that writes each change as a line of JSON to `NAME.jsonl` in `directory`, and begins with the pods that this
    /// file describes. Its calls hang while the file `NAME.hang` exists. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// If the file cannot be opened, is damaged, or is larger than 1 GiB.
    pub fn open(directory: &Path, name: &str) -> std::io::Result<FakeRuntime> {
        let runtime = FakeRuntime::new();
        let mut state = runtime.state();
        state.open_journal(directory, name)?;
        let running = state.containers.iter().filter(|(_, container)| container.is_running());
        for id in running.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            runtime.keep_alive(&mut state, &id);
        }
        drop(state);
        Ok(runtime)
    }

    /// Lets a container that has started run until it is stopped or its time is over.
    fn keep_alive(&self, state: &mut State, id: &str) {
        let now = state.now();
        let Ok(container) = state.running(id) else { return };
        let Some((after, code)) = container.exit else { return };
        let mut alive = container.alive.get_or_insert_default().subscribe();
        let age = u64::try_from(now.saturating_sub(container.status.started_at)).unwrap_or(0);
        let left = after.saturating_sub(Duration::from_nanos(age));
        if left.is_zero() {
            return state.exit(id, code, "");
        }
        let (runtime, id) = (self.clone(), id.to_owned());
        fairlead_task::spawn(async move {
            if tokio::time::timeout(left, alive.changed()).await.is_err() {
                runtime.exit(&id, code, "");
            }
        });
    }

    /// A runtime whose timestamps start at `unix_nanos` and follow tokio's clock.
    pub fn starting_at(unix_nanos: i64) -> FakeRuntime {
        FakeRuntime(Arc::new(Mutex::new(State::new(unix_nanos))))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// The state, for one call of the runtime interface.
    async fn call(&self) -> Result<MutexGuard<'_, State>, Error> {
        while self.hangs() {
            tokio::time::sleep(HANG_POLL).await;
        }
        let mut state = self.state();
        state.calls += 1;
        if let Some(failure) = state.journal.as_ref().and_then(|journal| journal.failure.clone()) {
            return Err(Error::Unavailable(failure));
        }
        if state.is_available { Ok(state) } else { Err(Error::Unavailable("the runtime is unavailable".into())) }
    }

    fn hangs(&self) -> bool {
        let mut state = self.state();
        let Some(journal) = &mut state.journal else { return false };
        let hangs = journal.hang_file.exists();
        if std::mem::replace(&mut journal.is_hung, hangs) != hangs {
            state.note(if hangs { Event::Hung } else { Event::Resumed }, "");
        }
        hangs
    }

    /// The ID of a pod's running container.
    pub fn running(&self, pod: &str, container: &str) -> Option<String> {
        let state = self.state();
        let found = state.containers.values().find(|each| {
            each.is_running()
                && each.name() == container
                && each.summary().labels.get(label::POD_NAME).is_some_and(|name| name == pod)
        });
        found.map(|each| each.status.id.clone())
    }

    /// Makes a running container exit. An empty `reason` is `Completed` or `Error`, by the code.
    pub fn exit(&self, id: &str, code: i32, reason: &str) {
        self.state().exit(id, code, reason);
    }

    /// Makes pulls of `image` fail with a message, or succeed again.
    pub fn fail_pull(&self, image: &str, message: Option<&str>) {
        self.state().pull_failures.insert(image.into(), message.map(Into::into));
    }

    /// Makes containers of this name fail to start with a message, or start again.
    pub fn fail_start(&self, container: &str, message: Option<&str>) {
        self.state().start_failures.insert(container.into(), message.map(Into::into));
    }

    /// Makes commands whose first word is `program` fail to start with a message, or start again.
    pub fn fail_exec(&self, program: &str, message: Option<&str>) {
        self.state().exec_failures.insert(program.into(), message.map(Into::into));
    }

    /// While unavailable, every call fails with [`Error::Unavailable`].
    pub fn set_available(&self, is_available: bool) {
        self.state().is_available = is_available;
    }

    /// Whether changes are announced as events.
    pub fn set_events(&self, sends_events: bool) {
        self.state().sends_events = sends_events;
    }

    /// Sets the exit code and output of commands whose first word is `program`. Others succeed without output.
    pub fn set_exec_result(&self, program: &str, exit_code: i32, output: &str) {
        let result = v1::ExecSyncResponse { stdout: output.into(), stderr: Vec::new(), exit_code };
        self.state().exec_results.insert(program.into(), result);
    }

    /// Sets the usage that containers of this name report. The default is one millicore and 1 MiB.
    pub fn set_usage(&self, container: &str, nano_cores: u64, memory_bytes: u64) {
        self.state().usage.insert(container.into(), (nano_cores, memory_bytes));
    }

    /// Adds an image as if it had been pulled.
    pub fn add_image(&self, image: v1::Image) {
        self.state().images.push(image);
    }

    /// The configuration that a container was created with.
    pub fn container_config(&self, id: &str) -> Option<v1::ContainerConfig> {
        self.state().containers.get(id).map(|container| container.config.get())
    }

    /// The configuration that a sandbox was created with.
    pub fn sandbox_config(&self, id: &str) -> Option<v1::PodSandboxConfig> {
        self.state().sandboxes.get(id).map(|sandbox| sandbox.config.get())
    }

    /// How many calls of the runtime interface there have been.
    pub fn calls(&self) -> u64 {
        self.state().calls
    }
}

#[cfg(test)]
mod fake_test;
