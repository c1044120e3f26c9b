//! An Ingress whose backend has a NetworkPolicy.

use super::Verdict;
use super::why_test::{explain, object};

#[test]
fn a_policy_that_leaves_out_the_built_in_ingress_is_named() {
    let system = "namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}";
    let of_backend = |peer: &str, backend, is_admitted| (peer.to_owned(), 2, Some(backend), is_admitted);
    let with_backend = [
        of_backend("ipBlock: {cidr: 198.51.100.0/24}", "host-gw", true),
        of_backend("ipBlock: {cidr: 10.42.0.0/16}", "host-gw", false),
        of_backend("ipBlock: {cidr: 198.51.100.0/24}", "vxlan", false),
        of_backend("ipBlock: {cidr: 10.42.0.0/16}", "vxlan", true),
    ];
    let cases = [
        (system.to_owned(), 2, true),
        (format!("{system}, podSelector: {{matchLabels: {{app.kubernetes.io/name: traefik}}}}"), 2, true),
        ("namespaceSelector: {}".to_owned(), 2, true),
        ("ipBlock: {cidr: 10.42.0.0/16}".to_owned(), 2, true),
        ("podSelector: {}".to_owned(), 1, false),
        ("podSelector: {}".to_owned(), 2, false),
        ("ipBlock: {cidr: 192.0.2.0/24}".to_owned(), 2, false),
        ("namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: ingress-nginx}}".to_owned(), 2, false),
        ("ipBlock: {cidr: 198.51.100.0/24}".to_owned(), 2, true),
    ];
    let cases = cases.map(|(peer, nodes, is_admitted)| (peer, nodes, None, is_admitted));
    for (peer, nodes, backend, is_admitted) in cases.into_iter().chain(with_backend) {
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
        let node = |at| {
            let status = format!("status: {{addresses: [{{type: InternalIP, address: 198.51.100.1{at}}}]}}");
            object("Node", &format!("n{at}"), "", &format!("spec: {{podCIDR: 10.42.{at}.0/24}}\n{status}"))
        };
        let settings =
            |name| object("ConfigMap", "fairlead-settings", "", &format!("data: {{network-backend: {name}}}"));
        objects.extend(backend.map(settings));
        objects.extend((0..nodes).map(node));
        let (report, _) = explain(&objects, &[]);
        let is_named = report.verdict == Verdict::Suspect
            && report.to_string().contains("networkpolicy/guard admits the built-in ingress");
        assert!(if is_admitted { !report.verdict.is_lead() } else { is_named }, "{peer}: {report}");
    }
}
