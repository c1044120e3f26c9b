//! The port over real TLS on loopback, with a fake runtime and an in-memory API server.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use fairlead_cri::{Labels, Runtime, label, v1};
use fairlead_fake::FakeRuntime;
use fairlead_harness::{Cluster, parse};
use fairlead_streams::{Io, command, port_forward, upgrade};
use fairlead_task::SpawnBoxed as _;
use fairlead_tls::client::{Identity, Trust, client_config};
use fairlead_typed::Kind as _;
use fairlead_typed::authentication_v1::TokenReview;
use fairlead_typed::authorization_v1::SubjectAccessReview;
use fairlead_typed::core_v1::Pod;
use http::{HeaderMap, Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::{Authorization, Host, NodeUsage, Server, ServingCertificate, Settings};

struct Ca(CertifiedIssuer<'static, KeyPair>);

impl Ca {
    fn new() -> Ca {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Ca(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn issue(&self, name: &str) -> Identity {
        let (key, mut params) =
            (KeyPair::generate().unwrap(), CertificateParams::new(["localhost".to_owned()]).unwrap());
        params.distinguished_name.push(DnType::CommonName, name);
        Identity { certificate: params.signed_by(&key, &self.0).unwrap().pem().into(), key: key.serialize_pem().into() }
    }
}

struct TestHost {
    runtime: FakeRuntime,
    pod: Arc<Pod>,
    started: Instant,
}

#[async_trait]
impl Host for TestHost {
    fn node_name(&self) -> String {
        "n1".to_owned()
    }

    fn pods(&self) -> Vec<Arc<Pod>> {
        vec![Arc::clone(&self.pod)]
    }

    fn runtime(&self) -> Arc<dyn Runtime> {
        Arc::new(self.runtime.clone())
    }

    /// Two cores are busy.
    async fn node_usage(&self) -> NodeUsage {
        NodeUsage { cpu_usage_nanos: 2 * self.started.elapsed().as_nanos() as u64, ..NodeUsage::default() }
    }

    fn health(&self) -> Result<(), String> {
        Ok(())
    }

    fn configz(&self) -> serde_json::Value {
        serde_json::json!({"maxPods": 110})
    }
}

/// A node with the pod `default/web`, whose container `main` runs and whose container `late` waits.
struct Node {
    address: SocketAddr,
    ca: Ca,
    certificate: ServingCertificate,
    cluster: Cluster,
    runtime: FakeRuntime,
    container: String,
    directory: tempfile::TempDir,
    server: JoinSet<()>,
}

async fn run_container(runtime: &FakeRuntime, log_directory: String) -> String {
    let mut labels = Labels::from([(label::POD_UID.to_owned(), "u1".to_owned())]);
    let metadata =
        v1::PodSandboxMetadata { name: "web".into(), uid: "u1".into(), namespace: "default".into(), attempt: 0 };
    let sandbox =
        v1::PodSandboxConfig { metadata: Some(metadata), log_directory, labels: labels.clone(), ..Default::default() };
    labels.insert(label::CONTAINER_NAME.to_owned(), "main".to_owned());
    let config = v1::ContainerConfig {
        metadata: Some(v1::ContainerMetadata { name: "main".into(), attempt: 0 }),
        image: Some(v1::ImageSpec { image: runtime.pull_image("web:1", None).await.unwrap(), ..Default::default() }),
        log_path: "0.log".into(),
        labels,
        ..Default::default()
    };
    let sandbox_id = runtime.run_sandbox(&sandbox, "").await.unwrap();
    let id = runtime.create_container(&sandbox_id, &config, &sandbox).await.unwrap();
    runtime.start_container(&id).await.unwrap();
    id
}

impl Node {
    async fn start(configure: impl FnOnce(&mut Settings)) -> Node {
        let (directory, ca, runtime, cluster) =
            (tempfile::tempdir().unwrap(), Ca::new(), FakeRuntime::new(), Cluster::new());
        let container = run_container(&runtime, directory.path().display().to_string()).await;
        let pod: Pod = parse(&format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: web, namespace: default, uid: u1}},
              spec: {{containers: [{{name: main}}, {{name: late}}], ephemeralContainers: [{{name: debugger}}]}},
              status: {{containerStatuses: [{{name: main, containerID: 'fake://{container}', state: {{running: {{}}}}}},
                                            {{name: late, state: {{waiting: {{reason: ImagePullBackOff}}}}}}]}}}}"
        ));
        std::fs::write(directory.path().join("ca.crt"), ca.0.pem()).unwrap();
        let mut settings = Settings { client_ca_file: Some(directory.path().join("ca.crt")), ..Settings::default() };
        configure(&mut settings);
        let (certificate, serving) = (ServingCertificate::default(), ca.issue("n1"));
        certificate.set(&serving.certificate, &serving.key).unwrap();
        let host = Arc::new(TestHost { runtime: runtime.clone(), pod: Arc::new(pod), started: Instant::now() });
        let (listener, mut server) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), JoinSet::new());
        let address = listener.local_addr().unwrap();
        server.spawn_boxed(
            Server::new(settings, certificate.clone(), Some(cluster.client()), host).unwrap().serve(listener),
        );
        Node { address, ca, certificate, cluster, runtime, container, directory, server }
    }

    async fn open() -> Node {
        Node::start(|settings| (settings.anonymous, settings.authorization) = (true, Authorization::AlwaysAllow)).await
    }

    async fn send(
        &self,
        identity: Option<&Identity>,
        path: &str,
        headers: HeaderMap,
    ) -> std::io::Result<Response<Incoming>> {
        let config = client_config(Trust::Authorities(self.ca.0.pem().as_bytes()), identity, &[]).unwrap();
        let stream = TcpStream::connect(self.address).await?;
        let (stream, _) =
            fairlead_http::tls::connect(Arc::new(config), "localhost".try_into().unwrap(), Box::new(stream)).await?;
        let mut request = Request::get(path).body(String::new()).unwrap();
        *request.headers_mut() = headers;
        upgrade::send(stream, request).await
    }

    async fn get_as(&self, identity: Option<&Identity>, token: Option<&str>, path: &str) -> (u16, String) {
        let headers = token.map(|token| (http::header::AUTHORIZATION, format!("Bearer {token}").parse().unwrap()));
        let (head, body) = self.send(identity, path, headers.into_iter().collect()).await.unwrap().into_parts();
        (head.status.as_u16(), String::from_utf8(body.collect().await.unwrap().to_bytes().into()).unwrap())
    }

    async fn get(&self, path: &str) -> (u16, String) {
        self.get_as(None, None, path).await
    }

    async fn upgrade(&self, path: &str, headers: HeaderMap) -> Box<dyn Io> {
        upgrade::upgraded(hyper::upgrade::on(self.send(None, path, headers).await.unwrap())).await.unwrap()
    }

    fn log(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn append(&self, name: &str, text: &str) {
        let mut file = std::fs::OpenOptions::new().create(true).append(true).open(self.log(name)).unwrap();
        file.write_all(text.as_bytes()).unwrap();
    }

    fn review_access(&self, is_allowed: bool) {
        let mut review = SubjectAccessReview::default();
        review.status_mut().set_allowed(is_allowed);
        self.cluster.respond("POST subjectaccessreviews", Some(review.into_object()));
    }
}

