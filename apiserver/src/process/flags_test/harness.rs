//! What the flag scenarios share: a store, a CA, apiservers started from command lines, and a client.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use fairlead_etcd_client::{self as etcd, kv, mvccpb};
use http::{HeaderMap, Request};
use rustls::crypto::CryptoProvider;
use rustls::{ClientConfig, SupportedProtocolVersion};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;

use super::etcd::Etcd;
use crate::config::{self, Config};
use crate::process::Process;
use crate::remote::Remote;
use crate::remote::mock::{Ca, Leaf, Mock, eventually};

/// Long enough for something that must not happen to happen. A slow machine can hide a fault this way, but not invent one.
pub(super) const SETTLE: Duration = Duration::from_millis(300);

/// The surroundings of one scenario, and the flags that it has checked.
pub(super) struct Checks {
    /// Signs the certificates of apiservers, mocks and clients.
    pub(super) ca: Ca,
    /// The certificate that apiservers serve unless a scenario says otherwise.
    pub(super) serving: Leaf,
    pub(super) store: etcd::Client,
    pub(super) etcd: Etcd,
    directory: tempfile::TempDir,
    given: Mutex<BTreeSet<String>>,
    checked: Mutex<BTreeSet<&'static str>>,
    failures: Mutex<Vec<String>>,
}

fn flag_name(argument: &str) -> &str {
    argument.trim_start_matches('-').split('=').next().unwrap()
}

impl Checks {
    pub(super) async fn new() -> Checks {
        let (etcd, ca) = (Etcd::start(), Ca::new());
        etcd.listens().await;
        let store = etcd::Client::connect([etcd.url.clone()], etcd::Options::default()).unwrap();
        assert!(eventually(async || store.range(kv::key("x")).await.is_ok()).await, "etcd does not respond");
        let (serving, directory) = (ca.issue("apiserver", &["127.0.0.1", "127.0.0.2"]), tempfile::tempdir().unwrap());
        let (given, checked, failures) = Default::default();
        let checks = Checks { ca, serving, store, etcd, directory, given, checked, failures };
        checks.write("ca.crt", checks.ca.pem());
        checks.write("tokens.csv", "admin,admin,1,system:masters\njoe,joe,2\n");
        checks.write_leaf("serving", &checks.serving);
        checks
    }

    /// Records whether the effect of these flags was seen.
    pub(super) fn that(&self, flags: &'static str, was_seen: bool, evidence: impl Debug) {
        self.checked.lock().unwrap().extend(flags.split_whitespace());
        if !was_seen {
            self.failures.lock().unwrap().push(format!("no effect of {flags}: {evidence:?}"));
        }
    }

    /// Records an effect that is one value.
    pub(super) fn equal<A: PartialEq<B> + Debug, B: Debug>(&self, flags: &'static str, seen: A, expected: B) {
        self.that(flags, seen == expected, (&seen, "is not", &expected));
    }

