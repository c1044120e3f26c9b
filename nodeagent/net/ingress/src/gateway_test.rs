//! Gateways and HTTPRoutes, from objects to responses and conditions.

use fairlead_api::json;
use fairlead_api::status::Status;
use fairlead_client::cache::Key;
use fairlead_client::controller::Context;
use fairlead_client::rest::Resource;
use fairlead_client::typed::resource;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Namespace, Service};
use fairlead_typed::discovery_v1::EndpointSlice;
use serde_json::Value;

use crate::fixture_test::{Cluster, Connection, HTTP, HTTPS, until};
use crate::gateway::{CLASSES, CRDS, GATEWAYS, GRANTS, ROUTES, TLS_POLICIES};

const CRD: &str = "httproutes.gateway.networking.k8s.io";

/// A cluster with a ready node, our class, and the Gateway `edge` with these listeners.
pub(crate) fn cluster(listeners: &str) -> Cluster {
    let cluster = Cluster::new();
    cluster.put(&CRDS, CRD, "", "");
    cluster.node("n", "192.0.2.1", "True");
    cluster.put(&CLASSES, "ours", "", &format!("spec: {{controllerName: {}}}", crate::CONTROLLER));
    cluster.put(&GATEWAYS, "edge", "", &format!("spec: {{gatewayClassName: ours, listeners: [{listeners}]}}"));
    cluster
}

pub(crate) fn plain() -> Cluster {
    cluster(&format!("{{name: http, protocol: HTTP, port: {HTTP}}}"))
}

pub(crate) fn to(service: &str) -> String {
    format!("backendRefs: [{{name: {service}, port: 80}}]")
}

/// The reasons of the conditions, each after a `!` if its status is not True.
pub(crate) fn reasons(holder: &Value) -> String {
    let reason =
        |it: &Value| format!("{}{}", if it["status"] == "True" { "" } else { "!" }, it["reason"].as_str().unwrap());
    holder["conditions"].as_array().into_iter().flatten().map(reason).collect::<Vec<_>>().join(" ")
}

impl Cluster {
    pub(crate) fn route(&self, name: &str, parent: &str, rest: &str) {
        self.put(
            &ROUTES,
            name,
            "",
            &format!("spec: {{parentRefs: [{{name: edge, namespace: shop, {parent}}}], {rest}}}"),
        );
    }

    fn grant(&self, from: &str, to: &str) {
        let from = format!("{{group: gateway.networking.k8s.io, kind: {from}, namespace: shop}}");
        self.put(&GRANTS, "other/grant", "", &format!("spec: {{from: [{from}], to: [{{group: '', {to}}}]}}"));
    }

    pub(crate) fn status(&self, resource: &Resource, name: &str) -> Value {
        let (namespace, name) = name.split_once('/').unwrap_or((if resource.namespaced { "shop" } else { "" }, name));
        let object = self.0.get(resource, &Key::new(namespace, name)).unwrap();
        serde_json::from_slice::<Value>(&json::encode(&object, None)).unwrap()["status"].take()
    }

    async fn route_has(&self, name: &str, expected: &str) {
        until(expected, async || reasons(&self.status(&ROUTES, name)["parents"][0])).await;
    }

    async fn listener_has(&self, index: usize, expected: &str) {
        until(expected, async || reasons(&self.status(&GATEWAYS, "edge")["listeners"][index])).await;
    }
}

