//! Ingresses, from objects to responses on real sockets.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::typed::resource;
use fairlead_typed::Kind;
use fairlead_typed::core_v1::{Secret, Service};
use fairlead_typed::discovery_v1::EndpointSlice;
use fairlead_typed::networking_v1::{Ingress, IngressClass};
use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

use crate::fixture_test::{Backend, Cluster, Connection, HTTP, until};

fn backend(service: &str) -> String {
    format!("{{service: {{name: {service}, port: {{number: 80}}}}}}")
}

/// Rules from lines of host, path type, path and Service.
pub(crate) fn rules(lines: &[&str]) -> String {
    let rule = |line: &&str| {
        let [host, kind, path, service] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        format!(
            "{{host: '{host}', http: {{paths: [{{pathType: {kind}, path: '{path}', backend: {}}}]}}}},",
            backend(service)
        )
    };
    format!("rules: [{}]", lines.iter().map(rule).collect::<String>())
}

impl Cluster {
    pub(crate) fn ingress(&self, name: &str, spec: &str) {
        self.put(&resource::<Ingress>(), name, "", &format!("spec: {{{spec}}}"));
    }

    pub(crate) fn catch_all(&self, service: &str) {
        self.ingress("all", &format!("defaultBackend: {}", backend(service)));
    }

    fn addresses(&self, name: &str) -> String {
        let ingress = Ingress::from_object(self.0.get(&resource::<Ingress>(), &Key::new("shop", name)).unwrap());
        ingress.status().load_balancer().ingress().iter().map(|entry| entry.ip()).collect::<Vec<_>>().join(" ")
    }
}

/// A backend that reads a request's head, writes `response`, and then closes or stalls. Counts the requests.
pub(crate) async fn scripted(response: &'static str, closes: bool) -> (SocketAddr, Arc<AtomicUsize>) {
    let (listener, requests) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::new(AtomicUsize::new(0)));
    let (address, counter) = (listener.local_addr().unwrap(), requests.clone());
    fairlead_task::spawn(async move {
        let mut stalled = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
            counter.fetch_add(1, Relaxed);
            stream.write_all(response.as_bytes()).await.unwrap();
            stalled.extend((!closes).then_some(stream));
        }
    });
    (address, requests)
}

#[tokio::test]
async fn hosts_and_path_types_select_the_backend() {
    let cluster = Cluster::new();
    let _backends = futures::future::join_all(["a", "b", "c", "d"].map(|name| cluster.service(name))).await;
    cluster.put(&resource::<Service>(), "outside", "", "spec: {type: ExternalName, externalName: localhost}");
    cluster.put(&resource::<Service>(), "idle", "", "spec: {ports: [{port: 80}]}");
    let first = ["x.test Prefix /aaa a", "x.test Prefix /aaa/bbb/ b", "x.test Exact /aaa c", "x.test Exact /dir/ a"];
    cluster.ingress("first", &rules(&first));
    let second = ["x.test Prefix /aaa d", "*.wild.test Prefix / b", "one.wild.test ImplementationSpecific /c/* c"];
    cluster.ingress("second", &rules(&second));
    cluster.ingress(
        "third",
        &rules(&[" Prefix /any c", "e.test Prefix /1 none", "e.test Prefix /2 outside", "e.test Prefix /3 idle"]),
    );
    let mut client = cluster.start("n", |_| ()).http().await;
    for (request, source) in [
        ("x.test/aaa", "c"),
        ("X.Test.:80/aaa?q=/bbb", "c"),
        ("x.test/aaa/", "a"),
        ("x.test/aaa/bbbxyz", "a"),
        ("x.test/aaa/bbb", "b"),
        ("x.test/aaa/bbb/ccc", "b"),
        ("x.test/aaa/.well-known/a%2Fb..c", "a"),
        ("x.test/aaab", "404"),
        ("x.test/AAA", "404"),
        ("x.test/dir/", "a"),
        ("x.test/dir", "404"),
        ("two.wild.test/c", "b"),
        ("one.wild.test/c/d", "c"),
        ("one.wild.test/", "b"),
        ("wild.test/", "404"),
        ("a.b.wild.test/", "404"),
        ("x.test/any", "c"),
        ("[::1]:80/any", "c"),
        ("e.test/1", "503"),
        ("e.test/2", "503"),
        ("e.test/3", "503"),
    ] {
        assert_eq!(client.source(request).await, source, "{request}");
    }
    cluster.event("InvalidBackend: Service shop/none does not exist").await;
    cluster.event("InvalidBackend: Service shop/outside has the type ExternalName").await;

    let _late = cluster.service("none").await;
    client.until("e.test/1", "none").await;
    cluster.ingress("own", &format!("defaultBackend: {}, {}", backend("a"), rules(&["own.test Prefix /b b"])));
    cluster.ingress("zzz", "defaultBackend: {service: {name: d, port: {name: http}}}");
    client.until("other.test/", "d").await;
    assert_eq!(client.source("own.test/").await, "a");
}

