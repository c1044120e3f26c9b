//! What is wrong with a slice of endpoints.
//!
//! Source: k8s.io/kubernetes `pkg/apis/discovery/validation/validation.go`.

use std::collections::HashSet;

use fairlead_api::field::Error;
use fairlead_api::object::Object;

use crate::check::{Cursor, ip, metadata, names, ports};
use crate::edit;
use crate::strategy::Errors;

const ENDPOINTS_MAX: usize = 1000;
const ADDRESSES_MAX: usize = 100;
const PORTS_MAX: usize = 20_000;
const TOPOLOGY_MAX: usize = 16;
const HINTS_MAX: usize = 8;

/// What is wrong with a slice; endpoints that `old` had may stay.
pub(super) fn slice(object: &Object, old: Option<&Object>) -> Errors {
    let (kind, mut errors) = (Cursor::field(object, "addressType"), Errors::new());
    kind.required_one_of(&mut errors, &["FQDN", "IPv4", "IPv6"]);
    all_ports(&Cursor::field(object, "ports"), &mut errors);
    let all = Cursor::field(object, "endpoints");
    if old.is_some_and(|old| edit::same(old.fields.get("endpoints"), object.fields.get("endpoints"))) {
        return errors;
    }
    match is_too_many(&all, ENDPOINTS_MAX, &mut errors) {
        true => {}
        false => all.items().for_each(|each| endpoint(&each, kind.text(), &mut errors)),
    }
    errors
}

fn is_too_many(list: &Cursor<'_>, most: usize, errors: &mut Errors) -> bool {
    let is_so = list.len() > most;
    if is_so {
        errors.push(Error::too_many(list.path(), list.len(), most));
    }
    is_so
}

fn all_ports(all: &Cursor<'_>, errors: &mut Errors) {
    if is_too_many(all, PORTS_MAX, errors) {
        return;
    }
    let mut known = HashSet::new();
    for port in all.items() {
        let (name, protocol) = (port.get("name"), port.get("appProtocol"));
        if !name.text().is_empty() {
            name.invalid_each(errors, names::dns_label(name.text(), false));
        }
        if !known.insert(name.text().to_owned()) {
            name.duplicate(errors);
        }
        port.get("protocol").present_one_of(errors, &ports::PROTOCOLS);
        if protocol.is_present() {
            protocol.invalid_each(errors, names::qualified(protocol.text()));
        }
    }
}

fn endpoint(endpoint: &Cursor<'_>, kind: &str, errors: &mut Errors) {
    let addresses = endpoint.get("addresses");
    if addresses.is_empty() {
        addresses.required(errors, "must contain at least 1 address");
    }
    is_too_many(&addresses, ADDRESSES_MAX, errors);
    addresses.items().for_each(|each| address(&each, &addresses, kind, errors));
    let (node, topology, host) =
        (endpoint.get("nodeName"), endpoint.get("deprecatedTopology"), endpoint.get("hostname"));
    if node.is_present() {
        node.invalid_each(errors, names::dns_subdomain(node.text(), false));
    }
    is_too_many(&topology, TOPOLOGY_MAX, errors);
    metadata::labels(&topology, errors);
    if host.is_present() {
        host.invalid_each(errors, names::dns_label(host.text(), false));
    }
    hints(&endpoint.get("hints"), errors);
}

fn address(address: &Cursor<'_>, all: &Cursor<'_>, kind: &str, errors: &mut Errors) {
    let (path, text, complaints) = (address.path(), address.text(), errors.len());
    match kind {
        "IPv4" => ip::old_address(path, text, &[], errors),
        "IPv6" => ip::address(path, text, errors),
        "FQDN" => return domain(address, errors),
        _ => return,
    }
    if errors.len() > complaints {
        return;
    }
    if ip::is_v6(text) != (kind == "IPv6") {
        errors.push(Error::invalid(all.path(), text, format!("must be an {kind} address")));
    }
    ip::endpoint(path, text, errors);
}

fn domain(name: &Cursor<'_>, errors: &mut Errors) {
    let text = name.text().strip_suffix('.').unwrap_or(name.text());
    let problems = names::dns_subdomain(text, false);
    let said = if name.text().is_empty() {
        return name.required(errors, "");
    } else if !problems.is_empty() {
        problems.join(",")
    } else if !text.contains('.') {
        "should be a domain with at least two segments separated by dots".to_owned()
    } else {
        let labels = text.split('.').map(|label| (label, names::dns_label(label, false)));
        if let Some((label, problems)) = labels.into_iter().find(|(_, problems)| !problems.is_empty()) {
            errors.push(Error::invalid(name.path(), label, problems.join(",")));
        }
        return;
    };
    errors.push(Error::invalid(name.path(), text, said));
}

fn hints(hints: &Cursor<'_>, errors: &mut Errors) {
    type Rule = fn(&str) -> Vec<String>;
    let rules: [(&str, Rule); 2] =
        [("forZones", names::label_value), ("forNodes", |name| names::dns_subdomain(name, false))];
    for (list, rule) in rules {
        let (all, mut known) = (hints.get(list), HashSet::new());
        if is_too_many(&all, HINTS_MAX, errors) {
            return;
        }
        for each in all.items() {
            let name = each.get("name");
            if !known.insert(name.text().to_owned()) {
                name.duplicate(errors);
            }
            name.invalid_each(errors, rule(name.text()));
        }
    }
}
