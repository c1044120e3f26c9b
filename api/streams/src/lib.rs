//! Streams for exec, attach and port-forward, over SPDY and WebSocket.
//!
//! ```text
//! HTTP upgrade ─▶ spdy or websocket (numbered byte streams on one connection) ─▶ command, port_forward
//! ```
//! Neither transport has flow control as Kubernetes uses it. Every buffer here is bounded, so a stream that is not read stops its whole
//! connection, as it does in client-go. Serving spawns no task: dropping the future closes the connection.

mod body;
pub mod command;
mod link;
pub mod port_forward;
mod spdy;
pub mod upgrade;
mod websocket;

pub use fairlead_http::Io;

#[cfg(test)]
mod streams_test;
