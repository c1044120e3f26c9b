//! A worker's steps once its pod is to stop for good. The phase becomes final only when nothing runs, and the pod is deleted
//! only when nothing of it is left.

use std::time::Duration;

use fairlead_task::SpawnBoxed as _;
use fairlead_typed::{InstantExt as _, Kind as _};
use fairlead_volume::blocking;
use tokio::sync::watch;
use tokio::time::Instant;

use super::stop::{grace_of, stop_all};
use super::{Done, Worker};
use crate::admission::Rejection;
use crate::files;
use crate::shared::{Desired, Stage, Verdict, seconds};

pub(super) struct Ending {
    /// Unless it is known from the start, it follows from how the containers exit.
    pub(super) phase: Option<&'static str>,
    pub(super) verdict: Option<Verdict>,
    /// The pod never ran, and has no container statuses.
    pub(super) is_rejection: bool,
    /// The phase may be reported: the pod has stopped, or the API has that phase already.
    pub(super) is_final: bool,
    pub(super) has_stopped: bool,
    pub(super) is_released: bool,
    deadline: watch::Sender<Instant>,
}

impl Worker {
    pub(super) fn begin_ending(&mut self, phase: Option<&'static str>, verdict: Option<Verdict>) {
        if self.ending.is_some() {
            return;
        }
        let deadline = watch::Sender::new(Instant::now() + grace_of(&self.pod));
        self.ending = Some(Ending {
            phase,
            verdict,
            is_rejection: false,
            is_final: false,
            has_stopped: false,
            is_released: false,
            deadline,
        });
        self.ending_began.cancel();
    }

    pub(super) fn reject(&mut self, (reason, message): Rejection) {
        self.shared.warn(&self.pod, reason, message.clone());
        let is_new = self.slot.stage() == Stage::New;
        self.begin_ending(Some("Failed"), Some(Verdict::new(reason, format!("Pod was rejected: {message}"))));
        self.ending.iter_mut().for_each(|ending| ending.is_rejection |= is_new);
    }

    fn is_past_active_deadline(&mut self) -> bool {
        let (Some(limit), Some(start)) = (self.pod.spec().active_deadline_seconds(), self.status.start_time()) else {
            return false;
        };
        let left = start.plus(seconds(limit)).since(self.shared.clock.now());
        left.is_zero() || self.is_due(Some(Instant::now() + left))
    }

    /// The federation's agent keeps extending the permit of an at-most-one pod, for as long as its cluster holds its Lease.
    fn is_past_permit(&mut self) -> bool {
        let Some(until) = fairlead_services::run_until(&self.pod) else { return false };
        // The timer does not count a suspension of the machine, so it is kept short.
        let left = until.since(self.shared.clock.now()).min(Duration::from_secs(5));
        left.is_zero() || self.is_due(Some(Instant::now() + left))
    }

    /// Begins the end if anything outside of the pod's containers calls for it.
    pub(super) fn end_if_asked(&mut self, desired: &Desired) {
        if self.ending.is_some() {
            return;
        }
        let status = desired.pod.status();
        if desired.pod.is_finished() {
            let phase = if status.phase() == "Succeeded" { "Succeeded" } else { "Failed" };
            let never_ran = status.container_statuses().is_empty() && self.observed.instances.is_empty();
            self.begin_ending(Some(phase), Some(Verdict::new(status.reason(), status.message())));
            self.ending.iter_mut().for_each(|ending| (ending.is_rejection, ending.is_final) = (never_ran, true));
        } else if let Some(eviction) = &desired.eviction {
            self.begin_ending(Some("Failed"), Some(eviction.clone()));
        } else if desired.is_removed || desired.pod.is_terminating() {
            self.begin_ending(None, None);
        } else if self.is_past_permit() {
            const MESSAGE: &str = "The pod may run in one cluster at most, and this cluster's permit has ended";
            self.shared.warn(&self.pod, fairlead_services::PERMIT_EXPIRED, MESSAGE);
            self.begin_ending(Some("Failed"), Some(Verdict::new(fairlead_services::PERMIT_EXPIRED, MESSAGE)));
        } else if self.is_past_active_deadline() {
            const MESSAGE: &str = "Pod was active on the node longer than the specified deadline";
            self.shared.note(&self.pod, "DeadlineExceeded", MESSAGE);
            self.begin_ending(Some("Failed"), Some(Verdict::new("DeadlineExceeded", MESSAGE)));
        }
    }