#[tokio::test]
async fn a_host_s_requests_reach_no_rule_without_a_host_of_another_namespace() {
    let cluster = Cluster::new();
    let _backends = futures::future::join_all(["a", "b"].map(|name| cluster.service(name))).await;
    let solver = |host| format!("{host} Exact /.well-known/acme-challenge/a a");
    // The Services of the other namespaces do not exist, so their rules respond with 503.
    cluster.ingress(
        "other/all",
        &format!(
            "defaultBackend: {}, {}",
            backend("a"),
            rules(&[" Prefix /login a", &solver("x.test"), &solver("unclaimed.test")])
        ),
    );
    cluster.ingress("kube-system/health", &rules(&[" Prefix /health a"]));
    cluster.ingress("paths", &rules(&["x.test Prefix /api a", "*.wild.test Prefix /api a", " Prefix /own b"]));
    let mut client = cluster.start("n", |_| ()).http().await;
    for (request, source) in [
        ("x.test/login", "404"),
        ("x.test/", "404"),
        ("a.wild.test/login", "404"),
        ("x.test/own", "b"),
        ("x.test/health", "503"),
        ("x.test/.well-known/acme-challenge/a", "503"),
        ("unclaimed.test/login", "503"),
        ("unclaimed.test/", "503"),
    ] {
        assert_eq!(client.source(request).await, source, "{request}");
    }
    cluster.ingress("default", &format!("defaultBackend: {}", backend("b")));
    client.until("x.test/login", "b").await;
}

#[tokio::test]
async fn only_our_classes_are_served() {
    let cluster = Cluster::new();
    let _backend = cluster.service("a").await;
    let class = |name, controller, is_default| {
        let annotations = format!("annotations: {{ingressclass.kubernetes.io/is-default-class: '{is_default}'}}");
        cluster.put(&resource::<IngressClass>(), name, &annotations, &format!("spec: {{controller: {controller}}}"));
    };
    for name in ["fairlead", "edge", "other", "traefik"] {
        cluster.ingress(name, &format!("ingressClassName: {name}, {}", rules(&[&format!("{name} Prefix / a")])));
    }
    cluster.ingress("none", &rules(&["none Prefix / a"]));
    let annotations =
        "annotations: {kubernetes.io/ingress.class: fairlead, nginx.ingress.kubernetes.io/load-balance: x}";
    cluster.put(&resource::<Ingress>(), "old", annotations, &format!("spec: {{{}}}", rules(&["old Prefix / a"])));
    cluster.node("n", "192.0.2.1", "True");
    let mut client = cluster.start("n", |_| ()).http().await;
    let mut served = async || {
        let mut sources = Vec::new();
        for host in ["fairlead/", "old/", "edge/", "other/", "none/", "traefik/"] {
            sources.push(client.source(host).await);
        }
        sources.join(" ")
    };
    until("a a 404 404 a a", &mut served).await;
    cluster.event("UnknownClass: there is no IngressClass \"edge\"").await;
    until("192.0.2.1", async || cluster.addresses("none")).await;
    class("other", "example.com/other", false);
    class("edge", crate::CONTROLLER, false);
    until("a a a 404 404 404", &mut served).await;
    until("", async || cluster.addresses("none")).await;
    class("edge", crate::CONTROLLER, true);
    until("a a a 404 a 404", &mut served).await;
    assert_eq!(cluster.addresses("other"), "");
    cluster.event("have no effect: nginx.ingress.kubernetes.io/load-balance").await;
}

