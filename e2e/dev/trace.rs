//! `fairlead trace`, `fairlead history` and their kubeconfigs, by the suites of `e2e/trace`.

use std::path::Path;
use std::process::Command;

use super::containers::{IMAGE, find, obstacle, write_image};

fn run(suite: &[&str], archive: &Path) {
    let Some(kubectl) = find("kubectl") else { return fairlead_dev::skip!("there is no kubectl") };
    let path = format!("{}:{}", kubectl.parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut script = Command::new("python3");
    script.current_dir("../e2e/trace").arg("-B").args(suite).env("PATH", path).env("IMAGE_ARCHIVE", archive);
    let output = script.env("FAIRLEAD_BIN", env!("CARGO_BIN_EXE_fairlead")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}

#[test]
fn trace_follows_a_deployment_to_real_containers() {
    if let Some(obstacle) = obstacle() {
        return fairlead_dev::skip!("{obstacle}");
    }
    let scratch = tempfile::TempDir::new().unwrap();
    let archive = scratch.path().join("busybox.tar");
    write_image(&archive, IMAGE, "page");
    run(&["suites.py", "Containers"], &archive);
}

#[test]
fn trace_charges_delays_and_history_names_users() {
    run(&["suites.py", "Processes"], Path::new(""));
}

#[test]
fn kubeconfigs_work_as_in_kubectl() {
    run(&["kubeconfigs.py", "Files"], Path::new(""));
}

#[test]
fn a_pod_needs_no_kubeconfig() {
    if let Some(obstacle) = obstacle() {
        return fairlead_dev::skip!("{obstacle}");
    }
    run(&["kubeconfigs.py", "Pod"], Path::new(""));
}