    /// Returns whether nothing runs and no task is in flight.
    fn stop_containers(&mut self, desired: &Desired) -> bool {
        let Some(ending) = &self.ending else { return false };
        let limit = desired.eviction.as_ref().and_then(|eviction| eviction.grace).unwrap_or(Duration::MAX);
        let sooner = Instant::now() + grace_of(&self.pod).min(limit);
        if sooner < *ending.deadline.borrow() {
            ending.deadline.send_replace(sooner);
        }
        if !self.tasks.is_empty() {
            return false;
        }
        let running = self.observed.instances.iter().filter(|instance| instance.is_running());
        let order =
            |name: &str| self.pod.spec().init_containers().iter().position(|it| it.is_sidecar() && it.name() == name);
        let targets = running.map(|instance| self.target(instance, &self.observed));
        let (mut sidecars, others): (Vec<_>, Vec<_>) = targets.partition(|target| order(&target.name).is_some());
        if sidecars.is_empty() && others.is_empty() {
            return true;
        }
        sidecars.sort_by_key(|target| order(&target.name));
        let deadline = ending.deadline.subscribe();
        self.tasks.spawn_boxed(self.slot.cause.scope(async move {
            let _step = fairlead_cause::timed("container stop", "");
            stop_all(others, sidecars, deadline).await;
            Done::Stop(Vec::new())
        }));
        false
    }

    async fn on_disk(&self, work: fn(&crate::Settings, &str) -> std::io::Result<()>) -> Result<(), String> {
        if self.shared.settings.fake {
            return Ok(());
        }
        let (shared, uid) = (self.shared.clone(), self.slot.uid.clone());
        blocking(move || work(&shared.settings, &uid))
            .await
            .map_err(|error| format!("cannot remove the pod's files: {error}"))
    }

    /// Stops the sandboxes, which fixes the final status, and then removes volumes and cgroups.
    async fn release(&mut self) -> Result<(), String> {
        let began = Instant::now();
        for sandbox in &self.observed.sandboxes {
            self.shared.runtime.stop_sandbox(&sandbox.id).await.map_err(|error| error.to_string())?;
        }
        let stopped = Instant::now();
        self.slot.cause.step("sandbox stop", "", began, Some(stopped));
        self.slot.cause.step("cleanup", "", stopped, None);
        self.observed.sandboxes.iter_mut().for_each(|sandbox| sandbox.is_ready = false);
        let exit_code = |name: &str| Some(self.observed.latest(name)?.exit.as_ref()?.code);
        let has_succeeded = self.pod.spec().containers().iter().all(|container| exit_code(container.name()) == Some(0));
        if let Some(ending) = &mut self.ending {
            ending.phase.get_or_insert(if has_succeeded { "Succeeded" } else { "Failed" });
            (ending.is_final, ending.has_stopped) = (true, true);
        }
        self.publish();
        self.sources.release();
        if let Some(plugins) = &self.shared.plugins {
            let unpublished = plugins.unpublish(&self.shared.settings.pod_directory(&self.slot.uid)).await;
            unpublished.inspect_err(|error| self.shared.warn(&self.pod, "FailedUnmount", error.clone()))?;
        }
        self.on_disk(files::release).await?;
        self.ending.iter_mut().for_each(|ending| ending.is_released = true);
        Ok(())
    }

    pub(super) async fn finish(&mut self, desired: &Desired) -> Result<(), String> {
        if !self.stop_containers(desired) {
            return Ok(());
        }
        if self.ending.as_ref().is_some_and(|ending| !ending.is_released) {
            self.release().await?;
        }
        // Eviction is meant to free the node, so an evicted pod keeps no containers and logs either.
        if desired.is_removed || desired.pod.is_terminating() || self.status.reason() == "Evicted" {
            for sandbox in &self.observed.sandboxes {
                self.shared.runtime.remove_sandbox(&sandbox.id).await.map_err(|error| error.to_string())?;
            }
            self.shared.drain_pod_logs(&self.slot.uid).await;
            self.on_disk(files::remove_pod).await?;
            self.slot.advance(Stage::Cleaned);
        }
        Ok(())
    }
}
