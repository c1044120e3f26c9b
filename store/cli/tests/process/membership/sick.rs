//! Members whose apply stalls, whose database is damaged, or that were restored from other content.

use std::io::{Read as _, Write as _};
use std::process::Command;

use fairlead_etcd_client::kv;
use fairlead_test_support::wait::eventually;

use super::harness::{found, id_of, named};
use crate::node::{Node, ports};

pub(super) fn http(port: u16, request_line: &str, body: &str) -> String {
    let (mut stream, mut response) = (std::net::TcpStream::connect(("127.0.0.1", port)).unwrap(), String::new());
    write!(stream, "{request_line} HTTP/1.0\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}", body.len())
        .unwrap();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// Returns whether it succeeded, and all that it printed.
fn etcdctl(servers: &[Node], args: &[&str]) -> (bool, String) {
    let endpoints: Vec<_> = servers.iter().map(|it| format!("127.0.0.1:{}", it.client_port)).collect();
    let flags = ["--dial-timeout=30s", "--command-timeout=30s", "--endpoints", &endpoints.join(",")];
    let output = Command::new("etcdctl").args(flags).args(args).output().unwrap();
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

pub(super) async fn make_first_lead(servers: &[Node]) {
    let id = id_of(&servers[0]).await;
    assert!(eventually(async || etcdctl(servers, &["move-leader", &format!("{id:x}")]).0).await);
}

async fn assert_hands_over(server: &Node, reason: &str) {
    assert!(server.logs(&["transferring leadership to a fitter member", reason]).await, "{}", server.log());
    let page = http(server.client_port, "GET /readyz", "");
    assert!(page.contains(" 503 ") && page.contains(&format!("[-]fitness failed: {reason}")), "{page}");
    let metrics = http(server.client_port, "GET /metrics", "");
    assert!(metrics.contains(r#"etcd_server_healthcheck{name="fitness",type="readyz"} 0"#));
}

#[tokio::test]
async fn a_leader_whose_apply_stalls_hands_over_and_sends_etcds_client_to_the_others() {
    let (mut servers, [failpoints]) = (found::<3>("").await, ports());
    servers[0].environment.push(("GOFAIL_HTTP".to_owned(), format!("127.0.0.1:{failpoints}")));
    servers[0].launch().await;
    servers[0].ready().await;
    make_first_lead(&servers).await;
    let (_, granted) = etcdctl(&servers, &["lease", "grant", "600"]);
    http(failpoints, "PUT /beforeApplyGroup", "sleep(600000)");
    servers[1].client().put(kv::put("k", "v")).await.unwrap();
    assert_hands_over(&servers[0], "apply has not advanced").await;

    assert!(servers[0].logs(&["cannot follow the leader"]).await);
    let was_sent_away = eventually(async || {
        let (succeeded, printed) = etcdctl(&servers, &["put", "k", "w"]);
        assert!(succeeded, "{printed}");
        printed.contains("there is no connection available")
    });
    assert!(was_sent_away.await);
    let (_, renewed) = etcdctl(&servers[..1], &["lease", "keep-alive", "--once", granted.split(' ').nth(1).unwrap()]);
    assert!(renewed.contains("keepalived with TTL(600)"), "{renewed}");
}

#[tokio::test]
async fn a_leader_that_meets_a_damaged_table_hands_over() {
    let servers = found::<3>("--snapshot-count=5").await;
    make_first_lead(&servers).await;
    let state = servers[0].path("data/member/state");
    let generation = state.join(std::fs::read_to_string(state.join("CURRENT")).unwrap().trim());
    let mut tables = Vec::new();
    // Large and hard to compress, so that it fills the middle of its tables.
    let value: String = (1..20_000u64).map(|n| format!("{:x}", n.wrapping_pow(9))).collect();
    let client = servers[0].client();
    client.put(kv::put("large", value)).await.unwrap();
    let is_unreadable = eventually(async || {
        client.put(kv::put("small", "")).await.ok();
        for path in std::fs::read_dir(&generation).unwrap().map(|entry| entry.unwrap().path()) {
            let size = path.metadata().map_or(0, |it| it.len());
            if path.extension().is_some_and(|it| it == "sst") && size > 100_000 && !tables.contains(&path) {
                let file = std::fs::File::options().write(true).open(&path).unwrap();
                std::os::unix::fs::FileExt::write_all_at(&file, b"damage", size / 2).unwrap();
                tables.push(path);
            }
        }
        !tables.is_empty() && !etcdctl(&servers[..1], &["endpoint", "hashkv"]).0
    });
    assert!(is_unreadable.await);
    assert_hands_over(&servers[0], "the database cannot be read").await;
    assert!(etcdctl(&servers[1..], &["get", "large"]).0);
}

#[tokio::test]
async fn a_member_that_was_restored_without_the_others_bump_exits() {
    let source = found::<1>("").await;
    let backup = source[0].path("backup.db");
    assert!(etcdctl(&source, &["snapshot", "save", backup.to_str().unwrap()]).0);
    let mut servers = [0, 1, 2].map(|n| named("http", &format!("m{n}"), ""));
    let initial: Vec<_> = servers.iter().enumerate().map(|(n, it)| format!("m{n}={}", it.peer_url)).collect();
    for (n, server) in servers.iter_mut().enumerate() {
        let bump = if n == 0 { "" } else { "--bump-revision=1000 --mark-compacted" };
        let (all, own) = (initial.join(","), &server.peer_url);
        let flags =
            format!("--data-dir=data --name=m{n} --initial-cluster={all} --initial-advertise-peer-urls={own} {bump}");
        let mut restore = Command::new(crate::PROGRAM);
        restore.args(["snapshot", "restore"]).arg(&backup).args(flags.split_whitespace());
        assert!(restore.current_dir(server.path("")).output().unwrap().status.success());
        server.launch().await;
    }
    assert_eq!(servers[0].exit().await, Some(1));
    assert!(servers[0].log().contains("the same --bump-revision"), "{}", servers[0].log());
    assert!(servers[1].client().put(kv::put("k", "v")).await.unwrap().header.unwrap().revision > 1002);
}

#[tokio::test]
async fn a_large_revoke_holds_up_only_the_renewals_of_its_own_lease() {
    let (mut server, [failpoints]) = (named("http", "m0", "--heartbeat-interval=20 --election-timeout=200"), ports());
    server.environment.push(("GOFAIL_HTTP".to_owned(), format!("127.0.0.1:{failpoints}")));
    server.environment.push(crate::settings::one_thread());
    server.start().await;
    let call = |path: &str, id: u8| {
        let body = if path == "grant" { format!(r#"{{"ID":{id},"TTL":600}}"#) } else { format!(r#"{{"ID":{id}}}"#) };
        http(server.client_port, &format!("POST /v3/lease/{path}"), &body)
    };
    assert!([1, 2].iter().all(|id| call("grant", *id).contains(r#""TTL":"600""#)));
    for first in (0..1000).step_by(100) {
        // Four letters or digits are valid base64.
        let put = |number| format!(r#"{{"request_put":{{"key":"k{number:03}","lease":2}}}}"#);
        let puts = (first..first + 100).map(put).collect::<Vec<_>>().join(",");
        let response = http(server.client_port, "POST /v3/kv/txn", &format!(r#"{{"success":[{puts}]}}"#));
        assert!(response.contains(r#""succeeded":true"#), "{response}");
    }
    http(failpoints, "PUT /beforeCommit", "sleep(600000)");
    // It is committed, and times out because it is not applied.
    assert!(call("revoke", 2).contains("request timed out"));
    let [spared, revoked] = [1, 2].map(|id| call("keepalive", id));
    assert!(spared.contains(r#""TTL":"600""#), "{spared}");
    assert!(revoked.contains("request timed out"), "{revoked}");
}
