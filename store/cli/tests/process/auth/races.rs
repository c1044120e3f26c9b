//! Requests in tight loops against changes of permissions, of passwords, and of auth as a whole.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use tonic::{Status, Streaming};

use super::message::{fields, grant_permission, grant_role, key, message, name, password, role};
use super::session::{AUTH_FAILED, BAD_TOKEN, NO_USER, OK, OLD_REVISION, ROOT_PASSWORD, Session, USER_PASSWORD};
use crate::node::Node;
use crate::races::{Race, member, rounds};

/// A connection for each reader.
struct Connections<'a>(&'a Node, RefCell<BTreeMap<usize, Session>>);

impl Connections<'_> {
    fn to(node: &Node) -> Connections<'_> {
        Connections(node, RefCell::default())
    }

    fn get(&self, reader: usize) -> Session {
        self.1.borrow_mut().entry(reader).or_insert_with(|| Session::of(self.0)).clone()
    }
}

/// A member with auth on, and a connection to it.
async fn start() -> (Node, Session) {
    let mut node = member("http", "--bcrypt-cost=4");
    node.start().await;
    let anonymous = Session::of(&node);
    anonymous.enable().await;
    (node, anonymous)
}

/// The odd configurations let alice use the key `extra`, by a permission of her role or by a further role.
#[tokio::test]
async fn requests_get_the_old_or_the_new_permissions() {
    let (node, anonymous) = start().await;
    let connections = Connections::to(&node);
    let (root, token) = (anonymous.root().await, anonymous.alice().await.token.unwrap());
    let change = async |number: usize| {
        let steps = match number % 6 {
            1 => vec![("RoleGrantPermission", grant_permission("app", 2, "extra", ""))],
            2 => vec![("RoleRevokePermission", role("app").bytes(2, "key", "extra"))],
            3 => vec![
                ("RoleAdd", name("more")),
                ("RoleGrantPermission", grant_permission("more", 2, "extra", "")),
                ("UserGrantRole", grant_role("alice", "more")),
            ],
            4 => vec![("UserRevokeRole", name("alice").string(2, "role", "more"))],
            5 => vec![("UserGrantRole", grant_role("alice", "more"))],
            _ => vec![("RoleDelete", role("more"))],
        };
        for (method, request) in steps {
            root.must(&format!("Auth/{method}"), request).await;
        }
    };
    let race = Race::default();
    let request = async |reader: usize, count: usize| {
        let (target, is_allowed) = [("extra", [false, true]), ("app/a", [true; 2]), ("secret", [false; 2])][count % 3];
        let method = ["KV/Range", "KV/Put", "Watch/Watch", "KV/DeleteRange"][count % 4];
        let request =
            if method == "Watch/Watch" { message().nested(1, "create_request", key(target)) } else { key(target) };
        let alice = connections.get(reader).with_token(&token);
        let (outcome, mut possible) = race.during(alice.outcome(method, request)).await;
        let case = format!("{method} of {target} in configurations {possible:?}: {outcome}");
        if outcome == OLD_REVISION {
            // As in etcd, a write that any change has overtaken is rejected, and clients repeat it.
            assert!(matches!(method, "KV/Put" | "KV/DeleteRange") && possible.start() < possible.end(), "{case}");
        } else {
            assert!(outcome == OK || outcome.ends_with("permission denied"), "{case}");
            assert!(possible.any(|number| is_allowed[number % 2] == (outcome == OK)), "{case}");
        }
    };
    race.run(rounds(120), change, request).await;
}

