//! NetworkPolicy: which pods may talk to whom, through which ports.
//!
//! Source: k8s.io/kubernetes `pkg/apis/networking/{v1/defaults.go,validation/validation.go}`,
//! `pkg/registry/networking/networkpolicy/strategy.go`, `pkg/printers/internalversion/printers.go`.

use fairlead_api::field::Error;
use fairlead_api::object::{Object, Value};
use fairlead_api::selector::Labels;

use crate::check::{Cursor, ip, ports, selector};
use crate::edit;
use crate::strategy::{Cell, Context, Errors, Generation, Strategy};

/// Both directions: the rules' field, the peers' field in a rule, the policy's type.
const DIRECTIONS: [(&str, &str, &str); 2] = [("ingress", "from", "Ingress"), ("egress", "to", "Egress")];

#[derive(Debug)]
pub(crate) struct NetworkPolicy;

impl Strategy for NetworkPolicy {
    fn generation(&self) -> Generation {
        Generation::Spec
    }

    fn default(&self, object: &mut Object) {
        let spec = object.fields.map_entry("spec");
        let has_types = spec.get("policyTypes").and_then(Value::as_list).is_some_and(|types| !types.is_empty());
        if !has_types {
            let has_egress = spec.get("egress").and_then(Value::as_list).is_some_and(|rules| !rules.is_empty());
            let types = if has_egress { &["Ingress", "Egress"][..] } else { &["Ingress"] };
            spec.insert("policyTypes", types.iter().map(|each| Value::from(*each)).collect::<Vec<_>>());
        }
        for (rules, ..) in DIRECTIONS {
            for rule in spec.maps_mut(rules) {
                rule.maps_mut("ports").for_each(|port| edit::fill(port, "protocol", "TCP"));
            }
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        judge(&Cursor::field(object, "spec"), &[], false)
    }

    fn validate_update(&self, _: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let (old, mut stored, mut found) = (Cursor::field(old, "spec"), Vec::new(), Errors::new());
        blocks(&old, &mut |block| {
            stored.push(block.get("cidr").text().to_owned());
            stored.extend(block.get("except").items().map(|each| each.text().to_owned()));
        });
        selector::valid(&old.get("podSelector"), false, &mut found);
        let stored: Vec<&str> = stored.iter().map(String::as_str).collect();
        judge(&Cursor::field(object, "spec"), &stored, !found.is_empty())
    }

    fn warnings(&self, object: &Object, _: Option<&Object>) -> Vec<String> {
        let mut warnings = Vec::new();
        blocks(&Cursor::field(object, "spec"), &mut |block| {
            let (network, except) = (block.get("cidr"), block.get("except"));
            warnings.extend(ip::network_warnings(network.path(), network.text()));
            except.items().for_each(|each| warnings.extend(ip::network_warnings(each.path(), each.text())));
        });
        warnings
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let spec = Cursor::field(object, "spec");
        let (pods, everything) = (spec.get("podSelector"), Value::Map(Default::default()));
        let selected = Labels::from_object(Some(if pods.is_present() { pods.value() } else { &everything }));
        let shown = selected.map_or_else(|_| "<error>".to_owned(), |labels| labels.to_string());
        vec![
            object.name().into(),
            if shown.is_empty() { "<none>" } else { shown.as_str() }.into(),
            Cell::Age(object.creation_timestamp()),
        ]
    }
}

/// Every block of addresses in a policy.
fn blocks(spec: &Cursor<'_>, see: &mut dyn FnMut(&Cursor<'_>)) {
    for (rules, peers, _) in DIRECTIONS {
        for rule in spec.get(rules).items() {
            for peer in rule.get(peers).items() {
                let block = peer.get("ipBlock");
                if block.is_present() {
                    see(&block);
                }
            }
        }
    }
}

