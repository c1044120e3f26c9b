//! An HTTPS server on loopback for the webhooks that apiservers call during a run.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use fairlead_http::BoxError;
use fairlead_http::server::{Handler, Server};
use fairlead_tls::client::Identity;
use http::header::CONTENT_TYPE;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use crate::connection::Tls;
use crate::proxy::Shared;
use crate::{Listener, Proxy};

/// The name of every webhook as a server. A [`crate::Action::Partition`] that selects it holds its responses.
pub const WEBHOOK: &str = "webhook";

const CONNECTIONS_MAX: usize = 256;
const REVIEW_BYTES_MAX: usize = 64 << 20;

/// Turns the JSON of a review into that of its response. `None` is a 500.
type Review = Arc<dyn Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync>;

impl Proxy {
    /// Serves `review` on a free port until the proxy shuts down. `ca` has signed `serving`.
    ///
    /// # Errors
    /// If the certificate is unusable, or no port is free.
    #[fairlead_task::compiled_once]
    pub async fn webhook(&self, serving: Identity, ca: Vec<u8>, review: Review) -> io::Result<SocketAddr> {
        let tls = Tls::new(&Listener { client: String::new(), serving, ca, identity: None, backends: Vec::new() })?;
        let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let (address, shared) = (socket.local_addr()?, self.shared.clone());
        self.shared.spawn(async move {
            let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
            while let (Ok(permit), Ok((tcp, _))) = (connections.clone().acquire_owned().await, socket.accept().await) {
                tcp.set_nodelay(true).ok();
                let (handshake, review) =
                    (fairlead_http::tls::accept(tls.serving.clone(), Box::new(tcp)), review.clone());
                // The apiserver reports a connection that fails.
                let rules = shared.clone();
                shared.spawn(async move {
                    if let Ok((stream, _)) = handshake.await {
                        let handler = Handler::new(move |request| respond(rules.clone(), review.clone(), request));
                        drop(Server::default().serve(stream, handler).await);
                    }
                    drop(permit);
                });
            }
        });
        Ok(address)
    }
}

async fn respond(
    shared: Arc<Shared>,
    review: Review,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, BoxError> {
    shared.rules.reachable(WEBHOOK).await;
    let body = review(&Limited::new(request.into_body(), REVIEW_BYTES_MAX).collect().await?.to_bytes());
    let response = Response::builder().status(if body.is_some() { 200 } else { 500 });
    Ok(response.header(CONTENT_TYPE, "application/json").body(Full::new(body.unwrap_or_default().into()))?)
}