#[tokio::test]
async fn headers_are_rewritten_and_ambiguous_requests_rejected() {
    let cluster = Cluster::new();
    let backend = cluster.service("a").await;
    cluster.catch_all("a");
    let proxy = cluster.start("n", |_| ());
    let mut client = proxy.http().await;
    let forged = "x-forwarded-for:evil x_forwarded_for:evil forwarded:evil x-real-ip:evil x-forwarded-prefix:evil";
    let hops = "connection:x-hop,host,x-forwarded-for,upgrade x-hop:evil upgrade:h2c-evil proxy-authorization:evil";
    let reply = client.send(&format!("PUT x.test:81/p?q=1 x-kept:1 {forged} {hops}"), "data").await;
    assert!(reply.body.starts_with("a PUT /p?q=1 HTTP/1.1\n") && reply.body.ends_with("\ndata"), "{reply:?}");
    assert!(!reply.body.contains("evil") && !reply.headers.contains_key("keep-alive"), "{reply:?}");
    for line in [
        "x-kept: 1",
        "host: x.test:81",
        "x-forwarded-for: 127.0.0.1",
        "x-forwarded-proto: http",
        "x-forwarded-port: 18080",
    ] {
        assert!(reply.body.lines().any(|each| each == line), "{line}: {reply:?}");
    }
    let large = "x".repeat(3 << 20);
    assert!(client.send("POST x.test/", &large).await.body.ends_with(&large));
    for _ in 0..20 {
        assert_eq!([client.source("HEAD x.test/").await, client.source("x.test/").await], ["a", "a"]);
    }
    assert_eq!(backend.connections.load(Relaxed), 1, "the connection is pooled");

    let chunked = "Transfer-Encoding: chunked\r\nContent-Length: 2\r\nConnection: close\r\n\r\n4\r\ndata\r\n0\r\n\r\n";
    let response = proxy.raw(&format!("GET http://y.test HTTP/1.1\r\nHost: x.test\r\n{chunked}")).await;
    assert!(response.contains("a GET / HTTP/1.1\n") && response.contains("\nhost: y.test\n"), "{response}");
    assert!(response.ends_with("\ndata") && !response.contains("\ncontent-length: 2\n"), "{response}");
    let (before, long) = (backend.requests.load(Relaxed), "x".repeat(200_000));
    for (head, status) in [
        ("GET / HTTP/1.1", 400),
        ("GET / HTTP/1.1\r\nHost: a\r\nHost: b", 400),
        ("GET / HTTP/1.1\r\nHost: a/b", 400),
        ("GET /a/../b HTTP/1.1\r\nHost: a", 400),
        ("GET /a/%2E./b HTTP/1.1\r\nHost: a", 400),
        ("GET /a/..%2Fb HTTP/1.1\r\nHost: a", 400),
        ("GET /a/x%5c..%5cb HTTP/1.1\r\nHost: a", 400),
        ("GET /a/..;/b HTTP/1.1\r\nHost: a", 400),
        ("CONNECT a:1 HTTP/1.1\r\nHost: a", 405),
        ("POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: gzip, chunked", 501),
        ("\u{16}\u{3}\u{1}", 400),
    ] {
        let response = proxy.raw(&format!("{head}\r\nConnection: close\r\n\r\n")).await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{head}: {response}");
        crate::fuzzing::request(
            head.replacen("GET ", "", 1).replace(" HTTP/1.1", "").replace("\r\nHost: ", "\nhost:").as_bytes(),
        );
    }
    assert!(!proxy.raw(&format!("GET / HTTP/1.1\r\nHost: a\r\nX: {long}\r\n\r\n")).await.contains("200"));
    assert_eq!(backend.requests.load(Relaxed), before);
}

