//! What the node agent needs from a container runtime.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use async_trait::async_trait;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{broadcast, mpsc};

use crate::v1;

/// Labels, or a filter that selects what has all of them.
pub type Labels = BTreeMap<String, String>;

/// A runtime's failure. The text ends up in pod statuses and events.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// There is no such sandbox, container or image.
    #[error("{0}")]
    NotFound(String),
    /// The runtime cannot be reached.
    #[error("{0}")]
    Unavailable(String),
    /// The time allowed has passed.
    #[error("{0}")]
    Timeout(String),
    /// The runtime cannot do or enforce what was requested.
    #[error("{0}")]
    Unsupported(String),
    /// Anything else.
    #[error("{0}")]
    Failed(String),
}

/// A container or the sandbox of a pod has stopped or otherwise changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The UID in the sandbox's metadata.
    pub pod_uid: String,
}

/// The size of a terminal, in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TerminalSize {
    /// Columns.
    pub width: u16,
    /// Rows.
    pub height: u16,
}

/// The client's ends of a process's standard streams.
#[derive(Default)]
pub struct Stdio {
    /// Input; its end closes the process's stdin.
    pub stdin: Option<Box<dyn AsyncRead + Send + Unpin>>,
    /// Output, and with a terminal errors too.
    pub stdout: Option<Box<dyn AsyncWrite + Send + Unpin>>,
    /// Errors.
    pub stderr: Option<Box<dyn AsyncWrite + Send + Unpin>>,
    /// Whether the process gets a terminal.
    pub tty: bool,
    /// New sizes of that terminal.
    pub resize: Option<mpsc::Receiver<TerminalSize>>,
}

/// A byte stream in both directions.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// A container runtime. Methods behave as the CRI calls of the same names: stopping or removing what is gone succeeds, names and
/// attempts are unique within a sandbox, and containers outlive the process that started them.
#[async_trait]
pub trait Runtime: Debug + Send + Sync {
    /// The runtime's name and version.
    async fn version(&self) -> Result<v1::VersionResponse, Error>;

    /// The `RuntimeReady` and `NetworkReady` conditions, and what each handler supports.
    async fn status(&self) -> Result<v1::StatusResponse, Error>;

    /// Sets the node's pod CIDRs, separated by commas.
    async fn set_pod_cidrs(&self, cidrs: &str) -> Result<(), Error>;

    /// Hints that a pod has changed. They may be lost, or never come, so the caller also lists periodically.
    fn events(&self) -> broadcast::Receiver<Event>;

    /// Creates and starts a sandbox, and returns its ID. `handler` is empty for the default one.
    async fn run_sandbox(&self, config: &v1::PodSandboxConfig, handler: &str) -> Result<String, Error>;

    /// Kills a sandbox's containers and releases its network.
    async fn stop_sandbox(&self, id: &str) -> Result<(), Error>;

    /// Removes a sandbox with its containers.
    async fn remove_sandbox(&self, id: &str) -> Result<(), Error>;

    /// A sandbox's state and addresses.
    async fn sandbox_status(&self, id: &str) -> Result<v1::PodSandboxStatus, Error>;

    /// The sandboxes that have all of `labels`.
    async fn list_sandboxes(&self, labels: &Labels) -> Result<Vec<v1::PodSandbox>, Error>;

    /// Creates a container, and returns its ID.
    async fn create_container(
        &self,
        sandbox_id: &str,
        config: &v1::ContainerConfig,
        sandbox: &v1::PodSandboxConfig,
    ) -> Result<String, Error>;

    /// Starts a created container. If that fails, the container has exited with the reason `StartError`.
    async fn start_container(&self, id: &str) -> Result<(), Error>;

    /// Sends the stop signal, kills the container after `grace`, and returns when it has exited.
    async fn stop_container(&self, id: &str, grace: Duration) -> Result<(), Error>;

    /// Removes a container, killing it if it runs. Its log file stays.
    async fn remove_container(&self, id: &str) -> Result<(), Error>;

    /// Changes the CPU and memory of a running container.
    async fn update_container_resources(
        &self,
        _id: &str,
        _resources: &v1::LinuxContainerResources,
    ) -> Result<(), Error> {
        Err(Error::Unsupported("the runtime cannot resize containers".into()))
    }
    /// Changes the CPU and memory of a pod's cgroup, if the runtime limits that.
    async fn update_sandbox_resources(&self, _id: &str, _resources: &v1::LinuxContainerResources) -> Result<(), Error> {
        Ok(())
    }
    /// A container's state.
    async fn container_status(&self, id: &str) -> Result<v1::ContainerStatus, Error>;

    /// The containers that have all of `labels`.
    async fn list_containers(&self, labels: &Labels) -> Result<Vec<v1::Container>, Error>;

    /// Makes a running container write to a new file at its log path.
    async fn reopen_container_log(&self, id: &str) -> Result<(), Error>;

    /// The resource usage of all running containers.
    async fn container_stats(&self) -> Result<Vec<v1::ContainerStats>, Error>;

    /// Runs a command in a container and collects its output. It is killed after `timeout`, which is an [`Error::Timeout`].
    async fn exec_sync(&self, id: &str, command: &[String], timeout: Duration) -> Result<v1::ExecSyncResponse, Error>;

    /// Runs a command in a container, and returns its exit code once its output is written.
    async fn exec(&self, id: &str, command: &[String], stdio: Stdio) -> Result<i32, Error>;

    /// Connects to a container's main process, until it exits or the client goes away.
    async fn attach(&self, id: &str, stdio: Stdio) -> Result<(), Error>;

    /// Opens a TCP connection to a port on the sandbox's loopback interface.
    async fn port_forward(&self, sandbox_id: &str, port: u16) -> Result<Box<dyn Connection>, Error>;

    /// An image by name, digest or ID; `None` if it is not on the node.
    async fn image_status(&self, image: &str) -> Result<Option<v1::Image>, Error>;

    /// Pulls an image, and returns its ID.
    async fn pull_image(&self, image: &str, auth: Option<&v1::AuthConfig>) -> Result<String, Error>;

    /// The images on the node.
    async fn list_images(&self) -> Result<Vec<v1::Image>, Error>;

    /// Removes an image with all its names.
    async fn remove_image(&self, image: &str) -> Result<(), Error>;

    /// The usage of the file system that holds images.
    async fn image_filesystem(&self) -> Result<v1::FilesystemUsage, Error>;
}
