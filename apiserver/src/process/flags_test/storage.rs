//! Flags of the connection to the store, and of what is stored.

use std::time::Duration;

use fairlead_etcd_client::authpb::permission::Type::Readwrite;
use fairlead_etcd_client::{Client, Options, Tls, TlsOptions, kv};
use tokio::net::TcpListener;

use super::etcd::Etcd;
use super::harness::Checks;
use crate::remote::mock::eventually;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";

pub(super) async fn etcd_connection_flags(checks: &Checks) {
    let (listener, identity) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), checks.ca.issue("apiserver", &[]));
    checks.write_leaf("etcd-client", &identity);
    // The endpoint has no scheme, and must get TLS all the same.
    let server = checks.spawn(&format!(
        "--etcd-servers={} --etcd-cafile=$/ca.crt --etcd-certfile=$/etcd-client.crt --etcd-keyfile=$/etcd-client.key \
         --livez-grace-period=1h",
        listener.local_addr().unwrap()
    ));
    let presented = eventually(async || {
        let accepted = tokio::time::timeout(Duration::from_secs(1), listener.accept()).await;
        let Ok(Ok((socket, _))) = accepted else { return false };
        let Ok(stream) = checks.ca.acceptor().accept(socket).await else { return false };
        stream.get_ref().1.peer_certificates().is_some_and(|chain| chain[0] == *identity.certificate.der())
    });
    checks.that("etcd-cafile etcd-certfile etcd-keyfile", presented.await, "no handshake with the client certificate");
    // No post-start hook can finish without a store.
    let live = server.get("admin", "/livez?exclude=etcd").await.code;
    checks.equal("livez-grace-period", (live, server.get("admin", "/healthz?exclude=etcd").await.code), (200, 500));
    drop(server);

    // Against a healthy store, only the check that has no time fails.
    for (flag, other, failing, passing) in [
        ("etcd-healthcheck-timeout", "etcd-readycheck-timeout", "/livez/etcd", "/readyz/etcd-readiness"),
        ("etcd-readycheck-timeout", "etcd-healthcheck-timeout", "/readyz/etcd-readiness", "/livez/etcd"),
    ] {
        let server = checks.spawn(&format!("--{flag}=1ns --{other}=1m"));
        let passes = eventually(async || server.get("admin", passing).await.code == 200).await;
        let times_out = eventually(async || {
            let at_once = futures::future::join_all((0..20).map(|_| server.get("admin", failing))).await;
            at_once.iter().any(|response| response.text.contains("timed out"))
        });
        checks.equal(flag, (passes, times_out.await), (true, true));
    }
}

pub(super) async fn etcd_majority_flag(checks: &Checks) {
    let one_of_three = format!("--etcd-servers=http://127.0.0.1:1,http://127.0.0.1:2,{}", checks.etcd.url);
    let strict = checks.spawn(&format!("{one_of_three} --etcd-require-majority"));
    let _default = checks.start(&one_of_three).await;
    checks.equal("etcd-require-majority", strict.get("admin", "/readyz/etcd").await.code, 500);
}

pub(super) async fn watch_cache_flags(checks: &Checks) {
    for (flag, value, expected) in [
        ("watch-cache", "false", [true, true]),
        ("watch-cache-sizes", "namespaces#0,priorityclasses.scheduling.k8s.io#5", [true, false]),
    ] {
        let server = checks.start(&format!("--{flag}={value}")).await;
        // Only a cache ignores the limit of a list at any version.
        let is_paged = async |path| {
            server.get("admin", &format!("{path}?resourceVersion=0&limit=1")).await.text.contains("\"continue\"")
        };
        let paged =
            [is_paged("/api/v1/namespaces").await, is_paged("/apis/scheduling.k8s.io/v1/priorityclasses").await];
        checks.equal(flag, paged, expected);
    }
}