fn judge(spec: &Cursor<'_>, stored: &[&str], keep_labels: bool) -> Errors {
    let (types, mut errors) = (spec.get("policyTypes"), Errors::new());
    selector::valid(&spec.get("podSelector"), keep_labels, &mut errors);
    for (rules, peers, _) in DIRECTIONS {
        for rule in spec.get(rules).items() {
            rule.get("ports").items().for_each(|each| port(&each, &mut errors));
            rule.get(peers).items().for_each(|each| peer(&each, stored, keep_labels, &mut errors));
        }
    }
    if types.len() > DIRECTIONS.len() {
        types.invalid(&mut errors, "may not specify more than two policyTypes");
        return errors;
    }
    types.items().for_each(|each| each.one_of(&mut errors, &DIRECTIONS.map(|(.., name)| name)));
    errors
}

fn port(port: &Cursor<'_>, errors: &mut Errors) {
    let (protocol, first, last) = (port.get("protocol"), port.get("port"), port.get("endPort"));
    if protocol.is_present() {
        protocol.one_of(errors, &["TCP", "UDP", "SCTP"]);
    }
    match first.value() {
        Value::Null if last.is_present() => last.invalid(errors, "may not be specified when `port` is not specified"),
        Value::Null => {}
        Value::String(name) => {
            if last.is_present() {
                last.invalid(errors, "may not be specified when `port` is non-numeric");
            }
            first.invalid_each(errors, ports::name_problems(name));
        }
        _ => {
            ports::number(&first, errors);
            if last.is_present() {
                if last.int() < first.int() {
                    // Upstream shows the first port.
                    errors.push(Error::invalid(last.path(), first.int(), "must be greater than or equal to `port`"));
                }
                ports::number(&last, errors);
            }
        }
    }
}

fn peer(peer: &Cursor<'_>, stored: &[&str], keep_labels: bool, errors: &mut Errors) {
    let [pods, namespaces, block] = ["podSelector", "namespaceSelector", "ipBlock"].map(|name| peer.get(name));
    selector::valid(&pods, keep_labels, errors);
    selector::valid(&namespaces, keep_labels, errors);
    if block.is_present() {
        addresses(&block, stored, errors);
    }
    match (pods.is_present() || namespaces.is_present(), block.is_present()) {
        (false, false) => peer.required(errors, "must specify a peer"),
        (true, true) => peer.forbidden(errors, "may not specify both ipBlock and another peer"),
        _ => {}
    }
}

