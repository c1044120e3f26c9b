//! An HTTP reverse proxy for Ingresses, and for the Gateway API's Gateways and routes. The manual is `docs/cluster/ingress.md`.
//!
//! `control` compiles the informers' objects into one immutable `table` per port, which `proxy` reads once per request. A
//! change of routes, certificates or endpoints therefore closes no connection, and the last state is served while the
//! apiservers are away. Every node runs its own copy; `status` explains how they share the objects' status.

mod annotations;
mod backend;
mod certificate;
mod config;
mod control;
mod filter;
#[cfg(any(fuzzing, test))]
#[doc(hidden)]
pub mod fuzzing;
mod gateway;
mod holders;
mod ingress;
mod locations;
mod nginx;
mod path;
mod plan;
mod proxy;
mod referenced;
mod reported;
mod status;
mod table;
mod transport;

pub use config::{CLASS, CONTROLLER, Config, Error};
pub use control::{run, run_avoiding};
pub use gateway::keep_gateway_services;
pub use ingress::is_ours;
pub use nginx::password_secret;

#[cfg(test)]
mod comparison_test;
#[cfg(test)]
mod fixture_test;
#[cfg(test)]
mod gateway_test;
#[cfg(test)]
mod holders_test;
#[cfg(test)]
mod ingress_test;
#[cfg(test)]
mod nginx_test;
#[cfg(test)]
mod protection_test;
#[cfg(test)]
mod route_kinds_test;
#[cfg(test)]
mod unreachable_test;
