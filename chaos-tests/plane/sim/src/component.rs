//! One simulated process of the cluster. It starts from the flags that a real one gets, and its life is recorded.

use std::cell::{Cell, RefCell};
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use fairlead_apiserver::config::{Config, Request};
use fairlead_apiserver_admission::check_types;
use fairlead_controllers::Manager;
use fairlead_nodeagent::Agent;
use fairlead_plane_history::{Process, ProcessInfo, ProcessStep, Recorder, Role};
use fairlead_plane_os::{Exit, System};
use fairlead_plane_run::parts::until;
use fairlead_scheduler::Scheduler;
use tokio_util::sync::CancellationToken;

use crate::member::Member;

const TERMINATE_WITHIN: Duration = Duration::from_secs(75);

pub(crate) enum Program {
    Store(Box<Member>),
    /// The command of `fairlead` for its role, with these flags.
    Flags(Vec<String>),
}

pub(crate) struct Component {
    pub(crate) name: String,
    pub(crate) info: ProcessInfo,
    program: Program,
    system: System,
    recorder: Arc<Recorder>,
    /// Stands for SIGTERM.
    stop: RefCell<CancellationToken>,
    /// It was started, and its exit has not been recorded.
    is_started: Cell<bool>,
}

/// What the commands of `fairlead` do once they have a runtime.
pub(crate) async fn serve(role: Role, flags: Vec<OsString>, stop: CancellationToken) -> anyhow::Result<()> {
    const HELP: &str = "the flags ask for help";
    match role {
        Role::Apiserver => {
            let Request::Serve(config) = Config::parse(flags)? else { bail!(HELP) };
            fairlead_apiserver::process::Process::build(*config)?.run(stop).await;
        }
        Role::Controller => {
            use fairlead_controllers::config::{Request, parse};
            let Request::Serve(config, _) = parse(flags)? else { bail!(HELP) };
            Manager::build(*config)?.checking_types(check_types).run(stop).await?;
        }
        Role::Scheduler => {
            use fairlead_scheduler::config::{Request, parse};
            let Request::Serve(config, _) = parse(flags)? else { bail!(HELP) };
            Scheduler::build(*config)?.run(stop).await?;
        }
        Role::Node => {
            let fairlead_nodeagent::Request::Run(config, _) = fairlead_nodeagent::parse(flags)? else { bail!(HELP) };
            Agent::build(*config).await?.run(stop).await?;
        }
        other => bail!("no command has the role {other:?}"),
    }
    Ok(())
}

impl Component {
    pub(crate) fn new(
        name: String,
        info: ProcessInfo,
        program: Program,
        system: &System,
        recorder: &Arc<Recorder>,
    ) -> Component {
        let (system, recorder) = (system.clone(), Arc::clone(recorder));
        Component { name, info, program, system, recorder, stop: RefCell::default(), is_started: Cell::new(false) }
    }

    fn record(&self, step: ProcessStep) {
        self.recorder.record(Process { name: self.name.clone(), step });
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.system.is_alive(&self.name)
    }

    pub(crate) fn start(&self) -> anyhow::Result<()> {
        let stop = CancellationToken::new();
        self.stop.replace(stop.clone());
        match &self.program {
            Program::Store(member) => self.system.spawn(&self.name, member.main(stop))?,
            Program::Flags(flags) => {
                let main = serve(self.info.role, flags.iter().map(OsString::from).collect(), stop);
                self.system.spawn(&self.name, async { main.await.map_err(|error| format!("{error:#}")) })?;
            }
        }
        self.record(ProcessStep::Start(Box::new(self.info.clone())));
        self.is_started.set(true);
        Ok(())
    }

    /// Records its exit if that is new. No fault gives a process a reason to fail, so an error counts as a panic.
    pub(crate) fn record_exit(&self) {
        let Some(exit) = self.system.exit(&self.name).filter(|_| self.is_started.replace(false)) else { return };
        let (code, panic) = match exit {
            Exit::Returned(Ok(())) => (Some(0), None),
            Exit::Returned(Err(error)) => (Some(1), Some(error)),
            Exit::Panicked(message) => (None, Some(message)),
            Exit::Killed => (None, None),
        };
        self.record(ProcessStep::Exit { code, panic });
    }

    /// Records that it is about to be stopped, and returns whether there is a process to stop.
    fn announce(&self, step: ProcessStep) -> bool {
        self.record_exit();
        if self.is_alive() {
            self.record(step);
        }
        self.is_alive()
    }

    /// Returns whether it was alive. Power matters only to a member of the store.
    pub(crate) fn kill(&self, has_power: bool) -> bool {
        let was_alive = self.announce(ProcessStep::Kill);
        match &self.program {
            Program::Store(member) => member.crash(has_power, || self.system.kill(&self.name)),
            Program::Flags(_) => self.system.kill(&self.name),
        }
        self.record_exit();
        was_alive
    }

    /// Asks it to stop and waits for that. Returns whether it was alive.
    pub(crate) async fn terminate(&self) -> anyhow::Result<bool> {
        let was_alive = self.announce(ProcessStep::Terminate);
        self.stop.borrow().cancel();
        let has_ended = until(TERMINATE_WITHIN, || !self.is_alive()).await;
        self.kill(true);
        ensure!(has_ended, "{} has not stopped within {TERMINATE_WITHIN:?}", self.name);
        Ok(was_alive)
    }

    pub(crate) fn set_paused(&self, is_paused: bool) {
        if self.announce(if is_paused { ProcessStep::Pause } else { ProcessStep::Resume }) {
            self.system.set_paused(&self.name, is_paused);
        }
    }
}