#[tokio::test]
async fn certificates_follow_secrets_and_a_broken_one_affects_nothing_else() {
    let cluster = Cluster::new();
    let _backend = cluster.service("a").await;
    let (first, wild) = (cluster.certificate("x", "x.test"), cluster.certificate("wild", "*.wild.test"));
    cluster.secret("broken", "text", "text");
    let tls = "{hosts: [x.test], secretName: x}, {hosts: ['*.wild.test'], secretName: wild}, \
               {hosts: [b.test], secretName: broken}, {hosts: [m.test], secretName: missing}";
    cluster.ingress("web", &format!("tls: [{tls}], defaultBackend: {}", backend("a")));
    let proxy = cluster.start("n", |_| ());
    let mut early = proxy.https("x.test", &first, "h2").await;
    let reply = early.send("POST x.test/p cookie:a=1 cookie:b=2", "data").await;
    for text in
        ["a POST /p HTTP/1.1\n", "\nhost: x.test\n", "\ncookie: a=1; b=2\n", "\nx-forwarded-proto: https\n", "\ndata"]
    {
        assert!(reply.body.contains(text), "{text}: {reply:?}");
    }
    assert_eq!(proxy.https("a.wild.test", &wild, "http/1.1").await.source("a.wild.test/").await, "a");
    let error = proxy.handshake("b.test", &first, "h2").await.unwrap_err();
    assert!(error.to_string().contains("invalid peer certificate"), "{error}");
    cluster.event("InvalidCertificate: Secret shop/broken is unusable: tls.key").await;
    cluster.event("InvalidCertificate: Secret shop/missing does not exist").await;

    let second = cluster.certificate("x", "x.test");
    proxy.https("x.test", &second, "h2").await;
    let [one, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["x.test".to_owned()]).unwrap());
    cluster.secret("x", &one.cert.pem(), &other.signing_key.serialize_pem());
    cluster.event("Secret shop/x is unusable: tls.crt").await;
    proxy.handshake("x.test", &second, "h2").await.expect("the last good certificate stays");
    cluster.0.delete(&resource::<Secret>(), &Key::new("shop", "x"));
    until(false, async || proxy.handshake("x.test", &second, "h2").await.is_ok()).await;
    assert_eq!(early.source("x.test/").await, "a");
    assert!(cluster.0.requests("/secrets").iter().all(|request| request.contains("fieldSelector=metadata.name")));
}

#[tokio::test]
async fn http2_reaches_h2c_backends_on_one_connection() {
    let cluster = Cluster::new();
    let backend = cluster.service("a").await;
    cluster.put(
        &resource::<Service>(),
        "a",
        "",
        "spec: {ports: [{name: http, port: 80, appProtocol: kubernetes.io/h2c}]}",
    );
    cluster.catch_all("a");
    let proxy = cluster.start("n", |_| ());
    for is_http2 in [true, false] {
        let reply =
            Connection::new(proxy.tcp(HTTP).await, is_http2).await.send("POST x.test/p te:trailers", "data").await;
        assert!(reply.body.starts_with("a POST http://x.test/p HTTP/2.0\n"), "{reply:?}");
        assert!(reply.body.contains("\nte: trailers\n") && reply.body.ends_with("data"), "{reply:?}");
    }
    assert_eq!(backend.connections.load(Relaxed), 1);
}

#[tokio::test]
async fn connections_and_websockets_survive_changes_and_an_outage() {
    let cluster = Cluster::new();
    let _backends = (cluster.service("a").await, cluster.service("b").await);
    cluster.catch_all("a");
    let proxy = cluster.start("n", |_| ());
    let (mut socket, _) = tokio_tungstenite::client_async("ws://x.test/chat", proxy.tcp(HTTP).await).await.unwrap();
    let mut echo = async |text: &str| {
        socket.send(text.into()).await.unwrap();
        assert_eq!(socket.next().await.unwrap().unwrap().to_text().unwrap(), text);
    };
    let mut client = proxy.http().await;
    echo(&"large".repeat(20_000)).await;
    cluster.0.set_reachable(false);
    cluster.catch_all("b");
    assert_eq!(proxy.http().await.source("x.test/").await, "a");
    cluster.0.set_reachable(true);
    client.until("x.test/", "b").await;
    cluster.0.delete(&resource::<Ingress>(), &Key::new("shop", "all"));
    client.until("x.test/", "404").await;
    assert!(TcpStream::connect((proxy.ip, HTTP)).await.is_err(), "no Ingress needs the port");
    cluster.catch_all("a");
    client.until("x.test/", "a").await;
    echo("still there").await;
}

