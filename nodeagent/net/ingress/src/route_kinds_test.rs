//! GRPCRoutes, TLSRoutes and BackendTLSPolicies.

use fairlead_client::rest::Resource;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::ConfigMap;

use crate::fixture_test::{Cluster, Connection, HTTP, HTTPS, until};
use crate::gateway::{CLASSES, CRDS, GRPC_ROUTES, TLS_POLICIES, TLS_ROUTES};
use crate::gateway_test::{cluster, plain, reasons, to};

impl Cluster {
    fn with_crd(&self, resource: &Resource, name: &str, spec: &str) {
        self.put(&CRDS, &format!("{}.gateway.networking.k8s.io", resource.name), "", "");
        self.put(resource, name, "", &format!("spec: {{{spec}}}"));
    }
}

#[tokio::test]
async fn grpc_routes_match_services_and_methods() {
    let (cluster, routes) = (plain(), &GRPC_ROUTES[0]);
    let _backends = futures::future::join_all(["a", "b", "c"].map(|name| cluster.service(name))).await;
    let rules = [
        ("method: Get", "c"),
        ("service: x.Shop", "a"),
        ("service: x.Shop, method: Buy", "b"),
        ("type: RegularExpression, service: 'y.*'", "none"),
    ];
    let rules = rules.map(|(method, service)| format!("{{matches: [{{method: {{{method}}}}}], {}}},", to(service)));
    cluster.with_crd(routes, "main", &format!("parentRefs: [{{name: edge}}], rules: [{}]", rules.concat()));
    let mut client = Connection::new(cluster.start("n", |_| ()).tcp(HTTP).await, true).await;
    for (call, source) in [("x.Shop/Get", "a"), ("x.Shop/Buy", "b"), ("z/Get", "c"), ("y.A/B", "503"), ("z/Buy", "404")]
    {
        assert_eq!(client.source(&format!("POST x/{call}")).await, source, "{call}");
    }
    assert!(client.send("POST x/z/Get", "").await.body.contains("HTTP/2.0"));
    until("Accepted !BackendNotFound", async || reasons(&cluster.status(routes, "main")["parents"][0])).await;
    until("Accepted", async || reasons(&cluster.status(&CLASSES, "ours"))).await;
    let status = cluster.status(&CLASSES, "ours");
    let features =
        Vec::from_iter(status["supportedFeatures"].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap()));
    assert!(features.is_sorted() && features.contains(&"GRPCRoute"));
}

#[tokio::test]
async fn tls_routes_share_a_port_with_https() {
    let listeners = [
        ("pass", "TLS", "mode: Passthrough"),
        ("end", "TLS", "certificateRefs: [{name: end}]"),
        ("web", "HTTPS", "certificateRefs: [{name: web}]"),
    ];
    let listeners = listeners.map(|(name, protocol, tls)| {
        format!("{{name: {name}, hostname: {name}.test, port: {HTTPS}, protocol: {protocol}, tls: {{{tls}}}}},")
    });
    let (cluster, routes) = (cluster(&listeners.concat()), &TLS_ROUTES[2]);
    let ((_pass, certificate), _end) = (cluster.tls_service("pass").await, cluster.service("end").await);
    let [end, web] = ["end", "web"].map(|name| cluster.certificate(name, &format!("{name}.test")));
    for name in ["pass", "end", "web"] {
        cluster.with_crd(
            routes,
            name,
            &format!("parentRefs: [{{name: edge, sectionName: {name}}}], rules: [{{{}}}]", to(name)),
        );
    }
    cluster.route("main", "", &format!("rules: [{{{}}}]", to("end")));
    let (proxy, mut pass) = (cluster.start("n", |_| ()), rustls::RootCertStore::empty());
    pass.add(certificate.der().clone()).unwrap();
    for (name, roots) in [("pass", &pass), ("end", &end)] {
        let reply = proxy.https(&format!("{name}.test"), roots, "other").await.send("x/", "").await;
        assert!(reply.source() == name && !reply.body.contains("x-forwarded"), "{reply:?}");
    }
    let mut client = proxy.https("web.test", &web, "h2").await;
    assert_eq!([client.source("web.test/").await, client.source("pass.test/").await], ["end", "421"]);
    for (name, expected) in [("pass", "Accepted ResolvedRefs"), ("web", "!NotAllowedByListeners !BackendNotFound")] {
        until(expected, async || reasons(&cluster.status(routes, name)["parents"][0])).await;
    }
}

#[tokio::test]
async fn a_tls_policy_checks_the_ca_and_the_name_also_of_pooled_connections() {
    let (cluster, policies) = (plain(), &TLS_POLICIES[1]);
    let (_backend, right) = cluster.tls_service("a").await;
    let wrong = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap().cert;
    for (name, text) in [("right", right.pem()), ("wrong", wrong.pem())] {
        cluster.0.put(ConfigMap::named("shop", name).with_data([("ca.crt", text.as_str())]).into_object());
    }
    cluster.route("main", "", &format!("rules: [{{{}}}]", to("a")));
    let put = |name, ca, host| {
        let validation = format!("caCertificateRefs: [{{kind: ConfigMap, name: {ca}}}], hostname: {host}");
        cluster.with_crd(policies, name, &format!("targetRefs: [{{name: a}}], validation: {{{validation}}}"));
    };
    let mut client = cluster.start("n", |_| ()).http().await;
    for (ca, host, source) in [
        ("right", "a.test", "a"),
        ("right", "b.test", "502"),
        ("right", "b.test, subjectAltNames: [{hostname: a.test}]", "a"),
        ("wrong", "a.test", "502"),
        ("missing", "a.test", "500"),
    ] {
        put("first", ca, host);
        client.until("x/", source).await;
    }
    put("second", "right", "a.test");
    for (name, expected) in
        [("first", "!NoValidCACertificate !InvalidCACertificateRef"), ("second", "!Conflicted ResolvedRefs")]
    {
        until(expected, async || reasons(&cluster.status(policies, name)["ancestors"][0])).await;
    }
}