/// Each configuration has another password for alice, and ends the tokens of the one before. Root's stay valid.
#[tokio::test]
async fn a_password_and_its_tokens_hold_until_it_is_changed_and_no_longer() {
    let (node, anonymous) = start().await;
    let connections = Connections::to(&node);
    let root = anonymous.root().await;
    let secret = |number: usize| if number == 0 { USER_PASSWORD.to_owned() } else { format!("password-{number}") };
    let change = async |number: usize| {
        root.must("Auth/UserChangePassword", password("alice", &secret(number))).await;
    };
    // The last token that any reader has got, with the configuration of its password.
    let last = RefCell::new((anonymous.alice().await.token.unwrap(), 0));
    let race = Race::default();
    let request = async |reader: usize, count: usize| {
        let session = connections.get(reader);
        if count.is_multiple_of(4) {
            let fresh = session.login("root", ROOT_PASSWORD).await;
            assert_eq!(fresh.outcome("KV/Range", key("secret")).await, OK);
            let earlier = session.with_token(root.token.as_ref().unwrap());
            assert_eq!(earlier.outcome("KV/Range", key("secret")).await, OK);
        } else {
            // The previous password, the present one, or the next.
            let number = (race.configuration() + count % 4).saturating_sub(2);
            let login = session.call("Auth/Authenticate", password("alice", &secret(number)));
            match race.during(login).await {
                (Ok(response), possible) => {
                    assert!(possible.contains(&number), "password {number} in {possible:?}");
                    last.replace((String::from_utf8(fields(&response, 2)[0].to_vec()).unwrap(), number));
                }
                (Err(error), possible) => {
                    assert!(error == AUTH_FAILED && possible != (number..=number), "{number} in {possible:?}: {error}");
                }
            }
        }
        let (token, number) = last.borrow().clone();
        let (outcome, possible) = race.during(session.with_token(&token).outcome("KV/Range", key("app/a"))).await;
        let is_right =
            if outcome == OK { *possible.start() <= number } else { outcome == BAD_TOKEN && *possible.end() > number };
        assert!(is_right, "a token of password {number} in {possible:?}: {outcome}");
    };
    race.run(rounds(30), change, request).await;
}

/// The odd configurations have auth off.
#[tokio::test]
async fn no_anonymous_request_or_stream_outlasts_the_time_without_auth() {
    let (node, anonymous) = start().await;
    let connections = Connections::to(&node);
    let streams = RefCell::new(Vec::<(&str, Streaming<Bytes>)>::new());
    let root = RefCell::new(anonymous.root().await);
    let put = async |value: &str| {
        let root = root.borrow().clone();
        root.must("KV/Put", key("vote/1").bytes(2, "value", value)).await;
    };
    put("public").await;
    let change = async |number: usize| {
        if number % 2 == 1 {
            let root = root.borrow().clone();
            root.must("Auth/AuthDisable", message()).await;
            return;
        }
        anonymous.must("Auth/AuthEnable", message()).await;
        let session = anonymous.root().await;
        root.replace(session);
        let (opened, secret) = (streams.take(), format!("secret-{number}."));
        put(&secret).await;
        for (method, mut stream) in opened {
            while let Some(response) = stream.message().await.unwrap() {
                assert!(
                    !String::from_utf8_lossy(&response).contains(&secret),
                    "{method} has outlasted change {number}"
                );
                if method == "Watch/Watch" && !fields(&response, 4).is_empty() {
                    break;
                }
            }
        }
    };
    let race = Race::default();
    let request = async |reader: usize, count: usize| {
        let session = connections.get(reader);
        let (method, request) = match count % 4 {
            0 => ("KV/Range", key("vote/1")),
            1 => ("Watch/Watch", message().nested(1, "create_request", key("vote/1"))),
            _ => ("Election/Observe", name("vote")),
        };
        let served = async {
            if method == "KV/Range" {
                let outcome = session.outcome(method, request).await;
                assert!(outcome == OK || outcome == NO_USER, "{outcome}");
                return outcome == OK;
            }
            let opening = async {
                let mut stream = session.stream(method, &[request]).await?;
                Ok::<_, Status>((stream.message().await?, stream))
            };
            let (first, stream) = match opening.await {
                Ok(opened) => opened,
                Err(status) => {
                    assert!(status.message().ends_with("user name is empty"), "{status}");
                    return false;
                }
            };
            let is_open = first.is_some_and(|first| method != "Watch/Watch" || fields(&first, 4).is_empty());
            streams.borrow_mut().extend(is_open.then_some((method, stream)));
            is_open
        };
        let (is_served, mut possible) = race.during(served).await;
        let case = format!("{method} in configurations {possible:?}: served is {is_served}");
        assert!(possible.any(|number| (number % 2 == 1) == is_served), "{case}");
    };
    race.run(rounds(60), change, request).await;
}
