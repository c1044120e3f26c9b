//! A config file beside the variables of a unit or an image: on etcd's data, and on that of each release.

use std::fs;

use fairlead_etcd_client::kv;
use tokio::process::Command;

use super::real_etcd;
use crate::node::{Node, url};
use crate::released::{self, RELEASES};

/// A member that takes only `etcd.yml`, which has its URLs and `lines`, and `variables`.
fn configured(lines: &str, variables: &[(&str, &str)]) -> Node {
    let mut node = Node::new("http", "--heartbeat-interval=50 --election-timeout=500");
    let flags = std::mem::replace(&mut node.args, vec!["--config-file=etcd.yml".into()]);
    let settings = flags.iter().map(|flag| flag[2..].replacen('=', ": ", 1) + "\n").collect::<String>();
    fs::write(node.path("etcd.yml"), settings.replace("member.log", "[member.log]") + "logger: zap\n" + lines).unwrap();
    node.environment = variables.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    node
}

fn append(node: &Node, lines: &str) {
    fs::write(node.path("etcd.yml"), fs::read_to_string(node.path("etcd.yml")).unwrap() + lines).unwrap();
}

#[tokio::test]
async fn debians_variables_do_not_hide_the_data_that_etcd_has_in_the_files_directory() {
    let Some(etcd) = real_etcd() else { return };
    let mut node = configured("name: m1\ndata-dir: data\n", &[("ETCD_NAME", "host"), ("ETCD_DATA_DIR", "default")]);
    append(&node, &format!("initial-cluster: m1={}\n", node.peer_url));
    node.launch_with(&mut Command::new(etcd.program())).await;
    assert!(node.logs(&["serving client traffic"]).await, "{}", node.log());
    node.client().put(kv::put("key", "value")).await.unwrap();
    node.kill().await;

    let error = node.fails_with("--data-dir=other").await;
    assert!(
        error.contains("--data-dir=other conflicts with the config file etcd.yml, which has data-dir: data"),
        "{error}"
    );
    for _ in 0..2 {
        node.start().await;
        assert_eq!(node.client().range(kv::key("key")).await.unwrap().count, 1);
        assert_eq!(node.client().member_list(true).await.unwrap().members[0].name, "m1");
        assert!(node.logs(&["warn", "ETCD_DATA_DIR", "disagrees with the config file"]).await);
    }
    assert!(!node.path("default").exists() && !node.path("other").exists());
}

#[tokio::test]
async fn a_store_that_was_founded_without_the_file_does_not_hide_etcds_directory() {
    let mut node = configured("data-dir: data\n", &[]);
    let mut forgetful = Node::new("http", &format!("--data-dir={}", node.path("default").display()));
    forgetful.start().await;
    forgetful.kill().await;
    fs::create_dir_all(node.path("data/member/wal")).unwrap();
    let error = node.fails_with("--data-dir=default").await;
    assert!(error.contains("has etcd's data, and this one was founded by a start without the file"), "{error}");

    fs::remove_dir_all(node.path("data")).unwrap();
    node.environment.push(("ETCD_DATA_DIR".into(), "default".into()));
    node.start().await;
    assert!(!node.path("data").exists() && !node.path("default/member/WITHOUT_FILE").exists());
}

#[tokio::test]
async fn a_flag_does_not_open_restored_data_before_its_first_start() {
    let mut node = configured("data-dir: data\n", &[]);
    node.start().await;
    let etcd = async |directory, line: &str| {
        let mut command = Command::new(crate::PROGRAM);
        fairlead_test_support::migration::output(command.args(line.split(' ')).current_dir(directory)).await.unwrap()
    };
    etcd(node.path(""), &format!("snapshot save saved.db --endpoints={}", url(node.client_port))).await;
    node.kill().await;
    fs::remove_dir_all(node.path("data")).unwrap();
    let peer = &node.peer_url;
    let member = format!("--initial-advertise-peer-urls={peer} --initial-cluster=default={peer}");
    for flag in ["", " --replace --initial-cluster-token=new"] {
        etcd(node.path(""), &format!("snapshot restore saved.db --data-dir=data {member}{flag}")).await;
        let error = node.fails_with(&format!("--listen-client-urls=http://0.0.0.0:{}", node.client_port)).await;
        assert!(error.contains("restored data is served"), "{error}");
    }
    node.start().await;
    assert!(!node.path("data/member/UNSTARTED").exists());
}

