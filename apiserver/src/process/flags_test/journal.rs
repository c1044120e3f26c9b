//! The change journal and tracing, on etcd.

use std::sync::{Arc, Mutex};

use fairlead_journal::{Effect, GapReason, PATH, Page};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;

use super::harness::{Apiserver, Checks};
use crate::remote::mock::eventually;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";

async fn read(server: &Apiserver, user: &str, query: &str) -> Page {
    let response = server.get(user, &format!("{PATH}?{query}")).await;
    assert_eq!(response.code, 200, "{response:?}");
    serde_json::from_str(&response.text).unwrap()
}

async fn stop(mut server: Apiserver) {
    server.shutdown.cancel();
    server.task.join_next().await;
}

fn secret(name: &str, value: &str) -> String {
    format!("metadata: {{name: {name}}}\nstringData: {{password: {value}}}")
}

pub(super) async fn journal_flags(checks: &Checks) {
    let flags = "--journal-dir=$/journal --authorization-mode=RBAC";
    let (first, second) = (checks.start(flags).await, checks.start("--authorization-mode=RBAC").await);
    first.create(SECRETS, &secret("mine", "hunter2")).await;
    first.create(SECRETS, &secret("theirs", "hunter2")).await;
    first.create(&format!("{SECRETS}?dryRun=All"), &secret("dry", "hunter2")).await;
    users_see_only_what_they_may_read(&second).await;
    assert_eq!(first.call("admin", &format!("DELETE {SECRETS}/mine"), "").await.code, 200);

    let whole = read(&second, "admin", "resource=secrets&steps=true").await.entries;
    let effects: Vec<_> = whole.iter().map(|entry| entry.effect).collect();
    assert_eq!(effects, [Effect::Deleted, Effect::Updated, Effect::Created, Effect::Created]);
    assert_eq!((whole[0].previous, whole[1].previous), (whole[1].revision, whole[3].revision));
    assert!(!["hunter", "aHVudGVy"].iter().any(|value| format!("{whole:?}").contains(value)));
    for step in ["authentication", "authorization", "mutating admission", "Raft commit"] {
        assert!(whole[3].steps.iter().any(|each| each.name == step), "{step}");
    }

    stop(first).await;
    let page = read(&second, "admin", "resource=secrets").await;
    assert_eq!(page.entries.len(), 1);
    assert!(page.gaps.iter().any(|gap| gap.reason == GapReason::Unreachable && gap.until > whole[0].position));
    let _first = checks.start(flags).await;
    let is_whole = |page: Page| page.entries.len() == 4 && page.gaps.iter().all(|gap| gap.reason == GapReason::Expired);
    let is_back = eventually(async || is_whole(read(&second, "admin", "resource=secrets").await)).await;
    checks.that("journal-dir", is_back, "entries after a restart");

    let port = second.address.port();
    let short =
        checks.start(&format!("--journal-max-age=1s --peer-advertise-ip=127.0.0.2 --peer-advertise-port={port}")).await;
    short.create(SECRETS, &secret("brief", "x")).await;
    let query = "resource=secrets&name=brief";
    checks.that(
        "journal-max-age",
        eventually(async || read(&short, "admin", query).await.entries.is_empty()).await,
        query,
    );
    let gaps = read(&short, "admin", query).await.gaps;
    let is_advertised = gaps.iter().any(|gap| gap.apiserver == format!("127.0.0.2:{port}"));
    checks.that("peer-advertise-ip peer-advertise-port", is_advertised, gaps);
    checks.equal("journal-max-size", checks.start("--journal-max-size=0").await.get("admin", PATH).await.code, 404);
}

