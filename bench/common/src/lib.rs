//! What `fairlead bench cluster` and `fairlead bench net` share: starting programs, measuring them, and ending a run.

pub mod command;
pub mod control_plane;
pub mod error;
pub mod program;
pub mod sandbox;
pub mod usage;
