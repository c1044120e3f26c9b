//! Cluster DNS, to version 1.1.0 of the Kubernetes DNS specification. The manual is `docs/cluster/dns.md`.
//!
//! [`Server`] answers names in the cluster domain from informers, and forwards all others. It keeps serving its last state
//! while the apiservers are away. It does not validate DNSSEC, and does not transfer zones.

mod cache;
mod config;
mod corefile;
mod custom;
mod forward;
#[cfg(any(fuzzing, test))]
#[doc(hidden)]
pub mod fuzzing;
mod nodes;
mod records;
mod resolver;
mod rules;
mod server;
mod stubs;
mod template;
mod upstream;
mod wire;
mod zone;

pub use config::{Config, Error, upstreams};
pub use custom::CONFIG_MAP;
pub use server::Server;

#[cfg(test)]
mod custom_test;
#[cfg(test)]
mod dns_test;
