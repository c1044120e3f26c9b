//! One interface to everything that can be killed, paused and restarted.

use std::path::Path;
use std::time::Duration;

use fairlead_chaos_tests::cluster::process::{Error, Member, State, Supervised};
use futures::future::{FutureExt as _, LocalBoxFuture};

pub trait Actor {
    fn name(&self) -> &str;
    fn log(&self) -> &Path;
    fn state(&self) -> State;
    fn spawn(&self) -> anyhow::Result<()>;
    fn ready(&self) -> LocalBoxFuture<'_, anyhow::Result<()>>;
    /// Returns what to tell the user.
    fn kill(&self) -> LocalBoxFuture<'_, anyhow::Result<&'static str>>;
    fn set_paused(&self, is_paused: bool) -> anyhow::Result<()>;
    /// Resolves, with a description of how, when the process that runs now has exited.
    fn exited(&self) -> LocalBoxFuture<'_, String>;

    fn is_stopped(&self) -> bool {
        self.state() == State::Stopped
    }
}

/// An actor that is a supervised child process.
pub trait Child {
    fn supervised(&self) -> &Supervised;
    fn launch(&self) -> Result<(), Error>;
}

impl Child for Member {
    fn supervised(&self) -> &Supervised {
        self
    }

    fn launch(&self) -> Result<(), Error> {
        self.spawn()
    }
}

impl<T: Child> Actor for T {
    fn name(&self) -> &str {
        self.supervised().name()
    }

    fn log(&self) -> &Path {
        self.supervised().log_path()
    }

    fn state(&self) -> State {
        self.supervised().state()
    }

    fn spawn(&self) -> anyhow::Result<()> {
        Ok(self.launch()?)
    }

    fn ready(&self) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        self.supervised().ready().map(|ready| Ok(ready?)).boxed_local()
    }

    fn kill(&self) -> LocalBoxFuture<'_, anyhow::Result<&'static str>> {
        self.supervised().kill().map(|killed| Ok(killed.map(|_| "killed with SIGKILL")?)).boxed_local()
    }

    fn set_paused(&self, is_paused: bool) -> anyhow::Result<()> {
        Ok(if is_paused { self.supervised().pause() } else { self.supervised().resume() }?)
    }

    fn exited(&self) -> LocalBoxFuture<'_, String> {
        let gone = self.supervised().gone(Duration::MAX);
        gone.map(|status| status.map_or("unknown exit status".to_owned(), |status| status.to_string())).boxed_local()
    }
}

/// A state as tables show it.
pub fn describe(state: State) -> &'static str {
    match state {
        State::Starting => "starting",
        State::Running => "running",
        State::Paused => "paused",
        State::Stopped => "stopped",
    }
}
