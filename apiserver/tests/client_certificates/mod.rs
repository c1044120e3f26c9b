//! A whole apiserver with OpenSSL's certificates and P-521 keys, and CA files that are replaced while it runs.

use std::ffi::OsString;

use bytes::Bytes;
use fairlead_apiserver::config::{Config, Request};
use fairlead_apiserver::process::Process;
use fairlead_tls::client::{Identity, Trust, client_config};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use super::etcd::Etcd;
use super::eventually;

const DATA: &str = "../lib/tls/testdata";

fn data(name: &str) -> Vec<u8> {
    std::fs::read(format!("{DATA}/{name}")).unwrap()
}

/// One HTTP/2 connection, which is never dialled again.
struct Connection(SendRequest<Full<Bytes>>);

impl Connection {
    async fn open(port: u16, name: Option<&str>) -> Connection {
        let identity =
            name.map(|name| Identity { certificate: data(&format!("{name}.crt")), key: data(&format!("{name}.key")) });
        let tls = client_config(Trust::Authorities(&data("ca.crt")), identity.as_ref(), &[b"h2"]).unwrap();
        let socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let connector = tokio_rustls::TlsConnector::from(std::sync::Arc::new(tls));
        let stream = connector.connect("localhost".try_into().unwrap(), socket).await.unwrap();
        let (send, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
        fairlead_task::spawn(connection);
        Connection(send)
    }

    /// Sends a POST if there is a body, else a GET.
    async fn send(&self, path: &str, header: (&str, &str), body: &'static str) -> Value {
        let request = http::Request::builder()
            .method(if body.is_empty() { "GET" } else { "POST" })
            .uri(format!("https://localhost{path}"))
            .header("content-type", "application/json")
            .header(header.0, header.1);
        let response = self.0.clone().send_request(request.body(Full::from(body)).unwrap()).await.unwrap();
        serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap()
    }

    /// The name of the authenticated user, or the reason of the failure.
    async fn user(&self, header: (&str, &str)) -> String {
        let review = r#"{"apiVersion":"authentication.k8s.io/v1","kind":"SelfSubjectReview"}"#;
        let response = self.send("/apis/authentication.k8s.io/v1/selfsubjectreviews", header, review).await;
        response["status"]["userInfo"]["username"].as_str().or(response["reason"].as_str()).unwrap().to_owned()
    }
}

const PLAIN: (&str, &str) = ("accept", "application/json");
const PROXIED: (&str, &str) = ("x-remote-user", "joe");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openssl_certificates_authenticate_and_replaced_ca_files_apply_to_open_connections() {
    let (etcd, directory) = (Etcd::start(), tempfile::tempdir().unwrap());
    etcd.listens().await;
    let (client_ca, proxy_ca) = (directory.path().join("client.crt"), directory.path().join("proxy.crt"));
    std::fs::write(&client_ca, data("ca.crt")).unwrap();
    std::fs::write(&proxy_ca, data("p256-ca.crt")).unwrap();
    let flags = [
        format!("--etcd-servers={}", etcd.url),
        "--bind-address=127.0.0.1".to_owned(),
        "--advertise-address=192.0.2.1".to_owned(),
        "--secure-port=0".to_owned(),
        "--authorization-mode=AlwaysAllow".to_owned(),
        format!("--tls-cert-file={DATA}/p521.crt"),
        format!("--tls-private-key-file={DATA}/p521.key"),
        format!("--service-account-signing-key-file={DATA}/p521.key"),
        format!("--client-ca-file={}", client_ca.display()),
        format!("--requestheader-client-ca-file={}", proxy_ca.display()),
        "--requestheader-username-headers=X-Remote-User".to_owned(),
    ];
    let Ok(Request::Serve(config)) = Config::parse(flags.map(OsString::from)) else { panic!("the flags are valid") };
    let (process, shutdown) = (Process::build(*config).unwrap(), CancellationToken::new());
    let port = process.address().port();
    let running = fairlead_task::spawn(process.run(shutdown.clone()));

    for name in ["v1", "marked", "p521"] {
        assert_eq!(Connection::open(port, Some(name)).await.user(PLAIN).await, "admin", "{name}");
    }
    let (old_client, old_proxy) =
        (Connection::open(port, Some("v1")).await, Connection::open(port, Some("sha512")).await);
    let is_published = async |connection: &Connection, ca: &str, keys: &[&str]| {
        let path = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
        let (published, ca) = (connection.send(path, PLAIN, "").await, String::from_utf8(data(ca)).unwrap());
        keys.iter().all(|key| published["data"][key].as_str().is_some_and(|bundle| bundle.contains(&ca)))
    };
    eventually("the first CA is published", async || is_published(&old_client, "ca.crt", &["client-ca-file"]).await)
        .await;

    let accounts = "/api/v1/namespaces/kube-system/serviceaccounts";
    old_client.send(accounts, PLAIN, r#"{"apiVersion":"v1","kind":"ServiceAccount","metadata":{"name":"a"}}"#).await;
    let request = r#"{"apiVersion":"authentication.k8s.io/v1","kind":"TokenRequest"}"#;
    let issued = old_client.send(&format!("{accounts}/a/token"), PLAIN, request).await;
    let bearer = format!("Bearer {}", issued["status"]["token"].as_str().unwrap_or_else(|| panic!("{issued}")));
    let account = Connection::open(port, None).await.user(("authorization", &bearer)).await;
    assert_eq!(account, "system:serviceaccount:kube-system:a");

    // A 401 closes its connection, so each attempt under the new CA has its own.
    let under_new_ca = async || Connection::open(port, Some("under-p521")).await;
    let new_users = async || [under_new_ca().await.user(PLAIN).await, under_new_ca().await.user(PROXIED).await];
    let old_users = async || [old_client.user(PLAIN).await, old_proxy.user(PROXIED).await];
    assert_eq!(old_users().await, ["admin", "joe"]);
    assert_eq!(new_users().await, ["Unauthorized"; 2]);
    for path in [&client_ca, &proxy_ca] {
        std::fs::write(path, data("p521-ca.crt")).unwrap();
    }
    eventually("the new CA authenticates", async || new_users().await == ["admin", "joe"]).await;
    assert_eq!(old_users().await, ["Unauthorized"; 2]);
    let new = under_new_ca().await;
    let keys = ["client-ca-file", "requestheader-client-ca-file"];
    eventually("the new CA is published", async || is_published(&new, "p521-ca.crt", &keys).await).await;

    drop((old_client, old_proxy, new));
    shutdown.cancel();
    running.await.unwrap();
}
