//! Brings a worker's knowledge up to date, and publishes it.

use std::sync::Arc;

use fairlead_typed::core_v1::{ContainerStatus, Node, PodStatus};
use fairlead_typed::{InstantExt as _, Struct as _};

use super::{Starting, Worker};
use crate::files;
use crate::observed::{Instance, Observed, container_statuses};
use crate::plan;
use crate::probe::{Prober, Results, Target};
use crate::shared::{ContainerView, Stage, View};
use crate::status::Inputs;

/// The most that the termination messages of all containers add to a status.
const MESSAGES_MAX: usize = 12 << 10;

impl Worker {
    pub(super) async fn observe(&mut self) -> Result<(), String> {
        let runtime = &*self.shared.runtime;
        if self.shared.runtime_name.get().is_none() {
            let version = runtime.version().await.map_err(|error| error.to_string())?;
            self.shared.runtime_name.get_or_init(|| version.runtime_name);
        }
        let mut read = self.read.refreshed(runtime, &self.slot.uid).await.map_err(|error| error.to_string())?;
        // What is being started does not count until that is done, its postStart hook included.
        match &self.starting {
            Some(Starting::Container(start)) => {
                read.instances.retain(|it| it.name != start.name || it.attempt < start.attempt)
            }
            Some(Starting::Sandbox) => read.sandboxes.clone_from(&self.read.sandboxes),
            None => {}
        }
        for instance in &mut read.instances {
            self.shared.track_log(&self.pod, &instance.name, instance.attempt, &instance.id, !instance.is_running());
            if !self.read.instances.iter().any(|known| known.id == instance.id && !known.is_running()) {
                self.add_termination_message(instance);
            }
        }
        let mut observed = read.clone();
        observed.recall(&self.status);
        self.probe(&mut observed);
        if self.shared.settings.addresses_from_pod_cidrs
            && self.ending.is_none()
            && let Some(node) = self.shared.node()
        {
            crate::range::retire_stray_sandbox(&mut observed, &node);
        }
        plan::mark_superseded(self.pod.spec(), &mut observed);
        let is_known = |id: &String| observed.instances.iter().any(|instance| instance.id == *id);
        self.replaced.retain(is_known);
        self.in_back_off.retain(is_known);
        read.instances.shrink_to_fit();
        read.sandboxes.shrink_to_fit();
        if observed != self.observed {
            self.status_node = None;
        }
        (self.read, self.observed) = (read, observed);
        Ok(())
    }

    fn log_path(&self, instance: &Instance) -> std::path::PathBuf {
        self.shared.settings.pod_log_directory(&self.pod).join(files::log_name(&instance.name, instance.attempt))
    }

    fn add_termination_message(&self, instance: &mut Instance) {
        let log = self.log_path(instance);
        let (Some(exit), Some(directory)) = (&mut instance.exit, self.shared.directory(&self.slot.uid)) else { return };
        let container = plan::find(self.pod.spec(), &instance.name);
        let uses_log = exit.code != 0
            && container.is_some_and(|(it, _)| it.termination_message_policy() == "FallbackToLogsOnError");
        let path = files::message_path(&directory, &instance.name, instance.attempt);
        let message = files::termination_message(&path, uses_log.then_some(&log));
        if !message.is_empty() {
            exit.message = if exit.message.is_empty() { message } else { format!("{}: {message}", exit.message) };
        }
        let share = MESSAGES_MAX / plan::containers(self.pod.spec()).len().max(1);
        exit.message.truncate(exit.message.floor_char_boundary(share));
    }

    pub(super) fn target(&self, instance: &Instance, observed: &Observed) -> Target {
        let own =
            observed.sandbox().and_then(|sandbox| sandbox.ips.first()).filter(|_| !self.pod.spec().host_network());
        // A static pod on the node's network may run before the node's address is known.
        let of_node = Some(self.status.pod_ip()).filter(|ip| !ip.is_empty() || !self.pod.spec().host_network());
        let pod_ip = own.map(String::as_str).or(of_node).unwrap_or("127.0.0.1").into();
        Target {
            shared: self.shared.clone(),
            pod: self.pod.clone(),
            name: instance.name.clone(),
            id: instance.id.clone(),
            pod_ip,
        }
    }

    /// Keeps a prober for each running instance, and adds its results. One that is adopted continues from the last status.
    fn probe(&mut self, observed: &mut Observed) {
        self.probers
            .retain(|id, _| observed.instances.iter().any(|instance| instance.id == *id && instance.is_running()));
        for instance in observed.instances.iter().filter(|instance| instance.is_running()) {
            if self.probers.contains_key(&instance.id) {
                continue;
            }
            let is_same = |status: &&ContainerStatus| {
                status.container_id().split_once("://").is_some_and(|(_, id)| id == instance.id)
            };
            let last = container_statuses(&self.status).find(is_same);
            let known = last.map(|last| Results {
                is_started: last.started() == Some(true),
                is_ready: last.ready(),
                failed: None,
            });
            let age = instance.started_at.map(|at| self.shared.clock.now().since(at)).unwrap_or_default();
            let prober =
                Prober::new(self.target(instance, observed), known.unwrap_or_default(), age, self.ending_began.clone());
            self.probers.insert(instance.id.clone(), prober);
        }
        for instance in &mut observed.instances {
            let results = self.probers.get(&instance.id).map(Prober::results).unwrap_or_default();
            (instance.is_started, instance.is_ready, instance.failed_probe) =
                (results.is_started, results.is_ready, results.failed);
            instance.must_restart =
                self.ending.is_none() && (instance.must_restart || self.replaced.contains(&instance.id));
        }
    }

