//! Rights end when they are taken away, also for calls that last, and do not end with the token of such a call.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use fairlead_test_support::wait::eventually;
use tonic::codec::Streaming;

use super::jwt::options;
use super::message::{Message, fields, grant_role, key, message, name, password, range, role};
use super::session::{AUTH_FAILED, BAD_TOKEN, OK, ROOT_PASSWORD, Session, USER_PASSWORD};
use crate::node::Node;

async fn start(flags: &str) -> (Node, Session) {
    let mut node = Node::new("http", &format!("--data-dir=d --unsafe-no-fsync --bcrypt-cost=4 {flags}"));
    node.start().await;
    let session = Session::of(&node);
    session.enable().await;
    (node, session)
}

fn jwt() -> String {
    format!("--auth-token={}", options("RS256", "priv-key", "rsa.key"))
}

fn put(name: &str) -> Message {
    key(name).bytes(2, "value", "the value")
}

async fn next(stream: &mut Streaming<Bytes>) -> String {
    match stream.message().await {
        Ok(response) => String::from_utf8_lossy(&response.unwrap_or_default()).into_owned(),
        Err(status) => status.message().to_owned(),
    }
}

fn is_expired(response: &str) -> bool {
    response.contains("invalid auth token")
}

/// Logs in again if a stall has outlasted the short life of the token. Such a call has had no effect.
async fn as_root(anonymous: &Session, method: &str, request: Message) -> Bytes {
    let mut response: Result<Bytes, String> = Err(String::new());
    let is_accepted = async || {
        response = anonymous.root().await.call(method, request.clone()).await;
        !response.as_ref().is_err_and(|error| is_expired(error))
    };
    eventually(is_accepted).await;
    response.unwrap_or_else(|error| panic!("{method}: {error}"))
}