    /// Fails unless exactly these flags were checked, each was on a command line, and each had its effect.
    pub(super) fn finish(self, flags: &str) {
        let failures = self.failures.into_inner().unwrap();
        assert!(failures.is_empty(), "{}", failures.join("\n"));
        let (checked, given) = (self.checked.into_inner().unwrap(), self.given.into_inner().unwrap());
        assert_eq!(checked, flags.split_whitespace().collect());
        assert_eq!(checked.iter().find(|flag| !given.contains(**flag)), None, "checked, but never given");
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(super) fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.path(name), content).unwrap();
    }

    /// Writes `NAME.crt` and `NAME.key`.
    pub(super) fn write_leaf(&self, name: &str, leaf: &Leaf) {
        self.write(&format!("{name}.crt"), leaf.certificate.pem());
        self.write(&format!("{name}.key"), leaf.key.serialize_pem());
    }

    /// Writes the kubeconfig of a webhook.
    pub(super) fn write_kubeconfig(&self, name: &str, webhook: &Mock) {
        let cluster = format!("{{server: '{}', certificate-authority: ca.crt}}", webhook.url);
        self.write(name, format!("clusters: [{{name: c, cluster: {cluster}}}]"));
    }

    /// The first entry of the store whose key starts so.
    pub(super) async fn stored(&self, prefix: &'static str) -> Option<mvccpb::KeyValue> {
        self.store.range(kv::prefix(prefix)).await.unwrap().kvs.into_iter().next()
    }

    /// Starts an apiserver with these flags, and with working values for the basic flags that are not among them.
    /// `$/` stands for the scenario's directory.
    pub(super) fn spawn(&self, flags: &str) -> Apiserver {
        let basic = format!(
            "--etcd-servers={} --bind-address=127.0.0.1 --secure-port=0 --cert-dir=$/pki --token-auth-file=$/tokens.csv \
             --tls-cert-file=$/serving.crt --tls-private-key-file=$/serving.key",
            self.etcd.url
        );
        let own: Vec<&str> = flags.split_whitespace().collect();
        let basic = basic.split(' ').filter(|each| !own.iter().any(|own| flag_name(own) == flag_name(each)));
        let line: Vec<&str> = basic.chain(own.iter().copied()).collect();
        self.given.lock().unwrap().extend(line.iter().map(|each| flag_name(each).to_owned()));
        let directory = format!("{}/", self.directory.path().display());
        let request = Config::parse(line.iter().map(|each| each.replace("$/", &directory).into())).unwrap();
        let config::Request::Serve(config) = request else { panic!("{flags} starts no server") };
        assert_eq!(config.without_effect, [""; 0]);
        let process = Process::build(*config).unwrap();
        let (address, shutdown, mut task) = (process.address(), CancellationToken::new(), JoinSet::new());
        task.spawn(process.run(shutdown.clone()));
        let client = Remote::new(Some(self.ca.pem().as_bytes()), None).unwrap();
        Apiserver { address, shutdown, client, task }
    }

    /// Like [`Self::spawn`], but waits until the apiserver is ready.
    pub(super) async fn start(&self, flags: &str) -> Apiserver {
        let server = self.spawn(flags);
        for _ in 0..4 {
            if eventually(async || server.get("admin", "/readyz").await.code == 200).await {
                return server;
            }
        }
        panic!("not ready: {:?}", server.get("admin", "/readyz").await);
    }

    /// A client that presents this certificate.
    pub(super) fn client_with(&self, leaf: &Leaf) -> Remote {
        let (certificate, key) = (leaf.certificate.pem(), leaf.key.serialize_pem());
        Remote::new(Some(self.ca.pem().as_bytes()), Some((certificate.as_bytes(), key.as_bytes()))).unwrap()
    }

    /// A TLS handshake that offers HTTP/2 and HTTP/1.1, with one protocol version and the algorithms that `narrow` leaves.
    pub(super) async fn handshake(
        &self,
        server: &Apiserver,
        name: &'static str,
        version: &'static SupportedProtocolVersion,
        narrow: impl FnOnce(&mut CryptoProvider),
    ) -> std::io::Result<TlsStream<TcpStream>> {
        let mut provider = fairlead_tls::provider();
        narrow(&mut provider);
        let config =
            ClientConfig::builder_with_provider(Arc::new(provider)).with_protocol_versions(&[version]).unwrap();
        let mut config = config.with_root_certificates(self.ca.roots()).with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let socket = TcpStream::connect(server.address).await.unwrap();
        socket.set_nodelay(true).unwrap();
        TlsConnector::from(Arc::new(config)).connect(name.try_into().unwrap(), socket).await
    }
}

/// A running apiserver; dropping it stops it.
pub(super) struct Apiserver {
    pub(super) address: SocketAddr,
    pub(super) shutdown: CancellationToken,
    pub(super) client: Remote,
    pub(super) task: JoinSet<()>,
}

/// A whole response. Its code is 0 if there was none.
#[derive(Debug)]
pub(super) struct Response {
    pub(super) code: u16,
    pub(super) headers: HeaderMap,
    pub(super) text: String,
}

impl Response {
    /// The body; null if it is not JSON.
    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_default()
    }

    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }
}

impl Apiserver {
    /// Sends a request such as `GET /version`, with a body in YAML.
    pub(super) async fn send(&self, client: &Remote, request: &str, headers: &[(&str, &str)], body: &str) -> Response {
        let (method, path) = request.split_once(' ').unwrap();
        let mut request = Request::builder().method(method).uri(format!("https://{}{path}", self.address));
        for (name, value) in [("content-type", "application/yaml")].iter().chain(headers) {
            request = request.header(*name, *value);
        }
        match client.send(request.body(Bytes::from(body.to_owned())).unwrap()).await {
            Ok(response) => {
                let text = String::from_utf8_lossy(response.body()).into_owned();
                Response { code: response.status().as_u16(), headers: response.headers().clone(), text }
            }
            Err(error) => Response { code: 0, headers: HeaderMap::new(), text: format!("{error:?}") },
        }
    }

    /// Sends a request with a bearer token.
    pub(super) async fn call(&self, token: &str, request: &str, body: &str) -> Response {
        self.send(&self.client, request, &[("authorization", &format!("Bearer {token}"))], body).await
    }

    pub(super) async fn get(&self, token: &str, path: &str) -> Response {
        self.call(token, &format!("GET {path}"), "").await
    }

    /// Posts an object as the administrator.
    pub(super) async fn post(&self, path: &str, object: &str) -> Response {
        self.call("admin", &format!("POST {path}"), object).await
    }

    /// Posts an object that a scenario needs, and returns it.
    pub(super) async fn create(&self, path: &str, object: &str) -> Value {
        let response = self.post(path, object).await;
        assert_eq!(response.code, 201, "{response:?}");
        response.json()
    }
}
