//! Fairlead's apiserver, as a library.
//!
//! This crate is the server: process, flags, filters, endpoints, discovery and aggregation. The layers below it are
//! each a crate that depends only on those to its right:
//!
//! ```text
//! server ─▶ registry ─▶ admission ─▶ auth ─▶ base
//!               ╰──────────────────▶ storage ─▶ base
//! ```
//! Works with any etcd v3 store, Fairlead's or etcd.

mod aggregator;
pub mod api;
mod bootstrap;
pub mod certificates;
pub mod config;
pub mod discovery;
mod endpoints;
mod filters;
mod flow_control;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod handler;
mod health;
mod inside;
mod lifecycle;
mod metrics;
mod nodes;
mod openapi;
pub mod process;
mod routes;
#[cfg(test)]
mod served_test;
mod server;
mod takeover;
mod websocket;

use fairlead_apiserver_admission as admission;
use fairlead_apiserver_auth::{audit, authn, authz};
use fairlead_apiserver_base::{
    answer, call, cluster_network, objects, recover, refusal, remote, request, service, timeline, webhook,
};
use fairlead_apiserver_registry::{allocation, crd, registry};
use fairlead_apiserver_storage::{cacher, storage};
