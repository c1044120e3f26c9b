//! Puts the parts of the agent together and runs them.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use fairlead_client::clock::Clock;
use fairlead_client::events::{self, Recorder};
use fairlead_client::rest::{self, Client, Options};
use fairlead_cni::{Attachment, PluginList};
use fairlead_cri::Runtime;
use fairlead_errors::chain;
use fairlead_net::Network;
use fairlead_net::data_plane::{Access, Launch, Log};
use fairlead_pods::{Dependencies, PodManager};
use fairlead_runtime::Embedded;
use fairlead_server::{Server, ServingCertificate};
use fairlead_task::SpawnBoxed as _;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::certificate::Rejections;
use crate::certificate::client::Identity;
use crate::certificate::serving::Serving;
use crate::clients::Clients;
use crate::config::{Rate, RuntimeChoice};
use crate::host::NodeHost;
use crate::housekeeping::Housekeeping;
use crate::machine::cgroup::Cgroups;
use crate::machine::{self, Machine};
use crate::node::plan::Profile;
use crate::node::reporter::Reporter;
use crate::node::{self, NodeEvents, NodeWatch, Subscribers, lease};
use crate::{Config, Error, files, healthz, image_socket, logind, metrics};

/// How long pod workers get to notice a shutdown.
const STOP_TIME_MAX: Duration = Duration::from_secs(5);

pub(crate) type Connector = Arc<dyn Fn(rest::Config, Rate) -> Result<Client, String> + Send + Sync>;

/// What tests replace.
pub(crate) struct Environment {
    pub(crate) connect: Connector,
    pub(crate) clock: Clock,
    /// `None` if the machine is not measured.
    pub(crate) cgroups: Option<Cgroups>,
    pub(crate) fake_runtime: Box<dyn Fn() -> Arc<dyn Runtime> + Send + Sync>,
}

/// A node agent whose ports are bound and whose runtime is open.
pub struct Agent {
    /// Dropped at shutdown.
    tasks: Vec<BoxFuture<'static, ()>>,
    managers: Vec<PodManager>,
    /// With its client, and whether that has credentials.
    network: Option<(Arc<Network>, Client, watch::Receiver<bool>)>,
    embedded: Option<Arc<Embedded>>,
    rejections: Arc<Rejections>,
    /// Why the agent must stop.
    failure: watch::Sender<Option<String>>,
    /// Closing it unlocks the root directory.
    lock: File,
}

/// What the nodes of one agent share.
struct Shared {
    config: Arc<Config>,
    profile: Arc<Profile>,
    clients: Clients,
    clock: Clock,
    recorder: Recorder,
    joined: watch::Receiver<bool>,
    certificate: ServingCertificate,
    cgroups: Option<Cgroups>,
    network: Option<Arc<Network>>,
}

impl std::fmt::Debug for Agent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Agent").field("nodes", &self.managers.len()).finish_non_exhaustive()
    }
}

fn connect(config: rest::Config, Rate(rate, burst): Rate) -> Result<Client, String> {
    let user_agent = concat!("kubelet/fairlead-", env!("CARGO_PKG_VERSION")).to_owned();
    Client::new(
        config,
        Options {
            user_agent,
            rate: rate as f32,
            burst,
            observer: Some(Arc::new(metrics::Requests)),
            ..Options::default()
        },
    )
    .map_err(|error| chain(&error))
}

impl Agent {
    /// Locks the root directory, opens the runtime and binds the ports. It needs no apiserver.
    ///
    /// # Errors
    /// If another agent uses the directory, or a file, a port, the machine or the embedded runtime cannot be used.
    #[fairlead_task::compiled_once]
    pub async fn build(config: Config) -> Result<Agent, Error> {
        let environment = Environment {
            connect: Arc::new(connect),
            clock: Clock::default(),
            cgroups: (config.runtime != RuntimeChoice::Fake).then(|| Cgroups::at("/sys/fs/cgroup")),
            fake_runtime: Box::new(|| Arc::new(fairlead_fake::FakeRuntime::new())),
        };
        Ok(Agent::build_in(config, environment).await?)
    }

