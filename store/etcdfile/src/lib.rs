//! etcd's files: the bbolt database, the snapshot that wraps it, the write-ahead log and the `.snap` files.
//!
//! Guarantees: no input causes a panic or an endless loop, and memory does not grow with the data, except for one bit per page
//! while a bucket is scanned. Does not: interpret what buckets and log entries hold. All calls block.

pub mod bolt;
pub mod digest;
mod error;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod raftpb;
pub mod seed;
pub mod snap;
pub mod wal;

pub use error::Error;
