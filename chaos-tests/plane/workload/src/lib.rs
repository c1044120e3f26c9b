//! The clients that load a control plane while `fairlead chaos` breaks it.
//!
//! A [`Workload`] is data: a [`Kind`] of client, how many there are, and how often each acts. [`Running`] runs them from a seed.
//! Their requests are recorded by the proxy that they connect through; informers and electors also record their own steps.
//! A client ignores failed requests and reads what it needs anew at each step, so it survives any fault, a restore included.
//!
//! [`Backlog`] opens watches that are never read, and [`Flood`] overloads an apiserver.

mod actor;
mod apps;
mod batch;
mod bulk;
mod config_maps;
mod elector;
mod flood;
mod garbage;
mod informer;
mod nodes;
mod plan;
mod pods;
mod raw;
mod running;
mod scheduling;
mod stalled;
mod widgets;

pub use flood::{FLOOD_KEYS, Flood, Flooded};
pub use plan::{Electing, Ending, Handler, Informing, Kind, Watched, Workload, client_names};
pub use pods::{IMAGE, POD_VARIABLE};
pub use running::{Context, Environment, Objects, Running};
pub use stalled::{Backlog, Stalled};
pub use widgets::WIDGET_FIELDS;

/// The namespace of the pods, and of the ConfigMaps that writers change.
pub const NAMESPACE: &str = "chaos";

/// The namespace of probes, electors and the garbage workload.
pub(crate) const ASIDE: &str = "chaos-aside";

/// Why workloads cannot run.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A workload is outside its limits, or the context does not fit it.
    #[error("invalid workload: {0}")]
    Invalid(String),
    /// A client could not make its first requests.
    #[error("{client} cannot start: {cause}")]
    Start {
        /// The client.
        client: String,
        /// Its last error.
        cause: String,
    },
}

#[cfg(test)]
mod workload_test;
