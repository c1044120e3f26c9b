//! The network below gRPC and HTTP: listeners, TLS, serving, and connections to other members.
//!
//! ```text
//! urls ─► Listener::bind ─► serve ─┬─ accept ─► first byte ─► TLS handshake ─► HTTP/1.1 or HTTP/2 ─► Router
//!                                  └─ one task a connection; bounded; a bad one ends alone
//! Connector ─► tonic channel to a member, dialled when first used
//! ```
//! Promises: a stalled or hostile connection holds up no other one; certificates, CAs and revocations are re-read when
//! their files change; every refusal says what, why and what to try.
//! Does not: know what is served (`rpc`, `http`), decide who may do what (auth).

mod authority;
mod connection;
mod connector;
mod error;
pub mod fabric;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod handshake_error;
mod hangup;
mod held;
mod host_whitelist;
mod listener;
mod metrics;
mod ping_limit;
mod read_ahead;
mod repaired;
mod resets;
mod serve;
mod small_frames;
mod source;
pub mod tls;

pub use connection::{Connection, Io, Remote, Stream};
pub use connector::Connector;
pub use error::Error;
pub(crate) use fabric::served;
pub use fabric::{Fabric, Network, Served};
use fairlead_http::http2::frame;
pub(crate) use hangup::Hangup;
pub use listener::Listener;
pub use metrics::Metrics;
pub(crate) use serve::Shortcut;
pub use serve::{Options, serve};
pub(crate) use source::source_address;

#[cfg(test)]
mod fixture;
