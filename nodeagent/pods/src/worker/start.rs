//! Creates a pod's sandbox and starts its containers.

use std::collections::{BTreeMap, HashSet};
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::sync::Arc;

use fairlead_cause as cause;
use fairlead_client::typed::{Api, Cached};
use fairlead_cri::{Labels, annotation, v1};
use fairlead_errors::chain;
use fairlead_typed::core_v1::{Container, Pod};
use fairlead_typed::node_v1::RuntimeClass;
use fairlead_volume::{MountedVolumes, Sources, blocking};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use super::stop::{grace_of, stop_within};
use crate::admission::{Rejection, check_security_modules};
use crate::config::env::Environment;
use crate::config::mounts::Mounts;
use crate::config::{self, SandboxChoice, network, resources, security};
use crate::observed::{Observed, Sandbox};
use crate::plan::{self, Role, Start};
use crate::probe::Target;
use crate::shared::Shared;
use crate::{files, image};

pub(super) const CONFIG_ERROR: &str = "CreateContainerConfigError";
pub(super) const HOOK_ERROR: &str = "PostStartHookError";

/// A reason and a message for a container's status.
pub(super) type Waiting = (&'static str, String);

/// What a container starts from.
struct Images {
    root: v1::Image,
    /// By the names of its image volumes.
    volumes: BTreeMap<String, v1::ImageSpec>,
}

pub(super) enum SandboxFailure {
    /// The node can never run this pod.
    Rejected(Rejection),
    NetworkNotReady(String),
    Other(String),
}

impl From<fairlead_cri::Error> for SandboxFailure {
    fn from(error: fairlead_cri::Error) -> SandboxFailure {
        SandboxFailure::Other(error.to_string())
    }
}

/// A copy of what a start needs, so that the worker goes on observing meanwhile.
pub(super) struct Launch {
    pub(super) shared: Arc<Shared>,
    /// With its current status.
    pub(super) pod: Cached<Pod>,
    pub(super) is_static: bool,
    pub(super) observed: Observed,
    pub(super) sources: Sources,
    pub(super) volumes: Arc<MountedVolumes>,
    pub(super) volume_writes: Arc<Mutex<()>>,
    /// Interrupts waiting, but never a call that changes the runtime's containers.
    pub(super) ending: CancellationToken,
}

fn features(status: &v1::StatusResponse, handler: &str) -> v1::RuntimeHandlerFeatures {
    status.runtime_handlers.iter().find(|each| each.name == handler).and_then(|each| each.features).unwrap_or_default()
}

impl Launch {
    async fn handler(&self) -> Result<String, SandboxFailure> {
        let Some(name) = self.pod.spec().runtime_class_name().filter(|name| !name.is_empty()) else {
            return Ok(String::new());
        };
        match Api::<RuntimeClass>::new(&self.shared.client).get(name).await {
            Ok(Some(class)) => Ok(class.handler().into()),
            Ok(None) => Err(SandboxFailure::Other(format!("runtimeclass.node.k8s.io {name:?} not found"))),
            Err(error) => Err(SandboxFailure::Other(chain(&error))),
        }
    }

    async fn check_runtime(&self, handler: &str) -> Result<(), SandboxFailure> {
        let status = self.shared.runtime.status().await?;
        let mut conditions = status.status.iter().flat_map(|status| &status.conditions);
        let spec = self.pod.spec();
        let reject = |reason, message: &str| Err(SandboxFailure::Rejected((reason, message.into())));
        if let Some(network) = conditions.find(|it| it.r#type == "NetworkReady" && !it.status && !spec.host_network()) {
            let detail = format!("NetworkReady=false reason:{} message:{}", network.reason, network.message);
            Err(SandboxFailure::NetworkNotReady(format!(
                "network is not ready: container runtime network not ready: {detail}"
            )))
        } else if self.shared.settings.fake {
            Ok(())
        } else if spec.host_users() == Some(false) && !features(&status, handler).user_namespaces {
            reject(
                "UserNamespacesNotSupported",
                "hostUsers is false, but the container runtime does not support user namespaces",
            )
        } else if security::has_strict_groups(&self.pod)
            && !status.features.is_some_and(|it| it.supplemental_groups_policy)
        {
            reject(
                "SupplementalGroupsPolicyNotSupported",
                "SupplementalGroupsPolicy=Strict is not supported in this node",
            )
        } else {
            Ok(())
        }
    }

    /// The lowest range of user IDs that no sandbox has.
    async fn free_users(&self) -> Result<u32, SandboxFailure> {
        let sandboxes = self.shared.runtime.list_sandboxes(&Labels::new()).await?;
        let used: HashSet<u32> =
            sandboxes.iter().filter_map(|sandbox| security::first_user(&sandbox.annotations)).collect();
        let free = (1..0x7fff).map(|range| range * security::USERS_PER_POD).find(|first| !used.contains(first));
        free.ok_or_else(|| SandboxFailure::Other("no range of user IDs is free".into()))
    }

    pub(super) async fn sandbox(&self) -> Result<(), SandboxFailure> {
        let (shared, pod) = (&self.shared, &self.pod);
        let Some(handler) = self.ending.run_until_cancelled(self.handler()).await.transpose()? else { return Ok(()) };
        self.check_runtime(&handler).await?;
        let _step = cause::timed("sandbox", "");
        for old in &self.observed.sandboxes {
            shared.runtime.stop_sandbox(&old.id).await?;
        }
        let attempt = self.observed.sandboxes.first().map_or(0, |old| old.attempt.saturating_add(1));
        if attempt > 0 {
            shared.note(pod, "SandboxChanged", "Pod sandbox changed, it will be killed and re-created.");
        }
        if !shared.settings.fake && network::wants_cluster_dns(pod) && shared.settings.cluster_dns.is_empty() {
            let message = "kubelet does not have ClusterDNS IP configured and cannot create Pod using \"ClusterFirst\" policy. \
                           Falling back to \"Default\" policy.";
            shared.warn(
                pod,
                "MissingClusterDNS",
                format!("pod: \"{}_{}({})\". {message}", pod.name(), pod.namespace(), pod.uid()),
            );
        }
        if !shared.settings.fake && security::needs_selinux(pod) && !security::has_selinux() {
            shared.warn(pod, "SELinuxDisabled", "seLinuxOptions have no effect: SELinux is not enabled on the host");
        }
        for directory in
            shared.directory(pod.uid()).into_iter().flat_map(|own| [own, shared.settings.pod_log_directory(pod)])
        {
            let created = DirBuilder::new().recursive(true).mode(0o750).create(&directory);
            created.map_err(|error| SandboxFailure::Other(format!("mkdir {}: {error}", directory.display())))?;
        }
        let (_turn, first_user) = match pod.spec().host_users() {
            Some(false) => (Some(shared.mapping_users.lock().await), Some(self.free_users().await?)),
            _ => (None, None),
        };
        let choice = SandboxChoice { attempt, is_static: self.is_static, first_user };
        let config = config::sandbox(&shared.settings, pod, choice).map_err(SandboxFailure::Other)?;
        shared.runtime.run_sandbox(&config, &handler).await?;
        Ok(())
    }

    /// The running container whose processes an ephemeral one is to see.
    fn target_id(&self, name: &str) -> Result<Option<&str>, String> {
        let ephemeral = self.pod.spec().ephemeral_containers().iter().find(|each| each.name() == name);
        let Some(target) = ephemeral.map(|each| each.target_container_name()).filter(|it| !it.is_empty()) else {
            return Ok(None);
        };
        let running = self.observed.latest(target).filter(|latest| latest.is_running());
        running
            .map(|latest| Some(latest.id.as_str()))
            .ok_or_else(|| format!("unable to find target container {target}"))
    }

    async fn pull(&self, container: &Container) -> Result<Images, Waiting> {
        let _step = cause::timed("image pull", container.image());
        let ensure = |name, policy| image::ensure(&self.shared, &self.pod, name, policy, &self.sources);
        let (root, mut volumes) = (ensure(container.image(), container.image_pull_policy()).await?, BTreeMap::new());
        for volume in self.pod.spec().volumes() {
            let is_mounted = container.volume_mounts().iter().any(|mount| mount.name() == volume.name());
            let Some(source) = volume.image().filter(|_| is_mounted) else { continue };
            let image = ensure(source.reference(), source.pull_policy()).await?.id;
            volumes.insert(
                volume.name().to_owned(),
                v1::ImageSpec { image, user_specified_image: source.reference().into(), ..Default::default() },
            );
        }
        Ok(Images { root, volumes })
    }

    /// Names a container's image volumes for the garbage collection of images.
    fn note_image_volumes(&self, config: &mut v1::ContainerConfig) -> Result<(), String> {
        let images: Vec<_> = config.mounts.iter().filter_map(|mount| mount.image.as_ref()).collect();
        let knows_sub_paths =
            self.shared.settings.fake || self.shared.runtime_name.get().is_some_and(|name| name == "fairlead");
        if !knows_sub_paths && images.iter().any(|image| image.annotations.contains_key(annotation::SUB_PATH)) {
            return Err("a subPath in an image volume needs the embedded runtime".into());
        }
        let ids: Vec<_> = images.iter().map(|image| image.image.as_str()).collect();
        config.annotations.extend((!ids.is_empty()).then(|| (annotation::VOLUME_IMAGES.into(), ids.join(" "))));
        Ok(())
    }

    async fn mounts(
        &self,
        container: &Container,
        attempt: u32,
        variables: config::env::Variables,
        images: BTreeMap<String, v1::ImageSpec>,
        handler: &str,
    ) -> Result<Vec<v1::Mount>, String> {
        let has_recursive_read_only =
            container.volume_mounts().iter().any(|mount| mount.recursive_read_only().is_some())
                && features(&self.shared.runtime.status().await.map_err(|error| error.to_string())?, handler)
                    .recursive_read_only_mounts;
        let (shared, pod, container, volumes) =
            (self.shared.clone(), self.pod.clone(), container.clone(), self.volumes.clone());
        let prepare = move || {
            let (settings, pod, container, volumes, variables) =
                (&shared.settings, &*pod, &container, &*volumes, &variables);
            Mounts { settings, pod, container, attempt, volumes, images: &images, variables, has_recursive_read_only }
                .prepare()
        };
        if self.shared.settings.fake {
            prepare()
        } else {
            blocking(move || Ok(prepare())).await.map_err(|error| error.to_string())?
        }
    }

    async fn configure(
        &self,
        sandbox: &Sandbox,
        (container, role): (&Container, Role),
        start: &Start,
        Images { root: image, volumes }: &Images,
    ) -> Result<(v1::ContainerConfig, v1::PodSandboxConfig), String> {
        let (shared, pod, is_static) = (&*self.shared, &*self.pod, self.is_static);
        let (settings, first_user) = (&shared.settings, sandbox.first_user);
        // An ephemeral container is added after admission.
        if role == Role::Ephemeral && !settings.fake {
            check_security_modules(pod).map_err(|(_, message)| message)?;
        }
        let security =
            security::container(settings, pod, container, image, first_user, self.target_id(container.name())?)?;
        let environment =
            Environment { shared, pod, container, is_static, sources: &self.sources, volumes: &self.volumes };
        let variables = environment.variables().await?;
        let mut config = config::container(pod, (container, role), start, image, &variables)?;
        config.mounts = self.mounts(container, start.attempt, variables, volumes.clone(), &sandbox.handler).await?;
        self.note_image_volumes(&mut config)?;
        if let Some(devices) = &shared.devices {
            devices.provide(shared, pod.uid(), (container, role), &mut config).await?;
        }
        for mount in &mut config.mounts {
            (mount.uid_mappings, mount.gid_mappings) =
                (security::id_mappings(first_user), security::id_mappings(first_user));
        }
        let resources = resources::container(settings, pod, container, shared.node().as_deref(), is_static);
        config.linux = Some(v1::LinuxContainerConfig { resources: Some(resources), security_context: Some(security) });
        Ok((config, config::sandbox(settings, pod, SandboxChoice { attempt: sandbox.attempt, is_static, first_user })?))
    }

    /// Pulls, creates and starts a container, and runs its postStart hook.
    pub(super) async fn container(&self, start: &Start) -> Result<(), Waiting> {
        let (shared, pod, name) = (&self.shared, &self.pod, &start.name);
        let (Some(sandbox), Some((container, role))) = (self.observed.sandbox(), plan::find(pod.spec(), name)) else {
            return Ok(());
        };
        let fail = |reason, message: String| {
            shared.warn(pod, "Failed", format!("Error: {message}"));
            (reason, message)
        };
        let pulled = self.ending.run_until_cancelled(self.pull(container)).await;
        let Some(pulled) = pulled else { return Ok(()) };
        let images = pulled.inspect_err(|(reason, _)| shared.warn(pod, "Failed", format!("Error: {reason}")))?;
        let _step = cause::timed("container start", name);
        // Mount points are not created during an update of their volume. An update also deletes the file behind a subPath, and the
        // kernel mounts no deleted file.
        let has_sub_path =
            container.volume_mounts().iter().any(|it| !it.sub_path().is_empty() || !it.sub_path_expr().is_empty());
        let Some(frozen) = self.ending.run_until_cancelled(self.volume_writes.lock()).await else { return Ok(()) };
        let configured = self.configure(sandbox, (container, role), start, &images).await;
        let frozen = has_sub_path.then_some(frozen);
        let (config, sandbox_config) = configured.map_err(|message| fail(CONFIG_ERROR, message))?;
        if self.ending.is_cancelled() {
            return Ok(());
        }
        let created = async {
            // An earlier process died between creating and starting it.
            if let Some(id) = self.observed.unstarted.get(name) {
                shared.runtime.remove_container(id).await?;
            }
            shared.runtime.create_container(&sandbox.id, &config, &sandbox_config).await
        };
        let id = created.await.map_err(|error| fail("CreateContainerError", error.to_string()))?;
        shared.track_log(pod, name, start.attempt, &id, false);
        shared.note(pod, "Created", format!("Created container: {name}"));
        shared.runtime.start_container(&id).await.map_err(|error| fail("RunContainerError", error.to_string()))?;
        drop(frozen);
        shared.note(pod, "Started", format!("Started container {name}"));
        files::link_log(&shared.settings, pod, name, &id, start.attempt);

        let Some(hook) = container.lifecycle().and_then(|lifecycle| lifecycle.post_start()) else { return Ok(()) };
        let _hook = cause::timed("postStart hook", name);
        let target = Target {
            shared: shared.clone(),
            pod: pod.clone(),
            name: name.clone(),
            id,
            pod_ip: pod.status().pod_ip().into(),
        };
        let Some(Err(cause)) = self.ending.run_until_cancelled(target.run_hook(hook)).await else { return Ok(()) };
        shared.warn(pod, "FailedPostStartHook", "PostStartHook failed");
        self.ending.run_until_cancelled(stop_within(&target, "FailedPostStartHook", grace_of(pod))).await;
        Err((HOOK_ERROR, cause))
    }
}
