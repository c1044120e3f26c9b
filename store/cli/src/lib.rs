//! The store's command line, and the logging, signals and allocator of a process. `fairlead` and the store-only `etcd` share it.
//!
//! It depends on no Kubernetes crate. The commands' entry points are neither generic nor async, so their code is generated here,
//! and not again in each binary.
//!
//! `chaos`, `demo`, `environment_file` and `help` are public only so that `fairlead` can add Kubernetes to them. They are no part of the released API.

pub mod access;
#[doc(hidden)]
pub mod chaos;
#[doc(hidden)]
pub mod demo;
#[doc(hidden)]
pub mod environment_file;
mod etcd_flags;
#[doc(hidden)]
pub mod help;
mod program;
mod role;
pub mod shutdown;
pub mod systemd;
pub mod telemetry;

pub use role::{Tool, etcd, etcdutl, process, store, version};

/// Allocation was a tenth of a put's CPU with glibc's; see `docs/design/process.md`.
/// It stands in for `malloc` too, so RocksDB shares it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
