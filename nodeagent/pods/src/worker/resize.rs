//! Resizes a pod in place: first the node grants the new resources, then the runtime applies them.
//!
//! The status names new resources only once all are applied, so a restarted agent repeats an unfinished resize.

use std::time::Duration;

use fairlead_client::typed::Cached;
use fairlead_cri::{Error, v1};
use fairlead_typed::core_v1::Pod;
use tokio::time::Instant;

use super::{Retry, Starting, Worker};
use crate::admission::{self, Rejection};
use crate::config::resources;
use crate::observed::Instance;
use crate::plan::{self, Role, Stop};
use crate::resize;

const RETRY_FIRST: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// A resize that is granted, and not yet applied.
pub(super) struct Resizing {
    /// The pod with the resources that were last applied.
    pub(super) from: Cached<Pod>,
    pub(super) error: Option<String>,
    /// The instances that must be restarted, by name and attempt.
    outdated: Vec<(String, u32)>,
    retry: Retry,
}

/// The higher of two limits, where zero is none.
fn higher(one: i64, other: i64) -> i64 {
    if one.min(other) <= 0 { 0 } else { one.max(other) }
}

/// The new memory limit, if it is lower.
fn lowered(old: &v1::LinuxContainerResources, new: &v1::LinuxContainerResources) -> Option<u64> {
    let limit = new.memory_limit_in_bytes;
    (higher(old.memory_limit_in_bytes, limit) != limit).then_some(limit.unsigned_abs())
}

impl Worker {
    fn running(&self) -> impl Iterator<Item = &Instance> {
        self.observed.instances.iter().filter(|instance| instance.is_running())
    }

    pub(super) async fn resize(&mut self, desired: &Cached<Pod>) {
        let pending = if resize::differ(&self.pod, desired) { self.grant(desired).await.err() } else { None };
        if let Some((reason, message)) = &pending {
            if self.pending_resize.as_ref().is_none_or(|(known, _)| known != reason) {
                self.shared.warn(
                    &self.pod,
                    if *reason == "Deferred" { "ResizeDeferred" } else { "ResizeInfeasible" },
                    message,
                );
            }
            self.is_due((*reason == "Deferred").then(|| Instant::now() + RETRY_FIRST));
        }
        self.pending_resize = pending;
        if let Some(resizing) = self.resizing.take() {
            self.resizing = Box::pin(self.advance(resizing)).await;
        }
    }

    async fn grant(&mut self, desired: &Cached<Pod>) -> Result<(), Rejection> {
        let shared = self.shared.clone();
        // An admission may be waiting for this very pod to be preempted.
        let turn = tokio::time::timeout(RETRY_FIRST, shared.admitting.lock()).await;
        let _turn = turn.map_err(|_| ("Deferred", "another pod is being admitted".to_owned()))?;
        admission::check_resize(&shared, &self.pod, desired)?;
        *self.slot.allocated.lock() = desired.clone();
        let mut instances: Vec<_> = self.running().map(|it| (it.name.clone(), it.attempt)).collect();
        if let Some(Starting::Container(start)) = &self.starting {
            instances.push((start.name.clone(), start.attempt));
        }
        let restarted = resize::restarted(&self.pod, desired);
        let old = std::mem::replace(&mut self.pod, desired.clone());
        let (from, mut outdated) = self.resizing.take().map_or((old, Vec::new()), |it| (it.from, it.outdated));
        outdated.retain(|instance| instances.contains(instance) && !restarted.contains(&instance.0.as_str()));
        outdated.extend(instances.into_iter().filter(|(name, _)| restarted.contains(&name.as_str())));
        self.resizing = Some(Resizing { from, error: None, outdated, retry: Retry::default() });
        (self.volumes.is_stale, self.status_node) = (true, None);
        shared.note(&self.pod, "ResizeStarted", "Pod resize started");
        Ok(())
    }

    /// Returns the resize unless it is complete.
    async fn advance(&mut self, mut resizing: Resizing) -> Option<Resizing> {
        let outdated: Vec<_> =
            self.running().filter(|it| resizing.outdated.contains(&(it.name.clone(), it.attempt))).cloned().collect();
        let is_busy = !outdated.is_empty() || self.starting.is_some();
        for instance in outdated {
            let message = format!("Container {} resize requires restart", instance.name);
            self.stop(Stop { instance, message, must_restart: true });
        }
        if is_busy || !self.is_due(resizing.retry.at) {
            return Some(resizing);
        }
        let Err(error) = self.apply(&resizing.from).await else {
            self.shared.note(&self.pod, "ResizeCompleted", "Pod resize completed");
            return None;
        };
        self.shared.warn(&self.pod, "ResizeError", format!("Pod resize error: {error}"));
        resizing.retry.failed(RETRY_FIRST, RETRY_MAX);
        self.is_due(resizing.retry.at);
        Some(Resizing { error: Some(error.to_string()), ..resizing })
    }

    /// The pod's cgroup has room for the old and the new containers while they change.
    async fn apply(&self, from: &Pod) -> Result<(), Error> {
        let (runtime, settings, node) = (&self.shared.runtime, &self.shared.settings, self.shared.node());
        let Some(sandbox) = self.observed.sandbox() else { return Ok(()) };
        let (old, new) = (resources::pod(settings, from.spec()), resources::pod(settings, self.pod.spec()));
        let both = v1::LinuxContainerResources {
            cpu_quota: higher(old.cpu_quota, new.cpu_quota),
            memory_limit_in_bytes: higher(old.memory_limit_in_bytes, new.memory_limit_in_bytes),
            ..new.clone()
        };
        // After an abandoned resize the cgroup may be larger still. If it is too small, a later step fails.
        drop(runtime.update_sandbox_resources(&sandbox.id, &both).await);
        let mut updates = Vec::new();
        for instance in self.running() {
            let of = |pod: &Pod| {
                let (container, role) = plan::find(pod.spec(), &instance.name)?;
                let is_sized = role != Role::Ephemeral || self.pod.spec().resources().is_some();
                is_sized.then(|| resources::container(settings, pod, container, node.as_deref(), self.slot.is_static))
            };
            let Some(wanted) = of(&self.pod) else { continue };
            self.check_usage(Some(instance), lowered(&of(from).unwrap_or_default(), &wanted)).await?;
            updates.push((&instance.id, wanted));
        }
        self.check_usage(None, lowered(&old, &new)).await?;
        for (id, wanted) in updates {
            runtime.update_container_resources(id, &wanted).await?;
        }
        runtime.update_sandbox_resources(&sandbox.id, &new).await
    }

    /// Fails if a limit would kill a container or, with `None`, the pod.
    async fn check_usage(&self, container: Option<&Instance>, limit: Option<u64>) -> Result<(), Error> {
        let Some(limit) = limit else { return Ok(()) };
        let stats = self.shared.runtime.container_stats().await?;
        let counts = |id: &str| container.map_or_else(|| self.running().any(|it| it.id == id), |it| it.id == id);
        let own = stats.iter().filter(|it| it.attributes.as_ref().is_some_and(|attributes| counts(&attributes.id)));
        let used: u64 = own.filter_map(|it| Some(it.memory?.working_set_bytes?.value)).sum();
        if used < limit {
            return Ok(());
        }
        let subject = container.map_or("pod".into(), |it| format!("container {:?}", it.name));
        Err(Error::Failed(format!("attempting to set {subject} memory limit ({limit}) below current usage ({used})")))
    }
}
