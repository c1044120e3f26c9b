//! Whole apiservers on a real etcd: what kubectl sees, two of them on one store, and an end in order.
//!
//! Needs `etcd` (Debian: `etcd-server`), as the conformance tests do. The part with `kubectl` says that it was skipped where
//! there is none.

#![allow(clippy::unwrap_used, reason = "the helpers below are part of tests")]

mod client_certificates;
mod etcd;
mod faults;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use bytes::Bytes;
use etcd::Etcd;
use fairlead_apiserver::config::{Config, Request};
use fairlead_apiserver::process::Process;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// How long anything may take to come.
const COMES_WITHIN: Duration = Duration::from_secs(60);

async fn eventually(what: &str, holds: impl AsyncFn() -> bool) {
    let begun = Instant::now();
    while !holds().await {
        assert!(begun.elapsed() < COMES_WITHIN, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

struct Apiserver {
    port: u16,
    admin: PathBuf,
    shutdown: CancellationToken,
    task: JoinHandle<()>,
}

impl Apiserver {
    /// `advertised` is where it says that others find it; nobody goes there.
    fn start(etcd: &Etcd, pki: &Path, advertised: &str) -> Apiserver {
        Apiserver::start_with(etcd, pki, advertised, &[])
    }

    fn start_with(etcd: &Etcd, pki: &Path, advertised: &str, more: &[String]) -> Apiserver {
        Apiserver::start_on(&[&[format!("--etcd-servers={}", etcd.url)], more].concat(), pki, advertised)
    }

    /// `more` names the store.
    fn start_on(more: &[String], pki: &Path, advertised: &str) -> Apiserver {
        let line = [
            format!("--cert-dir={}", pki.display()),
            "--bind-address=127.0.0.1".to_owned(),
            "--secure-port=0".to_owned(),
            format!("--advertise-address={advertised}"),
        ];
        let Ok(Request::Serve(config)) = Config::parse(line.iter().chain(more).map(OsString::from)) else {
            panic!("these flags are fine")
        };
        let process = Process::build(*config).unwrap();
        let (port, admin) = (process.address().port(), process.admin_kubeconfig().unwrap().to_owned());
        // The next one writes another port into it.
        let own = admin.with_file_name(format!("{port}.kubeconfig"));
        std::fs::copy(admin, &own).unwrap();
        let shutdown = CancellationToken::new();
        let task = fairlead_task::spawn(process.run(shutdown.clone()));
        Apiserver { port, admin: own, shutdown, task }
    }

    /// Begins to ask as the administrator of the kubeconfig; the connection is a task.
    async fn begin(
        &self,
        method: &str,
        path: &str,
        body: &str,
    ) -> (http::Response<Incoming>, JoinHandle<Result<(), hyper::Error>>) {
        let kubeconfig = std::fs::read_to_string(&self.admin).unwrap();
        let field = |name: &str| {
            use base64::Engine as _;
            let line = kubeconfig.lines().find_map(|line| line.trim().strip_prefix(name)).unwrap().trim();
            base64::engine::general_purpose::STANDARD.decode(line).unwrap()
        };
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(&field("certificate-authority-data:")).unwrap()).unwrap();
        let certificate = CertificateDer::from_pem_slice(&field("client-certificate-data:")).unwrap();
        let key = PrivateKeyDer::from_pem_slice(&field("client-key-data:")).unwrap();
        let provider = fairlead_tls::provider().into();
        let mut tls = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate], key)
            .unwrap();
        tls.alpn_protocols = vec![b"h2".to_vec()];
        let socket = TcpStream::connect(("127.0.0.1", self.port)).await.unwrap();
        let name = ServerName::try_from("127.0.0.1").unwrap();
        let stream = tokio_rustls::TlsConnector::from(std::sync::Arc::new(tls)).connect(name, socket).await.unwrap();
        let http = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
        let (mut send, connection) = http.handshake(TokioIo::new(stream)).await.unwrap();
        let connection = fairlead_task::spawn(connection);
        let request = http::Request::builder()
            .method(method)
            .uri(format!("https://127.0.0.1:{}{path}", self.port))
            .header("content-type", "application/json")
            .body(Full::new(Bytes::from(body.to_owned())))
            .unwrap();
        (send.send_request(request).await.unwrap(), connection)
    }

    /// Asks, and reads the whole answer.
    async fn ask(&self, method: &str, path: &str, body: &str) -> (u16, String) {
        let (response, connection) = self.begin(method, path, body).await;
        let code = response.status().as_u16();
        let text = response.into_body().collect().await.unwrap().to_bytes();
        connection.abort();
        (code, String::from_utf8_lossy(&text).into_owned())
    }

    /// Waits until it is ready, and says how long that took.
    async fn ready(&self) -> Duration {
        let begun = Instant::now();
        loop {
            let (code, text) = self.ask("GET", "/readyz?verbose", "").await;
            if code == 200 {
                return begun.elapsed();
            }
            assert!(begun.elapsed() < COMES_WITHIN, "not ready: {text}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Watches a collection until one of its objects is so.
    async fn until(&self, collection: &str, is_so: impl Fn(&Value) -> bool) {
        let (response, connection) = self.begin("GET", &format!("{collection}?watch=1"), "").await;
        let (mut events, mut text) = (response.into_body(), String::new());
        let seen = async {
            loop {
                let frame = events.frame().await.expect("the watch goes on").unwrap();
                text.push_str(std::str::from_utf8(frame.data_ref().unwrap()).unwrap());
                while let Some((event, rest)) = text.split_once('\n') {
                    let event: Value = serde_json::from_str(event).unwrap();
                    if is_so(&event["object"]) {
                        return;
                    }
                    text = rest.to_owned();
                }
            }
        };
        tokio::time::timeout(COMES_WITHIN, seen).await.unwrap_or_else(|_| panic!("nothing of {collection} is so"));
        connection.abort();
    }

    /// Asks until the answer has these words: no event tells when another server's part has joined.
    async fn comes(&self, path: &str, words: &str) {
        let begun = Instant::now();
        loop {
            let (code, text) = self.ask("GET", path, "").await;
            if code == 200 && text.contains(words) {
                return;
            }
            assert!(begun.elapsed() < COMES_WITHIN, "{code} {text}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// The addresses behind the Service `kubernetes`.
    async fn endpoints(&self) -> Vec<String> {
        let (code, text) = self.ask("GET", "/api/v1/namespaces/default/endpoints/kubernetes", "").await;
        assert_eq!(code, 200, "{text}");
        let endpoints: serde_json::Value = serde_json::from_str(&text).unwrap();
        let addresses = endpoints["subsets"][0]["addresses"].as_array().unwrap();
        addresses.iter().map(|address| address["ip"].as_str().unwrap().to_owned()).collect()
    }

    async fn end(self) {
        self.shutdown.cancel();
        self.task.await.unwrap();
    }

    async fn kubectl(&self, words: &[&str]) -> Option<String> {
        let Output { status, stdout, stderr } = self.run_kubectl(words).await?;
        assert!(status.success(), "{}", String::from_utf8_lossy(&stderr));
        Some(String::from_utf8(stdout).unwrap())
    }

    /// The same where kubectl may fail.
    async fn run_kubectl(&self, words: &[&str]) -> Option<Output> {
        let mut command = Command::new("kubectl");
        command.arg("--kubeconfig").arg(&self.admin).args(words).env("HOME", self.admin.parent().unwrap());
        let output = fairlead_task::spawn_blocking(move || command.output()).await.unwrap();
        output.inspect_err(|_| fairlead_dev::skip!("there is no kubectl here")).ok()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_apiservers_share_a_store_and_kubectl_sees_their_cluster() {
    let (etcd, pki) = (Etcd::start(), tempfile::tempdir().unwrap());
    etcd.listens().await;
    let one = Apiserver::start(&etcd, pki.path(), "192.0.2.1");
    println!("ready after {:?}", one.ready().await);
    let two = Apiserver::start(&etcd, pki.path(), "192.0.2.2");
    println!("the second one after {:?}", two.ready().await);

    if let Some(seen) = one.kubectl(&["get", "namespaces", "-o", "name"]).await {
        let expected =
            ["default", "kube-node-lease", "kube-public", "kube-system"].map(|name| format!("namespace/{name}\n"));
        assert_eq!(seen, expected.concat());
        let table = one.kubectl(&["get", "namespaces"]).await.unwrap();
        assert!(table.starts_with("NAME              STATUS   AGE\ndefault           Active   "), "{table}");
    }

    // What one writes, the other has.
    let map = r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"shared"},"data":{"by":"one"}}"#;
    let (code, text) = one.ask("POST", "/api/v1/namespaces/default/configmaps", map).await;
    assert_eq!(code, 201, "{text}");
    let (code, text) = two.ask("GET", "/api/v1/namespaces/default/configmaps/shared", "").await;
    assert!(code == 200 && text.contains(r#""by":"one""#), "{text}");

    // Both are endpoints; who goes takes itself off, and the other stays.
    let has_both = |each: &Value| each["subsets"][0]["addresses"].as_array().is_some_and(|all| all.len() == 2);
    two.until("/api/v1/namespaces/default/endpoints", has_both).await;
    one.end().await;
    assert_eq!(two.endpoints().await, ["192.0.2.2"]);
    assert_eq!(two.ask("GET", "/api/v1/namespaces/default/configmaps/shared", "").await.0, 200);
    two.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubectl_is_told_who_asks_and_what_it_may() {
    let (etcd, pki) = (Etcd::start(), tempfile::tempdir().unwrap());
    let server = Apiserver::start(&etcd, pki.path(), "192.0.2.3");
    server.ready().await;
    if server.kubectl(&["version", "--client"]).await.is_none() {
        return server.end().await;
    }
    // Debian's kubectl knows neither `auth whoami` nor `create token`: this is what they send.
    let review = r#"{"apiVersion":"authentication.k8s.io/v1","kind":"SelfSubjectReview"}"#;
    let (code, text) = server.ask("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", review).await;
    let admin = r#""username":"kubernetes-admin","groups":["system:masters","system:authenticated"]"#;
    assert!(code == 201 && text.contains(admin), "{text}");

    for words in [
        "create namespace team",
        "create serviceaccount bot -n team",
        "create role reader -n team --verb=list --resource=pods",
        "create rolebinding reader -n team --role=reader --serviceaccount=team:bot",
        "create role writer -n team --verb=create --resource=roles.rbac.authorization.k8s.io",
        "create rolebinding writer -n team --role=writer --user=joe",
    ] {
        server.kubectl(&words.split(' ').collect::<Vec<_>>()).await;
    }
    let request = r#"{"apiVersion":"authentication.k8s.io/v1","kind":"TokenRequest","spec":{}}"#;
    let (code, text) = server.ask("POST", "/api/v1/namespaces/team/serviceaccounts/bot/token", request).await;
    assert_eq!(code, 201, "{text}");
    let token: serde_json::Value = serde_json::from_str(&text).unwrap();
    let review = format!(
        r#"{{"apiVersion":"authentication.k8s.io/v1","kind":"TokenReview","spec":{{"token":{}}}}}"#,
        token["status"]["token"]
    );
    let (code, text) = server.ask("POST", "/apis/authentication.k8s.io/v1/tokenreviews", &review).await;
    assert!(code == 201 && text.contains(r#""username":"system:serviceaccount:team:bot""#), "{text}");

    // What kubectl says, on either of its outputs.
    for (words, expected) in [
        ("auth can-i list pods -n team --as=system:serviceaccount:team:bot", "yes"),
        ("auth can-i list pods --as=system:serviceaccount:team:bot", "no"),
        (
            "get secrets -n team --as=joe",
            r#"User "joe" cannot list resource "secrets" in API group "" in the namespace "team""#,
        ),
        (
            "create role more -n team --verb=get --resource=secrets --as=joe",
            "is attempting to grant RBAC permissions not currently held:\n{APIGroups:[\"\"], Resources:[\"secrets\"], Verbs:[\"get\"]}",
        ),
    ] {
        let output = server.run_kubectl(&words.split(' ').collect::<Vec<_>>()).await.unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(said.contains(expected), "{words}: {said}");
    }
    server.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_apiserver_serves_what_another_one_has_and_says_who_asks() {
    const PONDS: &str = "/apis/fish.example.com/v1/namespaces/default/ponds";
    let (etcd, [ours, theirs]) = (Etcd::start(), [(); 2].map(|()| tempfile::tempdir().unwrap()));
    etcd.listens().await;
    // By this certificate the one behind knows the one before it.
    let proxy = rcgen::generate_simple_self_signed(["front-proxy".to_owned()]).unwrap();
    let (certificate, key) = (ours.path().join("proxy.crt"), ours.path().join("proxy.key"));
    std::fs::write(&certificate, proxy.cert.pem()).unwrap();
    std::fs::write(&key, proxy.signing_key.serialize_pem()).unwrap();
    let trusts = [
        "--etcd-prefix=/behind".to_owned(),
        format!("--requestheader-client-ca-file={}", certificate.display()),
        "--requestheader-username-headers=X-Remote-User".to_owned(),
        "--requestheader-group-headers=X-Remote-Group".to_owned(),
    ];
    let shows = [
        format!("--proxy-client-cert-file={}", certificate.display()),
        format!("--proxy-client-key-file={}", key.display()),
    ];
    let behind = Apiserver::start_with(&etcd, theirs.path(), "192.0.2.4", &trusts);
    let before = Apiserver::start_with(&etcd, ours.path(), "192.0.2.5", &shows);
    behind.ready().await;
    before.ready().await;

    let definition = r#"{"apiVersion":"apiextensions.k8s.io/v1","kind":"CustomResourceDefinition","metadata":{"name":"ponds.fish.example.com"},
        "spec":{"group":"fish.example.com","scope":"Namespaced","names":{"plural":"ponds","singular":"pond","kind":"Pond"},
                "versions":[{"name":"v1","served":true,"storage":true,"schema":{"openAPIV3Schema":{"type":"object"}}}]}}"#;
    let (code, text) = behind.ask("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition).await;
    assert_eq!(code, 201, "{text}");
    let lake = r#"{"apiVersion":"fish.example.com/v1","kind":"Pond","metadata":{"name":"lake"}}"#;
    let is_established = |each: &Value| {
        let mut conditions = each["status"]["conditions"].as_array().into_iter().flatten();
        conditions.any(|condition| condition["type"] == "Established" && condition["status"] == "True")
    };
    behind.until("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", is_established).await;
    let (code, text) = behind.ask("POST", PONDS, lake).await;
    assert_eq!(code, 201, "{text}");
    let service = r#"{"apiVersion":"v1","kind":"Service","metadata":{"name":"behind"},"spec":{"type":"ExternalName","externalName":"localhost"}}"#;
    assert_eq!(before.ask("POST", "/api/v1/namespaces/default/services", service).await.0, 201);
    let version = format!(
        r#"{{"apiVersion":"apiregistration.k8s.io/v1","kind":"APIService","metadata":{{"name":"v1.fish.example.com"}},"spec":{{
            "group":"fish.example.com","version":"v1","groupPriorityMinimum":2000,"versionPriority":10,"insecureSkipTLSVerify":true,
            "service":{{"namespace":"default","name":"behind","port":{}}}}}}}"#,
        behind.port
    );
    let (code, text) = before.ask("POST", "/apis/apiregistration.k8s.io/v1/apiservices", &version).await;
    assert_eq!(code, 201, "{text}");
    before.comes(PONDS, r#""name":"lake""#).await;
    before.comes("/apis", "fish.example.com").await;
    if let Some(seen) = before.kubectl(&["get", "ponds", "-o", "name"]).await {
        assert_eq!(seen, "pond.fish.example.com/lake\n");
        before.kubectl(&["create", "clusterrolebinding", "joe", "--clusterrole=cluster-admin", "--user=joe"]).await;
        let refused = before.run_kubectl(&["get", "ponds", "--as=joe"]).await.unwrap();
        let said = String::from_utf8(refused.stderr).unwrap();
        assert!(said.contains(r#"User "joe" cannot list resource "ponds" in API group "fish.example.com""#), "{said}");
    }
    before.end().await;
    behind.end().await;
}

/// Families of a metrics page, as `type name labels`.
fn families(page: &str) -> BTreeSet<String> {
    let mut types = BTreeMap::new();
    let mut labels = BTreeMap::<&str, BTreeSet<&str>>::new();
    for line in page.lines() {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            types.insert(name, kind);
            continue;
        }
        let end = line.find(['{', ' ']).unwrap_or(line.len());
        let own = ["_bucket", "_sum", "_count"].iter().find_map(|part| {
            let name = line[..end].strip_suffix(part)?;
            types.contains_key(name).then_some(name)
        });
        // No value of ours has a quotation mark in it.
        let words = line.split_once('{').and_then(|(_, rest)| rest.rsplit_once('}')).map_or("", |(words, _)| words);
        let words = words.split('"').step_by(2).map(|word| word.trim_matches([',', '=', ' ']));
        let all = labels.entry(own.unwrap_or(&line[..end])).or_default();
        all.extend(words.filter(|word| !matches!(*word, "" | "le")));
    }
    let told = |(name, kind): (&str, &str)| {
        let labels: Vec<&str> = labels.get(name).into_iter().flatten().copied().collect();
        format!("{kind} {name} {}", labels.join(",")).trim_end().to_owned()
    };
    types.into_iter().map(told).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_have_the_names_types_and_labels_of_a_real_server() {
    const MAPS: &str = "/api/v1/namespaces/default/configmaps";
    const REVIEWERS: &str = "/apis/admissionregistration.k8s.io/v1";
    let (etcd, pki) = (Etcd::start(), tempfile::tempdir().unwrap());
    let policy = pki.path().join("audit.yaml");
    std::fs::write(&policy, "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}").unwrap();
    let log = pki.path().join("audit.log");
    let audit = [format!("--audit-policy-file={}", policy.display()), format!("--audit-log-path={}", log.display())];
    let server = Apiserver::start_with(&etcd, pki.path(), "192.0.2.6", &audit);
    server.ready().await;
    let map = |name: &str| format!(r#"{{"apiVersion":"v1","kind":"ConfigMap","metadata":{{"name":"{name}"}}}}"#);
    let rules = r#"[{"apiGroups":[""],"apiVersions":["v1"],"operations":["CREATE"],"resources":["configmaps"]}]"#;
    for (resource, object) in [
        (
            "validatingadmissionpolicies",
            format!(
                r#"{{"kind":"ValidatingAdmissionPolicy","metadata":{{"name":"p"}},"spec":{{"matchConstraints":{{"resourceRules":{rules}}},
                    "validations":[{{"expression":"object.metadata.name != 'refused'"}}]}}}}"#
            ),
        ),
        (
            "validatingadmissionpolicybindings",
            r#"{"kind":"ValidatingAdmissionPolicyBinding","metadata":{"name":"p"},"spec":{"policyName":"p","validationActions":["Deny"]}}"#
                .to_owned(),
        ),
        (
            "validatingwebhookconfigurations",
            format!(
                r#"{{"kind":"ValidatingWebhookConfiguration","metadata":{{"name":"w"}},"webhooks":[{{"name":"away.example.com",
                    "clientConfig":{{"url":"https://127.0.0.1:1/"}},"sideEffects":"None","admissionReviewVersions":["v1"],"rules":{rules},
                    "matchConditions":[{{"name":"m","expression":"object.metadata.name != 'spared'"}}]}},{{"name":"lenient.example.com",
                    "clientConfig":{{"url":"https://127.0.0.1:1/"}},"sideEffects":"None","admissionReviewVersions":["v1"],"rules":{rules},
                    "failurePolicy":"Ignore"}}]}}"#
            ),
        ),
    ] {
        let object = object.replacen('{', r#"{"apiVersion":"admissionregistration.k8s.io/v1","#, 1);
        let (code, text) = server.ask("POST", &format!("{REVIEWERS}/{resource}"), &object).await;
        assert_eq!(code, 201, "{text}");
    }
    // Reviewers hold as soon as the server has heard of them. Of what is refused nothing stays.
    for (name, expected) in [("refused", 422), ("other", 500)] {
        let begun = Instant::now();
        while server.ask("POST", &format!("{MAPS}?dryRun=All"), &map(name)).await.0 != expected {
            assert!(begun.elapsed() < COMES_WITHIN, "{name} is not refused");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    let (code, text) = server.ask("POST", MAPS, &map("spared")).await;
    assert_eq!(code, 201, "{text}");
    server.until(MAPS, |each| each["metadata"]["name"] == "spared").await;
    assert_eq!(server.ask("GET", "/api/v1/namespaces/default/endpoints", "").await.0, 200);
    let (code, page) = server.ask("GET", "/metrics", "").await;
    assert_eq!(code, 200);
    let (mut found, expected) = (families(&page), include_str!("fixtures/metrics-1.34.txt"));
    // Upstream has neither this, which the library tells with the rest of the process, nor what has our name.
    assert!(found.remove("gauge process_threads"));
    found.retain(|family| !family.contains(" fairlead_"));
    // Whether a read waits for a cache depends on the version of etcd.
    found.remove("histogram apiserver_watch_cache_read_wait_seconds group,resource");
    let added = include_str!("fixtures/metrics-1.37.txt");
    let expected: BTreeSet<String> = expected.lines().chain(added.lines()).map(str::to_owned).collect();
    let others = |one: &BTreeSet<String>, other| one.difference(other).cloned().collect::<Vec<_>>().join("\n  ");
    let (ours, theirs) = (others(&found, &expected), others(&expected, &found));
    assert!(found == expected, "only here:\n  {ours}\nonly in a real server's:\n  {theirs}");
    server.end().await;
}
