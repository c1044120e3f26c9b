//! One table of requests, sent to a member and to a real etcd (`FAIRLEAD_ETCD_BIN`, or `etcd` in `PATH`).
//!
//! The paths of auth and of membership changes are compared where those features are tested.

use std::net::TcpStream;
use std::process::Stdio;

use fairlead_chaos_tests::cluster::process::Target;
use fairlead_test_support::member::{addresses, as_flags};
use fairlead_test_support::wait::eventually;
use serde_json::{Value, json};

use super::wire::{TEXT, member, request, websocket};
use crate::node::ports;

/// A row is `HOW PATH BODY`. How the responses are compared:
/// - `=`: the status and the whole body; `code`: the status and the error's code; `keys`: the status, and that we send
///   every field that etcd sends; a digit: that many messages of a stream; `ws` and a digit: the same over WebSocket.
/// - After `new`, only with an etcd that has the second version of grpc-gateway, as 3.4's differs.
const TABLE: &str = r#"
= kv/range {"key":"YQ=="}
= kv/range
= kv/put {"key":"YQ==","value":"MQ=="}
= kv/put {"key":"YQ==","value":"Mg==","prevKv":true,"unknown":{"a":[1]}} trailing text
= kv/put {"key":"Yg==","value":null,"lease":null}
new = kv/put {"key":"-_-_","value":"YQ"}
= kv/put {"key":"Yw==","lease":"5"}
new = kv/put {"key":"Yw==","lease":5.0}
= kv/put {"key":"ZA==","ignore_value":true}
= kv/range {"key":"AA==","range_end":"AA==","sort_order":"DESCEND","sort_target":3,"limit":2}
= kv/range {"key":"YQ==","rangeEnd":"eg==","keys_only":true,"serializable":true}
= kv/range {"key":"YQ==","range_end":"eg==","count_only":true}
= kv/range {"key":"YQ==","revision":"2"}
= kv/range {"key":"YQ==","revision":99}
new = kv/range {"key":"YQ==","sort_order":"SIDEWAYS"}
= kv/txn {"compare":[{"key":"YQ==","target":"VALUE","value":"Mg=="}],"success":[{"request_put":{"key":"ZQ=="}},{"requestRange":{"key":"ZQ=="}}]}
= kv/txn {"compare":[{"key":"YQ==","target":"CREATE","create_revision":0}],"failure":[{"request_delete_range":{"key":"eg=="}}]}
= kv/txn {"success":[{"request_txn":{"success":[{"request_range":{"key":"Yg=="}}]}}]}
= kv/txn {"success":[{"request_put":{"key":"YQ=="}},{"request_put":{"key":"YQ=="}}]}
= kv/txn {}
= kv/deleterange {"key":"Yg==","prev_kv":true}
= kv/put {"key":
code kv/put []
code kv/put key=a
code kv/put {"key":"!"}
code kv/put {"key":"YQ==","lease":""}
code kv/put {"key":"YQ==","lease":1.5}
code kv/put {"key":"YQ==","prev_kv":"true"}
new code kv/txn {"compare":[{"key":"YQ==","value":"YQ==","version":1}]}
new code kv/txn {"success":[null]}
new = kv/nothing {}
new = kv/range/ {}
2 watch {"create_request":{"key":"YQ==","range_end":"Yw==","start_revision":1,"prev_kv":true}}
2 watch {"create_request":{"key":"Yg==","start_revision":"1","filters":["NOPUT"],"watch_id":7}}
3 watch {"create_request":{"key":"YQ=="}} {"create_request":{"key":"Yg=="}}{"cancel_request":{"watch_id":1}}
ws2 watch {"create_request":{"key":"YQ==","start_revision":1}}
ws1 kv/range {"key":"YQ=="}
ws1 kv/range {}
= kv/compaction {"revision":3,"physical":true}
= kv/compaction {"revision":3}
= kv/range {"key":"YQ==","revision":2}
= lease/grant {"TTL":600,"ID":7}
new = lease/grant {"TTL":"600","ID":"7"}
= lease/grant {"TTL":600,"ID":"9223372036854775807"}
3 lease/keepalive {"ID":7}{"ID":9}
1 lease/keepalive
ws1 lease/keepalive {"ID":7}
keys lease/timetolive {"ID":7,"keys":true}
= kv/lease/timetolive {"ID":9}
= kv/lease/revoke {"ID":"9223372036854775807"}
= lease/leases
= kv/lease/leases {}
= lock/lock {"name":"bA==","lease":7}
= lock/unlock {"key":"bC83"}
= election/leader {"name":"dg=="}
= election/campaign {"name":"dg==","lease":7,"value":"MQ=="}
= election/leader {"name":"dg=="}
1 election/observe {"name":"dg=="}
= election/observe {
= election/proclaim {"value":"Mg=="}
= election/proclaim {"leader":{"name":"dg==","key":"di83","rev":1,"lease":7},"value":"Mg=="}
= election/resign {"leader":{"name":"dg==","key":"di83","rev":1,"lease":7}}
= lease/revoke {"ID":7}
= lease/revoke {"ID":7}
keys cluster/member/list
keys maintenance/status
new = maintenance/alarm {"action":"GET"}
keys maintenance/defragment
keys maintenance/hash
new keys maintenance/hashkv
new = maintenance/transfer-leadership {"targetID":"1"}
"#;

/// Removes what differs between two clusters, and the older copy of an error's message.
fn normalized(mut value: Value) -> Value {
    match &mut value {
        Value::Object(fields) => {
            fields.retain(|name, field| match name.as_str() {
                "cluster_id" | "member_id" | "raft_term" => !field.is_string(),
                "error" => !field.is_string(),
                _ => true,
            });
            fields.values_mut().for_each(|field| *field = normalized(field.take()));
        }
        Value::Array(items) => items.iter_mut().for_each(|item| *item = normalized(item.take())),
        _ => {}
    }
    value
}

fn outcome(port: u16, how: &str, path: &str, body: &str) -> Value {
    if let Some(count) = how.strip_prefix("ws") {
        let mut socket = websocket(port, path, "");
        socket.send_frame(TEXT, body);
        return (0..count.parse().unwrap()).map(|_: u8| normalized(socket.message())).collect();
    }
    let mut response = request(port, &format!("POST /v3/{path}"), "", body);
    let body = match (how, how.parse::<u8>()) {
        (_, Ok(count)) => (0..count).map(|_| response.streamed().map(normalized)).collect(),
        ("code", _) => response.json()["code"].take(),
        _ => normalized(response.json()),
    };
    json!({"status": response.status, "body": body})
}

fn has_fields_of(ours: &Value, theirs: &Value) -> bool {
    match (ours, theirs) {
        (_, Value::Object(fields)) => fields.iter().all(|(name, field)| has_fields_of(&ours[name], field)),
        (_, Value::Array(items)) => items.iter().enumerate().all(|(at, item)| has_fields_of(&ours[at], item)),
        _ => std::mem::discriminant(ours) == std::mem::discriminant(theirs),
    }
}

#[tokio::test]
async fn the_gateway_responds_as_etcds_does() {
    let directory = tempfile::tempdir().unwrap();
    let [port, peer_port] = ports();
    let Ok(target) = Target::etcd() else { return fairlead_dev::skip!("no etcd to compare with") };
    let mut etcd = tokio::process::Command::new(target.program());
    etcd.args(as_flags(&addresses("http", (port, peer_port))));
    etcd.arg(format!("--initial-cluster=default=http://127.0.0.1:{peer_port}"));
    let _etcd = etcd.current_dir(&directory).stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    let node = member("").await;
    assert!(eventually(async || TcpStream::connect(("127.0.0.1", port)).is_ok()).await);
    let is_new = request(port, "POST /v3/nothing", "", "").text().starts_with('{');

    let mut differences = Vec::new();
    for row in TABLE.trim().lines().filter(|row| is_new || !row.starts_with("new ")) {
        let mut words = row.trim_start_matches("new ").splitn(3, ' ');
        let [how, path, body] = [(); 3].map(|()| words.next().unwrap_or_default());
        let (ours, theirs) = (outcome(node.client_port, how, path, body), outcome(port, how, path, body));
        let is_alike = how == "keys" && ours["status"] == theirs["status"] && has_fields_of(&ours, &theirs);
        if ours != theirs && !is_alike {
            differences.push(format!("{row}\n  ours: {ours}\n  etcd: {theirs}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
