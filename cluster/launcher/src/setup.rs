//! What a server does before any component starts: it creates a cluster, joins one, or checks its data directory against its flags.
//!
//! `state.json` is written before `cluster.json`, and both before the store starts. So an interrupted join can never turn into a new
//! cluster, and a member whose data is gone never starts empty.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::agent::check_node_ports;
use crate::error::{During as _, Error, Result};
use crate::host::{self, APISERVER_PORT, LOOPBACK, PEER_PORT, STORE_METRICS_PORT, STORE_PORT};
use crate::join::Cluster;
use crate::options::ServerOptions;
use crate::secrets::Secrets;
use crate::state::{CLUSTER, DataDir, STORE, STORE_IDENTITY, ServerState, Stage};
use crate::token::{Role, Token};
use crate::{clock, encryption, membership};

pub(crate) const CLUSTER_CIDR: &str = "10.42.0.0/16";
pub(crate) const SERVICE_CIDR: &str = "10.43.0.0/16";

async fn check_server_ports(address: IpAddr, options: &ServerOptions) -> Result<()> {
    if !options.datastore.is_given() {
        let ports = [(address, STORE_PORT), (address, PEER_PORT), (LOOPBACK, STORE_METRICS_PORT)];
        host::check_ports(&ports.map(|(address, port)| ("store", address, port))).await?;
    }
    host::check_ports(&[("apiserver", host::unspecified(address), APISERVER_PORT)]).await
}

pub(crate) async fn check_ports(address: IpAddr, options: &ServerOptions) -> Result<()> {
    check_server_ports(address, options).await?;
    if options.disable_agent { Ok(()) } else { check_node_ports().await }
}

fn check_ranges(secrets: &Secrets, options: &ServerOptions) -> Result<()> {
    if secrets.is_hub != options.federation_hub {
        return Err(Error::permanent(match secrets.is_hub {
            true => "the cluster is a federation hub; start it with `fairlead federation hub`",
            false => "the cluster was not created as a federation hub, and cannot become one; use another --data-dir",
        }));
    }
    for (flag, given, fixed) in [
        ("--cluster-cidr", options.cluster_cidr, &secrets.cluster_cidr),
        ("--service-cidr", options.service_cidr, &secrets.service_cidr),
    ] {
        if let Some(given) = given.filter(|given| given.trunc().to_string() != *fixed) {
            return Err(Error::permanent(format_args!(
                "the cluster has {flag} {fixed}, which cannot change to {given}"
            )));
        }
    }
    Ok(())
}

/// The ranges of a new cluster. They are checked here, because they cannot be corrected later.
pub(crate) fn new_ranges(address: IpAddr, pods: Option<IpNet>, services: Option<IpNet>) -> Result<(IpNet, IpNet)> {
    let range = |given: Option<IpNet>, default: &str| given.map_or_else(|| default.parse(), |it| Ok(it.trunc()));
    let pods = range(pods, CLUSTER_CIDR).during("read --cluster-cidr")?;
    let services = range(services, SERVICE_CIDR).during("read --service-cidr")?;
    check_fit(address, pods, services).map(|()| (pods, services))
}

/// Fails unless a server at `address` can use these ranges.
fn check_fit(address: IpAddr, pods: IpNet, services: IpNet) -> Result<()> {
    let problem = if !(address.is_ipv4() && pods.addr().is_ipv4() && services.addr().is_ipv4()) {
        "they and the server's address must be IPv4".to_owned()
    } else if !(8..=24).contains(&pods.prefix_len()) || !(12..=28).contains(&services.prefix_len()) {
        "the first needs a prefix from /8 to /24, and the second from /12 to /28".to_owned()
    } else if pods.contains(&services) || services.contains(&pods) {
        "they overlap".to_owned()
    } else if pods.contains(&address) || services.contains(&address) {
        format!("one contains the machine's address {address}")
    } else {
        return Ok(());
    };
    Err(Error::permanent(format_args!("cannot use --cluster-cidr {pods} and --service-cidr {services}: {problem}")))
}

