//! What a controller is given when it starts: clients, informers, queues, and when to stop.

use std::fmt;
use std::hash::Hash;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fairlead_client::cache::{Informer, InformerOptions};
use fairlead_client::controller;
use fairlead_client::events::{self, Recorder};
use fairlead_client::rest::{Client, Resource};
use fairlead_client::workqueue::{Queue, RateLimit};
use fairlead_task::SpawnBoxed as _;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::credentials::Clients;
use crate::error::Error;
use crate::metrics::Metrics;
use crate::policy_status::TypeCheck;

/// What a controller is given; cheap to clone. Lasts for one term as leader.
#[derive(Clone)]
pub struct Context {
    /// The settings.
    pub config: Arc<Config>,
    /// The metrics.
    pub metrics: Arc<Metrics>,
    /// Cancelled when the term is over.
    pub shutdown: CancellationToken,
    /// Who knows the expression language; `None` for nobody.
    pub type_check: Option<TypeCheck>,
    clients: Clients,
    informers: Arc<Informers>,
    /// What typed controllers run in. It holds the shared informers.
    pub(crate) typed: controller::Context,
}

#[derive(Default)]
struct Informers {
    /// Informers, and reporters of events.
    tasks: Mutex<JoinSet<()>>,
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context").finish_non_exhaustive()
    }
}

impl Context {
    pub(crate) fn new(
        config: Arc<Config>,
        metrics: Arc<Metrics>,
        clients: Clients,
        shutdown: CancellationToken,
    ) -> Context {
        let accounts = clients.clone();
        let typed = controller::Context::new(clients.root(), shutdown.clone())
            .with_accounts(move |account| accounts.of(account, 1).map_err(Into::into))
            .with_metrics(Arc::<Metrics>::clone(&metrics));
        Context { config, metrics, shutdown, type_check: None, clients, informers: Arc::default(), typed }
    }

    /// A client that writes only during the term, as a service account in `kube-system` where that is configured.
    ///
    /// # Errors
    /// When the account's name cannot stand in a header.
    pub fn client(&self, account: &'static str) -> Result<Client, Error> {
        self.clients.of(account, 1)
    }

    /// The same for one that has very much to ask: `pace` times as often as others.
    ///
    /// # Errors
    /// As [`Context::client`].
    pub fn busy_client(&self, account: &'static str, pace: u32) -> Result<Client, Error> {
        self.clients.of(account, pace)
    }

    /// The manager's own client, for what concerns accounts themselves; writes only during the term.
    pub fn root_client(&self) -> Client {
        self.clients.root()
    }

    /// The informer of a resource, shared by all controllers; runs until the end of the term.
    pub fn informer(&self, resource: &Resource) -> Informer {
        self.typed.untyped_informer(resource)
    }

    /// An informer of one's own, as [`Context::informer`] but for what it keeps.
    pub fn own_informer(&self, resource: &Resource, options: InformerOptions) -> Informer {
        let informer = Informer::new(self.clients.root().api(resource), options);
        self.start(&informer, self.shutdown.clone());
        informer
    }

    /// An informer of metadata only, which runs until `stop`.
    pub(crate) fn metadata_informer(
        &self,
        resource: &Resource,
        options: InformerOptions,
        stop: CancellationToken,
    ) -> Informer {
        let informer = Informer::new(self.clients.root().api(resource).metadata(), options);
        self.start(&informer, stop);
        informer
    }

    fn start(&self, informer: &Informer, stop: CancellationToken) {
        let running = informer.clone();
        self.tasks().spawn_boxed(async move { running.run(stop).await });
    }

    fn tasks(&self) -> MutexGuard<'_, JoinSet<()>> {
        let mut tasks = self.informers.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        // Those that have ended need no place.
        while tasks.try_join_next().is_some() {}
        tasks
    }

    /// Tells people what a component does; sent by its client until the end of the term.
    pub fn recorder(&self, component: &str, client: &Client) -> Recorder {
        let (recorder, reporter) = events::recorder(client, component);
        self.tasks().spawn(reporter.run(self.shutdown.clone()));
        recorder
    }

    /// Waits until informers have their first state. `false` when the term is over before.
    pub async fn synced<const N: usize>(&self, informers: [&Informer; N]) -> bool {
        for informer in informers {
            if self.shutdown.run_until_cancelled(informer.synced()).await.is_none() {
                return false;
            }
        }
        true
    }

    /// A queue with its metrics under that name.
    pub fn queue<K: Clone + Hash + Ord + Send + 'static>(&self, name: &'static str) -> Queue<K> {
        let queue = Queue::new(RateLimit::for_controllers(), Some(self.metrics.queue(name)));
        let watched = queue.clone();
        self.metrics.watch_load(name, move || watched.load());
        queue
    }

    /// Waits until all that was started has ended, after the shutdown.
    pub(crate) async fn ended(&self) {
        let mut tasks = std::mem::take(&mut *self.tasks());
        while tasks.join_next().await.is_some() {}
        self.typed.stopped().await;
        self.clients.writes.close();
        self.clients.writes.wait().await;
    }
}
