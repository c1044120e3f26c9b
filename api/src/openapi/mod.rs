//! OpenAPI documents: what kubectl explains, checks and merges by.
//!
//! ```text
//! schema table ─▶ definitions ┐
//! resources ─▶ operations ────┴▶ v3: a document a group version;  v2: one of everything;  both as JSON and as protobuf
//! custom resources' schemas ──┘
//! ```
//!
//! Promises: definitions and paths are those that kube-apiserver serves (`tests/openapi.rs`), but for what [`left out`](#left-out).
//! Made anew at each call: whoever serves them keeps them.
//!
//! # Left out
//! Sentences about fields and parameters, by decision; unions, which nobody reads. Custom resources keep the sentences that
//! their schemas have.
//! Source: the documents of a running kube-apiserver, kube-openapi `pkg/{builder,builder3}`, apiserver
//! `pkg/endpoints/installer.go`, apiextensions-apiserver `pkg/controller/openapi/builder`.

mod custom;
mod definitions;
mod operations;
mod protobuf;
mod protobuf_v3;
mod v2;
mod v3;

use crate::gvk::{GroupVersion, Name};
use crate::object::Map;
use crate::schema::resources::Resource;

pub use operations::returns_deleted;
pub use protobuf::to_protobuf;
pub use protobuf_v3::to_protobuf_v3;

/// A resource that goes into a document.
#[derive(Clone, Debug)]
pub struct Served<'a> {
    /// What discovery tells of it.
    pub resource: &'a Resource,
    /// What a custom resource is; `None` for a built-in one.
    pub custom: Option<Custom<'a>>,
}

/// What only the definition of a custom resource tells.
#[derive(Clone, Debug)]
pub struct Custom<'a> {
    /// The kind of its lists.
    pub list_kind: Name,
    /// The `openAPIV3Schema` of the version, in canonical form; `None` when it has none.
    pub schema: Option<&'a Map>,
    /// Paths of its selectable fields, as in `.spec.color`.
    pub selectable_fields: Vec<&'a str>,
}

/// Something else that a server serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Other {
    /// `/api/`.
    Api,
    /// `/apis/`.
    Apis,
    /// `/version/`.
    Version,
}

/// The document of a group version; its resources in any order.
pub fn version(version: &GroupVersion, resources: &[Served<'_>]) -> Vec<u8> {
    v3::document(operations::of_version(version, resources), Some(version), resources)
}

/// The document of a group alone: its discovery.
pub fn group(group: &str) -> Vec<u8> {
    v3::document(operations::of_group(group), None, &[])
}

/// The document of something else.
pub fn other(other: Other) -> Vec<u8> {
    v3::document(operations::of_other(other), None, &[])
}

/// The one document of the older form: all resources and all else.
pub fn all(resources: &[Served<'_>]) -> Vec<u8> {
    v2::document(resources)
}

#[cfg(test)]
mod openapi_test;
