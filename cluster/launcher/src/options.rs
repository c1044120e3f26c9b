//! The command lines of `fairlead server` and `fairlead agent`, and the variables that stand in for flags.

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_assembly::Component;
use ipnet::IpNet;

use crate::archive::ArchiveOptions;
use crate::config::extra::Extra;
use crate::datastore::DatastoreOptions;
use crate::error::{Error, Result};
use crate::host::APISERVER_PORT;
use crate::kubeconfig_copy::CopyOptions;
use crate::restore::Point;
use crate::token::{Role, Token};

pub(crate) const TOKEN_VARIABLE: &str = "FAIRLEAD_TOKEN";
pub(crate) const SERVER_DIR: &str = "/var/lib/fairlead/server";
pub(crate) const AGENT_DIR: &str = "/var/lib/fairlead/agent";
/// No more of a token's file is read.
const TOKEN_BYTES_MAX: u64 = 4096;

/// What `--disable` takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Part {
    /// Routes between nodes, and with them the next four.
    Network,
    /// The Service proxy.
    Proxy,
    /// The enforcement of NetworkPolicies.
    Policy,
    /// Cluster DNS.
    #[value(alias = "coredns")]
    Dns,
    /// The proxy for Ingresses and Gateways.
    #[value(alias = "traefik")]
    Ingress,
    /// The nodes' addresses for LoadBalancer Services.
    Servicelb,
    /// Volumes of the StorageClass `local`.
    LocalStorage,
}

/// The flags that servers and agents share.
#[derive(Debug, clap::Args)]
pub(crate) struct Common {
    /// YAML file whose keys are these flags [default: /etc/fairlead/config.yaml] [env: FAIRLEAD_CONFIG_FILE].
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// URL of a server of the cluster to join, such as https://10.0.0.1:6443 [env: FAIRLEAD_SERVER].
    #[arg(long, value_name = "URL", help_heading = "Joining")]
    server: Option<String>,
    /// Join token: one that you choose for a new cluster, or the content of server-token or agent-token on a server. Other users can see it in the process list [env: FAIRLEAD_TOKEN].
    #[arg(long, help_heading = "Joining")]
    token: Option<String>,
    /// File that holds the token [env: FAIRLEAD_TOKEN_FILE].
    #[arg(long, value_name = "FILE", conflicts_with = "token", help_heading = "Joining")]
    token_file: Option<PathBuf>,
    /// How long to wait for the cluster at the first start.
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = duration, help_heading = "Joining")]
    pub(crate) join_timeout: Duration,
    /// Name of this machine in the cluster [default: the host name at the first start].
    #[arg(long, value_name = "NAME", help_heading = "Node")]
    pub(crate) node_name: Option<String>,
    /// Address at which the other machines reach this one [default: that of the route to the server, or of the default route].
    #[arg(long, value_name = "IP", help_heading = "Node")]
    pub(crate) node_ip: Option<IpAddr>,
    /// Label with which the Node is registered; repeatable.
    #[arg(long, value_name = "KEY=VALUE", help_heading = "Node")]
    pub(crate) node_label: Vec<String>,
    /// Taint with which the Node is registered; repeatable.
    #[arg(long, value_name = "KEY=VALUE:EFFECT", help_heading = "Node")]
    pub(crate) node_taint: Vec<String>,
    /// Mirrors, CAs and credentials of registries, in k3s's format [default: /etc/fairlead/registries.yaml, if it exists].
    #[arg(long, value_name = "FILE", help_heading = "Node")]
    pub(crate) private_registry: Option<PathBuf>,
    /// Do not fall back to a registry itself when its mirrors fail.
    #[arg(long, help_heading = "Node")]
    pub(crate) disable_default_registry_endpoint: bool,
    /// How pod traffic travels between nodes, by k3s's names; none is for your own CNI provider [default: the servers', or vxlan].
    #[arg(long, value_name = "NAME", value_parser = ["vxlan", "host-gw", "wireguard-native", "none"], help_heading = "Node")]
    pub(crate) flannel_backend: Option<String>,
    /// Built-in parts to leave out, separated by commas. A server's list holds for all machines.
    #[arg(long, value_name = "PARTS", value_delimiter = ',', help_heading = "Node")]
    pub(crate) disable: Vec<Part>,
    /// Import the images in this archive at startup; repeatable.
    #[arg(long, value_name = "TAR", help_heading = "Node")]
    pub(crate) image_archive: Vec<PathBuf>,
    /// Extra flag for `fairlead nodeagent`, such as --max-pods=50; repeatable.
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true, help_heading = "Node")]
    pub(crate) nodeagent_arg: Vec<OsString>,
    /// Like --nodeagent-arg in k3s's form, NAME=VALUE; repeatable.
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true, value_parser = dashed, help_heading = "Node")]
    pub(crate) kubelet_arg: Vec<OsString>,
}

