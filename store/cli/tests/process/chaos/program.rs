//! `etcd chaos run program`: each mistake of the example subjects is found by its fault, and the correct ones are never blamed.

use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::process::{Command, Stdio};

use fairlead_store::base::shell::quoted_path;
use fairlead_test_support::binary;
use fairlead_test_support::chaos::assert_status;

const SUBJECTS: &str = "../../chaos-tests/program/subjects";
/// Each mistake with its fault, and words of the explanation.
const MISTAKES: [(&str, &str, &str); 4] = [
    ("unfenced-write", "pause-leader", "A deposed leader wrote"),
    ("unchecked-campaign", "pause-waiters", "it was never elected"),
    ("watch-from-now", "compact", "watch began at \"now\""),
    ("relist-keeps-deleted", "compact", "the cache keeps the keys that the list lacks"),
];
/// Writes through `$endpoints`, and reports nothing.
const WRITER: &str = r#"while :; do etcdctl --endpoints "$endpoints" --command-timeout 1s put /a b; sleep 0.5; done"#;
/// Checks that it leads, and then writes, but far less often than it acts.
const RARE_WRITER: &str = r#"
e() { etcdctl --endpoints "$CHAOS_ENDPOINTS" "$@"; }
token() { e get /e -w fields | awk '/CreateRevision/ {print $3}'; }
lease=$(e lease grant 3 | cut -d' ' -f2)
e lease keep-alive "$lease" &
until printf 'create("/e") = "0"\n\nput /e x --lease=%s\n\n\n' "$lease" | e txn | grep -q SUCCESS; do sleep 1; done
own=$(token) count=0
while [ "$(token)" = "$own" ]; do
    echo "act /e $own" >>"$CHAOS_REPORT"
    sleep 0.3
    [ $((count % 20)) != 1 ] || e put /state "$own:"
    count=$((count + 1))
done"#;

/// Runs the command, checks its exit status, and returns its output.
#[track_caller]
fn run(subject: &str, args: &[&str], status: i32) -> String {
    let out = tempfile::tempdir().unwrap();
    let mut command = Command::new(binary());
    command.args(["chaos", "run", "program", "--subject", subject, "--out"]).arg(out.path()).args(args);
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    println!("{subject} {args:?}\n{text}");
    assert_eq!(output.status.code(), Some(status), "{subject} {args:?}: {text}");
    for ending in ["html", "json", "xml"] {
        assert_eq!(out.path().join("program/program").with_extension(ending).is_file(), status != 4);
    }
    text
}

#[track_caller]
fn assert_run(subject: &str, args: &[&str], status: i32, words: &str) {
    let text = run(subject, args, status);
    assert!(text.contains(words), "{subject} {args:?} lacks {words:?}: {text}");
}

#[track_caller]
fn succeed(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}

fn rust() -> String {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    succeed(cargo.args(["build", "--quiet", "--locked", "--package=fairlead-etcd-client", "--example=subject"]));
    quoted_path(&binary().with_file_name("examples/subject"))
}

fn assert_mistakes_are_found(subject: &str, target: &str, seeds: usize) {
    for (mistake, fault, words) in MISTAKES {
        let args = ["--target", target, "--only", fault, "--seeds", &seeds.to_string()];
        let text = run(&format!("{subject} --mistake {mistake}"), &args, 1);
        assert_eq!(text.matches(words).count(), seeds, "{mistake}: {text}");
        assert!(text.contains("Timeline:") && text.contains(&format!("--only {fault} --seed 1\n")), "{text}");
    }
}

fn assert_passes(subject: &str, target: &str) {
    // The line would go on if a rule had not been exercised.
    assert_run(subject, &["--target", target], 0, "7 passed, 0 violated, 0 inconclusive\n");
}

#[test]
fn a_wrong_command_line_is_a_usage_error() {
    let run = |args: &[&str], status, words| assert_status(&[&["run", "program"], args].concat(), status, words);
    run(&["--list"], 0, "pause-waiters");
    run(&[], 2, "needs --subject");
    run(&["--subject=true", "--only=pause"], 2, "expected pause-leader");
    run(&["--subject=true", "--replicas=1"], 2, "2..=9");
    run(&["--subject=true", "--for=1s"], 2, "takes no --for");
    run(&["--subject=true", "--recovery-timeout=0s"], 2, "between 1s and 1h");
    assert_status(&["run", "short", "--replicas=3"], 2, "are for `run program`");
}

/// The child leaves the process group, loses its parent and stops. It holds the output open for as long as it lives.
#[test]
fn the_keeper_kills_an_escaped_child_when_the_replica_or_the_suite_ends() {
    let child = "(setsid sh -c 'echo started; kill -STOP $$; echo survived' &)";
    for (rest, status) in [("sleep 600", 137), ("until [ -e \"$SEEN\" ]; do sleep 0.05; done; exit 7", 7)] {
        let directory = tempfile::tempdir().unwrap();
        let mut command = Command::new(binary());
        command.args(["chaos", "keep-replica", &format!("{child}; {rest}")]).env("SEEN", directory.path().join("seen"));
        let mut keeper = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let (mut output, mut text) = (BufReader::new(keeper.stdout.take().unwrap()), String::new());
        output.read_line(&mut text).unwrap();
        std::fs::write(directory.path().join("seen"), "").unwrap();
        if status == 137 {
            drop(keeper.stdin.take());
        }
        output.read_to_string(&mut text).unwrap();
        assert_eq!((text.as_str(), keeper.wait().unwrap().code()), ("started\n", Some(status)));
    }
}

