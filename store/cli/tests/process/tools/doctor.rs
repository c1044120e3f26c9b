//! `fairlead doctor` on a member's settings and on running clusters.

use fairlead_store::storage::engine::rocks::{self, RocksEngine};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use super::{cluster, etcdctl, fairlead, finish, real_etcd, run, unused_url, url};
use crate::node::{Node, READY};
use crate::pki::Pki;

/// The exit status, and the levels of each kind of check.
async fn doctor(node: &Node, line: &str) -> (Option<i32>, impl Fn(&str) -> Vec<String> + use<>) {
    let finished = finish(&mut fairlead(node, &format!("doctor --json {line}"))).await;
    println!("{finished:?}");
    let report: Value = serde_json::from_str(&finished.stdout).unwrap();
    assert_eq!(report["verdict"] == "fail", finished.status == Some(1));
    let levels = move |name: &str| {
        let checks = report["checks"].as_array().unwrap().iter().filter(|check| check["check"] == name);
        checks.map(|check| check["level"].as_str().unwrap().to_owned()).collect()
    };
    (finished.status, levels)
}

#[tokio::test]
async fn a_member_that_was_killed_before_its_first_flush_is_not_called_empty() {
    let mut node = Node::new("http", "--data-dir=d");
    node.start().await;
    etcdctl(&format!("--endpoints={} put key value", url(node.client_port))).await;
    node.kill().await;
    // The switch to zstd flushes right after the start, so the state from before that is made anew.
    let state = node.path("d/member/state/gen-0000000001");
    std::fs::remove_dir_all(&state).unwrap();
    drop(RocksEngine::open(&state, &rocks::Config::default()).unwrap());
    let text = run(&node, "doctor --data-dir=d", 0, "the data is in the Raft log").await;
    assert!(!text.contains("empty"), "{text}");
}

#[tokio::test]
async fn a_taken_port_and_a_wrong_clock_are_found_before_the_first_start() {
    let node = Node::new("http", "--data-dir=new/data");
    // It has the member's client port, and responds like a member whose clock is decades behind.
    let listener = TcpListener::bind(("127.0.0.1", node.client_port)).await.unwrap();
    let _peer = AbortOnDropHandle::new(fairlead_task::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let (reader, mut writer) = stream.split();
            let mut lines = BufReader::new(reader).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                if line.is_empty() {
                    let response =
                        "HTTP/1.1 200 OK\r\ndate: Sat, 01 Jan 2000 00:00:00 GMT\r\ncontent-length: 0\r\n\r\n";
                    writer.write_all(response.as_bytes()).await.unwrap();
                }
            }
        }
    }));
    let members = format!("default={},b={},c={}", url(node.peer_port), url(node.client_port), unused_url());
    let (status, levels) = doctor(&node, &format!("{} --initial-cluster={members}", node.args.join(" "))).await;
    assert_eq!(
        (status, levels("port"), levels("clock")),
        (Some(1), vec!["fail".into(), "ok".into()], vec!["warn".into()])
    );
    assert_eq!((levels("round-trip")[1].as_str(), levels("fsync").len(), levels("disk").len()), ("warn", 1, 1));
    assert_eq!(std::fs::read_dir(node.path("")).unwrap().count(), 0, "it leaves nothing behind");

    let text = finish(fairlead(&node, "doctor").args(&node.args)).await.stdout;
    assert!(text.contains("FAIL  port") && text.contains("try: `ss -ltnp") && text.contains("verdict: FAIL"), "{text}");
    assert_eq!(finish(&mut fairlead(&node, "doctor --no-such-flag")).await.status, Some(2));
}