/// The flags of `fairlead agent`.
#[derive(Debug, clap::Args)]
pub struct AgentOptions {
    /// Directory of the node's identity and certificates.
    #[arg(long, value_name = "DIR", default_value = AGENT_DIR)]
    pub(crate) data_dir: PathBuf,
    #[command(flatten)]
    pub(crate) common: Common,
}

/// The flags of `fairlead server`.
#[derive(Debug, clap::Args)]
pub struct ServerOptions {
    /// Directory of the store, its backups, the keys, the tokens and admin.kubeconfig.
    #[arg(long, value_name = "DIR", default_value = SERVER_DIR)]
    pub(crate) data_dir: PathBuf,
    /// Create the cluster at the first start, as a server without --server does anyway.
    #[arg(long, conflicts_with = "server")]
    cluster_init: bool,
    /// A separate token for the agents of a new cluster, so that they need not hold the servers' token.
    #[arg(long, value_name = "TOKEN")]
    agent_token: Option<String>,
    /// File that holds --agent-token.
    #[arg(long, value_name = "FILE", conflicts_with = "agent_token")]
    agent_token_file: Option<PathBuf>,
    /// Refuse flags for the apiserver that keep the cluster from encrypting its Secrets, as it does by default.
    #[arg(long)]
    pub(crate) secrets_encryption: bool,
    /// Serve the store's metrics on port 2381 of this server's address, without authentication.
    #[arg(long)]
    pub(crate) etcd_expose_metrics: bool,
    /// Give LoadBalancer Services the nodes' addresses in a cluster that an older release has created. New clusters do by default.
    #[arg(long)]
    pub(crate) servicelb: bool,
    /// Run the control plane only, without a node. This needs no root.
    #[arg(long, default_value_if("federation_hub", "true", "true"))]
    pub(crate) disable_agent: bool,
    /// Be a federation's hub, which runs no pods, as with `fairlead federation hub`. Fixed when the cluster is created.
    #[arg(long, conflicts_with_all = ["load_balancer_pool", "servicelb", "scheduler_arg", "kube_scheduler_arg"])]
    pub(crate) federation_hub: bool,
    /// Further DNS names and addresses in the apiserver's certificate, separated by commas.
    #[arg(long, value_name = "HOSTS", value_delimiter = ',')]
    pub(crate) tls_san: Vec<String>,
    #[command(flatten)]
    pub(crate) kubeconfig_copy: CopyOptions,
    /// Range of pod addresses; fixed when the cluster is created [default: 10.42.0.0/16].
    #[arg(long, value_name = "CIDR")]
    pub(crate) cluster_cidr: Option<IpNet>,
    /// Range of Service addresses; fixed when the cluster is created [default: 10.43.0.0/16].
    #[arg(long, value_name = "CIDR")]
    pub(crate) service_cidr: Option<IpNet>,
    /// Address of your own DNS Service, with --disable=dns [default: the tenth of --service-cidr].
    #[arg(long, value_name = "IP")]
    pub(crate) cluster_dns: Option<IpAddr>,
    /// DNS domain of Services and pods [default: cluster.local].
    #[arg(long, value_name = "NAME", value_parser = domain)]
    pub(crate) cluster_domain: Option<String>,
    /// Directory on each node for the data of local claims [default: volumes in its data directory].
    #[arg(long, value_name = "DIR")]
    pub(crate) default_local_storage_path: Option<String>,
    /// Addresses for LoadBalancer Services: CIDRs or FIRST-LAST ranges, separated by commas. It holds for all servers.
    #[arg(long, value_name = "RANGES")]
    pub(crate) load_balancer_pool: Option<String>,
    /// Lifetime of the certificates that this server issues. Its own are renewed when a third is left.
    #[arg(long, value_name = "DURATION", default_value = "8760h", value_parser = duration)]
    pub(crate) certificate_lifetime: Duration,
    /// Replace the store by a backup or an archive, at a path or an s3:// URL, with this server as its only member, and exit.
    #[arg(long, value_name = "SOURCE")]
    pub(crate) restore: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) point: Point,
    /// A copy of cluster.json for --restore, in place of the servers' token. Newer keys in the data directory stay.
    #[arg(long, value_name = "FILE", requires = "restore")]
    pub(crate) restore_keys: Option<PathBuf>,
    /// With --restore: replace nothing if the store's Raft index is above this one. `member repair --salvage` prints it.
    #[arg(long, value_name = "INDEX", requires = "restore")]
    pub(crate) max_index: Option<u64>,
    /// Extra flag for `fairlead store`; repeatable.
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true)]
    pub(crate) store_arg: Vec<OsString>,
    /// Extra flag for `fairlead apiserver`; repeatable.
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true)]
    pub(crate) apiserver_arg: Vec<OsString>,
    /// Extra flag for `fairlead controllers`; repeatable.
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true)]
    pub(crate) controllers_arg: Vec<OsString>,
    /// Extra flag for `fairlead scheduler`; repeatable.
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true)]
    pub(crate) scheduler_arg: Vec<OsString>,
    /// Extra flag for `fairlead federation-controllers` on a hub; repeatable.
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true, requires = "federation_hub")]
    pub(crate) federation_arg: Vec<OsString>,
    /// Like --store-arg in k3s's form, NAME=VALUE; repeatable.
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true, value_parser = dashed)]
    pub(crate) etcd_arg: Vec<OsString>,
    /// Like --apiserver-arg in k3s's form, NAME=VALUE; repeatable.
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true, value_parser = dashed)]
    pub(crate) kube_apiserver_arg: Vec<OsString>,
    /// Like --controllers-arg in k3s's form, NAME=VALUE; repeatable.
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true, value_parser = dashed)]
    pub(crate) kube_controller_manager_arg: Vec<OsString>,
    /// Like --scheduler-arg in k3s's form, NAME=VALUE; repeatable.
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true, value_parser = dashed)]
    pub(crate) kube_scheduler_arg: Vec<OsString>,
    #[command(flatten)]
    pub(crate) archive: ArchiveOptions,
    #[command(flatten)]
    pub(crate) datastore: DatastoreOptions,
    #[command(flatten)]
    pub(crate) common: Common,
}

