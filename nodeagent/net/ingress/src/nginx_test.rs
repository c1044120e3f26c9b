//! Ingresses that are written for ingress-nginx.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use fairlead_client::typed::resource;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Secret;
use fairlead_typed::networking_v1::{Ingress, IngressClass};

use crate::fixture_test::{Backend, Cluster};
use crate::ingress_test::{rules, scripted};

impl Cluster {
    /// `~` stands for the annotations' prefix.
    fn annotated(&self, name: &str, annotations: &str, host: &str, path: &str, service: &str) {
        let metadata = format!("annotations: {{{}}}", annotations.replace('~', "nginx.ingress.kubernetes.io/"));
        let rules = rules(&[&format!("{host} ImplementationSpecific {path} {service}")]);
        self.put(&resource::<Ingress>(), name, &metadata, &format!("spec: {{{rules}}}"));
    }

    pub(crate) fn passwords(&self, key: &str, text: &str) {
        let mut secret = Secret::named("shop", "users");
        secret.data_mut().insert(key, fairlead_typed::Bytes(text.into()));
        self.0.put(secret.into_object());
    }
}

#[tokio::test]
async fn annotations_rewrite_redirect_and_restrict() {
    let cluster = Cluster::new();
    let _backends = (cluster.service("a").await, cluster.service("b").await);
    let check = "~auth-url: 'http://b.shop.svc.cluster.local/check', ~auth-response-headers: X-User";
    let sign_in = format!("{check}, ~auth-signin: 'https://$host/in'");
    let cors = "~enable-cors: 'true', ~cors-allow-origin: 'https://*.x.test', ~denylist-source-range: 127.0.0.0/8";
    // The annotations, the path, a request to the host `@`, and a part of the response.
    let cases = [
        ("~rewrite-target: /$2", "/app(/|$)(.*)", "@/APP//a%20b%3F%2Fc?q", "GET /a%20b%3F/c?q "),
        ("~rewrite-target: /$2", "/app(/|$)(.*)", "@/apple", "404 "),
        ("~rewrite-target: /", "/app", "@/app/x", "GET / "),
        ("~rewrite-target: /", "/", "@/x", "GET /x "),
        ("~rewrite-target: '/i?p=$1'", "/(.*)", "@/a%26b?q", "GET /i?p=a%26b&q "),
        ("~rewrite-target: /public/$1", "/app(.*)", "@/app../x", "400 "),
        ("~rewrite-target: 'https://y/$1'", "/(.*)", "@/a", "location: https://y/a\n"),
        ("~rewrite-target: /$unknown", "/", "@/", "503 "),
        ("~use-regex: 'true'", "/(?!api)", "@/x", "503 "),
        ("~app-root: /ui", "/", "@/", "location: http://@/ui\n"),
        ("~permanent-redirect: 'https://y$request_uri'", "/", "@/a?b", "location: https://y/a?b\n"),
        ("~upstream-vhost: inner", "/", "@/", "host: inner\n"),
        ("~whitelist-source-range: '192.0.2.1, 127.0.0.0/8'", "/", "@/", "200 "),
        ("~allowlist-source-range: 192.0.2.1", "/a", "@/%61.php x-forwarded-for:192.0.2.1", "403 "),
        ("~allowlist-source-range: 192.0.2.1", "/a/", "@/a", "403 "),
        ("~allowlist-source-range: 192.0.2.1", "/a/", "@/ab", "404 "),
        ("~denylist-source-range: 127.0.0/8", "/", "@/", "503 "),
        ("~allowlist-source-range: ''", "/", "@/", "503 "),
        ("~server-alias: 'a.test, *.b.test'", "/", "www.b.test/", "200 "),
        ("~server-alias: c.test, ~auth-url: 'http://$host/check'", "/", "c.test/", "404 "),
        ("~affinity: cookie, ~session-cookie-name: 'a; b'", "/a", "@/a", "set-cookie: INGRESSCOOKIE="),
        ("~proxy-body-size: '4'", "/", "POST @/", "200 "),
        ("~proxy-body-size: '3'", "/", "POST @/", "413 "),
        ("~proxy-body-size: '3'", "/", "POST @/ transfer-encoding:chunked", "413 "),
        ("~backend-protocol: GRPC", "/", "@/", " HTTP/2.0"),
        ("~backend-protocol: FCGI", "/", "@/", "503 "),
        ("~enable-cors: 'true'", "/", "@/", "allow-origin: *\n"),
        (cors, "/", "OPTIONS @/ origin:https://a.x.test", "204 "),
        (cors, "/", "@/ origin:https://a.x.test", "allow-origin: https://a.x.test\n"),
        (cors, "/", "OPTIONS @/ origin:https://a.b.x.test", "403 "),
        (check, "/", "POST @/p?q verdict:200 x-user:forged x_user:forged", "x-user: http://@/p?q\n"),
        (check, "/", "@/ verdict:202", "set-cookie: a=1\n"),
        (check, "/", "@/ verdict:401", "401 "),
        (check, "/", "@/ verdict:302", "500 "),
        (&sign_in, "/", "@/p?q verdict:401", "location: https://@/in?rd=http://@%2Fp%3Fq\n"),
        (&sign_in, "/", "@/ verdict:403", "403 "),
        (&format!("{check}, ~allowlist-source-range: 127.0.0.0/8"), "/", "@/ verdict:401", "401 "),
        (&format!("{check}, ~allowlist-source-range: 127.0.0.0/8, ~satisfy: any"), "/", "@/ x-user:forged", "200 "),
        ("~auth-url: 'http://$http_host/check'", "/", "@/", "503 "),
        ("~auth-type: basic, ~auth-secret: other/users", "/", "@/", "503 "),
    ];
    for (index, (annotations, path, ..)) in cases.iter().enumerate() {
        cluster.annotated(&format!("h{index}"), annotations, &format!("h{index}"), path, "a");
    }
    let proxy = cluster.start("n", |_| ());
    for (index, (annotations, _, request, expected)) in cases.iter().enumerate() {
        let [request, expected] = [request, expected].map(|it| it.replace('@', &format!("h{index}")));
        let reply = proxy.http().await.send(&request, if request.starts_with("POST") { "data" } else { "" }).await;
        let headers =
            String::from_iter(reply.headers.iter().map(|(name, it)| format!("{name}: {}\n", it.to_str().unwrap())));
        let text = format!("{} {headers}{}", reply.status, reply.body);
        assert!(text.contains(&expected) && !text.contains("forged"), "{annotations}; {request}: {text}");
    }
    cluster.event("denylist-source-range (\"127.0.0/8\" is not a CIDR)").await;
}

