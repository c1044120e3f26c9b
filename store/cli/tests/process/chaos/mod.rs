//! `etcd chaos` as a command: its exit statuses and what it says. The runs themselves are in `cluster/smoke.rs`.

mod program;
mod sweep;

use std::fs;

use fairlead_test_support::chaos::{assert_status, kept, run_on_one_thread};

#[test]
fn exit_statuses_tell_usage_from_what_is_missing_and_from_what_cannot_be_judged() {
    assert_status(&["--help"], 0, "Exit status:");
    assert_status(&["list"], 0, "S-08");
    assert_status(&["list", "faults"], 0, "F-50");
    assert_status(&["run"], 2, "SCENARIO");
    assert_status(&["run", "S-99"], 2, "no scenario");
    assert_status(&["run", "S-03"], 2, "failpoints");
    assert_status(&["run", "soak"], 2, "--for");
    assert_status(&["run", "short", "--target", "nobody"], 4, "no target");
    assert_status(&["run", "upgrade"], 4, "--upgrade-from");
    assert_status(&["run", "upgrade", "--upgrade-from", "no-such-binary"], 4, "no-such-binary");
    assert_status(
        &["run", "upgrade", "--upgrade-from", "/bin/echo", "--target", "echo=/bin/echo"],
        4,
        "the target itself",
    );
    assert_status(&["check", "no-such-history"], 3, "no-such-history");
}

#[test]
fn scenarios_of_the_control_plane_are_referred_to_fairlead() {
    for name in ["plane-short", "listwatch", "withheld-pod-events"] {
        assert_status(&["run", name], 2, "`fairlead`");
    }
    assert_status(&["run", "election"], 2, "etcd chaos: ");
}

#[test]
fn under_any_name_it_tests_itself_suggests_itself_and_is_not_taken_for_etcd() {
    let directory = tempfile::tempdir().unwrap();
    let run = |name: &str, arguments: &[&str]| {
        let link = directory.path().join(name);
        std::os::unix::fs::symlink(crate::PROGRAM, &link).unwrap();
        let mut command = std::process::Command::new(link);
        command.arg("chaos").args(arguments).current_dir(&directory).env("XDG_CACHE_HOME", directory.path());
        command.env("PATH", directory.path()).env_remove("FAIRLEAD_BIN").env_remove("FAIRLEAD_ETCD_BIN");
        String::from_utf8(command.output().unwrap().stdout).unwrap()
    };
    let doctor = run("etcd", &["doctor"]);
    assert!(doctor.contains(&format!(" at {}\n", fs::canonicalize(crate::PROGRAM).unwrap().display())), "{doctor}");
    assert!(doctor.contains("no   target etcd ") && doctor.contains("own etcd does not count"), "{doctor}");
    fs::copy(kept("mixed.jsonl"), directory.path().join("mixed.jsonl")).unwrap();
    run("etcd-new", &["report", "mixed.jsonl"]);
    assert!(fs::read_to_string(directory.path().join("mixed.html")).unwrap().contains("etcd-new chaos check"));
}

#[test]
fn a_history_of_the_control_plane_is_rejected_or_in_a_directory_skipped() {
    let directory = tempfile::tempdir().unwrap();
    let plane = directory.path().join("a.plane.jsonl");
    fs::write(&plane, r#"{"format":"fairlead-plane-history/1"}"#).unwrap();
    for command in ["check", "report", "replay", "minimize"] {
        assert_status(&[command, plane.to_str().unwrap()], 2, "needs `fairlead`");
    }
    fs::copy(kept("mixed.jsonl"), directory.path().join("b.jsonl")).unwrap();
    assert_status(&["report", directory.path().to_str().unwrap()], 3, "skipped");
    assert!(directory.path().join("b.html").exists() && !directory.path().join("index.html").exists());
    assert_status(&["minimize", "--history", directory.path().to_str().unwrap()], 2, "skipped");
}

/// libfaketime calls `free` before the binary's allocator is set up, and the allocator asks it for the time.
#[test]
fn members_run_on_one_thread_under_the_library_that_moves_their_clocks() {
    let folder = tempfile::tempdir().unwrap();
    let (status, said) = run_on_one_thread("clocks", folder.path());
    assert!(said.contains("2 faults"), "{said}");
    // A machine that stalls may miss the minimum rate of traffic. Nothing else may be in doubt.
    let is_about_rate = |line: &str| line.split("; ").all(|reason| reason.contains("operations per second"));
    let doubts: Vec<&str> =
        said.lines().filter(|line| line.starts_with(' ') && !line.contains(folder.path().to_str().unwrap())).collect();
    let was_slow = status == Some(3) && matches!(doubts[..], [line] if is_about_rate(line));
    assert!(status == Some(0) || was_slow, "{status:?}: {said}");
}

#[test]
fn a_report_is_a_page_with_junit_and_json_beside_it_and_ends_with_the_verdict() {
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().to_str().unwrap();
    assert_status(&["report", out], 2, "contains no history");
    assert_status(&["report", &kept("mixed.jsonl"), "--out", out], 0, "mixed.html");
    assert_status(&["report", &kept("watch-steps-back.jsonl"), "--out", out], 1, "I-20");
    for (file, words) in [
        ("mixed.html", "\u{2713} passed"),
        ("mixed.xml", "failures=\"0\""),
        ("mixed.json", "\"verdict\": \"pass\""),
        ("watch-steps-back.html", "watch 1 goes back from revision 36 to 33"),
        ("watch-steps-back.xml", "failures=\"2\""),
        ("watch-steps-back.json", "\"verdict\": \"violated\""),
    ] {
        let text = fs::read_to_string(folder.path().join(file)).unwrap();
        assert!(text.contains(words), "{file}");
    }
    fs::copy(kept("mixed.jsonl"), folder.path().join("again.jsonl")).unwrap();
    assert_status(&["report", out], 0, "index.html");
    assert!(fs::read_to_string(folder.path().join("index.html")).unwrap().contains("href=\"again.html\""));
}

#[test]
fn a_history_is_cut_down_to_the_records_that_show_it_and_those_show_it_alone() {
    let folder = tempfile::tempdir().unwrap();
    let (out, bad) = (folder.path().to_str().unwrap(), kept("watch-steps-back.jsonl"));
    let minimize = ["minimize", "--history", &bad, "--guarantee", "I-20", "--out", out];
    assert_status(&minimize, 0, "7 of 892 records reproduce the violation");
    let small = folder.path().join("watch-steps-back.min.jsonl");
    assert_eq!(fs::read_to_string(&small).unwrap().lines().count(), 1 + 7);
    assert_status(&["check", small.to_str().unwrap()], 1, "goes back from revision 36 to 33");
    assert!(folder.path().join("watch-steps-back.min.html").exists());
    assert_status(&["minimize", "--history", &kept("mixed.jsonl")], 2, "violates a guarantee");
    assert_status(&["minimize", "--history", &bad, "--guarantee", "I-05"], 2, "violates I-05");
    assert_status(&["minimize", &bad, "--out", out], 3, "no plan");
}