fn dashed(text: &str) -> std::result::Result<OsString, std::convert::Infallible> {
    Ok(format!("--{}", text.trim_start_matches('-')).into())
}

fn domain(text: &str) -> std::result::Result<String, &'static str> {
    crate::host::name(Some(text.trim_end_matches('.')))
        .map_err(|_| "expected at most 63 lower-case letters, digits, - and .")
}

pub(crate) fn read_token(path: impl AsRef<Path>) -> Result<String> {
    crate::manifests::read_limited(path.as_ref(), TOKEN_BYTES_MAX)
}

pub(crate) fn warn_if_visible(flag: &str, alternative: &str) {
    if std::env::args_os().any(|argument| argument.to_string_lossy().split('=').next() == Some(flag)) {
        tracing::warn!("every user of this machine can read {flag}; use the configuration file or {alternative}");
    }
}

impl ServerOptions {
    pub(crate) fn extra(&self, component: Component) -> Extra {
        let lists: [&[OsString]; 2] = match component {
            Component::Store => [&self.etcd_arg, &self.store_arg],
            Component::Apiserver => [&self.kube_apiserver_arg, &self.apiserver_arg],
            Component::Controllers => [&self.kube_controller_manager_arg, &self.controllers_arg],
            Component::Scheduler => [&self.kube_scheduler_arg, &self.scheduler_arg],
            Component::Federation => [&[], &self.federation_arg],
            _ => [&[], &[]],
        };
        Extra(lists.concat())
    }

    /// The `--shutdown-delay-duration` that the operator has given the apiserver, by which a stop of the server takes longer.
    #[must_use]
    pub fn shutdown_delay(&self) -> Duration {
        let delay = self.extra(Component::Apiserver).value("shutdown-delay-duration");
        delay.and_then(|delay| fairlead_gocompat::parse_duration(&delay).ok()).unwrap_or_default()
    }

    pub(crate) fn agent_token(&self) -> Result<Option<Token>> {
        warn_if_visible("--agent-token", "--agent-token-file");
        let text = self.agent_token_file.as_ref().map(read_token).transpose()?.or_else(|| self.agent_token.clone());
        text.map(|text| Token::chosen(Role::Agent, &text)).transpose()
    }
}