    pub(crate) async fn build_in(config: Config, environment: Environment) -> Result<Agent, String> {
        let lock = files::lock_root(&config.root_dir)?;
        let mut agent = Agent {
            tasks: Vec::new(),
            managers: Vec::new(),
            network: None,
            embedded: None,
            rejections: Arc::default(),
            failure: watch::Sender::new(None),
            lock,
        };
        let (config, clock) = (Arc::new(config), environment.clock);
        let first_name = config.node_names.first().ok_or("the configuration names no node")?;
        let cgroups = environment.cgroups.clone();
        let profile = inspect(&config, first_name, cgroups.as_ref())?;
        let (clients, joined) = agent.join(&config, first_name, &environment)?;
        let (recorder, reporter) = events::recorder(&clients.events, "kubelet");
        let reporter = if config.node_names.len() == 1 { reporter.on_host(first_name) } else { reporter };
        agent.add_once_joined(&joined, reporter.run(CancellationToken::new()));
        let certificate = ServingCertificate::default();
        let network = match config.network.clone().zip(data_plane_launch(&config)) {
            Some((settings, launch)) => {
                let network = Network::new(settings, config.attachment.clone(), launch, first_name, &profile.addresses);
                Some(Arc::new(network.await.map_err(|error| error.0)?.with_options(config.network_options.clone())))
            }
            None => None,
        };
        let shared = Shared {
            config: Arc::clone(&config),
            profile,
            clients,
            clock,
            recorder,
            joined,
            certificate,
            cgroups,
            network,
        };
        if let Some(address) = config.healthz {
            agent.tasks.push(healthz::serve(bind(address, "--healthz-port").await?).boxed());
        }
        let mut subscribers = Subscribers::new();
        for (index, name) in config.node_names.iter().enumerate() {
            let runtime = agent.open_runtime(&shared, name, &environment).await?;
            let node = agent.add_node(&shared, index, name, runtime, &mut subscribers).await?;
            if index == 0 && config.https.is_some() {
                agent.add_serving_certificate(&shared, name, node)?;
            }
        }
        PodManager::limit_status_writes(&agent.managers);
        agent.network = shared
            .network
            .clone()
            .map(|network| (network, shared.clients.general.with_own_rate(), shared.joined.clone()));
        let client = shared.clients.heartbeat.clone();
        agent.add_once_joined(&shared.joined, async move { node::watch_nodes(&client, subscribers).await });
        Ok(agent)
    }

    /// Runs until `shutdown`. Containers and the data plane process keep running, and the next agent takes them over.
    ///
    /// # Errors
    /// If a part of the agent panics, or the Node belongs to another machine.
    #[fairlead_task::compiled_once]
    pub async fn run(self, shutdown: CancellationToken) -> Result<(), Error> {
        let stop = shutdown.child_token();
        let _stop_when_dropped = stop.clone().drop_guard();
        let mut tasks = JoinSet::new();
        for manager in self.managers {
            let stop = stop.clone();
            tasks.spawn_boxed(async move { manager.run(stop).await });
        }
        if let Some((network, client, mut joined)) = self.network {
            let (stop, embedded) = (stop.clone(), self.embedded);
            let sandboxes = move || embedded.iter().flat_map(|runtime| runtime.attached_sandboxes()).collect();
            tasks.spawn_boxed(async move {
                let has_joined = async { joined.wait_for(|joined| *joined).await.is_ok() };
                if stop.run_until_cancelled(has_joined).await == Some(true) {
                    network.run(client, sandboxes, stop).await;
                }
            });
        }
        for task in self.tasks {
            tasks.spawn_boxed(stop.clone().run_until_cancelled_owned(task).map(drop));
        }
        let (mut failure, stop_all) = (self.failure.subscribe(), stop.clone());
        tasks.spawn_boxed(async move {
            stop_all.run_until_cancelled(async { failure.wait_for(Option::is_some).await.is_ok() }).await;
            stop_all.cancel();
        });
        let mut result = Ok(());
        let all_ended = async {
            while let Some(ended) = tasks.join_next().await {
                if let Err(error) = ended {
                    result = Err(Error(format!("a task of the node agent failed: {error}")));
                    stop.cancel();
                }
            }
        };
        tokio::select! {
            () = all_ended => {}
            () = stop.cancelled().then(|()| tokio::time::sleep(STOP_TIME_MAX)) => {}
        }
        tasks.shutdown().await;
        // Closing it is not enough while a forked child still has a copy.
        drop(self.lock.unlock());
        self.failure.send_replace(None).map_or(result, |message| Err(Error(message)))
    }

