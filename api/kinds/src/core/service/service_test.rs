//! Services: defaults, complaints, changes of type, warnings, cells.

use crate::check::testing::{
    each_change_is_refused, each_is_created_as, each_is_defaulted, each_is_refused, each_is_updated_to,
    each_is_warned_of, each_prints,
};
use crate::strategy::Part;

const BARE: &str = "{apiVersion: v1, kind: Service, metadata: {name: web, namespace: a}, spec: {ports: [{port: 80}]}}";
const GOOD: &str = "
apiVersion: v1
kind: Service
metadata: {name: web, namespace: a, creationTimestamp: 2023-11-14T22:00:00Z}
spec:
  type: ClusterIP
  clusterIP: 10.96.0.10
  clusterIPs: [10.96.0.10]
  ipFamilies: [IPv4]
  ipFamilyPolicy: SingleStack
  selector: {app: web}
  ports: [{name: http, port: 80, targetPort: 8080}]
";
const BALANCER: &str = "
apiVersion: v1
kind: Service
metadata: {name: web, namespace: a, creationTimestamp: 2023-11-14T22:00:00Z}
spec:
  type: LoadBalancer
  clusterIP: 10.96.0.10
  clusterIPs: [10.96.0.10]
  ipFamilies: [IPv4]
  ipFamilyPolicy: SingleStack
  externalTrafficPolicy: Local
  healthCheckNodePort: 32000
  loadBalancerClass: example.com/fast
  ports: [{name: http, port: 80, nodePort: 30080}]
status: {loadBalancer: {ingress: [{ip: 1.2.3.4}]}}
";

#[test]
fn what_is_absent_is_filled_in_by_type() {
    each_is_defaulted(
        "",
        "services",
        BARE,
        &[
            (
                "",
                "spec.type = ClusterIP
                 spec.sessionAffinity = None
                 spec.internalTrafficPolicy = Cluster
                 spec.ports[0] = {port: 80, protocol: TCP, targetPort: 80}",
            ),
            (
                "spec.type = LoadBalancer
                 spec.sessionAffinity = ClientIP
                 spec.ports[0].targetPort = http
                 status = {loadBalancer: {ingress: [{ip: 1.2.3.4}, {hostname: a.b}]}}",
                "spec.sessionAffinityConfig = {clientIP: {timeoutSeconds: 10800}}
                 spec.externalTrafficPolicy = Cluster
                 spec.internalTrafficPolicy = Cluster
                 spec.allocateLoadBalancerNodePorts = true
                 spec.ports[0].protocol = TCP
                 status.loadBalancer.ingress[0].ipMode = VIP",
            ),
            (
                "spec = {type: ExternalName, externalName: a.b, sessionAffinityConfig: {clientIP: {timeoutSeconds: 1}}}",
                "spec.sessionAffinity = None
                 spec.sessionAffinityConfig -",
            ),
            (
                "spec = {type: ExternalName, externalName: a.b, internalTrafficPolicy: Local}",
                "spec.sessionAffinity = None
                 spec.internalTrafficPolicy -",
            ),
            (
                "spec.externalIPs = [1.2.3.4]
                 spec.ports -",
                "spec.type = ClusterIP
                 spec.sessionAffinity = None
                 spec.externalTrafficPolicy = Cluster
                 spec.internalTrafficPolicy = Cluster",
            ),
        ],
    );
}

