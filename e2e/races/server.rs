//! An apiserver process with eight workers, its store and its files.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fairlead_apiserver_base::remote::Remote;
use fairlead_apiserver_base::remote::mock::{Ca, Leaf};
use fairlead_chaos_tests::cluster::process::{Cluster, Config, Port};
use fairlead_etcd_client::{Client, Options, kv};
use fairlead_test_support::apiserver::{ADMIN, Process, write_tokens};
use http::Request;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::SETTLED_WITHIN;

/// The apiserver's working directory, and the CA of its first certificate and of mocks.
pub(super) struct Files {
    pub(super) ca: Ca,
    directory: TempDir,
}

impl Files {
    pub(super) fn new() -> Result<Files> {
        let files = Files { ca: Ca::new(), directory: tempfile::tempdir()? };
        files.write_serving(&files.ca.issue("server", &["127.0.0.1"]))?;
        write_tokens(files.directory.path())?;
        Ok(files)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Replaces a file in one step.
    pub(super) fn write(&self, name: &str, content: &str) -> Result<()> {
        fs::write(self.path("next"), content)?;
        Ok(fs::rename(self.path("next"), self.path(name))?)
    }

    pub(super) fn write_serving(&self, leaf: &Leaf) -> Result<()> {
        self.write("serving.crt", &leaf.certificate.pem())?;
        self.write("serving.key", &leaf.key.serialize_pem())
    }

    /// The CA as a `caBundle`.
    pub(super) fn ca_bundle(&self) -> String {
        STANDARD.encode(self.ca.pem())
    }
}

#[derive(Debug)]
pub(super) struct Response {
    pub(super) code: u16,
    pub(super) text: String,
}

impl Response {
    /// The body, which is null unless it is JSON.
    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_default()
    }

    /// Fails unless the status code is among `codes`.
    pub(super) fn require(self, codes: &[u16]) -> Result<Response> {
        ensure!(codes.contains(&self.code), "expected a code of {codes:?}, got {}: {}", self.code, self.text);
        Ok(self)
    }
}

pub(super) struct Apiserver {
    process: Process,
    _store: Cluster,
    etcd: Client,
    port: Port,
    pub(super) remote: Remote,
}

impl Apiserver {
    /// Starts one with further flags, and waits until it is ready.
    pub(super) async fn start(files: &Files, flags: &str) -> Result<Apiserver> {
        let store = Cluster::start(Config { members: 1, ..Config::new(crate::settings::ours()) }).await?;
        let (port, url) = (Port::reserve()?, store.members()[0].client_url());
        let authorization = if flags.contains("--authorization") { "" } else { "--authorization-mode=RBAC" };
        let flags = format!(
            "apiserver --cert-dir=. --tls-cert-file=serving.crt --tls-private-key-file=serving.key {authorization} {flags}"
        );
        let mut command = Command::new(crate::settings::program());
        command.args(flags.split_whitespace()).env("FAIRLEAD_RUNTIME_WORKERS", "8");
        let process = Process::spawn(&mut command, files.directory.path(), &port, &url)?;
        let (etcd, remote) =
            (Client::connect([url], Options::default())?, Remote::new(Some(files.ca.pem().as_bytes()), None)?);
        let server = Apiserver { process, _store: store, etcd, port, remote };
        let is_served = async |path: &str| server.get(path).await.is_ok_and(|response| response.code == 200);
        server.process.ready(SETTLED_WITHIN, is_served).await?;
        Ok(server)
    }

    /// Runs one controller, as the administrator and without an election.
    pub(super) fn start_controller(&self, files: &Files, name: &str) -> Result<Child> {
        let cluster = json!({"server": format!("https://{}", self.port.address()), "certificate-authority-data": files.ca_bundle()});
        let kubeconfig = json!({
            "current-context": "it",
            "contexts": [{"name": "it", "context": {"cluster": "it", "user": "it"}}],
            "clusters": [{"name": "it", "cluster": cluster}],
            "users": [{"name": "it", "user": {"token": ADMIN}}],
        });
        files.write("kubeconfig", &kubeconfig.to_string())?;
        let mut command = Command::new(crate::settings::program());
        command.args([
            "controllers",
            "--kubeconfig=kubeconfig",
            "--leader-elect=false",
            "--secure-port=0",
            "--controllers",
            name,
        ]);
        Ok(command.current_dir(&files.directory).kill_on_drop(true).stdin(Stdio::null()).spawn()?)
    }

    /// Sends a request such as `GET /version`. A patch is a merge patch.
    pub(super) async fn send_as(
        &self,
        client: &Remote,
        token: Option<&str>,
        request: &str,
        body: &Value,
    ) -> Result<Response> {
        let (method, path) = request.split_once(' ').context("expected a method and a path")?;
        let media_type = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let mut head = Request::builder().method(method).uri(format!("https://{}{path}", self.port.address()));
        if let Some(token) = token {
            head = head.header("authorization", format!("Bearer {token}"));
        }
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = client.send(head.header("content-type", media_type).body(body.into())?).await;
        let response = response.with_context(|| request.to_owned())?;
        Ok(Response { code: response.status().as_u16(), text: String::from_utf8_lossy(response.body()).into_owned() })
    }

    /// Sends a request as the administrator.
    pub(super) async fn send(&self, request: &str, body: &Value) -> Result<Response> {
        self.send_as(&self.remote, Some(ADMIN), request, body).await
    }

    pub(super) async fn get(&self, path: &str) -> Result<Response> {
        self.send(&format!("GET {path}"), &Value::Null).await
    }

    /// Posts an object, which has to succeed.
    pub(super) async fn create(&self, path: &str, object: &Value) -> Result<Response> {
        self.send(&format!("POST {path}"), object).await?.require(&[201])
    }

    /// Patches an object, which has to succeed.
    pub(super) async fn patch(&self, path: &str, patch: &Value) -> Result<Response> {
        self.send(&format!("PATCH {path}"), patch).await?.require(&[200])
    }

    /// The store's value of a key below `/registry/`.
    pub(super) async fn stored(&self, key: &str) -> Result<Option<String>> {
        let found = self.etcd.range(kv::key(format!("/registry/{key}"))).await?.kvs;
        Ok(found.first().map(|entry| String::from_utf8_lossy(&entry.value).into_owned()))
    }
}
