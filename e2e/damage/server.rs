//! The files of a `fairlead server`. Its ports are fixed, so the test runs again in a network namespace of its own.

use std::fs;
use std::path::Path;
use std::process::Command;

use fairlead_test_support::damage::cases::{Damage, Tree, is_exhaustive};
use fairlead_test_support::damage::subject::Subject;
use rustix::process::Signal;

const TEST: &str = "damage::server::each_file_of_a_server";
const INSIDE: &str = "FAIRLEAD_DAMAGE_NAMESPACE";
const ADDRESS: &str = "192.0.2.1";

/// The files that clients and other machines have copies of.
const IDENTITY: [&str; 7] = [
    "pki/ca.crt",
    "pki/store-ca.crt",
    "pki/node-ca.crt",
    "pki/front-proxy-ca.crt",
    "pki/sa.pub",
    "server-token",
    "agent-token",
];

fn isolated() -> Command {
    let mut command = Command::new("unshare");
    let setup = format!("PATH=$PATH:/usr/sbin; ip link set lo up && ip address add {ADDRESS}/32 dev lo && exec \"$@\"");
    // A server saves its directories in /var/lib.
    let setup = format!("mount -t tmpfs tmpfs /var/lib || exit; {setup}");
    command.args(["--net", "--mount", "sh", "-c", &setup, "sh"]).env(INSIDE, "1");
    command
}

/// Sends a request about namespaces with the credentials in `directory`.
fn request(directory: &Path, path: &str, args: &[&str]) -> serde_json::Value {
    let flags = "-fsS --noproxy * --max-time 60 --cacert ca.crt --cert admin.crt --key admin.key".split(' ');
    let url = format!("https://127.0.0.1:6443/api/v1/namespaces{path}");
    let output = Command::new("curl").args(flags).args(args).arg(url).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

#[tokio::test]
async fn each_file_of_a_server() {
    if std::env::var_os(INSIDE).is_some() {
        damage_after(Signal::KILL).await;
        if is_exhaustive() {
            damage_after(Signal::TERM).await;
        }
    } else if isolated().args(["curl", "--version"]).output().is_ok_and(|output| output.status.success()) {
        let inner =
            isolated().arg(std::env::current_exe().unwrap()).args(["--exact", TEST, "--nocapture"]).output().unwrap();
        let printed = String::from_utf8_lossy(&inner.stdout);
        printed.lines().filter_map(|line| line.split_once("damage: ")).for_each(|(_, sum)| println!("damage: {sum}"));
        assert!(printed.contains(" 1 passed;"), "{}", String::from_utf8_lossy(&inner.stderr));
    } else {
        fairlead_dev::skip!("a server needs ip, curl and the right to create a network namespace");
    }
}

async fn damage_after(signal: Signal) {
    let line = format!("server --disable-agent --node-name=a --node-ip={ADDRESS}");
    let args = line.split(' ').map(str::to_owned).collect();
    let subject = Subject { directory: tempfile::tempdir().unwrap(), args, ready: "the server is ready" };
    let (data, client) = (subject.data(), subject.directory.path());
    let process = subject.start().await.unwrap();
    for name in ["ca.crt", "admin.crt", "admin.key"] {
        fs::copy(data.join("pki").join(name), client.join(name)).unwrap();
    }
    let created =
        request(client, "", &["-H", "Content-Type: application/json", "-d", r#"{"metadata":{"name":"precious"}}"#]);
    subject.stop(process, signal).await;

    let tree = Tree::read(&data);
    let verify = async || {
        assert_eq!(request(client, "/precious", &[])["metadata"]["uid"], created["metadata"]["uid"]);
        for path in IDENTITY.map(|name| data.join(name)) {
            assert!(fs::read(&path).ok() == tree.0[&path], "{} has changed", path.display());
        }
    };
    let changed_after = |part, text: &str| {
        let (path, offset) = tree.find(part, text);
        (path, Damage::Changed(offset + text.len(), 2))
    };
    // A start is costly, so the sample has one case for each check. The launcher's unit tests damage each of its files.
    let mut cases = vec![
        changed_after("cluster.json", r#""token_secret": ""#),
        changed_after("state.json", r#""name": ""#),
        changed_after("member/log", "precious"),
        (data.join("pki"), Damage::Missing),
    ];
    if is_exhaustive() {
        cases.extend(tree.cases(0));
    }
    subject.run_all(&tree, &cases, &verify).await;
}