fn addresses(block: &Cursor<'_>, stored: &[&str], errors: &mut Errors) {
    let network = block.get("cidr");
    if network.text().is_empty() {
        return network.required(errors, "");
    }
    ip::old_network(network.path(), network.text(), stored, errors);
    let Some(around) = ip::parse_network(network.text()) else { return };
    for each in block.get("except").items() {
        ip::old_network(each.path(), each.text(), stored, errors);
        let except = ip::parse_network(each.text());
        if except.is_some_and(|except| !around.contains(except.first()) || around.prefix >= except.prefix) {
            each.invalid(errors, "must be a strict subset of `cidr`");
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::tables::{decoded, each_becomes, each_is_shown};
    use crate::check::testing::{each_change_is_refused, each_is_refused};
    use crate::strategy::{Part, Strategy as _};

    const GOOD: &str = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: a, namespace: b},
        spec: {podSelector: {matchLabels: {a: b}}, ingress: [{ports: [{port: 80, endPort: 90}], from: [{podSelector: {}}]}],
               egress: [{to: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}}]}]}}";

    #[test]
    fn directions_and_protocols_are_filled_in() {
        let policy = |spec: &str| format!("{{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, spec: {spec}}}");
        for (given, expected) in [
            ("{}", "{policyTypes: [Ingress]}"),
            ("{egress: []}", "{egress: [], policyTypes: [Ingress]}"),
            ("{egress: [{}]}", "{egress: [{}], policyTypes: [Ingress, Egress]}"),
            ("{egress: [{}], policyTypes: [Egress]}", "{egress: [{}], policyTypes: [Egress]}"),
            (
                "{ingress: [{ports: [{port: 1}, {protocol: UDP}]}]}",
                "{ingress: [{ports: [{port: 1, protocol: TCP}, {protocol: UDP}]}], policyTypes: [Ingress]}",
            ),
        ] {
            each_becomes("networking.k8s.io", "networkpolicies", &[(&policy(given), &policy(expected))]);
        }
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        let (port, peer, block) =
            ("spec.ingress[0].ports[0]", "spec.ingress[0].from[0]", "spec.egress[0].to[0].ipBlock");
        each_is_refused(
            "networking.k8s.io",
            "networkpolicies",
            GOOD,
            &[
                (
                    "spec.podSelector = {matchExpressions: [{key: a, operator: In}]}",
                    "spec.podSelector.matchExpressions[0].values: Required value: must be specified when `operator` is 'In' or \
                     'NotIn'",
                ),
                (
                    &format!("{port}.protocol = ICMP"),
                    &format!(
                        "{port}.protocol: Unsupported value: \"ICMP\": supported values: \"TCP\", \"UDP\", \"SCTP\""
                    ),
                ),
                (
                    &format!("{port} = {{port: 0}}"),
                    &format!("{port}.port: Invalid value: 0: must be between 1 and 65535, inclusive"),
                ),
                (
                    &format!("{port}.endPort = 79"),
                    &format!("{port}.endPort: Invalid value: 80: must be greater than or equal to `port`"),
                ),
                (
                    &format!("{port}.endPort = 65536"),
                    &format!("{port}.endPort: Invalid value: 65536: must be between 1 and 65535, inclusive"),
                ),
                (
                    &format!("{port}.port = http"),
                    &format!("{port}.endPort: Invalid value: 90: may not be specified when `port` is non-numeric"),
                ),
                (
                    &format!("{port}.port -"),
                    &format!("{port}.endPort: Invalid value: 90: may not be specified when `port` is not specified"),
                ),
                (
                    &format!("{port} = {{port: a--b}}"),
                    &format!("{port}.port: Invalid value: \"a--b\": must not contain consecutive hyphens"),
                ),
                (&format!("{peer} = {{}}"), &format!("{peer}: Required value: must specify a peer")),
                (
                    &format!("{peer}.ipBlock = {{cidr: 10.0.0.0/8}}"),
                    &format!("{peer}: Forbidden: may not specify both ipBlock and another peer"),
                ),
                (
                    &format!("{peer}.namespaceSelector = {{matchLabels: {{a: '?'}}}}"),
                    &format!(
                        "{peer}.namespaceSelector.matchLabels: Invalid value: \"?\": a valid label must be an empty string or \
                         consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character \
                         (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for validation is \
                         '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')"
                    ),
                ),
                (&format!("{block} = {{}}"), &format!("{block}.cidr: Required value")),
                (
                    &format!("{block} = {{cidr: 10.0.0.0}}"),
                    &format!(
                        "{block}.cidr: Invalid value: \"10.0.0.0\": must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)"
                    ),
                ),
                (
                    &format!("{block} = {{cidr: 10.0.0.1/8}}"),
                    &format!(
                        "{block}.cidr: Invalid value: \"10.0.0.1/8\": must not have bits set beyond the prefix length"
                    ),
                ),
                (
                    &format!("{block}.except[0] = 11.0.0.0/16"),
                    &format!("{block}.except[0]: Invalid value: \"11.0.0.0/16\": must be a strict subset of `cidr`"),
                ),
                (
                    &format!("{block}.except[0] = 10.0.0.0/8"),
                    &format!("{block}.except[0]: Invalid value: \"10.0.0.0/8\": must be a strict subset of `cidr`"),
                ),
                (
                    &format!("{block}.except[0] = 10.1.0.0/016"),
                    &format!(
                        "{block}.except[0]: Invalid value: \"10.1.0.0/016\": must not have leading 0s in IP or prefix length"
                    ),
                ),
                (
                    "spec.policyTypes = [Sideways]",
                    "spec.policyTypes[0]: Unsupported value: \"Sideways\": supported values: \"Ingress\", \"Egress\"",
                ),
                (
                    "spec.policyTypes = [Egress, Egress, Egress]",
                    "spec.policyTypes: Invalid value: [\"Egress\",\"Egress\",\"Egress\"]: may not specify more than two policyTypes",
                ),
                (
                    "spec.podSelector = {matchLabels: {a/b/c: d}}",
                    "spec.podSelector.matchLabels: Invalid value: \"a/b/c\": <label key>",
                ),
                (
                    "spec.podSelector = {matchExpressions: [{key: a, operator: in, values: [b]}, {operator: \
                     Exists}]}",
                    "spec.podSelector.matchExpressions[0].operator: Invalid value: \"in\": not a valid selector \
                     operator
                     spec.podSelector.matchExpressions[1].key: Invalid value: \"\": name part must be non-empty
                     spec.podSelector.matchExpressions[1].key: Invalid value: \"\": <name part>",
                ),
                (
                    "spec.ingress[0].ports[0].protocol = ''",
                    "spec.ingress[0].ports[0].protocol: Unsupported value: \"\": supported values: \"TCP\", \
                     \"UDP\", \"SCTP\"",
                ),
                (
                    "spec.ingress[0].ports[0] = {port: ''}",
                    "spec.ingress[0].ports[0].port: Invalid value: \"\": must contain only alpha-numeric characters \
                     (a-z, 0-9), and hyphens (-)
                     spec.ingress[0].ports[0].port: Invalid value: \"\": must contain at least one letter (a-z)",
                ),
                (
                    "spec.ingress[0].ports[0] = {port: http-server-of-mine}",
                    "spec.ingress[0].ports[0].port: Invalid value: \"http-server-of-mine\": must be no more than 15 \
                     characters",
                ),
                (
                    "spec.ingress[0].from[0] = {podSelector: {matchExpressions: [{key: a, operator: Exists, values: \
                     [b]}]}, namespaceSelector: {matchLabels: {'-': c}}}",
                    "spec.ingress[0].from[0].podSelector.matchExpressions[0].values: Forbidden: may not be \
                     specified when `operator` is 'Exists' or 'DoesNotExist'
                     spec.ingress[0].from[0].namespaceSelector.matchLabels: Invalid value: \"-\": <name part>",
                ),
                (
                    "spec.egress[0].to[0].ipBlock.except = ['fd00::/64', a]",
                    "spec.egress[0].to[0].ipBlock.except[0]: Invalid value: \"fd00::/64\": must be a strict subset \
                     of `cidr`
                     spec.egress[0].to[0].ipBlock.except[1]: Invalid value: \"a\": must be a valid CIDR value, \
                     (e.g. 10.9.8.0/24 or 2001:db8::/64)",
                ),
                (
                    "spec.egress[0].to = [{}, {ipBlock: {cidr: 10.0.0.0/8}, podSelector: {}, namespaceSelector: {}}]",
                    "spec.egress[0].to[0]: Required value: must specify a peer
                     spec.egress[0].to[1]: Forbidden: may not specify both ipBlock and another peer",
                ),
            ],
        );
    }

    #[test]
    fn networks_that_were_there_may_stay() {
        let old = GOOD.replace("10.1.0.0/16", "10.1.0.1/16");
        let said = "must not have bits set beyond the prefix length";
        each_change_is_refused(
            "networking.k8s.io",
            "networkpolicies",
            Part::Main,
            &old,
            &[
                ("spec.egress[1] = {to: [{ipBlock: {cidr: 10.1.0.1/16}}]}", ""),
                (
                    "spec.egress[0].to[0].ipBlock.except[0] = 10.1.0.2/16",
                    &format!("spec.egress[0].to[0].ipBlock.except[0]: Invalid value: \"10.1.0.2/16\": {said}"),
                ),
            ],
        );
    }

    #[test]
    fn unusual_networks_are_warned_of() {
        let policy = decoded(&GOOD.replace("10.1.0.0/16", "10.1.0.1/16"));
        assert_eq!(
            super::NetworkPolicy.warnings(&policy, None),
            [
                "spec.egress[0].to[0].ipBlock.except[0]: CIDR value \"10.1.0.1/16\" is ambiguous in this context (should be \
              \"10.1.0.0/16\" or \"10.1.0.1/32\"?)"
            ]
        );
    }

    #[test]
    fn rows_tell_the_pods() {
        each_is_shown(
            "networking.k8s.io",
            "networkpolicies",
            &[
                (GOOD, "a | a=b | <age>"),
                ("{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: a}}", "a | <none> | <age>"),
            ],
        );
    }
}
