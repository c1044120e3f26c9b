//! Nobody has rights by accident: other local users, web pages, or a client at the peer port.

use std::io::{Read as _, Write as _};

use fairlead_etcd_client::kv;
use tokio::process::Command;

use super::{finish, run, shell, url};
use crate::node::Node;

#[tokio::test]
async fn no_file_is_readable_by_others_in_directories_that_existed() {
    let mut node = Node::new("http", "--data-dir=d --wal-dir=log --unsafe-no-fsync");
    shell(&node, "mkdir -m 755 d d/member log").await;
    // A file is open if it and all directories above it are.
    let open = "find d log ! -perm /077 -prune -o -type f ! -name proxy -print";
    for _ in 0..2 {
        node.start().await;
        node.client().put(kv::put("key", "secret")).await.unwrap();
        assert_eq!(shell(&node, open).await, "");
        node.kill().await;
        shell(&node, "chmod -R go+rX d log").await;
    }
}

/// The status of a put, and of the opening of a WebSocket.
fn statuses(node: &Node, host: &str, origin: Option<&str>) -> [u16; 2] {
    let origin = origin.map(|it| format!("Origin: {it}\r\n")).unwrap_or_default();
    let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==";
    let put = "Content-Type: text/plain\r\nContent-Length: 14\r\n\r\n{\"key\":\"YQ==\"}";
    [("POST /v3/kv/put", put.to_owned()), ("GET /v3/watch", format!("{upgrade}\r\n\r\n"))].map(|(line, rest)| {
        let (mut socket, mut start) = (crate::wire::connect(node.client_port), [0; 12]);
        socket.write_all(format!("{line} HTTP/1.1\r\nHost: {host}\r\n{origin}{rest}").as_bytes()).unwrap();
        socket.read_exact(&mut start).unwrap();
        str::from_utf8(&start[9..]).unwrap().parse().unwrap()
    })
}

#[tokio::test]
async fn a_web_page_has_no_effect_unless_cors_lists_it() {
    let (page, served, rejected) = (Some("http://page.example"), [200, 101], [403, 403]);
    for (flags, expected) in [
        ("", rejected),
        ("--cors=http://other.example", rejected),
        ("--cors=http://page.example", served),
        ("--cors=*", served),
    ] {
        let mut node = Node::new("http", &format!("--unsafe-no-fsync {flags}"));
        node.start().await;
        let own = format!("127.0.0.1:{}", node.client_port);
        assert_eq!(statuses(&node, &own, page), expected, "{flags}");
        // The page's owner has pointed its name at this machine.
        assert_eq!(statuses(&node, "page.example", page), expected, "{flags}");
        assert_eq!(node.client().range(kv::key("a")).await.unwrap().count, i64::from(expected == served));
        assert_eq!(statuses(&node, &own, None), served);
        let disguised = "http://page.example\r\nContent-Type: application/grpc";
        assert_eq!(statuses(&node, "page.example", Some(disguised))[0] == 403, expected == rejected);
        assert_eq!(statuses(&node, &own, Some(&url(node.client_port))), served);
    }
}

#[tokio::test]
async fn the_peer_port_rejects_a_client_s_certificate() {
    let files = |prefix| {
        format!(
            "--{prefix}cert-file=pki/m.crt --{prefix}key-file=pki/m.key --{prefix}trusted-ca-file=pki/ca.crt --{prefix}client-cert-auth"
        )
    };
    let mut node = Node::new("https", &format!("--unsafe-no-fsync {} {}", files(""), files("peer-")));
    let unmarked = "openssl req -new -key pki/app.key -subj /CN=old | openssl x509 -req -CA pki/ca.crt -CAkey pki/ca.key -extfile v3 -out pki/old.crt";
    shell(
        &node,
        "etcd certs init --dir pki; etcd certs member m --dir pki --hosts 127.0.0.1; etcd certs client app --dir pki",
    )
    .await;
    shell(&node, &format!("echo extendedKeyUsage=clientAuth >v3; {unmarked}; cp pki/app.key pki/old.key; etcd certs renew app --dir pki")).await;
    node.start().await;
    let is_admitted = async |name: &str, port: u16| {
        let line = format!(
            "-sf --noproxy * --cacert pki/ca.crt --cert pki/{name}.crt --key pki/{name}.key https://127.0.0.1:{port}/version"
        );
        finish(Command::new("curl").args(line.split(' ')).current_dir(node.path(""))).await.status == Some(0)
    };
    for (name, is_member) in [("m", true), ("app", false), ("old", false)] {
        assert!(is_admitted(name, node.client_port).await, "{name}");
        assert_eq!(is_admitted(name, node.peer_port).await, is_member, "{name}");
    }
}

#[tokio::test]
async fn the_doctor_does_not_pass_a_check_that_it_could_not_make() {
    let mut node = Node::new("http", "--data-dir=d --unsafe-no-fsync");
    node.start().await;
    for line in ["doctor", "doctor --data-dir=d", "doctor --data-dir=missing"] {
        run(&node, line, 3, "verdict: incomplete").await;
    }
}
