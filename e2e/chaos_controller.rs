//! `fairlead chaos run controller` as a command: the example operator, and subjects and workloads that cannot be tested.

use std::path::{Path, PathBuf};
use std::process::Command;

const EXAMPLE: &str = "../chaos-tests/plane/subject/example";
const WEBSITE: &str = "../chaos-tests/plane/subject/website";
const APPLY: &str = "{apply: {apiVersion: v1, kind: ConfigMap, metadata: {name: a}}}";

/// Runs the command, and checks its exit status and output. Returns its `--out`.
#[track_caller]
fn assert_run(args: &[&str], status: i32, expected: &[&str]) -> tempfile::TempDir {
    let out = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(env!("CARGO_BIN_EXE_fairlead"));
    let output = command.args(["chaos", "run", "controller", "--out"]).arg(out.path()).args(args).output();
    let output = output.expect("the binary runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(status), "{args:?}: {text}");
    expected.iter().for_each(|words| assert!(text.contains(words), "{args:?} lacks {words:?}: {text}"));
    out
}

#[track_caller]
fn assert_subject(subject: &str, workload: &str, status: i32, expected: &[&str]) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, workload).expect("the file is writable");
    assert_run(&["--subject", subject, "--workload", &file.path().to_string_lossy()], status, expected);
}

#[test]
fn a_wrong_command_line_or_workload_is_a_usage_error() {
    assert_run(&["--subject", "true"], 2, &["--workload"]);
    assert_run(&["--builtin", "nothing"], 2, &["replicaset"]);
    assert_run(&["--subject", "true", "--workload", "missing.yaml"], 2, &["cannot read missing.yaml"]);
    assert_subject("true", "steps: [{remove: {kind: Pod}}]", 2, &["step 1: unknown step `remove`"]);
    let rejected = format!("setup: [{{apiVersion: v1, kind: Pod, metadata: {{name: a}}}}]\nsteps: [{APPLY}]");
    assert_subject("true", &rejected, 2, &["setup (apply Pod a)", "spec.containers: Required value"]);
    let account = format!("serviceAccount: {{name: a}}\nsteps: [{APPLY}]");
    assert_subject("true", &account, 2, &["ServiceAccount default/a is not in `setup`"]);
}

#[test]
fn a_subject_that_exits_is_reported_with_its_output() {
    let workload = format!("steps: [{APPLY}]");
    assert_subject("echo no licence; exit 7", &workload, 3, &["exited", "exit status: 7", "no licence"]);
    assert_subject("no-such-operator", &workload, 4, &["no-such-operator", "not found"]);
}

#[test]
fn a_subject_that_never_connects_is_reported() {
    let workload = format!("settleSeconds: 0.1\ntimeoutSeconds: 1\nsteps: [{APPLY}]");
    assert_subject("sleep 600", &workload, 3, &["made no request", "$KUBECONFIG"]);
}

#[test]
fn a_subject_that_stops_working_is_reported_with_the_step() {
    // The namespace controller connects, and does nothing about a ConfigMap.
    let subject = format!(
        "'{}' controllers --kubeconfig=\"$KUBECONFIG\" --leader-elect=false --secure-port=0 --controllers=namespace",
        env!("CARGO_BIN_EXE_fairlead")
    );
    let wait = "{wait: {kind: ConfigMap, name: a, fields: {data.done: 'yes'}}}";
    let workload = format!("settleSeconds: 0.1\ntimeoutSeconds: 30\nsteps: [{APPLY}, {wait}]");
    assert_subject(&subject, &workload, 3, &["step 2 (wait for ConfigMap a) timed out", "data.done of a is not set"]);
}

#[test]
fn a_built_in_controller_survives_a_crash_and_a_relist() {
    assert_run(&["--builtin=replicaset", "--only=crash:1:create:pods:1,relist:1"], 0, &["2 passed, 0 failed"]);
}

/// Builds a Go program; `None` if the test has to be skipped.
fn build(source: &str, name: &str) -> Option<PathBuf> {
    let operator = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    // An old Go cannot even read `go.mod`.
    let module = Command::new("go").args(["list", "-m"]).current_dir(source).output();
    if !module.is_ok_and(|module| module.status.success()) {
        fairlead_dev::skip!("there is no Go here that is new enough");
        return None;
    }
    let built = Command::new("../dev/scripts/go-build.sh").arg(source).arg(&operator).status();
    assert!(built.is_ok_and(|status| status.success()), "{source} does not build");
    Some(operator)
}

#[test]
fn a_kubebuilder_project_runs_as_it_is_and_its_first_failure_is_reported() {
    if !Command::new("unshare").args(["--map-root-user", "--mount", "true"]).status().is_ok_and(|it| it.success()) {
        return fairlead_dev::skip!("there are no user namespaces here");
    }
    let Some(manager) = build(&format!("{WEBSITE}/cmd"), "website-operator") else { return };
    let flags = "--leader-elect --health-probe-bind-address=127.0.0.1:$CHAOS_PORT --webhook-port=$CHAOS_WEBHOOK_PORT";
    let subject = format!("--subject='{}' {flags} --mistake=stale-owner", manager.display());
    let only = "--only=conflict:5,stale:1:create:services,relist:1";
    let explanation = [
        "Only the cache of websites.example.fairlead.io is stale",
        "update changed deployments/default/shop: metadata.ownerReferences[0].uid",
        "the garbage collector removed deployments/default/shop",
        "asked for streaming lists",
        "1 passed, 1 failed, 0 inconclusive, 1 not tried",
    ];
    let workload = format!("--workload={WEBSITE}/chaos.yaml");
    let out = assert_run(&[&subject, &workload, only, "--jobs=2", "--fail-fast"], 1, &explanation);
    for directory in [out.path(), &out.path().join("controller/stale-1-create-services-1")] {
        let again = Command::new(env!("CARGO_BIN_EXE_fairlead")).args(["chaos", "report"]).arg(directory).output();
        assert_eq!(again.expect("the binary runs").status.code(), Some(1));
    }
    for ending in ["html", "xml", "json"] {
        let text =
            std::fs::read_to_string(out.path().join(format!("controller/controller.{ending}"))).expect("a report");
        for words in ["stale:1:create:services:1", "step 3 (patch Website shop)", "the subject starts", explanation[1]]
        {
            assert!(text.contains(words), "the {ending} lacks {words:?}");
        }
    }
}

#[test]
fn the_example_operators_stale_read_is_caught_and_its_fix_passes() {
    let Some(operator) = build(EXAMPLE, "example-operator") else { return };
    let workload = format!("{EXAMPLE}/workload.yaml");
    let run = |flag: &str, only: &str, status, expected: &[&str]| {
        let subject = format!("'{}' {flag}", operator.display());
        assert_run(&["--subject", &subject, "--workload", &workload, "--only", only, "--jobs=3"], status, expected);
    };
    let stale = "stale:3:delete:persistentvolumeclaims:1";
    let explanation = [
        "orders is being deleted; in fact it is gone",
        "data-orders: deleted 2 times, but once without faults",
        "without a UID precondition",
        "--only stale:3:delete:persistentvolumeclaims:1",
    ];
    run("", stale, 1, &explanation);
    run("--fixed", &format!("{stale},crash:3:delete,unobserved:1"), 0, &["3 passed, 0 failed, 0 inconclusive"]);
}
