//! A pod's host name, hosts file, DNS configuration and host ports.

use std::collections::HashSet;
use std::fs;
use std::net::IpAddr;
use std::path::Path;

use fairlead_cri::v1;
use fairlead_typed::core_v1::{ContainerPort, Pod};

use crate::settings::Settings;

const SERVERS_MAX: usize = 3;
const SEARCHES_MAX: usize = 32;
const MACHINE_RESOLV_CONF: &str = "/etc/resolv.conf";
/// The servers behind the stub of systemd-resolved.
const RESOLVED_RESOLV_CONF: &str = "/run/systemd/resolve/resolv.conf";

/// The short host name, and the full one if the pod has a subdomain.
fn names(settings: &Settings, pod: &Pod) -> (String, Option<String>) {
    let spec = pod.spec();
    if let Some(name) = spec.hostname_override() {
        return (name.into(), None);
    }
    let name = if spec.hostname().is_empty() { pod.name() } else { spec.hostname() };
    let name = name.get(..63).unwrap_or(name).trim_end_matches(['-', '.']);
    let full = format!("{name}.{}.{}.svc.{}", spec.subdomain(), pod.namespace(), settings.cluster_domain);
    (name.into(), (!spec.subdomain().is_empty()).then(|| full.trim_end_matches('.').into()))
}

pub(crate) fn kernel_hostname(settings: &Settings, pod: &Pod) -> Result<String, String> {
    match names(settings, pod) {
        (_, Some(full)) if pod.spec().set_hostname_as_fqdn() == Some(true) => match full.len() {
            ..=64 => Ok(full),
            length => Err(format!(
                "failed to construct FQDN from pod hostname and cluster domain, FQDN {full} is too long (64 characters is the max, {length} characters requested)"
            )),
        },
        (name, _) => Ok(name),
    }
}

/// The content of `/etc/hosts`, for a pod with its current status.
pub(crate) fn hosts(settings: &Settings, pod: &Pod) -> String {
    let mut text = if pod.spec().host_network() {
        let of_node = fs::read_to_string("/etc/hosts").unwrap_or_default();
        format!("# Kubernetes-managed hosts file (host network).\n{of_node}")
    } else {
        let (name, full) = names(settings, pod);
        let names = full.into_iter().chain([name]).collect::<Vec<_>>().join("\t");
        let own: Vec<_> = pod.status().pod_ips().iter().map(|each| format!("{}\t{names}\n", each.ip())).collect();
        format!(
            "# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n\
             fe00::0\tip6-localnet\nfe00::0\tip6-mcastprefix\nfe00::1\tip6-allnodes\nfe00::2\tip6-allrouters\n{}",
            own.concat()
        )
    };
    if !pod.spec().host_aliases().is_empty() {
        text.push_str("\n# Entries added by HostAliases.\n");
    }
    for alias in pod.spec().host_aliases() {
        text.push_str(&format!("{}\t{}\n", alias.ip(), alias.hostnames().iter().collect::<Vec<_>>().join("\t")));
    }
    text
}

/// Adds an option, in place of one of the same name.
fn set_option(options: &mut Vec<String>, option: String) {
    options.retain(|each| each.split(':').next() != option.split(':').next());
    options.push(option);
}

pub(crate) fn parse_resolv_conf(text: &str) -> v1::DnsConfig {
    let mut config = v1::DnsConfig::default();
    for line in text.trim_start_matches('\u{feff}').lines() {
        let mut words = line.split_whitespace().take_while(|word| !word.starts_with(['#', ';']));
        match words.next() {
            Some("nameserver") => config.servers.extend(words.next().map(Into::into)),
            Some("search") => {
                config.searches =
                    words.map(|it| it.trim_end_matches('.').to_owned()).filter(|it| !it.is_empty()).collect();
            }
            Some("options") => words.for_each(|option| set_option(&mut config.options, option.into())),
            _ => {}
        }
    }
    config
}

fn inherited(settings: &Settings) -> Result<v1::DnsConfig, String> {
    let Some(path) = settings.resolv_conf.as_ref().filter(|path| !settings.fake && !path.as_os_str().is_empty()) else {
        return Ok(v1::DnsConfig::default());
    };
    let bytes = fs::read(path).map_err(|error| format!("open {}: {error}", path.display()))?;
    Ok(parse_resolv_conf(&String::from_utf8_lossy(&bytes)))
}

