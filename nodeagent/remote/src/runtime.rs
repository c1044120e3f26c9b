//! [`Runtime`] as gRPC calls.

use std::time::Duration;

use async_trait::async_trait;
use fairlead_cri::{Connection, Error, Event, Labels, Runtime, Stdio, v1};
use fairlead_streams::port_forward;
use tokio::sync::broadcast;

use crate::{Remote, streaming};

/// Generous, for large images on slow links. Runtimes cancel a pull that makes no progress much earlier.
const PULL_TIMEOUT: Duration = Duration::from_secs(4 * 3600);

/// Stopping or removing what is gone succeeds.
fn idempotent<T>(result: Result<T, Error>) -> Result<(), Error> {
    match result {
        Ok(_) | Err(Error::NotFound(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

fn missing(what: &str) -> Error {
    Error::Failed(format!("the runtime's response has no {what}"))
}

fn present(text: String, what: &str) -> Result<String, Error> {
    if text.is_empty() { Err(missing(what)) } else { Ok(text) }
}

/// Rounded up, because zero means "at once" or "never" to a runtime.
fn seconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos().div_ceil(1_000_000_000)).unwrap_or(i64::MAX)
}

fn image_spec(image: &str) -> Option<v1::ImageSpec> {
    Some(v1::ImageSpec { image: image.to_owned(), ..v1::ImageSpec::default() })
}

#[async_trait]
impl Runtime for Remote {
    async fn version(&self) -> Result<v1::VersionResponse, Error> {
        self.call(self.runtime().version(v1::VersionRequest { version: "0.1.0".to_owned() })).await
    }

    async fn status(&self) -> Result<v1::StatusResponse, Error> {
        self.call(self.runtime().status(v1::StatusRequest::default())).await
    }

    async fn set_pod_cidrs(&self, cidrs: &str) -> Result<(), Error> {
        let network_config = Some(v1::NetworkConfig { pod_cidr: cidrs.to_owned() });
        let request = v1::UpdateRuntimeConfigRequest { runtime_config: Some(v1::RuntimeConfig { network_config }) };
        self.call(self.runtime().update_runtime_config(request)).await.map(drop)
    }

    fn events(&self) -> broadcast::Receiver<Event> {
        self.events.subscribe()
    }

    async fn run_sandbox(&self, config: &v1::PodSandboxConfig, handler: &str) -> Result<String, Error> {
        let request = v1::RunPodSandboxRequest { config: Some(config.clone()), runtime_handler: handler.to_owned() };
        // Twice the usual time, since it includes network setup and may pull the pause image.
        let response = self.call_longer(self.request_timeout, self.runtime().run_pod_sandbox(request)).await?;
        present(response.pod_sandbox_id, "sandbox ID")
    }

    async fn stop_sandbox(&self, id: &str) -> Result<(), Error> {
        let request = v1::StopPodSandboxRequest { pod_sandbox_id: id.to_owned() };
        idempotent(self.call(self.runtime().stop_pod_sandbox(request)).await)
    }

    async fn remove_sandbox(&self, id: &str) -> Result<(), Error> {
        let request = v1::RemovePodSandboxRequest { pod_sandbox_id: id.to_owned() };
        idempotent(self.call(self.runtime().remove_pod_sandbox(request)).await)
    }

    async fn sandbox_status(&self, id: &str) -> Result<v1::PodSandboxStatus, Error> {
        let request = v1::PodSandboxStatusRequest { pod_sandbox_id: id.to_owned(), verbose: false };
        self.call(self.runtime().pod_sandbox_status(request)).await?.status.ok_or_else(|| missing("sandbox status"))
    }

    async fn list_sandboxes(&self, labels: &Labels) -> Result<Vec<v1::PodSandbox>, Error> {
        let filter = Some(v1::PodSandboxFilter { label_selector: labels.clone(), ..Default::default() });
        Ok(self.call(self.runtime().list_pod_sandbox(v1::ListPodSandboxRequest { filter })).await?.items)
    }

    async fn create_container(
        &self,
        sandbox_id: &str,
        config: &v1::ContainerConfig,
        sandbox: &v1::PodSandboxConfig,
    ) -> Result<String, Error> {
        // A runtime rejects other bytes without naming the variable, or replaces them.
        if let Some(variable) = config.envs.iter().find(|each| str::from_utf8(&each.value).is_err()) {
            let advice = "which a CRI runtime cannot pass; mount its Secret as a volume";
            return Err(Error::Unsupported(format!("the variable {:?} is not valid UTF-8, {advice}", variable.key)));
        }
        let request = v1::CreateContainerRequest {
            pod_sandbox_id: sandbox_id.to_owned(),
            config: Some(config.clone()),
            sandbox_config: Some(sandbox.clone()),
        };
        present(self.call(self.runtime().create_container(request)).await?.container_id, "container ID")
    }

    async fn start_container(&self, id: &str) -> Result<(), Error> {
        let request = v1::StartContainerRequest { container_id: id.to_owned() };
        self.call(self.runtime().start_container(request)).await.map(drop)
    }

    async fn stop_container(&self, id: &str, grace: Duration) -> Result<(), Error> {
        let request = v1::StopContainerRequest { container_id: id.to_owned(), timeout: seconds(grace) };
        idempotent(self.call_longer(grace, self.runtime().stop_container(request)).await)
    }

    async fn remove_container(&self, id: &str) -> Result<(), Error> {
        let request = v1::RemoveContainerRequest { container_id: id.to_owned() };
        idempotent(self.call(self.runtime().remove_container(request)).await)
    }

    async fn update_container_resources(&self, id: &str, resources: &v1::LinuxContainerResources) -> Result<(), Error> {
        let request = v1::UpdateContainerResourcesRequest {
            container_id: id.to_owned(),
            linux: Some(resources.clone()),
            ..Default::default()
        };
        self.call(self.runtime().update_container_resources(request)).await.map(drop)
    }

    async fn container_status(&self, id: &str) -> Result<v1::ContainerStatus, Error> {
        let request = v1::ContainerStatusRequest { container_id: id.to_owned(), verbose: false };
        self.call(self.runtime().container_status(request)).await?.status.ok_or_else(|| missing("container status"))
    }

    async fn list_containers(&self, labels: &Labels) -> Result<Vec<v1::Container>, Error> {
        let filter = Some(v1::ContainerFilter { label_selector: labels.clone(), ..Default::default() });
        Ok(self.call(self.runtime().list_containers(v1::ListContainersRequest { filter })).await?.containers)
    }

    async fn reopen_container_log(&self, id: &str) -> Result<(), Error> {
        let request = v1::ReopenContainerLogRequest { container_id: id.to_owned() };
        self.call(self.runtime().reopen_container_log(request)).await.map(drop)
    }

    async fn container_stats(&self) -> Result<Vec<v1::ContainerStats>, Error> {
        let request = v1::ListContainerStatsRequest { filter: Some(v1::ContainerStatsFilter::default()) };
        let mut all = self.call(self.runtime().list_container_stats(request)).await?.stats;
        // containerd also lists exited containers, with only their writable layer.
        all.retain(|stats| stats.cpu.is_some() || stats.memory.is_some());
        Ok(all)
    }

    async fn exec_sync(&self, id: &str, command: &[String], timeout: Duration) -> Result<v1::ExecSyncResponse, Error> {
        let request =
            v1::ExecSyncRequest { container_id: id.to_owned(), cmd: command.to_vec(), timeout: seconds(timeout) };
        self.call_longer(timeout, self.runtime().exec_sync(request)).await
    }

    async fn exec(&self, id: &str, command: &[String], stdio: Stdio) -> Result<i32, Error> {
        let stdio = streaming::normalize(stdio);
        let request = v1::ExecRequest {
            container_id: id.to_owned(),
            cmd: command.to_vec(),
            tty: stdio.tty,
            stdin: stdio.stdin.is_some(),
            stdout: stdio.stdout.is_some(),
            stderr: stdio.stderr.is_some(),
        };
        let url = self.call(self.runtime().exec(request)).await?.url;
        streaming::run(&url, stdio).await
    }

    async fn attach(&self, id: &str, stdio: Stdio) -> Result<(), Error> {
        let stdio = streaming::normalize(stdio);
        let request = v1::AttachRequest {
            container_id: id.to_owned(),
            tty: stdio.tty,
            stdin: stdio.stdin.is_some(),
            stdout: stdio.stdout.is_some(),
            stderr: stdio.stderr.is_some(),
        };
        let url = self.call(self.runtime().attach(request)).await?.url;
        streaming::run(&url, stdio).await.map(drop)
    }

    async fn port_forward(&self, sandbox_id: &str, port: u16) -> Result<Box<dyn Connection>, Error> {
        let request = v1::PortForwardRequest { pod_sandbox_id: sandbox_id.to_owned(), port: vec![port.into()] };
        let url = self.call(self.runtime().port_forward(request)).await?.url;
        let io = streaming::open(&url, port_forward::request_headers()).await?;
        Ok(Box::new(port_forward::connect(io, port).await.map_err(|error| Error::Failed(error.to_string()))?))
    }

    async fn image_status(&self, image: &str) -> Result<Option<v1::Image>, Error> {
        let request = v1::ImageStatusRequest { image: image_spec(image), verbose: false };
        Ok(self.call(self.images().image_status(request)).await?.image)
    }

    async fn pull_image(&self, image: &str, auth: Option<&v1::AuthConfig>) -> Result<String, Error> {
        let request = v1::PullImageRequest { image: image_spec(image), auth: auth.cloned(), sandbox_config: None };
        present(self.call_longer(PULL_TIMEOUT, self.images().pull_image(request)).await?.image_ref, "image reference")
    }

    async fn list_images(&self) -> Result<Vec<v1::Image>, Error> {
        Ok(self.call(self.images().list_images(v1::ListImagesRequest::default())).await?.images)
    }

    async fn remove_image(&self, image: &str) -> Result<(), Error> {
        idempotent(self.call(self.images().remove_image(v1::RemoveImageRequest { image: image_spec(image) })).await)
    }

    async fn image_filesystem(&self) -> Result<v1::FilesystemUsage, Error> {
        let response = self.call(self.images().image_fs_info(v1::ImageFsInfoRequest {})).await?;
        response.image_filesystems.into_iter().next().ok_or_else(|| missing("image file system"))
    }
}
