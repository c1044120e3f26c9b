//! The settings of the pod network and of the built-in network.

use std::net::Ipv4Addr;

use fairlead_cni::Attachment;
use fairlead_net::{Backend, DNS_ADDRESS, Options, Settings};
use ipnet::IpNet;

use super::RuntimeChoice;
use super::values::{Values, invalid};

const PARTS: [&str; 6] = ["proxy", "announce", "policy", "dns", "ingress", "masquerade"];
/// The flags that mean nothing without `--network`.
const DEPENDENT: [&str; 10] = [
    "cluster-cidr",
    "network-backend",
    "network-disable",
    "network-mtu",
    "bgp-as",
    "bgp-peer",
    "ingress-address",
    "ingress-http-port",
    "ingress-https-port",
    "ingress-trusted-proxy",
];
const DEFAULT_DOMAIN: &str = "cluster.local";

pub(super) fn attachment(values: &Values, runtime: &RuntimeChoice) -> Result<Attachment, String> {
    let is_embedded = matches!(runtime, RuntimeChoice::Embedded { .. });
    if let Some(id) = ["pod-interface", "cni-conf-dir"].into_iter().find(|id| !is_embedded && !values.is_default(id)) {
        return Err(invalid(id, "needs --runtime=embedded; another runtime attaches its pods itself"));
    }
    let bin_dirs = values.list("cni-bin-dir").into_iter().filter_map(|path| std::path::absolute(path).ok()).collect();
    match (values.choice("pod-interface", &["", "routed", "bridge"])?, values.path("cni-conf-dir")) {
        ("", Some(conf_dir)) => Ok(Attachment::Plugins { conf_dir, bin_dirs }),
        (_, Some(_)) => Err(invalid("pod-interface", "cannot be used with --cni-conf-dir")),
        _ if !values.is_default("cni-bin-dir") => Err(invalid("cni-bin-dir", "needs --cni-conf-dir")),
        ("routed", _) => Ok(Attachment::Routed),
        ("", _) if values.is_on("network") && is_embedded => Ok(Attachment::Routed),
        _ => Ok(Attachment::Bridge),
    }
}

/// `None` without `--network`. With DNS, `pods` are pointed at it unless they have other servers.
pub(super) fn settings(
    values: &Values,
    runtime: &RuntimeChoice,
    pods: &mut fairlead_pods::Settings,
) -> Result<Option<Settings>, String> {
    if !values.is_on("network") {
        return DEPENDENT
            .into_iter()
            .find(|id| !values.is_default(id))
            .map_or(Ok(None), |id| Err(invalid(id, "needs --network")));
    }
    let disabled = values.list("network-disable");
    if let Some(part) = disabled.iter().find(|part| !PARTS.contains(&part.as_str())) {
        return Err(invalid("network-disable", format!("{part:?} is not one of {PARTS:?}")));
    }
    let runs = |part: &str| disabled.iter().all(|each| each != part);
    match runtime {
        RuntimeChoice::Fake => return Err(invalid("network", "fake nodes have no network")),
        // Such a runtime would start a pod before its policies are in force.
        RuntimeChoice::Cri { .. } if runs("policy") => {
            return Err(invalid("network", "NetworkPolicy needs --runtime=embedded; add --network-disable=policy"));
        }
        _ if pods.standalone => return Err(invalid("network", "needs --kubeconfig")),
        _ => {}
    }
    let cluster_cidrs: Vec<IpNet> = values.parsed_list("cluster-cidr")?.iter().map(IpNet::trunc).collect();
    let ([IpNet::V4(cluster_cidr)] | [IpNet::V4(cluster_cidr), IpNet::V6(_)] | [IpNet::V6(_), IpNet::V4(cluster_cidr)]) =
        cluster_cidrs[..]
    else {
        return Err(invalid("cluster-cidr", "--network needs one IPv4 range, and takes one IPv6 range beside it"));
    };
    let name = backend_name(values)?;
    let backend = Backend::NAMED.into_iter().find(|(each, _)| *each == name).map_or(Backend::None, |(_, it)| it);
    if let Some(id) = ["bgp-as", "bgp-peer"].into_iter().find(|id| backend != Backend::Bgp && !values.is_default(id)) {
        return Err(invalid(id, "needs --network-backend=bgp"));
    }
    if runs("dns") && pods.cluster_dns.is_empty() {
        pods.cluster_dns.push(DNS_ADDRESS.to_string());
    }
    if runs("dns") && pods.cluster_domain.is_empty() {
        DEFAULT_DOMAIN.clone_into(&mut pods.cluster_domain);
    }
    let bgp_as = values.number("bgp-as", 1, u32::MAX.into())?;
    let ports = (values.number("ingress-http-port", 1, 65_535)?, values.number("ingress-https-port", 1, 65_535)?);
    Ok(Some(Settings {
        cluster_cidrs,
        cluster_cidr,
        backend,
        mtu: (!values.is_default("network-mtu")).then(|| values.number("network-mtu", 576, 65_485)).transpose()?,
        bgp_as,
        bgp_peers: values.list("bgp-peer").iter().map(|peer| bgp_peer(peer, bgp_as)).collect::<Result<_, _>>()?,
        masquerade: runs("masquerade"),
        proxy: runs("proxy"),
        announce: runs("announce"),
        policy: runs("policy"),
        dns_domain: runs("dns").then(|| pods.cluster_domain.clone()),
        resolv_conf: pods.resolv_conf.clone(),
        ingress_address: values.parsed("ingress-address")?,
        ingress_ports: runs("ingress").then_some(ports),
    }))
}

