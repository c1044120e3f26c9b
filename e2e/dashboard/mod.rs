//! The dashboard in headless Chromium. The cases are in `cases.py` and `truthful.py`, a class for each test here.

use std::process::Command;

/// Debian's Selenium is installed for Debian's Python.
const PYTHON: &str = "/usr/bin/python3";

/// The cases of `Contexts` for faults that lost data or let someone in. `make test` runs only these.
const CONTEXTS_SAMPLE: [&str; 5] = [
    "Contexts.test_a_switch_affects_only_its_tab",
    "Contexts.test_a_tab_does_not_follow_its_contexts_name_to_another_cluster",
    "Contexts.test_a_fix_reaches_the_cluster_that_is_shown",
    "Contexts.test_another_users_token_is_not_picked_up",
    "Contexts.test_an_edit_changes_only_what_the_user_changed",
];

fn run(class: &str) {
    run_cases("cases.py", &[class]);
}

fn run_cases(file: &str, names: &[&str]) {
    let succeeds =
        |program: &str, args: &[&str]| Command::new(program).args(args).output().is_ok_and(|out| out.status.success());
    if !succeeds(PYTHON, &["-c", "import selenium"]) || !succeeds("chromedriver", &["--version"]) {
        return fairlead_dev::skip!("needs Debian's chromium, chromium-driver and python3-selenium");
    }
    let mut command = Command::new(PYTHON);
    command
        .args(["-B", &format!("../e2e/dashboard/{file}"), "-v"])
        .args(names)
        .env("FAIRLEAD_BIN", crate::settings::program());
    let output = command.output().expect("Python runs");
    let report = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{report}");
    if let Some((_, reason)) = report.lines().find_map(|line| line.split_once("skipped '")) {
        fairlead_dev::skip!("{}", reason.trim_end_matches('\''));
    }
}

#[test]
fn pages_and_actions_work_for_an_administrator_and_a_user_of_one_namespace() {
    run("Cluster");
}

#[test]
fn two_contexts_stay_apart_and_logins_edits_and_summaries_work() {
    let is_quick = std::env::var_os("FAIRLEAD_QUICK").is_some();
    run_cases("cases.py", if is_quick { &CONTEXTS_SAMPLE } else { &["Contexts"] });
}

#[test]
fn the_demos_buttons_inject_faults_and_pages_recover() {
    run("Faults");
}

#[test]
fn a_store_alone_works_on_etcd_and_requests_are_checked() {
    run("StoreAlone");
}

#[test]
fn a_federations_hub_shows_what_runs_where() {
    run("Federation");
}

#[test]
fn keys_and_values_are_shown_as_they_are_stored() {
    run_cases("truthful.py", &["Values"]);
}

#[test]
fn no_page_hides_a_store_that_fails() {
    run_cases("truthful.py", &["StoreHealth", "Members"]);
}

#[test]
fn the_report_of_a_chaos_run_agrees_with_its_history() {
    run_cases("truthful.py", &["Report"]);
}

#[test]
fn typed_text_and_actions_outlast_faults() {
    run_cases("truthful.py", &["Objects"]);
}
