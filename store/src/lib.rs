//! Fairlead's store: an etcd v3 server on openraft and RocksDB.
//!
//! [`Store`] puts the rooms together; each room's door is its module's documentation.

pub mod archive;
pub mod base;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod offline;
mod options;
pub mod raft;
pub mod rpc;
pub mod server;
pub mod state;
pub mod storage;

pub use options::Options;
pub use server::store::{Error, Seams, Store};
pub use storage::engine::open::rocks_engine;
pub use storage::log::OpenDisk;
