//! Computes a pod's status.

use std::collections::BTreeMap;

use fairlead_typed::Instant;
use fairlead_typed::core_v1::{
    Container, ContainerState, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus,
    ContainerUser, HostIP, LinuxContainerUser, Node, Pod, PodCondition, PodIP, PodStatus, VolumeMountStatus,
};

use crate::admission::Rejection;
use crate::observed::{Instance, Observed, UNKNOWN, container_statuses};
use crate::plan::{self, Role};
use crate::shared::Verdict;

const RESIZE_PENDING: &str = "PodResizePending";
const RESIZE_IN_PROGRESS: &str = "PodResizeInProgress";
/// The conditions that are removed when they no longer hold.
pub(crate) const TRANSIENT: [&str; 2] = [RESIZE_PENDING, RESIZE_IN_PROGRESS];

pub(crate) struct Inputs<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) previous: &'a PodStatus,
    pub(crate) observed: &'a Observed,
    /// Reasons and messages of containers that cannot start, by name.
    pub(crate) waiting: &'a BTreeMap<String, (&'static str, String)>,
    pub(crate) node: Option<&'a Node>,
    /// Used while the Node has no address.
    pub(crate) node_ips: &'a [String],
    pub(crate) runtime_name: &'a str,
    /// The pod is being stopped for good, so nothing restarts.
    pub(crate) is_ending: bool,
    /// Set once the pod has stopped.
    pub(crate) final_phase: Option<&'a str>,
    pub(crate) verdict: Option<&'a Verdict>,
    pub(crate) pending_resize: Option<&'a Rejection>,
    /// While a resize is being applied: the pod as it was before, and the last error.
    pub(crate) resizing: Option<(&'a Pod, Option<&'a str>)>,
    pub(crate) now: Instant,
}

fn whole_seconds(time: Instant) -> Instant {
    Instant { nanos: 0, ..time }
}

/// The node's first address, and its first of the other IP family.
fn host_ips(node: &Node) -> Vec<String> {
    let of = |type_: &'static str| node.status().addresses().iter().filter(move |each| each.type_() == type_);
    let all: Vec<&str> = of("InternalIP").chain(of("ExternalIP")).map(|each| each.address()).collect();
    let Some(first) = all.first() else { return Vec::new() };
    let other = all.iter().find(|each| each.contains(':') != first.contains(':'));
    [first].into_iter().chain(other).map(|ip| (*ip).to_owned()).collect()
}

fn list(names: &[&str]) -> String {
    format!("[{}]", names.join(" "))
}