pub(crate) async fn found(token: Option<Token>, options: &ServerOptions) -> Result<(ServerState, Secrets)> {
    let (name, address) =
        (host::name(options.common.node_name.as_deref())?, host::address(options.common.node_ip, None)?);
    let (pods, services) = new_ranges(address, options.cluster_cidr, options.service_cidr)?;
    check_ports(address, options).await?;
    tracing::info!(name, %address, "creating a new cluster");
    let mut secrets = Secrets::generate(pods.to_string(), services.to_string())?;
    if let Some(token) = token {
        secrets.token_secret = token.secret;
        secrets.agent_secret = Some(secrets.generated_agent_secret());
    }
    secrets.agent_secret = options.agent_token()?.map(|token| token.secret).or(secrets.agent_secret);
    secrets.check_tokens_differ()?;
    secrets.is_hub = options.federation_hub;
    if encryption::is_wanted(options) {
        secrets.encryption = encryption::Encryption::generate()?;
    }
    Ok((ServerState { name, address, stage: Stage::Founding }, secrets))
}

/// The checks of a joining server's settings. They come before the join, because a new member that exits can cost the quorum.
pub(crate) fn check_joining(secrets: &Secrets, address: IpAddr, options: &ServerOptions) -> Result<()> {
    check_ranges(secrets, options)?;
    secrets.encryption.check_readable(options)?;
    let range = |text: &str| text.parse::<IpNet>().during("read the cluster's address ranges");
    check_fit(address, range(&secrets.cluster_cidr)?, range(&secrets.service_cidr)?)
}

async fn join(server: &str, token: &Token, options: &ServerOptions) -> Result<(ServerState, Secrets)> {
    let (name, limit) = (host::name(options.common.node_name.as_deref())?, options.common.join_timeout);
    let cluster = Cluster::contact(server, token, &name, limit).await?;
    let (secrets, servers) = (cluster.secrets(token, limit).await?, &cluster.servers);
    if secrets.has_external_store {
        return Err(Error::permanent(format_args!(
            "the cluster at {server} has an external store; give this server the same --datastore-endpoint, with its certificates"
        )));
    }
    let address = host::address(options.common.node_ip, servers.first().copied())?;
    check_joining(&secrets, address, options)?;
    check_ports(address, options).await?;
    let learner = membership::add_learner(&secrets, servers, (&name, address), limit).await?;
    Ok((ServerState { name, address, stage: Stage::Joining(learner) }, secrets))
}

pub(crate) fn check_address(address: IpAddr) -> Result<()> {
    if host::lacks(address) {
        return Err(Error::permanent(format_args!(
            "this machine lacks the server's address {address}; give it that address, or start the server with --node-ip and the \
             new one, see docs/cluster/setup.md#change-an-address"
        )));
    }
    Ok(())
}

/// A server moves only on request. Its address may be late at boot, and a copy of its disk must not take its place in the store.
fn current_address(data: &DataDir, state: &ServerState, secrets: &Secrets, options: &ServerOptions) -> Result<IpAddr> {
    if matches!(state.stage, Stage::Joining(_)) {
        data.check_fixed("--node-ip", options.common.node_ip, state.address)?;
    }
    let address = options.common.node_ip.unwrap_or(state.address);
    if address != state.address {
        check_joining(secrets, host::address(Some(address), None)?, options)?;
    }
    check_address(address).map(|()| address)
}

/// The checks of a start after the first. Moves the server to `--node-ip`.
pub(crate) async fn resume(
    data: &DataDir,
    state: &mut ServerState,
    secrets: &Secrets,
    options: &ServerOptions,
) -> Result<()> {
    let token = options.common.token(Role::Server)?;
    data.check_cluster(token.as_ref(), &secrets.lineage())?;
    secrets.encryption.check_readable(options)?;
    for (given, own) in [(token, secrets.token()), (options.agent_token()?, secrets.agent_token())] {
        if given.is_some_and(|given| given.secret != own.secret) {
            let advice = "only `fairlead token rotate` changes it";
            tracing::warn!("the cluster has another token for {}s than the configured one; {advice}", own.role);
        }
    }
    data.check_fixed("--node-name", options.common.node_name.as_ref(), &state.name)?;
    check_ranges(secrets, options)?;
    if state.stage == Stage::Member && !data.has(STORE_IDENTITY)? {
        return Err(data.error(format_args!("has lost its store: {STORE_IDENTITY} is missing; put it back, use --restore, or move the directory away and join as a replacement")));
    }
    state.address = current_address(data, state, secrets, options)?;
    check_server_ports(state.address, options).await?;
    clock::wait(Some(secrets.ca())).await
}

/// Fails if the directory is of a cluster in an external store.
pub(crate) fn check_embedded(data: &DataDir) -> Result<()> {
    if !data.read_json::<Secrets>(CLUSTER)?.is_some_and(|secrets| secrets.has_external_store) {
        return Ok(());
    }
    let store = data.load::<ServerState>()?.and_then(|state| Some(state.external()?.datastore.to_string()));
    Err(data.made_for_external_store(store.as_deref().unwrap_or("an external store")))
}