#[tokio::test]
async fn an_auth_url_reaches_neither_loopback_nor_a_host_of_the_clients_choice() {
    let cluster = Cluster::new();
    let backend = cluster.service("a").await;
    cluster.annotated("local", &format!("~auth-url: 'http://{}/'", backend.address), "local", "/", "a");
    cluster.annotated("any", &format!("~auth-url: 'http://$host:{}/'", backend.address.port()), "", "/", "a");
    let mut client = cluster.start("n", |_| ()).http().await;
    assert_eq!(client.source("local/").await, "500");
    assert_eq!(client.source(&format!("{}/", backend.address.ip())).await, "503");
    assert_eq!(backend.connections.load(Relaxed), 0);
}

#[tokio::test]
async fn basic_auth_follows_its_secret() {
    const PASSWORD: &str = "a password of over 16 bytes";
    let cluster = Cluster::new();
    let _backend = cluster.service("a").await;
    let basic = "~auth-type: basic, ~auth-secret: users, ~auth-realm: Shop";
    cluster.annotated("web", basic, "x", "/", "a");
    let proxy = cluster.start("n", |_| ());
    let mut client = proxy.http().await;
    assert_eq!(client.source("x/").await, "503");
    // From openssl.
    let file = "a:$apr1$abcdefgh$XBVFxzj1rsncUKZtVp7GG.\nb:$1$abcdefgh$x0lO8IB0EsIniRqIgHaFn1:note\r\n\
                c:{SHA}xcC9xw0rW1/3SYzF93Y7FZQb2uI=";
    cluster.passwords("auth", &format!("{file}\nd:{}\n", bcrypt::hash(PASSWORD, 4).unwrap().replace("$2b$", "$2y$")));
    client.until("x/", "401").await;
    assert_eq!(client.send("x/", "").await.headers["www-authenticate"], "Basic realm=\"Shop\"");
    let is_admitted = async |user: &str, password: &str| {
        let credentials = BASE64_STANDARD.encode(format!("{user}:{password}"));
        let response =
            proxy.raw(&format!("GET / HTTP/1.0\r\nHost: x\r\nAuthorization: Basic {credentials}\r\n\r\n")).await;
        assert!(!response.contains(&credentials));
        response.contains("x-backend")
    };
    for user in ["a", "b", "c", "d", "a"] {
        assert!(is_admitted(user, PASSWORD).await && !is_admitted(user, "").await, "{user}");
    }
    cluster.passwords("e", "{PLAIN}new");
    client.until("x/", "503").await;
    cluster.annotated("web", &format!("{basic}, ~auth-secret-type: auth-map"), "x", "/", "a");
    client.until("x/", "401").await;
    assert!(is_admitted("e", "new").await && !is_admitted("a", PASSWORD).await);
}