/// Ways to take alice's rights. The last one leaves another user of her name.
fn revocations() -> [Vec<(&'static str, Message)>; 3] {
    let deleted = ("Auth/UserDelete", name("alice"));
    let again =
        [("Auth/UserAdd", password("alice", USER_PASSWORD)), ("Auth/UserGrantRole", grant_role("alice", "app"))];
    [vec![("Auth/RoleDelete", role("app"))], vec![deleted.clone()], [&[deleted], &again[..]].concat()]
}

#[tokio::test]
async fn a_watch_and_an_observer_outlive_their_token_and_not_their_rights() {
    for (revocation, flags) in revocations().into_iter().zip(["--auth-token-ttl=1".to_owned(), jwt(), String::new()]) {
        let (_node, anonymous) = start(&flags).await;
        let mut opened = None;
        // A stall may outlast the token. The watch comes last, so its creation shows that the token was valid for both.
        let is_open = eventually(async || {
            let alice = anonymous.alice().await;
            let observer = alice.stream("Election/Observe", &[name("app/e")]).await.unwrap();
            let mut watch =
                alice.stream("Watch/Watch", &[message().nested(1, "create_request", key("app/e/k"))]).await.unwrap();
            let created = next(&mut watch).await;
            opened = Some((watch, observer));
            !is_expired(&created)
        });
        assert!(is_open.await, "{flags}");
        let (mut watch, mut observer) = opened.unwrap();
        tokio::time::sleep(Duration::from_secs(if flags.contains("ttl") { 3 } else { 0 })).await;
        as_root(&anonymous, "Auth/RoleAdd", name("another")).await;
        for is_revoked in [false, true] {
            as_root(&anonymous, "KV/Put", put("app/e/k")).await;
            let (watched, observed) = (next(&mut watch).await, next(&mut observer).await);
            assert_eq!(
                [&watched, &observed].map(|it| it.contains("the value")),
                [!is_revoked; 2],
                "{flags}: {watched}"
            );
            assert_eq!(watched.contains("permission denied"), is_revoked);
            for (method, request) in revocation.iter().filter(|_| !is_revoked) {
                as_root(&anonymous, method, request.clone()).await;
            }
        }
    }
}

#[tokio::test]
async fn a_watch_and_an_observer_end_with_their_password() {
    for flags in [String::new(), jwt()] {
        let (_node, anonymous) = start(&flags).await;
        let alice = anonymous.alice().await;
        let mut observer = alice.stream("Election/Observe", &[name("app/e")]).await.unwrap();
        let mut watch =
            alice.stream("Watch/Watch", &[message().nested(1, "create_request", key("app/e/k"))]).await.unwrap();
        next(&mut watch).await;
        for (user, expected) in [("root", "the value"), ("alice", "invalid auth token")] {
            as_root(&anonymous, "Auth/UserChangePassword", password(user, ROOT_PASSWORD)).await;
            as_root(&anonymous, "KV/Put", put("app/e/k")).await;
            let (watched, observed) = (next(&mut watch).await, next(&mut observer).await);
            assert!(watched.contains(expected), "{flags}: {watched}");
            // As in etcd, the stream of an observer ends without an error.
            assert_eq!(observed.contains("the value"), user == "root", "{flags}: {observed}");
        }
    }
}

#[tokio::test]
async fn a_waiter_outlives_its_token_and_a_revoked_one_leaves_no_key() {
    for revocation in revocations().into_iter().chain([Vec::new()]) {
        let (_node, anonymous) = start("--auth-token-ttl=2").await;
        let held = as_root(&anonymous, "Lock/Lock", name("app/l")).await;
        let in_line = async || fields(&as_root(&anonymous, "KV/Range", range("app/l/", "app/l0")).await, 2).len();
        let has_waited = Cell::new(false);
        let locking = async {
            loop {
                let outcome = anonymous.alice().await.outcome("Lock/Lock", name("app/l")).await;
                // A stall may outlast the token before the call begins. Once it waits, its outcome counts.
                if has_waited.get() || !is_expired(&outcome) {
                    break outcome;
                }
            }
        };
        let releasing = async {
            assert!(eventually(async || in_line().await == 2).await);
            has_waited.set(true);
            tokio::time::sleep(Duration::from_secs(if revocation.is_empty() { 4 } else { 0 })).await;
            for (method, request) in &revocation {
                as_root(&anonymous, method, request.clone()).await;
            }
            as_root(&anonymous, "Lock/Unlock", key(str::from_utf8(fields(&held, 2)[0]).unwrap())).await;
        };
        let (outcome, ()) = tokio::join!(locking, releasing);
        assert!(if revocation.is_empty() { outcome == OK } else { outcome.contains("permission denied") }, "{outcome}");
        let began = std::time::Instant::now();
        assert!(eventually(async || in_line().await == usize::from(revocation.is_empty())).await);
        assert!(began.elapsed() < Duration::from_secs(40), "the key has only expired with its lease");
    }
}

#[tokio::test]
async fn a_signed_token_ends_with_its_password_and_with_a_restore() {
    let (mut node, anonymous) = start(&jwt()).await;
    let old = anonymous.root().await;
    let alice = anonymous.alice().await;
    old.must("Auth/UserChangePassword", password("alice", "another")).await;
    assert_eq!(old.outcome("Auth/UserList", message()).await, OK);
    old.must("Auth/UserDelete", name("alice")).await;
    assert_eq!(alice.outcome("Cluster/MemberList", message()).await, BAD_TOKEN);
    old.must("Auth/UserChangePassword", password("root", ROOT_PASSWORD)).await;
    assert_eq!(old.outcome("Auth/UserAdd", password("mallory", "x")).await, BAD_TOKEN);
    node.start().await;
    let anonymous = Session::of(&node);
    assert_eq!(anonymous.with_token(old.token.as_ref().unwrap()).outcome("Auth/UserList", message()).await, BAD_TOKEN);

    let (before, peer) = (anonymous.root().await.token.unwrap(), node.peer_url.clone());
    let save = format!("save saved.db --endpoints=http://127.0.0.1:{} --user=root:{ROOT_PASSWORD}", node.client_port);
    let restore =
        format!("restore saved.db --data-dir=e --initial-advertise-peer-urls={peer} --initial-cluster=default={peer}");
    for line in [save, restore] {
        let mut command = tokio::process::Command::new(crate::settings::program());
        assert!(
            command
                .arg("snapshot")
                .args(line.split(' '))
                .current_dir(node.path(""))
                .output()
                .await
                .unwrap()
                .status
                .success()
        );
    }
    node.add("--data-dir=e");
    node.start().await;
    let anonymous = Session::of(&node);
    assert_eq!(anonymous.root().await.outcome("Auth/UserList", message()).await, OK);
    assert_eq!(anonymous.with_token(&before).outcome("Auth/UserList", message()).await, BAD_TOKEN);
}

#[tokio::test]
async fn nobody_logs_in_with_an_empty_password() {
    let (_node, anonymous) = start("").await;
    // What etcd makes of a user that is added with only a hash.
    let hash = bcrypt_of_nothing();
    anonymous.root().await.must("Auth/UserAdd", name("hashed").string(4, "hashedPassword", &hash)).await;
    assert_eq!(anonymous.outcome("Auth/Authenticate", name("hashed")).await, AUTH_FAILED);
}

fn bcrypt_of_nothing() -> String {
    super::message::base64(b"$2a$06$DCq7YPn5Rq63x1Lad4cll.TV4S6ytwfsfvkgY8jIucDrjc8deX1s.")
}
