//! Runs the cases of `conformance/regressions`, each for a fault of an earlier release, on clusters with real containers.
//!
//! Upstream's programs run the cases in which they are right, which checks the cases themselves.

use std::process::Command;

use crate::upstream::programs;

fn run_cases(cluster: &str, only: &str) -> anyhow::Result<()> {
    if programs::folder().is_none() {
        return Ok(());
    }
    if !Command::new("unshare").args(["--net", "--mount", "--pid", "--fork", "true"]).status()?.success() {
        fairlead_dev::skip!("the machines need root, with the right to create namespaces");
        return Ok(());
    }
    let mut command = Command::new("../e2e/conformance/run.sh");
    let output = command.args([cluster, "--regressions", only]).env("FAIRLEAD_BIN", crate::PROGRAM).output()?;
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    anyhow::ensure!(output.status.success(), "{stdout}{stderr}");
    Ok(())
}

#[test]
fn no_fault_of_an_earlier_release_shows_on_our_cluster() -> anyhow::Result<()> {
    run_cases("ours", "")
}

#[test]
fn the_cases_pass_on_upstream_where_it_is_right() -> anyhow::Result<()> {
    run_cases("upstream", "")
}

#[test]
fn a_command_through_our_apiserver_to_a_kubelet_is_whole_or_fails() -> anyhow::Result<()> {
    run_cases("mixed", "^streams")
}
