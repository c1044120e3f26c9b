//! Why a component cannot start.

use fairlead_client::rest;

/// A setting that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A client cannot be created.
    #[error(transparent)]
    Request(#[from] rest::Error),
    /// A kubeconfig cannot be used.
    #[error("cannot load the API server's address and credentials")]
    Config(#[from] rest::ConfigError),
    /// A setting, or the file that it names, cannot be used.
    #[error("cannot use {setting}")]
    File {
        /// The setting.
        setting: &'static str,
        /// The cause.
        #[source]
        source: rest::BoxError,
    },
    /// Health and metrics cannot be served.
    #[error("cannot serve on {address}")]
    Serve {
        /// The address to listen on.
        address: std::net::SocketAddr,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
}
