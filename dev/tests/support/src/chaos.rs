//! Runs `chaos` of the binary under test.

use std::path::Path;
use std::process::{Command, Output};

fn chaos(args: &[&str]) -> Output {
    Command::new(crate::binary()).arg("chaos").args(args).output().expect("the binary runs")
}

#[track_caller]
pub fn assert_status(args: &[&str], status: i32, words: &str) {
    let output = chaos(args);
    let said = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(status), "{args:?}: {said}");
    assert!(said.contains(words), "{args:?}: {said}");
}

/// Runs a scenario with one thread in each process, and checks that its report says so. Returns the exit status and the output.
pub fn run_on_one_thread(scenario: &str, out: &Path) -> (Option<i32>, String) {
    let (variable, value) = crate::settings::one_thread();
    let mut command = Command::new(crate::binary());
    command.args(["chaos", "run", scenario, "--out"]).arg(out).env(variable, value);
    let output = command.output().expect("the binary runs");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let report = said.lines().find_map(|line| line.strip_prefix("report: ")).expect(&said);
    let report = std::fs::read_to_string(report).expect(&said);
    assert!(report.contains(" with 1 worker thread"), "{said}");
    (output.status.code(), said)
}

/// A history that is kept in the tree.
pub fn kept(name: &str) -> String {
    let path = crate::top().join("chaos-tests/histories").join(name);
    path.to_str().expect("the tree has a name").to_owned()
}
