//! HTTP, gRPC and TLS connections over one stream type and one body type, so that their code is compiled once.
//!
//! hyper, h2, tonic and tokio-rustls are generic, and are compiled again for each crate and each combination of stream, body and
//! service. The same holds for an `async fn` and its drop glue in each crate that polls it. So the functions here return boxed
//! futures and trait objects, and the few generic ones only box their arguments.
//!
//! Limits and timeouts are the callers' choice: they set them on the libraries' own builders.

pub mod client;
pub mod grpc;
pub mod http2;
pub mod resolve;
pub mod server;
pub mod tls;
mod transport;

pub use axum::body::Body;
use tokio::io::{AsyncRead, AsyncWrite};

/// A byte stream, such as a socket, a pipe or a TLS session.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

impl std::fmt::Debug for dyn Io {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Stream")
    }
}

/// A byte stream of any type.
pub type Stream = Box<dyn Io>;

/// An error of any type.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