/// An apiserver whose user is not root, and may use nothing but the prefix, works by password and by certificate.
pub(super) async fn etcd_login_flags(checks: &Checks) {
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().port();
    let url = format!("https://127.0.0.1:{port}");
    let flags = format!(
        "--listen-client-urls={url} --advertise-client-urls={url} --cert-file=$/serving.crt --key-file=$/serving.key \
         --client-cert-auth --trusted-ca-file=$/ca.crt --enable-grpc-gateway=false --bcrypt-cost=4 --unsafe-no-fsync"
    );
    let flags: Vec<_> = flags.split(' ').map(|flag| flag.replace("$/", checks.path("").to_str().unwrap())).collect();
    let _etcd = Etcd::start_with(&flags.iter().map(String::as_str).collect::<Vec<_>>());

    let root = checks.ca.issue("root", &[]);
    let identity = fairlead_etcd_client::Identity {
        certificate: root.certificate.pem().into(),
        key: root.key.serialize_pem().into(),
    };
    let tls = Tls::new(&TlsOptions { ca: checks.ca.pem().into(), identity: Some(identity), server_name: None });
    let root = Client::connect([&url], Options { tls: Some(tls.unwrap()), ..Options::default() }).unwrap();
    assert!(eventually(async || root.range(kv::key("x")).await.is_ok()).await, "etcd does not respond");
    for (user, password) in [("root", None), ("by-password", Some("secret")), ("by-certificate", None)] {
        root.user_add(user, password).await.unwrap();
        root.role_add(user).await.unwrap();
        root.user_grant_role(user, user).await.unwrap();
        root.role_grant_permission(user, Readwrite, kv::prefix(format!("/{user}/"))).await.unwrap();
    }
    root.auth_enable().await.unwrap();

    checks.write("password", "secret\n");
    for (user, name, login) in [
        ("by-password", "no-such-user", "--etcd-username=by-password --etcd-password-file=$/password"),
        ("by-certificate", "by-certificate", ""),
    ] {
        checks.write_leaf("client", &checks.ca.issue(name, &[]));
        // With two endpoints the client probes them.
        let server = checks
            .start(&format!(
                "--etcd-servers={url},{url}/ --etcd-prefix=/{user} --etcd-cafile=$/ca.crt --etcd-certfile=$/client.crt \
                 --etcd-keyfile=$/client.key {login}"
            ))
            .await;
        // This drops the tokens of that user.
        root.user_change_password("by-password", "secret").await.unwrap();
        server.create(SECRETS, "{apiVersion: v1, kind: Secret, metadata: {name: a}}").await;
        // The last of these waits for a revision to come, and so reads the store's revision.
        let mut codes = Vec::new();
        for query in ["", "?limit=1", "?resourceVersion=999999&resourceVersionMatch=Exact"] {
            codes.push(server.get("admin", &format!("{SECRETS}{query}")).await.code);
        }
        checks.equal("etcd-username etcd-password-file", codes, [200, 200, 504]);
    }
}

fn encryption(key_names: &[&str]) -> String {
    let keys: Vec<_> =
        key_names.iter().map(|name| format!("{{name: {name}, secret: MDEyMzQ1Njc4OWFiY2RlZg==}}")).collect();
    format!(
        "{{apiVersion: apiserver.config.k8s.io/v1, kind: EncryptionConfiguration, \
         resources: [{{resources: [secrets], providers: [{{aescbc: {{keys: [{}]}}}}]}}]}}",
        keys.join(", ")
    )
}

pub(super) async fn storage_flags(checks: &Checks) {
    const SECRET: &str = "{apiVersion: v1, kind: Secret, metadata: {name: a}}";
    checks.write("encryption", encryption(&["one"]));
    let server = checks
        .start(
            "--etcd-prefix=/custom --event-ttl=10h --min-request-timeout=1 --encryption-provider-config=$/encryption \
             --encryption-provider-config-automatic-reload",
        )
        .await;
    checks.equal("etcd-servers etcd-prefix", checks.stored("/custom/namespaces/default").await.is_some(), true);

    let is_encrypted_with = async |key: &str| {
        server.call("admin", &format!("DELETE {SECRETS}/a"), "").await;
        server.create(SECRETS, SECRET).await;
        let stored = checks.stored("/custom/secrets/default/a").await;
        stored.is_some_and(|entry| entry.value.starts_with(format!("k8s:enc:aescbc:v1:{key}:").as_bytes()))
    };
    checks.equal("encryption-provider-config", is_encrypted_with("one").await, true);
    checks.write("encryption", encryption(&["two", "one"]));
    let is_reloaded = eventually(async || is_encrypted_with("two").await).await;
    checks.equal("encryption-provider-config-automatic-reload", is_reloaded, true);

    let event =
        "{apiVersion: v1, kind: Event, metadata: {name: a}, involvedObject: {kind: Pod, namespace: default, name: a}}";
    server.create("/api/v1/namespaces/default/events", event).await;
    let lease = checks.stored("/custom/events/default/a").await.map_or(0, |entry| entry.lease);
    let ttl = checks.store.lease_time_to_live(lease, false).await.unwrap().granted_ttl;
    checks.that("event-ttl", (36_000..37_000).contains(&ttl), ttl);

    // The client gives up long before the default of half an hour.
    checks.equal("min-request-timeout", server.get("admin", &format!("{SECRETS}?watch=1")).await.code, 200);
    drop(server);

    let _server = checks.spawn("--etcd-prefix=/custom --etcd-compaction-interval=200ms");
    let oldest = fairlead_etcd_client::pb::RangeRequest { revision: 1, ..fairlead_etcd_client::kv::key("x") };
    let is_compacted = eventually(async || {
        checks.store.range(oldest.clone()).await.is_err_and(|error| error.to_string().contains("compacted"))
    });
    checks.equal("etcd-compaction-interval", is_compacted.await, true);
}
