//! The settings that hold for all nodes of a cluster. Servers publish theirs in a ConfigMap, and every machine follows that.
//!
//! Each server applies it as a field manager of its own, so an entry lasts while any server sets it. A machine's own flags come
//! first, except for the pool. The data directory has a copy, for a start without a server. Unknown entries are ignored.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use clap::ValueEnum as _;
use fairlead_assembly::NodeFlags;
use fairlead_client::rest::Client;
use fairlead_client::typed::{Api, resource};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::ConfigMap;
use fairlead_typed::well_known::{NETWORK_BACKEND as BACKEND, SETTINGS as CONFIG_MAP};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::error::{During as _, Result};
use crate::flags;
use crate::objects::{self, SYSTEM};
use crate::options::{Common, Part, ServerOptions};
use crate::state::DataDir;

pub(crate) const INTERVAL: Duration = Duration::from_secs(10);
pub(crate) const DEFAULT_DOMAIN: &str = "cluster.local";
pub(crate) const FILE: &str = "settings.json";

/// The backend for k3s's `none`: the operator's CNI provider attaches pods and routes between nodes.
const PROVIDER: &str = "cni";
const DNS: &str = "cluster-dns";
const DOMAIN: &str = "cluster-domain";
const POOL: &str = "load-balancer-pool";
const SERVICES: &str = "service-cidr";
const VOLUMES: &str = "default-local-storage-path";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shared {
    entries: BTreeMap<String, String>,
}

fn manager_of(server: &str) -> String {
    format!("fairlead-server-{server}")
}

async fn read(client: &Client) -> Result<ConfigMap> {
    let map = Api::<ConfigMap>::new(client).within(SYSTEM).get(CONFIG_MAP).await;
    Ok(map.during("read the cluster's settings")?.unwrap_or_default())
}

