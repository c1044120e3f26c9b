//! `fairlead chaos` as a command: its exit statuses and what it says. `store/cli/tests` has more on the store's scenarios.

use std::fs;
use std::process::Command;
use std::time::Duration;

use fairlead_chaos_tests::cluster::process::Port;
use fairlead_test_support::chaos::{assert_status, kept, run_on_one_thread};
use fairlead_test_support::wait::blocking;

#[test]
fn each_command_also_takes_the_stores_scenarios_and_histories() {
    let (folder, port) = (tempfile::tempdir().unwrap(), Port::reserve().unwrap());
    let (out, bad) = (folder.path().to_str().unwrap(), kept("watch-steps-back.jsonl"));
    assert_status(&["--help"], 0, "Exit status:");
    assert_status(&["list"], 0, "S-08");
    assert_status(&["list", "faults"], 0, "F-50");
    assert_status(&["run"], 2, "SCENARIO");
    assert_status(&["run", "S-99"], 2, "no scenario");
    assert_status(&["run", "soak"], 2, "--for");
    assert_status(&["run", "--endpoints", &port.address().to_string(), "--rate=0"], 2, "--rate must be");
    assert_status(&["check", &bad], 1, "goes back from revision 36 to 33");
    assert_status(&["report", &kept("mixed.jsonl"), "--out", out], 0, "mixed.html");
    assert_status(&["minimize", "--history", &bad, "--guarantee", "I-20", "--out", out], 0, "7 of 892 records");
}

#[test]
fn scenarios_of_the_control_plane_are_listed_and_say_what_they_lack() {
    assert_status(&["list", "scenarios"], 0, "withheld-pod-events");
    assert_status(&["list", "scenarios"], 0, "watch-across-snapshot");
    assert_status(&["list", "profiles"], 0, "uneven plane-short");
    assert_status(&["list", "guarantees"], 0, "I-67");
    assert_status(&["list", "faults"], 0, "F-95");
    assert_status(&["run", "election", "--seeds", "0"], 2, "--seeds");
    assert_status(&["run", "plane", "--for", "1m", "--seeds", "2"], 2, "--seeds");
    assert_status(&["run", "election", "--for", "1m"], 2, "--for");
    assert_status(&["sweep", "--help"], 0, "haproxy-sync");
    assert_status(&["sweep", "plane", "round-trip"], 2, "separate sweeps");
    assert_status(&["sweep", "plane", "--", "--etcd-servers=x"], 2, "only time-outs and limits");
    assert_status(&["run", "listwatch", "--target", "kubernetes=no-such-directory"], 4, "kube-apiserver");
    assert_status(&["run", "P-1", "--target", "apiserver=/bin/false"], 4, "cannot be the apiserver");
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().to_str().unwrap();
    assert_status(&["run", "P-1", "--target", "apiserver=/bin/true", "--out", out], 3, "apiserver-1 has exited");
}

/// Runs the manual's command that starts with these words, with `out` in place of its directory.
#[track_caller]
fn assert_documented(start: &str, out: &str, words: &str) {
    let mut lines =
        include_str!("../docs/chaos/running.md").lines().filter_map(|it| it.strip_prefix("$ fairlead chaos "));
    let line = lines.find(|line| line.starts_with(start)).expect("docs/chaos/running.md has this command");
    let args = line.split_whitespace().take_while(|word| *word != "#").map(|word| word.replacen("runs", out, 1));
    assert_status(&args.collect::<Vec<_>>().iter().map(String::as_str).collect::<Vec<_>>(), 0, words);
}

#[test]
fn a_run_of_the_control_plane_passes_and_its_history_is_checked_and_reported() {
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().to_str().unwrap();
    assert_documented("list", out, "plane-short");
    assert_documented("run plane-short", out, "4 faults");
    let history = folder.path().join("plane-short-fairlead-1.plane.jsonl");
    let path = history.to_str().unwrap();
    assert_documented("check", out, "I-67");
    assert_status(&["replay", &path.replace(".plane.jsonl", ".jsonl")], 2, "plane-short-fairlead-1.plane.jsonl");
    assert_status(&["minimize", path], 2, "violates a guarantee");
    assert_documented("report", out, "index.html");
    let index = fs::read_to_string(folder.path().join("index.html")).unwrap();
    assert!(index.contains("plane-short-fairlead-1.plane.html") && index.contains("plane-short-fairlead-1.html"));

    let report = fs::read_to_string(history.with_extension("html")).unwrap();
    assert!(report.contains(" worker thread"), "the report names the number of threads");

    let text = fs::read_to_string(&history).unwrap();
    let (header, _) = text.split_once('\n').unwrap();
    fs::write(&history, format!("{header}\nnonsense\n")).unwrap();
    assert_status(&["check", path], 3, "line 2");
}

#[test]
fn work_goes_on_on_one_thread_behind_the_manuals_haproxy_when_a_member_dies() {
    let folder = tempfile::tempdir().unwrap();
    let (status, said) = run_on_one_thread("haproxy-short", folder.path());
    assert!(status == Some(0) && said.contains("1 fault"), "{status:?}: {said}");
}

#[test]
fn a_planted_bug_of_the_control_plane_is_found() {
    let folder = tempfile::tempdir().unwrap();
    assert_status(&["planted", "nonsense"], 2, "unknown planted bug");
    assert_status(
        &["planted", "cache-drops-delete", "--out", folder.path().to_str().unwrap()],
        0,
        "1 of 1 planted bugs found",
    );
    let runs = folder.path().join("cache-drops-delete");
    // A seed that missed the bug can violate another guarantee: a list may show a drop that no watch does.
    let args = ["minimize", "--history", runs.to_str().unwrap(), "--guarantee", "watch-complete", "--for", "5s"];
    assert_status(&args, 0, ".min.plane.html");
}

#[test]
fn real_containers_match_the_history_and_none_is_left() {
    if let Some(obstacle) = crate::dev::containers::obstacle() {
        return fairlead_dev::skip!("{obstacle}");
    }
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().to_str().unwrap();
    assert_status(&["run", "containers-agent-crash", "--out", out, "--keep", out], 0, "5 faults");
    assert_eq!(processes_in(out), [""; 0]);
}

/// The processes whose command line names this directory.
fn processes_in(directory: &str) -> Vec<String> {
    let lines =
        fs::read_dir("/proc").expect("Linux").flatten().filter_map(|entry| fs::read(entry.path().join("cmdline")).ok());
    lines
        .map(|line| String::from_utf8_lossy(&line).replace('\0', " "))
        .filter(|line| line.contains(directory))
        .collect()
}

fn wait_until(what: &str, condition: impl FnMut() -> bool) {
    assert!(blocking(Duration::from_secs(180), condition), "{what}");
}

#[test]
fn an_interrupted_run_of_the_control_plane_leaves_no_process_and_no_data() {
    let (out, temporary) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let directory = temporary.path().to_str().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_fairlead"));
    command.args(["chaos", "run", "withheld-pod-events", "--out"]).arg(out.path()).env("TMPDIR", directory);
    let mut run = command.spawn().unwrap();
    wait_until("a node agent starts", || processes_in(directory).iter().any(|line| line.contains(" nodeagent ")));
    rustix::process::kill_process(rustix::process::Pid::from_child(&run), rustix::process::Signal::INT).unwrap();
    assert_eq!(run.wait().unwrap().code(), Some(130));
    wait_until("all processes end", || processes_in(directory).is_empty());
    assert_eq!(fs::read_dir(directory).unwrap().count(), 0);
}
