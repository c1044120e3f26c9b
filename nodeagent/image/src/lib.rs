//! The image store of the embedded runtime: it imports archives, pulls from registries, and unpacks layers for overlayfs.
//!
//! Archives, manifests and layers are untrusted input. Signatures are not checked.

mod archive;
mod digest;
mod error;
mod import;
mod manifest;
mod pull;
mod reference;
mod registry;
#[cfg(test)]
mod registry_test;
mod store;
#[cfg(test)]
mod store_test;
mod stream;
mod unpack;

pub use archive::{ArchiveFile, ArchiveImage, busybox_files, write_archive};
pub use digest::Digest;
pub use error::Error;
pub use manifest::{Config, Image};
pub use reference::Reference;
pub use registry::Credentials;
pub use store::{Lease, Store};

/// Parses any bytes as a registry's `WWW-Authenticate` header.
#[cfg(fuzzing)]
#[doc(hidden)]
pub fn parse_challenge(bytes: &[u8]) {
    drop(registry::bearer_challenge(&String::from_utf8_lossy(bytes)));
}
