//! What is listed before an upgrade.

use fairlead_typed::core_v1::Pod;
use fairlead_typed::networking_v1::Ingress;

use super::why_test::{object, run};
use super::*;

const RBAC: &str = "rbac.authorization.k8s.io/v1";

fn within(namespace: &str, mut object: Object) -> Object {
    object.metadata_mut().insert("namespace", namespace);
    object
}

fn binding(user: &str) -> Object {
    object(&format!("{RBAC} RoleBinding"), user, "", &format!("subjects: [{{kind: User, name: {user}}}]"))
}

fn ingress(namespace: &str, name: &str, host: &str, path: &str) -> Object {
    let path = format!("{{path: '{path}', pathType: Prefix, backend: {{service: {{name: s, port: {{number: 80}}}}}}}}");
    let spec = format!("spec: {{rules: [{{host: '{host}', http: {{paths: [{path}]}}}}]}}");
    within(namespace, object("networking.k8s.io/v1 Ingress", name, "", &spec))
}

/// `admin` may do anything, `tenant` anything in `ns` except to the namespace itself, and others nothing.
fn check(objects: &[Object], forbidden: &[&str]) -> Report {
    let upgrade = Upgrade {
        node_access: |it| Pod::from_ref(it).spec().host_network().then(|| "hostNetwork".to_owned()),
        hosts: |it| match it.fields.map("spec") {
            Some(spec) if it.kind.kind != "Ingress" => {
                let listeners = spec.list("listeners").iter().filter_map(|each| each.at(&["hostname"])?.as_str());
                listeners.chain(spec.texts("hostnames")).map(str::to_owned).collect()
            }
            _ => {
                let hosts = ingress::paths(Ingress::from_ref(it)).map(|(host, _)| host.to_owned());
                hosts.filter(|it| !it.is_empty()).collect()
            }
        },
        keeping: |gateways, namespace, _, _| {
            gateways.iter().copied().filter(|it| it.name() == "private" && it.namespace() != namespace).collect()
        },
        covers: |_, wildcard, host| wildcard.strip_prefix('*').is_some_and(|suffix| host.ends_with(suffix)),
    };
    let mut rules = |facts: &mut Facts| loop {
        let result = upgrade.check(facts);
        let Err(query) = &result else { return result };
        let Query::Access { user, resource, namespace, .. } = &**query else { return result };
        let may = user == "admin" || (user == "tenant" && namespace == "ns" && resource != "namespaces");
        facts.insert((**query).clone(), Fact::Lines(may.then(String::new).into_iter().collect()));
    };
    run(objects, forbidden, "", &mut rules).0
}

fn listed(objects: &[Object]) -> Vec<String> {
    check(objects, &[]).findings.iter().map(|it| format!("{} {}", it.object.name, it.report.reason)).collect()
}

#[test]
fn a_pod_is_listed_only_if_a_tenant_may_have_to_create_its_replacement() {
    let owned =
        |version| format!("ownerReferences: [{{apiVersion: {version}, kind: K, name: o, uid: o, controller: true}}]");
    for (user, labels, metadata, is_host, is_listed) in [
        ("tenant", "", String::new(), true, true),
        ("tenant", "", owned("example.com/v1"), true, true),
        ("tenant", "", owned("apps/v1"), true, false),
        ("tenant", "", String::new(), false, false),
        ("tenant", "labels: {pod-security.kubernetes.io/enforce: privileged}", String::new(), true, false),
        ("admin", "", String::new(), true, false),
        ("viewer", "", String::new(), true, false),
    ] {
        let pod = object("Pod", "p", &metadata, &format!("spec: {{hostNetwork: {is_host}}}"));
        let report = check(&[pod, binding(user), object("Namespace", "ns", labels, "")], &[]);
        let is_named = report.to_string().contains("the user tenant cannot create its replacement");
        assert_eq!(
            (is_named, report.verdict != Verdict::Healthy),
            (is_listed, is_listed),
            "{user} {metadata}: {report}"
        );
    }
}

#[test]
fn a_host_is_listed_if_a_tenant_shares_it_with_another_namespace() {
    for (user, own, other, is_listed) in [
        ("tenant", "a.test", "a.test", true),
        ("tenant", "a.b.test", "*.b.test", true),
        ("tenant", "*.b.test", "a.b.test", true),
        ("tenant", "a.test", "b.test", false),
        ("admin", "a.test", "a.test", false),
    ] {
        let found = listed(&[ingress("ns", "own", own, "/"), ingress("shop", "other", other, "/"), binding(user)]);
        assert_eq!(found, Vec::from_iter(is_listed.then_some("own SharedHost")), "{user} {own} {other}");
    }
}

#[test]
fn a_rule_without_a_host_is_listed_if_it_gets_another_namespaces_requests() {
    for (namespace, path, is_listed) in
        [("ns", "/api", true), ("ns", "/", false), ("shop", "/api", false), ("kube-system", "/api", false)]
    {
        let found = listed(&[ingress(namespace, "rest", "", "/"), ingress("shop", "named", "a.test", path)]);
        assert_eq!(found, Vec::from_iter(is_listed.then_some("rest Fallback")), "{namespace} {path}");
    }
}

