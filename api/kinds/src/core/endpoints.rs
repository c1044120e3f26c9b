//! Endpoints: where a service's pods listen, in one object.
//!
//! Source: k8s.io/kubernetes `pkg/registry/core/endpoint/strategy.go`, `pkg/apis/core/v1/defaults.go`,
//! `pkg/apis/core/validation/validation.go` (`ValidateEndpoints`), `pkg/printers/internalversion/printers.go`.

use std::net::IpAddr;

use fairlead_api::object::Object;

use crate::check::{Cursor, ip, names, ports};
use crate::edit;
use crate::strategy::{Cell, Context, Errors, Strategy, Writes};

const MANAGER: (&str, &str) = ("endpoints.kubernetes.io/managed-by", "endpoint-controller");
const SHOWN_MAX: usize = 3;

#[derive(Debug)]
pub(crate) struct Endpoints;

impl Strategy for Endpoints {
    fn writes(&self) -> Writes {
        Writes { create_on_update: true, unconditional_update: true }
    }

    fn default(&self, object: &mut Object) {
        for subset in object.fields.maps_mut("subsets") {
            subset.maps_mut("ports").for_each(|port| edit::fill(port, "protocol", "TCP"));
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let mut errors = Errors::new();
        Cursor::field(object, "subsets").items().for_each(|each| subset(&each, &mut errors));
        errors
    }

    /// What has been taken before is taken again.
    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        match edit::same(object.fields.get("subsets"), old.fields.get("subsets")) {
            true => Errors::new(),
            false => self.validate(context, object),
        }
    }

    fn warnings(&self, object: &Object, _: Option<&Object>) -> Vec<String> {
        if object.labels().any(|label| label == MANAGER) {
            return Vec::new();
        }
        let mut warnings = Vec::new();
        for subset in Cursor::field(object, "subsets").items() {
            for list in ["addresses", "notReadyAddresses"] {
                for address in subset.get(list).items() {
                    let address = address.get("ip");
                    warnings.extend(ip::address_warning(address.path(), address.text()));
                }
            }
        }
        warnings
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        vec![object.name().into(), shown(object).into(), Cell::Age(object.creation_timestamp())]
    }
}

fn subset(subset: &Cursor<'_>, errors: &mut Errors) {
    let (ready, not_ready, all_ports) = (subset.get("addresses"), subset.get("notReadyAddresses"), subset.get("ports"));
    if ready.is_empty() && not_ready.is_empty() {
        subset.required(errors, "must specify `addresses` or `notReadyAddresses`");
    }
    ready.items().chain(not_ready.items()).for_each(|each| address(&each, errors));
    for port in all_ports.items() {
        let (name, protocol) = (port.get("name"), port.get("appProtocol"));
        match name.text() {
            "" if all_ports.len() > 1 => name.required(errors, ""),
            "" => {}
            text => name.invalid_each(errors, names::dns_label(text, false)),
        }
        ports::number(&port.get("port"), errors);
        ports::protocol(&port.get("protocol"), errors);
        if protocol.is_present() {
            protocol.invalid_each(errors, names::qualified(protocol.text()));
        }
    }
}

fn address(address: &Cursor<'_>, errors: &mut Errors) {
    let (at, host, node) = (address.get("ip"), address.get("hostname"), address.get("nodeName"));
    ip::old_address(at.path(), at.text(), &[], errors);
    if !host.text().is_empty() {
        host.invalid_each(errors, names::dns_label(host.text(), false));
    }
    if node.is_present() {
        node.invalid_each(errors, names::dns_subdomain(node.text(), false));
    }
    ip::endpoint(at.path(), at.text(), errors);
}

/// The first three, and how many more there are.
fn shown(object: &Object) -> String {
    let subsets = Cursor::field(object, "subsets");
    if subsets.is_empty() {
        return "<none>".to_owned();
    }
    let (mut all, mut count) = (Vec::new(), 0);
    for subset in subsets.items() {
        let (addresses, ports) = (subset.get("addresses"), subset.get("ports"));
        let numbers: Vec<Option<i64>> = match ports.is_empty() {
            true => vec![None],
            false => ports.items().map(|port| Some(port.get("port").int())).collect(),
        };
        for port in numbers {
            count += addresses.len();
            let room = SHOWN_MAX - all.len();
            all.extend(addresses.items().take(room).map(|each| with_port(each.get("ip").text(), port)));
        }
    }
    first_of(&all, count)
}

