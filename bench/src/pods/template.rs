//! The pod templates: encoded keys and values, with placeholders of fixed length for all that differs between pods.
//!
//! `dev/scripts/pod_templates/main.py` writes `templates.pb.zst`, which is a [`Templates`] message inside zstd.

use std::sync::LazyLock;

use bytes::Bytes;
use prost::{Enumeration, Message};

use super::identity::Identity;

pub(super) static TEMPLATES: LazyLock<Vec<Template>> = LazyLock::new(|| {
    let message = zstd::decode_all(&include_bytes!("templates.pb.zst")[..]).expect("the templates are in zstd");
    Templates::decode(&message[..]).expect("the templates are a protobuf message").templates
});

#[derive(Message)]
struct Templates {
    #[prost(message, repeated, tag = "1")]
    templates: Vec<Template>,
}

#[derive(Message)]
pub(super) struct Template {
    #[prost(message, required, tag = "1")]
    pub(super) key: Pattern,
    /// The value in each version of the lifecycle.
    #[prost(message, repeated, tag = "2")]
    pub(super) versions: Vec<Pattern>,
}

/// A key or a value with its placeholders.
#[derive(Message)]
pub(super) struct Pattern {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) bytes: Vec<u8>,
    #[prost(message, repeated, tag = "2")]
    placeholders: Vec<Placeholder>,
}

#[derive(Message)]
struct Placeholder {
    #[prost(uint32, tag = "1")]
    offset: u32,
    #[prost(uint32, tag = "2")]
    length: u32,
    #[prost(enumeration = "Format", tag = "3")]
    format: i32,
    #[prost(enumeration = "Scope", tag = "4")]
    scope: i32,
    /// Placeholders with the same scope and ID get the same content.
    #[prost(uint32, tag = "5")]
    id: u32,
}

/// The content of a placeholder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub(super) enum Format {
    /// Random hexadecimal digits.
    Hex = 0,
    /// Random characters of Kubernetes' generated names.
    Name = 1,
    /// A random octet of an IP address, with three digits.
    Octet = 2,
    /// The varint of a Unix time, about as many seconds after the pod's creation as the placeholder's ID.
    Time = 3,
    /// The suffix of the pod's name, which is unique in its workload.
    PodSuffix = 4,
    /// The suffix of the workload's name, which is unique among workloads.
    WorkloadSuffix = 5,
}

/// The object whose pods all have the same random content in a placeholder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub(super) enum Scope {
    Pod = 0,
    Workload = 1,
    Node = 2,
    Namespace = 3,
}

impl Pattern {
    pub(super) fn render(&self, pod: &Identity) -> Bytes {
        let mut bytes = self.bytes.clone();
        for placeholder in &self.placeholders {
            let out = &mut bytes[placeholder.offset as usize..][..placeholder.length as usize];
            pod.fill(out, placeholder.format(), placeholder.scope(), u64::from(placeholder.id));
        }
        bytes.into()
    }
}
