//! tonic's channels. [`Endpoint::connect_lazy`] needs no counterpart here, since it is neither generic nor async.

use futures::future::BoxFuture;
use tonic::transport::{Channel, Endpoint, Error};

use crate::client::Connector;

/// Connects to the endpoint's URL.
pub fn connect(endpoint: &Endpoint) -> BoxFuture<'_, Result<Channel, Error>> {
    Box::pin(endpoint.connect())
}

/// Connects through `connector`.
pub fn connect_with(endpoint: &Endpoint, connector: Connector) -> BoxFuture<'_, Result<Channel, Error>> {
    Box::pin(endpoint.connect_with_connector(connector.0))
}

/// Returns a channel that connects through `connector` when it is first used.
///
/// # Panics
/// Outside a tokio runtime.
pub fn connect_lazy_with(endpoint: &Endpoint, connector: Connector) -> Channel {
    endpoint.connect_with_connector_lazy(connector.0)
}
