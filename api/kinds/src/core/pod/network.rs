//! A pod's names, ports and resolver.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`validatePodDNSConfig`, `ValidateHostAliases`,
//! `validatePodHostNetworkDeps`, `validatePodHostName`).

use fairlead_api::field::Error;

use crate::check::{Cursor, ip, names};
use crate::strategy::Errors;

const SERVERS_MAX: usize = 3;
const SEARCHES_MAX: usize = 32;
const SEARCH_BYTES_MAX: usize = 2_048;
const HOST_NAME_BYTES_MAX: usize = 64;

/// Complains about ports that differ from the node's where the pod has the node's network. Templates may leave them out.
pub(super) fn host_ports(containers: &Cursor<'_>, spec: &Cursor<'_>, is_pod: bool, errors: &mut Errors) {
    if !spec.get("hostNetwork").truth() {
        return;
    }
    for container in containers.items() {
        for port in container.get("ports").items() {
            let host = port.get("hostPort");
            if (is_pod || host.is_present()) && host.int() != port.get("containerPort").int() {
                host.invalid_number(errors, "must match `containerPort` when `hostNetwork` is true");
            }
        }
    }
}

/// Complains about the resolver's configuration.
pub(super) fn dns(spec: &Cursor<'_>, errors: &mut Errors) {
    let config = spec.get("dnsConfig");
    let (servers, searches) = (config.get("nameservers"), config.get("searches"));
    if spec.get("dnsPolicy").text() == "None" {
        if config.is_absent() {
            return config.required(errors, "must provide `dnsConfig` when `dnsPolicy` is None");
        }
        if servers.is_empty() {
            return servers.required(errors, "must provide at least one DNS nameserver when `dnsPolicy` is None");
        }
    }
    if servers.len() > SERVERS_MAX {
        servers.invalid(errors, format!("must not have more than {SERVERS_MAX} nameservers"));
    }
    servers.items().for_each(|server| ip::old_address(server.path(), server.text(), &[], errors));
    if searches.len() > SEARCHES_MAX {
        searches.invalid(errors, format!("must not have more than {SEARCHES_MAX} search paths"));
    }
    if searches.texts().map(|search| search.len() + 1).sum::<usize>() > SEARCH_BYTES_MAX + 1 {
        let said =
            format!("must not have more than {SEARCH_BYTES_MAX} characters (including spaces) in the search list");
        searches.invalid(errors, said);
    }
    for search in searches.items().filter(|search| search.text() != ".") {
        let text = search.text().strip_suffix('.').unwrap_or(search.text());
        errors.extend(names::dns_search(text).into_iter().map(|said| Error::invalid(search.path(), text, said)));
    }
    for option in config.get("options").items().filter(|option| !option.has("name")) {
        option.required(errors, "must not be empty");
    }
}

/// Complains about lines for the pod's `/etc/hosts`.
pub(super) fn host_aliases(aliases: &Cursor<'_>, errors: &mut Errors) {
    for alias in aliases.items() {
        let address = alias.get("ip");
        ip::old_address(address.path(), address.text(), &[], errors);
        alias
            .get("hostnames")
            .items()
            .for_each(|name| name.invalid_each(errors, names::dns_subdomain(name.text(), false)));
    }
}

/// Complains about a host name that overrides the pod's.
pub(super) fn names(spec: &Cursor<'_>, errors: &mut Errors) {
    let name = spec.get("hostnameOverride");
    if name.is_absent() {
        return;
    }
    for other in ["setHostnameAsFQDN", "hostNetwork"].into_iter().filter(|other| spec.get(other).truth()) {
        name.forbidden(errors, format!("may not be specified when {other} is true"));
    }
    if name.text().len() > HOST_NAME_BYTES_MAX {
        errors.push(Error::too_long(name.path(), HOST_NAME_BYTES_MAX));
    }
    name.invalid_each(errors, names::dns_subdomain(name.text(), false));
}