    fn add_once_joined(&mut self, joined: &watch::Receiver<bool>, task: impl Future<Output = ()> + Send + 'static) {
        let mut joined = joined.clone();
        self.tasks.push(Box::pin(async move {
            if joined.wait_for(|joined| *joined).await.is_err() {
                // Standalone. The task is kept, so that what is sent to it is not reported as lost.
                std::future::pending::<()>().await;
            }
            task.await;
        }));
    }

    /// Returns the clients, and whether they have credentials yet. In standalone mode they never do.
    fn join(
        &mut self,
        config: &Config,
        name: &str,
        environment: &Environment,
    ) -> Result<(Clients, watch::Receiver<bool>), String> {
        let (sender, joined) = watch::channel(false);
        let Some(settings) = &config.identity else {
            tracing::info!("there is no --kubeconfig, so only static pods run");
            return Ok((Clients::standalone()?, joined));
        };
        let identity = Identity::load(settings, &config.cert_dir, name, environment.clock)?;
        let connect = Arc::clone(&environment.connect);
        let clients = Clients::connect(&identity, config, &*connect)?;
        let (all, rejections) = (clients.all(), Arc::clone(&self.rejections));
        self.tasks.push(Box::pin(async move {
            identity.maintain(&move |config| connect(config, Rate::default()), &all, &sender, &rejections).await;
        }));
        Ok((clients, joined))
    }

    async fn open_runtime(
        &mut self,
        shared: &Shared,
        node: &str,
        environment: &Environment,
    ) -> Result<Arc<dyn Runtime>, String> {
        let config = &shared.config;
        match &config.runtime {
            RuntimeChoice::Fake => match &config.fake_state_dir {
                Some(directory) => match fairlead_fake::FakeRuntime::open(directory, node) {
                    Ok(runtime) => Ok(Arc::new(runtime)),
                    Err(error) => Err(format!(
                        "cannot open the journal of {node} in {} (--fake-state-dir): {error}",
                        directory.display()
                    )),
                },
                None => Ok((environment.fake_runtime)()),
            },
            RuntimeChoice::Cri { endpoint, timeout } => {
                let remote = fairlead_remote::Remote::connect(endpoint).with_request_timeout(*timeout);
                Ok(Arc::new(metrics::Measured(Arc::new(remote))))
            }
            RuntimeChoice::Embedded { image_archives, insecure_registries } => {
                let mut settings = embedded_settings(&config.root_dir, &config.shim_command);
                settings.insecure_registries.clone_from(insecure_registries);
                settings.registries = config.registries.clone();
                if let Err(error) = settings.registries.check() {
                    tracing::error!(%error, "images cannot be pulled until --private-registry is corrected");
                }
                settings.network.attachment = config.attachment.clone();
                if let Some(network) = &shared.network {
                    settings.network = network.pod_settings();
                }
                let opened = Embedded::open(settings).await;
                let embedded = Arc::new(opened.map_err(|error| format!("cannot open the embedded runtime: {error}"))?);
                let events = NodeEvents { recorder: shared.recorder.clone(), node: node.to_owned() };
                image_socket::import_at_start(&embedded, image_archives, &events).await;
                self.embedded = Some(Arc::clone(&embedded));
                let (root_dir, served) = (config.root_dir.clone(), Arc::clone(&embedded));
                self.tasks.push(Box::pin(async move { image_socket::serve(&root_dir, &served).await }));
                Ok(Arc::new(metrics::Measured(embedded)))
            }
        }
    }

