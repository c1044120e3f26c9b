//! Tests of store clusters in real time, linked as one binary. `simulation` is separate, because it needs features.

mod capacity;
mod clients;
mod conformance;
mod deadline;
mod durability;
mod etcdctl;
mod failover;
mod failpoints;
mod harness;
mod informers;
mod kubernetes;
mod metrics;
mod power;
mod raft;
mod settings;
mod smoke;
mod snapshot;
mod start;
mod storage;
mod terminate;