#[tokio::test]
async fn a_running_cluster_with_mutual_tls_passes_from_inside_and_outside() {
    let pki = Pki::new();
    let pair = pki.issue(1, "member", "127.0.0.1");
    let tls =
        ["", "peer-"].map(|prefix| format!("{} --{prefix}trusted-ca-file={}", pair.flags(prefix), pki.ca)).join(" ");
    let mut nodes = ["a", "b"].map(|name| Node::new("https", &format!("--name={name} --unsafe-no-fsync {tls}")));
    let [a, b] = nodes.each_ref().map(|node| node.peer_port);
    for node in &mut nodes {
        node.add(&format!("--initial-cluster=a=https://127.0.0.1:{a},b=https://127.0.0.1:{b}"));
        node.spawn().await;
    }
    assert!(nodes[0].logs(&[READY]).await && nodes[1].logs(&[READY]).await);
    let access = format!(
        "--endpoints=127.0.0.1:{} --cacert={} --cert={} --key={}",
        nodes[0].client_port, pki.ca, pair.cert, pair.key
    );
    let (_, levels) = doctor(&nodes[0], &format!("{access} {}", nodes[0].args.join(" "))).await;
    for (name, count) in [
        ("member", 2),
        ("ready", 2),
        ("hash", 2),
        ("port", 4),
        ("clock", 3),
        ("cert-key", 1),
        ("cert-chain", 1),
        ("cert-name", 2),
        ("release", 0),
    ] {
        assert_eq!(levels(name), vec!["ok"; count], "{name}");
    }
    let text = finish(&mut fairlead(&nodes[0], &format!("doctor {access}"))).await.stdout;
    assert_eq!(text.matches(&format!(", Fairlead {}, ", env!("CARGO_PKG_VERSION"))).count(), 2, "{text}");
}

#[tokio::test]
async fn without_endpoints_or_settings_the_verdict_is_not_ok() {
    let node = Node::new("http", "");
    for line in ["", "--endpoints=", "--endpoints= --data-dir=d"] {
        assert_eq!(doctor(&node, line).await.1("cluster"), ["unchecked"], "{line}");
    }
    let (_, levels) = doctor(&node, "--data-dir=d").await;
    assert_eq!(levels("data"), ["unchecked"]);
    assert!(levels("cluster").is_empty() && levels("port").is_empty());
    let of_member = finish(fairlead(&node, "doctor").env("ETCD_NAME", "a")).await.stdout;
    assert!(of_member.contains("verdict: ") && !of_member.contains("no endpoint is set"), "{of_member}");
}

#[tokio::test]
async fn a_plain_url_of_a_tls_port_is_told_to_use_https() {
    let pki = Pki::new();
    let pair = pki.issue(1, "member", "127.0.0.1");
    let mut node = Node::new("https", &format!("{} {} --unsafe-no-fsync", pair.flags(""), pair.flags("peer-")));
    node.start().await;
    for command in ["doctor", "chaos run"] {
        for scheme in ["", "http://"] {
            let line = format!("{command} --endpoints={scheme}127.0.0.1:{}", node.client_port);
            let finished = finish(fairlead(&node, &line).env("HOME", node.path(""))).await;
            let text = format!("{}{}", finished.stdout, finished.stderr);
            assert!(finished.status != Some(0) && text.contains("https:// and --cacert"), "{line}: {finished:?}");
        }
    }
}

#[tokio::test]
async fn a_member_of_etcd_that_is_down_fails_the_verdict() {
    let nodes = cluster::<3>();
    let _running = [real_etcd(&nodes[0]), real_etcd(&nodes[1])];
    let endpoints = format!("--endpoints={},{}", url(nodes[0].client_port), url(nodes[1].client_port));
    etcdctl(&format!("{endpoints} endpoint health")).await;
    let (status, levels) = doctor(&nodes[0], &endpoints).await;
    let mut members = levels("member");
    members.sort();
    assert_eq!(
        (status, members, levels("clock")),
        (Some(1), ["fail", "ok", "ok"].map(String::from).to_vec(), vec!["ok".into(); 2])
    );
    let text = finish(&mut fairlead(&nodes[0], &format!("doctor {endpoints}"))).await.stdout;
    assert!(text.matches(", etcd 3.").count() == 2 && !text.contains("Fairlead"), "{text}");
    assert_eq!(doctor(&nodes[0], &format!("--endpoints={}", unused_url())).await.1("cluster"), ["fail"]);
}