#[test]
fn etcdctl_passes_a_compaction_through_its_wrapper() {
    let wrapper = quoted_path(&Path::new(SUBJECTS).join("etcdctl-elect.sh"));
    assert_run(
        &wrapper,
        &["--only=compact", "--replicas=2"],
        0,
        "1 passed, 0 violated, 0 inconclusive; not checked: fencing",
    );
}

#[test]
fn subjects_in_rust_are_judged_rightly_in_five_seeds() {
    let subject = rust();
    assert_mistakes_are_found(&subject, "fairlead", 5);
    assert_passes(&subject, "fairlead");
}

#[test]
fn subjects_that_seldom_write_are_paused_in_a_write() {
    assert_run(RARE_WRITER, &["--only=pause-leader", "--replicas=2"], 1, "A deposed leader wrote");
}

#[test]
fn subjects_that_never_step_down_are_blamed() {
    let repeat_first_act =
        r#"while sleep 0.3; do act=$(grep -m1 ^act "$CHAOS_REPORT"); echo "$act" >>"$CHAOS_REPORT"; done"#;
    let args = ["--only=pause-leader", "--replicas=2", "--recovery-timeout=5s"];
    assert_run(&format!("{} & {repeat_first_act}", rust()), &args, 1, "never stopped acting as the leader");
}

#[test]
fn subjects_that_merge_changes_are_not_blamed() {
    // Passes on the latest cache line every 300 ms, and only if the keys differ.
    let merge = r#"while sleep 0.3; do
        set -- $(grep -s ^cache "$CHAOS_DIR/all" | tail -1)
        [ "$3" = "$digest" ] || echo "$@" >>"$CHAOS_REPORT"
        digest=$3
    done"#;
    let subject = format!(r#"CHAOS_REPORT="$CHAOS_DIR/all" {} & {merge}"#, rust());
    assert_run(&subject, &["--only=lost-response", "--replicas=2"], 0, "1 passed");
}

#[test]
fn subjects_that_cannot_start_leave_no_earlier_report() {
    let out = tempfile::tempdir().unwrap();
    let earlier = out.path().join("program/program.xml");
    std::fs::create_dir(out.path().join("program")).unwrap();
    std::fs::write(&earlier, "").unwrap();
    let args = ["run", "program", "--subject=no-such-program", "--only=compact", "--out", out.path().to_str().unwrap()];
    assert_status(&args, 4, "not found");
    assert!(!earlier.exists());
}

#[test]
fn subjects_in_rust_are_judged_rightly_on_etcd() {
    let subject = rust();
    assert_mistakes_are_found(&subject, "etcd", 1);
    assert_passes(&subject, "etcd");
}

#[test]
fn subjects_in_go_are_judged_rightly() {
    let (source, program) =
        (Path::new(SUBJECTS).join("go"), Path::new(env!("CARGO_TARGET_TMPDIR")).join("chaos-subject"));
    // An old Go cannot even read `go.mod`.
    if !Command::new("go").args(["list", "-m"]).current_dir(&source).output().is_ok_and(|it| it.status.success()) {
        return fairlead_dev::skip!("there is no Go here that is new enough");
    }
    succeed(Command::new("../../dev/scripts/go-build.sh").arg(source).arg(&program));
    assert_mistakes_are_found(&quoted_path(&program), "fairlead", 1);
    assert_passes(&quoted_path(&program), "fairlead");
}

#[test]
fn subjects_in_python_are_judged_rightly() {
    let (source, environment) =
        (Path::new(SUBJECTS).join("python"), Path::new(env!("CARGO_TARGET_TMPDIR")).join("python-aetcd"));
    let python = environment.join("bin/python");
    succeed(Command::new("python3").args(["-m", "venv"]).arg(&environment));
    let install = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--requirement"];
    succeed(Command::new(&python).args(install).arg(source.join("requirements.txt")));
    let subject = format!("{} {}", quoted_path(&python), quoted_path(&source.join("subject.py")));
    assert_mistakes_are_found(&subject, "fairlead", 1);
    assert_passes(&subject, "fairlead");
}

#[test]
fn subjects_without_a_report_are_judged_for_progress() {
    let args = ["--only=kill-store-leader", "--replicas=2", "--no-report", "--recovery-timeout=10s"];
    let all = format!("endpoints=$CHAOS_ENDPOINTS; {WRITER}");
    assert_run(&all, &args, 0, "not checked: fencing");
    assert_run(&all, &args[..2], 3, "pass --no-report");
    let first = format!("endpoints=${{CHAOS_ENDPOINTS%%,*}}; {WRITER}");
    assert_run(&first, &args, 1, "no replica went on writing to the store");
}

#[test]
fn subjects_that_cannot_be_judged_are_not_blamed() {
    let args = ["--only=lost-response", "--replicas=2", "--no-report"];
    assert_run("no-such-program", &args, 4, "no-such-program: not found");
    assert_run("echo no licence; exit 7", &args, 3, "no licence");
    assert_run("echo leader >>$CHAOS_REPORT; sleep 600", &args, 3, "line 1, \"leader\": expected `act NAME TOKEN`");
    assert_run("head -c 65M /dev/zero; sleep 600", &args, 3, "wrote more than 64 MiB");
    assert_run("sleep 600", &[&args[..], &["--recovery-timeout=1s"]].concat(), 3, "sent nothing to $CHAOS_ENDPOINTS");
    let members = "etcdctl --endpoints $CHAOS_ENDPOINTS member list | awk -F', ' '{print $5}' | paste -sd,";
    assert_run(&format!("endpoints=$({members}); {WRITER}"), &args, 3, "bypassed its proxies");
}
