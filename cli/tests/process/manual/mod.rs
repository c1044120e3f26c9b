//! The manual against the binary: the commands of the operations pages work, and generated or quoted text is current.

mod cluster;
mod page;

use std::process::Command;

use page::{Machines, Page, blocks, eventually, read};

use crate::node::READY;

/// Writes the configuration of a single member without TLS, which etcd and Fairlead both read.
const CONFIGURE: &str = "mkdir -p /etc/etcd; cat >/etc/etcd/etcd.yml <<END
data-dir: /var/lib/etcd
listen-client-urls: http://$IP:2379
advertise-client-urls: http://$IP:2379
listen-peer-urls: http://$IP:2380
initial-advertise-peer-urls: http://$IP:2380
initial-cluster: default=http://$IP:2380
END";

fn single_machine() -> Machines {
    let mut machines = Machines::new();
    machines.profile = "export ETCDCTL_ENDPOINTS=http://10.0.0.1:2379".into();
    machines.run(1, CONFIGURE);
    machines
}

#[test]
fn an_etcd_data_directory_is_imported_with_the_same_hash() {
    let (mut page, machines) = (Page::open("moving-from-etcd.md"), single_machine());
    let etcd = machines.start(1, "exec etcd --config-file /etc/etcd/etcd.yml");
    machines.wait_until("etcdctl endpoint health");
    machines.run(1, "etcdctl put greeting hello");
    let hash = format!("REVISION=2\n{}", page.next("hashkv"));
    let before = machines.run(1, &hash);
    drop(etcd);
    let member = machines.start(1, &page.next("fairlead store"));
    member.wait_for_log(READY);
    assert_eq!(machines.run(1, &hash), before);
    machines.run(1, "test -d /var/lib/etcd/member.etcd");
}

#[test]
fn the_gateway_and_auth_examples_work() {
    let machines = single_machine();
    let member = machines.start(1, "fairlead store --config-file /etc/etcd/etcd.yml");
    member.wait_for_log(READY);

    let mut gateway = Page::open("gateway.md");
    assert!(machines.run(1, &gateway.next("/v3/kv/range")).contains(r#""value":"YmFy""#));
    let watch = machines.start(1, &gateway.next("/v3/watch"));
    assert!(eventually(|| watch.stdout().contains(r#""created":true"#)), "{}", watch.stderr());

    machines.run(1, &Page::open("auth.md").next("auth enable"));
    let mut denied = machines.start(1, "etcdctl --user alice:wonder get foo");
    assert!(!denied.succeeds() && denied.stderr().contains("etcdserver: permission denied"), "{}", denied.stderr());
}

/// `make machines` runs the other parts.
fn run_on_machines(part: &str) {
    let mut command = Command::new("tests/machines/run.sh");
    let output = command.arg(part).env("FAIRLEAD_BIN", env!("CARGO_BIN_EXE_fairlead")).output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    if output.status.code() == Some(77) {
        return println!("skipped: {stderr}");
    }
    assert!(output.status.success() && stdout.contains(&format!("passed: {part}")), "{stdout}{stderr}");
}

#[test]
fn a_server_and_two_agents_run_a_deployment() {
    run_on_machines("agents");
}

#[test]
fn a_hub_that_is_ready_takes_a_member() {
    run_on_machines("federation");
}

#[test]
fn a_rolling_restart_of_three_servers_fails_no_request() {
    run_on_machines("restart");
}

#[test]
fn logs_outlive_their_pods_and_are_shipped_exactly_once() {
    run_on_machines("logs");
}

#[test]
fn the_readmes_three_steps_work_as_pasted() {
    run_on_machines("readme");
}

#[test]
fn servers_share_an_external_store_and_mistakes_change_nothing() {
    run_on_machines("external");
}

#[test]
fn separate_components_run_an_application_without_admin_rights() {
    run_on_machines("components");
}

#[test]
fn the_directories_of_a_released_server_and_hub_open_whole() {
    run_on_machines("released");
}

#[test]
fn the_configuration_page_matches_the_help_texts() {
    let arguments = ["../scripts/configuration.py", env!("CARGO_BIN_EXE_fairlead"), "--check"];
    let output = Command::new("python3").args(arguments).output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{stdout}{stderr}");
}

#[test]
fn the_controller_page_quotes_the_example() {
    let compact = |code: &str| code.split_whitespace().collect::<String>();
    let example = compact(&read("client/examples/controller.rs"));
    let excerpts = blocks(&read("docs/writing-a-controller.md"), "rust");
    assert!(!excerpts.is_empty());
    for excerpt in excerpts {
        assert!(example.contains(&compact(&excerpt)), "not in client/examples/controller.rs:\n{excerpt}");
    }
}
