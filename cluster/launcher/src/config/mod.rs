//! A machine's configuration, from its sources to what is saved for the commands that run without it.
//!
//! ```text
//! file, with k3s's keys ─▶ flags ─▶ check ─▶ + the cluster's settings ─▶ the components' flags ─▶ resolved.json
//! ```

mod check;
pub(crate) mod extra;
pub(crate) mod file;
mod k3s;
pub(crate) mod k3s_variables;
pub(crate) mod resolved;
mod schedule;
pub(crate) mod shared;
mod snapshot;
mod unit;

pub use check::CheckFlags;
pub use file::with_config_file;
pub use resolved::node_root_dirs;
pub use snapshot::exec_with_s3_settings;
pub use unit::exec_with_unit_settings;