#[tokio::test]
async fn certificates_and_tokens_are_authenticated_and_reviews_are_cached() {
    let node = Node::start(|_| {}).await;
    let (ann, foreign) = (node.ca.issue("ann"), Ca::new().issue("ann"));
    node.review_access(false);
    node.cluster.respond("POST tokenreviews", Some(TokenReview::default().into_object()));
    for (identity, token) in [(None, None), (Some(&foreign), None), (None, Some("bad")), (None, Some("bad"))] {
        assert_eq!(node.get_as(identity, token, "/healthz").await.0, 401);
    }
    assert_eq!(node.cluster.requests("tokenreviews").len(), 1);
    for (path, attributes) in [
        ("/pods", "get, resource=nodes, subresource(s)=[pods proxy]"),
        ("/stats/summary", "get, resource=nodes, subresource(s)=[stats]"),
        ("//exec/default/web/main", "create, resource=nodes, subresource(s)=[proxy]"),
    ] {
        assert_eq!(
            node.get_as(Some(&ann), None, path).await,
            (403, format!("Forbidden (user=ann, verb={attributes})"))
        );
    }

    node.review_access(true);
    let mut review = TokenReview::default();
    review.status_mut().set_authenticated(true);
    review.status_mut().user_mut().set_username("bob");
    node.cluster.respond("POST tokenreviews", Some(review.into_object()));
    let before = node.cluster.requests("subjectaccessreviews").len();
    assert_eq!(node.get_as(Some(&ann), None, "/pods").await.0, 403);
    assert_eq!(
        node.get_as(None, Some("good"), "/configz").await,
        (200, r#"{"kubeletconfig":{"maxPods":110}}"#.to_owned())
    );
    assert_eq!(node.get_as(None, Some("good"), "/configz").await.0, 200);
    assert_eq!(node.cluster.requests("subjectaccessreviews").len(), before + 1);
}

#[tokio::test]
async fn the_client_ca_and_the_serving_certificate_change_while_running() {
    let mut node = Node::open().await;
    let (old, next) = (node.ca.issue("ann"), Ca::new());
    assert_eq!(node.get_as(Some(&old), None, "/healthz").await.0, 200);
    std::fs::write(node.log("ca.crt"), next.0.pem()).unwrap();
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(11)).await;
    tokio::time::resume();
    assert_eq!(node.get_as(Some(&old), None, "/healthz").await.0, 401);
    assert_eq!(node.get_as(Some(&next.issue("ann")), None, "/healthz").await.0, 200);

    let serving = next.issue("n1");
    assert!(node.certificate.set(&serving.certificate, &old.key).is_err());
    assert_eq!(node.get("/healthz").await.0, 200);
    node.certificate.set(&serving.certificate, &serving.key).unwrap();
    node.ca = next;
    assert_eq!(node.get("/healthz").await.0, 200);
}

