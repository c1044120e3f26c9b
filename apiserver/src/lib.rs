//! Fairlead's apiserver, as a library.
//!
//! [`storage`] keeps objects in an etcd v3 store, ours or a real one; [`cacher`] serves their readers and watchers from one
//! watch of it per resource. [`objects`] is how the apiserver's own rooms see them. Who asks is found out by [`authn`], whether
//! it may by [`authz`], and whether the object is fit by [`admission`].
//! Does not: know which of the two stores it is.

pub mod admission;
pub mod aggregator;
pub mod allocation;
pub mod answer;
pub mod api;
pub mod audit;
pub mod authn;
pub mod authz;
pub mod bootstrap;
pub mod cacher;
pub mod call;
pub mod certificates;
pub mod config;
pub mod crd;
pub mod discovery;
mod endpoints;
mod expiring;
pub mod file;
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
pub mod objects;
mod openapi;
pub mod process;
mod recover;
pub mod registry;
pub mod remote;
pub mod request;
pub mod routes;
pub mod server;
pub mod service;
pub mod storage;
pub mod webhook;
mod websocket;
