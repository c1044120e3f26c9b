//! Times a group of entries, and logs one that is slow.

use std::time::{Duration, Instant};

use super::tally::Tally;

/// What a group's applying takes.
pub(super) struct Stopwatch {
    begun: Instant,
    /// The end of the last command.
    lap: Instant,
    commands: usize,
    slow: Duration,
}

impl Stopwatch {
    pub(super) fn start(slow: Duration) -> Stopwatch {
        let now = Instant::now();
        Stopwatch { begun: now, lap: now, commands: 0, slow }
    }

    /// What the command that has just ended took.
    pub(super) fn lap(&mut self) -> Duration {
        let now = Instant::now();
        self.commands += 1;
        now - std::mem::replace(&mut self.lap, now)
    }

    /// Logs the group if it was slow.
    pub(super) fn stop(&self, tally: &Tally, index: u64) {
        let took = self.begun.elapsed();
        if took <= self.slow {
            return;
        }
        tally.slow();
        let commands = self.lap - self.begun;
        let commit = took - commands;
        tracing::warn!(
            target: "apply",
            index,
            commands = self.commands,
            took_ms = took.as_millis() as u64,
            guilty = if commit > commands { "commit" } else { "commands" },
            commands_ms = commands.as_millis() as u64,
            commit_ms = commit.as_millis() as u64,
            "apply request took too long"
        );
    }
}
