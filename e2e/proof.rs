//! The bookkeeping of `make proof`, with stand-ins for its long runs.

use std::process::Command;

#[test]
fn results_are_recorded_resumed_and_written() {
    let mut command = Command::new("python3");
    command.args(["-B", "../dev/scripts/results/test_results.py"]).env("FAIRLEAD_BIN", env!("CARGO_BIN_EXE_fairlead"));
    let output = command.output().expect("python3 runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