    async fn add_node(
        &mut self,
        shared: &Shared,
        index: usize,
        name: &str,
        runtime: Arc<dyn Runtime>,
        subscribers: &mut Subscribers,
    ) -> Result<NodeWatch, String> {
        let Shared { config, profile, clients, clock, recorder, .. } = shared;
        let (published, node) = watch::channel(None);
        let mut settings = config.pods.clone();
        name.clone_into(&mut settings.node_name);
        if let Some(cgroups) = &shared.cgroups {
            settings.container_cgroup_files = cgroups.container_files(config.single_process_oom_kill);
        }
        settings.node_ips = profile.addresses.iter().map(IpAddr::to_string).collect();
        settings.addresses_from_pod_cidrs = allocates_from_pod_cidrs(config);
        let dependencies = Dependencies {
            client: clients.general.clone(),
            recorder: recorder.clone(),
            clock: *clock,
            runtime: Arc::clone(&runtime),
            node: node.clone(),
        };
        let host = NodeHost {
            name: name.to_owned(),
            config: Arc::clone(config),
            profile: Arc::clone(profile),
            runtime: Arc::clone(&runtime),
            pods: PodManager::new(settings, dependencies),
            cgroups: shared.cgroups.clone(),
            network: shared.network.clone(),
            logs: crate::logs::open(config),
            started: SystemTime::now(),
        };
        self.tasks.extend(crate::logs::start(&host, &clients.general, &shared.joined));
        let events = NodeEvents { recorder: recorder.clone(), node: name.to_owned() };
        let (pressure_sender, pressures) = watch::channel(Default::default());
        if let Some(cgroups) = &shared.cgroups {
            self.tasks
                .push(Housekeeping::new(host.clone(), cgroups.clone(), events.clone()).run(pressure_sender).boxed());
        }
        if !config.shutdown_periods.is_empty() && config.runtime != RuntimeChoice::Fake {
            self.tasks.push(logind::run(host.clone(), events.clone()).boxed());
        }
        let (subscriber, watched) = watch::channel(None);
        subscribers.insert(name.to_owned(), subscriber);
        let is_local = |address: &IpAddr| config.runtime != RuntimeChoice::Fake && !machine::lacks(*address);
        let reporter = Reporter {
            local_addresses: profile.addresses.iter().copied().filter(is_local).collect(),
            rejections: Arc::clone(&self.rejections),
            profile: Arc::clone(profile),
            client: clients.heartbeat.clone(),
            registration: clients.registration.clone(),
            clock: *clock,
            events,
            announces: config.node_names.len() <= events::QUEUE_MAX / 10,
            port: self.add_server(shared, index, &host).await?,
            pods: host.pods.clone(),
            shutting_down: host.pods.shutting_down(),
            network: shared.network.clone(),
            joined: shared.joined.clone(),
            watched,
            pressures,
            published,
        };
        let (failure, rejections) = (self.failure.clone(), Arc::clone(&self.rejections));
        self.tasks.push(reporter.run(runtime).map(move |error| drop(failure.send_replace(Some(error)))).boxed());
        let (seconds, phase) = (profile.settings.lease_seconds, index as f64 / config.node_names.len() as f64);
        self.tasks
            .push(lease::renew(clients.heartbeat.clone(), node.clone(), seconds, phase, *clock, rejections).boxed());
        let (directory, client) = (config.local_volume_dir.clone(), clients.general.clone());
        self.tasks.push(
            fairlead_volume::serve_local_volumes(
                config.root_dir.clone(),
                directory,
                client,
                recorder.clone(),
                node.clone(),
            )
            .boxed(),
        );
        self.managers.push(host.pods);
        Ok(node)
    }

