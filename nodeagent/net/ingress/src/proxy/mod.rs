//! The data path: ports, client connections, requests, and pooled connections to endpoints.
//!
//! Each worker is a thread with its own runtime and pool, so a request never moves between threads. Connections are handed to
//! the workers in turn.

mod abortable;
mod body;
mod connection;
pub(crate) mod escape;
mod forward;
mod frames;
pub(crate) mod headers;
mod identity;
mod policy;
mod pool;
mod ports;
mod rare;
mod relay;
mod share;

pub(crate) use ports::Ports;
