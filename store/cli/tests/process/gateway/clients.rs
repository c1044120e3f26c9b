//! The gateway as its clients use it: Patroni's requests, streams in both directions, clients that stall or leave.

use fairlead_etcd_client::kv;
use fairlead_test_support::wait::eventually;
use serde_json::{Value, json};

use super::wire::{CLOSE, Exchange, PING, PONG, TEXT, member, post, request, websocket};
use crate::node::Node;

/// `/service/demo/leader`.
const LEADER: &str = "L3NlcnZpY2UvZGVtby9sZWFkZXI=";

/// The requests are those of Patroni's `etcd3` module; `e2e/suites/patroni.sh` runs Patroni itself.
#[tokio::test]
async fn patronis_requests_elect_a_leader_and_fail_over() {
    let node = member("").await;
    let port = node.client_port;
    let version = request(port, "GET /version", "", "").json();
    assert!(version["etcdcluster"].as_str().unwrap().split('.').all(|part| part.parse::<u8>().is_ok()), "{version}");
    let members = post(port, "cluster/member/list", "{}");
    assert_eq!(members["members"][0]["clientURLs"], json!([format!("http://127.0.0.1:{port}")]));

    let (key, range_end) = ("L3NlcnZpY2UvZGVtby8=", "L3NlcnZpY2UvZGVtbzA=");
    let listed = post(port, "kv/range", &json!({"key": key, "range_end": range_end, "serializable": true}).to_string());
    let next = listed["header"]["revision"].as_str().unwrap().parse::<i64>().unwrap() + 1;
    let create = json!({"create_request": {"key": key, "range_end": range_end, "start_revision": next, "filters": []}});
    let mut watch = request(port, "POST /v3/watch", "Accept-Encoding: identity\r\n", &create.to_string());
    assert_eq!(watch.streamed().unwrap()["result"]["created"], true);

    let [first, second] = [(); 2].map(|()| post(port, "lease/grant", r#"{"TTL": 600}"#)["ID"].take());
    let acquire = |lease: &Value| {
        let compare = json!({"target": "CREATE", "create_revision": "0", "key": LEADER});
        let put = json!({"request_put": {"key": LEADER, "value": "cGc=", "lease": lease}});
        post(port, "kv/txn", &json!({"compare": [compare], "success": [put]}).to_string())["succeeded"] == true
    };
    // Patroni parses the whole response to a keep-alive as one object.
    let renew =
        |lease: &Value| post(port, "lease/keepalive", &json!({"ID": lease}).to_string())["result"]["TTL"].take();
    let mut event = || watch.streamed().unwrap()["result"]["events"][0].take();
    assert!(acquire(&first) && !acquire(&second));
    assert_eq!((event()["kv"]["lease"].take(), renew(&first)), (first.clone(), json!("600")));

    post(port, "lease/revoke", &json!({"ID": first}).to_string());
    assert_eq!((event()["type"].take(), renew(&first)), (json!("DELETE"), Value::Null));
    let mut late = request(port, "POST /v3/kv/put", "", &json!({"key": LEADER, "lease": first}).to_string());
    assert_eq!((late.status, late.json()["error"].take()), (404, json!("etcdserver: requested lease not found")));
    assert!(acquire(&second));
    assert_eq!(event()["kv"]["lease"], second);
}

const WATCH_A: &str = r#"{"create_request":{"key":"YQ=="}}"#;

async fn has_watchers(node: &Node, count: usize) -> bool {
    let line = format!("\netcd_debugging_mvcc_watcher_total {count}\n");
    eventually(async || request(node.client_port, "GET /metrics", "", "").text().contains(&line)).await
}

#[tokio::test]
async fn streams_work_in_both_directions_at_once_and_end_with_their_client() {
    let node = member("").await;
    let port = node.client_port;
    let mut duplex = Exchange::open(port, "POST /v3/watch", "Transfer-Encoding: chunked\r\n");
    duplex.write_chunk(&WATCH_A[..9]);
    duplex.write_chunk(&WATCH_A[9..]);
    duplex.read_head();
    assert_eq!(duplex.streamed().unwrap()["result"]["created"], true);
    let mut plain = request(port, "POST /v3beta/watch", "", WATCH_A);
    assert_eq!(plain.streamed().unwrap()["result"]["created"], true);
    let mut socket = websocket(port, "watch", "Sec-WebSocket-Protocol: Bearer, token\r\n");
    assert_eq!(socket.headers["sec-websocket-protocol"], "Bearer");
    socket.send_frame(PING, "there?");
    assert_eq!(socket.frame(), (PONG, b"there?".to_vec()));
    socket.send_frame(TEXT, WATCH_A);
    assert_eq!(socket.message()["result"]["created"], true);

    post(port, "kv/put", r#"{"key":"YQ=="}"#);
    for response in [duplex.streamed().unwrap(), plain.streamed().unwrap(), socket.message()] {
        assert_eq!(response["result"]["events"][0]["kv"]["key"], "YQ==");
    }
    assert!(has_watchers(&node, 3).await);
    duplex.write_chunk(r#"{"cancel_request":{}}"#);
    assert_eq!(duplex.streamed().unwrap()["result"]["canceled"], true);
    duplex.write_chunk("{]");
    assert_eq!((duplex.streamed().unwrap()["error"]["code"].take(), duplex.streamed()), (json!(3), None));
    drop((plain, socket));
    assert!(has_watchers(&node, 0).await);

    let mut unary = websocket(port, "kv/range", "");
    unary.send_frame(TEXT, r#"{"key":"YQ=="}"#);
    assert_eq!(
        (unary.message()["count"].take(), unary.frame()),
        (json!("1"), (CLOSE, 1000_u16.to_be_bytes().to_vec()))
    );
    let mut oversized = websocket(port, "watch", "");
    oversized.write(&[0x80 | TEXT, 0x80 | 127, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0]);
    assert_eq!(oversized.frame(), (CLOSE, 1009_u16.to_be_bytes().to_vec()));

    let mut snapshot = request(port, "POST /v3/maintenance/snapshot", "", "");
    let parts: Vec<_> = std::iter::from_fn(|| snapshot.streamed()).collect();
    assert!(parts.len() > 1 && parts.iter().all(|part| part["result"]["blob"].is_string()), "{parts:?}");
}

#[tokio::test]
async fn a_client_that_leaves_gives_up_its_place_in_a_locks_queue() {
    let node = member("").await;
    let port = node.client_port;
    for id in 1..=3 {
        post(port, "lease/grant", &format!(r#"{{"TTL":600,"ID":{id}}}"#));
    }
    let lock = |id: u8| format!(r#"{{"name":"bA==","lease":{id}}}"#);
    let queued = async |count: &str| {
        eventually(async || post(port, "kv/range", r#"{"key":"bA==","range_end":"bQ=="}"#)["count"] == count).await
    };
    post(port, "lock/lock", &lock(1));
    let mut plain = Exchange::open(port, "POST /v3/lock/lock", &format!("Content-Length: {}\r\n", lock(2).len()));
    plain.write(lock(2).as_bytes());
    let mut socket = websocket(port, "lock/lock", "");
    socket.send_frame(TEXT, &lock(3));
    assert!(queued("3").await);
    drop((plain, socket));
    assert!(queued("1").await);
}

#[tokio::test]
async fn a_watcher_that_stalls_delays_no_write_and_misses_no_event() {
    let node = member("").await;
    let mut stalled = request(node.client_port, "POST /v3/watch", "", WATCH_A);
    assert_eq!(stalled.streamed().unwrap()["result"]["created"], true);
    // More than the socket buffers hold.
    let client = node.client();
    for _ in 0..12 {
        client.put(kv::put("a", vec![0; 1 << 20])).await.unwrap();
    }
    let mut versions = Vec::new();
    while versions.len() < 12 {
        let response = stalled.streamed().unwrap();
        let events = response["result"]["events"].as_array().unwrap();
        versions.extend(events.iter().map(|event| event["kv"]["version"].as_str().unwrap().parse::<u8>().unwrap()));
    }
    assert_eq!(versions, Vec::from_iter(1..=12));
}

#[tokio::test]
async fn streams_end_with_an_error_when_the_member_stops() {
    use fairlead_test_support::member::{Member, addresses, as_flags, free_ports};

    let (directory, ports) = (tempfile::tempdir().unwrap(), free_ports());
    let mut member = Member::start(directory.path(), &as_flags(&addresses("http", ports)), &[]);
    member.logged(crate::node::READY).await;
    let mut plain = request(ports.0, "POST /v3/watch", "", WATCH_A);
    let mut socket = websocket(ports.0, "watch", "");
    socket.send_frame(TEXT, WATCH_A);
    assert!([plain.streamed().unwrap(), socket.message()].iter().all(|first| first["result"]["created"] == true));
    let _silent = websocket(ports.0, "kv/range", "");

    let pid = rustix::process::Pid::from_raw(member.process.id().unwrap().try_into().unwrap()).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    assert_eq!((plain.streamed().unwrap()["error"]["code"].take(), plain.streamed()), (json!(14), None));
    assert_eq!((socket.message()["error"]["code"].take(), socket.frame().0), (json!(14), CLOSE));
    assert_eq!(std::os::unix::process::ExitStatusExt::signal(&member.process.wait().await.unwrap()), Some(15));
}
