//! Reads what `fairlead-explain` analyses from a cluster, with the user's own kubeconfig and rights.

mod federation;
mod flags;
pub mod history;
pub mod journal;
mod kinds;
mod kubectl;
mod session;
pub mod store;
pub mod trace;
pub mod why;

pub use flags::Flags;
pub use kinds::KindInfo;
pub use session::{Error, Session, Target};