pub(crate) fn duration(text: &str) -> std::result::Result<Duration, String> {
    let parsed = text.parse::<jiff::SignedDuration>().ok().and_then(|time| Duration::try_from(time).ok());
    let is_usable = |time: &Duration| (1..=876_000 * 3600).contains(&time.as_secs());
    parsed.filter(is_usable).ok_or_else(|| "expected a duration from 1s to 876000h, such as 90s or 24h".to_owned())
}

/// `HOST:PORT` of a server's URL.
pub(crate) fn server_address(url: &str) -> std::result::Result<String, String> {
    let address = url.parse::<http::Uri>().ok().and_then(|uri| {
        let (authority, host) = (uri.authority()?.as_str(), uri.host().filter(|host| !host.is_empty())?);
        let port = if authority == host { APISERVER_PORT } else { uri.port_u16()? };
        let is_plain = uri.scheme_str() == Some("https") && uri.path_and_query()? == "/" && !authority.contains('@');
        is_plain.then(|| format!("{host}:{port}"))
    });
    address.ok_or_else(|| format!("--server {url:?} is not of the form https://HOST:{APISERVER_PORT}"))
}

pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var_os(name).filter(|value| !value.is_empty()).map(|value| value.to_string_lossy().into_owned())
}

impl Common {
    /// The operator's flags for the node agent.
    pub(crate) fn extra(&self) -> Extra {
        Extra([&self.kubelet_arg[..], &self.nodeagent_arg].concat())
    }

    /// `HOST:PORT` of `--server`.
    pub(crate) fn server(&self) -> Result<Option<String>> {
        let url = self.server.clone().or_else(|| variable("FAIRLEAD_SERVER"));
        url.as_deref().map(server_address).transpose().map_err(Error::permanent)
    }

    pub(crate) fn token_text(&self) -> Result<Option<String>> {
        Ok(match (self.token.clone(), self.token_file.clone(), variable(TOKEN_VARIABLE)) {
            (Some(text), _, _) | (None, None, Some(text)) => Some(text),
            (None, file, _) => {
                file.or_else(|| Some(variable("FAIRLEAD_TOKEN_FILE")?.into())).map(read_token).transpose()?
            }
        })
    }

    pub(crate) fn token(&self, role: Role) -> Result<Option<Token>> {
        warn_if_visible("--token", "--token-file");
        match self.token_text()?.map(|text| Token::of_text(role, &text)).transpose()? {
            Some(token) if token.role != role => Err(Error::permanent(format_args!(
                "this token is for {}s; `fairlead {role}` needs the one in {role}-token in a server's data directory",
                token.role
            ))),
            token => Ok(token),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::*;

    impl ServerOptions {
        pub(crate) fn of_line(line: &str) -> ServerOptions {
            let matches = ServerOptions::augment_args(clap::Command::new("server")).get_matches_from(line.split(' '));
            ServerOptions::from_arg_matches(&matches).unwrap()
        }
    }

    #[test]
    fn the_shutdown_delay_is_the_apiservers() {
        for (flags, seconds) in [("--kube-apiserver-arg=shutdown-delay-duration=1m", 60), ("--disable-agent", 0)] {
            assert_eq!(ServerOptions::of_line(&format!("server {flags}")).shutdown_delay().as_secs(), seconds);
        }
    }

    #[test]
    fn an_endless_token_file_is_rejected() {
        let token = ServerOptions::of_line("server --token-file=/dev/zero").common.token(Role::Server);
        assert!(token.map(drop).unwrap_err().to_string().contains("/dev/zero is larger than"));
    }

    #[test]
    fn an_accepted_address_is_accepted_again_unchanged() {
        let texts = (0..8_usize.pow(5))
            .map(|n| (0..5).map(|at| ["", "a", "1", ":", "[", "]", "@", "/"][n >> (3 * at) & 7]).collect());
        for address in texts.filter_map(|text: String| server_address(&format!("https://{text}")).ok()) {
            assert_eq!(server_address(&format!("https://{address}")), Ok(address));
        }
    }

    #[test]
    fn a_server_url_is_https_with_a_host_and_an_optional_port() {
        for (url, address) in [("https://a", "a:6443"), ("https://a:1/", "a:1"), ("https://[::1]", "[::1]:6443")] {
            assert_eq!(server_address(url).unwrap(), address);
        }
        for url in
            ["", "a:6443", "http://a", "https://", "https://:1", "https://a:99999", "https://u@a:1", "https://a/b"]
        {
            assert!(server_address(url).is_err(), "{url}");
        }
    }
}
