//! `fairlead server`: creates or joins a cluster once, and then runs the control plane and a node.
//!
//! `state.json` is written before `cluster.json`, and both before the store starts. So an interrupted join can never turn into a new
//! cluster, and a member whose data is gone never starts empty.

use std::net::IpAddr;
use std::time::Duration;

use fairlead_assembly::Component;
use fairlead_client::rest::{self, Client};
use ipnet::IpNet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::agent::{check_node_ports, wait_for_node};
use crate::certificates::ADMIN_KUBECONFIG;
use crate::error::{During as _, Error, Result, repeat, retry};
use crate::flags::{self, NODE_IDENTITY, Node};
use crate::host::{self, APISERVER_PORT, LOOPBACK, PEER_PORT, STORE_METRICS_PORT, STORE_PORT, https};
use crate::join::{self, Cluster};
use crate::options::{Common, Part, ServerOptions};
use crate::rotation::Keyring;
use crate::secrets::Secrets;
use crate::state::{CLUSTER, DataDir, STORE, STORE_IDENTITY, ServerState, Stage};
use crate::supervisor::{GiveUp, Supervisor};
use crate::token::{Role, Token};
use crate::trust::{self, Authorities};
use crate::{approver, clock, encryption, manifests, membership, objects, pool_notice, restore};

const CLUSTER_CIDR: &str = "10.42.0.0/16";
const SERVICE_CIDR: &str = "10.43.0.0/16";
const RENEWAL_CHECK_MAX: Duration = Duration::from_secs(600);
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const ROLE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Runs a server until `stop` is cancelled. `ready` is awaited once the API serves and the node agent, if any, has a certificate.
///
/// # Errors
/// If the cluster cannot be created or joined, or a component fails to start repeatedly.
pub async fn run_server(
    options: &ServerOptions,
    stop: &CancellationToken,
    ready: impl Future<Output = ()>,
) -> Result<()> {
    let data = DataDir::open(&options.data_dir, Role::Server)?;
    let supervisor = Supervisor::new(data.file(crate::logs::COMPONENT_LOGS))?;
    match &options.restore {
        Some(backup) => {
            restore::check_caller(std::env::var_os("NOTIFY_SOCKET").as_deref())?;
            let restore = restore::restore(&data, &options.common, &supervisor.executable, backup);
            stop.run_until_cancelled(restore)
                .await
                .unwrap_or_else(|| Err(Error::permanent("the restore was interrupted")))
        }
        None => supervisor.run(stop, serve(&data, options, &supervisor, ready)).await,
    }
}

/// Rejects wrong flags of the node agent before anything is created or joined, because its failures do not stop a server.
pub(crate) fn check_node_flags(data: &DataDir, options: &Common) -> Result<()> {
    let node = Node { name: "server", address: None, cluster_cidr: CLUSTER_CIDR, agent_id: None };
    let request = fairlead_nodeagent::parse(flags::nodeagent(data, &node, options));
    let has_extra_flags = !(options.nodeagent_arg.is_empty() && options.kubelet_arg.is_empty());
    let operation = if has_extra_flags { "use --nodeagent-arg" } else { "configure the node" };
    if !matches!(request.during(operation)?, fairlead_nodeagent::Request::Run(..)) {
        return Err(Error::permanent("--nodeagent-arg cannot be --help or --version; run `fairlead nodeagent --help`"));
    }
    if !data.file(NODE_IDENTITY).exists() {
        for archive in &options.image_archive {
            archive.metadata().during(format_args!("read --image-archive {}", archive.display()))?;
        }
    }
    Ok(())
}

async fn check_server_ports(address: IpAddr) -> Result<()> {
    host::check_ports(&[
        ("store", address, STORE_PORT),
        ("store", address, PEER_PORT),
        ("store", LOOPBACK, STORE_METRICS_PORT),
        ("apiserver", host::unspecified(address), APISERVER_PORT),
    ])
    .await
}

