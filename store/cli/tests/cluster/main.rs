//! Tests of store clusters in real time, linked as one binary. Simulated ones are in `chaos-tests/tests/simulation`.

mod capacity;
mod clients;
mod conformance;
mod deadline;
mod durability;
mod etcdctl;
mod failover;
mod failpoints;
mod harness;
mod metrics;
mod neighbours;
mod power;
mod raft;
mod rust_client;
mod smoke;
mod snapshot;
mod start;
mod terminate;

use fairlead_test_support::settings;
