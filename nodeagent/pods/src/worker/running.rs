//! A worker's steps while its pod is meant to run: admission, volumes, and carrying out the plan.

use std::sync::Arc;
use std::time::Duration;

use fairlead_cause as cause;
use fairlead_task::SpawnBoxed as _;
use fairlead_typed::InstantExt as _;
use fairlead_typed::core_v1::PodStatus;
use tokio::time::Instant;

use super::start::{CONFIG_ERROR, HOOK_ERROR, Launch, SandboxFailure, Waiting};
use super::stop::{grace_of, stop_within};
use super::{Done, Failure, Retry, Starting, Worker};
use crate::admission::{self, Decision};
use crate::config::go_duration;
use crate::image::PULL_FAILED;
use crate::plan::{self, Start, Stop};
use crate::shared::{Slot, Stage, seconds};

const SECOND: Duration = Duration::from_secs(1);
const START_RETRY: Duration = Duration::from_secs(10);
const PULL_RETRY_MAX: Duration = Duration::from_secs(300);
/// How long a failed pull shows as `ErrImagePull` before it shows as `ImagePullBackOff`.
const PULL_ERROR_SHOWN: Duration = Duration::from_secs(5);
const PULL_BACK_OFF: &str = "ImagePullBackOff";
const VOLUME_RETRY_MAX: Duration = Duration::from_secs(32);

impl Worker {
    /// Whether the pod's admission is decided.
    pub(super) async fn admit(&mut self) -> bool {
        let has_predecessor = self.slot.is_static && self.may_have_predecessor();
        let decision = if !self.observed.sandboxes.is_empty() {
            self.slot.advance(Stage::Admitted);
            Decision::Admitted
        } else if has_predecessor {
            Decision::Undecided
        } else {
            admission::admit(&self.shared, &self.slot, &self.pod).await
        };
        match decision {
            Decision::Admitted => true,
            Decision::Rejected(rejection) => {
                self.reject(rejection);
                true
            }
            Decision::Undecided => {
                self.is_due(Some(Instant::now() + if has_predecessor { SECOND / 10 } else { SECOND }))
            }
        }
    }

    /// A changed manifest waits for the pod that it replaces, whose ports and files it probably shares. That pod may also be
    /// known only to the runtime, if the manifest changed while the agent was down.
    fn may_have_predecessor(&self) -> bool {
        let name = (self.pod.namespace(), self.pod.name());
        let is_stopping = |slot: &Slot| slot.is_removed() && slot.stage() < Stage::Stopped;
        let is_namesake = |slot: &Slot| slot.is_static && (slot.pod().namespace(), slot.pod().name()) == name;
        let Some(inherited) = self.shared.inherited_static_pods.get() else { return true };
        inherited
            .iter()
            .any(|(namespace, other, slot)| (namespace.as_str(), other.as_str()) == name && is_stopping(slot))
            || self.shared.slots().iter().any(|slot| is_namesake(slot) && is_stopping(slot))
    }

    pub(super) async fn keep_running(&mut self) {
        let plan = plan::plan(self.pod.spec(), &self.observed, self.shared.settings.max_container_restart_period);
        if let Some(phase) = plan.outcome.filter(|_| self.starting.is_none()) {
            return self.begin_ending(Some(phase), None);
        }
        self.sync_volumes();
        plan.stops.into_iter().for_each(|stop| self.stop(stop));
        self.waiting.clear();
        let due: Vec<Start> = plan.starts.into_iter().filter(|start| self.may_start(start)).collect();
        // A container may not fit into the pod's cgroup before a resize is applied.
        if self.starting.is_none() && self.resizing.as_ref().is_none_or(|resizing| resizing.error.is_some()) {
            if plan.needs_sandbox && self.is_due(self.sandbox_retry.at) {
                self.launch(Starting::Sandbox);
            } else if let Some(start) =
                due.into_iter().min_by_key(|start| self.failures.get(&start.name).map(|it| it.at))
            {
                self.launch(Starting::Container(start));
            }
        }
        self.collect_garbage().await;
    }

