//! A proxy between Kubernetes API clients and apiservers that decodes the traffic, records it and injects faults.
//!
//! Each client has its own loopback listener ([`Proxy::listen`]), so every record names its client. HTTP/1.1 and HTTP/2,
//! JSON and protobuf, and gzip are understood; traffic that no [`Rule`] selects is passed on unchanged, except that watches
//! are never compressed. Discovery, health checks, logs and upgraded connections pass through without a record.
//!
//! Limits: 1,024 connections per client, 8,192 requests in flight, 8 MiB per request body, 256 MiB per response, and 16 MiB
//! of withheld events per watch, beyond which the apiserver sees a slow reader.

mod connection;
mod content;
mod digest;
mod exchange;
mod frames;
mod impostor;
mod injected;
mod pipe;
mod proxy;
mod record;
mod request;
mod rule;
mod stale;
mod upstream;
mod watch;
mod webhook;

pub use content::{content_digest, stored_content};
pub use digest::{decode, digest};
#[cfg(any(test, fuzzing))]
pub use frames::fuzz;
pub use impostor::fail_grpc_calls;
pub use injected::Injected;
pub use proxy::{Listener, Proxy};
pub use rule::{Action, EventType, Failure, Rule};
pub use webhook::WEBHOOK;

#[cfg(test)]
mod proxy_test;
