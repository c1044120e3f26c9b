//! `fairlead bench cluster`: our scheduler, controllers, node agent and `fairlead dev` beside upstream's programs, in one run.
//!
//! ```text
//! Args ─▶ for each workload, repetition and side: a sandbox ─▶ Sample ─▶ Report: medians, ratios, targets
//! ```
//! Every sample starts its own programs on an empty store, in a sandbox that removes them however this process exits. Both sides
//! get the same command line and the same objects. A sample that did not do its work is invalid and gives no ratio.
//!
//! Only ratios carry over to other machines.

mod command;
mod control_plane;
mod deployment;
pub mod envelope;
pub mod failover;
pub mod federation;
mod image;
mod node;
mod objects;
mod one_node;
mod pod_start;
mod programs;
mod report;
mod schedule;
mod simulator;
mod text;
mod workload;

pub use command::{Args, run};
