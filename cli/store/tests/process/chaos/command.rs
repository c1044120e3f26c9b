//! Runs `chaos` of the binary under test.

use std::path::Path;
use std::process::{Command, Output};

fn chaos(args: &[&str]) -> Output {
    Command::new(crate::PROGRAM).arg("chaos").args(args).output().expect("the binary runs")
}

#[track_caller]
pub(super) fn assert_status(args: &[&str], status: i32, words: &str) {
    let output = chaos(args);
    let said = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(status), "{args:?}: {said}");
    assert!(said.contains(words), "{args:?}: {said}");
}

/// libfaketime calls `free` before the binary's allocator is set up, and the allocator asks it for the time.
pub(super) fn assert_clocks_pass() {
    let folder = tempfile::tempdir().unwrap();
    let output = chaos(&["run", "clocks", "--out", folder.path().to_str().unwrap()]);
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(said.contains("2 faults"), "{said}");
    // A machine that stalls may miss the minimum rate of traffic. Nothing else may be in doubt.
    let is_about_rate = |line: &str| line.split("; ").all(|reason| reason.contains("operations per second"));
    let doubts: Vec<&str> =
        said.lines().filter(|line| line.starts_with(' ') && !line.contains(folder.path().to_str().unwrap())).collect();
    let was_slow = output.status.code() == Some(3) && matches!(doubts[..], [line] if is_about_rate(line));
    assert!(output.status.success() || was_slow, "{}: {said}", output.status);
}

/// A history that is kept in the tree.
pub(super) fn kept(name: &str) -> String {
    let path = Path::new(crate::TOP).join("chaos-tests/histories").join(name);
    path.to_str().expect("the tree has a name").to_owned()
}
