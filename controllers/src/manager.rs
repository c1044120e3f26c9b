//! Runs the controllers: elected, started, watched, stopped.
//!
//! ```text
//!  stand ─▶ elected ─▶ controllers run, each write behind the permit ─▶ lost ─▶ all stopped and joined ─▶ stand
//!                                                                   └▶ shutdown ─▶ all stopped ─▶ lease released
//! ```
//!
//! Promises: nothing writes before the election, nor after the term's deadline; the next replica is let in only when all has
//! stopped. A replica that loses its lease stands again, without a restart. A controller that fails ends the manager.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use fairlead_client::events::{self, Severity};
use fairlead_client::leader_election::{Election, Elector, Term};
use fairlead_client::rest::{self, Client, Options, Permit};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::config::{Config, LeaderElection, ListenerLimits};
use crate::context::Context;
use crate::credentials::Clients;
use crate::error::Error;
use crate::metrics::Metrics;
use crate::policy_status::{self, TypeCheck};
use crate::serving::Server;
use crate::{cluster_role, garbage_collector, namespace, root_ca, service_account, service_account_token};

/// The level whose behaviour this is; kube-controller-manager stands before the slash, since it names the fields' manager.
const USER_AGENT: &str = concat!("kube-controller-manager/v1.36 fairlead/", env!("CARGO_PKG_VERSION"));

type Running = Pin<Box<dyn Future<Output = Result<(), Error>> + Send>>;

/// A controller's start.
type Start = fn(Context) -> Running;

/// Upstream's names, and what runs.
const CONTROLLERS: [(&str, Start); 7] = [
    ("serviceaccount-token-controller", |context| Box::pin(service_account_token::run(context))),
    ("serviceaccount-controller", |context| Box::pin(service_account::run(context))),
    ("root-ca-certificate-publisher-controller", |context| Box::pin(root_ca::run(context))),
    ("clusterrole-aggregation-controller", |context| Box::pin(cluster_role::run(context))),
    ("namespace-controller", |context| Box::pin(namespace::run(context))),
    ("garbage-collector-controller", |context| Box::pin(garbage_collector::run(context))),
    ("validatingadmissionpolicy-status-controller", |context| Box::pin(policy_status::run(context))),
];

/// The controllers of a cluster, in one of its replicas.
#[derive(Debug)]
pub struct Manager {
    config: Arc<Config>,
    metrics: Arc<Metrics>,
    clients: Clients,
    /// With its own connections, so that no load delays a renewal.
    election_client: Client,
    server: Option<Server>,
    type_check: Option<TypeCheck>,
}

impl std::fmt::Debug for Clients {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Clients").field("root", &self.root).finish_non_exhaustive()
    }
}

impl Manager {
    /// Reads what the settings name, and binds the port. Must be called within a runtime.
    ///
    /// # Errors
    /// When a file cannot be used, or the port is taken.
    pub fn build(config: Config) -> Result<Manager, Error> {
        Manager::build_with_limits(config, ListenerLimits::default())
    }

    /// Like [`Manager::build`], with restrictions on the port that serves health and metrics.
    ///
    /// # Errors
    /// When a file cannot be used, or the port is taken.
    pub fn build_with_limits(mut config: Config, limits: ListenerLimits) -> Result<Manager, Error> {
        check_election(&config.leader_election)?;
        let api = rest::Config::of_component(config.kubeconfig.as_deref(), config.master.as_deref())?;
        if api.server.starts_with("http://") {
            tracing::warn!(
                server = api.server,
                "connecting to the API server without TLS: certificates are not used, and tokens are not encrypted"
            );
        }
        if config.root_ca.is_none() {
            config.root_ca.clone_from(&api.ca);
        }
        let metrics = Arc::new(Metrics::new()?);
        let options = Options {
            user_agent: USER_AGENT.to_owned(),
            rate: config.kube_api_rate,
            burst: config.kube_api_burst,
            observer: Some(Arc::<Metrics>::clone(&metrics)),
            ..Options::default()
        };
        let root = Client::new(api.clone(), options.clone())?;
        let election_client = Client::new(api.clone(), Options { rate: 0.0, ..options.clone() })?;
        let accounts = config.use_service_account_credentials.then_some((api, options));
        let server = Server::bind(&config.serving, limits, Arc::clone(&metrics))?;
        let clients = Clients { root, accounts, permit: None, writes: TaskTracker::new() };
        Ok(Manager { config: Arc::new(config), metrics, clients, election_client, server, type_check: None })
    }

    /// The same over clients that are there, without a port.
    #[cfg(test)]
    pub(crate) fn over(config: Config, root: Client, election_client: Client) -> Manager {
        let metrics = Arc::new(Metrics::new().unwrap());
        let clients = Clients { root, accounts: None, permit: None, writes: TaskTracker::new() };
        Manager { config: Arc::new(config), metrics, clients, election_client, server: None, type_check: None }
    }

