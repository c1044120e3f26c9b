//! A host's requests and certificate stay with the namespaces that have it, across Ingresses and routes.

use crate::fixture_test::{Cluster, Connection, HTTP, HTTPS};
use crate::gateway_test::{cluster, to};
use crate::ingress_test::rules;

const FOR_ALL: &str = "allowedRoutes: {namespaces: {from: All}}";

impl Cluster {
    /// A route for `/api`.
    fn api_route(&self, name: &str, hostnames: &str, service: &str) {
        let rule = format!("{{matches: [{{path: {{value: /api}}}}], {}}}", to(service));
        self.route(name, "", &format!("hostnames: [{hostnames}], rules: [{rule}]"));
    }
}

async fn expect(client: &mut Connection, cases: &[(&str, &str)]) {
    for (request, source) in cases {
        assert_eq!(client.source(request).await, *source, "{request}");
    }
}

#[tokio::test]
async fn a_gateway_host_s_requests_reach_no_ingress_without_a_host_of_another_namespace() {
    let cluster = cluster(&format!(
        "{{name: all, protocol: HTTP, port: {HTTP}, hostname: '*.apps.test', {FOR_ALL}}}, \
         {{name: own, protocol: HTTP, port: {HTTP}, hostname: '*.own.test'}}, \
         {{name: tls, protocol: HTTPS, port: {HTTPS}, hostname: tls.test, tls: {{certificateRefs: [{{name: missing}}]}}}}"
    ));
    let _backends = futures::future::join_all(["team/a", "tenant/t"].map(|name| cluster.service(name))).await;
    cluster.api_route("team/api", "a.apps.test", "a");
    cluster.ingress("team/health", &rules(&[" Prefix /health a"]));
    let default = "defaultBackend: {service: {name: t, port: {number: 80}}}";
    cluster.ingress("tenant/all", &format!("{default}, {}", rules(&[" Prefix /login t"])));
    let mut client = cluster.start("n", |_| ()).http().await;
    client.until("a.apps.test/api", "a").await;
    let cases = [
        ("a.apps.test/login", "404"),
        ("a.apps.test/", "404"),
        ("a.apps.test/health", "a"),
        ("a.b.own.test/login", "404"),
        ("tls.test/login", "404"),
        ("free.apps.test/login", "t"),
        ("free.test/", "t"),
    ];
    expect(&mut client, &cases).await;
}

#[tokio::test]
async fn a_host_s_requests_reach_no_route_without_a_host_of_another_namespace() {
    let cluster = cluster(&format!(
        "{{name: all, protocol: HTTP, port: {HTTP}, {FOR_ALL}}}, {{name: other, protocol: HTTP, port: 18081, {FOR_ALL}}}, \
         {{name: named, protocol: HTTP, port: {HTTP}, hostname: named.test, {FOR_ALL}}}"
    ));
    let _backends = futures::future::join_all(["team/a", "tenant/t"].map(|name| cluster.service(name))).await;
    cluster.ingress("team/api", &rules(&["ingress.test Prefix /api a", "*.wild.test Prefix /api a"]));
    cluster.api_route("team/api", "route.test", "a");
    cluster.route("team/health", "", &format!("rules: [{{matches: [{{path: {{value: /health}}}}], {}}}]", to("a")));
    cluster.route("tenant/all", "", &format!("rules: [{{{}}}]", to("t")));
    let wide = format!("hostnames: ['*.test'], rules: [{{matches: [{{path: {{value: /login}}}}], {}}}]", to("t"));
    cluster.route("tenant/wide", "", &wide);
    let proxy = cluster.start("n", |_| ());
    let mut client = proxy.http().await;
    client.until("free.test/", "t").await;
    let cases = [
        ("ingress.test/", "404"),
        ("ingress.test/login", "404"),
        ("ingress.test/health", "a"),
        ("a.wild.test/", "404"),
        ("route.test/api", "a"),
        ("route.test/", "404"),
        ("route.test/login", "404"),
        ("route.test/health", "a"),
        ("named.test/", "t"),
    ];
    expect(&mut client, &cases).await;
    let mut other = Connection::new(proxy.tcp(18081).await, false).await;
    assert_eq!(other.source("ingress.test/").await, "t", "no Ingress has that port");
}

