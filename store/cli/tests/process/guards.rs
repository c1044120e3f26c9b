//! What a member rejects, warns of and reports at its start and on its listeners, in the words that etcd's tests wait for.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use fairlead_test_support::wait::PATIENCE;
use rustls::ALL_VERSIONS;

use super::node::{Node, ports};
use super::pki::{self, Pki};

#[tokio::test]
async fn v2_discovery_is_rejected_only_where_it_would_found_a_cluster() {
    let mut node = Node::new("http", "--data-dir=data");
    let stderr = node.fails_with("--discovery=token").await;
    assert!(stderr.contains("--discovery without --initial-cluster"), "{stderr}");
    assert!(!node.path("data").exists());

    node.add(&format!("--discovery=token --initial-cluster=default=http://127.0.0.1:{}", node.peer_port));
    node.start().await;
    assert!(node.logs(&["--discovery", "does not apply"]).await);

    node.args.pop();
    node.start().await;
    assert!(node.logs(&["--discovery", "does not apply"]).await);
}

#[tokio::test]
async fn systemd_is_notified_once_the_cluster_serves() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("notify").to_str().unwrap().to_owned();
    let by_path = UnixDatagram::bind(&path).unwrap();
    let by_name = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&path).unwrap()).unwrap();
    let (mut a, mut b) = (Node::new("http", "--name=a"), Node::new("http", "--name=b"));
    let cluster = format!("--initial-cluster=a=http://127.0.0.1:{},b=http://127.0.0.1:{}", a.peer_port, b.peer_port);
    for (node, socket) in [(&mut a, path.clone()), (&mut b, format!("@{path}"))] {
        node.add(&cluster);
        node.environment.push(("NOTIFY_SOCKET".to_owned(), socket));
    }
    let mut state = [0; 64];
    a.spawn().await;
    a.metrics().await;
    by_path.set_nonblocking(true).unwrap();
    by_path.recv(&mut state).expect_err("one member of two is not ready");
    by_path.set_nonblocking(false).unwrap();
    b.spawn().await;
    for socket in [by_path, by_name] {
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let length = socket.recv(&mut state).unwrap();
        assert_eq!(&state[..length], b"READY=1");
    }
}

#[tokio::test]
async fn plaintext_urls_beside_tls_flags_get_a_warning_each() {
    let pki = Pki::new();
    let pair = pki.issue(1, "member", "127.0.0.1");
    let [http, other] = ports();
    let mut node = Node::new("http", &format!("--listen-client-http-urls=http://127.0.0.1:{http}"));
    for prefix in ["", "peer-"] {
        node.add(&format!("{} --{prefix}client-cert-auth --{prefix}trusted-ca-file={}", pair.flags(prefix), pki.ca));
    }
    node.add(&format!("--initial-cluster=default=http://127.0.0.1:{},b=http://127.0.0.1:{other}", node.peer_port));
    node.spawn().await;
    for (warning, port) in [
        ("while --client-cert-auth is enabled", node.client_port),
        ("while --client-cert-auth is enabled", http),
        ("while --peer-client-cert-auth is enabled", node.peer_port),
        ("ignoring the TLS settings", node.client_port),
        ("ignoring the TLS settings", node.peer_port),
        ("dialled without TLS", other),
    ] {
        assert!(node.logs(&["\"warn\"", warning, &format!("127.0.0.1:{port}")]).await, "{warning}: {}", node.log());
    }
}

#[tokio::test]
async fn rejected_handshakes_are_logged_on_both_sides() {
    let pki = Pki::new();
    let mut nodes = [(1, "a"), (2, "b")].map(|(serial, name)| {
        let mut node = Node::new("https", &format!("--name={name} --peer-cert-allowed-cn={name}"));
        let pair = pki.issue(serial, name, "127.0.0.1");
        for prefix in ["", "peer-"] {
            node.add(&format!("{} --{prefix}trusted-ca-file={}", pair.flags(prefix), pki.ca));
        }
        node
    });
    let [a, b] = nodes.each_ref().map(|node| node.peer_port);
    for node in &mut nodes {
        node.add(&format!("--initial-cluster=a=https://127.0.0.1:{a},b=https://127.0.0.1:{b}"));
        node.spawn().await;
    }
    let node = &nodes[0];
    assert!(pki::get(node.client_port, &pki.ca, None, ALL_VERSIONS).is_none());
    assert!(pki::get(node.peer_port, &pki.ca, Some(&pki.issue(3, "c", "127.0.0.1")), ALL_VERSIONS).is_none());
    for line in [
        &["\"msg\":\"rejected connection on client endpoint\""][..],
        &["\"msg\":\"rejected connection on peer endpoint\"", "client certificate authentication failed"],
        &["\"msg\":\"rejected connection on peer endpoint\"", "remote error: tls: bad certificate"],
        &["TLS handshake with peer failed", "client certificate authentication failed"],
    ] {
        assert!(node.logs(line).await, "{line:?}: {}", node.log());
    }
}
