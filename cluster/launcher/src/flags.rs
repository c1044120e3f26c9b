//! The command lines of the components. The operator's extra flags replace ours.
//!
//! The `common_` functions have the flags that upstream's programs take too, for servers and for `fairlead components`.

use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use fairlead_assembly::{ApiserverFlags, Component, ManagerFlags, NodeFlags, PairFiles, StoreFlags};
use fairlead_pki::MEMBER_NAME;

use crate::certificates::{BOOTSTRAP_KUBECONFIG, FRONT_PROXY_USER, signer_file};
use crate::config::shared::Shared;
use crate::datastore::Datastore;
use crate::error::{During as _, Error, Result};
use crate::host::{LOOPBACK, PEER_PORT, STORE_METRICS_PORT, STORE_PORT, https, unspecified};
use crate::objects::SERVER_LABEL;
use crate::options::{Common, ServerOptions};
use crate::secrets::{Ca, Secrets};
use crate::state::{DataDir, STORE, ServerState, Stage};
use crate::{archive, encryption};

/// The node agent's client certificate and key.
pub(crate) const NODE_IDENTITY: &str = "pki/node/kubelet-client-current.pem";

fn pair(data: &DataDir, stem: &str) -> PairFiles {
    PairFiles::new(&data.file("pki"), stem)
}

pub(crate) fn store(data: &DataDir, state: &ServerState, secrets: &Secrets, options: &ServerOptions) -> Vec<OsString> {
    let (clients, peers) = (https(state.address, STORE_PORT), https(state.address, PEER_PORT));
    let (members, cluster_state) = match &state.stage {
        Stage::Joining(learner) => (learner.initial_cluster.clone(), "existing"),
        _ => (format!("{}={peers}", state.name), "new"),
    };
    let metrics = [LOOPBACK].into_iter().chain(options.etcd_expose_metrics.then_some(state.address));
    let metrics: Vec<_> =
        metrics.map(|address| format!("http://{}", SocketAddr::new(address, STORE_METRICS_PORT))).collect();
    let mut flags = StoreFlags::default();
    if let Some(location) = options.archive.location() {
        flags.set("archive-to", &location);
        if let Some(count) = options.archive.retention() {
            flags.set("archive-retention", &count.to_string());
        }
    }
    if let Some(path) = archive::location(options).and(archive::key_file(options)) {
        flags.file("archive-key-file", &path);
    }
    let ours = flags
        .set("name", &state.name)
        .data_dir(&data.file(STORE))
        .file("backup-dir", &data.file("backups"))
        .client_url(&clients)
        .peer_url(&peers)
        .set("listen-metrics-urls", &metrics.join(","))
        .initial_cluster(&members)
        .set("initial-cluster-state", cluster_state)
        .set("initial-cluster-token", &hex::encode(&secrets.token().derive("store").as_ref()[..8]))
        .mutual_tls(&pair(data, "store"), &data.file("pki/store-ca.crt"))
        .set("peer-cert-allowed-cn", MEMBER_NAME)
        // Only servers have certificates of this CA, and one with several addresses may connect from any of them.
        .set("peer-skip-client-san-verification", "true")
        .set("log-format", "console")
        .args();
    options.extra(Component::Store).over(ours)
}

pub(crate) fn common_apiserver(pki: &Path, address: IpAddr, secrets: &Secrets, store: &Datastore) -> ApiserverFlags {
    let pair = |stem| PairFiles::new(pki, stem);
    store
        .apiserver_flags()
        .bind(unspecified(address))
        .advertise(address)
        .service_cidr(&secrets.service_cidr)
        .cert_dir(pki)
        .tls(&pair("apiserver"), &pki.join("ca.crt"))
        .service_accounts("https://kubernetes.default.svc.cluster.local", pki)
        .authorization()
        .joining_nodes()
        .node_connections("InternalIP", &pki.join("node-ca.crt"))
        .pair("kubelet-client-certificate", "kubelet-client-key", &pair("node-client"))
        .front_proxy(FRONT_PROXY_USER, &pair("front-proxy-client"), &pki.join("front-proxy-ca.crt"))
        .clone()
}

pub(crate) fn apiserver(
    data: &DataDir,
    state: &ServerState,
    secrets: &Secrets,
    options: &ServerOptions,
) -> Vec<OsString> {
    let mut flags = common_apiserver(&data.file("pki"), state.address, secrets, &state.datastore(data));
    // Time for the nodes' proxies to stop sending connections for the Service `kubernetes` here.
    flags.set("shutdown-delay-duration", "1s");
    if secrets.is_hub {
        // Only the members have the classes that say whether a claim may grow.
        flags.set("disable-admission-plugins", "PersistentVolumeClaimResize");
    }
    if state.external().is_some() {
        flags.set("etcd-require-majority", "true");
    }
    if encryption::is_configured(secrets, options) {
        flags.file(encryption::FLAG, &data.file(encryption::CONFIG)).set(encryption::RELOAD_FLAG, "true");
    }
    options.extra(Component::Apiserver).over(flags.journal_dir(&data.file("journal")).args())
}

