//! `fairlead agent`: joins a cluster once, and then runs the node agent and a balancer. A restart needs no server and no token.

use std::cell::{Cell, RefCell};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use fairlead_assembly::Component;
use fairlead_balancer::Balancer;
use fairlead_client::rest::{self, Client, Login};
use fairlead_client::typed::Api;
use fairlead_nodeagent::NODE_OWNER;
use fairlead_pki::Credentials;
use fairlead_pki::files::{self, PUBLIC};
use fairlead_tls::client::Trust;
use fairlead_typed::{Kind as _, core_v1};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

use crate::address::{self, PROBE_INTERVAL};
use crate::anonymous::Presented;
use crate::certificates::write_bootstrap_kubeconfig;
use crate::clock;
use crate::config::extra::Extra;
use crate::config::resolved::Resolved;
use crate::config::shared::{self, Shared};
use crate::error::{During as _, Error, Result, repeat, retry};
use crate::flags::{self, NODE_IDENTITY, Node};
use crate::host::{self, APISERVER_PORT, BALANCER_PORT, LOOPBACK, NODE_HEALTH_PORT, NODE_PORT, https};
use crate::join::{self, Cluster};
use crate::known_servers;
use crate::options::{AgentOptions, Common};
use crate::server_list;
use crate::state::{AgentState, DataDir};
use crate::supervisor::{GiveUp, Supervisor};
use crate::token::Role;
use crate::trust::{self, Authorities};

/// For the agent's own requests, none of which is urgent. The node agent and the data plane check more often.
const SERVER_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Runs an agent until `stop` is cancelled. `ready` is awaited once the node agent runs and has a certificate, and at
/// the first start also its Node.
///
/// # Errors
/// If the machine cannot join, or the node agent fails to start repeatedly.
pub async fn run_agent(
    options: &AgentOptions,
    stop: &CancellationToken,
    ready: impl Future<Output = ()>,
) -> Result<()> {
    let data = DataDir::open(&options.data_dir, Role::Agent)?;
    let supervisor = Supervisor::new(data.path())?;
    let result = supervisor.run(stop, serve(&data, &options.common, &supervisor, ready)).await;
    if result.as_ref().is_err_and(Error::is_foreign_node)
        && let Some(state) = data.load::<AgentState>()?.filter(|state| state.is_joining)
    {
        data.undo_join()?;
        return Err(join::name_taken(&state.name));
    }
    result
}

pub(crate) async fn check_node_ports() -> Result<()> {
    let ports = [("node agent", host::unspecified(LOOPBACK), NODE_PORT), ("node agent", LOOPBACK, NODE_HEALTH_PORT)];
    host::check_ports(&ports).await
}

/// Fails before the first start of a node if an image archive is missing.
pub(crate) fn check_archives(data: &DataDir, options: &Common) -> Result<()> {
    for archive in options.image_archive.iter().filter(|_| !data.file(NODE_IDENTITY).exists()) {
        archive.metadata().during(format_args!("read --image-archive {}", archive.display()))?;
    }
    Ok(())
}

/// A server's setting may need a flag that this machine lacks, and must not stop its node.
pub(crate) fn update_node(supervisor: &Supervisor, line: Vec<std::ffi::OsString>) {
    match flags::parse_node(line.clone()) {
        Ok(_) => supervisor.update(Component::NodeAgent, line),
        Err(error) => tracing::error!(%error, "the node keeps its settings, and cannot start again with the cluster's"),
    }
}

/// Waits until the node agent has a client certificate and listens.
pub(crate) async fn wait_for_node(data: &DataDir) -> Result<()> {
    retry("the node agent", Duration::MAX, async || {
        if !data.file(NODE_IDENTITY).exists() {
            return Err(Error::transient("it has no client certificate yet; see `kubectl get csr`"));
        }
        TcpStream::connect((LOOPBACK, NODE_HEALTH_PORT)).await.map(drop).during("connect to its health port")
    })
    .await
}

fn addresses(servers: &[IpAddr]) -> Vec<String> {
    servers.iter().map(|server| SocketAddr::new(*server, APISERVER_PORT).to_string()).collect()
}

