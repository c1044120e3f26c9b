//! `chaos sweep` on real members.

use std::path::Path;

use tokio::process::Command;

use crate::PROGRAM;

async fn sweep(directory: &Path, arguments: &str) -> (Option<i32>, String) {
    let mut command = Command::new(PROGRAM);
    command.args(["chaos", "sweep", "--out=out"]).args(arguments.split(' '));
    let output =
        command.current_dir(directory).env("XDG_CACHE_HOME", directory).kill_on_drop(true).output().await.unwrap();
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[tokio::test]
async fn wrong_arguments_start_nothing() {
    let directory = tempfile::tempdir().unwrap();
    for (arguments, status, message) in [
        ("round-trip -- --data-dir=d", 2, "only time-outs and limits"),
        ("latency", 2, "leader-pause"),
        ("plane", 2, "need `fairlead`"),
        ("round-trip --target=ours --target=fairlead", 2, "two targets are named fairlead"),
        ("round-trip --target=other=missing", 4, "does not report its version"),
    ] {
        let (code, output) = sweep(directory.path(), arguments).await;
        assert!(code == Some(status) && output.contains(message), "{arguments}: {code:?}: {output}");
    }
    assert!(!directory.path().join("out").exists());
}

#[tokio::test]
async fn a_pause_of_the_leader_harms_only_beyond_its_limits_and_the_sweep_resumes() {
    let directory = tempfile::tempdir().unwrap();
    let (status, output) = sweep(directory.path(), "leader-pause").await;
    assert_eq!(status, Some(0), "{output}");
    let (_, table) = output.split_once("\nleader-pause: ").unwrap();
    let steps = |harm: &str| table.lines().find(|line| line.contains(harm)).unwrap().matches('█').count();
    // 700 ms is the sixth step, 1.5 s the eighth and 7 s the twelfth.
    assert!((6..=7).contains(&steps("a new leader")) && steps("a needless election") == 13, "{output}");
    assert!((10..=11).contains(&steps("failed requests")), "{output}");
    assert!(std::fs::read_to_string(directory.path().join("out/store.html")).unwrap().contains("failed requests"));

    let (status, again) = sweep(directory.path(), "leader-pause").await;
    assert!(
        status == Some(0) && again.contains("resuming") && again.ends_with(table) && !again.contains("(measured"),
        "{again}"
    );
}