    fn sync_volumes(&mut self) {
        let refresh_at = self.volumes.retry.at;
        if self.volumes.is_syncing || !(self.volumes.is_stale || (refresh_at.is_some() && self.is_due(refresh_at))) {
            return;
        }
        self.volumes.is_stale = false;
        if self.pod.spec().volumes().is_empty() {
            self.volumes.mounted = Some(Arc::default());
            return;
        }
        self.volumes.is_syncing = true;
        let (state, pod, node) = (self.volumes.state.clone(), self.pod.clone(), self.shared.node());
        let ending = self.ending_began.clone();
        let is_first = self.volumes.mounted.is_none();
        self.tasks.spawn_boxed(self.slot.cause.scope(async move {
            let _step = is_first.then(|| cause::timed("volumes", ""));
            let mut volumes = state.lock().await;
            let failures = ending.run_until_cancelled(volumes.sync(&pod, node.as_deref())).await.unwrap_or_default();
            volumes.settled().await;
            Done::Volumes { mounted: volumes.snapshot(&pod), failures, refresh_at: volumes.refresh_at() }
        }));
    }

    pub(super) fn stop(&mut self, Stop { instance, message, must_restart }: Stop) {
        if !self.stopping.insert(instance.id.clone()) {
            return;
        }
        if must_restart {
            self.replaced.insert(instance.id.clone());
        }
        let target = self.target(&instance, &self.observed);
        let probe = target.container().and_then(|container| match instance.failed_probe? {
            "startup" => container.startup_probe(),
            _ => container.liveness_probe(),
        });
        let grace =
            probe.and_then(|probe| probe.termination_grace_period_seconds()).map_or(grace_of(&self.pod), seconds);
        let grace = if instance.is_superseded { Duration::ZERO } else { grace };
        let ending = self.ending_began.clone();
        self.tasks.spawn_boxed(async move {
            ending.run_until_cancelled(stop_within(&target, &message, grace)).await;
            Done::Stop(vec![instance.id])
        });
    }

    /// Whether no back-off holds a start. Records why the container waits.
    fn may_start(&mut self, start: &Start) -> bool {
        let (pod, name) = (self.pod.clone(), &start.name);
        // An exit in the future was recorded before the clock was set back.
        if let Some((until, length)) = start.back_off
            && until.since(self.shared.clock.now()) <= length * 2
            && !self.is_due(
                (until > self.shared.clock.now()).then(|| Instant::now() + until.since(self.shared.clock.now())),
            )
        {
            let subject = format!("{}_{}({})", pod.name(), pod.namespace(), pod.uid());
            if self.observed.latest(name).is_some_and(|latest| self.in_back_off.insert(latest.id.clone())) {
                self.shared.warn(
                    &pod,
                    "BackOff",
                    format!("Back-off restarting failed container {name} in pod {subject}"),
                );
            }
            let message = format!("back-off {} restarting failed container={name} pod={subject}", go_duration(length));
            self.waiting.insert(name.clone(), ("CrashLoopBackOff", message));
            return false;
        }
        let image = plan::find(pod.spec(), name).map_or("", |(container, _)| container.image());
        self.failures.retain(|other, failure| other != name || failure.image == image);
        let Some((reason, failed_at, retry_at)) = self.failures.get(name).map(|it| (it.waiting.0, it.at, it.retry.at))
        else {
            return true;
        };
        let begins_back_off = reason == PULL_FAILED && self.is_due(Some(failed_at + PULL_ERROR_SHOWN));
        if let Some(failure) = self.failures.get_mut(name) {
            if begins_back_off {
                self.shared.note(&pod, "BackOff", format!("Back-off pulling image {image:?}"));
                self.shared.warn(&pod, "Failed", format!("Error: {PULL_BACK_OFF}"));
                failure.waiting =
                    (PULL_BACK_OFF, format!("Back-off pulling image {image:?}: {PULL_FAILED}: {}", failure.waiting.1));
            }
            self.waiting.insert(name.clone(), failure.waiting.clone());
        }
        self.is_due(retry_at)
    }

