//! What every part uses: settings, metrics, time, connections, and the hooks for tests.

pub mod config;
#[cfg(feature = "failpoints")]
pub mod failpoints;
pub(crate) mod files;
pub(crate) mod flow;
pub mod metrics;
#[cfg(test)]
pub(crate) mod model_check;
pub mod net;
pub mod planted;
pub(crate) mod record;
pub mod shell;
pub mod simulated;
pub mod time;
pub(crate) mod turns;
