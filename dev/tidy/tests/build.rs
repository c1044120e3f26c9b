//! Checks of the build itself: what a release contains, the test runner and the lint.

use std::process::Command;

/// Features that only tests may have.
const TEST_FEATURES: [&str; 3] = ["failpoints", "planted", "test-util"];
const RUNNER_TESTS: &str =
    "-B -m unittest discover --start-directory=dev/scripts/runner --top-level-directory=dev/scripts";

#[track_caller]
fn run(program: &str, arguments: &str) -> String {
    let output = Command::new(program).args(arguments.split(' ')).current_dir("../..").output().expect("it starts");
    assert!(output.status.success(), "{program} {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("the output is text")
}

/// Those of [`TEST_FEATURES`] that any crate has when cargo follows `edges` from `packages`.
fn test_features(packages: &str, edges: &str) -> Vec<&'static str> {
    let tree = run(env!("CARGO"), &format!("tree --locked --prefix=none --format={{f}} --edges={edges} {packages}"));
    TEST_FEATURES.into_iter().filter(|feature| tree.split([',', ' ', '\n']).any(|word| word == *feature)).collect()
}

#[test]
fn no_release_has_a_feature_for_tests() {
    // The harness is a library for tests, which no program links.
    let workspace = "--workspace --exclude=fairlead-harness";
    for packages in ["--package=fairlead-cli", "--package=fairlead-store-cli", workspace] {
        assert_eq!(test_features(packages, "normal,build"), [""; 0], "a release build of {packages}");
        assert_eq!(test_features(packages, "normal,build,dev"), TEST_FEATURES, "the tests of {packages}");
    }
}

#[test]
fn the_test_runner_selects_and_resumes() {
    run("python3", &format!("{RUNNER_TESTS} --pattern=test_runner.py"));
}

#[test]
fn the_test_runner_has_a_meter_and_consistent_parts() {
    run("python3", &format!("{RUNNER_TESTS} --pattern=test_parts.py"));
}

#[test]
fn the_lint_finds_mistakes_in_new_python_and_shell_files() {
    run("python3", "-B dev/scripts/tests/test_lint_scripts.py Scripts");
}

#[test]
fn the_lint_finds_mistakes_in_new_go_files() {
    if Command::new("go").arg("version").output().is_err() {
        return println!("skipped: Go is not installed");
    }
    run("python3", "-B dev/scripts/tests/test_lint_scripts.py Go");
}
