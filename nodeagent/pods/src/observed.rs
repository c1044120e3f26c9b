//! What the runtime has of one pod.

use std::collections::BTreeMap;

use fairlead_cri::{Error, Labels, Runtime, label, v1};
use fairlead_typed::Instant;
use fairlead_typed::core_v1::{ContainerState, ContainerStatus, PodStatus};

/// Container annotations: the image as the spec named it, and how many restarts in a row came before this instance.
pub(crate) const IMAGE: &str = "fairlead.io/image";
pub(crate) const CRASHES: &str = "fairlead.io/crashes";

/// The reason of a container whose end nothing recorded.
pub(crate) const UNKNOWN: &str = "ContainerStatusUnknown";

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Exit {
    pub(crate) code: i64,
    pub(crate) reason: String,
    pub(crate) message: String,
    pub(crate) at: Option<Instant>,
}

/// One run of a container.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Instance {
    pub(crate) id: String,
    /// Empty for an instance that only the pod's status still knows.
    pub(crate) sandbox_id: String,
    pub(crate) name: String,
    /// The restart count.
    pub(crate) attempt: u32,
    pub(crate) crashes: u32,
    pub(crate) spec_image: Option<String>,
    pub(crate) image: String,
    pub(crate) image_ref: String,
    pub(crate) user: Option<v1::LinuxContainerUser>,
    pub(crate) read_only_trees: Vec<String>,
    pub(crate) started_at: Option<Instant>,
    /// `None` while it runs.
    pub(crate) exit: Option<Exit>,
    /// It was stopped in order to be replaced, so its exit code does not count.
    pub(crate) must_restart: bool,
    /// It ran before a `RestartAllContainers` rule applied.
    pub(crate) is_superseded: bool,
    /// Its startup probe, if any, has succeeded.
    pub(crate) is_started: bool,
    pub(crate) is_ready: bool,
    /// The kind of probe that it has failed.
    pub(crate) failed_probe: Option<&'static str>,
}

impl Instance {
    pub(crate) fn is_running(&self) -> bool {
        self.exit.is_none()
    }

    fn new(status: v1::ContainerStatus, sandbox_id: String) -> Instance {
        let exit = (status.state() == v1::ContainerState::ContainerExited).then(|| Exit {
            code: status.exit_code.into(),
            reason: match (status.reason.as_str(), status.exit_code) {
                ("", 0) => "Completed".into(),
                ("", _) => "Error".into(),
                (reason, _) => reason.into(),
            },
            message: status.message.clone(),
            at: instant(status.finished_at).or(instant(status.created_at)),
        });
        let metadata = status.metadata.unwrap_or_default();
        let recursive = status.mounts.into_iter().filter(|mount| mount.recursive_read_only);
        Instance {
            id: status.id,
            sandbox_id,
            name: metadata.name,
            attempt: metadata.attempt,
            crashes: status.annotations.get(CRASHES).and_then(|count| count.parse().ok()).unwrap_or(0),
            spec_image: status.annotations.get(IMAGE).cloned(),
            image: status.image.unwrap_or_default().image,
            image_ref: status.image_ref,
            user: status.user.and_then(|user| user.linux),
            read_only_trees: recursive.map(|mount| mount.container_path).collect(),
            started_at: instant(status.started_at),
            exit,
            ..Instance::default()
        }
    }

    /// An instance as a status describes it. One that was running has been lost.
    fn recalled(status: &ContainerStatus, state: &ContainerState, attempt: i64) -> Option<Instance> {
        let (id, started_at, exit) = if let Some(ended) = state.terminated() {
            let (reason, message) = (ended.reason().into(), ended.message().into());
            (
                ended.container_id(),
                ended.started_at(),
                Exit { code: ended.exit_code(), reason, message, at: ended.finished_at() },
            )
        } else {
            let message =
                "The container could not be located when the pod was deleted.  The container used to be Running";
            (
                status.container_id(),
                state.running()?.started_at(),
                Exit { code: 137, reason: UNKNOWN.into(), message: message.into(), at: None },
            )
        };
        Some(Instance {
            id: id.split_once("://")?.1.into(),
            name: status.name().into(),
            attempt: u32::try_from(attempt).ok()?,
            image: status.image().into(),
            image_ref: status.image_id().into(),
            started_at,
            exit: Some(exit),
            ..Instance::default()
        })
    }
}

