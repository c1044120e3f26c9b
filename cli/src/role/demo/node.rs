//! A node's agent, without its containers, as something to kill, pause and restart.

use std::path::Path;

use fairlead_chaos_tests::cluster::process::State;
use fairlead_store_cli::demo::Actor;
use futures::future::{self, LocalBoxFuture};

use crate::role::dev::node::Node;

impl Actor for Node {
    fn name(&self) -> &str {
        Node::name(self)
    }

    fn log(&self) -> &Path {
        Node::log(self)
    }

    fn state(&self) -> State {
        match (self.is_paused(), self.has_agent()) {
            (true, _) => State::Paused,
            (false, true) => State::Running,
            (false, false) => State::Stopped,
        }
    }

    fn spawn(&self) -> anyhow::Result<()> {
        self.start_agent()
    }

    /// An agent needs nothing else to run, and the Node shows when it has reported.
    fn ready(&self) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        Box::pin(future::ok(()))
    }

    fn kill(&self) -> LocalBoxFuture<'_, anyhow::Result<&'static str>> {
        Box::pin(async { self.kill_agent().await.map(|()| "killed with SIGKILL; its containers keep running") })
    }

    fn set_paused(&self, is_paused: bool) -> anyhow::Result<()> {
        Node::set_paused(self, is_paused)
    }

    fn exited(&self) -> LocalBoxFuture<'_, String> {
        Box::pin(Node::exited(self))
    }
}