impl Inputs<'_> {
    fn state(&self, instance: &Instance) -> ContainerState {
        let Some(exit) = &instance.exit else {
            let started_at = instance.started_at.unwrap_or(self.now);
            return ContainerState::default()
                .with_running(ContainerStateRunning::default().with_started_at(started_at));
        };
        let mut ended = ContainerStateTerminated::default()
            .with_exit_code(exit.code)
            .with_reason(&exit.reason)
            .with_message(&exit.message)
            .with_container_id(format!("{}://{}", self.runtime_name, instance.id));
        instance.started_at.into_iter().for_each(|at| ended.set_started_at(at));
        exit.at.into_iter().for_each(|at| ended.set_finished_at(at));
        ContainerState::default().with_terminated(ended)
    }

    /// The pod with the resources that are in effect.
    fn applied(&self) -> &Pod {
        self.resizing.map_or(self.pod, |(before, _)| before)
    }

    fn has_succeeded(&self, container: &Container) -> bool {
        let latest = self.observed.latest(container.name());
        latest.is_some_and(|latest| !latest.must_restart && latest.exit.as_ref().is_some_and(|exit| exit.code == 0))
    }

    /// Whether a container's latest instance is not from a sandbox that has been replaced, as after a reboot.
    fn has_run_here(&self, container: &Container) -> bool {
        let is_here = |latest: &Instance| self.observed.sandbox().is_none_or(|sandbox| sandbox.id == latest.sandbox_id);
        self.observed.latest(container.name()).is_some_and(is_here)
    }

    /// The init containers that the pod still waits for.
    fn incomplete(&self) -> Vec<&str> {
        let spec = self.pod.spec();
        if spec.containers().iter().any(|each| self.has_run_here(each)) {
            return Vec::new();
        }
        let is_done = |each: &Container| match each.is_sidecar() {
            true => self.observed.latest(each.name()).is_some_and(|latest| latest.is_started),
            false => self.has_succeeded(each) && self.has_run_here(each),
        };
        spec.init_containers().iter().filter(|each| !is_done(each)).map(Container::name).collect()
    }

    fn state_before_first_start(&self, role: Role) -> ContainerState {
        let is_unreached = role == Role::Regular && !self.incomplete().is_empty();
        if self.final_phase.is_some() && !is_unreached {
            let message = "The container could not be located when the pod was terminated";
            let lost =
                ContainerStateTerminated::default().with_exit_code(137).with_reason(UNKNOWN).with_message(message);
            return ContainerState::default().with_terminated(lost);
        }
        let reason = if self.pod.spec().init_containers().is_empty() { "ContainerCreating" } else { "PodInitializing" };
        ContainerState::default().with_waiting(ContainerStateWaiting::default().with_reason(reason))
    }

    fn container(&self, container: &Container, role: Role) -> ContainerStatus {
        let mut instances = self.observed.of(container.name());
        let (latest, earlier) = (instances.next(), instances.next());
        let mut status = ContainerStatus::default().with_name(container.name()).with_image(container.image());
        let waiting =
            self.waiting.get(container.name()).filter(|_| !self.is_ending && !latest.is_some_and(Instance::is_running));
        let (state, last) = match (waiting, latest) {
            (Some((reason, message)), _) => {
                let waiting = ContainerStateWaiting::default().with_reason(*reason).with_message(message);
                (ContainerState::default().with_waiting(waiting), latest)
            }
            // The API server may forbid leaving `terminated`, so an instance that is being replaced never shows as that.
            (None, Some(latest)) if latest.must_restart && !latest.is_running() => {
                let previous = container_statuses(self.previous).find(|each| each.name() == container.name());
                let waiting = previous.and_then(|previous| previous.state().waiting()).cloned();
                let waiting =
                    waiting.unwrap_or_else(|| ContainerStateWaiting::default().with_reason("ContainerCreating"));
                (ContainerState::default().with_waiting(waiting), Some(latest))
            }
            (None, Some(latest)) => (self.state(latest), earlier),
            (None, None) => (self.state_before_first_start(role), None),
        };
        status.set_state(state);
        last.filter(|last| !last.is_running()).into_iter().for_each(|last| status.set_last_state(self.state(last)));
        if role != Role::Ephemeral {
            status.set_started(latest.is_some_and(|latest| latest.is_started));
            status.set_ready(if role == Role::Init {
                self.has_succeeded(container)
            } else {
                latest.is_some_and(|it| it.is_ready)
            });
            status.set_allocated_resources(container.resources().requests().iter());
            let applied = self.applied().spec().all_containers().find(|each| each.name() == container.name());
            status.set_resources(applied.unwrap_or(container).resources().clone());
        }
        for mount in container.volume_mounts() {
            let mut found = VolumeMountStatus::default().with_name(mount.name()).with_mount_path(mount.mount_path());
            if mount.read_only() {
                let is_recursive =
                    latest.is_some_and(|it| it.read_only_trees.iter().any(|path| path == mount.mount_path()));
                found = found.with_read_only(true).with_recursive_read_only(if is_recursive {
                    "Enabled"
                } else {
                    "Disabled"
                });
            }
            status.volume_mounts_mut().push(found);
        }
        let Some(latest) = latest else { return status };
        if let Some(user) = &latest.user {
            let ids = LinuxContainerUser::default().with_uid(user.uid).with_gid(user.gid);
            status.set_user(
                ContainerUser::default().with_linux(ids.with_supplemental_groups(user.supplemental_groups.clone())),
            );
        }
        if !latest.image.is_empty() {
            status.set_image(&latest.image);
        }
        let id = format!("{}://{}", self.runtime_name, latest.id);
        status.with_container_id(id).with_image_id(&latest.image_ref).with_restart_count(i64::from(latest.attempt))
    }

    fn phase(&self) -> &str {
        let have_all_run = self.pod.spec().containers().iter().all(|each| self.observed.latest(each.name()).is_some());
        let has_started = have_all_run || self.previous.phase() == "Running";
        self.final_phase.unwrap_or(if has_started && self.incomplete().is_empty() { "Running" } else { "Pending" })
    }

    fn condition(&self, type_: &str, holds: bool, reason: &str, message: &str) -> PodCondition {
        let status = if holds { "True" } else { "False" };
        let unchanged = self.previous.condition(type_).filter(|previous| previous.status() == status);
        PodCondition::default()
            .with_type(type_)
            .with_status(status)
            .with_reason(reason)
            .with_message(message)
            .with_observed_generation(self.pod.generation())
            .with_last_transition_time(unchanged.and_then(PodCondition::last_transition_time).unwrap_or(self.now))
    }

    fn closed_gates(&self) -> Vec<String> {
        let problem = |type_: &str| match self.pod.status().condition(type_).map(PodCondition::status) {
            Some("True") => None,
            Some(status) => Some(format!("the status of pod readiness gate {type_:?} is not \"True\", but {status}")),
            None => Some(format!("corresponding condition of pod readiness gate {type_:?} does not exist.")),
        };
        self.pod.spec().readiness_gates().iter().filter_map(|gate| problem(gate.condition_type())).collect()
    }

    fn conditions(&self, status: &PodStatus) -> Vec<PodCondition> {
        let sidecars = self.pod.spec().init_containers().iter().zip(status.init_container_statuses());
        let lasting =
            sidecars.filter(|(each, _)| each.is_sidecar()).map(|(_, status)| status).chain(status.container_statuses());
        let unready: Vec<&str> = lasting.filter(|each| !each.ready()).map(ContainerStatus::name).collect();
        let (reason, message) = match self.final_phase {
            Some("Succeeded") => ("PodCompleted", String::new()),
            Some(_) => ("PodFailed", String::new()),
            None if unready.is_empty() => ("", String::new()),
            None => ("ContainersNotReady", format!("containers with unready status: {}", list(&unready))),
        };
        let ready = match self.closed_gates() {
            gates if reason.is_empty() && !gates.is_empty() => {
                self.condition("Ready", false, "ReadinessGatesNotReady", &gates.join(", "))
            }
            _ => self.condition("Ready", reason.is_empty(), reason, &message),
        };
        let initialized = match self.incomplete().as_slice() {
            [] => self.condition("Initialized", true, if reason == "PodCompleted" { reason } else { "" }, ""),
            names => {
                let message = format!("containers with incomplete status: {}", list(names));
                self.condition("Initialized", false, "ContainersNotInitialized", &message)
            }
        };
        let disruption = self.verdict.filter(|verdict| verdict.is_disruption);
        let disruption =
            disruption.map(|it| self.condition("DisruptionTarget", true, "TerminationByKubelet", &it.message));
        let optional = [
            disruption,
            self.pending_resize.map(|(reason, message)| self.condition(RESIZE_PENDING, true, reason, message)),
            self.resizing.map(|(_, error)| {
                self.condition(RESIZE_IN_PROGRESS, true, error.map_or("", |_| "Error"), error.unwrap_or_default())
            }),
        ];
        let always = [
            self.condition("PodReadyToStartContainers", self.observed.sandbox().is_some(), "", ""),
            initialized,
            ready,
            self.condition("ContainersReady", reason.is_empty(), reason, &message),
            self.condition("PodScheduled", true, "", ""),
        ];
        optional.into_iter().flatten().chain(always).collect()
    }

    fn set_addresses(&self, status: &mut PodStatus) {
        let known = || match self.node_ips {
            [] => self.previous.host_ips().iter().map(|each| each.ip().to_owned()).collect(),
            ips => ips.to_vec(),
        };
        let host: Vec<String> = self.node.map(host_ips).filter(|ips| !ips.is_empty()).unwrap_or_else(known);
        let pod = match self.observed.sandbox() {
            _ if self.pod.spec().host_network() => host.clone(),
            Some(sandbox) => sandbox.ips.clone(),
            None if self.is_ending => self.previous.pod_ips().iter().map(|each| each.ip().to_owned()).collect(),
            None => Vec::new(),
        };
        status.set_host_ip(host.first().cloned().unwrap_or_default());
        status.set_host_ips(host.into_iter().map(|ip| HostIP::default().with_ip(ip)));
        status.set_pod_ip(pod.first().cloned().unwrap_or_default());
        status.set_pod_ips(pod.into_iter().map(|ip| PodIP::default().with_ip(ip)));
    }

    /// The status of a pod that never ran here.
    pub(crate) fn rejected(&self) -> PodStatus {
        let mut status = PodStatus::default()
            .with_phase(self.phase())
            .with_observed_generation(self.pod.generation())
            .with_qos_class(self.pod.spec().qos_class())
            .with_start_time(self.previous.start_time().unwrap_or(whole_seconds(self.now)));
        if let Some(verdict) = self.verdict.filter(|_| self.final_phase.is_some()) {
            status = status.with_reason(&verdict.reason).with_message(&verdict.message);
        }
        status
    }

    pub(crate) fn status(&self) -> PodStatus {
        let mut status = self.rejected();
        self.set_addresses(&mut status);
        if let Some(resources) = self.applied().spec().resources() {
            status.set_resources(resources.clone());
            status.set_allocated_resources(self.pod.spec().requests());
        }
        for (container, role) in plan::containers(self.pod.spec()) {
            let mut list = match role {
                Role::Init | Role::Sidecar => status.init_container_statuses_mut(),
                Role::Regular => status.container_statuses_mut(),
                Role::Ephemeral => status.ephemeral_container_statuses_mut(),
            };
            list.push(self.container(container, role));
        }
        let conditions = self.conditions(&status);
        let mut regular: Vec<_> = status.container_statuses().iter().cloned().collect();
        regular.sort_by(|a, b| a.name().cmp(b.name()));
        status.with_container_statuses(regular).with_conditions(conditions)
    }
}