#[test]
fn policies_roles_and_volumes_are_listed_and_a_failed_read_is_no_all_clear() {
    let pod = "spec: {containers: [{name: c}]}\nstatus: {conditions: [{type: Ready, status: 'True'}]}";
    let mounts = "volumeMounts: [{name: a, mountPath: /app}, {name: b, mountPath: /app/sub}]";
    let objects = [
        ingress("ns", "i", "a.test", "/"),
        object("Service", "s", "", "spec: {selector: {a: b}, ports: [{port: 80, targetPort: 81, protocol: TCP}]}"),
        object("Pod", "p", "labels: {a: b}", pod),
        object(&format!("{RBAC} Role"), "named", "", "rules: [{resources: [pods/log], resourceNames: [a]}]"),
        object("PersistentVolume", "writable", "", "spec: {local: {path: /a}, mountOptions: [noatime]}"),
        object("networking.k8s.io/v1 NetworkPolicy", "guard", "", "spec: {podSelector: {}, policyTypes: [Ingress]}"),
        object(&format!("{RBAC} Role"), "r", "", "rules: [{resources: [pods/log], resourceNames: ['*']}]"),
        object("PersistentVolume", "v", "", "spec: {local: {path: /a}, mountOptions: ['noatime,sync']}"),
        object(
            "Pod",
            "nested",
            "",
            &format!("spec: {{volumes: [{{name: a, secret: {{}}}}], containers: [{{name: c, {mounts}}}]}}"),
        ),
    ];
    assert_eq!(listed(&objects), ["i NetworkPolicy", "r LiteralName", "v MountOptions", "nested NestedMount"]);
    assert_eq!(check(&objects[..5], &[]).verdict, Verdict::Healthy);
    assert_eq!(check(&objects[..5], &["RoleBinding"]).verdict, Verdict::Unknown);
}

#[test]
fn a_host_is_listed_if_its_only_certificate_is_in_another_namespace() {
    let certificate = |namespace, hosts| {
        let spec = format!("spec: {{tls: [{{hosts: [{hosts}], secretName: s}}]}}");
        within(namespace, object("networking.k8s.io/v1 Ingress", "certificate", "", &spec))
    };
    for (namespaces, hosts, is_listed) in [
        (&["infra"][..], "'*.b.test'", true),
        (&["infra"], "", true),
        (&["infra"], "'*.c.test'", false),
        (&["infra", "shop"], "'*.b.test'", false),
        (&["infra", "kube-system"], "'*.b.test'", false),
    ] {
        let mut objects = vec![ingress("shop", "named", "a.b.test", "/")];
        objects.extend(namespaces.iter().map(|namespace| certificate(namespace, hosts)));
        assert_eq!(listed(&objects), Vec::from_iter(is_listed.then_some("named SharedCertificate")), "{hosts}");
    }
}

fn of_gateway_api(kind: &str, namespace: &str, name: &str, spec: &str) -> Object {
    within(namespace, object(&format!("gateway.networking.k8s.io/v1 {kind}"), name, "", &format!("spec: {{{spec}}}")))
}

fn gateway(namespace: &str, name: &str, listener: &str) -> Object {
    of_gateway_api("Gateway", namespace, name, &format!("gatewayClassName: ours, listeners: [{{{listener}}}]"))
}

fn listed_with_gateway_api(objects: &[Object]) -> Vec<String> {
    let crds = ["gateways", "httproutes"].map(|plural| {
        let name = format!("{plural}.gateway.networking.k8s.io");
        object("apiextensions.k8s.io/v1 CustomResourceDefinition", &name, "", "")
    });
    let class = of_gateway_api("GatewayClass", "", "ours", "controllerName: fairlead.io/ingress");
    listed(&[&crds[..], &[class], objects].concat())
}

#[test]
fn a_route_without_hostnames_is_listed_if_it_gets_another_namespaces_requests() {
    let (redirect, backend) = ("filters: [{requestRedirect: {scheme: https}}]", "backendRefs: [{name: s}]");
    for (namespace, rule, port, is_listed) in [
        ("infra", backend, 443, true),
        ("ns", redirect, 443, true),
        ("infra", redirect, 443, false),
        ("infra", backend, 80, false),
        ("shop", backend, 443, false),
        ("kube-system", backend, 443, false),
    ] {
        let spec = format!("parentRefs: [{{name: edge, namespace: infra}}], rules: [{{{rule}}}]");
        let found = listed_with_gateway_api(&[
            gateway("infra", "edge", "port: 80"),
            gateway("shop", "own", &format!("port: {port}, hostname: a.test")),
            of_gateway_api("HTTPRoute", namespace, "rest", &spec),
        ]);
        assert_eq!(found, Vec::from_iter(is_listed.then_some("rest Fallback")), "{namespace} {rule} {port}");
    }
}

#[test]
fn a_route_is_listed_if_a_gateway_keeps_its_host_from_it() {
    for (name, is_listed) in [("private", true), ("open", false)] {
        let route = of_gateway_api("HTTPRoute", "ns", "own", "hostnames: [a.b.test]");
        let found = listed_with_gateway_api(&[gateway("shop", name, "hostname: '*.b.test'"), route, binding("tenant")]);
        assert_eq!(found, Vec::from_iter(is_listed.then_some("own SharedHost")), "{name}");
    }
}

#[test]
fn a_route_that_cannot_gain_its_host_takes_nothing_from_the_owner() {
    let found = listed_with_gateway_api(&[
        gateway("ns", "private", "port: 80, hostname: '*.b.test'"),
        of_gateway_api("HTTPRoute", "other", "stray", "hostnames: [a.b.test, c.b.test]"),
        of_gateway_api("HTTPRoute", "ns", "rest", "parentRefs: [{name: private}]"),
        ingress("ns", "own", "c.b.test", "/"),
        binding("tenant"),
    ]);
    assert_eq!(found, [""; 0]);
}
