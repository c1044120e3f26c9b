//! Counts and times the calls of a runtime, under the kubelet's names for them.

use std::sync::Arc;
use std::time::Duration;

use fairlead_cri::{Connection, Error, Event, Labels, Runtime, Stdio, v1};
use tokio::sync::broadcast;
use tokio::time::Instant;

use super::AGENT;

#[derive(Debug)]
pub(crate) struct Measured(pub(crate) Arc<dyn Runtime>);

fn record(operation: &str, began: Instant, has_failed: bool) {
    AGENT.operations.with_label_values(&[operation]).inc();
    AGENT.operation_errors.with_label_values(&[operation]).inc_by(has_failed.into());
    AGENT.operation_duration.with_label_values(&[operation]).observe(began.elapsed().as_secs_f64());
}

macro_rules! measure {
    ($($operation:literal $method:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {
        #[async_trait::async_trait]
        impl Runtime for Measured {
            fn events(&self) -> broadcast::Receiver<Event> {
                self.0.events()
            }

            $(async fn $method(&self, $($argument: $type),*) -> Result<$output, Error> {
                let began = Instant::now();
                let result = self.0.$method($($argument),*).await;
                record($operation, began, result.is_err());
                result
            })*
        }
    };
}

measure! {
    "version" version() -> v1::VersionResponse;
    "status" status() -> v1::StatusResponse;
    "update_runtime_config" set_pod_cidrs(cidrs: &str) -> ();
    "run_podsandbox" run_sandbox(config: &v1::PodSandboxConfig, handler: &str) -> String;
    "stop_podsandbox" stop_sandbox(id: &str) -> ();
    "remove_podsandbox" remove_sandbox(id: &str) -> ();
    "podsandbox_status" sandbox_status(id: &str) -> v1::PodSandboxStatus;
    "list_podsandbox" list_sandboxes(labels: &Labels) -> Vec<v1::PodSandbox>;
    "create_container" create_container(sandbox_id: &str, config: &v1::ContainerConfig, sandbox: &v1::PodSandboxConfig) -> String;
    "start_container" start_container(id: &str) -> ();
    "stop_container" stop_container(id: &str, grace: Duration) -> ();
    "remove_container" remove_container(id: &str) -> ();
    "update_container" update_container_resources(id: &str, resources: &v1::LinuxContainerResources) -> ();
    "update_podsandbox_resources" update_sandbox_resources(id: &str, resources: &v1::LinuxContainerResources) -> ();
    "container_status" container_status(id: &str) -> v1::ContainerStatus;
    "list_containers" list_containers(labels: &Labels) -> Vec<v1::Container>;
    "reopen_container_log" reopen_container_log(id: &str) -> ();
    "list_container_stats" container_stats() -> Vec<v1::ContainerStats>;
    "exec_sync" exec_sync(id: &str, command: &[String], timeout: Duration) -> v1::ExecSyncResponse;
    "exec" exec(id: &str, command: &[String], stdio: Stdio) -> i32;
    "attach" attach(id: &str, stdio: Stdio) -> ();
    "port_forward" port_forward(sandbox_id: &str, port: u16) -> Box<dyn Connection>;
    "image_status" image_status(image: &str) -> Option<v1::Image>;
    "pull_image" pull_image(image: &str, auth: Option<&v1::AuthConfig>) -> String;
    "list_images" list_images() -> Vec<v1::Image>;
    "remove_image" remove_image(image: &str) -> ();
    "image_fs_info" image_filesystem() -> v1::FilesystemUsage;
}