#[tokio::test]
async fn the_class_nginx_redirects_hosts_with_tls_and_backends_can_have_tls() {
    let cluster = Cluster::new();
    let _backends = (cluster.service("a").await, cluster.tls_service("b").await);
    cluster.put(&resource::<IngressClass>(), "nginx", "", &format!("spec: {{controller: {}}}", crate::CONTROLLER));
    let rules = rules(&["x Prefix / a", "y Prefix /y a", "x Exact /.well-known/acme-challenge/t a"]);
    cluster.ingress("web", &format!("ingressClassName: nginx, tls: [{{hosts: [x]}}], {rules}"));
    cluster.annotated("tls", "~backend-protocol: HTTPS, ~use-regex: 'true'", "y", "/[0-9]", "b");
    let mut client = cluster.start("n", |_| ()).http().await;
    for (request, source) in [("x/", "308"), ("x/.well-known/acme-challenge/t", "a"), ("y/Yes", "a"), ("y/7", "b")] {
        assert_eq!(client.source(request).await, source, "{request}");
    }
}

#[tokio::test]
async fn a_rewrite_does_not_widen_the_paths_of_a_plain_ingress() {
    let cluster = Cluster::new();
    let _backends = (cluster.service("a").await, cluster.service("b").await);
    cluster.ingress("plain", &rules(&["x Exact / a", "x Prefix /api a"]));
    cluster.annotated("app", "~rewrite-target: /", "x", "/app", "b");
    let mut client = cluster.start("n", |_| ()).http().await;
    for (request, source) in [("x/", "a"), ("x/api/1", "a"), ("x/app", "b"), ("x/admin", "404"), ("x/api-2", "404")] {
        assert_eq!(client.source(request).await, source, "{request}");
    }
}

#[tokio::test]
async fn a_rewrite_does_not_open_the_protected_paths_of_other_ingresses() {
    let cluster = Cluster::new();
    let _backends = (cluster.service("a").await, cluster.service("b").await);
    let metadata = "annotations: {nginx.ingress.kubernetes.io/proxy-body-size: 1m}";
    let spec = format!("spec: {{{}}}", rules(&["x Exact / a", "x Prefix /docs a"]));
    cluster.put(&resource::<Ingress>(), "open", metadata, &spec);
    cluster.annotated("private", "~allowlist-source-range: 192.0.2.1", "x", "/", "a");
    cluster.annotated("private-docs", "~allowlist-source-range: 192.0.2.1", "x", "/docs/own/", "a");
    cluster.annotated("rewrite", "~rewrite-target: /", "x", "/app", "b");
    let mut client = cluster.start("n", |_| ()).http().await;
    for (request, source) in [("x/", "a"), ("x/admin", "403"), ("x/docs/own", "403"), ("x/docs/owner", "a")] {
        assert_eq!(client.source(request).await, source, "{request}");
    }
}

#[tokio::test]
async fn a_canary_or_an_open_prefix_does_not_open_a_protected_path() {
    let cluster = Cluster::new();
    let _backends = (cluster.service("a").await, cluster.service("b").await);
    cluster.annotated("a-open", "~proxy-body-size: 1m", "x", "/admin", "b");
    let metadata = "annotations: {nginx.ingress.kubernetes.io/allowlist-source-range: 192.0.2.1}";
    let spec = format!("spec: {{{}}}", rules(&["x Exact /admin a", "x Prefix / a"]));
    cluster.put(&resource::<Ingress>(), "private", metadata, &spec);
    cluster.annotated("canary", "~canary: 'true'", "x", "/api", "b");
    cluster.annotated("rewrite", "~rewrite-target: /", "x", "/app", "b");
    let mut client = cluster.start("n", |_| ()).http().await;
    for (request, source) in [("x/admin", "403"), ("x/api", "403"), ("x/admin/open", "b")] {
        assert_eq!(client.source(request).await, source, "{request}");
    }
}

