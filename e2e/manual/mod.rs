//! The manual against the binary: the commands of the pages that need Kubernetes work, and generated or quoted text is current.

#![allow(clippy::unwrap_used, reason = "the helpers below are part of tests")]

mod cluster;

use std::process::Command;

use fairlead_test_support::manual::{blocks, read};

/// `make machines` runs the other parts.
fn run_on_machines(part: &str) {
    let mut command = Command::new("../e2e/machines/run.sh");
    let output = command.arg(part).env("FAIRLEAD_BIN", crate::settings::program()).output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    if output.status.code() == Some(77) {
        return fairlead_dev::skip!("{stderr}");
    }
    assert!(output.status.success() && stdout.contains(&format!("passed: {part}")), "{stdout}{stderr}");
}

#[test]
fn a_server_and_two_agents_run_a_deployment() {
    run_on_machines("agents");
}

#[test]
fn files_are_read_as_editors_save_them() {
    run_on_machines("saved-files");
}

#[test]
fn links_proxies_and_firewalls_confuse_no_node() {
    run_on_machines("links");
}

#[test]
fn a_hub_that_is_ready_takes_a_member() {
    run_on_machines("federation");
}

#[test]
fn a_rolling_restart_of_three_servers_fails_no_request() {
    run_on_machines("restart");
}

#[test]
fn logs_outlive_their_pods_and_are_shipped_exactly_once() {
    run_on_machines("logs");
}

#[test]
fn the_readmes_three_steps_work_as_pasted() {
    run_on_machines("readme");
}

#[test]
fn servers_share_an_external_store_and_mistakes_change_nothing() {
    run_on_machines("external");
}

#[test]
fn separate_components_run_an_application_without_admin_rights() {
    run_on_machines("components");
}

#[test]
fn the_directories_of_a_released_server_and_hub_open_whole() {
    run_on_machines("released");
}

#[test]
fn the_configuration_page_matches_the_help_texts() {
    let arguments = ["../dev/scripts/configuration.py", env!("CARGO_BIN_EXE_fairlead"), "--check"];
    let output = Command::new("python3").args(arguments).output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{stdout}{stderr}");
}

#[test]
fn each_runbook_repairs_the_store_that_it_describes() {
    let arguments = ["../e2e/manual/runbooks.py", env!("CARGO_BIN_EXE_fairlead")];
    let output = Command::new("python3").args(arguments).output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{stdout}{stderr}");
}

#[test]
fn the_controller_page_quotes_the_example() {
    let compact = |code: &str| code.split_whitespace().collect::<String>();
    let example = compact(&read("client/examples/controller.rs"));
    let excerpts = blocks(&read("docs/develop/writing-a-controller.md"), "rust");
    assert!(!excerpts.is_empty());
    for excerpt in excerpts {
        assert!(example.contains(&compact(&excerpt)), "not in client/examples/controller.rs:\n{excerpt}");
    }
}
