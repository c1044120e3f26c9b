//! What the controller manager and the scheduler share: flags, leader election, metrics, and the port that serves health.

mod election;
mod error;
pub mod flags;
mod listener;
mod metrics;
mod plain;
mod serving;
mod settings;

pub use election::{Candidate, Takeover};
pub use error::Error;
pub use listener::ListenerLimits;
pub use metrics::{Metrics, registered};
pub use plain::serve_plain;
pub use serving::Server;
pub use settings::{LeaderElection, Serving};
