//! Tests of the registry and of admission that send requests through the HTTP handlers.

mod admission_policies;
mod concurrent_writes;
mod crd;
mod crd_conversion;
mod crd_upstream_cases;
mod fence;
mod fenced_delete;
mod gauges;
mod large_requests;
mod list_watch;
mod node_deletion;
mod quantities;
mod read_metrics;
mod repairs;
mod reserve;
mod undecodable;
mod unsafe_delete;
