//! TLS: who we show ourselves as, and whom we believe.
//!
//! [`Server`] answers handshakes, [`Client`] starts them; both are built from the settings of one side and re-read every
//! file that has changed (leaf, key, CA bundle, CRL) before the next handshake. A change that cannot be read, such as a
//! half-written pair, is logged and the last good state stays in force.
//! An accepted connection is closed when changed files reject its certificate.
//! Built on rustls and `fairlead_tls`. Sessions are not resumed where certificates are demanded, so that a revocation counts for
//! the very next connection. Source of the rules: etcd `client/pkg/transport/{listener,listener_tls}.go`.

mod certificate;
mod client;
mod error;
mod expiry;
mod files;
mod peer_address;
mod provider;
mod reload;
mod revocable;
mod self_signed;
mod server;
mod verify;

pub use certificate::Certificate;
pub use client::Client;
pub use error::Error;
pub(crate) use expiry::ExpiryMonitor;
pub use server::{Server, Side};

#[cfg(test)]
mod tls_test;
