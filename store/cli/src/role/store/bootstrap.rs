//! Fills in the initial cluster by discovery, at a member's first start.
//!
//! The result is saved in the data directory before the member is created. A member that was created and stopped before it could
//! found the cluster would otherwise restart without a list of members, and found a cluster of its own.

use std::io::Write as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use anyhow::Context as _;
use fairlead_discovery::dns::Resolver;
use fairlead_discovery::{registry, srv};
use fairlead_store::base::config::{Config, InitialCluster, Url};
use fairlead_store::state::data_dir;
use fairlead_store::state::member::member_id;

use crate::etcd_flags::Discovery;

/// In the data directory; holds a value of `--initial-cluster`.
const SAVED: &str = "discovered-cluster";

/// A developer's variable: the address and port of a name server, used for SRV records in place of `/etc/resolv.conf`.
const DNS_SERVER: &str = "FAIRLEAD_DNS_SERVER";

/// Sets the initial cluster in `config`. May wait without end for the other members.
pub(super) async fn discover(discovery: &Discovery, config: &mut Config) -> anyhow::Result<()> {
    if let Discovery::Registry { token, .. } = discovery {
        config.initial_cluster_token.clone_from(token);
    }
    let saved = config.data_dir.join(SAVED);
    if data_dir::has_member(&config.data_dir) {
        tracing::info!("discovery is skipped because the data directory already has a member");
        match std::fs::read_to_string(&saved) {
            Ok(text) => {
                config.initial_cluster = InitialCluster::parse(text.trim()).map_err(|e| e.at(saved.display()))?
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", saved.display())),
        }
        return Ok(());
    }
    let members = match discovery {
        Discovery::Srv { domain, suffix } => by_srv(domain, suffix, config).await?,
        Discovery::Registry { token, connection } => {
            let urls: Vec<_> = config.initial_advertise_peer_urls.iter().map(ToString::to_string).collect();
            let own = InitialCluster::alone(&config.name, &config.initial_advertise_peer_urls).to_string();
            let client = connection.client(&connection.urls()).context("--discovery-endpoints cannot be used")?;
            registry::join(&client, token, member_id(&urls, token), &own).await?
        }
    };
    config.initial_cluster = InitialCluster::parse(&members).map_err(|error| error.at("discovery"))?;
    tracing::info!("initial-cluster" = %config.initial_cluster, "discovered the members of the cluster");
    if let Discovery::Srv { domain, .. } = discovery
        && config.peer_tls.trusted_ca_file.is_none()
    {
        // Any host can get a public certificate for its own name, so a forged record would pass the usual check.
        config.cluster.peer_server_name = Some(domain.trim_end_matches('.').to_owned());
    }
    save(&config.data_dir, &config.initial_cluster).with_context(|| format!("cannot write {}", saved.display()))
}

async fn by_srv(domain: &str, suffix: &str, config: &Config) -> anyhow::Result<String> {
    let resolver = match std::env::var(DNS_SERVER) {
        Ok(address) => Resolver::at(address.parse().context(DNS_SERVER)?),
        Err(_) => Resolver::system().context("cannot read /etc/resolv.conf")?,
    };
    let urls = config.initial_advertise_peer_urls.iter().filter(|url| !url.is_unix());
    let advertised: Vec<_> = urls.map(advertised).collect();
    Ok(srv::discover(&resolver, domain, suffix, &config.name, &advertised).await?)
}

fn advertised(url: &Url) -> srv::Advertised<'_> {
    srv::Advertised { is_tls: url.is_tls(), host: url.host(), port: url.port() }
}

/// Needs no atomic replacement: the file is read only once a member exists, which is created after this returns.
fn save(data_dir: &Path, cluster: &InitialCluster) -> std::io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(data_dir)?;
    let mut file = std::fs::File::create(data_dir.join(SAVED))?;
    writeln!(file, "{cluster}")?;
    file.sync_all()?;
    std::fs::File::open(data_dir)?.sync_all()
}
