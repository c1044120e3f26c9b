//! Waits for the cluster to settle, in a time that the machine's load does not use up.
//!
//! No event says that a controller has nothing left to do, so it has to be seen idle. Time counts in full only while no
//! request is in flight and no thread of the subject or a component is runnable. Otherwise it counts a little, so that a
//! subject that spins still comes to an end.

use std::time::Duration;

use fairlead_plane_history::lock;
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::{Stop, Trial};
use crate::compare::Difference;
use crate::explain::{Failure, Symptom};
use crate::perturbation::Fault;
use crate::process::Process;
use crate::state::Snapshot;
use crate::{Error, threads};

const TICK: Duration = Duration::from_millis(100);
const BUSY_TICK: Duration = Duration::from_millis(10);
/// How many idle ticks pass between two searches for the subject's processes.
const MEMBERS_EVERY: u64 = 30;

#[derive(Default)]
pub(super) struct Clock {
    /// Since something last changed.
    pub(super) quiet: Duration,
    /// Of the current wait, without the time in which the subject starts, relists or is kept waiting.
    waited: Duration,
    awaited: Duration,
    /// Since something was created or deleted too often.
    exceeded: Option<Duration>,
    activity: (u64, u64),
    /// Whether the state differs from the fault-free one, if it has been compared since it changed.
    differs: Option<bool>,
    /// Idle ticks since the subject's first request.
    ticks: u64,
    members: Vec<u32>,
}

impl Clock {
    /// To be called after the harness has acted.
    pub(super) fn restart(&mut self) {
        (self.quiet, self.waited, self.awaited, self.differs) = Default::default();
    }

    pub(super) fn forget_processes(&mut self) {
        self.ticks = 0;
    }

    pub(super) fn differs(&self) -> bool {
        self.differs != Some(false)
    }
}

impl Trial<'_> {
    /// Waits until the state includes all that has been written.
    pub(super) async fn catch_up(&mut self) -> Result<(), Stop> {
        let revision = self.cluster.revision().await?;
        while lock(&self.state).revision < revision {
            self.check_state()?;
            sleep(BUSY_TICK).await;
        }
        Ok(())
    }

    fn check_state(&self) -> Result<(), Error> {
        lock(&self.state).failure.clone().map_or(Ok(()), |failure| Err(Error::Inconclusive(failure)))
    }

    /// Waits until there is no `obstacle`. One that lasts for the workload's timeout is a failure.
    pub(super) async fn until(&mut self, obstacle: &(dyn Fn(&Self) -> Option<Symptom> + Sync)) -> Result<(), Stop> {
        self.clock.waited = Duration::ZERO;
        loop {
            self.tick().await?;
            let Some(symptom) = obstacle(self) else { return Ok(()) };
            if self.clock.waited > self.workload.timeout {
                return Err(self.fail(self.unready().unwrap_or(symptom)));
            }
        }
    }

    /// Lets the subject act until nothing has changed for `quiet`. With a stale cache it need not come to rest.
    pub(super) async fn let_act(&mut self, quiet: Duration) -> Result<(), Stop> {
        self.until(&Self::unready).await?;
        self.clock.restart();
        while (self.clock.quiet < quiet || lock(&self.traffic).is_awaited()) && self.clock.waited < quiet * 4 {
            self.tick().await?;
        }
        Ok(())
    }

    fn unready(&self) -> Option<Symptom> {
        if !lock(&self.traffic).has_called() {
            return Some(Symptom::Silent);
        }
        self.environment.webhook.filter(|_| !self.serves_webhooks).map(Symptom::NoWebhook)
    }

    /// Why the cluster does not count as settled.
    pub(super) fn unsettled(&self) -> Option<Symptom> {
        let is_due = self.is_withholding() || lock(&self.traffic).is_awaited();
        let is_restless = is_due || self.clock.quiet < self.workload.settle;
        self.unready().or_else(|| is_restless.then(|| Symptom::Restless(lock(&self.state).last_change.1.clone())))
    }

    async fn tick(&mut self) -> Result<(), Stop> {
        sleep(TICK).await;
        self.check_state()?;
        let passed = self.advance_clock();
        self.drive_fault(passed).await?;
        if let Some(status) = self.subject.as_mut().and_then(Process::exit_status) {
            if !self.excuses_exit(status) {
                return Err(self.fail(Symptom::Exited(status)));
            }
            self.restart().await?;
        }
        if let Some(address) = self.environment.webhook.filter(|_| !self.serves_webhooks) {
            self.serves_webhooks = TcpStream::connect(address).await.is_ok();
        }
        if self.clock.differs.is_none() && self.unsettled().is_none() {
            self.clock.differs = Some(!self.differences().is_empty());
        }
        // The verdict is certain at once. What follows for a moment helps to explain it.
        match self.clock.exceeded {
            Some(since) if since >= self.workload.settle => Err(self.fail(Symptom::Differs)),
            _ => Ok(()),
        }
    }

    /// Returns how much the last tick counts.
    fn advance_clock(&mut self) -> Duration {
        let changes = lock(&self.state).last_change.0;
        let activity = (changes, lock(&self.traffic).progress);
        let has_changed = std::mem::replace(&mut self.clock.activity, activity) != activity;
        let passed = if self.is_busy() { BUSY_TICK } else { TICK };
        self.clock.quiet += passed;
        if has_changed {
            (self.clock.quiet, self.clock.differs) = (Duration::ZERO, None);
        }
        let exceeded = self.clock.exceeded.map(|since| since + passed);
        self.clock.exceeded = exceeded.or_else(|| (has_changed && self.is_exceeded()).then_some(Duration::ZERO));
        let (is_withholding, mut traffic) = (self.is_withholding(), lock(&self.traffic));
        if self.clock.awaited > self.workload.timeout {
            traffic.stop_awaiting();
        }
        if traffic.is_awaited() {
            self.clock.awaited += passed;
        } else if !is_withholding {
            self.clock.waited += passed;
        }
        passed
    }

    fn is_busy(&mut self) -> bool {
        let components = self.cluster.components().iter().filter_map(|component| component.process().pid());
        let is_behind = {
            let (state, traffic) = (lock(&self.state), lock(&self.traffic));
            traffic.is_in_flight() || traffic.writers.keys().next_back().is_some_and(|last| *last > state.revision)
        };
        if is_behind || self.clock.members.iter().copied().chain(components).any(threads::is_busy) {
            return true;
        }
        // Until it has called, a wrapper may still be starting the controller itself.
        let is_due = self.clock.ticks.is_multiple_of(MEMBERS_EVERY);
        self.clock.ticks += u64::from(lock(&self.traffic).has_called());
        if is_due {
            self.clock.members = self.subject.as_ref().map(Process::members).unwrap_or_default();
        }
        is_due && self.clock.members.iter().copied().any(threads::is_busy)
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        let written = lock(&self.traffic).written();
        Snapshot { written, ..lock(&self.state).snapshot() }
    }

    fn may_skip(&self) -> bool {
        matches!(self.fault(), Some(Fault::Unobserved { first, last, .. }) if first != last)
    }

    fn is_exceeded(&self) -> bool {
        let Some((_, expected)) = self.perturbed else { return false };
        expected.is_exceeded(self.step, lock(&self.state).counts(), self.may_skip())
    }

    fn differences(&self) -> Vec<Difference> {
        let Some((_, expected)) = self.perturbed else { return Vec::new() };
        expected.differences(self.step, &self.snapshot(), self.may_skip())
    }

    fn fail(&self, symptom: Symptom) -> Stop {
        Stop::Failed(Box::new(Failure { symptom, step: self.step, differences: self.differences() }))
    }
}
