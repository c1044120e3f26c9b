//! Fairlead's apiserver, as a library.
//!
//! This crate is the server: process, flags, filters, endpoints, discovery and aggregation. It re-exports the layers below it,
//! each a crate that depends only on those to its right:
//!
//! ```text
//! server ─▶ registry ─▶ admission ─▶ auth ─▶ base
//!               ╰──────────────────▶ storage ─▶ base
//! ```
//! Works with any etcd v3 store, Fairlead's or etcd.

pub mod aggregator;
pub mod api;
pub mod bootstrap;
pub mod certificates;
pub mod config;
pub mod discovery;
mod endpoints;
pub mod filters;
pub mod flow_control;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod handler;
pub mod health;
pub mod inside;
pub mod lifecycle;
pub mod metrics;
mod nodes;
mod openapi;
pub mod process;
pub mod routes;
#[cfg(test)]
mod served_test;
pub mod server;
mod takeover;
mod websocket;

pub use fairlead_apiserver_auth::{audit, authn};
pub use fairlead_apiserver_base::{answer, call, cluster_network, file, objects, remote, request, service, webhook};
use fairlead_apiserver_base::{recover, refusal, timeline};
pub use fairlead_apiserver_registry::{allocation, crd, registry};
pub use fairlead_apiserver_storage::{cacher, storage};

/// Admission plugins, webhooks and policies.
pub mod admission {
    pub use fairlead_apiserver_admission::{
        AdminAccess, DeviceSelectors, Error, Expressions, HostOwnership, Operation, Parts, Plugin, Review, Rounds,
        Step, Times, chain, check_types, covers_host, gateways_keeping_host, held_hosts, node_access,
    };
}

/// Authorization, and the admission plugin that prevents privilege escalation through RBAC.
pub mod authz {
    pub use fairlead_apiserver_admission::escalation;
    pub use fairlead_apiserver_auth::authz::*;
}