    /// Keeps each container's last two instances, and the sandboxes that they or new ones need.
    pub(super) async fn collect_garbage(&mut self) {
        let runtime = &self.shared.runtime;
        for instance in &self.read.instances {
            let is_old = self.read.of(&instance.name).filter(|other| other.attempt > instance.attempt).count() >= 2;
            if !is_old || instance.is_running() {
                continue;
            }
            if let Err(error) = runtime.remove_container(&instance.id).await {
                tracing::warn!(container = instance.id, %error, "cannot remove an exited container");
            } else if let Some(directory) = self.shared.directory(&self.slot.uid) {
                self.shared.drain_log(&self.log_path(instance)).await;
                files::remove_instance(
                    &self.log_path(instance),
                    &files::message_path(&directory, &instance.name, instance.attempt),
                );
            }
        }
        for sandbox in self.read.sandboxes.iter().skip(1) {
            if !self.read.instances.iter().any(|instance| instance.sandbox_id == sandbox.id)
                && let Err(error) = runtime.remove_sandbox(&sandbox.id).await
            {
                tracing::warn!(sandbox = sandbox.id, %error, "cannot remove an old sandbox");
            }
        }
    }

    fn current_status(&self, node: Option<&Node>) -> PodStatus {
        let ending = self.ending.as_ref();
        let inputs = Inputs {
            pod: &self.pod,
            previous: &self.status,
            observed: &self.observed,
            waiting: &self.waiting,
            node,
            node_ips: &self.shared.settings.node_ips,
            runtime_name: self.shared.runtime_name.get().map_or("", String::as_str),
            is_ending: ending.is_some(),
            final_phase: ending.filter(|ending| ending.is_final).and_then(|ending| ending.phase),
            verdict: ending.and_then(|ending| ending.verdict.as_ref()),
            pending_resize: self.pending_resize.as_ref().filter(|_| ending.is_none()),
            resizing: self.resizing.as_ref().filter(|_| ending.is_none()).map(|it| (&*it.from, it.error.as_deref())),
            now: self.shared.clock.now(),
        };
        if ending.is_some_and(|ending| ending.is_rejection) { inputs.rejected() } else { inputs.status() }
    }

    fn container_view(&self, status: &ContainerStatus) -> Option<Arc<ContainerView>> {
        let mut instances = self.observed.of(status.name());
        let latest = instances.next()?;
        let previous = if status.state().waiting().is_some() { Some(latest) } else { instances.next() };
        let view = ContainerView {
            name: status.name().into(),
            id: latest.id.clone(),
            is_running: latest.is_running(),
            log: self.log_path(latest),
            previous_log: previous.map(|previous| self.log_path(previous)),
        };
        Some(Arc::new(view))
    }

    /// Computes the status, unless it is known that its inputs have not changed. That is so in half of the steps of a start.
    pub(super) fn update_status(&mut self) {
        let node = self.shared.node();
        let weak = node.as_ref().map(Arc::downgrade).unwrap_or_default();
        // Changes of these inputs are not tracked.
        let is_tracked = self.waiting.is_empty()
            && self.ending.is_none()
            && self.pending_resize.is_none()
            && self.resizing.is_none()
            && self.pod.spec().readiness_gates().is_empty();
        if is_tracked && self.status_node.as_ref().is_some_and(|known| known.ptr_eq(&weak)) {
            return;
        }
        self.status_node = is_tracked.then_some(weak);
        let status = self.current_status(node.as_deref());
        if status != *self.status {
            if let Some(seen) = self.seen.take_if(|_| status.phase() == "Running") {
                crate::metrics::WORKERS.start_duration.observe(seen.elapsed().as_secs_f64());
            }
            let mut fields = status.as_map().clone();
            fields.share();
            self.status = Arc::new(std::mem::take(PodStatus::from_map_mut(&mut fields)));
            let is_saved = self.slot.is_static && self.ending.is_none();
            if let Some(directory) = self.shared.directory(&self.slot.uid).filter(|_| is_saved)
                && let Err(error) = files::save_status(&directory, &self.status)
            {
                tracing::warn!(pod = self.pod.name(), %error, "cannot save a static pod's status");
            }
        }
    }

    pub(super) fn publish(&mut self) {
        self.update_status();
        // Set together with the status, so that the pod's share is free before anything learns that it has finished.
        let has_stopped = self.ending.as_ref().is_some_and(|ending| ending.has_stopped);
        let view = View {
            stage: self.slot.stage().max(if has_stopped { Stage::Stopped } else { Stage::New }),
            status: Some(self.status.clone()),
            is_busy: !self.tasks.is_empty(),
            volumes: self
                .volumes
                .mounted
                .clone()
                .filter(|_| self.ending.as_ref().is_none_or(|ending| !ending.is_released)),
            containers: container_statuses(&self.status).filter_map(|status| self.container_view(status)).collect(),
        };
        if *self.slot.view.borrow() != view {
            self.slot.view.send_replace(view);
        }
    }
}
