//! hyper-util's pooled client.

use std::fmt;
use std::sync::Arc;

use http::Request;
use hyper_util::client::legacy::{Builder, ResponseFuture};

use super::Connector;
use crate::Body;

/// A client that reuses connections by scheme and authority. Clones share them.
#[derive(Clone)]
pub struct Pool(Arc<dyn Fn(Request<Body>) -> ResponseFuture + Send + Sync>);

impl Pool {
    /// An empty pool with the builder's settings.
    pub fn new(builder: &Builder, connector: Connector) -> Pool {
        let client = builder.build::<_, Body>(connector.0);
        Pool(Arc::new(move |request| client.request(request)))
    }

    /// Sends a request whose URI is absolute.
    pub fn request(&self, request: Request<Body>) -> ResponseFuture {
        (self.0)(request)
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Pool").finish_non_exhaustive()
    }
}
