//! `fairlead server`: creates or joins a cluster once, and then runs the control plane and a node.

use std::cell::{Cell, RefCell};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use fairlead_assembly::Component;
use fairlead_client::rest::{self, Client};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::agent::{check_archives, update_node, wait_for_node};
use crate::certificates::{ADMIN_KUBECONFIG, Certificates};
use crate::config::k3s_variables;
use crate::config::resolved::Resolved;
use crate::config::shared::{self, Shared};
use crate::datastore::{self, Datastore};
use crate::error::{During as _, Error, Result, repeat, retry};
use crate::flags::{self, NODE_IDENTITY, Node};
use crate::host::{APISERVER_PORT, LOOPBACK, https};
use crate::load_balancers::LoadBalancers;
use crate::options::{Part, ServerOptions, variable};
use crate::publication::Publication;
use crate::rotation::{HandoverKey, Keyring};
use crate::secrets::Secrets;
use crate::server_list::ServerList;
use crate::setup::{self, check_address};
use crate::state::{CLUSTER, DataDir, ServerState, Stage};
use crate::supervisor::{GiveUp, Supervisor};
use crate::token::Role;
use crate::trust::{self, Authorities};
use crate::{
    approver, archive, archive_health, clock, encryption, join, manifests, membership, objects, removed_servers,
    restore,
};

/// A node that has run before then starts without this server's control plane.
const NODE_START_WITHIN: Duration = Duration::from_secs(10);
const RENEWAL_CHECK_MAX: Duration = Duration::from_secs(600);
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const ROLE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Runs a server until `stop` is cancelled. `ready` is awaited once the API serves, the node agent, if any, has a certificate,
/// and a hub can invite members.
///
/// # Errors
/// If the cluster cannot be created or joined, or a component fails to start repeatedly.
pub async fn run_server(
    options: &ServerOptions,
    stop: &CancellationToken,
    ready: impl Future<Output = ()>,
) -> Result<()> {
    let datastore = options.datastore.resolve()?;
    if datastore.is_some() {
        datastore::server::check_flags(options)?;
    }
    if options.restore.is_some() {
        restore::check_caller(std::env::var_os("NOTIFY_SOCKET").as_deref())?;
    }
    let data = DataDir::open(&options.data_dir, Role::Server)?;
    datastore::check_unbound(&data)?;
    // A restore may replace a damaged file.
    if datastore.is_none() && (options.restore.is_none() || data.read_json::<Secrets>(CLUSTER).is_ok()) {
        setup::check_embedded(&data)?;
    }
    let mut supervisor = Supervisor::new(data.path())?;
    match &options.restore {
        Some(backup) => {
            let restore = restore::restore(&data, options, &supervisor.executable, backup);
            let ended = stop.run_until_cancelled(restore).await;
            let ended = ended.unwrap_or_else(|| Err(Error::permanent("the restore was interrupted")));
            if ended.is_err() {
                // Opening the data directory creates it. It stays if it has files.
                std::fs::remove_dir(data.file("pki")).ok();
            }
            ended
        }
        None => {
            let is_founding = datastore.is_none() && !data.has(CLUSTER)? && options.common.server()?.is_none();
            for warning in k3s_variables::check(&|name| variable(name).is_some(), is_founding)? {
                tracing::warn!("{warning}");
            }
            archive::check_flags(options)?;
            supervisor.environments = archive::environments(options, data.path())?;
            supervisor.run(stop, serve(&data, options, datastore.as_ref(), &supervisor, ready)).await
        }
    }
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
    restore::former_servers::remove(data, &state, secrets, options).await?;
    data.save(&ServerState { stage: Stage::Member, ..state })
}

pub(crate) fn admin_client(data: &DataDir) -> Result<Client> {
    client(data, LOOPBACK, "admin")
}

/// A client of the apiserver at `address`, with the certificate of this name in `pki`.
pub(crate) fn client(data: &DataDir, address: IpAddr, name: &str) -> Result<Client> {
    let (certificate, key) = (format!("pki/{name}.crt"), format!("pki/{name}.key"));
    let server = SocketAddr::new(address, APISERVER_PORT).to_string();
    let config = join::config_of_files(&server, data, Some((&certificate, &key)));
    Client::new(config, rest::Options::default()).during("create a client")
}

