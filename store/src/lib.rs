//! Fairlead's store: an etcd v3 server on openraft and RocksDB.
//!
//! [`Store`] puts the rooms together; each room's door is its module's documentation.

pub mod alarm;
pub mod apply;
pub mod archive;
pub mod auth;
pub mod auto_compaction;
pub mod backup;
pub mod config;
pub mod data_dir;
pub mod disk;
pub mod engine;
#[cfg(feature = "failpoints")]
pub mod failpoints;
pub mod fence;
pub mod formats;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod http;
pub mod integrity;
pub mod lease;
pub mod log;
pub mod member;
pub mod metrics;
pub mod migration;
#[cfg(test)]
mod model_check;
pub mod mvcc;
pub mod net;
mod options;
pub mod planted;
pub mod quota;
pub mod raft;
pub mod recovery;
pub mod restore;
pub mod rpc;
mod serving;
pub mod simulated;
pub mod snapshot_file;
mod store;
pub mod watch;

pub use options::Options;
pub use store::{Error, OpenDisk, Seams, Store, rocks_engine};
