//! The container runtime interface: CRI's messages, and a trait with CRI's semantics that every runtime implements.

mod runtime;

pub use runtime::{Connection, Error, Event, Labels, Runtime, Stdio, TerminalSize};

/// The messages and gRPC clients of CRI v1.
#[allow(missing_docs, clippy::all, reason = "generated")]
pub mod v1 {
    include!(concat!(env!("OUT_DIR"), "/runtime.v1.rs"));

    /// An environment variable. CRI declares its value as a string, which is encoded like bytes. Only the embedded runtime takes
    /// one that is not UTF-8.
    #[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
    pub struct KeyValue {
        #[prost(string, tag = "1")]
        pub key: String,
        #[prost(bytes = "vec", tag = "2")]
        pub value: Vec<u8>,
    }
}

/// A record for a container's log that reports missing lines. `time` is in RFC 3339. The log collector knows it by its end.
pub fn log_gap(time: &str, cause: &str) -> String {
    format!("{time} stderr F {cause} [fairlead: log lines are missing here]\n")
}

/// The labels that the node agent puts on sandboxes and containers. They are the kubelet's, so `crictl` shows the same names.
pub mod label {
    /// The pod's name.
    pub const POD_NAME: &str = "io.kubernetes.pod.name";
    /// The pod's namespace.
    pub const POD_NAMESPACE: &str = "io.kubernetes.pod.namespace";
    /// The pod's UID.
    pub const POD_UID: &str = "io.kubernetes.pod.uid";
    /// The container's name.
    pub const CONTAINER_NAME: &str = "io.kubernetes.container.name";
}

/// Annotations for what this version of CRI has no field for.
pub mod annotation {
    /// On the image of a mount: the path in the image to mount. Only the embedded runtime reads it.
    pub const SUB_PATH: &str = "fairlead.io/sub-path";
    /// On a container: the IDs of the images that it mounts, separated by spaces.
    pub const VOLUME_IMAGES: &str = "fairlead.io/volume-images";
}
