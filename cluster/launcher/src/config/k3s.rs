//! The keys of k3s's configuration file that are no flags of ours: translated, accepted without effect, or rejected.
//!
//! A key is rejected if going on without it would drop a protection, or give a machine another role. Source of the names: k3s's
//! `pkg/cli/cmds/{server,agent}.go`.

use std::net::IpAddr;

use super::file::{Settings, switch};
use super::schedule::{self, Counts};
use crate::{archive, host};

/// A key, and the key and the prefix under which each of its values is passed on.
const PASSED: [(&str, &str, &str); 9] = [
    ("service-node-port-range", "kube-apiserver-arg", "service-node-port-range="),
    ("kube-controller-arg", "kube-controller-manager-arg", ""),
    ("etcd-snapshot-dir", "etcd-arg", "backup-dir="),
    ("node-external-ip", "kubelet-arg", "node-external-ip="),
    ("resolv-conf", "kubelet-arg", "resolv-conf="),
    ("container-runtime-endpoint", "kubelet-arg", "container-runtime-endpoint="),
    ("image-service-endpoint", "kubelet-arg", "image-service-endpoint="),
    ("image-credential-provider-bin-dir", "kubelet-arg", "image-credential-provider-bin-dir="),
    ("image-credential-provider-config", "kubelet-arg", "image-credential-provider-config="),
];

/// A switch, and the key and the value that it stands for.
const SWITCHES: [(&str, &str, &str); 4] = [
    ("disable-kube-proxy", "disable", "proxy"),
    ("disable-network-policy", "disable", "policy"),
    ("etcd-disable-snapshots", "etcd-arg", "backup-dir="),
    ("protect-kernel-defaults", "kubelet-arg", "protect-kernel-defaults=true"),
];

/// Keys, and why they have no effect.
const IGNORED: [(&str, &str); 14] = [
    (
        "debug v vmodule log alsologtostderr enable-pprof supervisor-metrics",
        "logs and metrics are set for each component",
    ),
    ("advertise-address", "a server advertises its node-ip"),
    ("tls-san-security", "the certificate never takes names from requests"),
    ("egress-selector-mode", "the apiserver connects to nodes and pods directly"),
    ("lb-server-port disable-apiserver-lb", "an agent reaches the servers through port 6444"),
    ("disable-helm-controller helm-job-image helm-controller-arg", "there is no Helm controller"),
    (
        "disable-cloud-controller kube-cloud-controller-manager-arg kube-cloud-controller-arg servicelb-namespace",
        "nodes need no cloud controller, and servicelb has no pods",
    ),
    ("etcd-snapshot-name etcd-snapshot-reconcile-interval", "backups have one name and form"),
    ("etcd-snapshot-compress snapshot-compress", "the archive is always compressed, and local backups never are"),
    (
        "pause-image snapshotter system-default-registry airgap-extra-registry prefer-bundled-bin nonroot-devices embedded-registry",
        "it is for k3s's bundled programs and images",
    ),
    ("flannel-ipv6-masq kube-proxy-arg", "the built-in network has neither flannel nor kube-proxy"),
    ("with-node-id node-internal-dns node-external-dns", "a node is known by its node-name alone"),
    ("secrets-encryption-provider", "Secrets are encrypted with secretbox"),
    ("kine-tls", "there is no SQL store"),
];

/// Keys that k3s takes as unset if they are empty, as templates leave them.
const OPTIONAL: &str = "write-kubeconfig write-kubeconfig-mode write-kubeconfig-group node-name node-ip node-label node-taint \
    tls-san flannel-iface cluster-dns cluster-domain default-local-storage-path private-registry etcd-snapshot-retention";
/// What users disable in k3s, or try to, and is no part of ours.
const NOT_INSTALLED: &str = "metrics-server runtimes ccm cloud-controller helm-controller traefik-crd";

const IPV6: &str = "IPv6";
const ONE_ADDRESS: &str = "listening on chosen addresses only";

