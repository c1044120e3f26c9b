//! `fairlead bench failover` without Kubernetes' programs. It checks what is measured, not how fast it is.

use anyhow::Result;
use serde_json::Value;
use tokio::process::Command;

fn failover(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_fairlead"));
    command.args(["bench", "failover", "--repetitions=1"]).args(args).kill_on_drop(true);
    command
}

#[tokio::test]
async fn failover_measures_the_chosen_faults_and_names_the_absent_programs() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut command = failover(&["--only=store-kill,controllers-stop", "--json=run.json"]);
    let output = command.current_dir(&directory).output().await?;
    let text = String::from_utf8(output.stdout)?;
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    assert!(text.lines().any(|line| line.starts_with("| controllers-stop ") && line.contains("| no ")), "{text}");

    let report: Value = serde_json::from_slice(&std::fs::read(directory.path().join("run.json"))?)?;
    let is_measured =
        |row: usize, figure: &str| report["rows"][row]["fairlead"]["rounds"][0][figure].as_f64() > Some(0.0);
    for figure in ["writes", "gap_seconds", "slowest_seconds", "watch_delay_seconds"] {
        assert!(is_measured(0, figure), "{figure}: {report}");
    }
    assert!(is_measured(1, "gap_seconds"), "{report}");
    Ok(())
}

#[tokio::test]
async fn failover_does_not_start_without_a_program_that_it_was_given() -> Result<()> {
    let output = failover(&["--etcd=no-such-etcd"]).output().await?;
    assert_eq!(output.status.code(), Some(4));
    assert!(String::from_utf8(output.stderr)?.contains("no-such-etcd"));
    Ok(())
}
