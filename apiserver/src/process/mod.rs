//! One apiserver put together: settings in, a process out.
//!
//! ```text
//! store ◀─ client ◀─ Stores ◀─ Api ◀─ Routes ◀─ Chain of filters ◀─ server
//!                      ▲
//!                      ╰─ beside them: roles and nodes, flow control, bootstrap, compaction, audit queues
//! ```
//! Promises: when [`Process::run`] returns, all its tasks have ended, and what was under way was answered.
//! Does not: read flags, the environment, or signals.

mod address;
mod aggregation;
mod audit;
mod etcd_client;
mod files;
mod journal;
mod may;
mod overrides;
mod reload;
mod runtime_config;
mod sizes;
mod starting;
mod stop;
mod store_contact;
mod synced;
mod tasks;
mod who;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fairlead_apiserver_base::metrics::Reads;
use fairlead_apiserver_journal::Journal;
use fairlead_etcd_client::Client;
use fairlead_etcd_client::FirstCluster;
use http::HeaderValue;
use prometheus::Registry;
use prometheus::process_collector::ProcessCollector;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::admission::escalation::Escalation;
use crate::aggregator::Aggregated;
use crate::allocation::{self, Allocation, Repair};
use crate::api::{self, Api};
use crate::authz::Authorizer;
use crate::bootstrap::{self, Bootstrap, Hooks};
use crate::config::{self, Config, Etcd, Serving};
use crate::filters::{BadOrigin, Cors, Headers, Parts};
use crate::flow_control::{Admission, Feed, FlowControl, InFlight};
use crate::handler::Handler;
use crate::health::{self, Check, Done, Fine, Health, Hook, Keys, Scope, Stopping};
use crate::inside::Inside;
use crate::lifecycle::Lifecycle;
use crate::metrics::{self, Metrics, Scrape};
use crate::nodes::{self, Dialer, Nodes, ResourceMetrics, RetainedLogs};
use crate::objects::Objects;
use crate::registry::Stores;
use crate::registry::gauges::Gauges;
use crate::registry::terms::Gate;
use crate::registry::world::Real;
use crate::routes::{self, Routes};
use crate::server::{self, Tls};
use crate::storage::compactor::Compactor;
use crate::storage::encryption::Encryption;
use crate::storage::etcd;
use crate::takeover::Takeover;
use crate::{admission, certificates, crd, discovery, registry};
use files::Files;
use journal::Observers;
pub use overrides::{SplitStore, check_overrides};
use reload::File;
use starting::Starting;
use synced::Synced;
use tasks::{Tasks, Until};

const ROLES_HOOK: &str = "poststarthook/rbac/bootstrap-roles";
const CRDS_HOOK: &str = "poststarthook/crd-informer-synced";