/// For a server with the embedded store.
pub(crate) async fn load_or_create(data: &DataDir, options: &ServerOptions) -> Result<(ServerState, Secrets)> {
    let server = options.common.server()?;
    let (state, secrets) = (data.load::<ServerState>()?, data.read_json::<Secrets>(CLUSTER)?);
    let has_store = data.has(&format!("{STORE}/member"))?;
    let (state, secrets) = match (state, secrets) {
        (Some(mut state), Some(secrets)) => {
            resume(data, &mut state, &secrets, options).await?;
            return Ok((state, secrets));
        }
        (None, Some(_)) => {
            return Err(data.error(format_args!("has {CLUSTER} and no state.json; put that back, or use --restore")));
        }
        (_, None) if has_store => {
            return Err(data.error(format_args!("has a store and no {CLUSTER}; copy that from another server")));
        }
        (Some(ServerState { stage: Stage::Member, .. }), None) => {
            return Err(
                data.error(format_args!("has lost {CLUSTER} and its store; put them back, or move the directory away"))
            );
        }
        (state, None) => {
            let token = options.common.token(Role::Server)?;
            data.check_unused()?;
            data.make_private()?;
            clock::wait(None).await?;
            match (server, token) {
                (Some(server), Some(token)) => join(&server, &token, options).await?,
                (None, token)
                    if token.as_ref().is_none_or(Token::is_chosen)
                        && state.is_none_or(|state| state.stage == Stage::Founding) =>
                {
                    found(token, options).await?
                }
                _ => {
                    return Err(Error::permanent(
                        "joining a cluster needs both --server and --token; creating one takes no --server, and only a token that you choose",
                    ));
                }
            }
        }
    };
    data.save(&state)?;
    data.write_json(CLUSTER, &secrets)?;
    Ok((state, secrets))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The address is not this machine's, so a start that passes the checks of the directory fails before it listens.
    async fn failure(data: &DataDir) -> String {
        let options = ServerOptions::of_line("server --node-name=a --node-ip=192.0.2.1");
        load_or_create(data, &options).await.map(drop).unwrap_err().to_string()
    }

    #[test]
    fn a_server_joins_only_from_an_ipv4_address_outside_the_clusters_ranges() {
        let secrets = Secrets::generate(CLUSTER_CIDR.into(), SERVICE_CIDR.into()).unwrap();
        let may_join =
            |address: &str| check_joining(&secrets, address.parse().unwrap(), &ServerOptions::of_line("server"));
        let addresses = ["10.0.0.2", "10.42.7.1", "10.43.0.9", "fd00::2"];
        assert_eq!(addresses.map(|address| may_join(address).is_ok()), [true, false, false, false]);
    }

    #[test]
    fn a_hub_has_no_node_and_never_becomes_an_ordinary_cluster() {
        let [hub, server] = ["server --federation-hub", "server"].map(ServerOptions::of_line);
        assert!(hub.disable_agent && !server.disable_agent);
        let mut secrets = Secrets::generate(CLUSTER_CIDR.into(), SERVICE_CIDR.into()).unwrap();
        for is_hub in [false, true] {
            secrets.is_hub = is_hub;
            assert_eq!([&hub, &server].map(|options| check_ranges(&secrets, options).is_ok()), [is_hub, !is_hub]);
        }
    }

    #[tokio::test]
    async fn a_cluster_is_not_created_over_the_keys_of_another_program() {
        let temporary = tempfile::TempDir::new().unwrap();
        let data = DataDir::open(temporary.path(), Role::Server).unwrap();
        data.write("pki/ca.key", "kubeadm's").unwrap();
        assert!(failure(&data).await.contains("has files in pki"));
        assert!(!data.file(CLUSTER).exists());
    }

    #[tokio::test]
    async fn a_member_whose_directory_was_emptied_does_not_start() {
        let temporary = tempfile::TempDir::new().unwrap();
        let data = DataDir::open(temporary.path(), Role::Server).unwrap();
        data.save(&ServerState { name: "a".into(), address: [192, 0, 2, 1].into(), stage: Stage::Member }).unwrap();
        data.write_json(CLUSTER, &Secrets::generate(CLUSTER_CIDR.into(), SERVICE_CIDR.into()).unwrap()).unwrap();
        std::fs::create_dir_all(data.file("store/member")).unwrap();
        assert!(failure(&data).await.contains("has lost its store"));
    }
}