fn with_port(address: &str, port: Option<i64>) -> String {
    match port {
        None => address.to_owned(),
        Some(port) if address.parse::<IpAddr>().is_ok_and(|address| address.is_ipv6()) => format!("[{address}]:{port}"),
        Some(port) => format!("{address}:{port}"),
    }
}

/// A list of which there may be more.
pub(crate) fn first_of(shown: &[String], count: usize) -> String {
    let text = shown.join(",");
    if count > shown.len() { format!("{text} + {} more...", count - shown.len()) } else { text }
}

#[cfg(test)]
mod tests {
    use crate::check::testing::{
        each_change_is_refused, each_is_defaulted, each_is_refused, each_is_warned_of, each_prints,
    };
    use crate::strategy::Part;

    const GOOD: &str = "
apiVersion: v1
kind: Endpoints
metadata: {name: a, namespace: b, creationTimestamp: 2023-11-14T22:00:00Z}
subsets: [{addresses: [{ip: 10.0.0.1}], ports: [{port: 80}]}]
";

    #[test]
    fn ports_speak_tcp_by_default() {
        each_is_defaulted("", "endpoints", GOOD, &[("", "subsets[0].ports[0].protocol = TCP"), ("subsets -", "")]);
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        each_is_refused(
            "",
            "endpoints",
            GOOD,
            &[
("metadata.name = A", "metadata.name: Invalid value: \"A\": <subdomain>"),
("metadata.namespace -", "metadata.namespace: Required value"),
("subsets[1] = {ports: [{port: 80}]}", "subsets[1]: Required value: must specify `addresses` or `notReadyAddresses`"),
("subsets[0].addresses[0].ip = 0.0.0.0", "subsets[0].addresses[0].ip: Invalid value: \"0.0.0.0\": may not be unspecified (0.0.0.0)"),
("subsets[0].addresses[0].ip = '::'", "subsets[0].addresses[0].ip: Invalid value: \"::\": may not be unspecified (::)"),
("subsets[0].addresses[0].ip = '::1'", "subsets[0].addresses[0].ip: Invalid value: \"::1\": may not be in the loopback range (127.0.0.0/8, ::1/128)"),
("subsets[0].addresses[0].ip = 169.254.169.254", "subsets[0].addresses[0].ip: Invalid value: \"169.254.169.254\": may not be in the link-local range (169.254.0.0/16, fe80::/10)"),
("subsets[0].addresses[0].ip = 'fe80::1'", "subsets[0].addresses[0].ip: Invalid value: \"fe80::1\": may not be in the link-local range (169.254.0.0/16, fe80::/10)"),
("subsets[0].addresses[0].ip = 224.0.0.1", "subsets[0].addresses[0].ip: Invalid value: \"224.0.0.1\": may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)"),
("subsets[0].addresses[0].hostname = A", "subsets[0].addresses[0].hostname: Invalid value: \"A\": <label>"),
("subsets[0].addresses[0].nodeName = A", "subsets[0].addresses[0].nodeName: Invalid value: \"A\": <subdomain>"),
("subsets[0].ports[0].port = 0", "subsets[0].ports[0].port: Invalid value: 0: must be between 1 and 65535, inclusive"),
("subsets[0].ports[0].port = 65536", "subsets[0].ports[0].port: Invalid value: 65536: must be between 1 and 65535, inclusive"),
("subsets[0].ports[0].protocol = tcp", "subsets[0].ports[0].protocol: Unsupported value: \"tcp\": supported values: \"SCTP\", \"TCP\", \"UDP\""),
("subsets[0].ports[0].name = A", "subsets[0].ports[0].name: Invalid value: \"A\": <label>"),
("subsets[0].ports[0].appProtocol = a/b/c", "subsets[0].ports[0].appProtocol: Invalid value: \"a/b/c\": <label key>"),
("subsets[0].ports[0].appProtocol = '-'", "subsets[0].ports[0].appProtocol: Invalid value: \"-\": <name part>"),
                (
                    "subsets[0].addresses -",
                    "subsets[0]: Required value: must specify `addresses` or `notReadyAddresses`",
                ),
                (
                    "subsets[0].notReadyAddresses = [{ip: 127.0.0.1}, {ip: x}, {ip: 01.2.3.4, nodeName: '-', hostname: a.b}]",
                    "subsets[0].notReadyAddresses[0].ip: Invalid value: \"127.0.0.1\": may not be in the loopback range \
                     (127.0.0.0/8, ::1/128)
                     subsets[0].notReadyAddresses[1].ip: Invalid value: \"x\": must be a valid IP address, (e.g. 10.9.8.7 or \
                     2001:db8::ffff)
                     subsets[0].notReadyAddresses[1].ip: Invalid value: \"x\": must be a valid IP address
                     subsets[0].notReadyAddresses[2].ip: Invalid value: \"01.2.3.4\": must not have leading 0s
                     subsets[0].notReadyAddresses[2].hostname: Invalid value: \"a.b\": must not contain dots
                     subsets[0].notReadyAddresses[2].nodeName: Invalid value: \"-\": a lowercase RFC 1123 subdomain must consist of \
                     lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. \
                     'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')",
                ),
                (
                    "subsets[0].ports = [{port: 80}, {name: a, port: 70000, protocol: X}]",
                    "subsets[0].ports[0].name: Required value
                     subsets[0].ports[1].port: Invalid value: 70000: must be between 1 and 65535, inclusive
                     subsets[0].ports[1].protocol: Unsupported value: \"X\": supported values: \"SCTP\", \"TCP\", \"UDP\"",
                ),
            ],
        );
    }

