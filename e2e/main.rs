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

use fairlead_test_support::settings;

/// The binary under test.
const PROGRAM: &str = env!("CARGO_BIN_EXE_fairlead");
/// The top of the tree, from the directory in which the tests run.
const TOP: &str = "..";