    fn launch(&mut self, starting: Starting) {
        let Some(volumes) = self.volumes.mounted.clone() else { return };
        self.update_status();
        let mut pod = self.pod.to_mut();
        pod.set_status(PodStatus::clone(&self.status));
        let launch = Launch {
            shared: self.shared.clone(),
            pod: pod.into(),
            is_static: self.slot.is_static,
            observed: self.observed.clone(),
            sources: self.sources.clone(),
            volumes,
            volume_writes: self.volumes.write_lock.clone(),
            ending: self.ending_began.clone(),
        };
        match &starting {
            Starting::Sandbox => {
                self.tasks.spawn_boxed(self.slot.cause.scope(async move { Done::Sandbox(launch.sandbox().await) }))
            }
            Starting::Container(start) => {
                let start = start.clone();
                self.tasks.spawn_boxed(self.slot.cause.scope(async move {
                    let result = launch.container(&start).await;
                    Done::Start(start, result)
                }))
            }
        };
        self.starting = Some(starting);
    }

    pub(super) fn sources_changed(&mut self) {
        self.volumes.is_stale = true;
        self.failures
            .values_mut()
            .filter(|it| it.waiting.0 == CONFIG_ERROR)
            .for_each(|failure| failure.retry.at = None);
    }

    pub(super) fn complete(&mut self, done: Done) {
        match done {
            Done::Stop(ids) => self.stopping.retain(|id| !ids.contains(id)),
            Done::Sandbox(result) => self.sandbox_done(result),
            Done::Start(start, result) => self.start_done(start, result),
            Done::Volumes { mounted, failures, refresh_at } => {
                (self.volumes.mounted, self.volumes.is_syncing) = (mounted, false);
                if failures.is_empty() {
                    self.volumes.retry = Retry { failures: 0, at: refresh_at };
                } else {
                    self.volumes.retry.failed(SECOND / 2, VOLUME_RETRY_MAX);
                }
                failures.into_iter().for_each(|message| self.shared.warn(&self.pod, "FailedMount", message));
            }
        }
    }

    fn sandbox_done(&mut self, result: Result<(), SandboxFailure>) {
        self.starting = None;
        // Even after a success the next one waits, in case sandboxes die at once.
        self.sandbox_retry.failed(SECOND, START_RETRY);
        match result {
            Ok(()) => {}
            Err(SandboxFailure::Rejected(rejection)) => self.reject(rejection),
            Err(SandboxFailure::NetworkNotReady(message)) => {
                self.sandbox_retry.failures -= 1;
                self.sandbox_retry.failed(SECOND / 50, 2 * SECOND);
                if self.sandbox_retry.failures > 5 {
                    self.shared.warn(&self.pod, "NetworkNotReady", message);
                }
            }
            Err(SandboxFailure::Other(cause)) => {
                self.shared.warn(&self.pod, "FailedCreatePodSandBox", format!("Failed to create pod sandbox: {cause}"));
            }
        }
    }

    fn start_done(&mut self, Start { name, .. }: Start, result: Result<(), Waiting>) {
        self.starting = None;
        let mut retry = self.failures.remove(&name).map(|failure| failure.retry).unwrap_or_default();
        let Err(waiting) = result else { return };
        match waiting.0 {
            PULL_FAILED => retry.failed(START_RETRY, PULL_RETRY_MAX),
            HOOK_ERROR => retry.failed(SECOND, SECOND),
            _ => retry.failed(SECOND, START_RETRY),
        }
        let image = plan::find(self.pod.spec(), &name).map_or("", |(container, _)| container.image()).into();
        self.failures.insert(name, Failure { waiting, image, at: Instant::now(), retry });
    }
}
