//! Slices of endpoints: defaults, generation, complaints, cells.

use crate::check::testing::{
    each_change_is_refused, each_is_created_as, each_is_defaulted, each_is_refused, each_is_updated_to,
    each_is_warned_of, each_prints,
};
use crate::strategy::Part;

const GROUP: &str = "discovery.k8s.io";
const GOOD: &str = "
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: a, namespace: b, generation: 2, creationTimestamp: 2023-11-14T22:00:00Z}
addressType: IPv4
endpoints: [{addresses: [10.0.0.1], nodeName: nn}]
ports: [{port: 80}]
";

#[test]
fn ports_speak_tcp_by_default() {
    each_is_defaulted(GROUP, "endpointslices", GOOD, &[("", "ports[0] = {port: 80, name: '', protocol: TCP}")]);
}

#[test]
fn the_generation_rises_with_content_and_labels() {
    let topology = "endpoints[0].deprecatedTopology = {kubernetes.io/hostname: nn}";
    let gone = "endpoints[0].deprecatedTopology -";
    each_is_created_as(GROUP, "endpointslices", GOOD, &[(topology, &format!("metadata.generation = 1\n{gone}"))]);
    each_is_updated_to(
        GROUP,
        "endpointslices",
        Part::Main,
        GOOD,
        &[
            ("metadata.annotations = {x: yy}\nmetadata.generation = 9", "metadata.generation = 2"),
            ("metadata.labels = {x: yy}", "metadata.generation = 3"),
            ("ports[0].port = 81", "metadata.generation = 3"),
            (topology, &format!("metadata.generation = 3\n{gone}")),
        ],
    );
}

