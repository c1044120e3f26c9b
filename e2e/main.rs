//! Tests of `fairlead` and of Kubernetes on our store, linked as one binary. The store's own are in `store/cli/tests`.

mod apiserver;
mod bench;
mod chaos;
mod chaos_controller;
mod chaos_kubeconfig;
mod damage;
mod dashboard;
mod debug_log;
mod demo;
mod dev;
mod differential;
mod envtest;
mod informers;
mod kubectl;
mod kubernetes;
mod manual;
mod migration;
mod proof;
mod races;
mod regressions;
mod released_credentials;
mod released_histories;
mod storage;
mod swap;
mod tools;
mod upstream;

#[allow(dead_code, clippy::unwrap_used, reason = "a helper of the store's tests")]
#[path = "../store/cli/tests/process/member.rs"]
mod member;
#[allow(dead_code, clippy::unwrap_used, reason = "a helper of the store's tests")]
#[path = "../store/cli/tests/process/node.rs"]
mod node;
#[allow(dead_code, reason = "a helper of the store's tests")]
#[path = "../store/cli/tests/cluster/settings.rs"]
mod settings;

/// The binary under test. Files that are shared with the store's tests take it, and `TOP`, from the crate's root.
const PROGRAM: &str = env!("CARGO_BIN_EXE_fairlead");
/// The top of the tree, from the directory in which the tests run.
const TOP: &str = "..";
