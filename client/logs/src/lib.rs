//! Reads the logs that nodes retain, merged by time. It needs the right to get `pods/log` in the namespace, and no other.

mod merge;
mod node;
mod wire;

pub use merge::{Error, Item, Logs, read};
pub use wire::{Frame, HEARTBEAT, Line, Query, TAIL_MAX};

#[cfg(test)]
mod merge_test;
#[cfg(test)]
mod node_test;
