//! The runtime interface on top of the in-memory state.

use std::time::Duration;

use async_trait::async_trait;
use fairlead_cri::{Connection, Error, Event, Labels, Runtime, Stdio, label, v1};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::broadcast;

use crate::journal::Event as Change;
use crate::records::{Container, Packed, Sandbox};
use crate::{FakeRuntime, lifetime};

fn has_all(labels: &Labels, wanted: &Labels) -> bool {
    wanted.iter().all(|(key, value)| labels.get(key) == Some(value))
}

fn amount(value: u64) -> Option<v1::UInt64Value> {
    Some(v1::UInt64Value { value })
}

fn uses_host_network(config: &v1::PodSandboxConfig) -> bool {
    let options = config.linux.as_ref().and_then(|linux| linux.security_context.as_ref()?.namespace_options.as_ref());
    options.is_some_and(|options| options.network() == v1::NamespaceMode::Node)
}

#[async_trait]
impl Runtime for FakeRuntime {
    async fn version(&self) -> Result<v1::VersionResponse, Error> {
        drop(self.call().await?);
        Ok(v1::VersionResponse {
            version: "0.1.0".into(),
            runtime_name: "fake".into(),
            runtime_version: env!("CARGO_PKG_VERSION").into(),
            runtime_api_version: "v1".into(),
        })
    }

