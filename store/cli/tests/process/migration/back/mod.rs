//! `back-to-etcd`: the fence, its cancellation, and the switch of a member's directory, as in `docs/back-to-etcd.md`.

mod fence;
mod settings;
mod switch;

use fairlead_test_support::migration::{Server, output};
use tokio::process::Command;

const ROOT: &str = "--user=root:root-password";

/// Runs the command in the working directory of `server`.
async fn back(server: &Server, args: &str) -> Result<String, String> {
    let mut command = Command::new(crate::PROGRAM);
    command.arg("back-to-etcd").args(args.split_whitespace()).stdin(std::process::Stdio::null());
    output(command.current_dir(server.path(""))).await
}

/// Runs the command on the cluster of `server`.
async fn on_cluster(server: &Server, args: &str) -> Result<String, String> {
    back(server, &format!("--endpoints={} {args}", server.url())).await
}

/// Runs the command on the directories of `server`.
async fn on_member(server: &Server, args: &str) -> Result<String, String> {
    back(server, &member_flags(server, args)).await
}

fn member_flags(server: &Server, args: &str) -> String {
    let wal_dir = if server.flags.contains("--wal-dir") { "--wal-dir=wal" } else { "" };
    format!("--data-dir=data {wal_dir} {args}")
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, String>, expected: &str) {
    let message = result.unwrap_err();
    assert!(message.contains(expected), "{message}");
}
