//! The embedded runtime's implementation of [`Runtime`].

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fairlead_cri::{Connection, Event, Labels, Runtime, Stdio, v1};
use tokio::sync::broadcast;

use crate::node::Node;
use crate::protocol::Request;
use crate::support::{Context, Result, blocking, disk_usage, now, unsupported};
use crate::{Settings, images, streams};

/// A container runtime that needs nothing installed. Pods go on running when it is dropped.
#[derive(Debug)]
pub struct Embedded {
    node: Arc<Node>,
    lock: File,
}

impl Embedded {
    /// Opens the runtime, imports the image archives, and takes over the pods of an earlier process.
    pub async fn open(settings: Settings) -> Result<Self> {
        let (node, lock) = blocking(move || Node::load(&settings)).await?;
        let runtime = Self { node, lock };
        runtime.node.recover().await;
        let node = runtime.node.clone();
        fairlead_task::spawn(node.closed.clone().run_until_cancelled_owned(async move { node.repair_network().await }));
        Ok(runtime)
    }

    /// The running sandboxes that have a network namespace of their own.
    pub fn attached_sandboxes(&self) -> Vec<fairlead_cni::Sandbox> {
        self.node.attached_sandboxes()
    }

    /// Imports the images of an archive.
    pub async fn import_archive(&self, path: &std::path::Path) -> Result<()> {
        let (store, path) = (self.node.images.clone(), path.to_owned());
        blocking(move || store.import(&path).map(drop).map_err(images::error)).await
    }

    /// Imports the content of an archive named `file_name`, and returns its images. Blocks.
    pub fn import_images(&self, file_name: &str, content: &mut dyn std::io::Read) -> Result<Vec<v1::Image>> {
        let mut ids = self.node.images.import_stream(file_name, content).map_err(images::error)?;
        ids.dedup();
        Ok(ids
            .iter()
            .filter_map(|id| self.node.images.find(&id.to_string()))
            .map(|image| images::describe(&image))
            .collect())
    }

    /// The node's images.
    pub fn images(&self) -> Vec<v1::Image> {
        self.node.images.list().iter().map(|image| images::describe(image)).collect()
    }

    /// Removes a tag, and the image with its last tag or by its ID. Containers keep their layers. Blocks.
    pub fn remove_image_name(&self, name: &str) -> Result<()> {
        self.node.images.find(name).ok_or_else(|| fairlead_cri::Error::NotFound("there is no such image".into()))?;
        self.node.images.remove_name(name).map_err(images::error)
    }

    /// Removes every pod, the bridge, and the empty cgroups above the pods. Images stay.
    pub async fn remove_all(&self) -> Result<()> {
        self.complete(|node| async move { node.remove_all().await }).await
    }

    /// Runs a change to its end, even if the caller stops waiting.
    async fn complete<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
        &self,
        change: impl FnOnce(Arc<Node>) -> F,
    ) -> Result<T> {
        fairlead_task::spawn(change(self.node.clone())).await.context("a runtime task failed")?
    }
}

impl Drop for Embedded {
    fn drop(&mut self) {
        self.node.closed.cancel();
        // Closing the file is not enough while a child that is being spawned has a copy of it.
        drop(self.lock.unlock());
    }
}

/// The names under which RuntimeClasses ask for an ordinary container.
const HANDLERS: [&str; 3] = ["", "crun", "runc"];

fn matches(labels: &Labels, filter: &Labels) -> bool {
    filter.iter().all(|(key, value)| labels.get(key) == Some(value))
}

#[async_trait]
impl Runtime for Embedded {
    async fn version(&self) -> Result<v1::VersionResponse> {
        Ok(v1::VersionResponse {
            version: "0.1.0".into(),
            runtime_name: "fairlead".into(),
            runtime_version: env!("CARGO_PKG_VERSION").into(),
            runtime_api_version: "v1".into(),
        })
    }