#[tokio::test]
async fn a_rolling_update_under_load_fails_no_request() {
    let cluster = Cluster::new();
    let mut old = (cluster.service("a").await, "a".to_owned());
    cluster.catch_all("a");
    let (proxy, stop, mut clients) =
        (cluster.start("n", |config| config.workers = 2), CancellationToken::new(), Vec::new());
    for is_http2 in [false, false, false, true] {
        let (mut client, stop) = (Connection::new(proxy.tcp(HTTP).await, is_http2).await, stop.clone());
        clients.push(fairlead_task::spawn(async move {
            while !stop.is_cancelled() {
                assert_eq!(client.send("x.test/", "").await.status, 200);
            }
        }));
    }
    for round in 0..8 {
        let new = (Backend::start("a").await, format!("a-{round}"));
        if round % 2 == 1 {
            // For a while the only endpoint is terminating.
            cluster.endpoint(&old.1, "a", old.0.address, "ready: false, serving: true, terminating: true");
            let seen = old.0.requests.load(Relaxed);
            until(true, async || old.0.requests.load(Relaxed) > seen + 20).await;
        }
        cluster.endpoint(&new.1, "a", new.0.address, "ready: true");
        until(true, async || new.0.requests.load(Relaxed) > 10).await;
        // The pod dies with requests in flight, before its endpoint is removed.
        drop(old.0);
        let seen = new.0.requests.load(Relaxed);
        until(true, async || new.0.requests.load(Relaxed) > seen + 20).await;
        cluster.0.delete(&resource::<EndpointSlice>(), &Key::new("shop", &old.1));
        old = new;
    }
    stop.cancel();
    futures::future::try_join_all(clients).await.unwrap();
}

#[tokio::test]
async fn a_post_is_retried_only_if_nothing_was_sent() {
    let cluster = Cluster::new();
    let (good, (crashing, crashes)) = (cluster.service("a").await, scripted("", true).await);
    // Bound but not listening, so that connections are refused and no other test gets the port.
    let refusing = tokio::net::TcpSocket::new_v4().unwrap();
    refusing.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    cluster.endpoint("refusing", "a", refusing.local_addr().unwrap(), "");
    cluster.endpoint("unready", "a", crashing, "ready: false, serving: true, terminating: true");
    cluster.catch_all("a");
    let mut client = cluster.start("n", |_| ()).http().await;
    for _ in 0..4 {
        assert!(client.send("POST x.test/", "data").await.body.ends_with("\ndata"));
    }
    assert_eq!(crashes.load(Relaxed), 0);

    cluster.endpoint("unready", "a", crashing, "ready: true");
    until(true, async || client.source("x.test/").await == "a" && crashes.load(Relaxed) > 0).await;
    let (delivered, crashed, mut failures) = (good.requests.load(Relaxed), crashes.load(Relaxed), 0);
    for _ in 0..6 {
        failures += usize::from(client.send("POST x.test/", "").await.status == 502);
    }
    assert!(failures > 0);
    assert_eq!((good.requests.load(Relaxed) - delivered, crashes.load(Relaxed) - crashed), (6 - failures, failures));
}