/// Why an apiserver cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file that a flag names cannot be read.
    #[error("--{0}: cannot read {1}, try another file")]
    Read(&'static str, PathBuf, #[source] std::io::Error),
    /// What is made at the first start cannot be made.
    #[error(transparent)]
    Made(#[from] certificates::Error),
    /// TLS cannot be set up.
    #[error(transparent)]
    Tls(#[from] server::TlsError),
    /// The port cannot be had.
    #[error(transparent)]
    Bind(#[from] server::CannotBind),
    /// The store's URLs or certificates cannot be used.
    #[error("cannot create a client for --etcd-servers")]
    Etcd(#[from] fairlead_etcd_client::Error),
    /// A file that a flag names holds something else.
    #[error("--{0}: {1}: {2}")]
    Content(&'static str, PathBuf, String),
    /// An audit policy or log that cannot be used.
    #[error(transparent)]
    Audit(#[from] audit::Error),
    /// An origin that would let strangers in.
    #[error(transparent)]
    Origin(#[from] BadOrigin),
    /// An admission plugin that cannot be had.
    #[error(transparent)]
    Admission(#[from] admission::Error),
    /// Other components cannot be asked.
    #[error(transparent)]
    Remote(#[from] crate::remote::Error),
    /// A family is there twice.
    #[error("metrics")]
    Metrics(#[from] prometheus::Error),
}

/// Reads a file that a flag names.
fn read(flag: &'static str, path: &Path) -> Result<Vec<u8>, Error> {
    std::fs::read(path).map_err(|error| Error::Read(flag, path.to_owned(), error))
}

fn content(flag: &'static str, path: &Path, why: impl ToString) -> Error {
    Error::Content(flag, path.to_owned(), why.to_string())
}

/// An apiserver that is ready to run.
#[derive(Debug)]
pub struct Process {
    listener: TcpListener,
    address: SocketAddr,
    tls: Tls,
    handler: Arc<dyn Handler>,
    options: server::Options,
    shutdown_delay: Duration,
    /// Cancelled once it has left the endpoints of the Service `kubernetes`.
    left: CancellationToken,
    metrics: Metrics,
    lifecycle: Lifecycle,
    stores: Arc<Stores>,
    tasks: Tasks,
    journal: Option<Arc<Journal>>,
    admin: Option<PathBuf>,
}

impl Process {
    /// Puts it together. Listens from now on, and answers once it runs.
    ///
    /// # Errors
    /// [`Error`] says which setting cannot be honoured.
    pub fn build(mut config: Config) -> Result<Process, Error> {
        config::warn_of_ineffective(&config.without_effect);
        let (listener, address, advertised) = listen(&config.serving)?;
        let files = Files::ensure(&mut config, advertised)?;

        let (registry, lifecycle) = (Registry::new(), Lifecycle::default());
        registry.register(Box::new(ProcessCollector::for_self()))?;
        let metrics = Metrics::new(&registry)?;
        let mut tasks = Tasks::default();
        let client = etcd_client::connect(&config.etcd, config.etcd_login.clone(), &mut tasks)?;
        let client = client.with_stall_timeouts(Duration::ZERO);
        let client = client.with_cluster_check(if config.etcd_requires_majority {
            FirstCluster::Majority
        } else {
            FirstCluster::Any
        });
        let encryption = encryption(&config.etcd, &metrics, &mut tasks)?;
        let stores = stores(&config, &client, &metrics, encryption.clone());
        stores.bypass_cache(config.uncached.clone());
        stores.measure_with(Reads::register(&registry)?);
        let backend = stores.backend();
        tasks.add(Until::Drained, |end| store_contact::run(backend, end));
        registry.register(Box::new(Gauges::new(Arc::clone(&stores))))?;
        let objects = Arc::clone(&stores) as Arc<dyn Objects>;
        let allocation = allocation(&config, &stores);
        tasks.add(Until::Drained, |end| Repair::new(allocation).run(end));
        let (mut checks, roles, hooks) = checks(&config, &client);
        let reloads = config.etcd.encryption.as_ref().is_some_and(|(_, reloads)| *reloads);
        let keys = encryption.filter(|encryption| reloads || encryption.has_services());
        checks.extend(keys.map(|keys| (Scope::All, Arc::new(Keys(keys)) as Arc<dyn Check>)));
        let (hook, synced) = Hook::new(CRDS_HOOK);
        checks.push((Scope::Hook, Arc::new(hook)));
        let needed = checks.iter().filter(|(_, check)| [ROLES_HOOK, CRDS_HOOK].contains(&check.name()));
        let (api_services, listed) = Hook::new("apiservices");
        let needed = needed.map(|(_, check)| Arc::clone(check)).chain([Arc::new(api_services) as _]).collect();
        let definitions = crd::Definitions::new(Arc::clone(&stores), Some(synced));
        tasks.add(Until::Drained, |end| definitions.run(end));
        let authorizer = may::authorization(&config.authorization, &objects, roles, &metrics, &mut tasks)?;
        let around = who::Around { objects: &objects, authorizer: &authorizer, metrics: &metrics, advertised };
        let who = who::authentication(&config.authentication, &around, &mut tasks)?;
        let made = bootstrap(&config, &files, advertised)?;
        let bootstrap = Bootstrap::new(made, Arc::clone(&objects), client.clone(), hooks).publishing(who.cas);
        let left = CancellationToken::new();
        let leaving = left.clone().drop_guard();
        tasks.add(Until::Stopping, |end| async move {
            bootstrap.run(end).await;
            drop(leaving);
        });
        let components = aggregation::components(&config, &client)?;
        let told = client.clone();
        if let Some(interval) = config.etcd.compaction_interval {
            tasks.add(Until::Drained, move |end| Compactor::new(client, interval).run(end));
        }

        checks.push((Scope::Ready, Arc::new(Synced::new(Arc::clone(&stores)))));
        checks.push((Scope::Ready, Arc::new(Stopping(lifecycle.stopping.clone()))));
        let outage = store_contact::outage(&*stores.backend());
        let member = health::EtcdMember { client: told.clone(), outage, timeout: config.etcd.check_timeouts.1 };
        let health = Health::new(checks, config.serving.start_grace, metrics.clone()).with_store(member);
        let admission = flow_control(&config, &stores, &metrics, &mut tasks);
        let inside = Inside { stores: Arc::clone(&stores), admission: admission.clone() };
        let parts = Parts {
            authenticator: who.authenticator,
            audiences: who.audiences,
            authorizer: Arc::clone(&authorizer),
            auditor: audit::auditor(&config.audit, &metrics, &mut tasks)?,
            admission,
            lifecycle: lifecycle.clone(),
            metrics: metrics.clone(),
            headers: headers(&config),
            cors: Cors::new(&config.serving.cors)?,
            request_timeout: config.limits.request_timeout,
        };
        let gate = gate(&config.admission, &stores, Arc::clone(&authorizer), &metrics.admission, &mut tasks)?;
        let nodes =
            Arc::new(Nodes::new(Arc::clone(&objects), dialer(config.kubelet.clone(), &config.serving, &files)?));
        let tunnels = Arc::clone(&nodes);
        tasks.add(Until::Drained, |end| tunnels.run(end));
        let others = discovery::Others::with_fallback(nodes::discovery());
        let routes = aggregation::routes(&config, &stores, &others, listed, &metrics, &mut tasks)?;
        let api = Api::new(api::Parts {
            stores: Arc::clone(&stores),
            gate: Arc::new(gate),
            answers: who.answers,
            connect: Some(Arc::clone(&nodes) as Arc<dyn api::Connect>),
            components,
            discovery: discovery::Config {
                address: advertised.to_string(),
                paths: routes::PATHS.map(str::to_owned).to_vec(),
                others,
                ..discovery::Config::default()
            },
            watch_life_min: config.limits.watch_timeout_min,
            metrics: metrics.requests.clone(),
        });
        let (api, marker) = Takeover::new(Arc::new(api), authorizer, Arc::clone(&objects));
        tasks.add(Until::Stopping, |end| marker.run(end));
        let api = RetainedLogs {
            nodes: Arc::clone(&nodes),
            store: told.clone(),
            prefix: config.etcd.prefix.clone(),
            next: Arc::new(api),
        };
        let api = Arc::new(Aggregated { routes, own: Arc::new(ResourceMetrics::new(nodes, Arc::new(api))) });
        let scrape = Scrape { registry, stores: Arc::clone(&stores), client: Some(told.clone()) };
        let routes = Routes { health, scrape, metrics: metrics.clone(), inside, issuer: who.documents, api };
        let tls = Tls::new(files.tls(&config))?;
        let mut observers = Observers::new(&config.journal, &config, &files, advertised, &told, &stores, &mut tasks);
        // Earlier releases ignored the flag, so its file must not keep an upgraded apiserver from starting.
        if let Some(file) = &config.tracing
            && let Err(error) = observers.trace(file, advertised, &mut tasks)
        {
            tracing::error!(error = %fairlead_errors::chain(&error), "tracing is off");
        }
        Ok(Process {
            listener,
            address,
            tls,
            handler: Arc::new(Starting::new(needed, observers.chain(parts, Arc::new(routes)), &mut tasks)),
            options: server::Options {
                streams_max: config.serving.streams_max,
                drain: config.limits.request_timeout,
                ..server::Options::default()
            },
            shutdown_delay: config.serving.shutdown_delay,
            left,
            metrics,
            lifecycle,
            stores,
            tasks,
            journal: observers.journal,
            admin: files.admin,
        })
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The kubeconfig of somebody who may do everything, if the CA of clients is ours.
    pub fn admin_kubeconfig(&self) -> Option<&Path> {
        self.admin.as_deref()
    }

    /// Serves until `shutdown`, and then ends in order.
    #[fairlead_task::compiled_once]
    pub async fn run(self, shutdown: CancellationToken) {
        let admin = self.admin.as_deref().map(|path| path.display().to_string());
        tracing::info!(address = %self.address, admin, "serving securely");
        let running = self.tasks.start(&self.lifecycle.stopping);
        let draining = self.lifecycle.draining.clone();
        let outage = store_contact::outage(&*self.stores.backend());
        let serving =
            server::serve(self.listener, self.tls, self.handler, self.options, self.metrics, draining, outage);
        let stopping = stop::follow(shutdown, self.shutdown_delay, &self.lifecycle, &self.left, &self.stores);
        tokio::join!(stopping, serving);
        running.end().await;
        self.stores.close().await;
        if let Some(journal) = self.journal {
            journal.close().await;
        }
        tracing::info!("the apiserver has stopped");
    }
}

/// The socket, where it is, and where others find it.
fn listen(serving: &Serving) -> Result<(TcpListener, SocketAddr, SocketAddr), server::CannotBind> {
    let listener = server::bind(serving.bind, serving.port, serving.shares_port)?;
    let port = listener.local_addr().map_or(serving.port, |address| address.port());
    let advertised = serving.advertise.unwrap_or_else(|| address::advertised(serving.bind));
    Ok((listener, SocketAddr::new(serving.bind, port), SocketAddr::new(advertised, port)))
}

fn dialer(kubelet: config::Kubelet, serving: &Serving, files: &Files) -> Result<Dialer, Error> {
    // The admin kubeconfig exists exactly if the client CA is the generated one.
    let generated = match (&kubelet.client, &files.admin) {
        (None, Some(_)) => Some(certificates::Folder::open(&serving.cert_dir)?.kubelet_client()?),
        _ => None,
    };
    // An apiserver on loopback serves a cluster of one machine, whose nodes are on loopback too.
    Dialer::new(kubelet, generated, serving.bind.is_loopback())
        .map_err(|bad| Error::Content(bad.flag, bad.path, bad.cause))
}

fn stores(config: &Config, client: &Client, metrics: &Metrics, encryption: Option<Arc<Encryption>>) -> Arc<Stores> {
    let settings = registry::Config {
        root: config.etcd.prefix.clone(),
        event_ttl: config.etcd.event_ttl,
        encryption,
        metrics: metrics.storage.clone(),
        ..registry::Config::default()
    };
    let backend = Arc::new(etcd::Etcd::new(client.clone()).within(&config.etcd.prefix));
    let resources = fairlead_api::schema::Registry::builtin();
    runtime_config::warn_of_unknown(&resources, &config.runtime);
    discovery::serve_versions(&resources, &config.runtime);
    Stores::with(backend, resources, settings, Arc::new(Real))
}

/// What objects are sealed with.
fn encryption(config: &Etcd, metrics: &Metrics, tasks: &mut Tasks) -> Result<Option<Arc<Encryption>>, Error> {
    let Some((path, reloads)) = &config.encryption else { return Ok(None) };
    let file = File::read("encryption-provider-config", path)?;
    let encryption = Encryption::read(&file.text, &metrics.keys).map_err(|error| content(file.flag, path, error))?;
    let encryption = Arc::new(encryption);
    let followed = Arc::clone(&encryption);
    tasks.add(Until::Drained, |end| async move { followed.follow(end).await });
    if *reloads {
        let (replaced, counted) = (Arc::clone(&encryption), metrics.encryption_reloads.clone());
        tasks.add(Until::Drained, |end| file.follow(counted, move |text| replaced.replace(text), end));
    }
    Ok(Some(encryption))
}

/// What gives Services addresses and ports; the stores know it from now on.
fn allocation(config: &Config, stores: &Arc<Stores>) -> Arc<Allocation> {
    let settings = allocation::Config {
        ranges: config.services.ranges.clone(),
        node_ports: config.services.node_ports,
        root: config.etcd.prefix.clone(),
    };
    let backend = stores.backend();
    let objects = Arc::clone(stores) as Arc<dyn Objects>;
    let allocation = Arc::new(Allocation::new(&settings, objects, backend, Arc::new(Real)));
    stores.allocate_with(Arc::clone(&allocation));
    allocation
}

/// Checks, and who asks them.
type Checks = Vec<(Scope, Arc<dyn Check>)>;

/// What `/readyz` asks, and where it hears that roles and all else are made.
fn checks(config: &Config, client: &Client) -> (Checks, Done, Hooks) {
    let (live, ready) = config.etcd.check_timeouts;
    let etcd = |name, timeout| Arc::new(health::Etcd::new(name, client.clone(), &config.etcd.prefix, timeout));
    let mut checks: Checks = vec![
        (Scope::All, Arc::new(Fine("ping"))),
        (Scope::All, Arc::new(health::Log::of_stderr())),
        (Scope::All, etcd("etcd", live)),
        (Scope::Ready, etcd("etcd-readiness", ready)),
    ];
    let mut hook = |name| {
        let (hook, done) = Hook::new(name);
        checks.push((Scope::Hook, Arc::new(hook)));
        done
    };
    let roles = hook(ROLES_HOOK);
    let hooks = Hooks {
        namespaces: hook("poststarthook/start-system-namespaces-controller"),
        priority_classes: hook("poststarthook/scheduling/bootstrap-system-priority-classes"),
        flow_control: hook("poststarthook/priority-and-fairness-config-producer"),
    };
    (checks, roles, hooks)
}

/// Who has a say in writes; what they follow is among `tasks`.
fn gate(
    settings: &config::Admission,
    stores: &Arc<Stores>,
    authorizer: Arc<dyn Authorizer>,
    metrics: &metrics::Admission,
    tasks: &mut Tasks,
) -> Result<Gate, Error> {
    let objects = || Arc::clone(stores) as Arc<dyn Objects>;
    let reviewing = admission::Parts {
        objects: objects(),
        authorizer: Arc::clone(&authorizer),
        resources: stores.resources().clone(),
        world: Arc::new(Real),
        metrics: metrics.clone(),
    };
    let hosts = admission::HostOwnership { authorizer: Arc::clone(&authorizer), objects: objects() };
    let mut plugins: Vec<admission::NamedPlugin> =
        vec![("DRAAdminAccess", Arc::new(admission::AdminAccess(objects()))), ("HostOwnership", Arc::new(hosts))];
    plugins.extend(admission::chain(settings, &reviewing)?);
    plugins.push(("RBACEscalation", Arc::new(Escalation { authorizer: Arc::clone(&authorizer), objects: objects() })));
    for (_, plugin) in &plugins {
        let plugin = Arc::clone(plugin);
        tasks.add(Until::Drained, |end| async move { plugin.follow(&end).await });
    }
    Ok(Gate::new(plugins, Some(authorizer), metrics))
}

fn bootstrap(config: &Config, files: &Files, advertised: SocketAddr) -> Result<bootstrap::Config, Error> {
    Ok(bootstrap::Config {
        advertised: advertised.ip(),
        port: advertised.port(),
        service_ranges: config.services.ranges.clone(),
        node_port: config.services.own_node_port,
        lists_itself: config.services.is_endpoint,
        trust: files.trust(&config.authentication)?,
        prefix: config.etcd.prefix.clone(),
    })
}

fn flow_control(config: &Config, stores: &Arc<Stores>, metrics: &Metrics, tasks: &mut Tasks) -> Admission {
    let limits = &config.limits;
    if !limits.is_fair {
        return Admission::Counted(Arc::new(InFlight::new(limits.reads, limits.writes)));
    }
    let sizes = Arc::new(sizes::OfStores(Arc::clone(stores)));
    let total = limits.reads + limits.writes;
    let control = Arc::new(FlowControl::new(total, &bootstrap::defaults(), sizes, metrics.flow.clone()));
    let feed = Feed::new(Arc::clone(&control), Arc::clone(stores) as Arc<dyn Objects>, bootstrap::mandatory());
    tasks.add(Until::Drained, |end| feed.run(end));
    Admission::Fair(control)
}

fn headers(config: &Config) -> Headers {
    let directives = config.serving.strict_transport.join("; ");
    let strict_transport = HeaderValue::from_str(&directives).ok().filter(|value| !value.is_empty());
    Headers { strict_transport, goaway_chance: config.serving.goaway_chance }
}

#[cfg(test)]
mod answers_test;
#[cfg(test)]
mod bad_input_test;
#[cfg(test)]
mod changes_test;
#[cfg(test)]
mod corpus_test;
#[cfg(test)]
mod escalation_test;
#[cfg(test)]
mod every_kind_test;
#[cfg(test)]
mod extremes_test;
#[cfg(test)]
mod flags_test;
#[cfg(test)]
mod growth_test;
#[cfg(test)]
mod whole;