#[tokio::test]
async fn log_options_select_and_format_records() {
    let node = Node::open().await;
    let log = async |query: &str| node.get(&format!("/containerLogs/default/web/main?{query}")).await;
    assert_eq!(log("").await, (200, String::new()));
    node.append(
        "0.log",
        "2020-01-01T00:00:01Z stdout F one\nnot a record\n2020-01-01T01:00:02.5+01:00 stderr P tw\n\
         2020-01-01T00:00:03Z stderr F o\n2020-01-01T00:00:04Z stdout F \n2020-01-01T00:00:05Z stdout F unfinis",
    );
    for (query, expected) in [
        ("", "one\ntwo\n\n"),
        ("tailLines=0", ""),
        ("tailLines=3", "two\n\n"),
        ("tailLines=99&limitBytes=5&follow=true", "one\nt"),
        ("sinceSeconds=5", ""),
        ("sinceSeconds=9223372036854775807", "one\ntwo\n\n"),
        (
            "sinceTime=2020-01-01T00:00:02Z&timestamps=true",
            "2020-01-01T00:00:02.500000000Z two\n2020-01-01T00:00:04.000000000Z \n",
        ),
    ] {
        assert_eq!(log(query).await, (200, expected.to_owned()), "{query}");
    }
    assert_eq!((log("tailLines=-1").await.0, log("limitBytes=x").await.0), (422, 400));
    assert_eq!(
        log("previous=true").await,
        (400, r#"previous terminated container "main" in pod "web" not found"#.to_owned())
    );
    let waiting = r#"container "late" in pod "web" is waiting to start: trying and failing to pull image"#;
    assert_eq!(node.get("/containerLogs/default/web/late").await, (400, waiting.to_owned()));
    assert_eq!(node.get("/containerLogs/default/web/..").await.0, 404);

    node.append("0.log", &"hed\n2020-01-01T00:00:06Z stdout F line ".repeat(10_000));
    assert_eq!(log("tailLines=5000").await.1, "line hed\n".repeat(5000));
}

#[tokio::test]
async fn an_ephemeral_container_is_found() {
    let node = Node::open().await;
    let (status, body) = node.get("/containerLogs/default/web/debugger").await;
    assert_eq!(status, 400);
    assert!(body.contains(r#"container "debugger" in pod "web" is not available"#), "{body}");
}

#[tokio::test]
async fn a_followed_log_continues_across_rotation_and_ends_with_the_container() {
    let node = Node::open().await;
    let record = |text: &str| format!("2020-01-01T00:00:01Z stdout F {text}\n");
    node.append("0.log", &record("one"));
    let mut body =
        node.send(None, "/containerLogs/default/web/main?follow=true", HeaderMap::new()).await.unwrap().into_body();
    assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "one\n");
    std::fs::rename(node.log("0.log"), node.log("0.log.1")).unwrap();
    node.append("0.log.1", &record("two"));
    node.append("0.log", &record("three"));
    node.runtime.exit(&node.container, 0, "");
    assert_eq!(body.collect().await.unwrap().to_bytes(), "two\nthree\n");
}

#[tokio::test]
async fn a_follower_that_is_behind_gets_each_rotated_file_or_a_report() {
    let gap = "log files were rotated away while this client was behind [fairlead: log lines are missing here]\n";
    for (deleted, expected) in [(0, "2\n3\n4\n".to_owned()), (3, format!("{gap}3\n4\n"))] {
        let node = Node::open().await;
        let record = |number: u8| format!("2020-01-01T00:00:01Z stdout F {number}\n");
        node.append("0.log.0", &record(0));
        node.append("0.log", &record(1));
        let mut body =
            node.send(None, "/containerLogs/default/web/main?follow=true", HeaderMap::new()).await.unwrap().into_body();
        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "1\n");
        // The reader waits while there is no current file.
        std::fs::rename(node.log("0.log"), node.log("0.log.1")).unwrap();
        (2..4).for_each(|number| node.append(&format!("0.log.{number}"), &record(number)));
        (0..deleted).for_each(|number| std::fs::remove_file(node.log(&format!("0.log.{number}"))).unwrap());
        node.append("0.log", &record(4));
        node.runtime.exit(&node.container, 0, "");
        assert_eq!(body.collect().await.unwrap().to_bytes(), expected);
    }
}

#[tokio::test]
async fn exec_and_port_forward_reach_the_runtime_and_end_with_the_server() {
    let mut node = Node::open().await;
    let mut echo =
        port_forward::connect(node.upgrade("/portForward/default/web", port_forward::request_headers()).await, 80)
            .await
            .unwrap();
    node.runtime.set_exec_result("date", 4, "today");
    let io = node.upgrade("/exec/default/web/main?command=date&output=1", command::request_headers()).await;
    let (stdout, mut output) = tokio::io::duplex(64);
    assert_eq!(
        command::run(io, command::Streams { stdout: Some(Box::new(stdout)), ..Default::default() }).await,
        Ok(4)
    );
    let mut text = String::new();
    output.read_to_string(&mut text).await.unwrap();
    assert_eq!(text, "today");
    for (path, status) in [("default/web/late", 500), ("default/none/main", 404), ("default/web/u2/main", 404)] {
        let response = node.send(None, &format!("/attach/{path}?output=1"), command::request_headers()).await.unwrap();
        assert_eq!(response.status(), status, "{path}");
    }

    echo.write_u8(7).await.unwrap();
    assert_eq!(echo.read_u8().await.unwrap(), 7);
    node.server.shutdown().await;
    assert!(echo.read_u8().await.is_err());
}

#[tokio::test]
async fn usage_is_reported_as_a_summary_and_as_metrics() {
    let node = Node::open().await;
    node.runtime.set_usage("main", 250_000_000, 4096);
    let summary: serde_json::Value = serde_json::from_str(&node.get("/stats/summary").await.1).unwrap();
    let cores = summary["node"]["cpu"]["usageNanoCores"].as_f64().unwrap() / 1e9;
    assert!((1.0..4.0).contains(&cores), "{summary}");
    let container = &summary["pods"][0]["containers"][0];
    assert_eq!(
        (&container["cpu"]["usageNanoCores"], &container["memory"]["workingSetBytes"]),
        (&250_000_000.into(), &4096.into())
    );
    let metrics = node.get("/metrics/resource").await.1;
    assert!(
        metrics
            .contains("container_memory_working_set_bytes{container=\"main\",namespace=\"default\",pod=\"web\"} 4096 ")
    );
    assert!(node.get("/metrics").await.1.contains("kubelet_http_requests_total{path=\"stats\"} 1\n"));
    let pods: serde_json::Value = serde_json::from_str(&node.get("/pods").await.1).unwrap();
    assert_eq!(pods["items"][0]["metadata"]["name"], "web");

    node.runtime.set_available(false);
    assert!(node.get("/metrics/resource").await.1.contains("resource_scrape_error 1\n"));
    assert_eq!(node.get("/stats/summary").await.0, 500);
}

#[tokio::test]
async fn a_silent_client_holds_its_connection_only_until_the_handshake_timeout() {
    let node = Node::start(|settings| settings.max_connections = 1).await;
    let mut silent = TcpStream::connect(node.address).await.unwrap();
    assert!(node.send(None, "/healthz", HeaderMap::new()).await.is_err());
    tokio::time::pause();
    assert_eq!(silent.read(&mut [0]).await.unwrap(), 0);
    tokio::time::resume();
    assert_eq!(node.get("/healthz").await.0, 401);
}