#[test]
fn bad_ones_are_refused_with_upstreams_words() {
    let many = |count: usize, each: &str| format!("[{}]", vec![each; count].join(", "));
    let subdomain = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start \
                     and end with an alphanumeric character (e.g. 'example.com', regex used for validation is \
                     '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
    each_is_refused(
        GROUP,
        "endpointslices",
        GOOD,
        &[
            ("addressType -", "addressType: Required value"),
            (
                "addressType = IP",
                "addressType: Unsupported value: \"IP\": supported values: \"FQDN\", \"IPv4\", \"IPv6\"",
            ),
            (
                "ports = [{port: 80}, {port: 81}, {name: a.b, protocol: X}]",
                "ports[1].name: Duplicate value: \"\"
                 ports[2].name: Invalid value: \"a.b\": must not contain dots
                 ports[2].protocol: Unsupported value: \"X\": supported values: \"SCTP\", \"TCP\", \"UDP\"",
            ),
            (
                &format!("endpoints = {}", many(1001, "{}")),
                "endpoints: Too many: 1001: must have at most 1000 items",
            ),
            ("endpoints[0].addresses -", "endpoints[0].addresses: Required value: must contain at least 1 address"),
            (
                &format!("endpoints[0].addresses = {}", many(101, "10.0.0.1")),
                "endpoints[0].addresses: Too many: 101: must have at most 100 items",
            ),
            (
                "endpoints[0].addresses = ['fd00::1', 127.0.0.1, '1.2']",
                "endpoints[0].addresses: Invalid value: \"fd00::1\": must be an IPv4 address
                 endpoints[0].addresses[1]: Invalid value: \"127.0.0.1\": may not be in the loopback range (127.0.0.0/8, ::1/128)
                 endpoints[0].addresses[2]: Invalid value: \"1.2\": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)",
            ),
            (
                "addressType = IPv6\nendpoints[0].addresses = ['FD00::1', 10.0.0.1]",
                "endpoints[0].addresses[0]: Invalid value: \"FD00::1\": must be in canonical form (\"fd00::1\")
                 endpoints[0].addresses: Invalid value: \"10.0.0.1\": must be an IPv6 address",
            ),
            (
                "addressType = FQDN\nendpoints[0].addresses = [a.b., a, A.b, '']",
                &format!(
                    "endpoints[0].addresses[1]: Invalid value: \"a\": should be a domain with at least two segments separated by dots
                     endpoints[0].addresses[2]: Invalid value: \"A.b\": {subdomain}
                     endpoints[0].addresses[3]: Required value"
                ),
            ),
            (
                "endpoints[0].nodeName = '-'\nendpoints[0].hostname = a.b",
                &format!(
                    "endpoints[0].nodeName: Invalid value: \"-\": {subdomain}
                     endpoints[0].hostname: Invalid value: \"a.b\": must not contain dots"
                ),
            ),
            (
                "endpoints[0].hints = {forZones: [{name: a}, {name: a}], forNodes: [{name: a}, {name: a}]}",
                "endpoints[0].hints.forZones[1].name: Duplicate value: \"a\"
                 endpoints[0].hints.forNodes[1].name: Duplicate value: \"a\"",
            ),
            (
                &format!("endpoints[0].hints = {{forZones: {}}}", many(9, "{name: a}")),
                "endpoints[0].hints.forZones: Too many: 9: must have at most 8 items",
            ),
                (
                    "ports[0].protocol = ''",
                    "ports[0].protocol: Unsupported value: \"\": supported values: \"SCTP\", \"TCP\", \"UDP\"",
                ),
                (
                    "ports[0].appProtocol = ''",
                    "ports[0].appProtocol: Invalid value: \"\": name part must be non-empty
                     ports[0].appProtocol: Invalid value: \"\": <name part>",
                ),
                ("ports[0].appProtocol = a/b/c", "ports[0].appProtocol: Invalid value: \"a/b/c\": <label key>"),
                ("ports[0].appProtocol = my_proto!", "ports[0].appProtocol: Invalid value: \"my_proto!\": <name part>"),
                (
                    "addressType = ipv4",
                    "addressType: Unsupported value: \"ipv4\": supported values: \"FQDN\", \"IPv4\", \"IPv6\"",
                ),
                (
                    "endpoints[0].addresses = [0.0.0.0]",
                    "endpoints[0].addresses[0]: Invalid value: \"0.0.0.0\": may not be unspecified (0.0.0.0)",
                ),
                (
                    "endpoints[0].addresses = [169.254.1.1, 224.0.0.1]",
                    "endpoints[0].addresses[0]: Invalid value: \"169.254.1.1\": may not be in the link-local range \
                     (169.254.0.0/16, fe80::/10)
                     endpoints[0].addresses[1]: Invalid value: \"224.0.0.1\": may not be in the link-local \
                     multicast range (224.0.0.0/24, ff02::/10)",
                ),
                (
                    "addressType = IPv6\nendpoints[0].addresses = ['::1', '::', 'fe80::1', 'ff02::1']",
                    "endpoints[0].addresses[0]: Invalid value: \"::1\": may not be in the loopback range \
                     (127.0.0.0/8, ::1/128)
                     endpoints[0].addresses[1]: Invalid value: \"::\": may not be unspecified (::)
                     endpoints[0].addresses[2]: Invalid value: \"fe80::1\": may not be in the link-local range \
                     (169.254.0.0/16, fe80::/10)
                     endpoints[0].addresses[3]: Invalid value: \"ff02::1\": may not be in the link-local multicast \
                     range (224.0.0.0/24, ff02::/10)",
                ),
                (
                    "addressType = IPv6\nendpoints[0].addresses = ['::ffff:10.0.0.1']",
                    "endpoints[0].addresses[0]: Invalid value: \"::ffff:10.0.0.1\": must not be an IPv4-mapped IPv6 \
                     address",
                ),
                (
                    "addressType = FQDN\nendpoints[0].addresses = ['*.a.b', a.b]",
                    "endpoints[0].addresses[0]: Invalid value: \"*.a.b\": <subdomain>",
                ),
                ("endpoints[0].hostname = A", "endpoints[0].hostname: Invalid value: \"A\": <label>"),
                (
                    "endpoints[0].hints.forNodes = [{name: A}, {name: ''}]",
                    "endpoints[0].hints.forNodes[0].name: Invalid value: \"A\": <subdomain>
                     endpoints[0].hints.forNodes[1].name: Invalid value: \"\": <subdomain>",
                ),
                (
                    "endpoints = [{addresses: [10.0.0.1]}, {}, {addresses: [a]}]",
                    "endpoints[1].addresses: Required value: must contain at least 1 address
                     endpoints[2].addresses[0]: Invalid value: \"a\": must be a valid IP address, (e.g. 10.9.8.7 or \
                     2001:db8::ffff)",
                ),
                (
                    "metadata.name = A\nendpoints[0].addresses -\nports[0].protocol = X",
                    "metadata.name: Invalid value: \"A\": <subdomain>
                     ports[0].protocol: Unsupported value: \"X\": supported values: \"SCTP\", \"TCP\", \"UDP\"
                     endpoints[0].addresses: Required value: must contain at least 1 address",
                ),
            ],
    );
}

#[test]
fn endpoints_that_were_taken_before_may_stay() {
    each_change_is_refused(
        GROUP,
        "endpointslices",
        Part::Main,
        &GOOD.replace("10.0.0.1", "127.0.0.1"),
        &[
            ("metadata.labels = {x: yy}", ""),
            (
                "endpoints[0].nodeName = m",
                "endpoints[0].addresses[0]: Invalid value: \"127.0.0.1\": may not be in the loopback range (127.0.0.0/8, ::1/128)",
            ),
            ("addressType = IPv6", "addressType: Invalid value: \"IPv6\": field is immutable"),
        ],
    );
}

#[test]
fn rows_and_warnings_are_upstreams() {
    each_prints(
        GROUP,
        "endpointslices",
        GOOD,
        &[
            ("", "a | IPv4 | 80 | 10.0.0.1 | 13m"),
            ("endpoints -\nports = [{name: a}]", "a | IPv4 | a | <unset> | 13m"),
            (
                "endpoints[0].addresses = [1.1.1.1, 1.1.1.2]\nendpoints[1].addresses = [1.1.1.3, 1.1.1.4]",
                "a | IPv4 | 80 | 1.1.1.1,1.1.1.2,1.1.1.3 + 1 more... | 13m",
            ),
        ],
    );
    let odd = "endpoints[0].addresses = ['::ffff:1.2.3.4']";
    each_is_warned_of(
        GROUP,
        "endpointslices",
        GOOD,
        &[
            ("addressType = FQDN\nendpoints -", "spec.addressType: FQDN endpoints are deprecated"),
            (odd, "endpoints[0].addresses[0]: non-standard IP address \"::ffff:1.2.3.4\" is invalid: use \"1.2.3.4\""),
            (
                &format!(
                    "{odd}\nmetadata.labels = {{endpointslice.kubernetes.io/managed-by: endpointslice-controller.k8s.io}}"
                ),
                "",
            ),
        ],
    );
}
