//! `fairlead bench net`: the node's network components beside their usual counterparts, in one run.
//!
//! Everything runs in network namespaces that lead nowhere and end with the run, against a store and an apiserver of its own.
//! A workload that cannot show that it did its work fails and gives no figure. Only ratios carry over to other machines.

mod bench;
mod command;
mod dns;
mod ingress;
mod load;
mod report;
mod services;

pub use command::{Args, run};

/// Errors are only ever shown.
type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;
