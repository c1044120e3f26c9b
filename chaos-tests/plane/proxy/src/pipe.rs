//! Clients in this process whose requests go to a remote cluster.
//!
//! They have no listener: any local user could reach one, and would act with the credentials of the kubeconfig.

use std::sync::Arc;

use fairlead_client::rate::Bucket;
use fairlead_client::rest::{Client, Pipe};
use fairlead_http::server::{Handler, Server};

use crate::Proxy;
use crate::connection::BUFFER_BYTES;
use crate::exchange::{self, Connection};
use crate::proxy::Route;
use crate::upstream::Upstream;

impl Proxy {
    /// Connects a client to the apiserver that `remote` reaches and the records call `server`. Each request first waits for `rate`.
    pub fn pipe(&self, client: &str, server: &str, remote: Client, rate: Arc<Bucket>) -> Pipe {
        let route = Route::new(&self.shared, client, Vec::new());
        let (upstream, closed) = (Upstream::remote(server, remote), route.connection_token());
        let (connection, shared) = (Arc::new(Connection { route, upstream, closed }), self.shared.clone());
        Arc::new(move || {
            let ((near, far), connection, rate) = (tokio::io::duplex(BUFFER_BYTES), connection.clone(), rate.clone());
            let handler = Handler::new(move |request| {
                let (connection, rate) = (connection.clone(), rate.clone());
                async move {
                    rate.take().await;
                    exchange::handle(connection, request).await
                }
            });
            let serving = Server::default().serve_http2(Box::new(near), handler);
            // The client sees a failure as a closed connection.
            shared.spawn(async move { drop(serving.await) });
            Ok(far)
        })
    }
}
