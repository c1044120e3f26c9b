//! Writes of a tenant beside the Ingresses of other namespaces.

use super::*;
use crate::authz::rbac;
use crate::objects::memory::Memory;
use crate::objects::testing::object;
use crate::testing::{objects, review, said};

const POLICY: &str = "
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: writer},
 rules: [{apiGroups: ['*'], resources: [ingresses, httproutes], verbs: [create]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: joe, namespace: partner},
 roleRef: {kind: ClusterRole, name: writer}, subjects: [{kind: User, name: joe}]}
";
const CLASSES: &str = "
{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: one}, spec: {controller: a/a}}
---
{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: same}, spec: {controller: a/a}}
---
{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: two}, spec: {controller: b/b}}
";

/// `rules` are hosts with paths, as in `a.test/x b.test/`.
fn ingress(namespace: &str, year: u16, rules: &str) -> String {
    let rule = |rule: &str| {
        let (host, path) = rule.split_once('/').unwrap();
        let backend = "backend: {service: {name: web, port: {number: 80}}}";
        format!("{{host: '{host}', http: {{paths: [{{path: '/{path}', pathType: Prefix, {backend}}}]}}}}")
    };
    format!(
        "{{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {{name: i{year}, namespace: {namespace}, \
         creationTimestamp: '{year}-01-01T00:00:00Z', annotations: {{}}}}, spec: {{ingressClassName: one, rules: [{}]}}}}",
        Vec::from_iter(rules.split_whitespace().map(rule)).join(", ")
    )
}

fn annotated(ingress: &str, name: &str, value: &str) -> String {
    ingress.replace("annotations: {}", &format!("annotations: {{nginx.ingress.kubernetes.io/{name}: '{value}'}}"))
}

fn certified(ingress: &str, host: &str) -> String {
    ingress.replace("spec: {", &format!("spec: {{tls: [{{hosts: ['{host}'], secretName: s}}], "))
}

async fn plugin(existing: &[&str]) -> HostOwnership {
    let authorizer = rbac::testing::following(&Memory::default(), POLICY).await;
    HostOwnership { authorizer, objects: objects(&[&[CLASSES], existing].concat().join("\n---\n")).await }
}

async fn is_admitted(plugin: &HostOwnership, mut review: Review) -> bool {
    let answer = said(plugin, &mut review).await;
    assert!(answer.is_empty() || answer.contains("has. That needs an author who may create"), "{answer}");
    answer.is_empty()
}

#[tokio::test]
async fn a_tenant_adds_nothing_to_the_host_of_another_namespace() {
    let shop = ingress("shop", 2020, "shop.test/ *.wild.test/ a.deep.test/ /");
    let alias = annotated(&ingress("shop", 2021, "b.test/"), "server-alias", "Alias.test, *t, *.test");
    let secure = certified(&ingress("shop", 2022, "a.secure.test/"), "*.secure.test");
    let plugin = plugin(&[&shop, &alias, &secure, &ingress("partner", 2020, "partner.test/")]).await;
    let new = |rules| ingress("tenant", 2025, rules);
    for (yaml, expected) in [
        (new("own.test/ /login"), true),
        (new("partner.test/login"), true),
        (new("shop.test/login").replace(": one", ": two"), true),
        (certified(&new("b.secure.test/"), "*.secure.test"), true),
        (new("a.b.wild.test/"), true),
        (certified(&new("own.test/"), "*.deep.test"), false),
        (new("own.test/ shop.test/login"), false),
        (new("shop.test/.well-known/acme-challenge/x"), false),
        (new("shop.test/login").replace(": one", ": same"), false),
        (new("shop.test/login").replace(": one", ": unknown"), false),
        (new("a.wild.test/"), false),
        (new("*.deep.test/"), false),
        (new("alias.test/"), false),
        (annotated(&new("own.test/"), "server-alias", "x.test, SHOP.test"), false),
        (certified(&new("own.test/"), "shop.test"), false),
        (new("").replace("rules: []", "rules: [{host: shop.test}]"), false),
    ] {
        assert_eq!(is_admitted(&plugin, review(&yaml, None)).await, expected, "{yaml}");
    }
}

#[tokio::test]
async fn of_two_namespaces_with_one_host_each_may_keep_what_it_has() {
    let (first, second) =
        (ingress("first", 2020, "x.test/ *.wild.test/"), ingress("second", 2021, "x.test/b a.wild.test/"));
    let challenge = ingress("third", 2010, "x.test/.well-known/acme-challenge/a");
    let elsewhere = ingress("fourth", 2010, "x.test/").replace(": one", ": two");
    let plugin = plugin(&[&first, &second, &challenge, &elsewhere]).await;
    for (old, new, expected) in [
        (&first, first.replace("path: '/'", "path: '/more'"), false),
        (&second, second.replace("name: web", "name: other"), true),
        (&second, ingress("second", 2021, "x.test/b a.wild.test/more"), true),
        (&second, second.replace("'/b'", "'/login'"), false),
        (&second, annotated(&second, "app-root", "/b"), false),
        (&second, second.replace("spec: {", "spec: {defaultBackend: {service: {name: a, port: {number: 1}}}, "), false),
        (&challenge, ingress("third", 2010, "").replace("rules: []", "rules: [{host: x.test}]"), false),
        (&challenge, ingress("third", 2010, "x.test/login"), false),
        (&elsewhere, elsewhere.replace(": two", ": one"), false),
    ] {
        assert_eq!(is_admitted(&plugin, review(&new, Some(old))).await, expected, "{new}");
    }
}

