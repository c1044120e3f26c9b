//! The chaos histories that 0.5.0 recorded still open, keep their verdicts, and hold their whole plans.
//!
//! They are those of `fairlead chaos run short plane-short`, packed with tar.
//! Seeds also give the plans that they gave in 0.6.0.

use std::path::Path;
use std::process::Command;

use fairlead_chaos_tests::run as store;
use fairlead_chaos_tests::scenario::{self, Setting};
use fairlead_plane_run as plane;
use serde_json::Value;
use tempfile::TempDir;

fn unpack() -> TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    let mut tar = Command::new("tar");
    tar.args(["-xzf", "../e2e/fixtures/fcb3491a/histories.tar.gz", "-C"]).arg(directory.path());
    assert!(tar.status().expect("tar runs").success());
    directory
}

fn recorded_plan(path: &Path) -> Value {
    let text = std::fs::read_to_string(path).expect("the history can be read");
    let mut header: Value = serde_json::from_str(text.lines().next().expect("a header")).expect("JSON");
    header["plan"].take()
}

#[test]
fn history_of_the_store_passes_and_keeps_its_plan() {
    let directory = unpack();
    let path = directory.path().join("short-fairlead-1.jsonl");
    let (verdict, judged) = store::check_file(&path).unwrap();
    assert_eq!(verdict, store::Verdict::Pass, "{judged:#?}");
    assert_eq!(serde_json::to_value(store::replay_plan(&path).unwrap()).unwrap(), recorded_plan(&path));
}

#[test]
fn history_of_the_control_plane_passes_and_keeps_its_plan() {
    let directory = unpack();
    let path = directory.path().join("plane-short-fairlead-1.plane.jsonl");
    assert_eq!(plane::check_file(&path).unwrap().verdict(), store::Verdict::Pass);
    assert_eq!(serde_json::to_value(plane::replay_plan(&path).unwrap()).unwrap(), recorded_plan(&path));
}

/// Each line of the fixture is the plan in the header of a history of `fairlead chaos run SCENARIO --seed N`.
/// A change that gives a seed another plan belongs in the changelog, because users keep the seeds of their failures.
#[test]
fn seeds_give_the_plans_of_0_6_0() {
    let plans = std::fs::read_to_string("../e2e/fixtures/2220ecaf/plans.jsonl").unwrap();
    assert!(!plans.is_empty());
    for line in plans.lines() {
        let recorded: Value = serde_json::from_str(line).unwrap();
        let (name, seed) = (recorded["scenario"].as_str().unwrap(), recorded["seed"].as_u64().unwrap());
        let planned = match plane::scenario::find(name) {
            Some(scenario) => serde_json::to_value(scenario.plan(seed)),
            None => serde_json::to_value(scenario::find(name).unwrap().plan(&Setting { seed, ours: true }, None)),
        };
        assert_eq!(planned.unwrap(), recorded, "{name} with the seed {seed}");
    }
}