async fn check_ports(address: IpAddr, options: &ServerOptions) -> Result<()> {
    check_server_ports(address).await?;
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
fn new_ranges(address: IpAddr, options: &ServerOptions) -> Result<(IpNet, IpNet)> {
    let range = |given: Option<IpNet>, default: &str| given.map_or_else(|| default.parse(), |it| Ok(it.trunc()));
    let pods = range(options.cluster_cidr, CLUSTER_CIDR).during("read --cluster-cidr")?;
    let services = range(options.service_cidr, SERVICE_CIDR).during("read --service-cidr")?;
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
        format!("one contains this machine's address {address}")
    } else {
        return Ok(());
    };
    Err(Error::permanent(format_args!("cannot use --cluster-cidr {pods} and --service-cidr {services}: {problem}")))
}

async fn found(token: Option<Token>, options: &ServerOptions) -> Result<(ServerState, Secrets)> {
    let (name, address) =
        (host::name(options.common.node_name.as_deref())?, host::address(options.common.node_ip, None)?);
    let (pods, services) = new_ranges(address, options)?;
    check_ports(address, options).await?;
    tracing::info!(name, %address, "creating a new cluster");
    let mut secrets = Secrets::generate(pods.to_string(), services.to_string())?;
    secrets.token_secret = token.map_or(secrets.token_secret, |token| token.secret);
    secrets.agent_secret = options.agent_token()?.map(|token| token.secret);
    secrets.is_hub = options.federation_hub;
    if options.secrets_encryption {
        secrets.encryption.add_key()?;
        secrets.encryption.activate();
    }
    Ok((ServerState { name, address, stage: Stage::Founding }, secrets))
}

/// The checks of a joining server's settings. They come before the join, because a new member that exits can cost the quorum.
fn check_joining(secrets: &Secrets, address: IpAddr, options: &ServerOptions) -> Result<()> {
    check_ranges(secrets, options)?;
    encryption::check_flags(secrets.encryption.is_enabled(), options)?;
    let range = |text: &str| text.parse::<IpNet>().during("read the cluster's address ranges");
    check_fit(address, range(&secrets.cluster_cidr)?, range(&secrets.service_cidr)?)
}

async fn join(server: &str, token: &Token, options: &ServerOptions) -> Result<(ServerState, Secrets)> {
    let (name, limit) = (host::name(options.common.node_name.as_deref())?, options.common.join_timeout);
    let cluster = Cluster::contact(server, token, &name, limit).await?;
    let (secrets, servers) = (cluster.secrets(token, limit).await?, &cluster.servers);
    let address = host::address(options.common.node_ip, servers.first().copied())?;
    check_joining(&secrets, address, options)?;
    check_ports(address, options).await?;
    let learner = membership::add_learner(&secrets, servers, (&name, address), limit).await?;
    Ok((ServerState { name, address, stage: Stage::Joining(learner) }, secrets))
}

