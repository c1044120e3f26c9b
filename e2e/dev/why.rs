//! `fairlead why` on the broken clusters of `e2e/why`.

use std::process::Command;

use super::containers::{IMAGE, find, obstacle, write_image};
use super::harness::Dev;

#[test]
fn why_gives_the_root_cause_first() {
    if let Some(obstacle) = obstacle() {
        return fairlead_dev::skip!("{obstacle}");
    }
    let scratch = tempfile::TempDir::new().unwrap();
    let archive = scratch.path().join("busybox.tar");
    write_image(&archive, IMAGE, "page");
    let mut dev = Dev::spawn(&["--runtime=containers", "--nodes=2", "--image-archive", archive.to_str().unwrap()]);
    let path = format!("{}:{}", find("kubectl").unwrap().parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut script = Command::new(std::path::absolute("../e2e/why/run.sh").unwrap());
    script.env("KUBECONFIG", dev.ready()).env("FAIRLEAD_BIN", env!("CARGO_BIN_EXE_fairlead"));
    let output = script.env("PATH", path).env("HOME", scratch.path()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
    dev.stop();
}