async fn read_without_token(server: &str, ca: &str) -> Result<Authorities> {
    let error = match Authorities::read(&join::connect(join::config(server, ca))?).await {
        Err(error) => error,
        read => return read,
    };
    let presented = Presented::read(server, Trust::Authorities(ca.as_bytes())).await?;
    Some(presented.authorities).filter(|it| !it.trusted.is_empty()).ok_or(error)
}

async fn load_or_join(data: &DataDir, options: &Common) -> Result<AgentState> {
    let (server, token) = (options.server()?, options.token(Role::Agent)?);
    let mut state = match (data.load::<AgentState>()?, &server, &token) {
        (Some(state), ..) => state,
        (None, Some(server), Some(token)) => {
            data.check_unused()?;
            check_archives(data, options)?;
            clock::wait(None).await?;
            let name = host::name(options.node_name.as_deref())?;
            let cluster = Cluster::contact(server, token, &name, options.join_timeout).await?;
            retry("the cluster's settings", options.join_timeout, async || Shared::fetch(data, &cluster.client).await)
                .await?;
            let (bootstrap_token, servers) = (token.bootstrap(), addresses(&cluster.servers));
            AgentState {
                name,
                ca: cluster.ca,
                former_cas: String::new(),
                bootstrap_token,
                cluster_cidr: cluster.cluster_cidr,
                servers,
                new_server: None,
                is_joining: true,
            }
        }
        (None, ..) => return Err(Error::permanent("the first start of an agent needs --server and --token")),
    };
    data.check_fixed("--node-name", options.node_name.as_ref(), &state.name)?;
    let check = |state: &AgentState| data.check_cluster(token.as_ref(), &format!("{}{}", state.ca, state.former_cas));
    // The token may name a CA that the cluster got while this machine was away.
    for server in server.iter().cloned().chain(state.servers.clone()) {
        if check(&state).is_err()
            && let Ok(authorities) = read_without_token(&server, &state.ca).await
        {
            authorities.adopt(data, &mut state)?;
        }
    }
    check(&state)?;
    if let Some(token) = token {
        state.bootstrap_token = token.bootstrap();
    }
    if let Some(server) = server {
        known_servers::prefer(&mut state, server);
    }
    data.save(&state)?;
    Ok(state)
}

async fn serve(
    data: &DataDir,
    options: &Common,
    supervisor: &Supervisor,
    ready: impl Future<Output = ()>,
) -> Result<()> {
    check_node_ports().await?;
    host::check_ports(&[("agent's balancer", LOOPBACK, BALANCER_PORT)]).await?;
    let listener = TcpListener::bind((LOOPBACK, BALANCER_PORT)).await.during("start the agent's balancer")?;
    let state = load_or_join(data, options).await?;
    files::replace(&data.file("pki/ca.crt"), &state.ca, PUBLIC)?;
    let (local, token) = (https(LOOPBACK, BALANCER_PORT), Credentials::Token(&state.bootstrap_token));
    write_bootstrap_kubeconfig(data, &local, token)?;

    let (id, balancer) = (data.agent_id()?, Balancer::new(state.servers.clone()));
    server_list::write(data, &balancer.servers())?;
    let (address, own) = (address::guess(&balancer), Shared::of_machine(options));
    let (detected, settings) = (Cell::new(address), RefCell::new(own.resolve(&Shared::saved(data)?)));
    let node_flags = || {
        let (address, agent_id, shared) = (options.node_ip.or(detected.get()), Some(id.as_str()), &*settings.borrow());
        let node = Node { name: &state.name, address, cluster_cidr: &state.cluster_cidr, agent_id, shared };
        flags::nodeagent(data, &node, options)
    };
    Resolved::save(data, &Extra::default(), Some(node_flags()));
    supervisor.start(Component::NodeAgent, node_flags(), GiveUp::BeforeFirstRun);

    let (saved, given) = (RefCell::new(state.clone()), options.server()?);
    let announce = async {
        if state.is_joining {
            let client = connect(data, &state, &format!("{LOOPBACK}:{BALANCER_PORT}"))?;
            tokio::try_join!(wait_for_node(data), wait_for_registration(&client, &state.name, &id))?;
            saved.borrow_mut().is_joining = false;
            data.save(&*saved.borrow())?;
        } else {
            wait_for_node(data).await?;
        }
        tracing::info!(node = state.name, "the agent is ready");
        ready.await;
        Ok(())
    };
    let on_new_address = |address| {
        balancer.reconnect();
        if options.node_ip.is_none() {
            detected.set(Some(address));
            supervisor.restart_with(Component::NodeAgent, |flags| *flags = node_flags());
        }
    };
    let balanced = format!("{LOOPBACK}:{BALANCER_PORT}");
    let client = trust::node_client(data, &balanced)?;
    let authorities = async || {
        let authorities = match Authorities::read(&client).await {
            Ok(authorities) => authorities,
            // The node's certificate may be missing, or of a CA that has been retired.
            Err(_) => {
                client.reconnect();
                let ca = saved.borrow().ca.clone();
                read_without_token(&balanced, &ca).await?
            }
        };
        authorities.adopt(data, &mut saved.borrow_mut()).map(|()| authorities)
    };
    let follow_settings = async || {
        if own.update(&settings, Shared::fetch(data, &client).await?) {
            update_node(supervisor, node_flags());
        }
        Ok(())
    };
    let maintain = async {
        let watch = async {
            tokio::join!(
                balancer.serve(&listener),
                watch_servers(data, &saved, given.as_deref(), &balancer, &client),
                address::watch(address, async || address::working(&balancer).await, on_new_address),
                watch_clock(supervisor),
            )
        };
        tokio::select! {
            _ = watch => Ok(()),
            never = repeat("follow the cluster's settings", shared::INTERVAL, follow_settings) => match never {},
            never = trust::follow(data, &client, &state.name, authorities) => match never {},
        }
    };
    tokio::try_join!(announce, maintain).map(drop)
}