#[tokio::test]
async fn matches_have_their_precedence_once_the_crds_are_installed() {
    let cluster = plain();
    cluster.0.delete(&CRDS, &Key::new("", CRD));
    cluster.0.refuse(Some(("referencegrants", Status::no_such_resource())));
    let _backends = futures::future::join_all(["a", "b", "c", "d", "e"].map(|name| cluster.service(name))).await;
    cluster.ingress(
        "web",
        "rules: [{host: ingress.test, http: {paths: [{path: /, backend: {service: {name: e, port: {number: 80}}}}]}}]",
    );
    let rules = [
        ("", "a"),
        ("queryParams: [{name: v, value: 'x y'}]", "b"),
        ("headers: [{name: Version, value: two}]", "c"),
        ("method: POST", "d"),
        ("path: {type: PathPrefix, value: /long/}", "b"),
        ("path: {type: Exact, value: /long}", "c"),
    ];
    let rules: String =
        rules.map(|(matcher, service)| format!("{{matches: [{{{matcher}}}], {}}},", to(service))).concat();
    cluster.route("main", "", &format!("rules: [{rules}]"));
    cluster.route("wild", "", &format!("hostnames: ['*.wild.test'], rules: [{{{}}}]", to("d")));
    let split = "[{name: a, port: 80, weight: 1}, {name: b, port: 80, weight: 0}, {name: c, port: 80, weight: 1}]";
    cluster.route("split", "", &format!("hostnames: [split.test], rules: [{{backendRefs: {split}}}]"));
    let mut client = cluster.start("n", |_| ()).http().await;
    assert_eq!(client.source("x.test/").await, "404");
    assert_eq!(cluster.0.requests("/apis/gateway"), [""; 0], "nothing is polled");
    cluster.put(&CRDS, CRD, "", "");
    until(false, async || cluster.0.requests("referencegrants").is_empty()).await;
    cluster.0.refuse(None);
    client.until("x.test/", "a").await;
    for (request, source) in [
        ("x.test/?v=x+y", "b"),
        ("x.test/?v=z", "a"),
        ("x.test/?v=x+y version:two", "c"),
        ("POST x.test/ version:two", "d"),
        ("POST x.test/long/er", "b"),
        ("x.test/long", "c"),
        ("x.test/longer", "a"),
        ("a.b.wild.test/long", "d"),
        ("wild.test/", "a"),
        ("ingress.test/long", "e"),
    ] {
        assert_eq!(client.source(request).await, source, "{request}");
    }
    let mut sources = std::collections::BTreeSet::new();
    for _ in 0..60 {
        sources.insert(client.source("split.test/").await);
    }
    assert_eq!(Vec::from_iter(sources), ["a", "c"]);
    cluster.route_has("main", "Accepted ResolvedRefs").await;
    cluster.listener_has(0, "Accepted Programmed ResolvedRefs !NoConflicts").await;
    until("Accepted", async || reasons(&cluster.status(&CLASSES, "ours"))).await;
    let status = cluster.status(&GATEWAYS, "edge");
    assert_eq!(reasons(&status), "Accepted Programmed");
    assert!(
        status["addresses"][0]["value"] == "192.0.2.1" && status["listeners"][0]["attachedRoutes"] == 3,
        "{status}"
    );
}