    /// Returns the port, or zero if there is no server. Only the first node has the configured port.
    async fn add_server(&mut self, shared: &Shared, index: usize, host: &NodeHost) -> Result<u16, String> {
        let Some(mut address) = shared.config.https else { return Ok(0) };
        if index > 0 {
            address.set_port(0);
        }
        let listener = bind(address, "--port").await?;
        let port = listener.local_addr().map_err(|error| format!("cannot read the port of {address}: {error}"))?.port();
        // In standalone mode every review fails, so the port denies what needs one.
        let client = Some(shared.clients.general.clone());
        let server =
            Server::new(shared.config.server.clone(), shared.certificate.clone(), client, Arc::new(host.clone()));
        let server = server.map_err(|error| format!("cannot set up the HTTPS port: {}", chain(&error)))?;
        self.tasks.push(server.serve(listener).map(drop).boxed());
        Ok(port)
    }

    fn add_serving_certificate(&mut self, shared: &Shared, name: &str, node: NodeWatch) -> Result<(), String> {
        let serving = Serving {
            certificate: shared.certificate.clone(),
            source: shared.config.serving.clone(),
            cert_dir: shared.config.cert_dir.clone(),
            node: name.to_owned(),
            addresses: shared.profile.addresses.clone(),
            clock: shared.clock,
            rejections: Arc::clone(&self.rejections),
        };
        serving.load()?;
        let client = shared.clients.general.clone();
        self.tasks.push(Box::pin(async move { serving.maintain(&client, node).await }));
        Ok(())
    }
}

pub(crate) fn embedded_settings(root_dir: &Path, shim_command: &[std::ffi::OsString]) -> fairlead_runtime::Settings {
    let mut settings = fairlead_runtime::Settings::default();
    settings.state_dir = root_dir.join("runtime");
    settings.run_dir = root_dir.join("run");
    settings.shim_command = shim_command.to_vec();
    settings
}

/// Other runtimes and CNI plugins may manage addresses by themselves.
fn allocates_from_pod_cidrs(config: &Config) -> bool {
    match &config.attachment {
        Attachment::Plugins { conf_dir, .. } => PluginList::load(conf_dir).is_ok_and(|plugins| plugins.needs_ranges()),
        _ => matches!(config.runtime, RuntimeChoice::Embedded { .. }),
    }
}

/// `None` in standalone mode, which has no built-in network.
fn data_plane_launch(config: &Config) -> Option<Launch> {
    let identity = config.identity.as_ref()?;
    let access = Access {
        kubeconfig: identity.kubeconfig.clone(),
        certificate: identity.managed_certificate(&config.cert_dir),
        rate: config.api_rate.0,
        burst: config.api_rate.1,
    };
    let log =
        Log { file: config.root_dir.join("dataplane.log"), verbosity: config.verbosity, is_json: config.logs_json };
    Some(Launch { command: config.data_plane_command.clone(), access, log })
}

async fn bind(address: SocketAddr, flag: &str) -> Result<TcpListener, String> {
    TcpListener::bind(address).await.map_err(|error| format!("cannot listen on {address} ({flag}): {error}"))
}

/// Describes the machine, after checking it against the settings.
fn inspect(config: &Config, name: &str, cgroups: Option<&Cgroups>) -> Result<Arc<Profile>, String> {
    let cgroups = cgroups.filter(|_| config.runtime != RuntimeChoice::Fake);
    let machine = match cgroups {
        Some(cgroups) => {
            config.demands.check(Path::new("/proc"), cgroups.is_v2)?;
            Machine::detect(&config.root_dir)?
        }
        None => Machine::fake(),
    };
    let listening = config.https.map(|address| address.ip()).filter(|address| !address.is_unspecified());
    let addresses = match (&config.node.addresses[..], listening) {
        ([first, ..], _) if !first.is_unspecified() => config.node.addresses.clone(),
        (_, Some(listening)) => vec![listening],
        _ if cgroups.is_none() => vec![Ipv4Addr::LOCALHOST.into()],
        (given, None) => vec![machine::default_address(name, given.first().is_some_and(IpAddr::is_ipv6))],
    };
    let mut settings = config.node.clone();
    if config.identity.as_ref().is_some_and(|identity| identity.has_machine_key) {
        settings.key_dir = Some(config.cert_dir.clone());
    }
    Profile::new(settings, machine, addresses, &config.eviction).map(Arc::new)
}
