//! The assembled member: its start and stop, its listeners, its HTTP routes and its background tasks.

pub(crate) mod auto_compaction;
mod exporter;
mod fence;
mod founding;
pub mod http;
mod serving;
pub(crate) mod store;
mod tasks;
