//! Fairlead's store: an etcd v3 server on openraft and RocksDB.
//!
//! [`Store`] puts the rooms together; each room's door is its module's documentation.

pub mod alarm;
pub mod apply;
pub mod archive;
pub mod auth;
pub mod auto_compaction;
pub mod backup;
mod command;
pub mod config;
pub mod data_dir;
pub mod disk;
pub mod engine;
#[cfg(feature = "failpoints")]
pub mod failpoints;
pub mod fence;
mod files;
pub mod formats;
mod founding;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod http;
pub mod integrity;
pub mod jump;
pub mod lease;
pub mod log;
pub mod member;
mod meta;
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
mod record;
pub mod recovery;
pub mod restore;
pub mod rpc;
mod serving;
mod shell;
pub mod simulated;
pub mod snapshot_file;
mod store;
mod tasks;
mod time;
pub mod watch;

pub use engine::open::rocks_engine;
pub use log::OpenDisk;
pub use options::Options;
pub use store::{Error, Seams, Store};
