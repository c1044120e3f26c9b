//! The replicated state machine: its commands, its tables, and `apply`, which alone writes them.

pub(crate) mod alarm;
pub mod apply;
pub mod auth;
pub mod command;
pub mod data_dir;
pub mod fence;
pub mod formats;
pub mod jump;
pub mod lease;
pub mod member;
pub mod mvcc;
pub mod quota;
pub mod snapshot_file;
pub mod watch;
