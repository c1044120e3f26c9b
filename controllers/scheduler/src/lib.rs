//! The scheduler: assigns pending pods to nodes, as kube-scheduler does.
//!
//! ```text
//! watches ─▶ state ─▶ queue ─▶ cycle (filter, score) ─▶ assumed in the cache ─▶ binding task
//!                       ▲         └─▶ no node ─▶ post-filter ─▶ report task
//!                       └──── woken by a relevant change ◀──────────┘
//! ```
//!
//! One task owns the cache and the queue, and applies changes between cycles, so a cycle needs no lock and misses no event.
//! Writes run in tasks of their own. [`config::parse`] reads the flags, [`Scheduler`] runs, and [`plugin::Plugin`] extends it;
//! `examples/plugin.rs` is a whole scheduler with a plugin of its own.

mod bind;
mod cache;
pub mod config;
mod cycle;
mod events;
mod metrics;
pub mod plugin;
mod plugins;
mod profile;
mod queue;
mod report;
mod scheduler;
mod state;
mod term;
mod watch;

pub use scheduler::{Error, Scheduler};

/// Parses a configuration and its plugins' arguments.
#[cfg(fuzzing)]
pub fn fuzz_config(bytes: &[u8]) {
    drop(config::Config::from_yaml(bytes).and_then(|config| profile::build(&config)));
}

#[cfg(test)]
mod cycle_test;
#[cfg(test)]
mod scheduler_test;