async fn serve(
    data: &DataDir,
    options: &ServerOptions,
    datastore: Option<&Datastore>,
    supervisor: &Supervisor,
    ready: impl Future<Output = ()>,
) -> Result<()> {
    if !options.disable_agent {
        check_archives(data, &options.common)?;
    }
    encryption::check_flags(options)?;
    options.agent_token()?;
    let (state, secrets) = &match datastore {
        Some(datastore) => datastore::server::Start { data, options, datastore }.load_or_create().await?,
        None => setup::load_or_create(data, options).await?,
    };
    archive::warnings(options)?.iter().for_each(|warning| tracing::warn!("{warning}"));
    let (admin, handover_key) = (admin_client(data)?, HandoverKey::load_or_create(data)?);
    let keyring =
        Keyring { data, state, options, supervisor, admin: &admin, handover_key, secrets: secrets.clone().into() };
    Certificates { data, secrets, state, options }.refresh_certificates()?;
    let own = Shared::of_server(options, &secrets.service_cidr);
    let node_flags = |shared: &Shared| {
        let (address, cluster_cidr) = (Some(state.address), &secrets.cluster_cidr);
        flags::nodeagent(
            data,
            &Node { name: &state.name, address, cluster_cidr, agent_id: None, shared },
            &options.common,
        )
    };
    Resolved::save(data, &options.extra(Component::Store), (!options.disable_agent).then(|| node_flags(&own)));
    // A server that joins is a voter before its other components first start. If it then exited, it could cost the quorum.
    let give_up = if matches!(state.stage, Stage::Joining(_)) { GiveUp::Never } else { GiveUp::BeforeFirstRun };
    let (servers, has_node) = (ServerList::load(data)?, Cell::new(false));
    let start_node = |shared: &Shared| match has_node.replace(true) {
        // The cluster's quorum may depend on this server's store, whatever is wrong with its node.
        false => supervisor.start(Component::NodeAgent, node_flags(shared), GiveUp::Never),
        true => update_node(supervisor, node_flags(shared)),
    };
    let start_node_alone = async {
        sleep(NODE_START_WITHIN).await;
        if !options.disable_agent && !has_node.get() && data.has(NODE_IDENTITY)? {
            tracing::info!("this server's control plane is still starting; its node starts without it");
            start_node(&own.resolve(&Shared::saved(data)?));
        }
        std::future::pending().await
    };
    let run = async {
        if datastore.is_none() {
            start_store(data, state, secrets, options, supervisor).await?;
        }
        if !data.has_checksum(CLUSTER)? {
            data.write_json(CLUSTER, secrets)?;
        }
        let secrets = &keyring.catch_up().await?;
        if let Some(datastore) = datastore {
            datastore::former_servers::remove(data, datastore, state, secrets).await?;
        }
        supervisor.start(Component::Apiserver, flags::apiserver(data, state, secrets, options), give_up);
        let url = https(state.address, APISERVER_PORT);
        let publication = Publication::begin(&admin, secrets, &own, (&state.name, &url)).await?;
        let mut is_published = publication.covers_settings;
        let scheduler = client(data, LOOPBACK, "scheduler")?;
        retry("the apiserver", Duration::MAX, async || objects::check_default_roles(&scheduler).await).await?;
        drop(scheduler);
        retry("the apiserver", Duration::MAX, async || Shared::fetch(data, &admin).await).await?;
        let settings = RefCell::new(own.resolve(&Shared::saved(data)?));
        // The apiserver's certificate names the cluster's domain.
        keyring.refresh()?;
        let follow_settings = async || {
            let cluster = Shared::fetch(data, &admin).await?;
            is_published &= cluster.as_ref().is_some_and(|cluster| cluster.has_keys_of(&own));
            if own.update(&settings, cluster) {
                update_node(supervisor, node_flags(&settings.borrow()));
            }
            if !is_published {
                own.publish(&admin, &state.name).await?;
                is_published = true;
            }
            Ok(())
        };
        let runs = |part: Part| settings.borrow().runs(part);
        supervisor.start(Component::Controllers, flags::controllers(data, secrets, options), give_up);
        match secrets.is_hub {
            true => supervisor.start(Component::Federation, flags::federation(data, options), give_up),
            false => supervisor.start(Component::Scheduler, flags::scheduler(data, options), give_up),
        }
        let network = async {
            if !secrets.is_hub {
                while !runs(Part::Network) {
                    sleep(shared::INTERVAL).await;
                }
                fairlead_net::prepare_cluster(admin.clone()).await;
            }
            std::future::pending().await
        };
        let load_balancers = LoadBalancers { data, secrets, options, supervisor, admin: &admin, settings: &settings };
        let announce = async {
            if !options.disable_agent {
                start_node(&settings.borrow());
                wait_for_node(data).await?;
            }
            publication.wait_until_joinable().await?;
            if secrets.is_hub {
                retry("the federation's controllers", Duration::MAX, async || objects::check_hub(&admin).await).await?;
            }
            tracing::info!(url, kubeconfig = %data.file(ADMIN_KUBECONFIG).display(), "the server is ready");
            ready.await;
            std::future::pending().await
        };
        let (manifests, authorities) =
            (data.file("manifests"), async || Ok(Authorities::of(&keyring.secrets.borrow())));
        let label = async || {
            let key = fairlead_nodeagent::stored_key_id(&data.file("pki/node"));
            objects::claim_node(&admin, &state.name, datastore.is_none(), key).await
        };
        let reinstate = async || removed_servers::set(&admin, state.address, false).await;
        let has_archive = datastore.is_none() && archive::location(options).is_some();
        tokio::select! {
            result = announce => result,
            Err(error) = publication.finish() => Err(error),
            never = servers.follow(&keyring), if !options.disable_agent => match never {},
            never = keyring.follow() => match never {},
            never = repeat("follow the cluster's settings", shared::INTERVAL, follow_settings), if !secrets.is_hub => match never {},
            never = repeat("read the list of removed servers", ADDRESS_CHECK_INTERVAL, reinstate), if !secrets.is_hub => match never {},
            never = manifests::follow(&admin, &manifests) => match never {},
            never = trust::follow(data, &admin, &state.name, authorities), if !options.disable_agent => match never {},
            never = repeat("give the Node its roles", ROLE_CHECK_INTERVAL, label), if !options.disable_agent => match never {},
            never = crate::logs::run(data, &admin, &state.name, !options.disable_agent) => match never {},
            never = archive_health::follow(data, &admin, &state.name, state.address), if has_archive => match never {},
            result = network => result,
            Err(error) = load_balancers.follow(give_up), if !secrets.is_hub => Err(error),
            () = approver::run(&admin, options.certificate_lifetime) => Err(Error::permanent("the approver of the nodes' certificates has ended")),
        }
    };
    tokio::select! {
        result = run => result,
        result = start_node_alone => result,
        error = datastore::server::watch(state, secrets) => Err(error),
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