#[tokio::test]
async fn a_host_gets_no_certificate_of_another_namespace() {
    let cluster = cluster(&format!(
        "{{name: tls, protocol: HTTPS, port: {HTTPS}, hostname: '*.apps.test', tls: {{certificateRefs: [{{name: apps}}]}}, {FOR_ALL}}}"
    ));
    let ingress = |name: &str, hosts: &str, secret: &str, host: &str| {
        let rules = rules(&[&format!("{host} Prefix / a")]);
        cluster.ingress(name, &format!("tls: [{{hosts: [{hosts}], secretName: {secret}}}], {rules}"));
    };
    // Of equal age, the first name wins.
    let [tenant, _] = ["wild", "apps"].map(|name| {
        let host = format!("*.{name}.test");
        ingress(&format!("a/{name}"), &format!("'{host}', early.wild.test"), name, "tenant.wild.test");
        cluster.certificate(&format!("a/{name}"), &host)
    });
    let (own, gateway) = (cluster.certificate("wild", "*.wild.test"), cluster.certificate("apps", "*.apps.test"));
    let system = cluster.certificate("kube-system/wild", "*.wild.test");
    ingress("shop", "'*.wild.test'", "wild", "shop.wild.test");
    ingress("early", "", "wild", "early.wild.test");
    cluster.ingress("team/plain", &rules(&["team.wild.test Prefix / a"]));
    cluster.api_route("team/api", "team.apps.test", "a");
    let proxy = cluster.start("n", |_| ());
    for (name, roots) in [
        ("tenant.wild.test", &tenant),
        ("free.wild.test", &tenant),
        ("shop.wild.test", &own),
        ("early.wild.test", &own),
        ("team.apps.test", &gateway),
        ("free.apps.test", &gateway),
    ] {
        proxy.https(name, roots, "h2").await;
    }
    assert!(proxy.handshake("team.wild.test", &tenant, "h2").await.is_err());
    ingress("kube-system/wild", "'*.wild.test'", "wild", "system.test");
    proxy.https("team.wild.test", &system, "h2").await;
    proxy.https("shop.wild.test", &own, "h2").await;
}

#[tokio::test]
async fn a_route_gains_a_host_only_through_the_listener_that_wins_it() {
    let cluster = cluster(&format!(
        "{{name: all, protocol: HTTP, port: {HTTP}, {FOR_ALL}}}, \
         {{name: wild, protocol: HTTP, port: {HTTP}, hostname: '*.own.test'}}, \
         {{name: exact, protocol: HTTP, port: {HTTP}, hostname: own.test}}, \
         {{name: lent, protocol: HTTP, port: {HTTP}, hostname: '*.lent.own.test', {FOR_ALL}}}, \
         {{name: tls, protocol: HTTPS, port: {HTTPS}, hostname: '*.tls.test', tls: {{certificateRefs: [{{name: missing}}]}}}}"
    ));
    let _backends = futures::future::join_all(["shop/a", "tenant/t"].map(|name| cluster.service(name))).await;
    cluster.route("app", "sectionName: wild", &format!("rules: [{{{}}}]", to("a")));
    cluster.api_route("tenant/named", "www.own.test, own.test, www.tls.test, a.lent.own.test", "t");
    cluster.ingress("tenant/all", &rules(&[" Prefix / t"]));
    let mut client = cluster.start("n", |_| ()).http().await;
    client.until("a.lent.own.test/api", "t").await;
    let cases = [
        ("www.own.test/api", "a"),
        ("own.test/login", "404"),
        ("www.tls.test/login", "404"),
        ("a.lent.own.test/login", "t"),
    ];
    expect(&mut client, &cases).await;
}

#[tokio::test]
async fn a_route_for_a_challenge_gains_no_host() {
    let cluster = cluster(&format!("{{name: all, protocol: HTTP, port: {HTTP}, {FOR_ALL}}}"));
    let _backends = futures::future::join_all(["team/a", "tenant/t"].map(|name| cluster.service(name))).await;
    cluster.ingress("team/api", &rules(&["team.test Prefix /api a"]));
    let rule = format!("{{matches: [{{path: {{value: /.well-known/acme-challenge/x}}}}], {}}}", to("t"));
    cluster.route("tenant/solver", "", &format!("hostnames: [team.test], rules: [{rule}]"));
    cluster.route("tenant/all", "", &format!("rules: [{{{}}}]", to("t")));
    let mut client = cluster.start("n", |_| ()).http().await;
    client.until("team.test/.well-known/acme-challenge/x", "t").await;
    expect(&mut client, &[("team.test/login", "404"), ("team.test/api", "a")]).await;
}

#[tokio::test]
async fn a_gateway_s_own_redirect_to_https_counts_for_all_hosts() {
    let cluster = cluster(&format!("{{name: all, protocol: HTTP, port: {HTTP}, {FOR_ALL}}}"));
    cluster.ingress("team/api", &rules(&["team.test Prefix /api a"]));
    for (name, path, more) in [("own", "a", ""), ("away", "b", "hostname: x.test"), ("tenant/guest", "c", "")] {
        let filter = format!("{{type: RequestRedirect, requestRedirect: {{scheme: https, {more}}}}}");
        cluster.route(name, "", &format!("rules: [{{matches: [{{path: {{value: /{path}}}}}], filters: [{filter}]}}]"));
    }
    let mut client = cluster.start("n", |_| ()).http().await;
    client.until("free.test/c", "302").await;
    expect(&mut client, &[("team.test/a", "302"), ("team.test/b", "404"), ("team.test/c", "404")]).await;
}
