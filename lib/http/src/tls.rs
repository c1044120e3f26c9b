//! TLS handshakes. They have no timeout of their own.

use std::io;
use std::sync::Arc;

use futures::TryFutureExt as _;
use futures::future::BoxFuture;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, CommonState, ServerConfig};
use tokio_rustls::{Accept, StartHandshake, TlsAcceptor, TlsConnector};

use crate::Stream;

/// What a handshake has established.
#[derive(Debug)]
#[non_exhaustive]
pub struct Session {
    /// Whether ALPN selected `h2`.
    pub is_http2: bool,
    /// The peer's certificate chain, leaf first; empty if it sent none.
    pub peer_certificates: Vec<CertificateDer<'static>>,
    /// On a server, the name that the client sent by SNI.
    pub server_name: Option<String>,
}

impl Session {
    fn new(state: &CommonState, server_name: Option<&str>) -> Session {
        Session {
            is_http2: state.alpn_protocol() == Some(b"h2"),
            peer_certificates: state.peer_certificates().unwrap_or_default().to_vec(),
            server_name: server_name.map(str::to_owned),
        }
    }
}

/// A handshake in progress. It yields the stream of plaintext.
pub type Handshake = BoxFuture<'static, io::Result<(Stream, Session)>>;

/// Starts a client's handshake with the server `name`.
pub fn connect(config: Arc<ClientConfig>, name: ServerName<'static>, stream: Stream) -> Handshake {
    Box::pin(TlsConnector::from(config).connect(name, stream).map_ok(|stream| {
        let session = Session::new(stream.get_ref().1, None);
        (Box::new(stream) as Stream, session)
    }))
}

/// Starts a server's handshake.
pub fn accept(config: Arc<ServerConfig>, stream: Stream) -> Handshake {
    boxed(TlsAcceptor::from(config).accept(stream))
}

/// Continues a server's handshake whose ClientHello has been read.
pub fn accept_started(config: Arc<ServerConfig>, started: StartHandshake<Stream>) -> Handshake {
    boxed(started.into_stream(config))
}

fn boxed(accept: Accept<Stream>) -> Handshake {
    Box::pin(accept.map_ok(|stream| {
        let state = stream.get_ref().1;
        let session = Session::new(state, state.server_name());
        (Box::new(stream) as Stream, session)
    }))
}