/// Keys, the values with which they ask for nothing, and the feature that they otherwise ask for.
const ABSENT: [(&str, &str, &str); 10] = [
    ("selinux", "", "SELinux confinement"),
    ("rootless", "", "a rootless node"),
    ("bind-address", "0.0.0.0", ONE_ADDRESS),
    ("https-listen-port advertise-port supervisor-port", "6443 0", "another port for the API"),
    ("vpn-auth vpn-auth-file", "", "the Tailscale integration"),
    ("flannel-external-ip", "", "pod traffic over external addresses"),
    ("flannel-conf flannel-cni-conf", "", "flannel's own configuration"),
    ("docker default-runtime", "runc crun", "a choice of bundled runtimes"),
    (
        "disable-etcd disable-apiserver disable-controller-manager disable-scheduler",
        "",
        "a server with only some components",
    ),
    ("cluster-reset cluster-reset-restore-path", "", "a reset from the configuration file"),
];

/// What a key comes to.
#[derive(Default)]
pub(super) struct Translation {
    /// Keys with their values. One that k3s does not have either is here unchanged.
    pub(super) keys: Vec<(String, Vec<String>)>,
    pub(super) warnings: Vec<String>,
}

impl Translation {
    fn to(key: &str, values: Vec<String>) -> Translation {
        Translation { keys: vec![(key.to_owned(), values)], warnings: Vec::new() }
    }

    fn ignored(key: &str, why: &str) -> Translation {
        Translation { keys: Vec::new(), warnings: vec![format!("{key} has no effect: {why}")] }
    }
}

fn absent(key: &str, feature: &str) -> String {
    format!("{key} asks for {feature}, which is absent; see docs/moving-from-k3s.md#absent-features")
}

fn items(values: &[String]) -> impl Iterator<Item = &str> {
    values.iter().flat_map(|value| value.split(',')).map(str::trim).filter(|item| !item.is_empty())
}

fn lists(words: &str, word: &str) -> bool {
    words.split(' ').any(|each| each == word)
}

pub(super) fn translate(key: &str, values: &[String], all: &Settings) -> Result<Translation, String> {
    let (value, is_off) = (values.join(","), values.concat().is_empty() || switch(key, values) == Ok(false));
    if let Some(translation) = special(key, values, all)? {
        Ok(translation)
    } else if let Some((_, to, prefix)) = PASSED.iter().find(|(name, ..)| *name == key) {
        let passed = values.iter().filter(|value| !value.is_empty()).map(|value| format!("{prefix}{value}"));
        let mut translation = Translation::to(to, passed.collect());
        if key == "node-external-ip" {
            translation.keys.push(("tls-san".to_owned(), items(values).map(str::to_owned).collect()));
        }
        Ok(translation)
    } else if let Some((_, to, value)) = SWITCHES.iter().find(|(name, ..)| *name == key) {
        Ok(Translation::to(to, Vec::from_iter(switch(key, values)?.then(|| (*value).to_owned()))))
    } else if let Some((_, why)) = IGNORED.iter().find(|(keys, _)| lists(keys, key)) {
        Ok(Translation::ignored(key, why))
    } else if let Some((_, harmless, feature)) = ABSENT.iter().find(|(keys, ..)| lists(keys, key)) {
        if is_off || lists(harmless, &value) { Ok(Translation::default()) } else { Err(absent(key, feature)) }
    } else {
        Ok(Translation::to(key, values.to_vec()))
    }
}

