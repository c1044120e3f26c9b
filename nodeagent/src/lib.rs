//! The node agent: what the kubelet is to upstream Kubernetes.
//!
//! This crate reads the settings, joins the cluster, reports the Node, evicts pods and collects images. It assembles the crates
//! that run pods (`fairlead-pods`), provide a runtime (`-runtime`, `-remote`, `-fake`), run the network (`-net`)
//! and serve the HTTPS port (`-server`).
//!
//! [`parse`] turns a command line into a [`Config`], [`Agent::build`] opens files, ports and the runtime, and [`Agent::run`] runs
//! until it is told to stop. A program that uses the embedded runtime must call [`fairlead_runtime::shim_main`] when it is started with
//! [`Config::shim_command`], and one that uses `--network` must handle [`Config::data_plane_command`].

mod agent;
#[cfg(test)]
mod agent_test;
mod certificate;
mod clients;
mod config;
mod cpu_weights;
mod eviction;
mod files;
mod healthz;
mod host;
mod housekeeping;
pub mod image_socket;
mod images;
mod logind;
mod logs;
mod machine;
mod metrics;
mod node;
mod reset;

pub use agent::Agent;
pub use certificate::machine_key::{key_id, stored_key_id};
pub use config::{Config, Request, parse, usage};
#[cfg(fuzzing)]
#[doc(hidden)]
pub use logind::bus::parse_message;
pub use node::owner::{FOREIGN_NODE, NODE_OWNER};
pub use reset::{remove_pods, stop_pods};

/// Why the agent cannot start or go on. The message names the setting, file or port.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl From<String> for Error {
    fn from(message: String) -> Error {
        Error(message)
    }
}