    async fn status(&self) -> Result<v1::StatusResponse, Error> {
        drop(self.call().await?);
        let ready = |name: &str| v1::RuntimeCondition { r#type: name.into(), status: true, ..Default::default() };
        let conditions = vec![ready("RuntimeReady"), ready("NetworkReady")];
        Ok(v1::StatusResponse { status: Some(v1::RuntimeStatus { conditions }), ..Default::default() })
    }

    async fn set_pod_cidrs(&self, cidrs: &str) -> Result<(), Error> {
        let parse = |cidr: &str| cidr.trim().parse().map_err(|_| Error::Failed(format!("invalid pod CIDR {cidr:?}")));
        self.call().await?.cidrs = cidrs.split(',').map(parse).collect::<Result<_, _>>()?;
        Ok(())
    }

    fn events(&self) -> broadcast::Receiver<Event> {
        self.state().events.subscribe()
    }

    async fn run_sandbox(&self, config: &v1::PodSandboxConfig, handler: &str) -> Result<String, Error> {
        let mut state = self.call().await?;
        if state.sandboxes.values().any(|sandbox| sandbox.status.metadata == config.metadata) {
            return Err(Error::Failed("the sandbox's name and attempt are in use".into()));
        }
        let id = state.new_id();
        let status = v1::PodSandboxStatus {
            id: id.clone(),
            metadata: config.metadata.clone(),
            state: v1::PodSandboxState::SandboxReady.into(),
            created_at: state.now(),
            network: if uses_host_network(config) { None } else { Some(state.allocate()?) },
            runtime_handler: handler.into(),
            ..Default::default()
        };
        state.sandboxes.insert(id.clone(), Sandbox::new(config, status));
        state.note(Change::SandboxStarted, &id);
        state.announce(&id);
        Ok(id)
    }

    async fn stop_sandbox(&self, id: &str) -> Result<(), Error> {
        let mut state = self.call().await?;
        state.kill_all(id);
        if let Some(sandbox) = state.sandboxes.get_mut(id) {
            sandbox.status.set_state(v1::PodSandboxState::SandboxNotready);
            sandbox.status.network = None;
            state.note(Change::SandboxStopped, id);
        }
        state.announce(id);
        Ok(())
    }

    async fn remove_sandbox(&self, id: &str) -> Result<(), Error> {
        let mut state = self.call().await?;
        state.kill_all(id);
        if state.sandboxes.contains_key(id) {
            state.note(Change::SandboxRemoved, id);
        }
        state.containers.retain(|_, container| container.sandbox_id != id);
        state.announce(id);
        state.sandboxes.remove(id);
        Ok(())
    }

    async fn sandbox_status(&self, id: &str) -> Result<v1::PodSandboxStatus, Error> {
        Ok(self.call().await?.sandbox(id)?.whole_status())
    }

    async fn list_sandboxes(&self, labels: &Labels) -> Result<Vec<v1::PodSandbox>, Error> {
        let state = self.call().await?;
        let uid = labels.get(label::POD_UID);
        let of_pod = state.sandboxes.values().filter(|each| uid.is_none() || each.pod_uid.as_ref() == uid);
        Ok(of_pod.map(|each| each.summary()).filter(|each| has_all(&each.labels, labels)).collect())
    }

    async fn create_container(
        &self,
        sandbox_id: &str,
        config: &v1::ContainerConfig,
        sandbox: &v1::PodSandboxConfig,
    ) -> Result<String, Error> {
        let mut state = self.call().await?;
        if state.sandbox(sandbox_id)?.status.state() != v1::PodSandboxState::SandboxReady {
            return Err(Error::Failed(format!("sandbox {sandbox_id:?} is not running")));
        }
        if state
            .containers
            .values()
            .any(|each| each.sandbox_id == sandbox_id && each.status.metadata == config.metadata)
        {
            return Err(Error::Failed("the container's name and attempt are in use".into()));
        }
        let name = config.image.as_ref().map_or("", |image| &image.image);
        let image = state.image(name).ok_or_else(|| Error::NotFound(format!("image {name:?} not found")))?.clone();
        let id = state.new_id();
        let status = v1::ContainerStatus {
            id: id.clone(),
            metadata: config.metadata.clone(),
            created_at: state.now(),
            image: image.repo_tags.first().map(|tag| v1::ImageSpec { image: tag.clone(), ..Default::default() }),
            image_ref: image.id.clone(),
            image_id: image.id,
            log_path: format!("{}/{}", sandbox.log_directory, config.log_path),
            ..Default::default()
        };
        let exit = lifetime::exit_of(&sandbox.annotations, config)?;
        let container = Container::new(sandbox_id.into(), config, status, exit);
        state.containers.insert(id.clone(), container);
        state.note(Change::ContainerCreated, &id);
        Ok(id)
    }

    async fn start_container(&self, id: &str) -> Result<(), Error> {
        let mut state = self.call().await?;
        let now = state.now();
        let name = state.container(id)?.name().to_owned();
        let failure = state.start_failures.get(&name).cloned().flatten();
        let container = state.container(id)?;
        if container.status.state() != v1::ContainerState::ContainerCreated {
            return Err(Error::Failed(format!("container {id:?} has already been started")));
        }
        container.status.set_state(v1::ContainerState::ContainerRunning);
        if let Some(message) = failure {
            container.status.message.clone_from(&message);
            state.exit(id, 128, "StartError");
            return Err(Error::Failed(message));
        }
        container.status.started_at = now;
        let sandbox_id = container.sandbox_id.clone();
        state.note(Change::ContainerStarted, id);
        state.announce(&sandbox_id);
        self.keep_alive(&mut state, id);
        Ok(())
    }

    async fn stop_container(&self, id: &str, grace: Duration) -> Result<(), Error> {
        self.call().await?.exit(id, if grace.is_zero() { 137 } else { 0 }, "");
        Ok(())
    }

    async fn remove_container(&self, id: &str) -> Result<(), Error> {
        let mut state = self.call().await?;
        state.exit(id, 137, "");
        if state.containers.contains_key(id) {
            state.note(Change::ContainerRemoved, id);
        }
        if let Some(container) = state.containers.remove(id) {
            state.announce(&container.sandbox_id);
        }
        Ok(())
    }

    async fn update_container_resources(&self, id: &str, resources: &v1::LinuxContainerResources) -> Result<(), Error> {
        let mut state = self.call().await?;
        let container = state.running(id)?;
        let mut config = container.config.get();
        config.linux.get_or_insert_default().resources = Some(resources.clone());
        container.config = Packed::new(&config);
        Ok(())
    }

    async fn container_status(&self, id: &str) -> Result<v1::ContainerStatus, Error> {
        Ok(self.call().await?.container(id)?.whole_status())
    }

    async fn list_containers(&self, labels: &Labels) -> Result<Vec<v1::Container>, Error> {
        let state = self.call().await?;
        let uid = labels.get(label::POD_UID);
        let of_pod = state.containers.values().filter(|each| uid.is_none() || each.pod_uid.as_ref() == uid);
        Ok(of_pod.map(|each| each.summary()).filter(|each| has_all(&each.labels, labels)).collect())
    }

    async fn reopen_container_log(&self, id: &str) -> Result<(), Error> {
        self.call().await?.running(id).map(drop)
    }

    async fn container_stats(&self) -> Result<Vec<v1::ContainerStats>, Error> {
        let state = self.call().await?;
        let timestamp = state.now();
        let stats = |container: &Container| {
            let (nano_cores, bytes) = state.usage.get(container.name()).copied().unwrap_or((1_000_000, 1 << 20));
            let age = u128::try_from(timestamp - container.status.started_at).unwrap_or(0);
            let used = u64::try_from(age * u128::from(nano_cores) / 1_000_000_000).unwrap_or(u64::MAX);
            let v1::Container { id, metadata, labels, annotations, .. } = container.summary();
            v1::ContainerStats {
                attributes: Some(v1::ContainerAttributes { id, metadata, labels, annotations }),
                cpu: Some(v1::CpuUsage {
                    timestamp,
                    usage_core_nano_seconds: amount(used),
                    usage_nano_cores: amount(nano_cores),
                }),
                memory: Some(v1::MemoryUsage {
                    timestamp,
                    working_set_bytes: amount(bytes),
                    usage_bytes: amount(bytes),
                    rss_bytes: amount(bytes),
                    ..Default::default()
                }),
                ..Default::default()
            }
        };
        Ok(state.containers.values().filter(|container| container.is_running()).map(Box::as_ref).map(stats).collect())
    }

    async fn exec_sync(&self, id: &str, command: &[String], _: Duration) -> Result<v1::ExecSyncResponse, Error> {
        let mut state = self.call().await?;
        state.running(id)?;
        if let Some(Some(message)) = command.first().and_then(|program| state.exec_failures.get(program)) {
            return Err(Error::Failed(message.clone()));
        }
        Ok(command.first().and_then(|program| state.exec_results.get(program)).cloned().unwrap_or_default())
    }

    async fn exec(&self, id: &str, command: &[String], stdio: Stdio) -> Result<i32, Error> {
        let result = self.exec_sync(id, command, Duration::ZERO).await?;
        if let Some(mut stdout) = stdio.stdout {
            let written = async { stdout.write_all(&result.stdout).await.and(stdout.flush().await) };
            written.await.map_err(|error| Error::Failed(format!("cannot write the command's output: {error}")))?;
        }
        Ok(result.exit_code)
    }

    async fn attach(&self, id: &str, stdio: Stdio) -> Result<(), Error> {
        let mut alive = self.call().await?.running(id)?.alive.get_or_insert_default().subscribe();
        let input_closed = async {
            match stdio.stdin {
                Some(mut stdin) => drop(tokio::io::copy(&mut stdin, &mut tokio::io::sink()).await),
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = alive.changed() => Ok(()),
            () = input_closed => Ok(()),
        }
    }

    /// Every port echoes.
    async fn port_forward(&self, sandbox_id: &str, _: u16) -> Result<Box<dyn Connection>, Error> {
        self.call().await?.sandbox(sandbox_id)?;
        let (ours, theirs) = tokio::io::duplex(1 << 14);
        let (mut input, mut output) = tokio::io::split(ours);
        fairlead_task::spawn(async move { tokio::io::copy(&mut input, &mut output).await });
        Ok(Box::new(theirs))
    }

    async fn image_status(&self, image: &str) -> Result<Option<v1::Image>, Error> {
        Ok(self.call().await?.image(image).cloned())
    }

    async fn pull_image(&self, image: &str, _: Option<&v1::AuthConfig>) -> Result<String, Error> {
        let mut state = self.call().await?;
        let failure = state.pull_failures.get(image).or(state.pull_failures.get(image.trim_end_matches(":latest")));
        match failure.cloned().flatten() {
            Some(message) => Err(Error::Failed(message)),
            None => Ok(state.pull(image)),
        }
    }

    async fn list_images(&self) -> Result<Vec<v1::Image>, Error> {
        Ok(self.call().await?.images.clone())
    }

    async fn remove_image(&self, image: &str) -> Result<(), Error> {
        let mut state = self.call().await?;
        let id = state.image(image).map(|image| image.id.clone());
        state.images.retain(|image| Some(&image.id) != id.as_ref());
        Ok(())
    }

    async fn image_filesystem(&self) -> Result<v1::FilesystemUsage, Error> {
        let state = self.call().await?;
        Ok(v1::FilesystemUsage {
            timestamp: state.now(),
            fs_id: None,
            used_bytes: amount(state.images.iter().map(|image| image.size).sum()),
            inodes_used: amount(state.images.len() as u64),
        })
    }
}
