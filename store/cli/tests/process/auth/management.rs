//! One sequence of valid and invalid changes of users and roles, with equal responses from ours and from a real etcd.

use fairlead_chaos_tests::cluster::process::Target;

use super::message::{Message, base64, fields, grant_permission, grant_role, key, message, name, password, role};
use super::session::{AUTH_FAILED, OK, ROOT_PASSWORD, Session, etcd_is_3_4, start};

/// bcrypt of `U*U`, as libxcrypt computes it.
const HASH: &str = "$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW";

/// A method of Auth, its request, and whether etcd 3.4 handles it as 3.5 does.
type Step = (&'static str, Message, bool);

fn while_disabled() -> Vec<Step> {
    let revoke_role = |user, role| name(user).string(2, "role", role);
    let revoke = |start, end| role("r").bytes(2, "key", start).bytes(3, "range_end", end);
    vec![
        ("AuthEnable", message(), true),
        ("AuthDisable", message(), true),
        ("Authenticate", password("root", "x"), true),
        ("UserAdd", password("", "x"), true),
        ("UserAdd", password("root", ROOT_PASSWORD), true),
        ("UserAdd", password("root", "again"), true),
        ("UserAdd", password("long", &"p".repeat(73)), false),
        ("UserAdd", password("full", &"p".repeat(72)), true),
        ("UserAdd", name("empty"), true),
        ("UserAdd", password("zoë/ü", "pässword"), true),
        ("UserAdd", name("certified").nested(3, "options", message().flag(1, "no_password")), true),
        ("AuthEnable", message(), true),
        ("RoleAdd", name(""), true),
        ("RoleAdd", name("r"), true),
        ("RoleAdd", name("r"), true),
        ("RoleAdd", name("a"), true),
        ("RoleGrantPermission", name("r"), false),
        ("RoleGrantPermission", grant_permission("r", 0, "", "b"), false),
        ("RoleGrantPermission", grant_permission("r", 0, "c", "b"), false),
        ("RoleGrantPermission", grant_permission("r", 0, "b", "b"), false),
        ("RoleGrantPermission", grant_permission("missing", 0, "a", ""), true),
        ("RoleGrantPermission", grant_permission("r", 1, "m", "\0"), true),
        ("RoleGrantPermission", grant_permission("r", 0, "a", ""), true),
        ("RoleGrantPermission", grant_permission("r", 2, "a", "c"), true),
        ("RoleGrantPermission", grant_permission("r", 2, "m", "\0"), true),
        ("RoleGet", role("r"), true),
        ("RoleRevokePermission", revoke("a", "b"), true),
        ("RoleRevokePermission", revoke("a", "c"), true),
        ("RoleGet", role("r"), true),
        ("RoleGet", role("root"), true),
        ("UserGrantRole", grant_role("missing", "r"), true),
        ("UserGrantRole", grant_role("root", "missing"), true),
        ("UserGrantRole", grant_role("root", "root"), true),
        ("UserGrantRole", grant_role("root", "r"), true),
        ("UserGrantRole", grant_role("root", "r"), true),
        ("UserGrantRole", grant_role("root", "a"), true),
        ("UserGet", name("root"), true),
        ("UserRevokeRole", revoke_role("empty", "r"), true),
        ("UserRevokeRole", revoke_role("missing", "r"), true),
        ("RoleDelete", role("a"), true),
        ("UserGet", name("root"), true),
        ("UserGet", name("missing"), true),
        ("UserList", message(), true),
        ("RoleList", message(), true),
        ("AuthEnable", message(), true),
    ]
}

fn while_enabled() -> Vec<Step> {
    let hashed = |hash: &str| name("empty").string(3, "hashedPassword", hash);
    vec![
        ("AuthEnable", message(), true),
        ("UserDelete", name("root"), true),
        ("RoleDelete", role("root"), true),
        ("UserRevokeRole", name("root").string(2, "role", "root"), true),
        ("Authenticate", password("root", "wrong"), true),
        ("Authenticate", password("missing", "x"), true),
        ("Authenticate", password("", ""), true),
        ("Authenticate", password("certified", ""), false),
        ("Authenticate", password("zoë/ü", "pässword"), true),
        ("Authenticate", password("full", &"p".repeat(71)), true),
        ("Authenticate", password("full", &"p".repeat(80)), true),
        ("UserChangePassword", password("missing", "x"), true),
        ("UserChangePassword", password("certified", "x"), true),
        ("Authenticate", password("certified", "x"), false),
        ("UserChangePassword", hashed("not base64"), false),
        ("UserChangePassword", hashed(&base64(HASH.as_bytes())), false),
        ("Authenticate", password("empty", "U*U"), false),
        ("UserChangePassword", name("empty"), false),
        ("UserDelete", name("empty"), true),
        ("UserDelete", name("empty"), true),
        ("AuthDisable", message(), true),
        // etcd 3.4 rejects a token while auth is off.
        ("UserDelete", name("root"), false),
    ]
}

/// Each response without its header, and on 3.5 the auth status after it.
async fn transcript(target: Target, is_3_4: bool) -> Vec<String> {
    let cluster = start(target, 1, &[]).await;
    let (mut session, mut lines) = (Session::new(&cluster.client_urls()[0]), Vec::new());
    let shown = |response: &[u8]| [2, 3].map(|tag| fields(response, tag).join(&b' ').escape_ascii().to_string());
    for (is_enabled, steps) in [(false, while_disabled()), (true, while_enabled())] {
        if is_enabled {
            session = session.root().await;
        }
        for (method, request, _) in steps.into_iter().filter(|(.., in_3_4)| *in_3_4 || !is_3_4) {
            let sent = format!("{method} {}", serde_json::json!(request.json));
            let response = session.call(&format!("Auth/{method}"), request).await;
            lines.push(format!("{sent}: {:?}", response.map(|r| (method != "Authenticate").then(|| shown(&r)))));
            if !is_3_4 {
                lines.push(format!(
                    "{sent}: then {:?}",
                    session.call("Auth/AuthStatus", message()).await.map(|r| shown(&r))
                ));
            }
        }
    }
    lines
}

#[tokio::test]
async fn users_and_roles_are_managed_as_in_etcd() {
    let is_3_4 = etcd_is_3_4();
    let (ours, etcd) =
        tokio::join!(transcript(crate::settings::ours(), is_3_4), transcript(Target::etcd().unwrap(), is_3_4));
    let differing: Vec<_> = ours.iter().zip(&etcd).filter(|(ours, etcd)| ours != etcd).collect();
    assert!(differing.is_empty(), "ours, then etcd: {differing:#?}");
}

/// etcd 3.5.30 ignores the hash and gives the user an empty password.
#[tokio::test]
async fn a_user_is_added_with_a_hashed_password() {
    let cluster = start(crate::settings::ours(), 1, &[]).await;
    let anonymous = Session::new(&cluster.client_urls()[0]);
    anonymous.must("Auth/UserAdd", name("bob").string(4, "hashedPassword", &base64(HASH.as_bytes()))).await;
    anonymous.enable().await;
    assert_eq!(anonymous.outcome("Auth/Authenticate", password("bob", "")).await, AUTH_FAILED);
    let bob = anonymous.login("bob", "U*U").await;
    assert_eq!(bob.outcome("Auth/UserGet", name("bob")).await, OK);
    assert_ne!(bob.outcome("KV/Range", key("app/a")).await, OK);
}

/// As in etcd 3.7, whatever has been granted to it.
#[tokio::test]
async fn the_root_role_shows_one_permission_on_all_keys() {
    let cluster = start(crate::settings::ours(), 1, &[]).await;
    let session = Session::new(&cluster.client_urls()[0]);
    session.must("Auth/RoleAdd", name("root")).await;
    session.must("Auth/RoleGrantPermission", grant_permission("root", 0, "a", "b")).await;
    let (_, body) = session.http("POST", "/v3/auth/role/get", r#"{"role":"root"}"#);
    assert!(body.contains(r#""perm":[{"permType":"READWRITE","range_end":"AA=="}]"#), "{body}");
}
