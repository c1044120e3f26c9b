//! What `--v=4` adds to the apiserver's log.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fairlead_apiserver_base::remote::Remote;
use fairlead_apiserver_base::remote::mock::{self, Ca, Mock, eventually};
use fairlead_chaos_tests::cluster::process::{Cluster, Config, Port};
use fairlead_test_support::apiserver::{ADMIN, Process, write_tokens};
use http::{Method, Request};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const WEBHOOK_DELAY: Duration = Duration::from_millis(200);

struct Apiserver {
    process: Process,
    _directory: TempDir,
    port: Port,
    remote: Remote,
}

impl Apiserver {
    async fn start(store: &Cluster, ca: &Ca, verbosity: u8) -> Result<Apiserver> {
        let (directory, port, leaf) = (tempfile::tempdir()?, Port::reserve()?, ca.issue("server", &["127.0.0.1"]));
        fs::write(directory.path().join("apiserver.crt"), leaf.certificate.pem())?;
        fs::write(directory.path().join("apiserver.key"), leaf.key.serialize_pem())?;
        write_tokens(directory.path())?;
        let flags = format!(
            "apiserver --v={verbosity} --logging-format=json --authorization-mode=RBAC --cert-dir=. \
             --service-account-issuer=https://issuer.test --service-account-key-file=apiserver.crt \
             --service-account-signing-key-file=apiserver.key"
        );
        let mut command = Command::new(crate::PROGRAM);
        let process =
            Process::spawn(command.args(flags.split(' ')), directory.path(), &port, &store.members()[0].client_url())?;
        let remote = Remote::new(Some(ca.pem().as_bytes()), None)?;
        let server = Apiserver { process, _directory: directory, port, remote };
        let is_served =
            async |path: &str| server.send("start", Method::GET, path, &Value::Null).await.is_ok_and(|it| it == 200);
        server.process.ready(Duration::from_secs(25), is_served).await?;
        Ok(server)
    }

    async fn send(&self, id: &str, method: Method, path: &str, body: &Value) -> Result<u16> {
        let request = Request::builder().method(method).uri(format!("https://{}{path}", self.port.address()));
        let request = request.header("authorization", format!("Bearer {ADMIN}")).header("audit-id", id);
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let request = request.header("content-type", "application/json").body(body.into())?;
        Ok(self.remote.send(request).await?.status().as_u16())
    }

    /// Waits for the message about the request with this audit ID.
    async fn stats(&self, id: &str) -> Result<Value> {
        let find = || {
            let log = self.process.log();
            let mut lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            lines.find(|line| line["msg"] == "request stats" && line["audit-id"] == id)
        };
        eventually(async || find().is_some()).await;
        find().with_context(|| format!("no message about {id}: {}", self.process.log()))
    }
}

fn time(stats: &Value, field: &str) -> Duration {
    Duration::from_micros(stats[field].as_u64().unwrap_or_else(|| panic!("no {field} in {stats}")))
}

#[tokio::test]
async fn request_stats_name_a_slow_webhook_and_a_hung_store_and_hold_no_values() -> Result<()> {
    let (store, ca) = (Cluster::start(Config { members: 1, ..Config::new(crate::settings::ours()) }).await?, Ca::new());
    let quiet = Apiserver::start(&store, &ca, 3).await?.process.log();
    assert!(!quiet.contains("request stats"), "{quiet}");
    let server = Apiserver::start(&store, &ca, 4).await?;
    let webhook = Mock::https(&ca, async |call: mock::Call| {
        if call.body.contains("hanging") {
            std::future::pending::<()>().await;
        }
        tokio::time::sleep(WEBHOOK_DELAY).await;
        let review: Value = serde_json::from_str(&call.body).unwrap();
        let response = json!({"uid": review["request"]["uid"], "allowed": true});
        mock::json(json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}))
    })
    .await;
    let configuration = json!({"metadata": {"name": "slow"}, "webhooks": [{
        "name": "slow.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"], "timeoutSeconds": 30,
        "clientConfig": {"url": webhook.url, "caBundle": STANDARD.encode(ca.pem())},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["secrets"]}],
    }]});
    let path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    assert_eq!(server.send("configure", Method::POST, path, &configuration).await?, 201);

    let secret = json!({"metadata": {"name": "a"}, "stringData": {"key": "the-value"}});
    let is_in_force = async || {
        server.send("dry", Method::POST, &format!("{SECRETS}?dryRun=All"), &secret).await.unwrap();
        !webhook.calls().is_empty()
    };
    assert!(eventually(is_in_force).await, "{}", server.process.log());
    assert_eq!(server.send("create", Method::POST, &format!("{SECRETS}?fieldManager=the-query"), &secret).await?, 201);
    let stats = server.stats("create").await?;
    let texts = ["method", "path", "slowest_webhook"].map(|field| stats[field].as_str());
    assert_eq!((texts, stats["code"].as_u64()), (["POST", SECRETS, "slow.example.com"].map(Some), Some(201)));
    let [admission, stored, total] = ["admission_us", "store_us", "total_us"].map(|field| time(&stats, field));
    assert!(admission >= WEBHOOK_DELAY && !stored.is_zero() && admission + stored <= total, "{stats}");

    let hanging = json!({"metadata": {"name": "hanging"}});
    let has_arrived = async || webhook.calls().iter().any(|call| call.body.contains("hanging"));
    tokio::select! {
        sent = server.send("left", Method::POST, SECRETS, &hanging) => panic!("the webhook did not hang: {sent:?}"),
        has_arrived = eventually(has_arrived) => assert!(has_arrived),
    }
    let stats = server.stats("left").await?;
    assert!(stats["code"].is_null() && stats["slowest_webhook"] == "slow.example.com", "{stats}");
    assert!(!time(&stats, "admission_us").is_zero(), "{stats}");

    let long = format!("/{}", "x".repeat(5000));
    assert_eq!(server.send("long", Method::GET, &long, &Value::Null).await?, 404);
    assert_eq!(server.stats("long").await?["path"], long[..1024]);

    // This request's only call to the store never returns.
    store.members()[0].pause()?;
    assert_eq!(server.send("deadline", Method::GET, &format!("{SECRETS}/a?timeout=2s"), &Value::Null).await?, 504);
    let stats = server.stats("deadline").await?;
    assert!(stats["code"] == 504 && !time(&stats, "store_us").is_zero(), "{stats}");

    let log = server.process.log();
    for text in [ADMIN, "the-value", &STANDARD.encode("the-value"), "the-query"] {
        assert!(!log.contains(text), "{text}: {log}");
    }
    store.members()[0].resume()?;
    Ok(store.shutdown().await?)
}