    async fn status(&self) -> Result<v1::StatusResponse> {
        let ready = |name: &str| v1::RuntimeCondition { r#type: name.into(), status: true, ..Default::default() };
        let mut network = ready("NetworkReady");
        if let Some(problem) = self.node.network_problem() {
            network.status = false;
            network.reason = "NetworkPluginNotReady".into();
            network.message = problem;
        }
        let features = Some(v1::RuntimeHandlerFeatures {
            recursive_read_only_mounts: true,
            user_namespaces: crate::user_namespace::is_supported(),
        });
        Ok(v1::StatusResponse {
            status: Some(v1::RuntimeStatus { conditions: vec![ready("RuntimeReady"), network] }),
            runtime_handlers: HANDLERS.map(|name| v1::RuntimeHandler { name: name.into(), features }).into(),
            features: Some(v1::RuntimeFeatures { supplemental_groups_policy: true }),
            ..Default::default()
        })
    }

    async fn set_pod_cidrs(&self, cidrs: &str) -> Result<()> {
        if cidrs.is_empty() { Ok(()) } else { self.node.set_pod_cidrs(cidrs).await }
    }

    fn events(&self) -> broadcast::Receiver<Event> {
        self.node.events.subscribe()
    }

    async fn run_sandbox(&self, config: &v1::PodSandboxConfig, handler: &str) -> Result<String> {
        if !HANDLERS.contains(&handler) {
            return unsupported(format!("the runtime handler {handler:?}"));
        }
        let (config, cause) = (config.clone(), fairlead_cause::Cause::current().unwrap_or_default());
        let handler = handler.to_owned();
        self.complete(|node| cause.scope(async move { node.run_sandbox(config, handler).await })).await
    }

    async fn stop_sandbox(&self, id: &str) -> Result<()> {
        let Ok(sandbox) = self.node.sandbox(id) else { return Ok(()) };
        self.complete(|node| async move { node.stop_sandbox(&sandbox).await }).await
    }

    async fn remove_sandbox(&self, id: &str) -> Result<()> {
        let Ok(sandbox) = self.node.sandbox(id) else { return Ok(()) };
        self.complete(|node| async move { node.remove_sandbox(&sandbox).await }).await
    }

    async fn sandbox_status(&self, id: &str) -> Result<v1::PodSandboxStatus> {
        Ok(self.node.sandbox(id)?.status())
    }

    async fn list_sandboxes(&self, labels: &Labels) -> Result<Vec<v1::PodSandbox>> {
        let mut sandboxes = self.node.sandboxes();
        sandboxes.retain(|sandbox| sandbox.is_complete() && matches(&sandbox.record.lock().config.labels, labels));
        let summarise =
            |v1::PodSandboxStatus { id, metadata, state, created_at, labels, annotations, runtime_handler, .. }| {
                v1::PodSandbox { id, metadata, state, created_at, labels, annotations, runtime_handler }
            };
        Ok(sandboxes.iter().map(|sandbox| summarise(sandbox.status())).collect())
    }

    async fn create_container(
        &self,
        sandbox_id: &str,
        config: &v1::ContainerConfig,
        _: &v1::PodSandboxConfig,
    ) -> Result<String> {
        let (sandbox, config) = (self.node.sandbox(sandbox_id)?, config.clone());
        self.complete(|node| async move { node.create_container(sandbox, config).await }).await
    }

    async fn start_container(&self, id: &str) -> Result<()> {
        let container = self.node.container(id)?;
        self.complete(|node| async move { node.start_container(&container).await }).await
    }

    async fn stop_container(&self, id: &str, grace: Duration) -> Result<()> {
        let Ok(container) = self.node.container(id) else { return Ok(()) };
        container.stop(grace).await
    }

    async fn remove_container(&self, id: &str) -> Result<()> {
        let Ok(container) = self.node.container(id) else { return Ok(()) };
        self.complete(|node| async move { node.remove_container(&container).await }).await
    }

    async fn update_container_resources(&self, id: &str, resources: &v1::LinuxContainerResources) -> Result<()> {
        let (container, resources) = (self.node.container(id)?, resources.clone());
        blocking(move || container.cgroup.resize(&resources)).await
    }

    async fn update_sandbox_resources(&self, id: &str, resources: &v1::LinuxContainerResources) -> Result<()> {
        let (node, sandbox, resources) = (self.node.clone(), self.node.sandbox(id)?, resources.clone());
        blocking(move || node.resize_sandbox(&sandbox, resources)).await
    }

    async fn container_status(&self, id: &str) -> Result<v1::ContainerStatus> {
        Ok(self.node.container(id)?.describe())
    }

    async fn list_containers(&self, labels: &Labels) -> Result<Vec<v1::Container>> {
        let containers =
            self.node.containers().into_iter().filter(|container| matches(&container.record.status.labels, labels));
        let summaries = containers.map(|container| {
            let status = &container.record.status;
            v1::Container {
                id: status.id.clone(),
                pod_sandbox_id: container.sandbox.id.clone(),
                metadata: status.metadata.clone(),
                image: status.image.clone(),
                image_ref: status.image_id.clone(),
                image_id: status.image_id.clone(),
                state: container.state().into(),
                created_at: status.created_at,
                labels: status.labels.clone(),
                annotations: status.annotations.clone(),
            }
        });
        Ok(summaries.collect())
    }

    async fn reopen_container_log(&self, id: &str) -> Result<()> {
        self.node.container(id)?.sandbox.call(Request::ReopenLog { id: id.to_owned() }).await.map(drop)
    }

    async fn container_stats(&self) -> Result<Vec<v1::ContainerStats>> {
        let containers = self.node.containers();
        blocking(move || Ok(containers.iter().filter_map(|container| container.stats()).collect())).await
    }

    async fn exec_sync(&self, id: &str, command: &[String], timeout: Duration) -> Result<v1::ExecSyncResponse> {
        self.node.exec_sync(&*self.node.container(id)?, command, timeout).await
    }

    async fn exec(&self, id: &str, command: &[String], stdio: Stdio) -> Result<i32> {
        self.node.exec(&*self.node.container(id)?, command, stdio).await
    }

    async fn attach(&self, id: &str, stdio: Stdio) -> Result<()> {
        streams::attach(&*self.node.container(id)?, stdio).await
    }

    async fn port_forward(&self, sandbox_id: &str, port: u16) -> Result<Box<dyn Connection>> {
        Ok(Box::new(self.node.sandbox(sandbox_id)?.port_forward(port).await?))
    }

    async fn image_status(&self, image: &str) -> Result<Option<v1::Image>> {
        Ok(self.node.images.find(image).map(|image| images::describe(&image)))
    }

    async fn pull_image(&self, image: &str, auth: Option<&v1::AuthConfig>) -> Result<String> {
        let pulled = self.node.images.pull_through(&self.node.registries, image, &images::credentials(auth)?).await;
        Ok(pulled.map_err(images::error)?.to_string())
    }

    async fn list_images(&self) -> Result<Vec<v1::Image>> {
        // Each garbage collection of images begins with this call.
        let store = self.node.images.clone();
        let expire = move || store.expire_unfinished_pulls(std::time::Instant::now()).map_err(images::error);
        if let Err(error) = blocking(expire).await {
            tracing::warn!(%error, "failed to remove the layers of unfinished pulls");
        }
        Ok(self.images())
    }

    async fn remove_image(&self, image: &str) -> Result<()> {
        let (store, image) = (self.node.images.clone(), image.to_owned());
        blocking(move || store.remove(&image).map_err(images::error)).await
    }

    async fn image_filesystem(&self) -> Result<v1::FilesystemUsage> {
        let node = self.node.clone();
        blocking(move || {
            // Layers never change, so the store is walked again only when its images do.
            let images: Vec<_> = node.images.list().iter().map(|image| image.id.clone()).collect();
            let mut cache = node.image_usage.lock();
            cache.take_if(|(measured, _)| *measured != images);
            let (_, usage) = cache.get_or_insert_with(|| (images, disk_usage(node.images.root())));
            Ok(v1::FilesystemUsage { timestamp: now(), ..usage.clone() })
        })
        .await
    }
}