#[test]
fn bad_ones_are_refused_with_upstreams_words() {
    let label = "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end \
                 with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is \
                 '[a-z0-9]([-a-z0-9]*[a-z0-9])?')";
    let port = |protocol: &str, port: i64| {
        format!(r#"{{"Name":"","Protocol":"{protocol}","AppProtocol":null,"Port":{port},"TargetPort":0,"NodePort":0}}"#)
    };
    each_is_refused(
        "",
        "services",
        GOOD,
        &[
            ("metadata.name = A", &format!("metadata.name: Invalid value: \"A\": {label}")),
            ("spec.ports -", "spec.ports: Required value"),
            (
                "metadata.annotations = {service.kubernetes.io/topology-aware-hints: auto, service.kubernetes.io/topology-mode: x}",
                "metadata.annotations[service.kubernetes.io/topology-mode]: Invalid value: \"x\": must match \
                 annotations[service.kubernetes.io/topology-aware-hints] when both are specified",
            ),
            (
                "spec.type = NodePort
                 spec.clusterIP = None
                 spec.clusterIPs = [None]",
                "spec.clusterIPs[0]: Invalid value: \"None\": may not be set to 'None' for NodePort services",
            ),
            (
                "spec.type = ExternalName
                 spec.clusterIP -
                 spec.internalTrafficPolicy -",
                "spec.clusterIPs: Forbidden: may not be set for ExternalName services
                 spec.ipFamilies: Forbidden: may not be set for ExternalName services
                 spec.ipFamilyPolicy: Forbidden: may not be set for ExternalName services
                 spec.externalName: Required value",
            ),
            (
                "spec.ports = [{port: 80}, {name: A, port: 0, protocol: ICMP, appProtocol: a/b/c}]",
                &format!(
                    "spec.ports[0].name: Required value
                     spec.ports[1].name: Invalid value: \"A\": {label}
                     spec.ports[1].port: Invalid value: 0: must be between 1 and 65535, inclusive
                     spec.ports[1].protocol: Unsupported value: \"ICMP\": supported values: \"SCTP\", \"TCP\", \"UDP\"
                     spec.ports[1].targetPort: Invalid value: 0: must be between 1 and 65535, inclusive
                     spec.ports[1].appProtocol: Invalid value: \"a/b/c\": a valid label key must consist of alphanumeric \
                     characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or \
                     'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') with \
                     an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')"
                ),
            ),
            (
                "spec.ports = [{name: a, port: 80}, {name: a, port: 80}, {name: b, port: 80, protocol: UDP}]",
                &format!("spec.ports[1].name: Duplicate value: \"a\"\nspec.ports[1]: Duplicate value: {}", port("TCP", 80)),
            ),
            (
                "spec.sessionAffinity = Cookie",
                "spec.sessionAffinity: Unsupported value: \"Cookie\": supported values: \"ClientIP\", \"None\"",
            ),
            (
                "spec.sessionAffinity = ClientIP
                 spec.sessionAffinityConfig.clientIP.timeoutSeconds = 86401",
                "spec.sessionAffinityConfig.clientIP.timeoutSeconds: Invalid value: 86401: must be greater than 0 and less than \
                 86400",
            ),
            ("spec.clusterIPs -", "spec.clusterIPs: Required value"),
            (
                "spec.clusterIP = 10.96.0.11",
                "spec.clusterIPs: Invalid value: [\"10.96.0.10\"]: first value must match `clusterIP`",
            ),
            (
                "spec.clusterIP -",
                "spec.clusterIPs: Invalid value: [\"10.96.0.10\"]: must be empty when `clusterIP` is not specified",
            ),
            (
                "spec.clusterIP = 010.96.0.10
                 spec.clusterIPs = [010.96.0.10, x, None]",
                "spec.clusterIPs[0]: Invalid value: \"010.96.0.10\": must not have leading 0s
                 spec.clusterIPs[1]: Invalid value: \"x\": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)
                 spec.clusterIPs[2]: Invalid value: \"None\": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)
                 spec.clusterIPs: Invalid value: [\"010.96.0.10\",\"x\",\"None\"]: may only hold up to 2 values",
            ),
            (
                "spec.clusterIPs = [10.96.0.10, 10.96.0.11]",
                "spec.clusterIPs: Invalid value: [\"10.96.0.10\",\"10.96.0.11\"]: may specify no more than one IP for each IP family",
            ),
            (
                "spec.ipFamilies = [IPv6, IPv5, IPv6]
                 spec.ipFamilyPolicy = Both",
                "spec.ipFamilies[1]: Unsupported value: \"IPv5\": supported values: \"IPv4\", \"IPv6\"
                 spec.ipFamilies[2]: Duplicate value: \"IPv6\"
                 spec.ipFamilyPolicy: Unsupported value: \"Both\": supported values: \"PreferDualStack\", \"RequireDualStack\", \
                 \"SingleStack\"
                 spec.clusterIPs[0]: Invalid value: \"10.96.0.10\": expected an IPv6 value as indicated by `ipFamilies[0]`",
            ),
            (
                "spec.externalIPs = [1.2.3.4, 127.0.0.1, '1.2']",
                "spec.externalIPs[1]: Invalid value: \"127.0.0.1\": may not be in the loopback range (127.0.0.0/8, ::1/128)
                 spec.externalIPs[2]: Invalid value: \"1.2\": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)",
            ),
            (
                "spec.type = Ingress",
                "spec.type: Unsupported value: \"Ingress\": supported values: \"ClusterIP\", \"ExternalName\", \"LoadBalancer\", \
                 \"NodePort\"",
            ),
            ("spec.ports[0].nodePort = 30000", "spec.ports[0].nodePort: Forbidden: may not be used when `type` is 'ClusterIP'"),
            (
                "spec.type = NodePort
                 spec.ports = [{name: a, port: 80, nodePort: 30000}, {name: b, port: 81, nodePort: 30000}]",
                "spec.ports[1].nodePort: Duplicate value: 30000",
            ),
            (
                "spec.loadBalancerSourceRanges = [\" 10.0.0.0/8 \", 10.0.0.1/8]",
                "spec.LoadBalancerSourceRanges: Forbidden: may only be used when `type` is 'LoadBalancer'
                 spec.LoadBalancerSourceRanges[1]: Invalid value: \"10.0.0.1/8\": must not have bits set beyond the prefix length",
            ),
            (
                "metadata.annotations = {service.beta.kubernetes.io/load-balancer-source-ranges: \"1.2.3.0/24, x\"}",
                "metadata.annotations[service.beta.kubernetes.io/load-balancer-source-ranges]: Forbidden: may only be used when \
                 `type` is 'LoadBalancer'
                 metadata.annotations[service.beta.kubernetes.io/load-balancer-source-ranges]: Invalid value: \"x\": must be a \
                 valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)",
            ),
            (
                "spec.allocateLoadBalancerNodePorts = false
                 spec.loadBalancerClass = a
                 spec.externalTrafficPolicy = Local
                 spec.healthCheckNodePort = 30000
                 spec.internalTrafficPolicy = Both
                 spec.trafficDistribution = Near",
                "spec.allocateLoadBalancerNodePorts: Forbidden: may only be used when `type` is 'LoadBalancer'
                 spec.loadBalancerClass: Forbidden: may only be used when `type` is 'LoadBalancer'
                 spec.externalTrafficPolicy: Invalid value: \"Local\": may only be set for externally-accessible services
                 spec.healthCheckNodePort: Invalid value: 30000: may only be set when `type` is 'LoadBalancer' and \
                 `externalTrafficPolicy` is 'Local'
                 spec.internalTrafficPolicy: Unsupported value: \"Both\": supported values: \"Cluster\", \"Local\"
                 spec.trafficDistribution: Unsupported value: \"Near\": supported values: \"PreferClose\", \"PreferSameZone\", \
                 \"PreferSameNode\"",
            ),
        ],
    );
}

#[test]
fn addresses_and_balancers_stay() {
    each_change_is_refused(
        "",
        "services",
        Part::Main,
        BALANCER,
        &[
            (
                "spec.clusterIP = 10.96.0.11
                 spec.clusterIPs = [10.96.0.11]",
                "spec.clusterIPs[0]: Invalid value: [\"10.96.0.11\"]: may not change once set",
            ),
            (
                "spec.clusterIP -
                 spec.clusterIPs -",
                "spec.clusterIPs[0]: Invalid value: null: primary clusterIP can not be unset",
            ),
            (
                "spec.clusterIP = \"::1\"
                 spec.clusterIPs = [\"::1\", 10.96.0.10]
                 spec.ipFamilies = [IPv6, IPv4]",
                "spec.clusterIPs[0]: Invalid value: [\"::1\",\"10.96.0.10\"]: may not change once set
                 spec.ipFamilies[0]: Invalid value: [\"::1\",\"10.96.0.10\"]: may not change once set",
            ),
            ("spec.loadBalancerClass = b", "spec.loadBalancerClass: Invalid value: \"b\": may not change once set"),
            ("spec.loadBalancerClass -", "spec.loadBalancerClass: Invalid value: null: may not change once set"),
            ("spec.healthCheckNodePort = 32001", "spec.healthCheckNodePort: Forbidden: field is immutable"),
        ],
    );
    each_change_is_refused(
        "",
        "services",
        Part::Main,
        &BALANCER.replace("[10.96.0.10]", "[10.96.0.10, \"fd00::1\"]").replace("[IPv4]", "[IPv4, IPv6]").replace("SingleStack", "PreferDualStack"),
        &[(
            "spec.clusterIPs = [10.96.0.10]
             spec.ipFamilies = [IPv4]",
            "spec.ipFamilyPolicy: Invalid value: \"PreferDualStack\": must be set to 'SingleStack' when releasing the secondary clusterIP
             spec.ipFamilyPolicy: Invalid value: \"PreferDualStack\": must be set to 'SingleStack' when releasing the secondary ipFamily",
        )],
    );
}

#[test]
fn addresses_of_balancers_are_judged_with_the_status() {
    each_change_is_refused(
        "",
        "services",
        Part::Status,
        BALANCER,
        &[
            (
                "status.loadBalancer.ingress = [{ip: 1.2.3.4.5}, {ipMode: VIP}, {ip: 1.2.3.4, ipMode: x}, {hostname: 1.2.3.4}]",
                "status.loadBalancer.ingress[0].ip: Invalid value: \"1.2.3.4.5\": must be a valid IP address, (e.g. 10.9.8.7 or \
                 2001:db8::ffff)
                 status.loadBalancer.ingress[1].ipMode: Forbidden: may not be specified when `ip` is not set
                 status.loadBalancer.ingress[2].ipMode: Unsupported value: \"x\": supported values: \"Proxy\", \"VIP\"
                 status.loadBalancer.ingress[3].hostname: Invalid value: \"1.2.3.4\": must be a DNS name, not an IP address",
            ),
            ("spec.externalName = x", ""),
        ],
    );
    each_change_is_refused(
        "",
        "services",
        Part::Status,
        GOOD,
        &[(
            "status.loadBalancer.ingress = [{ip: 1.2.3.4}]",
            "status.loadBalancer.ingress: Forbidden: may only be used when `spec.type` is 'LoadBalancer'",
        )],
    );
}

#[test]
fn a_new_type_drops_what_it_has_no_use_for() {
    each_is_created_as("", "services", BALANCER, &[("", "status -")]);
    each_is_updated_to(
        "",
        "services",
        Part::Main,
        BALANCER,
        &[
            ("status = {}", "status = {loadBalancer: {ingress: [{ip: 1.2.3.4}]}}"),
            (
                "spec.type = ClusterIP
                 spec.allocateLoadBalancerNodePorts = true",
                "spec.ports[0].nodePort -
                 spec.healthCheckNodePort -
                 spec.allocateLoadBalancerNodePorts -
                 spec.loadBalancerClass -
                 spec.externalTrafficPolicy -
                 status.loadBalancer -",
            ),
            (
                "spec.type = ClusterIP
                 spec.allocateLoadBalancerNodePorts = false
                 spec.loadBalancerClass = other
                 spec.ports[0].nodePort = 30081",
                "spec.healthCheckNodePort -
                 spec.externalTrafficPolicy -
                 status.loadBalancer -",
            ),
            (
                "spec.type = ExternalName
                 spec.allocateLoadBalancerNodePorts = true",
                "spec.clusterIP -
                 spec.clusterIPs -
                 spec.ipFamilies -
                 spec.ipFamilyPolicy -
                 spec.ports[0].nodePort -
                 spec.healthCheckNodePort -
                 spec.allocateLoadBalancerNodePorts -
                 spec.loadBalancerClass -
                 spec.externalTrafficPolicy -
                 status.loadBalancer -",
            ),
        ],
    );
}

#[test]
fn clients_are_told_what_is_ignored() {
    each_is_warned_of(
        "",
        "services",
        GOOD,
        &[
            ("", ""),
            (
                "spec.clusterIP = None
                 spec.clusterIPs = [None]
                 spec.loadBalancerIP = 1.2.3.4
                 spec.externalIPs = [1.2.3.4]
                 spec.sessionAffinity = ClientIP
                 spec.externalName = x",
                "spec.loadBalancerIP is ignored for headless services
                 spec.externalIPs is ignored for headless services
                 spec.SessionAffinity is ignored for headless services
                 spec.externalName is ignored when spec.type is not \"ExternalName\"",
            ),
            (
                "metadata.annotations = {service.kubernetes.io/topology-aware-hints: auto}
                 spec.externalIPs = [\"FD00::1\"]
                 spec.trafficDistribution = PreferClose",
                "annotation service.kubernetes.io/topology-aware-hints is deprecated, please use service.kubernetes.io/topology-mode \
                 instead
                 spec.externalIPs[0]: IPv6 address \"FD00::1\" should be in RFC 5952 canonical format (\"fd00::1\")
                 spec.externalIPs is deprecated and may no longer be implemented in some clusters
                 spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"",
            ),
        ],
    );
}

#[test]
fn rows_are_those_of_upstreams_printer() {
    each_prints(
        "",
        "services",
        GOOD,
        &[
            ("", "web | ClusterIP | 10.96.0.10 | <none> | 80/TCP | 13m | app=web"),
            (
                "spec = {type: ExternalName, externalName: a.b}
                 metadata.creationTimestamp -",
                "web | ExternalName | <none> | a.b | <none> | <unknown> | <none>",
            ),
        ],
    );
    each_prints(
        "",
        "services",
        BALANCER,
        &[
            ("", "web | LoadBalancer | 10.96.0.10 | 1.2.3.4 | 80:30080/TCP | 13m | <none>"),
            ("status -", "web | LoadBalancer | 10.96.0.10 | <pending> | 80:30080/TCP | 13m | <none>"),
            (
                "status.loadBalancer.ingress[1].hostname = 0.example
                 spec.externalIPs = [5.6.7.8]",
                "web | LoadBalancer | 10.96.0.10 | 0.example,1.2.3.4,5.6.7.8 | 80:30080/TCP | 13m | <none>",
            ),
        ],
    );
}