fn check_address(address: IpAddr) -> Result<()> {
    if host::lacks(address) {
        return Err(Error::permanent(format_args!(
            "this machine lacks the server's address {address}; give it that address, or start the server with --node-ip and the \
             new one, see docs/cluster.md#change-an-address"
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

async fn load_or_create(data: &DataDir, options: &ServerOptions) -> Result<(ServerState, Secrets)> {
    let (server, token) = (options.common.server()?, options.common.token(Role::Server)?);
    let (state, secrets) = (data.load::<ServerState>()?, data.read_json::<Secrets>(CLUSTER)?);
    let has_store = data.has(&format!("{STORE}/member"))?;
    let (state, secrets) = match (state, secrets) {
        (Some(mut state), Some(secrets)) => {
            data.check_cluster(token.as_ref(), &secrets.lineage())?;
            encryption::check_flags(secrets.encryption.is_enabled(), options)?;
            for (given, own) in [(token, secrets.token()), (options.agent_token()?, secrets.agent_token())] {
                if given.is_some_and(|given| given.secret != own.secret) {
                    let advice = "only `fairlead token rotate` changes it";
                    tracing::warn!("the cluster has another token for {}s than the configured one; {advice}", own.role);
                }
            }
            data.check_fixed("--node-name", options.common.node_name.as_ref(), &state.name)?;
            check_ranges(&secrets, options)?;
            if state.stage == Stage::Member && !data.has(STORE_IDENTITY)? {
                return Err(data.error(format_args!("has lost its store: {STORE_IDENTITY} is missing; put it back, use --restore, or move the directory away and join as a replacement")));
            }
            state.address = current_address(data, &state, &secrets, options)?;
            check_server_ports(state.address).await?;
            clock::wait(Some(secrets.ca())).await?;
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

/// Starts the store, and returns when it votes and serves.
async fn start_store(
    data: &DataDir,
    state: &ServerState,
    secrets: &Secrets,
    options: &ServerOptions,
    supervisor: &Supervisor,
) -> Result<()> {
    let mut state = state.clone();
    if let Stage::Joining(learner) = &mut state.stage
        && let Some(members) = membership::current_cluster(secrets, learner, &state.name).await?
    {
        learner.initial_cluster = members;
    }
    supervisor.start(Component::Store, flags::store(data, &state, secrets, options), GiveUp::Always);
    if let Stage::Joining(learner) = &state.stage {
        membership::promote(secrets, learner).await?;
    }
    if let Some(old) = data.load::<ServerState>()?.filter(|old| old.address != state.address) {
        membership::move_member(secrets, state.address).await?;
        tracing::info!(from = %old.address, to = %state.address, "this server has a new address");
    }
    membership::wait_for_quorum(secrets, state.address).await?;
    data.save(&ServerState { stage: Stage::Member, ..state })
}

pub(crate) fn admin_client(data: &DataDir) -> Result<Client> {
    let identity = Some(("pki/admin.crt", "pki/admin.key"));
    let config = join::config_of_files(&format!("{LOOPBACK}:{APISERVER_PORT}"), data, identity);
    Client::new(config, rest::Options::default()).during("create a client")
}

async fn serve(
    data: &DataDir,
    options: &ServerOptions,
    supervisor: &Supervisor,
    ready: impl Future<Output = ()>,
) -> Result<()> {
    if !options.disable_agent {
        check_node_flags(data, &options.common)?;
    }
    encryption::check_flags(options.secrets_encryption, options)?;
    options.agent_token()?;
    let (state, secrets) = &load_or_create(data, options).await?;
    let admin = admin_client(data)?;
    let keyring = Keyring { data, state, options, supervisor, admin: &admin, secrets: secrets.clone().into() };
    keyring.refresh()?;
    // A server that joins is a voter before its other components first start. If it then exited, it could cost the quorum.
    let give_up = if matches!(state.stage, Stage::Joining(_)) { GiveUp::Never } else { GiveUp::BeforeFirstRun };
    let run = async {
        start_store(data, state, secrets, options, supervisor).await?;
        if !data.has_checksum(CLUSTER)? {
            data.write_json(CLUSTER, secrets)?;
        }
        let secrets = &keyring.catch_up().await?;
        supervisor.start(Component::Apiserver, flags::apiserver(data, state.address, secrets, options), give_up);
        let url = https(state.address, APISERVER_PORT);
        retry("the apiserver", Duration::MAX, async || objects::publish(&admin, secrets, &url).await).await?;
        retry("the apiserver", Duration::MAX, async || objects::check_default_roles(&admin).await).await?;
        supervisor.start(Component::Controllers, flags::controllers(data, secrets, options), give_up);
        match secrets.is_hub {
            true => supervisor.start(Component::Federation, flags::federation(data, options), give_up),
            false => supervisor.start(Component::Scheduler, flags::scheduler(data, options), give_up),
        }
        if let Some(pool) = &options.load_balancer_pool {
            supervisor.start(Component::Cloud, flags::cloud(data, secrets, Some(pool)), give_up);
        }
        let network = async {
            if options.common.runs(Part::Network) && !secrets.is_hub {
                fairlead_net::prepare_cluster(admin.clone()).await;
            }
            std::future::pending().await
        };
        let pool_notice = async {
            if options.load_balancer_pool.is_none() && !secrets.is_hub {
                let parts = [Part::Servicelb, Part::Proxy, Part::Network];
                if (secrets.has_servicelb || options.servicelb) && parts.iter().all(|part| options.common.runs(*part)) {
                    pool_notice::wait_for_load_balancer(&admin).await;
                    supervisor.start(Component::Cloud, flags::cloud(data, secrets, None), GiveUp::Never);
                } else {
                    pool_notice::run(&admin).await;
                }
            }
            std::future::pending().await
        };
        let announce = async {
            if !options.disable_agent {
                let (address, cluster_cidr) = (Some(state.address), &secrets.cluster_cidr);
                let node = Node { name: &state.name, address, cluster_cidr, agent_id: None };
                // The cluster's quorum may depend on this server's store, whatever is wrong with its node.
                supervisor.start(Component::NodeAgent, flags::nodeagent(data, &node, &options.common), GiveUp::Never);
                wait_for_node(data).await?;
            }
            tracing::info!(url, kubeconfig = %data.file(ADMIN_KUBECONFIG).display(), "the server is ready");
            ready.await;
            std::future::pending().await
        };
        let (manifests, authorities) =
            (data.file("manifests"), async || Ok(Authorities::of(&keyring.secrets.borrow())));
        let label = async || objects::label_roles(&admin, &state.name).await;
        tokio::select! {
            result = announce => result,
            never = keyring.follow() => match never {},
            never = manifests::keep_applied(&admin, &manifests) => match never {},
            never = trust::follow(data, &admin, &state.name, authorities), if !options.disable_agent => match never {},
            never = repeat("give the Node its roles", ROLE_CHECK_INTERVAL, label), if !options.disable_agent => match never {},
            never = crate::logs::run(data, &admin, &state.name, !options.disable_agent) => match never {},
            result = network => result,
            result = pool_notice => result,
            () = approver::run(&admin) => Err(Error::permanent("the approver of serving certificates has ended")),
        }
    };
    tokio::select! {
        result = run => result,
        never = renew(&keyring) => match never {},
        never = watch_address(state.address) => match never {},
    }
}

/// The server keeps running without its address, which returns if only a link was down.
async fn watch_address(address: IpAddr) -> std::convert::Infallible {
    loop {
        sleep(ADDRESS_CHECK_INTERVAL).await;
        if let Err(error) = check_address(address) {
            tracing::error!(%error, "the server cannot work");
        }
    }
}

async fn renew(keyring: &Keyring<'_>) -> std::convert::Infallible {
    let Keyring { options, supervisor, .. } = keyring;
    let interval = (options.certificate_lifetime / 20).min(RENEWAL_CHECK_MAX);
    let (mut has_failed, mut steps, mut checked) = (false, clock::Steps::new(), Instant::now());
    loop {
        sleep(interval.min(CLOCK_CHECK_INTERVAL)).await;
        if steps.take() {
            // The ServiceAccount tokens of controllers and pods are of the old time.
            supervisor.restart(Component::Controllers);
            supervisor.restart(Component::NodeAgent);
        } else if checked.elapsed() < interval {
            continue;
        }
        checked = Instant::now();
        match keyring.refresh() {
            // A failed attempt may have replaced some.
            Ok(is_changed) if std::mem::take(&mut has_failed) || is_changed => {
                tracing::info!("renewed this server's certificates; restarting the components that use them");
                keyring.reconnect();
            }
            Ok(_) => {}
            Err(error) => {
                tracing::error!(%error, "cannot renew this server's certificates");
                has_failed = true;
            }
        }
    }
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
    fn wrong_flags_of_the_node_agent_are_rejected_before_it_starts() {
        let temporary = tempfile::TempDir::new().unwrap();
        let data = DataDir::open(temporary.path(), Role::Server).unwrap();
        let check = |flags: &str| check_node_flags(&data, &ServerOptions::of_line(&format!("server {flags}")).common);
        check("--nodeagent-arg=--max-pods=50 --nodeagent-arg=--network-backend=bgp --disable=proxy,dns").unwrap();
        check("--disable=network").unwrap();
        for (flags, expected) in [
            ("--nodeagent-arg=--no-such-flag", "cannot use --nodeagent-arg: unknown flag --no-such-flag"),
            ("--nodeagent-arg=--max-pods=many", "invalid --max-pods"),
            ("--node-taint=a=b:Never", "not a valid taint"),
            ("--nodeagent-arg=--help", "cannot be --help"),
            ("--image-archive=/nonexistent.tar", "cannot read --image-archive /nonexistent.tar"),
        ] {
            let error = check(flags).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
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
