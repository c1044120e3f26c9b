//! Which listener serves the gateway and `/debug`, and CORS.

use std::process::Command;

use super::wire::{member, request};
use crate::flags::Seen;
use crate::node::{Node, ports};
use crate::pki::{Pair, Pki};

const RANGE: &str = r#"{"key":"YQ=="}"#;

pub(super) async fn gateway_switch(seen: &mut Seen) {
    let node = member("--enable-grpc-gateway=false").await;
    let status = |line| request(node.client_port, line, "", RANGE).status;
    seen.check(&node, "enable-grpc-gateway", status("POST /v3/kv/range") == 404);
    assert_eq!(["GET /debug/pprof/", "GET /debug/requests", "GET /debug/vars"].map(status), [404, 404, 200]);
}

#[tokio::test]
async fn only_client_listeners_that_speak_http_serve_the_gateway_and_debug_pages() {
    let [http, metrics] = ports();
    let urls =
        format!("--listen-client-http-urls=http://127.0.0.1:{http} --listen-metrics-urls=http://127.0.0.1:{metrics}");
    let node = member(&format!("{urls} --enable-pprof --discovery-password hunter2")).await;
    for line in ["POST /v3/kv/range", "POST /v3beta/kv/range", "GET /debug/vars", "GET /debug/pprof/"] {
        let statuses = [http, node.client_port, metrics].map(|port| request(port, line, "", RANGE).status);
        assert_eq!(statuses, [200, 404, 404], "{line}");
        // The peer port may respond to an unknown path as gRPC does, with 200 and the status UNIMPLEMENTED.
        let peer = request(node.peer_port, line, "", RANGE);
        assert!(peer.status == 404 || peer.headers["grpc-status"] == "12", "{line}");
    }
    assert_eq!(["GET /v3/kv/range", "POST /debug/vars"].map(|line| request(http, line, "", "").status), [501, 405]);
    assert_eq!(request(http, "GET /nothing", "", "").text(), "404 page not found\n");

    let vars = request(http, "GET /debug/vars", "", "").json();
    assert_eq!(vars["raft.status"]["raftState"], "StateLeader");
    assert!(vars["file_descriptor_limit"].as_u64().unwrap() > 0);
    for shown in [vars["cmdline"].to_string(), request(http, "GET /debug/pprof/cmdline", "", "").text()] {
        assert!(shown.contains("--discovery-password") && !shown.contains("hunter2"), "{shown}");
    }
    assert_eq!(request(http, "GET /version", "", "").headers["access-control-allow-origin"], "*");
}

pub(super) async fn cors(seen: &mut Seen) {
    let node = member("--cors=https://a.example,http://b.example:8080/,c.example").await;
    let from = |origin: &str, line: &str| {
        let mut response = request(node.client_port, line, &format!("Origin: {origin}\r\n"), RANGE);
        (response.status, response.headers.remove("access-control-allow-origin"))
    };
    for (line, status) in
        [("OPTIONS /v3/kv/range", 200), ("POST /v3/kv/range", 200), ("OPTIONS /x", 200), ("GET /x", 404)]
    {
        assert_eq!(from("http://b.example:8080", line), (status, Some("http://b.example:8080".to_owned())), "{line}");
        seen.check(&node, "cors", from("https://a.example.org", line) == (403, None));
    }
    let preflight = request(node.client_port, "OPTIONS /v3/kv/put", "Origin: https://a.example\r\n", "");
    assert_eq!(preflight.headers["access-control-allow-headers"], "accept, content-type, authorization");
}

#[tokio::test]
async fn a_client_certificate_never_names_the_user_of_a_gateway_request() {
    let pki = Pki::new();
    let mut node = Node::new("https", &pki.issue(1, "server", "127.0.0.1").flags(""));
    node.add(&format!("--peer-auto-tls --client-cert-auth --trusted-ca-file={} --bcrypt-cost=4", pki.ca));
    node.start().await;
    let (root, nameless) = (pki.issue(2, "root", "a.test"), pki.issue(3, "", "a.test"));
    // Over TLS, curl uses HTTP/2 if it can.
    let curl = |identity: &Pair, path: &str, body: &str, token: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", "--cacert", &pki.ca, "--cert", &identity.cert, "--key", &identity.key]);
        curl.args(["-H", &format!("Authorization: {token}"), "-d", body]);
        let output = curl.arg(format!("https://127.0.0.1:{}/v3/{path}", node.client_port)).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let login = r#"{"name":"root","password":"p"}"#;
    for (path, body) in [
        ("auth/user/add", login),
        ("auth/role/add", r#"{"name":"root"}"#),
        ("auth/user/grant", r#"{"user":"root","role":"root"}"#),
        ("auth/enable", "{}"),
    ] {
        let response = curl(&root, path, body, "");
        assert!(response.starts_with(r#"{"header""#), "{path}: {response}");
    }
    assert!(curl(&root, "kv/range", RANGE, "").starts_with("CommonName of client sending a request against gateway"));
    assert!(curl(&nameless, "kv/range", RANGE, "").contains("user name is empty"));
    let session: serde_json::Value = serde_json::from_str(&curl(&nameless, "auth/authenticate", login, "")).unwrap();
    assert!(curl(&nameless, "kv/range", RANGE, session["token"].as_str().unwrap()).starts_with(r#"{"header""#));
}
