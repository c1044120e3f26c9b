//! The scheduler as a component: its clients, its port, and one [`term`] for each time it is elected.
//!
//! Every write carries the term's permit, and the Lease is released only when the writes in flight have completed.

use std::sync::Arc;

use fairlead_client::controller::Context;
use fairlead_client::rest::{self, Client, Options, Permit};
use fairlead_component::{Candidate, Server, Takeover};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::config::Config;
use crate::metrics::Metrics;
use crate::{profile, term};

/// What precedes the slash names the manager of the fields that it writes.
const USER_AGENT: &str = concat!("kube-scheduler/v1.36 fairlead/", env!("CARGO_PKG_VERSION"));

/// Why the scheduler cannot start or go on.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting or a file cannot be used, or the port is taken.
    #[error(transparent)]
    Setup(#[from] fairlead_component::Error),
    /// A profile is invalid.
    #[error("invalid scheduler configuration: {0}")]
    Profiles(String),
    /// A metric cannot be registered.
    #[error("cannot register the metrics")]
    Metrics(#[from] prometheus::Error),
    /// A task has panicked.
    #[error("{0} has panicked")]
    Panicked(&'static str),
}

/// One replica of the scheduler.
#[derive(Debug)]
pub struct Scheduler {
    config: Arc<Config>,
    component_metrics: Arc<fairlead_component::Metrics>,
    metrics: Arc<Metrics>,
    client: Client,
    /// With its own rate limit, so that events delay no binding.
    event_client: Client,
    /// With its own connections and no rate limit, so that no load delays a renewal.
    election_client: Client,
    server: Option<Server>,
}

impl Scheduler {
    /// Checks the settings, reads the files that they name, and binds the port. Must be called within a runtime.
    ///
    /// # Errors
    /// When a profile is invalid, a file cannot be used, or the port is taken.
    pub fn build(config: Config) -> Result<Scheduler, Error> {
        let api = config.common.api()?;
        if api.server.starts_with("http://") {
            tracing::warn!(server = api.server, "connecting to the API server without TLS: tokens are not encrypted");
        }
        Scheduler::with_clients(config, |options| Client::new(api.clone(), options))
    }

    pub(crate) fn with_clients(
        config: Config,
        connect: impl Fn(Options) -> Result<Client, rest::Error>,
    ) -> Result<Scheduler, Error> {
        config.common.leader_election.check()?;
        profile::build(&config).map_err(Error::Profiles)?;
        for (plugin, effect) in profile::absent_plugins(&config) {
            tracing::warn!(plugin, "this plugin is not implemented: {effect}");
        }
        let component_metrics = Arc::new(fairlead_component::Metrics::new()?);
        let client = |rate: f32| {
            let options = Options {
                user_agent: USER_AGENT.to_owned(),
                rate: rate.max(0.0),
                burst: config.kube_api_burst,
                observer: Some(Arc::<fairlead_component::Metrics>::clone(&component_metrics)),
                ..Options::default()
            };
            connect(options).map_err(fairlead_component::Error::from)
        };
        Ok(Scheduler {
            client: client(config.kube_api_rate)?,
            event_client: client(config.kube_api_rate)?,
            election_client: client(0.0)?,
            metrics: Arc::new(Metrics::new(component_metrics.registry())?),
            server: Server::bind(&config.common.serving, config.common.limits.clone(), Arc::clone(&component_metrics))?,
            component_metrics,
            config: Arc::new(config),
        })
    }

    /// Runs until `shutdown`.
    ///
    /// # Errors
    /// When a plugin cannot be created, or a task has panicked.
    #[fairlead_task::compiled_once]
    pub async fn run(mut self, shutdown: CancellationToken) -> Result<(), Error> {
        let mut serving = JoinSet::new();
        if let Some(server) = self.server.take() {
            serving.spawn(server.run(shutdown.clone()));
        }
        let candidate = Candidate {
            component: "default-scheduler",
            settings: &self.config.common.leader_election,
            client: &self.election_client,
            metrics: &self.component_metrics,
        };
        // A plugin of the user's may have effects outside the API, which no fence stops.
        let takeover = if self.config.plugins.is_empty() { Takeover::Early } else { Takeover::AfterExpiry };
        let result = candidate.run(takeover, &shutdown, |permit, stop| self.lead(permit, stop)).await;
        serving.shutdown().await;
        result
    }

    async fn lead(&self, permit: Option<Arc<dyn Permit>>, stop: CancellationToken) -> Result<(), Error> {
        let (writes, stop) = (TaskTracker::new(), stop.child_token());
        let fenced = |client: &Client| match &permit {
            Some(permit) => client.tracking_writes(writes.clone()).permitted(Arc::clone(permit)),
            None => client.tracking_writes(writes.clone()),
        };
        let context = Context::new(fenced(&self.client), stop.clone());
        let term =
            term::run(context.clone(), fenced(&self.event_client), Arc::clone(&self.config), Arc::clone(&self.metrics));
        // In a task of its own, so that a long cycle cannot delay the renewal of the Lease.
        let result = tokio_util::task::AbortOnDropHandle::new(fairlead_task::spawn(term)).await;
        stop.cancel();
        context.stopped().await;
        writes.close();
        writes.wait().await;
        result.unwrap_or(Err(Error::Panicked("the scheduling loop")))
    }

    #[cfg(test)]
    pub(crate) fn metrics(&self) -> Arc<fairlead_component::Metrics> {
        Arc::clone(&self.component_metrics)
    }
}
