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

use fairlead_client::controller::Context;
use fairlead_client::rest::{Client, Options, Permit};
use fairlead_component::{Candidate, Metrics, Server, Takeover};
use fairlead_task::SpawnBoxed as _;
use futures::TryFutureExt as _;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::config::Config;
use crate::credentials::Clients;
use crate::error::Error;
use crate::policy_status::{self, TypeCheck};
use crate::{cluster_role, garbage_collector, namespace, root_ca, service_account, service_account_token};

/// The level whose behaviour this is; kube-controller-manager stands before the slash, since it names the fields' manager.
const USER_AGENT: &str = concat!("kube-controller-manager/v1.36 fairlead/", env!("CARGO_PKG_VERSION"));

type Running = Pin<Box<dyn Future<Output = Result<(), Error>> + Send>>;

/// A controller's start.
type Start = fn(Context, &Manager) -> Running;

/// Upstream's names, and what runs.
pub(crate) const CONTROLLERS: [(&str, Start); 7] = [
    ("serviceaccount-token-controller", |context, manager| {
        Box::pin(service_account_token::run(context, Arc::clone(&manager.config)))
    }),
    ("serviceaccount-controller", |context, _| Box::pin(service_account::run(context).err_into())),
    ("root-ca-certificate-publisher-controller", |context, manager| {
        Box::pin(root_ca::run(context, manager.config.root_ca.clone()))
    }),
    ("clusterrole-aggregation-controller", |context, _| Box::pin(cluster_role::run(context).err_into())),
    ("namespace-controller", |context, manager| {
        Box::pin(namespace::run(context, manager.config.concurrent_namespace_syncs).err_into())
    }),
    ("garbage-collector-controller", |context, manager| {
        Box::pin(garbage_collector::run(context, manager.config.concurrent_gc_syncs).err_into())
    }),
    ("validatingadmissionpolicy-status-controller", |context, manager| {
        Box::pin(policy_status::run(context, manager.type_check).err_into())
    }),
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
    /// When flags contradict each other, a file cannot be used, or the port is taken.
    pub fn build(mut config: Config) -> Result<Manager, Error> {
        config.controller_settings.validate().map_err(Error::Flags)?;
        config.common.leader_election.check()?;
        let api = config.common.api()?;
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
        let connect = |options| Client::new(api.clone(), options).map_err(fairlead_component::Error::from);
        let root = connect(options.clone())?;
        let election_client = connect(Options { rate: 0.0, ..options.clone() })?;
        let accounts = config.use_service_account_credentials.then_some((api, options));
        let server = Server::bind(&config.common.serving, config.common.limits.clone(), Arc::clone(&metrics))?;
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
    #[fairlead_task::compiled_once]
    pub async fn run(mut self, shutdown: CancellationToken) -> Result<(), Error> {
        let mut serving = JoinSet::new();
        if let Some(server) = self.server.take() {
            serving.spawn(server.run(shutdown.clone()));
        }
        let candidate = Candidate {
            component: "kube-controller-manager",
            settings: &self.config.common.leader_election,
            client: &self.election_client,
            metrics: &self.metrics,
        };
        let result = candidate.run(Takeover::Early, &shutdown, |permit, stop| self.lead(permit, stop)).await;
        serving.shutdown().await;
        result
    }

    /// Runs the controllers until `stop`; all have ended when it returns.
    async fn lead(&self, permit: Option<Arc<dyn Permit>>, stop: CancellationToken) -> Result<(), Error> {
        let clients = Clients { permit, writes: TaskTracker::new(), ..self.clients.clone() };
        let ours = stop.child_token();
        let accounts = clients.clone();
        let context = Context::new(clients.root(), ours.clone())
            .with_accounts(move |account| accounts.of(account).map_err(Into::into))
            .with_metrics(Arc::<Metrics>::clone(&self.metrics));
        let mut running = JoinSet::new();
        for (name, start) in CONTROLLERS.into_iter().filter(|(name, _)| self.config.runs(name)) {
            tracing::info!(controller = name, "starting a controller");
            let controller = start(context.clone(), self);
            running.spawn_boxed(async move { (name, controller.await) });
        }
        for (name, start) in
            self.config.controller_settings.controllers().into_iter().filter(|(name, _)| self.config.runs(name))
        {
            tracing::info!(controller = name, "starting a controller");
            let controller = start(context.clone());
            running.spawn_boxed(async move {
                (name, controller.await.map_err(|source| Error::Controller { name, source }))
            });
        }
        let mut result = Ok(());
        while let Some(ended) = running.join_next().await {
            let failure = match ended {
                Ok((_, Ok(()))) => continue,
                Ok((name, Err(error))) => {
                    tracing::error!(
                        controller = name,
                        error = fairlead_errors::chain(&error),
                        "a controller has failed"
                    );
                    error
                }
                Err(_) => Error::Panicked("a controller"),
            };
            ours.cancel();
            result = result.and(Err(failure));
        }
        // Controllers that their flags disable return at once. If all do, the term goes on all the same.
        ours.cancelled().await;
        context.stopped().await;
        clients.writes.close();
        clients.writes.wait().await;
        result
    }
}
