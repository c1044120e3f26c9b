//! `fairlead dev --clusters` under kubectl, by the scripts of `e2e/federation`.

use std::path::Path;
use std::process::Command;

use fairlead_chaos_tests::cluster::process::Port;

use super::containers::{IMAGE, find, obstacle, write_image};
use super::harness::Dev;

fn play(script: &str, args: &[&str]) {
    play_with(script, args, &[]);
}

fn play_with(script: &str, args: &[&str], variables: &[(&str, &Path)]) {
    let Some(kubectl) = find("kubectl") else { return fairlead_dev::skip!("there is no kubectl") };
    let (scratch, ports) = (tempfile::TempDir::new().unwrap(), [(); 5].map(|()| Port::reserve().unwrap()));
    let mut dev = Dev::spawn(args);
    let mut command = Command::new(std::path::absolute(format!("../e2e/federation/{script}.sh")).unwrap());
    command.env("KUBECONFIG", dev.ready()).env("FAIRLEAD_BIN", env!("CARGO_BIN_EXE_fairlead"));
    command.env("PATH", format!("{}:{}", kubectl.parent().unwrap().display(), std::env::var("PATH").unwrap()));
    command.envs(variables.iter().copied());
    command.args(ports.iter().map(|port| port.address().port().to_string()));
    let output = command.env("HOME", scratch.path()).current_dir(scratch.path()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
    dev.stop();
}

#[test]
fn nine_replicas_and_their_service_survive_the_loss_of_a_cluster() {
    if let Some(obstacle) = obstacle() {
        return fairlead_dev::skip!("{obstacle}");
    }
    let scratch = tempfile::TempDir::new().unwrap();
    let archive = scratch.path().join("busybox.tar");
    write_image(&archive, IMAGE, "page");
    play("failover", &["--clusters=3", "--runtime=containers", "--image-archive", archive.to_str().unwrap()]);
}

#[test]
fn policies_place_any_kind_and_bad_input_is_reported() {
    play("policies", &["--clusters=2", "--runtime=fake"]);
}

#[test]
fn claims_services_orphans_and_pod_security_are_preserved() {
    play("moves", &["--clusters=2", "--runtime=fake"]);
}

#[test]
fn edits_cost_no_claim_grant_no_right_and_work_as_on_one_cluster() {
    play("edits", &["--clusters=2", "--runtime=fake"]);
}

#[test]
fn restarts_replace_nothing_and_a_member_that_rejoins_lists_its_orphans() {
    let previous = fairlead_dev::previous_release(crate::TOP, env!("CARGO_PKG_VERSION"));
    play_with("upgrade", &["--runtime=fake"], &[("FAIRLEAD_PREVIOUS_BIN", &previous)]);
}

#[test]
fn upstreams_control_plane_joins_gets_objects_and_leaves_with_them() {
    if crate::upstream::programs::folder().is_some() {
        play("upstream", &["--clusters=1", "--runtime=fake"]);
    }
}