fn backend_name(values: &Values) -> Result<&str, String> {
    values.choice("network-backend", &[&Backend::NAMED.map(|(name, _)| name)[..], &["wireguard"]].concat())
}

pub(super) fn options(values: &Values, root_dir: &std::path::Path) -> Result<Options, String> {
    let mut options = Options::default();
    options.root_dir = Some(root_dir.to_owned());
    options.trusted_proxies = values.parsed_list("ingress-trusted-proxy")?;
    options.wireguard = backend_name(values)? == "wireguard";
    Ok(options)
}

fn bgp_peer(text: &str, own_as: u32) -> Result<(Ipv4Addr, u32), String> {
    let (address, asn) =
        text.split_once('=').map_or((text, Some(own_as)), |(address, asn)| (address, asn.parse().ok()));
    let peer = address.parse().ok().zip(asn.filter(|asn| *asn != 0));
    peer.ok_or_else(|| invalid("bgp-peer", format!("{text:?} must have the form IPv4[=AS]")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, Request, parse};

    const ON: &str = "--network --kubeconfig=k --cluster-cidr=10.42.0.0/16";

    fn config(line: &str) -> Result<Box<Config>, String> {
        match parse(line.split_whitespace()).map_err(|error| error.to_string())? {
            Request::Run(config, _) => Ok(config),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_network_is_off_unless_requested_and_then_provides_dns() {
        let off = config("").unwrap();
        assert!(off.network.is_none() && off.pods.cluster_dns.is_empty() && off.attachment == Attachment::Bridge);
        let on = config(&format!("{ON} --network-backend=bgp --bgp-peer=192.0.2.1,192.0.2.2=65000")).unwrap();
        assert_eq!(
            (&on.pods.cluster_dns[..], &on.attachment),
            (&["169.254.20.10".to_owned()][..], &Attachment::Routed)
        );
        assert_eq!(on.network.unwrap().bgp_peers, [([192, 0, 2, 1].into(), 64_512), ([192, 0, 2, 2].into(), 65_000)]);
        assert!(config(&format!("{ON} --network-backend=wireguard")).unwrap().network_options.wireguard);
        let announces = |flags| config(&format!("{ON} {flags}")).unwrap().network.unwrap().announce;
        assert!(announces("") && !announces("--network-disable=announce --network-disable=ingress"));
        assert!(config(&format!("{ON} --network-disable=dns")).unwrap().pods.cluster_dns.is_empty());
    }

    #[test]
    fn flags_that_cannot_take_effect_are_rejected() {
        for (line, message) in [
            ("--network-backend=ipip".to_owned(), "needs --network"),
            ("--network --kubeconfig=k".to_owned(), "one IPv4 range"),
            ("--cni-conf-dir=d --pod-interface=routed".to_owned(), "cannot be used with"),
            ("--cni-conf-dir=d --runtime=cri".to_owned(), "needs --runtime=embedded"),
            (format!("{ON} --runtime=fake"), "fake nodes have no network"),
            (format!("{ON} --runtime=cri"), "--network-disable=policy"),
            (format!("{ON} --network-disable=routes"), "is not one of"),
            (format!("{ON} --network-mtu=100"), "must be from 576"),
            (format!("{ON} --bgp-as=1"), "needs --network-backend=bgp"),
            (format!("{ON} --network-backend=bgp --bgp-peer=router"), "IPv4[=AS]"),
        ] {
            assert!(config(&line).unwrap_err().contains(message), "{line}");
        }
    }
}