/// The keys whose meaning depends on their values, or on other keys.
fn special(key: &str, values: &[String], all: &Settings) -> Result<Option<Translation>, String> {
    let value = values.join(",");
    let is_for_backups = key.starts_with("etcd-snapshot-") || key == "etcd-disable-snapshots";
    Ok(Some(match key {
        _ if value.is_empty() && lists(OPTIONAL, key) => Translation::default(),
        "cluster-cidr" | "service-cidr" | "cluster-dns" | "node-ip" if value.contains(':') => {
            return Err(absent(key, IPV6));
        }
        "kube-proxy-arg" if value.contains("nodeport") => return Err(absent(key, ONE_ADDRESS)),
        "cluster-init" if all.last("server").is_some() => Translation::ignored(key, "this server joins another"),
        "etcd-s3-endpoint" if values.is_empty() => Translation::to(key, vec![value]),
        _ if value.is_empty() && key.starts_with("etcd-s3") && key != "etcd-s3-endpoint" => Translation::default(),
        _ if is_for_backups && all.last("datastore-endpoint").is_some() => {
            Translation::ignored(key, "an external store has its own backups")
        }
        "etcd-snapshot-retention" => {
            let count = archive::retention(&value).map_err(|_| format!("{key} must be a number"))?;
            Translation::to("etcd-arg", vec![format!("backup-retention={count}")])
        }
        "etcd-snapshot-schedule-cron" => of_schedule(key, &value, all),
        "tls-san" => Translation::to(key, items(values).map(str::to_owned).collect()),
        "disable" => {
            let (ignored, parts): (Vec<_>, Vec<_>) =
                items(values).map(str::to_owned).partition(|part| lists(NOT_INSTALLED, part));
            let warning = |part| format!("disable: {part} has no effect: none is installed, and your own can be");
            Translation { warnings: ignored.iter().map(warning).collect(), ..Translation::to(key, parts) }
        }
        "flannel-iface" => {
            let addresses = host::interface_addresses(&value).map_err(|error| format!("{key}: {error}"))?;
            on_interface(&addresses, all.last("node-ip").filter(|it| !it.is_empty()))
                .map_err(|problem| format!("{key}: {value} {problem}"))?
        }
        _ => return Ok(None),
    }))
}

/// Pod traffic uses the node's address, so that must be on the interface, which may be the only private or encrypted one.
fn on_interface(addresses: &[IpAddr], node_ip: Option<&str>) -> Result<Translation, &'static str> {
    match (node_ip, addresses.first()) {
        (_, None) => Err("has no IPv4 address"),
        (None, Some(first)) => Ok(Translation::to("node-ip", vec![first.to_string()])),
        (Some(given), _) if addresses.iter().any(|address| address.to_string() == given) => Ok(Translation::default()),
        _ => Err("lacks the address in node-ip, which carries pod traffic"),
    }
}

fn of_schedule(key: &str, cron: &str, all: &Settings) -> Translation {
    let flags = all.store_flags();
    if flags.has("backup-interval") {
        return Translation::ignored(key, "the store's backup-interval replaces it");
    }
    let count = |flag: &str, key: &str| {
        let own = flags.value(flag).and_then(|text| text.parse().ok()).filter(|count| *count > 0);
        own.or_else(|| archive::retention(all.last(key)?).ok())
    };
    let local = count("backup-retention", "etcd-snapshot-retention").unwrap_or(schedule::COUNT_DEFAULT);
    let counts = Counts { local, archive: count("archive-retention", "etcd-s3-retention").unwrap_or(local) };
    match schedule::interval(cron, counts) {
        Ok(interval) => Translation {
            warnings: vec![format!("{key} becomes an interval: {}", counts.describe(interval))],
            ..Translation::to("etcd-arg", vec![format!("backup-interval={}", schedule::flag_value(interval))])
        },
        Err(error) => Translation::ignored(key, &format!("{error}; {}", counts.describe(schedule::INTERVAL_DEFAULT))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_each_absent_feature() {
        let (_, section) =
            include_str!("../../../../docs/moving-from-k3s.md").split_once("## Absent features").unwrap();
        for (keys, _, feature) in ABSENT.into_iter().chain([("cluster-cidr", "", IPV6)]) {
            let row = section.lines().find(|row| row.starts_with(&format!("| {feature} |"))).expect(feature);
            assert!(keys.split(' ').all(|key| row.contains(&format!("`{key}`"))), "{row}");
        }
    }

    #[test]
    fn pod_traffic_stays_on_the_chosen_interface() {
        let addresses = [[10, 0, 0, 1].into(), [10, 0, 0, 2].into()];
        assert_eq!(on_interface(&addresses, None).unwrap().keys[0].1, ["10.0.0.1"]);
        assert!(on_interface(&addresses, Some("10.0.0.2")).unwrap().keys.is_empty());
        assert!(on_interface(&addresses, Some("192.0.2.1")).is_err() && on_interface(&[], None).is_err());
    }
}
