//! Faults that the apiserver of 0.6.0 has. The cases are in `cases.py`, a class for each test here.
//!
//! `FAIRLEAD_BIN` names another binary to test, and `FAIRLEAD_APISERVER` a kube-apiserver for the cases that it gets right.

use std::process::Command;

use fairlead_chaos_tests::cluster::process::Port;

fn run(class: &str) {
    if ["etcd", "etcdctl", "openssl"].iter().any(|program| Command::new(program).arg("--help").output().is_err()) {
        return fairlead_dev::skip!("needs etcd, etcdctl and openssl");
    }
    let ports = [(); 4].map(|()| Port::reserve().expect("a port is free"));
    let numbers = ports.each_ref().map(|port| port.address().port().to_string());
    let mut command = Command::new("python3");
    command.args(["-B", "../e2e/apiserver/cases.py", "-v", class]);
    command.env("FAIRLEAD_BIN", crate::settings::program()).env("FAIRLEAD_PORTS", numbers.join(" "));
    let output = command.output().expect("python3 runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn no_request_within_the_limits_takes_too_much() {
    run("Requests");
}

#[test]
fn a_full_store_and_a_silent_watch_are_noticed() {
    run("Stores");
}

#[test]
fn custom_objects_get_and_show_the_right_version() {
    run("Versions");
}

#[test]
fn why_blames_no_policy_that_admits_the_ingress() {
    run("Why");
}

#[test]
fn a_chaos_run_notices_dropped_preconditions() {
    run("Chaos");
}