/// Fails if another machine registers the name first. This one may then never get a certificate.
async fn wait_for_registration(client: &Client, name: &str, id: &str) -> Result<()> {
    retry("the Node", Duration::MAX, async || {
        match Api::<core_v1::Node>::new(client).get(name).await.during("read it")? {
            Some(node) if node.annotation(NODE_OWNER) == Some(id) => Ok(()),
            Some(_) => Err(Error::foreign_node("another machine has registered the Node")),
            None => Err(Error::transient("the node agent has not registered it")),
        }
    })
    .await
}

/// After a jump of the clock, a restart gives the pods new ServiceAccount tokens. Never returns.
async fn watch_clock(supervisor: &Supervisor) {
    let mut steps = clock::Steps::new();
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        if steps.take() {
            supervisor.restart(Component::NodeAgent);
        }
    }
}

/// Checks the servers, and saves their list when it changes. `given` is `--server`, and `client` uses the balancer. Never returns.
async fn watch_servers(
    data: &DataDir,
    saved: &RefCell<AgentState>,
    given: Option<&str>,
    balancer: &Balancer,
    client: &Client,
) {
    let state = saved.borrow().clone();
    let (client_of, mut new_server) = (|server: &str| connect(data, &state, server), state.new_server.clone());
    loop {
        if let Some(server) = &new_server
            && let Ok(client) = client_of(server)
            && known_servers::switch_to(server, balancer, &client).await
        {
            new_server = None;
        }
        balancer.check(&|server| client_of(server).map_err(|error| error.to_string())).await;
        known_servers::forget_removed(given, balancer, client).await;
        let servers = balancer.servers();
        let new = AgentState { servers: servers.clone(), new_server: new_server.clone(), ..saved.borrow().clone() };
        let is_changed = saved.replace(new) != *saved.borrow();
        let stored = if is_changed { data.save(&*saved.borrow()) } else { Ok(()) };
        if let Err(error) = stored.and(server_list::write(data, &servers)) {
            tracing::warn!(%error, "cannot save the list of servers");
        }
        tokio::time::sleep(SERVER_CHECK_INTERVAL).await;
    }
}

/// A client with the node's certificate, or with the token until there is one.
fn connect(data: &DataDir, state: &AgentState, server: &str) -> Result<Client> {
    if data.file(NODE_IDENTITY).exists() {
        return trust::node_client(data, server);
    }
    let login = Login::Token(state.bootstrap_token.clone());
    join::connect(rest::Config { login, ..join::config_of_files(server, data, None) })
}