#[tokio::test]
async fn bitnamis_variables_do_not_open_a_member_whose_file_demands_certificates() {
    let mut node = configured("", &[("ETCD_CLIENT_CERT_AUTH", "false"), ("ETCD_AUTO_TLS", "false")]);
    let plain = url(node.client_port);
    for name in ["ETCD_LISTEN_CLIENT_URLS", "ETCD_ADVERTISE_CLIENT_URLS"] {
        node.environment.push((name.into(), plain.clone()));
    }
    let trusted = crate::tls::identity(&node.path(""), "own");
    let secure = plain.replace("http", "https");
    append(
        &node,
        &format!("listen-client-urls: {secure}\nadvertise-client-urls: {secure}\nclient-transport-security:\n"),
    );
    let (cert, key) = (trusted.0.display(), trusted.1.display());
    append(
        &node,
        &format!("  {{cert-file: {cert}, key-file: {key}, trusted-ca-file: {cert}, client-cert-auth: true}}\n"),
    );
    for _ in 0..2 {
        node.start().await;
        assert!(crate::tls::is_let_in(node.client_port, &trusted.0, Some(&trusted)).await);
        assert!(!crate::tls::is_let_in(node.client_port, &trusted.0, None).await);
        assert!(fairlead_chaos_tests::page::Page::of(&plain).await.is_err());
    }
}

#[tokio::test]
async fn each_released_set_up_serves_its_data() {
    let set_ups = RELEASES.into_iter().flat_map(|release| (0..3).map(move |set_up| (release, set_up)));
    futures::future::join_all(set_ups.map(async |(release, set_up)| {
        let name = format!("{release}/stopped");
        let (directory, expected) = (released::unpack(&name), released::expected(&name));
        let data = directory.path().join("m1.etcd").display().to_string();
        let in_file = format!("name: m1\ndata-dir: {data}\nunsafe-no-fsync: true\n");
        let mut node = match set_up {
            // Our unit, on a member that has joined by member.env.
            0 => {
                let joined = "m1=http://127.0.0.1:1,m2=http://127.0.0.1:2";
                let variables = [
                    ("ETCD_NAME", "m1"),
                    ("ETCD_INITIAL_CLUSTER", joined),
                    ("ETCD_INITIAL_ADVERTISE_PEER_URLS", "http://127.0.0.1:1"),
                    ("ETCD_INITIAL_CLUSTER_STATE", "existing"),
                ];
                configured(&(in_file + "initial-cluster: m1=http://127.0.0.1:3\n"), &variables)
            }
            // The recovery from a lost quorum.
            1 => {
                let mut node = configured(&in_file, &[]);
                node.add("--force-new-cluster");
                node
            }
            // Debian's unit, under which the data went into the variable's directory, beside etcd's outdated one.
            _ => {
                let node = configured(
                    "data-dir: etcd\nunsafe-no-fsync: true\n",
                    &[("ETCD_NAME", "m1"), ("ETCD_DATA_DIR", &data)],
                );
                fs::create_dir_all(node.path("etcd/member/wal")).unwrap();
                // The fixture was founded without a config file, which releases since 0.5.0 note. Under that unit it would have had one.
                let was_noted = fs::remove_file(format!("{data}/member/WITHOUT_FILE")).is_ok();
                assert_eq!(was_noted, matches!(release, "fcb3491a" | "2220ecaf"));
                node
            }
        };
        node.start().await;
        assert_eq!(released::state(&node.client()).await, expected.state, "{release}, set-up {set_up}");
        assert_eq!(directory.path().join("m1.etcd/member/FORCED").exists(), set_up == 1);
        assert_eq!(node.log().contains("is not imported"), set_up == 2);
    }))
    .await;
}
