//! Tests controllers against an API server in memory, with paused time.
//!
//! [`Cluster`] is the server. It defaults and validates with the real apiserver's rules for each kind, and has no admission,
//! authorization or garbage collection. Server-side apply is a merge patch, without field ownership.
//! [`crash_after_every_write`] runs a scenario once without faults and then again for each
//! write of the controller, and requires the same outcome every time.
//!
//! Tests use `#[tokio::test(start_paused = true)]`. `RUST_LOG=debug` shows the controller's log.

mod cluster;
mod crash;
mod discovery;
mod server;
mod store;
mod watch;

pub use cluster::{Cluster, parse};
pub use crash::{Running, crash_after_every_write};

#[cfg(test)]
mod harness_test;
