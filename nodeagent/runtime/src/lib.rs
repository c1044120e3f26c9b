//! The embedded container runtime: an implementation of [`fairlead_cri::Runtime`] that needs nothing installed.
//!
//! Each pod has a shim, which is this program started again. It holds the pod's namespaces, is the parent of its containers,
//! writes their logs and records their exits, so pods outlive the agent. The agent prepares everything else: the overlay root,
//! the OCI configuration, cgroups, and the pod's interface.
//!
//! A setting that cannot be enforced is an [`Unsupported`](fairlead_cri::Error::Unsupported) error.

mod address_history;
mod adopt;
mod cgroup;
mod channel;
mod container;
mod device_filter;
mod embedded;
#[cfg(any(fuzzing, test))]
#[doc(hidden)]
pub mod fuzzing;
mod images;
mod layers;
mod mount;
mod network;
mod node;
mod probe;
mod protocol;
mod sandbox;
mod shim;
mod spec;
mod streams;
mod support;
#[cfg(test)]
mod unit_test;
mod user_namespace;

use std::ffi::OsString;
use std::path::PathBuf;

pub use embedded::Embedded;
use fairlead_image::Registries;
pub use probe::probe;
pub use shim::shim_main;

/// The settings of the embedded runtime.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Settings {
    /// The directory for images, writable layers and records. It cannot be on overlayfs.
    pub state_dir: PathBuf,
    /// The directory for sockets, bundles and mount points, which need not survive a reboot.
    pub run_dir: PathBuf,
    /// The path of a binary, and the leading arguments that lead to [`shim_main`].
    pub shim_command: Vec<OsString>,
    /// OCI layout or Docker archives to import when the runtime opens. Their images are reported as pinned until
    /// other images take their tags.
    pub image_archives: Vec<PathBuf>,
    /// Registries, as `host` or `host:port`, that may use plain HTTP or any certificate. Loopback addresses always may.
    pub insecure_registries: Vec<String>,
    /// Mirrors, credentials and certificates for pulls.
    pub registries: Registries,
    /// How pods are attached to the network.
    pub network: fairlead_cni::Settings,
}