    /// The same with somebody who can check the expressions of policies.
    #[must_use]
    pub fn checking_types(self, check: TypeCheck) -> Manager {
        Manager { type_check: Some(check), ..self }
    }

    /// Runs until `shutdown`, or until something fails that must not.
    ///
    /// # Errors
    /// When a controller cannot start, or has panicked.
    pub async fn run(mut self, shutdown: CancellationToken) -> Result<(), Error> {
        let mut serving = JoinSet::new();
        if let Some(server) = self.server.take() {
            serving.spawn(server.run(shutdown.clone()));
        }
        let result = match self.config.leader_election.enabled {
            true => self.stand(&shutdown).await,
            false => self.lead(None, shutdown.clone()).await,
        };
        serving.shutdown().await;
        result
    }

    async fn stand(&self, shutdown: &CancellationToken) -> Result<(), Error> {
        let settings = &self.config.leader_election;
        let election = Election {
            namespace: settings.namespace.clone(),
            lease_duration: settings.lease_duration,
            renew_deadline: settings.renew_deadline,
            retry_period: settings.retry_period,
            fenced: true,
            ..Election::new(settings.name.clone(), identity())
        };
        let (recorder, reporter) = events::recorder(&self.election_client, "kube-controller-manager");
        let mut reporting = JoinSet::new();
        reporting.spawn(reporter.run(shutdown.clone()));
        let us = election.identity.clone();
        tracing::info!(identity = us, lease = settings.name, "standing for election");
        let mut elector = Elector::new(&self.election_client, election);
        while !shutdown.is_cancelled() {
            self.metrics.set_leading(&settings.name, false);
            let mut term = tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                term = elector.acquire() => term,
            };
            self.metrics.set_leading(&settings.name, true);
            recorder.record(term.lease(), Severity::Normal, "LeaderElection", format!("{us} became leader"));
            let served = self.serve_term(&mut term, shutdown).await;
            if let Err(error) = term.release().await {
                tracing::warn!(error = rest::chain(&error), "the lease could not be released; it will run out");
            }
            served?;
        }
        self.metrics.set_leading(&settings.name, false);
        Ok(())
    }

    /// Until the term is lost, or the shutdown. Everything has stopped when it returns.
    async fn serve_term(&self, term: &mut Term, shutdown: &CancellationToken) -> Result<(), Error> {
        let stop = shutdown.child_token();
        let leading = self.lead(Some(Arc::new(term.permit().clone())), stop.clone());
        tokio::pin!(leading);
        tokio::select! {
            result = &mut leading => return result,
            _ = term.keep() => stop.cancel(),
        }
        leading.await
    }

    /// Runs the controllers until `stop`; all have ended when it returns.
    async fn lead(&self, permit: Option<Arc<dyn Permit>>, stop: CancellationToken) -> Result<(), Error> {
        let clients = Clients { permit, writes: TaskTracker::new(), ..self.clients.clone() };
        let ours = stop.child_token();
        let mut context = Context::new(Arc::clone(&self.config), Arc::clone(&self.metrics), clients, ours.clone());
        context.type_check = self.type_check;
        let mut running = JoinSet::new();
        for (name, start) in CONTROLLERS.into_iter().filter(|(name, _)| self.config.runs(name)) {
            tracing::info!(controller = name, "starting");
            let controller = start(context.clone());
            running.spawn(async move { (name, controller.await) });
        }
        let mut result = Ok(());
        while let Some(ended) = running.join_next().await {
            let failure = match ended {
                Ok((_, Ok(()))) => continue,
                Ok((name, Err(error))) => {
                    tracing::error!(controller = name, error = rest::chain(&error), "a controller has failed");
                    error
                }
                Err(_) => Error::Panicked("a controller"),
            };
            ours.cancel();
            result = result.and(Err(failure));
        }
        ours.cancel();
        context.ended().await;
        result
    }
}

/// Rejects timings with which two replicas could lead at once, or none could keep its Lease.
fn check_election(election: &LeaderElection) -> Result<(), Error> {
    for (setting, value, other, limit) in [
        (
            "leader-elect-renew-deadline",
            election.renew_deadline,
            "leader-elect-lease-duration",
            election.lease_duration,
        ),
        ("leader-elect-retry-period", election.retry_period, "leader-elect-renew-deadline", election.renew_deadline),
    ] {
        if election.enabled && value >= limit {
            let source = format!("{value:?} must be less than --{other}, which is {limit:?}").into();
            return Err(Error::File { setting, source });
        }
    }
    Ok(())
}

/// Another one for each process: the host's name, and chance.
fn identity() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    format!("{}_{:032x}", host.trim(), rand::random::<u128>())
}
