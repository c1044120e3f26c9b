//! Why the controllers cannot run.

/// A failure.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting or a file cannot be used, or the port is taken.
    #[error(transparent)]
    Setup(#[from] fairlead_component::Error),
    /// A metric cannot be registered.
    #[error("metrics")]
    Metrics(#[from] prometheus::Error),
    /// Flags contradict each other.
    #[error("{0}")]
    Flags(String),
    /// A controller cannot start or go on.
    #[error("{name} failed")]
    Controller {
        /// Upstream's name for it.
        name: &'static str,
        /// Why.
        #[source]
        source: fairlead_client::controller::Error,
    },
    /// A controller of this crate cannot start or go on.
    #[error(transparent)]
    Builtin(#[from] fairlead_client::controller::Error),
    /// A part has panicked: a bug, and no reason to go on without it.
    #[error("{0} has panicked")]
    Panicked(&'static str),
}