#[tokio::test]
async fn filters_edit_and_redirect_and_unsupported_ones_fail_closed() {
    let cluster = plain();
    let _backend = cluster.service("a").await;
    let filters = [
        (
            "/head",
            "RequestHeaderModifier, requestHeaderModifier: {set: [{name: A, value: s}], add: [{name: B, value: t}], remove: [C]}",
        ),
        ("/back", "ResponseHeaderModifier, responseHeaderModifier: {set: [{name: X-Backend, value: edited}]}"),
        (
            "/old/",
            "URLRewrite, urlRewrite: {hostname: in.test, path: {type: ReplacePrefixMatch, replacePrefixMatch: /}}",
        ),
        ("/tls", "RequestRedirect, requestRedirect: {scheme: https, statusCode: 301}"),
        (
            "/away",
            "RequestRedirect, requestRedirect: {hostname: y.test, path: {type: ReplaceFullPath, replaceFullPath: /to}}",
        ),
        ("/auth", "ExtensionRef, extensionRef: {group: example.com, kind: Auth, name: a}"),
        ("/split", r#"RequestHeaderModifier, requestHeaderModifier: {set: [{name: A, value: "a\r\nB: b"}]}"#),
    ];
    let rule = |(path, filter)| {
        format!("{{matches: [{{path: {{value: {path}}}}}], filters: [{{type: {filter}}}], {}}},", to("a"))
    };
    let hang = format!("{{matches: [{{path: {{value: /hang}}}}], timeouts: {{request: 50ms}}, {}}}", to("a"));
    cluster.route("main", "", &format!("rules: [{} {hang}, {{{}}}]", filters.map(rule).concat(), to("a")));
    let mut client = cluster.start("n", |config| config.response_timeout *= 100).http().await;
    client.until("x.test/back", "edited").await;
    let body = client.send("x.test/head a:1 b:2 c:3", "").await.body;
    assert!(body.contains("\na: s\n") && body.contains("\nb: 2\nb: t\n") && !body.contains("\nc:"), "{body}");
    for (request, uri) in [("x.test/old", "/"), ("x.test/old/a?q", "/a?q"), ("x.test//%6fld/%61", "/%61")] {
        let body = client.send(request, "").await.body;
        assert!(body.starts_with(&format!("a GET {uri} ")) && body.contains("\nhost: in.test\n"), "{body}");
    }
    for (request, status, location) in
        [("x.test:1/tls?q", 301, "https://x.test/tls?q"), ("x.test/away/x", 302, "http://y.test:18080/to")]
    {
        let reply = client.send(request, "").await;
        assert_eq!((reply.status, reply.headers["location"].to_str().unwrap()), (status, location));
    }
    for (request, source) in [("x.test/auth", "500"), ("x.test/split", "500"), ("x.test/hang", "504")] {
        assert_eq!(client.source(request).await, source, "{request}");
    }
    cluster.route_has("main", "Accepted ResolvedRefs UnsupportedValue").await;
    cluster.route("main", "", "rules: [{matches: [{path: {type: RegularExpression, value: /.*}}]}]");
    cluster.route_has("main", "!UnsupportedValue ResolvedRefs").await;
    let guarded = "{matches: [{path: {type: RegularExpression, value: /a.*}}], filters: [{type: ExtensionRef}]}";
    cluster.route("main", "", &format!("rules: [{guarded}, {{{}}}]", to("a")));
    client.until("x.test/admin", "500").await;
}

#[tokio::test]
async fn routes_attach_and_cross_namespaces_only_where_allowed() {
    let selected = "allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {team: a}}}}";
    let cluster = cluster(&format!(
        "{{name: same, protocol: HTTP, port: {HTTP}, hostname: '*.shop.test'}}, {{name: team, protocol: HTTP, port: 18081, {selected}}}"
    ));
    let _backends = (cluster.service("a").await, cluster.service("other/b").await);
    cluster.put(&resource::<Namespace>(), "other", "", "");
    cluster.route("other/guest", "", &format!("rules: [{{{}}}]", to("b")));
    cluster.route("section", "sectionName: none", "");
    cluster.route("host", "sectionName: same", "hostnames: [shop.test]");
    cluster.route("missing", "", &format!("hostnames: [m.shop.test], rules: [{{{}}}]", to("none")));
    cluster.route("kind", "", "hostnames: [k.shop.test], rules: [{backendRefs: [{kind: Bucket, name: a}]}]");
    cluster.route(
        "far",
        "",
        "hostnames: [f.shop.test], rules: [{backendRefs: [{name: b, namespace: other, port: 80}]}]",
    );
    cluster.put(&ROUTES, "malformed", "", "spec: {rules: 7}");
    let theirs = "status: {parents: [{controllerName: example.com/other, parentRef: {name: theirs}}]}";
    cluster.put(&ROUTES, "shared", "", &format!("spec: {{parentRefs: [{{name: theirs}}, {{name: edge}}]}}\n{theirs}"));
    cluster.grant("HTTPRoute", "kind: Service, name: c");
    let proxy = cluster.start("n", |_| ());
    let (mut client, mut team) = (proxy.http().await, Connection::new(proxy.tcp(18081).await, false).await);
    for (route, expected) in [
        ("other/guest", "!NotAllowedByListeners ResolvedRefs"),
        ("section", "!NoMatchingParent ResolvedRefs"),
        ("host", "!NoMatchingListenerHostname ResolvedRefs"),
        ("missing", "Accepted !BackendNotFound"),
        ("kind", "Accepted !InvalidKind"),
        ("far", "Accepted !RefNotPermitted"),
    ] {
        cluster.route_has(route, expected).await;
    }
    cluster.event("InvalidSpec: failed to read the spec").await;
    assert_eq!([client.source("f.shop.test/").await, team.source("x.test/").await], ["500", "404"]);
    cluster.grant("HTTPRoute", "kind: Service, name: b");
    client.until("f.shop.test/", "b").await;
    cluster.put(&resource::<Namespace>(), "other", "labels: {team: a}", "");
    team.until("x.test/", "b").await;

    let parents = async || cluster.status(&ROUTES, "shared")["parents"].as_array().unwrap().len();
    until(2, parents).await;
    cluster.0.delete(&GATEWAYS, &Key::new("shop", "edge"));
    until(1, parents).await;
    assert_eq!(cluster.status(&ROUTES, "shared")["parents"][0]["controllerName"], "example.com/other");
    team.until("x.test/", "404").await;
}

#[tokio::test]
async fn https_listeners_are_isolated_and_invalid_ones_reported() {
    let https = |name, secret| {
        format!(
            "{{name: {name}, hostname: {name}.test, protocol: HTTPS, port: {HTTPS}, tls: {{certificateRefs: [{secret}]}}}}"
        )
    };
    let listeners = [
        https("x", "{name: w}, {name: x}"),
        https("far", "{name: far, namespace: other}"),
        https("broken", "{name: broken}"),
        format!("{{name: clash, protocol: HTTP, port: {HTTPS}}}"),
        "{name: udp, protocol: UDP, port: 18053}".into(),
        "{name: reserved, protocol: HTTP, port: 10258}".into(),
        "{name: mutual, protocol: HTTPS, port: 18444, tls: {frontendValidation: {}}}".into(),
    ];
    let cluster = cluster(&listeners.join(","));
    let _backend = cluster.service("a").await;
    let (roots, far) = (cluster.certificate("x", "x.test"), cluster.certificate("other/far", "far.test"));
    cluster.certificate("w", "w.test");
    cluster.secret("broken", "", "");
    cluster.route("main", "", &format!("rules: [{{{}}}]", to("a")));
    let mutual = "listeners: [{name: a, protocol: HTTP, port: 18082}], tls: {frontend: {}}";
    cluster.put(&GATEWAYS, "mutual", "", &format!("spec: {{gatewayClassName: ours, {mutual}}}"));
    cluster.put(&GATEWAYS, "theirs", "", "spec: {gatewayClassName: theirs}");
    let proxy = cluster.start("n", |_| ());
    let mut client = proxy.https("x.test", &roots, "h2").await;
    assert_eq!(client.source("x.test/").await, "a");
    cluster.listener_has(1, "Accepted !Invalid !RefNotPermitted !NoConflicts").await;
    cluster.listener_has(2, "Accepted !Invalid !InvalidCertificateRef !NoConflicts").await;
    cluster.listener_has(3, "!PortUnavailable !Invalid ResolvedRefs ProtocolConflict").await;
    cluster.listener_has(4, "!UnsupportedProtocol !Invalid ResolvedRefs !NoConflicts").await;
    cluster.listener_has(5, "!PortUnavailable !Invalid ResolvedRefs !NoConflicts").await;
    cluster.listener_has(6, "!UnsupportedValue !Invalid ResolvedRefs !NoConflicts").await;
    assert_eq!(reasons(&cluster.status(&GATEWAYS, "edge")), "ListenersNotValid Programmed");
    until("!Invalid !Invalid", async || reasons(&cluster.status(&GATEWAYS, "mutual"))).await;
    assert_eq!((cluster.status(&GATEWAYS, "theirs"), cluster.0.requests("other/secrets")), (Value::Null, vec![]));

    cluster.grant("Gateway", "kind: Secret");
    assert_eq!(proxy.https("far.test", &far, "h2").await.source("far.test/").await, "a");
    assert_eq!(client.source("far.test/").await, "421");
}

#[tokio::test]
async fn a_backend_with_a_tls_policy_gets_nothing_in_clear() {
    let (cluster, policies) = (plain(), &TLS_POLICIES[1]);
    let _backend = cluster.service("a").await;
    cluster.route("main", "", &format!("rules: [{{{}}}]", to("a")));
    let mut client = cluster.start("n", |_| ()).http().await;
    client.until("x.test/", "a").await;
    let mut forbidden = Status::no_such_resource();
    forbidden.code = 403;
    cluster.0.refuse(Some(("/backendtlspolicies", forbidden)));
    cluster.put(&CRDS, "backendtlspolicies.gateway.networking.k8s.io", "", "");
    client.until("x.test/", "500").await;
    cluster.0.refuse(None);
    client.until("x.test/", "a").await;

    let target = |rest| cluster.put(policies, "tls", "", &format!("spec: {{targetRefs: [{{kind: Service, {rest}}}]}}"));
    target("name: a");
    client.until("x.test/", "500").await;
    cluster.route_has("main", "Accepted !UnsupportedProtocol").await;
    until("!Invalid", async || reasons(&cluster.status(policies, "tls")["ancestors"][0])).await;
    assert_eq!(cluster.status(policies, "tls")["ancestors"][0]["ancestorRef"]["name"], "edge");
    assert_eq!(cluster.start("n", |_| ()).http().await.source("x.test/").await, "500", "from the first request");
    target("name: a, sectionName: other");
    client.until("x.test/", "a").await;
}

#[tokio::test]
async fn gateways_with_equal_listeners_serve_only_their_own_routes() {
    let cluster = plain();
    let _backends = (cluster.service("a").await, cluster.service("b").await);
    let gateway = |name, port: u16, rest| {
        let listeners = format!("listeners: [{{name: http, protocol: HTTP, port: {port}}}]");
        cluster.put(&GATEWAYS, name, "", &format!("spec: {{gatewayClassName: ours, {listeners}, {rest}}}"));
    };
    gateway("inner", HTTP, "");
    cluster.route("main", "", &format!("rules: [{{{}}}]", to("a")));
    cluster.put(&ROUTES, "inner", "", &format!("spec: {{parentRefs: [{{name: inner}}], rules: [{{{}}}]}}", to("b")));
    let proxy = cluster.start("n", |_| ());
    let state = async || {
        let status = cluster.status(&GATEWAYS, "inner");
        format!("{} {}", reasons(&status), status["addresses"][0]["value"].as_str().unwrap_or("-"))
    };
    until("Accepted !AddressNotAssigned -", state).await;
    let mut outer = proxy.http().await;
    assert_eq!(outer.source("x.test/").await, "a");

    let context = Context::new(cluster.0.client(2), proxy.stop.clone());
    let [classes, gateways] = [CLASSES, GATEWAYS].map(|resource| context.untyped_informer(&resource));
    // The fake server cannot select by label.
    fairlead_task::spawn(crate::gateway::keep_services(context, classes, gateways, Default::default()));
    let services = || cluster.0.list(&resource::<Service>()).into_iter().map(Service::from_object);
    let service = || services().find(crate::gateway::is_managed);
    until(true, async || service().is_some()).await;
    // As an apiserver does.
    let mut allocated = service().unwrap();
    allocated.spec_mut().set_cluster_ip("10.43.0.7");
    allocated.spec_mut().ports_mut().iter_mut().for_each(|port| port.set_node_port(18090));
    let key = Key::of(&allocated);
    cluster.0.put(allocated.into_object());
    until("Accepted Programmed 10.43.0.7", state).await;
    let endpoint = async || {
        let slice = EndpointSlice::from_object(cluster.0.get(&resource::<EndpointSlice>(), &key)?);
        Some(format!("{}:{}", slice.endpoints().first()?.addresses().first()?, slice.ports().first()?.port()?))
    };
    until(Some("192.0.2.1:18090".to_owned()), endpoint).await;
    let mut inner = Connection::new(proxy.tcp(18090).await, false).await;
    let body = inner.send("x.test/", "").await.body;
    assert!(body.starts_with("b ") && body.contains("x-forwarded-port: 18080"), "{body}");

    // The older Gateway cannot take the node port, and the newer one does not move to the port that is free now.
    gateway("edge", 18090, "");
    cluster.listener_has(0, "!PortUnavailable !Invalid ResolvedRefs !NoConflicts").await;
    assert_eq!([outer.source("x.test/").await, inner.source("x.test/").await], ["404", "b"]);
    gateway("inner", HTTP, "addresses: [{value: 192.0.2.80}]");
    until("Accepted !AddressNotAssigned -", state).await;
    until("192.0.2.80", async || service().unwrap().spec().load_balancer_ip().to_owned()).await;
}

#[tokio::test]
async fn no_wider_route_serves_what_an_unsupported_match_protects() {
    let cluster = plain();
    let _backend = cluster.service("a").await;
    // The host, the protected match, a closed request and an open one.
    let cases = [
        ("plain", "path: {~ '/admin/.*'}", "/admin/x", "/"),
        ("anchor", r"path: {~ '(?i)^\/admin(/|$)'}", "/Admin", "/"),
        ("dot", "path: {~ '/v./admin'}", "/v1/admin", "/"),
        ("suffix", "path: {~ 'php$'}, headers: [{name: a, value: b}]", "/x.php a:b", "/x.php"),
        ("header", "path: {value: /api}, headers: [{name: a, ~ 'b+'}]", "/api a:bb", "/"),
    ];
    for (host, protected, ..) in cases {
        let open = format!("matches: [{{}}, {{path: {{value: /api}}}}], {}", to("a"));
        let protected = protected.replace('~', "type: RegularExpression, value:");
        let closed = format!("matches: [{{{protected}}}], filters: [{{type: ExtensionRef}}]");
        for (name, rule) in [("a", open), ("b", closed)] {
            cluster.route(&format!("{name}-{host}"), "", &format!("hostnames: [{host}], rules: [{{{rule}}}]"));
        }
    }
    let mut client = cluster.start("n", |_| ()).http().await;
    for (host, _, closed, open) in cases {
        assert_eq!(client.source(&format!("{host}{closed}")).await, "500", "{host}");
        assert_eq!(client.source(&format!("{host}{open}")).await, "a", "{host}");
    }
}

#[tokio::test]
async fn protections_annotated_on_services_and_routes_fail_closed() {
    let cluster = plain();
    let _backend = cluster.service("a").await;
    cluster.ingress("web", &crate::ingress_test::rules(&["ingress.test Prefix / a"]));
    cluster.route("main", "", &format!("rules: [{{{}}}]", to("a")));
    let mut client = cluster.start("n", |_| ()).http().await;
    for (annotations, of_ingress, of_route) in [
        ("konghq.com/plugins: key", "503", "500"),
        ("konghq.com/plugins: key, fairlead.io/ignore-annotations: konghq.com/plugins", "a", "a"),
        ("haproxy.org/allow-list: 10.0.0.0/8", "503", "500"),
        ("haproxy.org/check: 'true', networking.gke.io/internal-load-balancer-allow-global-access: 'true'", "a", "a"),
    ] {
        let metadata = format!("annotations: {{{annotations}}}");
        cluster.put(&resource::<Service>(), "a", &metadata, "spec: {ports: [{name: http, port: 80}]}");
        client.until("ingress.test/", of_ingress).await;
        client.until("x.test/", of_route).await;
    }
    cluster.event("Service shop/a: these annotations cannot be enforced: konghq.com/plugins").await;
    let spec = format!("spec: {{parentRefs: [{{name: edge}}], rules: [{{{}}}]}}", to("a"));
    cluster.put(&ROUTES, "main", "annotations: {konghq.com/plugins: key}", &spec);
    client.until("x.test/", "500").await;
    cluster.route_has("main", "!UnsupportedValue ResolvedRefs").await;
}

#[tokio::test]
async fn no_wider_listener_serves_a_host_that_needs_client_certificates() {
    let https = format!("protocol: HTTPS, port: {HTTPS}, tls: {{certificateRefs: [{{name: x}}]");
    let cluster = cluster(&format!(
        "{{name: mutual, hostname: mutual.test, {https}, frontendValidation: {{}}}}}}, {{name: all, {https}}}}}"
    ));
    let (_backend, roots) = (cluster.service("a").await, cluster.certificate("x", "x.test"));
    cluster.route("main", "", &format!("rules: [{{{}}}]", to("a")));
    let mut client = cluster.start("n", |_| ()).https("x.test", &roots, "h2").await;
    assert_eq!([client.source("x.test/").await, client.source("mutual.test/").await], ["a", "421"]);
}

#[tokio::test]
async fn a_rejected_gateway_displaces_no_other() {
    let cluster = plain();
    let rest = format!("listeners: [{{name: a, protocol: HTTP, port: {HTTP}}}], tls: {{frontend: {{}}}}");
    cluster.put(&GATEWAYS, "earlier", "", &format!("spec: {{gatewayClassName: ours, {rest}}}"));
    let _proxy = cluster.start("n", |_| ());
    until("Accepted Programmed", async || reasons(&cluster.status(&GATEWAYS, "edge"))).await;
}
