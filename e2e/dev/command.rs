//! `fairlead dev` with fake nodes: its kubeconfig, its flags, and its ways to end.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use fairlead_client::rest::{Client, Config, ListOptions, Options};
use fairlead_client::typed::Api;
use fairlead_typed::core_v1::Node;
use rustix::process::Signal;

use super::harness::{Dev, dev_command, until};

const USERS_FILE: &str = "\u{feff}# mine\r\napiVersion: v1\r\nkind: Config\r\ncurrent-context: other\r\n\
    clusters:\r\n- name: other\r\n  cluster: {server: 'https://other.invalid'}\r\n\
    contexts:\r\n- name: other\r\n  context: {cluster: other}\r\n";

fn ready_nodes(kubeconfig: &Path) -> Vec<String> {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::new(Config::of_component(Some(kubeconfig), None).unwrap(), Options::default()).unwrap();
        let nodes = Api::<Node>::new(&client).list(&ListOptions::default()).await.unwrap();
        nodes.iter().filter(|node| node.is_ready()).map(|node| node.name().to_owned()).collect()
    })
}

#[test]
fn a_users_kubeconfig_keeps_its_other_clusters_and_a_data_directory_its_nodes() {
    let directory = tempfile::tempdir().unwrap();
    let (file, data) = (directory.path().join("config"), directory.path().join("data"));
    fs::write(&file, USERS_FILE).unwrap();
    let start = |nodes| {
        let (file, data) = (file.to_str().unwrap(), data.to_str().unwrap());
        let dev = Dev::spawn(&["--runtime=fake", "--nodes", nodes, "--kubeconfig", file, "--data-dir", data]);
        assert_eq!(dev.ready(), Path::new(file));
        dev
    };
    let mut dev = start("2");
    assert_eq!(ready_nodes(&file), ["node-0", "node-1"]);
    assert!(fs::read_to_string(&file).unwrap().contains("other.invalid"));
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    dev.stop();
    assert_eq!(fs::read_to_string(&file).unwrap(), USERS_FILE);

    let mut dev = start("1");
    assert_eq!(ready_nodes(&file), ["node-0"]);
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("other.invalid", "edited.invalid")).unwrap();
    dev.stop();
    let text = fs::read_to_string(&file).unwrap();
    assert!(text.contains("edited.invalid") && text.contains("current-context: other"), "{text}");
    assert!(!text.contains("fairlead-dev"), "{text}");
}

#[test]
fn after_kill_9_only_the_kubeconfig_stays_and_the_next_run_removes_it() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("config");
    let args = ["--runtime=fake", "--kubeconfig", file.to_str().unwrap()];
    let mut dev = Dev::spawn(&args);
    dev.ready();
    dev.end(Signal::KILL);
    until("nothing is left", || dev.leftovers().is_empty());
    let mut dev = Dev::spawn(&args);
    assert_eq!(ready_nodes(&dev.ready()), ["node-0"]);
    dev.stop();
    assert!(!file.exists());
}

#[test]
fn a_signal_during_start_up_leaves_nothing() {
    // These appear early and late in the start.
    for file in ["dev.log", "nodes"] {
        let mut dev = Dev::spawn(&["--nodes=2"]);
        let exists = || fs::read_dir(dev.temporary.path()).unwrap().flatten().any(|run| run.path().join(file).exists());
        until("the start has got there", exists);
        dev.stop();
    }
}

#[test]
fn bad_flags_are_rejected_and_change_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let notes = directory.path().join("notes.txt");
    fs::write(&notes, "shopping: [milk]\n").unwrap();
    let (file, missing) = (notes.to_str().unwrap(), directory.path().join("missing.tar"));
    for (args, message) in [
        (["--kubeconfig", file], "is not a kubeconfig"),
        (["--kubeconfig", directory.path().to_str().unwrap()], "not a regular file"),
        (["--data-dir", file], "--data-dir: cannot create"),
        (["--image-archive", missing.to_str().unwrap()], "--image-archive: cannot read"),
        (["--nodes", "10001"], "at most 10000"),
    ] {
        let output = dev_command(directory.path(), &args).arg("--runtime=fake").output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(1) && error.contains(message), "{args:?}: {error}");
    }
    assert_eq!(fs::read_to_string(&notes).unwrap(), "shopping: [milk]\n");
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
}
