//! What every layer of the apiserver uses: the parsed request, access to objects, outbound HTTP, configuration files and metrics.
//!
//! Depends on no other layer.

pub mod answer;
pub mod attributes;
pub mod call;
pub mod cluster_network;
pub mod done;
pub mod expiring;
pub mod file;
pub mod metrics;
pub mod objects;
pub mod pacing;
pub mod peer;
pub mod phases;
pub mod recorder;
pub mod recover;
pub mod refusal;
pub mod remote;
pub mod request;
pub mod service;
pub mod timeline;
pub mod webhook;
pub mod world;