pub(crate) fn common_manager(pki: &Path, name: &str) -> ManagerFlags {
    let kubeconfig = pki.join(format!("{name}.kubeconfig"));
    ManagerFlags::default()
        .kubeconfig(&kubeconfig)
        .bind_loopback()
        .delegated_auth(&kubeconfig, &pki.join("ca.crt"))
        .clone()
}

pub(crate) fn common_controllers(pki: &Path, secrets: &Secrets) -> ManagerFlags {
    let mut flags = common_manager(pki, "controllers");
    if secrets.is_hub {
        flags.federation_hub();
    } else {
        flags.joining_nodes();
    }
    flags
        .separate_identities()
        .service_accounts(pki)
        .cluster_cidr(&secrets.cluster_cidr)
        .service_cidr(&secrets.service_cidr);
    flags
}

pub(crate) fn controllers(data: &DataDir, secrets: &Secrets, options: &ServerOptions) -> Vec<OsString> {
    let mut flags = common_controllers(&data.file("pki"), secrets);
    for (signer, ca) in
        [("kubelet-client", Ca::Kubernetes), ("kube-apiserver-client", Ca::Kubernetes), ("kubelet-serving", Ca::Nodes)]
    {
        flags.file(&format!("cluster-signing-{signer}-cert-file"), &data.file(signer_file(ca)));
        flags.file(&format!("cluster-signing-{signer}-key-file"), &pair(data, ca.name()).key);
    }
    flags.set("cluster-signing-duration", &format!("{}s", options.certificate_lifetime.as_secs()));
    options.extra(Component::Controllers).over(flags.args())
}

pub(crate) fn scheduler(data: &DataDir, options: &ServerOptions) -> Vec<OsString> {
    options.extra(Component::Scheduler).over(common_manager(&data.file("pki"), "scheduler").args())
}

/// A hub has no scheduler, whose port these controllers take.
pub(crate) fn federation(data: &DataDir, options: &ServerOptions) -> Vec<OsString> {
    let ours = ManagerFlags::default()
        .kubeconfig(&data.file("pki/federation.kubeconfig"))
        .set("secure-port", "10259")
        .file("client-ca-file", &data.file("pki/ca.crt"))
        .args();
    options.extra(Component::Federation).over(ours)
}

pub(crate) fn cloud(data: &DataDir, secrets: &Secrets, pool: Option<&str>) -> Vec<OsString> {
    let (flag, value) = pool.map_or(("load-balancer-node-addresses", "true"), |pool| ("load-balancer-pool", pool));
    common_manager(&data.file("pki"), "cloud")
        .set(flag, value)
        .cluster_cidr(&secrets.cluster_cidr)
        .service_cidr(&secrets.service_cidr)
        .args()
}

/// What the node agent needs to know about its machine and its cluster.
pub(crate) struct Node<'a> {
    pub(crate) name: &'a str,
    pub(crate) address: Option<IpAddr>,
    pub(crate) cluster_cidr: &'a str,
    /// `None` on a server.
    pub(crate) agent_id: Option<&'a str>,
    pub(crate) shared: &'a Shared,
}

pub(crate) fn common_node(pki: &Path, name: &str, address: Option<IpAddr>) -> NodeFlags {
    let mut flags = NodeFlags::default();
    if let Some(address) = address {
        flags.node_ip(address);
    }
    flags
        .name(name)
        .kubeconfig(&pki.join("node.kubeconfig"))
        .client_ca(&pki.join("ca.crt"))
        .token_authentication()
        .allow_swap();
    flags
}

pub(crate) fn nodeagent(data: &DataDir, node: &Node<'_>, options: &Common) -> Vec<OsString> {
    let mut flags = common_node(&data.file("pki"), node.name, node.address);
    let role = node.agent_id.is_none().then(|| format!("{SERVER_LABEL}=true"));
    let labels: Vec<_> = options.node_label.iter().cloned().chain(role).collect();
    for (flag, values) in [("node-labels", &labels), ("register-with-taints", &options.node_taint)] {
        if !values.is_empty() {
            flags.set(flag, &values.join(","));
        }
    }
    if options.disable_default_registry_endpoint {
        flags.set("disable-default-registry-endpoint", "true");
    }
    if let Some(file) = &options.private_registry {
        flags.file("private-registry", file);
    }
    for archive in &options.image_archive {
        flags.image_archive(archive);
    }
    node.shared.add_to(&mut flags, data, node.cluster_cidr, options);
    flags
        // The store keeps the names of servers distinct, and a server that is restored on a new machine takes its Node along.
        .set("node-owner", node.agent_id.unwrap_or("server"))
        .file("bootstrap-kubeconfig", &data.file(BOOTSTRAP_KUBECONFIG))
        .cert_dir(&data.file("pki/node"))
        .set("rotate-certificates", "true")
        .set("rotate-server-certificates", "true")
        .file("component-log", &data.file(crate::logs::COMPONENT_LOGS));
    options.extra().over(flags.args())
}

pub(crate) fn parse_node(line: Vec<OsString>) -> Result<Box<fairlead_nodeagent::Config>> {
    match fairlead_nodeagent::parse(line).during("configure the node agent")? {
        fairlead_nodeagent::Request::Run(config, _) => Ok(config),
        _ => Err(Error::permanent("--nodeagent-arg cannot be --help or --version; run `fairlead nodeagent --help`")),
    }
}