#[tokio::test]
async fn the_read_timeout_replaces_the_usual_ones() {
    let cluster = Cluster::new();
    let _backends = (cluster.service("a").await, cluster.service("half").await);
    cluster.endpoint("half", "half", scripted("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf", false).await.0, "");
    cluster.annotated("a", "~proxy-read-timeout: '1'", "a", "/", "a");
    cluster.annotated("half", "~proxy-read-timeout: '5'", "half", "/", "half");
    let proxy = cluster
        .start("n", |it| (it.idle_timeout, it.response_timeout) = (Duration::from_secs(2), Duration::from_secs(3600)));
    assert!(proxy.raw("POST /hang HTTP/1.0\r\nHost: a\r\nContent-Length: 1\r\n\r\nx").await.contains(" 504 "));
    let started = Instant::now();
    assert!(proxy.raw("GET / HTTP/1.1\r\nHost: half\r\n\r\n").await.ends_with("half"));
    assert!(started.elapsed() >= Duration::from_secs(5));
}

#[tokio::test]
async fn an_older_open_path_of_the_same_length_skips_no_password_and_only_hosts_with_tls_redirect() {
    for class in ["nginx", "fairlead"] {
        let cluster = Cluster::new();
        let _backend = cluster.service("a").await;
        cluster.put(&resource::<IngressClass>(), class, "", &format!("spec: {{controller: {}}}", crate::CONTROLLER));
        cluster.passwords("auth", "a:{PLAIN}b");
        let put = |name, annotations: &str, lines: &[&str]| {
            let metadata = format!("annotations: {{{}}}", annotations.replace('~', "nginx.ingress.kubernetes.io/"));
            let spec = format!("spec: {{ingressClassName: {class}, tls: [{{hosts: [tls]}}], {}}}", rules(lines));
            cluster.put(&resource::<Ingress>(), name, &metadata, &spec);
        };
        put("a", "~use-regex: 'true'", &["x ImplementationSpecific /?(.*) a"]);
        put("b", "~ssl-redirect: 'true'", &["y ImplementationSpecific /api a", "y Prefix / a", "tls Prefix / a"]);
        put("c", "~auth-type: basic, ~auth-secret: users", &["x Prefix /admin a", "y Prefix /api a"]);
        let mut client = cluster.start("n", |_| ()).http().await;
        client.until("x/admin/x", "401").await;
        for (request, source) in [("y/api/x", "401"), ("y/api", "401"), ("x/", "a"), ("y/", "a"), ("tls/", "308")] {
            assert_eq!(client.source(request).await, source, "{class}: {request}");
        }
    }
}

#[tokio::test]
async fn a_cookie_keeps_a_client_with_its_endpoint_on_every_node_until_that_fails() {
    let cluster = Cluster::new();
    let mut backends = vec![("a", cluster.service("a").await), ("b", Backend::start("b").await)];
    cluster.endpoint("b", "a", backends[1].1.address, "");
    let annotations = "~affinity: cookie, ~session-cookie-name: route, ~session-cookie-max-age: '60'";
    cluster.annotated("web", annotations, "x", "/app", "a");
    let first = cluster.start("n", |_| ()).http().await.send("x/app", "").await;
    let (cookie, attributes) = first.headers["set-cookie"].to_str().unwrap().split_once("; ").unwrap();
    assert_eq!(attributes, "Path=/app; Max-Age=60; HttpOnly");
    let proxy = cluster.start("m", |_| ());
    let (mut client, request) = (proxy.http().await, format!("x/app cookie:route=0;{cookie}"));
    let chosen = backends.iter().find(|(name, _)| *name == first.source()).unwrap().1.address.ip();
    let std::net::IpAddr::V4(chosen) = chosen else { unreachable!() };
    for is_suspected in [true, false] {
        proxy.unreachable.send_replace(is_suspected.then_some(chosen..=chosen).into_iter().collect());
        let is_steered = async {
            loop {
                let reply = client.send(&request, "").await;
                assert_eq!(reply.headers.get("set-cookie"), None, "a suspicion changes no cookie");
                if (reply.source() != first.source()) == is_suspected {
                    break;
                }
            }
        };
        tokio::time::timeout(std::time::Duration::from_secs(60), is_steered).await.unwrap();
    }
    for _ in 0..4 {
        let reply = client.send(&request, "").await;
        assert_eq!((reply.source(), reply.headers.get("set-cookie")), (first.source(), None));
    }
    backends.retain(|(name, _)| *name != first.source());
    let reply = client.send(&request, "").await;
    assert!(reply.source() == backends[0].0 && reply.headers["set-cookie"] != first.headers["set-cookie"]);
}
