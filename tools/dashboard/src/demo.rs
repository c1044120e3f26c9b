//! What `fairlead demo` reports to its page, and the commands that the page sends back.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fairlead_store_health::Health;
use tokio::sync::mpsc;

use crate::lock;

/// Further commands are rejected.
const COMMANDS_QUEUED_MAX: usize = 8;
const MESSAGES_MAX: usize = 12;
const TIMELINE: Duration = Duration::from_secs(295);

/// What a process is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tier {
    /// A member of the store.
    Store,
    /// An apiserver.
    Apiserver,
    /// A controller manager.
    Controllers,
    /// A scheduler.
    Scheduler,
    /// A node agent.
    Node,
}

#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) name: String,
    pub(crate) tier: Tier,
    pub(crate) state: &'static str,
    pub(crate) is_leader: bool,
}

/// The demo at one moment.
#[derive(Debug, Default)]
pub struct Snapshot {
    pub(crate) processes: Vec<Process>,
    /// The two ends of each link, and whether it is cut.
    pub links: Vec<(String, String, bool)>,
    /// Whether writes can succeed, and that as a sentence; `None` before the members were first asked.
    pub verdict: Option<(Health, String)>,
    /// The identity in each Lease that a process holds, and that process's name.
    pub holders: Vec<(String, String)>,
    /// The totals of successful and of failed writes, while the workload runs.
    pub writes: Option<(u64, u64)>,
}

impl Snapshot {
    /// Adds a process, whose state is `starting`, `running`, `paused` or `stopped`.
    pub fn add(&mut self, name: &str, tier: Tier, state: &'static str, is_leader: bool) {
        self.processes.push(Process { name: name.to_owned(), tier, state, is_leader });
    }
}

/// One step of the timeline.
#[derive(Debug)]
pub(crate) struct Moment {
    pub(crate) since: Instant,
    pub(crate) until: Instant,
    /// Indexes of processes.
    pub(crate) leaders: Vec<usize>,
    pub(crate) succeeded: u64,
    pub(crate) failed: u64,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) current: Snapshot,
    pub(crate) timeline: VecDeque<Moment>,
    /// The newest first.
    pub(crate) messages: VecDeque<(bool, String, String)>,
}

/// The connection between a demo and its dashboard.
#[derive(Debug)]
pub struct Demo {
    pub(crate) state: Mutex<State>,
    pub(crate) commands: mpsc::Sender<String>,
}

impl Demo {
    /// Also returns the page's commands, which are lines for the demo's prompt.
    pub fn channel() -> (Arc<Demo>, mpsc::Receiver<String>) {
        let (commands, receiver) = mpsc::channel(COMMANDS_QUEUED_MAX);
        (Arc::new(Demo { state: Mutex::default(), commands }), receiver)
    }

    /// Sets the current state and extends the timeline. Every snapshot must have the same processes in the same order.
    pub fn record(&self, snapshot: Snapshot) {
        let (mut state, until) = (lock(&self.state), Instant::now());
        let (before, after) = (state.current.writes.unwrap_or_default(), snapshot.writes.unwrap_or_default());
        let since = state.timeline.back().map_or(until, |last| last.until);
        let leaders = (0..snapshot.processes.len()).filter(|index| snapshot.processes[*index].is_leader).collect();
        let (succeeded, failed) = (after.0.saturating_sub(before.0), after.1.saturating_sub(before.1));
        state.timeline.retain(|moment| until - moment.since < TIMELINE);
        state.timeline.push_back(Moment { since, until, leaders, succeeded, failed });
        state.current = snapshot;
    }

    /// Shows the result of a command.
    pub fn report(&self, is_ok: bool, what: &str, details: &str) {
        let messages = &mut lock(&self.state).messages;
        messages.push_front((is_ok, what.to_owned(), details.to_owned()));
        messages.truncate(MESSAGES_MAX);
    }
}
