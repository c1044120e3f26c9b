//! Runs the simulation's program: a seed repeats, seeds differ, planted bugs are found, and bad arguments are rejected.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::tempdir;

const PLANTED: &str = "FAIRLEAD_PLANTED_PLANE";

/// Returns the exit status, and all that was printed.
fn simulate(out: &Path, arguments: &str, bug: Option<&str>) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_fairlead-plane-sim"));
    command.args(arguments.split_whitespace()).arg("--out").arg(out).env_remove(PLANTED);
    let output = command.envs(bug.map(|bug| (PLANTED, bug))).output().expect("the program starts");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[test]
fn a_seed_gives_the_same_history_with_or_without_logs_and_another_seed_does_not() {
    let run = |seed: u64, more: &str| {
        let out = tempdir().unwrap();
        let (status, printed) = simulate(out.path(), &format!("--seed={seed} {more}"), None);
        assert_eq!(status, Some(0), "{printed}");
        (fs::read_to_string(out.path().join(format!("plane-small-simulated-{seed}.plane.jsonl"))).unwrap(), printed)
    };
    let ((first, _), (again, log), (other, _)) = (run(1, ""), run(1, "--log=info"), run(2, ""));
    assert!(log.contains("apiserver-2") && log.contains("store-1"), "{log}");
    assert_eq!(first.lines().zip(again.lines()).find(|(first, again)| first != again), None);
    assert_eq!(first.len(), again.len());
    // The headers differ in any case.
    assert!(first.lines().skip(1).ne(other.lines().skip(1)));
}

#[test]
fn several_seeds_pass_and_leave_no_files() {
    let out = tempdir().unwrap();
    let (status, printed) = simulate(out.path(), "--seed=3 --seeds=2 --jobs=2 --false-deaths", None);
    assert_eq!(status, Some(0), "{printed}");
    assert!(printed.contains("seed 4: passed") && printed.contains("2 of 2 seeds passed"), "{printed}");
    assert_eq!(fs::read_dir(out.path()).unwrap().count(), 0);
}

#[test]
fn a_planted_bug_is_found_and_its_history_is_kept() {
    let out = tempdir().unwrap();
    let (status, printed) = simulate(out.path(), "lost-delete-event --seeds=2 --jobs=2", Some("cache-drops-delete"));
    assert_eq!(status, Some(1), "{printed}");
    assert!(printed.contains("watch-complete"), "{printed}");
    let mut files = fs::read_dir(out.path()).unwrap().map(|entry| entry.unwrap().path());
    let history = files.find(|path| path.extension().is_some_and(|extension| extension == "jsonl")).unwrap();
    assert!(history.with_extension("html").exists());
}

#[test]
fn a_dead_leader_is_replaced_at_once_and_a_false_death_is_safe() {
    for arguments in ["prompt-takeover", "unfenced-apiserver"] {
        let (status, printed) = simulate(tempdir().unwrap().path(), arguments, None);
        assert_eq!(status, Some(0), "{arguments}: {printed}");
    }
}

#[test]
fn two_acting_leaders_are_found() {
    let (status, printed) = simulate(tempdir().unwrap().path(), "unfenced-apiserver", Some("fence-not-required"));
    assert!(status == Some(1) && printed.contains("took effect after"), "{printed}");
}

#[test]
fn a_federation_survives_a_fail_over_and_a_restored_hub() {
    let (status, printed) = simulate(tempdir().unwrap().path(), "federation", None);
    assert!(status == Some(0) && printed.contains("Restore"), "{printed}");
}

#[test]
fn users_edits_of_a_federation_lose_no_claim() {
    let (status, printed) = simulate(tempdir().unwrap().path(), "federation-edits", None);
    assert_eq!(status, Some(0), "{printed}");
}

#[test]
fn bad_arguments_are_rejected() {
    let out = tempdir().unwrap();
    let cases = [
        ("no-such", "there is no scenario"),
        ("restore-with-bump", "needs real processes"),
        ("--seeds=0", "invalid value"),
        ("--seed=18446744073709551615 --seeds=2", "too large"),
    ];
    for (arguments, message) in cases {
        let (status, printed) = simulate(out.path(), arguments, None);
        assert!(status == Some(2) && printed.contains(message), "{arguments}: {status:?} {printed}");
    }
}