fn instant(unix_nanos: i64) -> Option<Instant> {
    let nanos = u32::try_from(unix_nanos % 1_000_000_000).ok()?;
    (unix_nanos > 0).then_some(Instant { seconds: unix_nanos / 1_000_000_000, nanos })
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Sandbox {
    pub(crate) id: String,
    pub(crate) attempt: u32,
    pub(crate) is_ready: bool,
    pub(crate) ips: Vec<String>,
    pub(crate) handler: String,
    /// The node's ID of the first user in its user namespace.
    pub(crate) first_user: Option<u32>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Observed {
    /// Newest first.
    pub(crate) sandboxes: Vec<Sandbox>,
    /// Newest first.
    pub(crate) instances: Vec<Instance>,
    /// The IDs of containers that were created and never started, by name.
    pub(crate) unstarted: BTreeMap<String, String>,
}

pub(crate) fn container_statuses(status: &PodStatus) -> impl Iterator<Item = &ContainerStatus> {
    status
        .init_container_statuses()
        .iter()
        .chain(status.container_statuses())
        .chain(status.ephemeral_container_statuses())
}

fn unless_gone<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::NotFound(_)) => Ok(None),
        result => result.map(Some),
    }
}

impl Observed {
    /// Reads a pod's state. Details are requested only for what has changed since `self`.
    pub(crate) async fn refreshed(&self, runtime: &dyn Runtime, uid: &str) -> Result<Observed, Error> {
        let selector = Labels::from([(label::POD_UID.to_owned(), uid.to_owned())]);
        let mut new = Observed::default();
        for listed in runtime.list_sandboxes(&selector).await? {
            let is_ready = listed.state() == v1::PodSandboxState::SandboxReady;
            if let Some(known) = self.sandboxes.iter().find(|known| known.id == listed.id && known.is_ready == is_ready)
            {
                new.sandboxes.push(known.clone());
            } else if let Some(status) = unless_gone(runtime.sandbox_status(&listed.id).await)? {
                let network = status.network.unwrap_or_default();
                let ips = [network.ip].into_iter().chain(network.additional_ips.into_iter().map(|more| more.ip));
                new.sandboxes.push(Sandbox {
                    id: listed.id,
                    attempt: listed.metadata.unwrap_or_default().attempt,
                    is_ready,
                    ips: ips.filter(|ip| !ip.is_empty()).collect(),
                    handler: listed.runtime_handler,
                    first_user: crate::config::security::first_user(&listed.annotations),
                });
            }
        }
        for listed in runtime.list_containers(&selector).await? {
            let has_exited = listed.state() == v1::ContainerState::ContainerExited;
            if listed.state() == v1::ContainerState::ContainerCreated {
                new.unstarted.insert(listed.metadata.unwrap_or_default().name, listed.id);
            } else if let Some(known) =
                self.instances.iter().find(|it| it.id == listed.id && it.is_running() != has_exited)
            {
                new.instances.push(known.clone());
            } else if let Some(status) = unless_gone(runtime.container_status(&listed.id).await)? {
                new.instances.push(Instance::new(status, listed.pod_sandbox_id));
            }
        }
        new.sandboxes.sort_by_key(|sandbox| std::cmp::Reverse(sandbox.attempt));
        new.instances.sort_by_key(|instance| std::cmp::Reverse(instance.attempt));
        Ok(new)
    }

    /// Adds the instances that only `status` still knows, so that restart counts go on and nothing finished runs again.
    pub(crate) fn recall(&mut self, status: &PodStatus) {
        for status in container_statuses(status) {
            let count = status.restart_count();
            let before = if status.state().waiting().is_some() { count } else { count - 1 };
            for (state, attempt) in [(status.state(), count), (status.last_state(), before)] {
                let Some(instance) = Instance::recalled(status, state, attempt) else { continue };
                if !self.of(status.name()).any(|known| known.attempt == instance.attempt) {
                    self.instances.push(instance);
                }
            }
            // A container that waits after a run is due to restart, whatever that run's exit code was.
            if status.state().waiting().is_some() && status.last_state().terminated().is_some() {
                let is_last = |it: &&mut Instance| it.name == status.name() && i64::from(it.attempt) == count;
                self.instances.iter_mut().filter(is_last).for_each(|instance| instance.must_restart = true);
            }
        }
        self.instances.sort_by_key(|instance| std::cmp::Reverse(instance.attempt));
    }

    /// The sandbox in which containers can start.
    pub(crate) fn sandbox(&self) -> Option<&Sandbox> {
        self.sandboxes.first().filter(|sandbox| sandbox.is_ready)
    }

    /// A container's instances, newest first.
    pub(crate) fn of<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Instance> {
        self.instances.iter().filter(move |instance| instance.name == name)
    }

    pub(crate) fn latest(&self, name: &str) -> Option<&Instance> {
        self.of(name).next()
    }
}
