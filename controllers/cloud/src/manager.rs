//! Runs the controllers in the elected replica.
//!
//! Each term has new informers and a client that writes only during the term, with its fencing epoch. The Lease is released
//! after the controllers have stopped and their writes have completed. A controller that fails ends the manager.

use std::sync::Arc;

use fairlead_client::controller::{self, Context};
use fairlead_client::rest::{Client, Options, Permit};
use fairlead_component::{Candidate, Metrics, Server, Takeover};
use futures::future::{BoxFuture, join_all};
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use crate::bare_metal::BareMetal;
use crate::{Config, Provider, lifecycle, node, route, service};

pub(crate) const COMPONENT: &str = "cloud-controller-manager";
const USER_AGENT: &str = concat!("cloud-controller-manager/v1.36 fairlead/", env!("CARGO_PKG_VERSION"));

type Start = fn(Context, Term) -> BoxFuture<'static, Result<(), controller::Error>>;

/// Upstream's names, its older ones, and what runs.
pub(crate) const CONTROLLERS: [(&str, &str, Start); 4] = [
    ("cloud-node-controller", "cloud-node", |context, term| Box::pin(node::run(context, term))),
    ("cloud-node-lifecycle-controller", "cloud-node-lifecycle", |context, term| {
        Box::pin(lifecycle::run(context, term))
    }),
    ("node-route-controller", "route", |context, term| Box::pin(route::run(context, term))),
    ("service-lb-controller", "service", |context, term| Box::pin(service::run(context, term))),
];

/// Why the manager cannot start or go on.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Settings contradict each other, or name a file that cannot be used.
    #[error("{0}")]
    Settings(String),
    /// The election, the client or the port cannot be set up.
    #[error(transparent)]
    Component(#[from] fairlead_component::Error),
    /// The metrics cannot be registered.
    #[error("cannot register metrics")]
    Metrics(#[from] prometheus::Error),
    /// A controller failed.
    #[error("{0} failed")]
    Controller(&'static str, #[source] controller::Error),
}

/// What the controllers of one leader term share, besides their [`Context`].
#[derive(Clone)]
pub(crate) struct Term {
    pub(crate) config: Arc<Config>,
    pub(crate) provider: Arc<dyn Provider>,
    pub(crate) permit: Option<Arc<dyn Permit>>,
}

impl Term {
    /// Fails once the term is over. Called before each change at the provider, where no fence applies.
    pub(crate) fn check(&self) -> Result<(), controller::Error> {
        self.permit.iter().try_for_each(|permit| permit.ask().map(drop)).map_err(controller::Error::Other)
    }

    /// Runs the enabled controllers until the context shuts down. One that fails shuts it down.
    pub(crate) async fn run(self, context: Context) -> Result<(), Error> {
        let enabled = CONTROLLERS.into_iter().filter(|(name, ..)| self.config.runs(name));
        let running =
            enabled.map(|(name, _, start)| {
                let (controller, stop) = (start(context.clone(), self.clone()), context.shutdown());
                async move {
                    controller.await.inspect_err(|_| stop.cancel()).map_err(|error| Error::Controller(name, error))
                }
            });
        let results = join_all(running).await;
        // A controller whose part the provider lacks returns at once. If all do, the term goes on.
        context.shutdown().cancelled().await;
        results.into_iter().collect()
    }
}

/// Runs the controllers with the bare-metal provider until the context shuts down, without an election or a port.
///
/// # Errors
/// When settings contradict each other, a file cannot be used, or a controller has panicked.
pub async fn run_controllers(config: Config, context: Context) -> Result<(), Error> {
    let provider = Arc::new(BareMetal::new(&config).map_err(Error::Settings)?);
    Term { config: Arc::new(config), provider, permit: None }.run(context).await
}

/// One replica of the cloud controller manager.
pub struct Manager {
    config: Arc<Config>,
    provider: Arc<dyn Provider>,
    metrics: Arc<Metrics>,
    client: Client,
    /// With its own connections, so that no load delays a renewal.
    election_client: Client,
    server: Option<Server>,
}

impl Manager {
    /// A manager with the bare-metal provider. It binds the port, and must be called within a runtime.
    ///
    /// # Errors
    /// When settings contradict each other, a file cannot be used, or the port is taken.
    pub fn build(config: Config) -> Result<Manager, Error> {
        let provider = BareMetal::new(&config).map_err(Error::Settings)?;
        Manager::with_provider(config, Arc::new(provider))
    }

    /// Like [`Manager::build`], with any provider.
    ///
    /// # Errors
    /// When settings contradict each other, a file cannot be used, or the port is taken.
    pub fn with_provider(config: Config, provider: Arc<dyn Provider>) -> Result<Manager, Error> {
        if config.configures_routes() && config.cluster_cidrs.is_empty() && provider.routes().is_some() {
            return Err(Error::Settings(
                "--allocate-node-cidrs with --configure-cloud-routes needs --cluster-cidr".to_owned(),
            ));
        }
        config.common.leader_election.check()?;
        let metrics = Arc::new(Metrics::new()?);
        let (client, election_client) = connect(&config, &metrics)?;
        let server = Server::bind(&config.common.serving, config.common.limits.clone(), Arc::clone(&metrics))?;
        Ok(Manager { config: Arc::new(config), provider, metrics, client, election_client, server })
    }

    /// A manager over existing clients, without a port.
    #[cfg(test)]
    pub(crate) fn over(
        config: Config,
        provider: Arc<dyn Provider>,
        client: Client,
        election_client: Client,
    ) -> Manager {
        let metrics = Arc::new(Metrics::new().unwrap());
        Manager { config: Arc::new(config), provider, metrics, client, election_client, server: None }
    }

    /// Runs until `shutdown`.
    ///
    /// # Errors
    /// When a controller has panicked.
    pub async fn run(mut self, shutdown: CancellationToken) -> Result<(), Error> {
        let _serving =
            self.server.take().map(|server| AbortOnDropHandle::new(fairlead_task::spawn(server.run(shutdown.clone()))));
        let candidate = Candidate {
            component: COMPONENT,
            settings: &self.config.common.leader_election,
            client: &self.election_client,
            metrics: &self.metrics,
        };
        candidate.run(Takeover::AfterExpiry, &shutdown, |permit, stop| self.lead(permit, stop)).await
    }

    async fn lead(&self, permit: Option<Arc<dyn Permit>>, stop: CancellationToken) -> Result<(), Error> {
        let writes = TaskTracker::new();
        let mut client = self.client.tracking_writes(writes.clone());
        if let Some(permit) = &permit {
            client = client.permitted(Arc::clone(permit));
        }
        let context = Context::new(client, stop.child_token()).with_metrics(Arc::<Metrics>::clone(&self.metrics));
        let term = Term { config: Arc::clone(&self.config), provider: Arc::clone(&self.provider), permit };
        let result = term.run(context.clone()).await;
        context.stopped().await;
        writes.close();
        writes.wait().await;
        result
    }
}

/// The controllers' client and the election's.
fn connect(config: &Config, metrics: &Arc<Metrics>) -> Result<(Client, Client), fairlead_component::Error> {
    let api = config.common.api()?;
    let options = Options {
        user_agent: USER_AGENT.to_owned(),
        rate: config.kube_api_rate,
        burst: config.kube_api_burst,
        observer: Some(Arc::<Metrics>::clone(metrics)),
        ..Options::default()
    };
    Ok((Client::new(api.clone(), options.clone())?, Client::new(api, Options { rate: 0.0, ..options })?))
}
