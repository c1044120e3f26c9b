//! Turns a pod's spec into the runtime's configuration of its sandbox and containers.

pub(crate) mod env;
pub(crate) mod mounts;
pub(crate) mod network;
pub(crate) mod resources;
pub(crate) mod security;

use std::time::Duration;

use fairlead_cri::{Labels, label, v1};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Container, Pod};

use crate::observed::{CRASHES, IMAGE};
use crate::plan::{self, Role, Start};
use crate::settings::Settings;
use crate::shared::SOURCE;
use crate::shutdown;

/// On a container that is expected to exit: `init`, or `job`. The fake runtime acts on it.
pub(crate) const COMPLETES: &str = "fairlead.io/completes";

/// Formats as Go does, to the millisecond.
pub(crate) fn go_duration(duration: Duration) -> String {
    let millis = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    fairlead_api::time::Duration(millis.saturating_mul(1_000_000)).to_string()
}

fn identity(pod: &Pod) -> [(&str, &str); 3] {
    [(label::POD_NAME, pod.name()), (label::POD_NAMESPACE, pod.namespace()), (label::POD_UID, pod.uid())]
}

fn owned<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Labels {
    pairs.into_iter().map(|(key, value)| (key.into(), value.into())).collect()
}

/// What tells one sandbox of a pod from another.
#[derive(Clone, Copy)]
pub(crate) struct SandboxChoice {
    pub(crate) attempt: u32,
    pub(crate) is_static: bool,
    /// The node's user ID that is root in the pod's user namespace.
    pub(crate) first_user: Option<u32>,
}

pub(crate) fn sandbox(settings: &Settings, pod: &Pod, choice: SandboxChoice) -> Result<v1::PodSandboxConfig, String> {
    let spec = pod.spec();
    // The node's own annotations are set last, so that a pod cannot forge them.
    let mut annotations = owned(pod.meta().annotations().iter());
    annotations.insert(SOURCE.into(), if choice.is_static { "file" } else { "api" }.into());
    annotations.remove(security::FIRST_USER);
    annotations.extend(choice.first_user.map(|first| (security::FIRST_USER.into(), first.to_string())));
    let sysctls = spec.security_context().into_iter().flat_map(|context| context.sysctls());
    let cgroup = resources::pod_cgroup(settings, spec.qos_class(), pod.uid());
    Ok(v1::PodSandboxConfig {
        metadata: Some(v1::PodSandboxMetadata {
            name: pod.name().into(),
            uid: pod.uid().into(),
            namespace: pod.namespace().into(),
            attempt: choice.attempt,
        }),
        hostname: if spec.host_network() { String::new() } else { network::kernel_hostname(settings, pod)? },
        log_directory: settings.pod_log_directory(pod).to_string_lossy().into(),
        dns_config: Some(network::dns(settings, pod)?),
        port_mappings: network::port_mappings(pod),
        labels: owned(pod.meta().labels().iter().chain(identity(pod))),
        annotations,
        linux: Some(v1::LinuxPodSandboxConfig {
            cgroup_parent: cgroup.unwrap_or_default(),
            security_context: Some(security::sandbox(pod, choice.first_user)),
            sysctls: sysctls.map(|sysctl| (security::dotted(sysctl.name()), sysctl.value().into())).collect(),
            overhead: None,
            resources: Some(resources::pod(settings, spec)),
        }),
        windows: None,
    })
}

/// A container's configuration without its mounts, resources and security context.
pub(crate) fn container(
    pod: &Pod,
    (container, role): (&Container, Role),
    start: &Start,
    image: &v1::Image,
    variables: &env::Variables,
) -> Result<v1::ContainerConfig, String> {
    let (attempt, crashes) = (start.attempt.to_string(), start.crashes.to_string());
    let completes = match role {
        Role::Init => Some("init"),
        Role::Regular if plan::restart_policy(pod.spec(), container, role) != "Always" => Some("job"),
        _ => None,
    };
    let stop = shutdown::annotation(pod, container);
    let annotations = [
        (IMAGE, container.image()),
        (shutdown::STOP, &stop),
        (CRASHES, &crashes),
        ("io.kubernetes.container.restartCount", &attempt),
    ];
    Ok(v1::ContainerConfig {
        metadata: Some(v1::ContainerMetadata { name: container.name().into(), attempt: start.attempt }),
        image: Some(v1::ImageSpec {
            image: image.id.clone(),
            user_specified_image: container.image().into(),
            ..Default::default()
        }),
        command: env::expand_all(container.command().iter(), variables)?,
        args: env::expand_all(container.args().iter(), variables)?,
        working_dir: container.working_dir().into(),
        envs: variables.iter().map(|(key, value)| v1::KeyValue { key: key.clone(), value: value.clone() }).collect(),
        labels: owned(identity(pod).into_iter().chain([(label::CONTAINER_NAME, container.name())])),
        annotations: owned(annotations.into_iter().chain(completes.map(|kind| (COMPLETES, kind)))),
        log_path: crate::files::log_name(container.name(), start.attempt),
        stdin: container.stdin(),
        stdin_once: container.stdin_once(),
        tty: container.tty(),
        ..Default::default()
    })
}
