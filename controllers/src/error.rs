//! Why the controllers cannot run.

use fairlead_client::rest;

/// A failure.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The API said no, or nothing.
    #[error(transparent)]
    Request(#[from] rest::Error),
    /// There is no API server to go to.
    #[error("cannot load the API server's address and credentials")]
    Config(#[from] rest::ConfigError),
    /// A file that a setting names cannot be used.
    #[error("cannot use {setting}")]
    File {
        /// The setting.
        setting: &'static str,
        /// Why.
        #[source]
        source: rest::BoxError,
    },
    /// Health and metrics cannot be served.
    #[error("cannot serve on {address}")]
    Serve {
        /// Where.
        address: std::net::SocketAddr,
        /// Why.
        #[source]
        source: std::io::Error,
    },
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

impl From<fairlead_component::Error> for Error {
    fn from(error: fairlead_component::Error) -> Error {
        match error {
            fairlead_component::Error::Request(error) => Error::Request(error),
            fairlead_component::Error::Config(error) => Error::Config(error),
            fairlead_component::Error::File { setting, source } => Error::File { setting, source },
            fairlead_component::Error::Serve { address, source } => Error::Serve { address, source },
        }
    }
}
