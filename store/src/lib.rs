//! Fairlead's store: an etcd v3 server on openraft and RocksDB. [`Store`] is one member.
//!
//! ```text
//! server ─▶ archive ─▶ offline ─▶ rpc ─▶ raft ─▶ state ─▶ storage ─▶ base
//! ```
//! A part imports only those to its right. A put passes from `rpc` to `storage`.

pub mod archive;
pub mod base;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod offline;
pub mod raft;
mod rpc;
pub mod server;
pub mod state;
pub mod storage;

pub use server::store::{Error, Seams, Store};
