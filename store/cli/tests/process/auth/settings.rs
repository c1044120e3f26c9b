//! The flags of auth, client certificates as users, and restores, on one member.

use std::path::Path;
use std::time::Duration;

use fairlead_test_support::wait::PATIENCE;

use super::jwt::options;
use super::message::{base64, key, message};
use super::session::{BAD_TOKEN, NO_USER, OK, ROOT_PASSWORD, Session};
use crate::flags::Seen;
use crate::node::Node;
use crate::pki::{Pair, Pki};

/// Whether a file below `path` contains `text`.
pub(super) fn contains(path: &Path, text: &str) -> bool {
    if path.is_dir() {
        return std::fs::read_dir(path).unwrap().any(|entry| contains(&entry.unwrap().path(), text));
    }
    let status = std::process::Command::new("grep").args(["-qaF", "-e", text]).arg(path).status().unwrap();
    assert!(matches!(status.code(), Some(0 | 1)), "{path:?} cannot be searched");
    status.success()
}

/// Whether the token expires. Each use extends a simple one, so the pauses are longer than its time to live.
async fn expires(session: &Session) -> bool {
    for _ in 0..10 {
        tokio::time::sleep(Duration::from_millis(1_400)).await;
        if session.outcome("KV/Range", key("a")).await == BAD_TOKEN {
            return true;
        }
    }
    false
}

pub(super) async fn tokens_and_hashes(seen: &mut Seen) {
    let mut simple = Node::new("http", "--auth-token-ttl=1 --bcrypt-cost=5 --data-dir=data");
    let mut jwt = Node::new("http", "--bcrypt-cost=4");
    jwt.args.push(format!("--auth-token={},ttl=1s", options("ES256", "priv-key", "p256.key")));
    tokio::join!(simple.start(), jwt.start());
    let login = async |node: &Node| {
        Session::of(node).enable().await;
        let root = Session::of(node).root().await;
        (root.token.as_ref().unwrap().split('.').count(), expires(&root).await)
    };
    let (with_simple, with_jwt) = tokio::join!(login(&simple), login(&jwt));
    seen.check(&simple, "auth-token-ttl", with_simple == (2, true));
    seen.check(&simple, "bcrypt-cost", contains(&simple.path("data"), &base64(b"$2a$05")));
    seen.check(&jwt, "auth-token", with_jwt == (3, true));
    assert_eq!(simple.metrics().await.sum("etcd_debugging_auth_revision"), 7.0);
    let stderr = Node::new("http", "").fails_with("--auth-token=jwt,sign-method=RS256,priv-key=missing.pem").await;
    assert!(stderr.contains("--auth-token: cannot read priv-key=missing.pem"), "{stderr}");
}

/// Runs etcdctl; returns its standard error if it fails.
async fn etcdctl(node: &Node, url: &str, args: &str) -> Result<(), String> {
    let mut command = tokio::process::Command::new("etcdctl");
    command.env("ETCDCTL_API", "3").args([format!("--endpoints={url}://127.0.0.1:{}", node.client_port)]);
    command.args(["--dial-timeout=60s", "--command-timeout=60s"]).args(args.split(' ')).current_dir(node.path(""));
    let output = tokio::time::timeout(PATIENCE, command.kill_on_drop(true).output()).await.unwrap().unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

#[tokio::test]
async fn the_common_name_is_the_user_only_under_client_cert_auth() {
    let pki = Pki::new();
    let [server, root, bob, stranger] = [(1, "server"), (2, "root"), (3, "bob"), (4, "stranger")]
        .map(|(serial, name)| pki.issue(serial, name, "127.0.0.1"));
    let mut node = Node::new("https", &format!("--bcrypt-cost=4 --peer-auto-tls --trusted-ca-file={}", pki.ca));
    node.add(&format!("{} --client-cert-auth", server.flags("")));
    node.start().await;
    let run = async |node: &Node, pair: &Pair, args: &str| {
        etcdctl(node, "https", &format!("--cacert={} --cert={} --key={} {args}", pki.ca, pair.cert, pair.key)).await
    };
    let setup = "user add root:secret|user grant-role root root|auth enable|user add bob --no-password|role add b|\
                 role grant-permission b readwrite b|user grant-role bob b";
    for args in setup.split('|') {
        run(&node, &root, args).await.unwrap();
    }
    run(&node, &bob, "put b 1").await.unwrap();
    run(&node, &bob, "user get bob").await.unwrap();
    run(&node, &bob, "--user=root:secret put a 1").await.expect("a token takes precedence");
    for (pair, args) in [(&bob, "get a"), (&bob, "user list"), (&stranger, "put b 1")] {
        assert!(run(&node, pair, args).await.unwrap_err().contains("permission denied"), "{args}");
    }
    let mut curl = std::process::Command::new("curl");
    curl.args(["-s", "--noproxy", "*", "-w", "%{http_code}", "-d", r#"{"key":"YQ=="}"#]);
    curl.args(["--cacert", &pki.ca, "--cert", &root.cert, "--key", &root.key]);
    match curl.arg(format!("https://127.0.0.1:{}/v3/kv/range", node.client_port)).output() {
        Ok(output) => {
            let response = String::from_utf8_lossy(&output.stdout);
            assert!(response.starts_with("CommonName of client") && response.ends_with("400"), "{response}");
        }
        Err(error) => fairlead_dev::skip!("the gateway's rule for certificates needs curl: {error}"),
    }
    node.args.pop();
    node.start().await;
    assert!(run(&node, &root, "get a").await.unwrap_err().contains("user name is empty"));
}

#[tokio::test]
async fn a_restore_keeps_users_and_invalidates_simple_tokens() {
    let mut node = Node::new("http", "--bcrypt-cost=4 --data-dir=first");
    node.start().await;
    Session::of(&node).enable().await;
    let before = Session::of(&node).alice().await;
    etcdctl(&node, "http", &format!("--user=root:{ROOT_PASSWORD} snapshot save backup")).await.unwrap();
    let mut restore = std::process::Command::new(crate::PROGRAM);
    let output =
        restore.args(["snapshot", "restore", "backup", "--data-dir=second"]).current_dir(node.path("")).output();
    assert!(output.as_ref().unwrap().status.success(), "{output:?}");
    *node.args.last_mut().unwrap() = "--data-dir=second".to_owned();
    node.start().await;
    let anonymous = Session::of(&node);
    assert_eq!(anonymous.with_token(&before.token.unwrap()).outcome("KV/Put", key("app/a")).await, BAD_TOKEN);
    assert_eq!(anonymous.outcome("Auth/UserList", message()).await, NO_USER);
    assert_eq!(anonymous.alice().await.outcome("KV/Put", key("app/a")).await, OK);
}
