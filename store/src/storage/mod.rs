//! Bytes on disk: the Raft log, the key-value engine, and the reserve of free space.

pub mod disk;
pub mod engine;
pub mod log;
pub(crate) mod meta;
