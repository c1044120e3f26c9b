//! Unusual and invalid requests on the client port.

use crate::node::Node;
use crate::wire::{self, Http2, PING};

const DATA: u8 = 0;

#[tokio::test]
async fn any_authority_is_served_and_each_reset_is_logged_with_its_reason() {
    let mut node = Node::new("http", "--unsafe-no-fsync");
    node.start().await;
    for authority in
        ["#initially=[a:1;b:2]", "tmp%2Fetcd.sock", "/run/etcd.sock", "http://a:1", "a:1:2", "é", "", "a:1"]
    {
        let mut connection = Http2::open(node.client_port);
        let length = [u8::try_from(authority.len()).unwrap()];
        let literal = [&b"\x82\x86\x44\x08/version\x40\x0a:authority"[..], &length, authority.as_bytes()].concat();
        // The second request refers to the path and the authority of the first.
        for (stream, block) in [(1, &literal[..]), (3, b"\x82\x86\xbf\xbe")] {
            connection.request(stream, block);
            assert!(connection.receive(DATA).expect(authority).starts_with(br#"{"etcdserver""#), "{authority}");
        }
    }
    assert!(!node.log().contains("remote-addr"), "a client that leaves is no warning: {}", node.log());

    let mut connection = Http2::open(node.client_port);
    connection.request(1, b"\x86\x84");
    assert!(node.logs(&["warn", "reset an HTTP/2 stream", "PROTOCOL_ERROR", "127.0.0.1:"]).await, "no method");
    connection.send(PING, b"short");
    assert!(node.logs(&["warn", "closing connection", "_ERROR"]).await);
    assert_eq!(wire::get(node.client_port, "\0", "/"), Some(400));
    assert!(node.logs(&["warn", "closing connection", "invalid HTTP header"]).await);

    node.add("--grpc-keepalive-interval=1s --grpc-keepalive-timeout=1s");
    node.start().await;
    let _silent = Http2::open(node.client_port);
    assert!(node.logs(&["warn", "closing connection", "--grpc-keepalive-timeout"]).await);
}
