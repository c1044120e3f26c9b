//! One interface to everything that can be killed, paused and restarted.

use std::path::Path;
use std::time::Duration;

use fairlead_chaos_tests::cluster::process::{Member, State, Supervised};
use futures::future::{BoxFuture, FutureExt as _};

use super::plane::Part;
use crate::role::dev::node::Node;

#[derive(Clone, Copy)]
pub(crate) enum Actor<'a> {
    /// A member of the store.
    Member(&'a Member),
    /// A process of the control plane.
    Part(&'a Part),
    /// The agent of a node, without its containers.
    Node(&'a Node),
}

enum Process<'a> {
    Child(&'a Supervised),
    Agent(&'a Node),
}

impl<'a> Actor<'a> {
    fn process(self) -> Process<'a> {
        match self {
            Actor::Member(member) => Process::Child(member.process()),
            Actor::Part(part) => Process::Child(part.process()),
            Actor::Node(node) => Process::Agent(node),
        }
    }

    pub(crate) fn name(self) -> &'a str {
        match self.process() {
            Process::Child(child) => child.name(),
            Process::Agent(node) => node.name(),
        }
    }

    pub(crate) fn log(self) -> &'a Path {
        match self.process() {
            Process::Child(child) => child.log_path(),
            Process::Agent(node) => node.log(),
        }
    }

    fn current_state(self) -> State {
        match self.process() {
            Process::Child(child) => child.state(),
            Process::Agent(node) if node.is_paused() => State::Paused,
            Process::Agent(node) if node.has_agent() => State::Running,
            Process::Agent(_) => State::Stopped,
        }
    }

    pub(crate) fn is_stopped(self) -> bool {
        self.current_state() == State::Stopped
    }

    pub(crate) fn state(self) -> &'static str {
        match self.current_state() {
            State::Starting => "starting",
            State::Running => "running",
            State::Paused => "paused",
            State::Stopped => "stopped",
        }
    }

    pub(crate) fn spawn(self) -> anyhow::Result<()> {
        match self {
            Actor::Member(member) => Ok(member.spawn()?),
            Actor::Part(part) => Ok(part.spawn()?),
            Actor::Node(node) => node.start_agent(),
        }
    }

    pub(crate) async fn ready(self) -> anyhow::Result<()> {
        match self.process() {
            Process::Child(child) => Ok(child.ready().await?),
            // An agent needs nothing else to run, and the Node shows when it has reported.
            Process::Agent(_) => Ok(()),
        }
    }

    pub(crate) async fn kill(self) -> anyhow::Result<()> {
        if let Actor::Member(member) = self {
            member.refuse_peers();
        }
        match self.process() {
            Process::Child(child) => Ok(child.kill().await.map(drop)?),
            Process::Agent(node) => node.kill_agent().await,
        }
    }

    pub(crate) fn set_paused(self, is_paused: bool) -> anyhow::Result<()> {
        match self.process() {
            Process::Child(child) if is_paused => Ok(child.pause()?),
            Process::Child(child) => Ok(child.resume()?),
            Process::Agent(node) => node.set_paused(is_paused),
        }
    }

    /// Resolves, with a description of how, when the process that runs now has exited.
    pub(crate) fn exited(self) -> BoxFuture<'a, String> {
        match self.process() {
            Process::Child(child) => child
                .gone(Duration::MAX)
                .map(|status| status.map_or("unknown exit status".to_owned(), |status| status.to_string()))
                .boxed(),
            Process::Agent(node) => node.exited().boxed(),
        }
    }
}