/// A resolver on the node's loopback is out of a pod's reach. Without other servers, those behind systemd-resolved take its
/// place, or else the cluster's DNS, which forwards to it.
fn reachable_servers(servers: Vec<String>, resolved: &Path, cluster_dns: &[String]) -> Vec<String> {
    let without_loopback = |mut servers: Vec<String>| {
        servers.retain(|server| !server.parse::<IpAddr>().is_ok_and(|address| address.is_loopback()));
        Some(servers).filter(|servers| !servers.is_empty())
    };
    without_loopback(servers)
        .or_else(|| without_loopback(parse_resolv_conf(&fs::read_to_string(resolved).ok()?).servers))
        .unwrap_or_else(|| cluster_dns.to_vec())
}

pub(crate) fn wants_cluster_dns(pod: &Pod) -> bool {
    match pod.spec().dns_policy() {
        "None" | "Default" => false,
        "ClusterFirstWithHostNet" => true,
        _ => !pod.spec().host_network(),
    }
}

pub(crate) fn dns(settings: &Settings, pod: &Pod) -> Result<v1::DnsConfig, String> {
    let mut config = if pod.spec().dns_policy() == "None" { v1::DnsConfig::default() } else { inherited(settings)? };
    if wants_cluster_dns(pod) && !settings.cluster_dns.is_empty() {
        let domain = &settings.cluster_domain;
        if !domain.is_empty() {
            let own = vec![format!("{}.svc.{domain}", pod.namespace()), format!("svc.{domain}"), domain.clone()];
            config.searches = [own, config.searches].concat();
        }
        config.servers.clone_from(&settings.cluster_dns);
        config.options = vec!["ndots:5".into()];
    } else if !config.servers.is_empty()
        && !pod.spec().host_network()
        && settings.resolv_conf.as_deref() == Some(Path::new(MACHINE_RESOLV_CONF))
    {
        config.servers = reachable_servers(config.servers, Path::new(RESOLVED_RESOLV_CONF), &settings.cluster_dns);
    }
    if let Some(own) = pod.spec().dns_config() {
        config.servers.extend(own.nameservers().iter().map(Into::into));
        config.searches.extend(own.searches().iter().map(Into::into));
        for option in own.options() {
            let value = option.value().filter(|value| !value.is_empty()).map(|value| format!(":{value}"));
            set_option(&mut config.options, format!("{}{}", option.name(), value.unwrap_or_default()));
        }
    }
    for (list, most) in [(&mut config.servers, SERVERS_MAX), (&mut config.searches, SEARCHES_MAX)] {
        let mut seen = HashSet::new();
        list.retain(|each| seen.insert(each.clone()));
        list.truncate(most);
    }
    // A runtime copies the node's file when it is given nothing.
    if config.servers.is_empty() {
        config.servers.push("127.0.0.1".into());
    }
    Ok(config)
}

pub(crate) fn port_mappings(pod: &Pod) -> Vec<v1::PortMapping> {
    let mapping = |port: &ContainerPort| {
        Some(v1::PortMapping {
            protocol: v1::Protocol::from_str_name(port.protocol()).unwrap_or(v1::Protocol::Tcp).into(),
            container_port: port.container_port().try_into().ok()?,
            host_port: port.host_port().try_into().ok().filter(|port| *port > 0)?,
            host_ip: port.host_ip().into(),
        })
    };
    pod.spec().all_containers().flat_map(|container| container.ports()).filter_map(mapping).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_gets_no_name_server_on_the_nodes_loopback() {
        let resolved = tempfile::NamedTempFile::new().unwrap();
        for (of_node, behind_stub, expected) in [
            ("127.0.0.53", "nameserver 10.0.0.2", "10.0.0.2"),
            ("::1 10.0.0.1", "nameserver 10.0.0.2", "10.0.0.1"),
            ("127.0.0.53", "nameserver 127.0.0.1", "10.0.0.3"),
            ("127.0.0.1", "", "10.0.0.3"),
        ] {
            fs::write(&resolved, behind_stub).unwrap();
            let servers = of_node.split(' ').map(str::to_owned).collect();
            assert_eq!(reachable_servers(servers, resolved.path(), &["10.0.0.3".into()]), [expected], "{of_node}");
        }
    }
}