async fn users_see_only_what_they_may_read(server: &Apiserver) {
    let rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";
    let rules = "rules: [{apiGroups: [''], resources: [secrets], resourceNames: [mine], verbs: [get, update]}]";
    let binding = "roleRef: {kind: Role, name: joe}\nsubjects: [{kind: User, name: joe}]";
    for (resource, body) in [("roles", rules), ("rolebindings", binding)] {
        server.create(&format!("{rbac}/{resource}"), &format!("metadata: {{name: joe}}\n{body}")).await;
    }
    assert!(eventually(async || server.get("joe", &format!("{SECRETS}/mine")).await.code == 200).await);
    let headers =
        [("authorization", "Bearer admin"), ("impersonate-user", "joe"), ("fairlead-cause", "scheduler;9;1:1;")];
    let update =
        server.send(&server.client, &format!("PUT {SECRETS}/mine"), &headers, &secret("mine", "hunter3")).await;
    assert_eq!(update.code, 200, "{update:?}");

    let entries = read(server, "joe", "").await.entries;
    assert_eq!(entries.iter().map(|entry| &*entry.name).collect::<Vec<_>>(), ["mine", "mine"]);
    assert_eq!((&*entries[0].user, &*entries[0].impersonator), ("joe", "admin"));
    assert_eq!(entries[0].paths, ["data.password"]);
    assert!(!entries[0].cause.as_ref().unwrap().trusted);
    assert_eq!(read(server, "joe", "user=joe").await.entries, entries[..1]);
    assert_eq!(read(server, "admin", "user=admin&resource=secrets&limit=1").await.entries, entries[..1]);
    for (query, code) in [
        ("resource=secrets&namespace=default&name=theirs", 403),
        ("name=theirs", 400),
        ("since=x", 400),
        ("user=admin", 400),
    ] {
        assert_eq!(server.get("joe", &format!("{PATH}?{query}")).await.code, code, "{query}");
    }
    let id = format!("{}-{}", rustix::system::uname().nodename().to_string_lossy(), server.address);
    let wrong_token = [("fairlead-journal-id", &*id), ("fairlead-journal-token", "wrong")];
    assert_eq!(server.send(&server.client, &format!("GET {PATH}"), &wrong_token, "").await.code, 403);
    let let_in = [wrong_token[1], ("authorization", "Bearer admin")];
    assert_eq!(server.send(&server.client, &format!("GET {PATH}"), &let_in, "").await.code, 401);
}

pub(super) async fn tracing_flags(checks: &Checks) {
    let (collector, received) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::new(Mutex::new(Vec::new())));
    let head = "apiVersion: apiserver.config.k8s.io/v1\nkind: TracingConfiguration";
    checks.write("unsupported-tracing", format!("{head}\nendpoint: unix:///absent"));
    stop(checks.start("--tracing-config-file=$/unsupported-tracing").await).await;
    checks.write("tracing", format!("{head}\nendpoint: {}", collector.local_addr().unwrap()));
    let mut server = checks.start("--tracing-config-file=$/tracing --authorization-mode=AlwaysAllow").await;
    let bytes = Arc::clone(&received);
    server.task.spawn(async move {
        let (mut socket, _) = collector.accept().await.unwrap();
        while let Ok(byte) = socket.read_u8().await {
            bytes.lock().unwrap().push(byte);
        }
    });
    // The trace ids read as "JJJ..." and "AAA..." in the collector's protobuf.
    for (user, byte) in [("joe", "4a"), ("admin", "41")] {
        let (token, parent) = (format!("Bearer {user}"), format!("00-{}-0000000000000001-01", byte.repeat(16)));
        let headers = [("authorization", &*token), ("traceparent", &*parent)];
        assert_eq!(
            server.send(&server.client, &format!("POST {SECRETS}"), &headers, &secret(user, "x")).await.code,
            201
        );
    }
    let has = |text: &str| String::from_utf8_lossy(&received.lock().unwrap()).contains(text);
    let is_exported = eventually(async || has("POST /api/v1/namespaces/{:namespace}/secrets")).await;
    checks.equal(
        "tracing-config-file",
        [is_exported, has("Raft commit"), has("AAAAAAAA"), !has("JJJJJJJJ")],
        [true; 4],
    );
}