fn of_gateway_api(kind: &str, namespace: &str, spec: &str) -> Object {
    object(&format!(
        "{{apiVersion: {GATEWAY_API}/v1, kind: {kind}, metadata: {{name: r, namespace: {namespace}}}, spec: {{{spec}}}}}"
    ))
}

/// A tenant's new route.
fn route_review(spec: &str) -> Review {
    let (resource, resource_group) = ("httproutes".into(), GATEWAY_API.into());
    let object = Some(of_gateway_api("HTTPRoute", "tenant", spec));
    Review { resource, resource_group, object, ..review(&ingress("tenant", 2025, ""), None) }
}

#[tokio::test]
async fn routes_and_gateways_have_hosts_too() {
    let route =
        |namespace, host| of_gateway_api("HTTPRoute", namespace, &format!("hostnames: [{host}], rules: [{{}}]"));
    let plugin = plugin(&[&ingress("shop", 2020, "shop.test/")]).await;
    let gateway = of_gateway_api(
        "Gateway",
        "infra",
        "listeners: [{hostname: gate.test}, {hostname: '*.own.test'}, {hostname: '*.apps.test', allowedRoutes: {namespaces: {from: All}}}]",
    );
    plugin.objects.create(&GATEWAYS, gateway).await.unwrap();
    plugin.objects.create(&JUDGED[1], route("bank", "bank.test")).await.unwrap();
    for (host, as_ingress, as_route) in [
        ("shop.test", false, false),
        ("bank.test", false, false),
        ("gate.test", false, false),
        ("a.b.own.test", false, false),
        ("a.apps.test", true, true),
    ] {
        let write = review(&ingress("tenant", 2025, &format!("{host}/")), None);
        assert_eq!(is_admitted(&plugin, write).await, as_ingress, "{host}");
        let write = route_review(&format!("hostnames: [{host}], rules: [{{}}]"));
        assert_eq!(is_admitted(&plugin, write).await, as_route, "{host}");
    }
}

#[tokio::test]
async fn a_route_gains_a_host_only_through_the_listener_that_wins_it() {
    let listener = |protocol: &str, hostname: &str, from: &str| {
        format!("{{protocol: {protocol}, hostname: '{hostname}', allowedRoutes: {{namespaces: {{from: {from}}}}}}}")
    };
    let team = |name| format!("Selector, selector: {{matchLabels: {{team: {name}}}}}");
    let (wild, www) = ("*.corp.test", "www.corp.test");
    for (of_shop, of_infra, host, expected) in [
        (listener("HTTPS", wild, "Same"), listener("HTTP", "", "All"), www, false),
        (listener("HTTPS", wild, "Same"), listener("HTTP", wild, "All"), www, false),
        (listener("HTTPS", www, "Same"), listener("HTTPS", wild, "All"), www, false),
        (listener("HTTPS", www, "Same"), listener("HTTP", "", "All"), wild, false),
        (listener("HTTPS", wild, &team("b")), listener("HTTP", "", "All"), www, false),
        (listener("HTTPS", wild, &team("a")), listener("HTTP", "", "Same"), www, true),
        (listener("HTTPS", www, "All"), listener("HTTP", wild, "Same"), www, true),
        (listener("HTTP", wild, "Same"), listener("HTTPS", wild, "All"), www, true),
    ] {
        let namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: tenant, labels: {team: a}}}";
        let plugin = plugin(&[namespace]).await;
        for (namespace, listener) in [("shop", &of_shop), ("infra", &of_infra)] {
            let gateway = of_gateway_api("Gateway", namespace, &format!("listeners: [{listener}]"));
            plugin.objects.create(&GATEWAYS, gateway).await.unwrap();
        }
        let write = route_review(&format!("hostnames: ['{host}'], rules: [{{}}]"));
        assert_eq!(is_admitted(&plugin, write.clone()).await, expected, "{of_shop} {of_infra}");
        plugin.objects.create(&JUDGED[1], write.object.unwrap()).await.unwrap();
        let of_tenant = review(&ingress("tenant", 2025, "www.corp.test/"), None);
        assert!(!is_admitted(&plugin, of_tenant).await, "{of_shop} {of_infra}");
        if !expected {
            let of_owner = review(&ingress("shop", 2025, "www.corp.test/"), None);
            assert!(is_admitted(&plugin, of_owner).await, "{of_shop} {of_infra}");
        }
    }
}

#[tokio::test]
async fn a_route_for_a_challenge_is_judged_but_gives_no_host() {
    let challenge = "{matches: [{path: {value: /.well-known/acme-challenge/x}}]}";
    for (rules, is_held) in [(challenge.to_owned(), false), (format!("{challenge}, {{}}"), true)] {
        let plugin = plugin(&[&ingress("shop", 2020, "shop.test/")]).await;
        let write = route_review(&format!("hostnames: [shop.test], rules: [{rules}]"));
        assert!(!is_admitted(&plugin, write.clone()).await);
        plugin.objects.create(&JUDGED[1], write.object.unwrap()).await.unwrap();
        assert_eq!(is_admitted(&plugin, review(&ingress("shop", 2025, "shop.test/more"), None)).await, !is_held);
    }
}
