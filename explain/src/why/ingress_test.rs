//! An Ingress whose backend has a NetworkPolicy.

use super::Verdict;
use super::why_test::{explain, object};

#[test]
fn a_policy_that_leaves_out_the_built_in_ingress_is_named() {
    let system = "namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}";
    for (peer, nodes, is_admitted) in [
        (system.to_owned(), 2, true),
        (format!("{system}, podSelector: {{matchLabels: {{app.kubernetes.io/name: traefik}}}}"), 2, true),
        ("namespaceSelector: {}".to_owned(), 2, true),
        ("ipBlock: {cidr: 10.42.0.0/16}".to_owned(), 2, true),
        ("podSelector: {}".to_owned(), 1, false),
        ("podSelector: {}".to_owned(), 2, false),
        ("ipBlock: {cidr: 192.0.2.0/24}".to_owned(), 2, false),
        ("namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: ingress-nginx}}".to_owned(), 2, false),
    ] {
        let ingress = "spec: {ingressClassName: fairlead, defaultBackend: {service: {name: s, port: {number: 80}}}}\n\
                       status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}";
        let pod = "spec: {nodeName: n0, containers: [{name: c, ports: [{containerPort: 81, protocol: TCP}]}]}\n\
                   status: {phase: Running, podIP: 10.42.0.2, conditions: [{type: Ready, status: 'True'}]}";
        let policy = format!("spec: {{podSelector: {{}}, policyTypes: [Ingress], ingress: [{{from: [{{{peer}}}]}}]}}");
        let slice =
            "addressType: IPv4\nendpoints: [{addresses: [10.42.0.2], conditions: {ready: true}}]\nports: [{port: 81}]";
        let mut objects = vec![
            object("networking.k8s.io/v1 Ingress", "i", "", ingress),
            object("Service", "s", "", "spec: {selector: {a: b}, ports: [{port: 80, targetPort: 81, protocol: TCP}]}"),
            object("discovery.k8s.io/v1 EndpointSlice", "s", "", slice),
            object("Pod", "p", "labels: {a: b}", pod),
            object("networking.k8s.io/v1 NetworkPolicy", "guard", "", &policy),
            object("Namespace", "kube-system", "labels: {kubernetes.io/metadata.name: kube-system}", ""),
        ];
        let node = |at| object("Node", &format!("n{at}"), "", &format!("spec: {{podCIDR: 10.42.{at}.0/24}}"));
        objects.extend((0..nodes).map(node));
        let (report, _) = explain(&objects, &[]);
        let is_named = report.verdict == Verdict::Suspect
            && report.to_string().contains("networkpolicy/guard admits the built-in ingress");
        assert!(if is_admitted { !report.verdict.is_lead() } else { is_named }, "{peer}: {report}");
    }
}