    #[test]
    fn what_was_taken_before_may_stay() {
        let old = GOOD.replace("10.0.0.1", "127.0.0.1");
        let said = "may not be in the loopback range (127.0.0.0/8, ::1/128)";
        each_change_is_refused(
            "",
            "endpoints",
            Part::Main,
            &old,
            &[
                ("metadata.labels = {x: yy}", ""),
                (
                    "subsets[0].ports[0].port = 81",
                    &format!("subsets[0].addresses[0].ip: Invalid value: \"127.0.0.1\": {said}"),
                ),
            ],
        );
    }

    #[test]
    fn clients_are_told_of_unusual_addresses_and_the_controller_is_not() {
        let said =
            "subsets[0].addresses[0].ip: IPv6 address \"FD00::1\" should be in RFC 5952 canonical format (\"fd00::1\")";
        let odd = "subsets[0].addresses[0].ip = 'FD00::1'";
        let managed = "metadata.labels = {endpoints.kubernetes.io/managed-by: endpoint-controller}";
        each_is_warned_of("", "endpoints", GOOD, &[(odd, said), (&format!("{odd}\n{managed}"), "")]);
    }

    #[test]
    fn rows_are_those_of_upstreams_printer() {
        each_prints(
            "",
            "endpoints",
            GOOD,
            &[
                ("", "a | 10.0.0.1:80 | 13m"),
                ("subsets -", "a | <none> | 13m"),
                ("subsets[0].notReadyAddresses = [{ip: 10.0.0.2}]\nsubsets[0].addresses -", "a |  | 13m"),
                ("subsets[0].ports -\nsubsets[0].addresses[1].ip = 'fd00::1'", "a | 10.0.0.1,fd00::1 | 13m"),
                (
                    "subsets[0].addresses[1].ip = 'fd00::1'\nsubsets[0].ports[1].port = 81\nsubsets[1] = {addresses: [{ip: 1.2.3.4}]}",
                    "a | 10.0.0.1:80,[fd00::1]:80,10.0.0.1:81 + 2 more... | 13m",
                ),
            ],
        );
    }
}