#[tokio::test]
async fn stalled_clients_and_backends_are_cut_off() {
    let cluster = Cluster::new();
    let _backends = (cluster.service("a").await, cluster.service("half").await);
    cluster.endpoint("half", "half", scripted("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf", false).await.0, "");
    cluster.ingress("web", &rules(&["a Prefix / a", "half Prefix / half"]));
    let proxy = cluster.start("n", |config| {
        (config.idle_timeout, config.response_timeout) = (Duration::from_secs(2), Duration::from_secs(4));
    });
    // With the usual response timeout, so that the backend's first half is never too late.
    let patient = cluster.start("n", |config| config.idle_timeout = Duration::from_secs(2));
    let (silent, slow_head, http2, no_response, no_body, half) = futures::join!(
        proxy.raw(""),
        proxy.raw("GET / HTTP/1.1\r\nHo"),
        proxy.raw("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
        proxy.raw("GET /hang HTTP/1.1\r\nHost: a\r\n\r\n"),
        proxy.raw("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nhalf"),
        patient.raw("GET / HTTP/1.1\r\nHost: half\r\n\r\n"),
    );
    assert!(silent.is_empty() && slow_head.is_empty() && !http2.is_empty());
    assert!(no_response.starts_with("HTTP/1.1 504") && no_body.starts_with("HTTP/1.1 504"), "{no_response} {no_body}");
    assert!(half.ends_with("\r\n\r\nhalf"), "{half}");
}

#[tokio::test]
async fn connections_beyond_the_limit_wait() {
    let cluster = Cluster::new();
    let backend = cluster.service("a").await;
    cluster.catch_all("a");
    let proxy = cluster.start("n", |config| config.connections_max = 1);
    let (mut first, mut second) = (proxy.http().await, proxy.http().await);
    let waiting = fairlead_task::spawn(async move { second.source("x.test/").await });
    for _ in 0..20 {
        assert_eq!(first.source("x.test/").await, "a");
    }
    assert_eq!(backend.requests.load(Relaxed), 20);
    drop(first);
    assert_eq!(waiting.await.unwrap(), "a");
}

#[tokio::test]
async fn backend_connections_beyond_the_limit_get_503() {
    let cluster = Cluster::new();
    let backend = cluster.service("a").await;
    cluster.catch_all("a");
    let proxy = cluster.start("n", |config| config.connections_max = 1);
    let Connection::Http2(sender) = Connection::new(proxy.tcp(HTTP).await, true).await else { unreachable!() };
    let hang = |mut client: Connection| fairlead_task::spawn(async move { client.source("x.test/hang").await });
    let hanging = [(); 2].map(|()| hang(Connection::Http2(sender.clone())));
    until(2, async || backend.requests.load(Relaxed)).await;
    let mut client = Connection::Http2(sender);
    assert_eq!(client.source("x.test/").await, "503");
    hanging[0].abort();
    client.until("x.test/", "a").await;
}

#[tokio::test]
async fn nodes_share_the_status_and_a_taken_port_is_reported() {
    let cluster = Cluster::new();
    let _backend = cluster.service("a").await;
    ["1", "2", "3"].iter().for_each(|last| cluster.node(&format!("n{last}"), &format!("192.0.2.{last}"), "True"));
    let proxies = ["n1", "n2", "n3"].map(|node| cluster.start(node, |_| ()));
    let squatter = std::net::TcpListener::bind((proxies[2].ip, HTTP)).unwrap();
    cluster.catch_all("a");
    let addresses = async || cluster.addresses("all");
    until("192.0.2.1 192.0.2.2", addresses).await;
    cluster.event("PortUnavailable: failed to listen on port 18080 of node n3: Address already in use").await;
    drop(squatter);
    until("192.0.2.1 192.0.2.2 192.0.2.3", addresses).await;

    let [first, second, _third] = proxies;
    first.stop.cancel();
    first.task.await.unwrap().unwrap();
    assert!(TcpStream::connect((first.ip, HTTP)).await.is_err());
    until("192.0.2.2 192.0.2.3", addresses).await;
    second.task.abort();
    cluster.node("n2", "192.0.2.2", "Unknown");
    until("192.0.2.3", addresses).await;

    let error = cluster.start("n", |config| config.https_port = HTTP).task.await.unwrap().unwrap_err();
    assert!(matches!(error, crate::Error::Ports(HTTP, HTTP)));
}

#[tokio::test]
async fn a_stopping_node_removes_its_address_although_its_cache_is_stale() {
    let cluster = Cluster::new();
    let _backend = cluster.service("a").await;
    cluster.node("n", "192.0.2.1", "True");
    cluster.catch_all("a");
    let proxy = cluster.start("n", |_| ());
    until("192.0.2.1", async || cluster.addresses("all")).await;
    // Nothing else runs between these lines, so the informer never reports the change.
    let mut changed = Ingress::from_object(cluster.0.get(&resource::<Ingress>(), &Key::new("shop", "all")).unwrap());
    changed.meta_mut().labels_mut().insert("changed", "yes");
    cluster.0.put(changed.into_object());
    proxy.stop.cancel();
    proxy.task.await.unwrap().unwrap();
    assert_eq!(cluster.addresses("all"), "");
}

#[tokio::test]
async fn nodes_that_disagree_do_not_fight_over_the_status() {
    let cluster = Cluster::new();
    // One adds the address and the other, whose port is taken, removes it.
    ["n1", "n2"].iter().for_each(|node| cluster.node(node, "192.0.2.1", "True"));
    let proxies = ["n1", "n2"].map(|node| cluster.start(node, |_| ()));
    let _squatter = std::net::TcpListener::bind((proxies[1].ip, HTTP)).unwrap();
    cluster.catch_all("a");
    cluster.event("PortUnavailable").await;
    until(false, async || cluster.0.requests("PUT /status").is_empty()).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(cluster.0.requests("PUT /status").len() <= 4, "{:?}", cluster.0.requests("PUT"));
}

#[tokio::test]
async fn quotes_are_encoded_in_each_target_of_a_connection_and_in_no_body() {
    let cluster = Cluster::new();
    let _backend = cluster.service("a").await;
    cluster.catch_all("a");
    let (head, body) =
        ("POST /<`?q=up{job=\"x\"}>1 HTTP/1.1\r\nHost: x\r\n", "\r\n\r\nGET /?\"body\" HTTP/1.1\r\n\r\n");
    let requests = [
        format!("{head}Content-Length: {}\r\n\r\n{body}", body.len()),
        format!(
            "{head}Transfer-Encoding: chunked\r\n\r\n{0:x}\r\n{body}\r\n{0:X};a=\"b\"\r\n{body}\r\n0\r\n\r\n",
            body.len()
        ),
        format!("\r\n{head}Connection: upgrade\r\nUpgrade: h2c\r\n\r\n"),
        format!("{head}Connection: close\r\n\r\n"),
    ];
    let responses = cluster.start("n", |_| ()).raw(&requests.concat()).await;
    let counts = ["a POST /%3C%60?q=up{job=%22x%22}%3E1 ", body].map(|text| responses.matches(text).count());
    assert_eq!(counts, [4, 3], "{responses}");
    requests.iter().for_each(|request| crate::fuzzing::request(request.repeat(2).as_bytes()));
}

#[tokio::test]
async fn quotes_are_encoded_over_http2() {
    let cluster = Cluster::new();
    let _backend = cluster.service("a").await;
    cluster.catch_all("a");
    let proxy = cluster.start("n", |config| config.idle_timeout = Duration::from_secs(1));
    let mut sent = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    // `/?q="é日"` in the Huffman code.
    let coded = b"\x94\x63\xFC\xED\x07\xF3\xFF\xFC\x7F\xFF\xDD\xFF\xFF\x47\xFF\xFE\x3F\xFF\xFD\x1F\xCF";
    for (stream, path) in [(1, &b"\x03/?\""[..]), (3, coded)] {
        let block = [b"\x02\x03GET\x06\x04http\x01\x01x\x44", path].concat();
        sent.extend([0, 0, block.len() as u8, 1, 5, 0, 0, 0, stream]);
        sent.extend(block);
    }
    let response = proxy.raw_bytes(&sent).await;
    assert!(response.contains("a GET /?%22 ") && response.contains("a GET /?q=%22é日%22 "), "{response:?}");
}

#[tokio::test]
async fn any_upgrade_is_passed_on_unless_it_carries_http() {
    let cluster = Cluster::new();
    let _backend = cluster.service("a").await;
    cluster.catch_all("a");
    let proxy = cluster.start("n", |_| ());
    for (offer, passed) in
        [("DERP", "DERP"), ("h2c, SPDY/3.1", "SPDY/3.1"), ("tailscale-control-protocol", "tailscale-control-protocol")]
    {
        let data = "GET /?\"data\" ";
        let response = proxy
            .raw(&format!("GET /echo HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: {offer}\r\n\r\n{data}\0"))
            .await;
        assert!(response.starts_with("HTTP/1.1 101") && response.ends_with(data), "{response}");
        assert!(response.contains(&format!("upgrade: {passed}\r\n")), "{response}");
    }
}

#[tokio::test]
async fn a_request_without_an_id_gets_one_of_its_own() {
    let cluster = Cluster::new();
    let _backend = cluster.service("a").await;
    cluster.catch_all("a");
    let mut client = cluster.start("n", |_| ()).http().await;
    let mut id = async |request| {
        client.send(request, "").await.body.lines().find_map(|it| it.strip_prefix("x-request-id: ")).unwrap().to_owned()
    };
    let ids = [id("x/").await, id("x/").await, id("x/ x-request-id:given").await];
    assert!(ids[0].len() == 32 && ids[0] != ids[1] && ids[2] == "given", "{ids:?}");
}