fn name_of(part: Part) -> String {
    part.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

/// Whether the operator has given the node agent DNS servers, and which domain, by flags or in a KubeletConfiguration.
fn own_dns(options: &Common) -> (bool, Option<String>) {
    let line = options.extra().filter(&|name| ["config", "config-dir", DNS, DOMAIN].contains(&name));
    // The check of the whole command line reports an error.
    let Ok(config) = flags::parse_node(line.over(Vec::new())) else { return (false, None) };
    let pods = config.pod_settings();
    (!pods.cluster_dns.is_empty(), Some(pods.cluster_domain.clone()).filter(|domain| !domain.is_empty()))
}

impl Shared {
    fn get(&self, key: &str) -> Option<&str> {
        self.entries.get(key).map(String::as_str)
    }

    fn set(&mut self, key: &str, value: Option<String>) {
        self.entries.extend(value.map(|value| (key.to_owned(), value)));
    }

    pub(crate) fn of_machine(options: &Common) -> Shared {
        let mut own = Shared::default();
        let backend = options.flannel_backend.as_deref().map(|name| if name == "none" { PROVIDER } else { name });
        own.set(BACKEND, backend.map(|name| name.trim_end_matches("-native").to_owned()));
        own.set(BACKEND, options.extra().value(BACKEND));
        own.set(DOMAIN, own_dns(options).1);
        for part in &options.disable {
            own.set(&format!("disable-{}", name_of(*part)), Some("true".to_owned()));
        }
        own
    }

    pub(crate) fn of_server(options: &ServerOptions, service_cidr: &str) -> Shared {
        let mut own = Shared::default();
        own.set(SERVICES, Some(service_cidr.to_owned()));
        own.set(DNS, options.cluster_dns.map(|address| address.to_string()));
        own.set(DOMAIN, options.cluster_domain.clone());
        own.set(POOL, options.load_balancer_pool.clone());
        own.set(VOLUMES, options.default_local_storage_path.clone());
        Shared::of_machine(&options.common).over(&own)
    }

    pub(crate) fn over(&self, other: &Shared) -> Shared {
        Shared { entries: other.entries.clone().into_iter().chain(self.entries.clone()).collect() }
    }

    /// This machine's settings over its cluster's. The pool is the cluster's, because any server may be elected to assign from it.
    fn within(&self, cluster: &Shared) -> Shared {
        let mut resolved = self.over(cluster);
        resolved.set(POOL, cluster.pool().map(str::to_owned));
        resolved
    }

    pub(crate) fn pool(&self) -> Option<&str> {
        self.get(POOL)
    }

    /// An entry that two servers have set differently belongs to the later one alone, and goes when that drops it.
    pub(crate) fn has_keys_of(&self, own: &Shared) -> bool {
        own.entries.keys().all(|key| self.entries.contains_key(key))
    }

    /// Like [`Self::within`], and logs what the operator may not expect.
    pub(crate) fn resolve(&self, cluster: &Shared) -> Shared {
        for (setting, own) in &self.entries {
            if let Some(cluster) = cluster.get(setting).filter(|value| value != own) {
                tracing::warn!(setting, own, cluster, "this machine differs from its cluster");
            }
        }
        let resolved = self.within(cluster);
        if self.get(DNS).is_some() && resolved.runs(Part::Dns) {
            tracing::warn!("--cluster-dns has no effect without --disable=dns");
        }
        resolved
    }

    /// Resolves `current` anew, and returns whether it has changed.
    pub(crate) fn update(&self, current: &RefCell<Shared>, cluster: Option<Shared>) -> bool {
        let Some(cluster) = cluster.filter(|cluster| self.within(cluster) != *current.borrow()) else { return false };
        tracing::info!(settings = ?cluster.entries, "the cluster's settings have changed");
        current.replace(self.resolve(&cluster));
        true
    }

    /// Why nodes would reject the network backend.
    pub(crate) fn backend_error(&self) -> Option<String> {
        let backend = self.get(BACKEND).filter(|backend| *backend != PROVIDER)?;
        let mut flags = flags::common_node("/".as_ref(), "node", None);
        flags.set("network", "true").set("cluster-cidr", crate::setup::CLUSTER_CIDR).set(BACKEND, backend);
        flags::parse_node(flags.args()).err().map(|error| error.to_string())
    }

    pub(crate) fn runs(&self, part: Part) -> bool {
        self.get(&format!("disable-{}", name_of(part))) != Some("true")
    }

    pub(crate) fn domain(&self) -> &str {
        self.get(DOMAIN).unwrap_or(DEFAULT_DOMAIN)
    }

    /// By convention a cluster's DNS Service has the tenth address.
    fn dns_service(&self) -> Option<String> {
        let tenth = || Some(self.get(SERVICES)?.parse::<IpNet>().ok()?.hosts().nth(9)?.to_string());
        self.get(DNS).map(str::to_owned).or_else(tenth)
    }

    pub(crate) fn add_to(&self, flags: &mut NodeFlags, data: &DataDir, cluster_cidr: &str, options: &Common) {
        if self.runs(Part::LocalStorage) {
            flags.local_volumes(&data.file(self.get(VOLUMES).unwrap_or("volumes")));
        }
        let service = self.dns_service().filter(|_| !self.runs(Part::Dns) && !own_dns(options).0);
        if service.is_some() || self.get(DOMAIN).is_some() {
            flags.set(DOMAIN, self.domain());
        }
        if let Some(address) = service {
            flags.set(DNS, &address);
        }
        let extra = options.extra();
        let is_cri = extra.has("container-runtime-endpoint") || extra.value("runtime").is_some_and(|it| it == "cri");
        if self.get(BACKEND) == Some(PROVIDER) && !is_cri {
            flags.set("cni-conf-dir", "/etc/cni/net.d");
        }
        if self.runs(Part::Network) {
            flags.set("network", "true").set("cluster-cidr", cluster_cidr);
            match self.get(BACKEND) {
                Some(PROVIDER) => flags.set(BACKEND, "none").set("network-disable", "masquerade"),
                backend => flags.set(BACKEND, backend.unwrap_or("vxlan")),
            };
            for part in [Part::Proxy, Part::Policy, Part::Dns, Part::Ingress].into_iter().filter(|it| !self.runs(*it)) {
                flags.set("network-disable", &name_of(part));
            }
        }
    }

    /// The cluster's settings, as this machine has last read them.
    pub(crate) fn saved(data: &DataDir) -> Result<Shared> {
        Ok(data.read_json(FILE)?.unwrap_or_default())
    }

    /// Reads and saves the cluster's settings. `None` if it has none, as while its servers run an older release.
    pub(crate) async fn fetch(data: &DataDir, client: &Client) -> Result<Option<Shared>> {
        let map = match Api::<ConfigMap>::new(client).within(SYSTEM).get(CONFIG_MAP).await {
            Err(error) if error.status().is_some_and(|status| status.code == 403) => None,
            map => map.during("read the cluster's settings")?,
        };
        let Some(map) = map else { return Ok(None) };
        let entries = map.data().iter().map(|(key, value)| (key.to_owned(), value.to_owned()));
        let cluster = Shared { entries: entries.collect() };
        data.write_json(FILE, &cluster).map(|()| Some(cluster))
    }

    pub(crate) async fn publish(&self, client: &Client, server: &str) -> Result<()> {
        let mut map = ConfigMap::named(SYSTEM, CONFIG_MAP);
        for (key, value) in &self.entries {
            map.data_mut().insert(key.clone(), value.as_str());
        }
        objects::let_nodes_read(client, CONFIG_MAP).await?;
        let (api, manager) = (client.api(&resource::<ConfigMap>()), manager_of(server));
        api.apply(&map.into_object(), &manager, true).await.map(drop).during("publish the cluster's settings")
    }

    pub(crate) async fn has_any_of(client: &Client, server: &str) -> Result<bool> {
        let map = read(client).await?;
        Ok(map.meta().managed_fields().iter().any(|entry| entry.manager() == manager_of(server)))
    }

    /// Removes the entries that only this server has set, and returns them as `KEY=VALUE`.
    pub(crate) async fn withdraw(client: &Client, server: &str) -> Result<Vec<String>> {
        let before = read(client).await?;
        Shared::default().publish(client, server).await?;
        let after = read(client).await?;
        let gone = before.data().iter().filter(|(key, _)| after.data().get(key).is_none());
        Ok(gone.map(|(key, value)| format!("{key}={value}")).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::token::Role;

    #[test]
    fn an_agent_takes_the_servers_settings_unless_it_has_its_own() {
        let temporary = tempfile::TempDir::new().unwrap();
        let data = DataDir::open(temporary.path(), Role::Agent).unwrap();
        let config = "{apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration, clusterDNS: [10.0.0.53]}";
        data.write("config", config).unwrap();
        let with_file = format!(" --kubelet-arg=config={}", data.file("config").display());
        for (server, agent, flag, is_set) in [
            ("--flannel-backend=wireguard-native", "", "--network-backend=wireguard", true),
            ("--kubelet-arg=network-backend=bgp", "", "--network-backend=bgp", true),
            ("--flannel-backend=host-gw", " --flannel-backend=vxlan", "--network-backend=vxlan", true),
            ("--flannel-backend=none", "", "--cni-conf-dir=", true),
            ("--disable=coredns", "", "--cluster-dns=10.96.0.10", true),
            ("--disable=coredns", &with_file, "--cluster-dns=", false),
            ("--cluster-dns=10.96.0.10", "", "--cluster-dns=", false),
            ("--kubelet-arg=cluster-domain=a.test", "", "--cluster-domain=a.test", true),
            ("--disable=local-storage", "", "--local-volume-dir=", false),
            ("--default-local-storage-path=/a", "", "--local-volume-dir=/a", true),
        ] {
            let cluster = Shared::of_server(&ServerOptions::of_line(&format!("server {server}")), "10.96.0.0/12");
            let (options, mut flags) = (ServerOptions::of_line(&format!("agent{agent}")).common, NodeFlags::default());
            Shared::of_machine(&options).over(&cluster).add_to(&mut flags, &data, "10.42.0.0/16", &options);
            assert_eq!(flags.strings().iter().any(|it| it.starts_with(flag)), is_set, "{server}{agent}: {flags:?}");
        }
    }

    #[test]
    fn every_server_assigns_from_the_clusters_pool() {
        let of = |flags: &str| Shared::of_server(&ServerOptions::of_line(&format!("server{flags}")), "10.96.0.0/12");
        let (first, second, none) =
            (of(" --load-balancer-pool=192.0.2.1"), of(" --load-balancer-pool=192.0.2.2"), of(""));
        for own in [&first, &second, &none] {
            // Servers of 0.6.0 publish no pool.
            let current = RefCell::new(own.resolve(&none));
            assert_eq!(current.borrow().pool(), own.pool());
            own.update(&current, Some(second.clone()));
            assert_eq!(current.borrow().pool(), Some("192.0.2.2"));
            assert!(!own.update(&current, Some(second.clone())));
        }
    }
}
