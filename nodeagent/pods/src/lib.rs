//! Runs the pods of one node.
//!
//! ```text
//! API watch ────┐                    ┌─ observe the runtime ─ plan ─ start, stop ─┐
//! static pods ──┼─ dispatch ─ worker ┤                                            ├─ status ─ report
//! relist ───────┘          (one a pod)└─ probes, volumes ─────────────────────────┘
//! ```
//!
//! What a worker does follows from the pod's spec, its last status and the runtime's state, so a new process continues where
//! the last one stopped. Stopping the manager leaves containers running.

mod admission;
mod any_server;
mod claims;
mod config;
mod devices;
mod dispatch;
mod files;
mod handler;
mod image;
mod log_collector;
mod manager;
mod manifest;
mod metrics;
mod mirror;
mod observed;
mod plan;
mod probe;
mod pull_records;
mod range;
mod relist;
mod report;
mod resize;
mod settings;
mod shared;
mod shutdown;
mod shutdown_manager;
mod status;
mod token_key;
mod worker;

pub use log_collector::LogCollector;
pub use manager::{DiskUsage, PodManager};
pub use settings::{Dependencies, Settings};
pub use shutdown::stop_for_shutdown;

/// Gives any bytes to every parser of this crate.
#[cfg(any(fuzzing, test))]
#[doc(hidden)]
pub fn parse_everything(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    drop(manifest::parse(bytes, "node"));
    drop(image::credentials_in(bytes, &text));
    drop(image::normalized(&text));
    drop(config::env::expand(&text, &[("A".to_owned(), "$(A)".into())].into()));
    drop(config::env::from_file(&text, "A"));
    drop(config::network::parse_resolv_conf(&text));
    drop(config::security::dotted(&text));
    drop(files::log_tail(&text));
    devices::parse_registration(bytes);
}

#[cfg(test)]
mod config_test;
#[cfg(test)]
mod features_test;
#[cfg(test)]
mod handler_test;
#[cfg(test)]
mod lifecycle_test;
#[cfg(test)]
mod node_test;
#[cfg(test)]
mod pull_test;
#[cfg(test)]
mod testing;
