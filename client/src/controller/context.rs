//! What the controllers of one leader term share: informers, clients, a clock and the signal to stop.

use std::collections::HashMap;
use std::fmt;
use std::hash::Hash;
use std::sync::Arc;

use fairlead_api::time::Instant;
use fairlead_sync::Mutex;
use fairlead_task::SpawnBoxed as _;
use fairlead_typed::ResourceKind;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{Controller, Error};
use crate::cache::{self, InformerOptions};
use crate::clock::Clock;
use crate::events::{self, Recorder};
use crate::rest::{BoxError, Client, Resource, Selection};
use crate::typed::{Api, Informer, resource};
use crate::workqueue::{Load, Meter, Queue, RateLimit};

/// Exports the metrics of work queues.
pub trait QueueMetrics: Send + Sync {
    /// The meter for a queue.
    fn meter(&self, name: &'static str) -> Arc<dyn Meter>;

    /// Registers a function that reads a queue's load.
    fn observe_load(&self, name: &'static str, load: Box<dyn Fn() -> Load + Send + Sync>);
}

type Accounts = dyn Fn(&'static str) -> Result<Client, BoxError> + Send + Sync;

/// Shared state of controllers; cheap to clone.
///
/// A leader creates a new one for each term. Its informers then start from a consistent read made after the election.
#[derive(Clone)]
pub struct Context {
    client: Client,
    shutdown: CancellationToken,
    clock: Clock,
    accounts: Option<Arc<Accounts>>,
    metrics: Option<Arc<dyn QueueMetrics>>,
    informers: Arc<Mutex<HashMap<Resource, cache::Informer>>>,
    tasks: TaskTracker,
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context").field("client", &self.client).finish_non_exhaustive()
    }
}

impl Context {
    /// A context whose informers and controllers use `client` and run until `shutdown`.
    pub fn new(client: Client, shutdown: CancellationToken) -> Context {
        let informers = Arc::default();
        let tasks = TaskTracker::new();
        Context { client, shutdown, clock: Clock::default(), accounts: None, metrics: None, informers, tasks }
    }

    /// Gives each controller the client that `accounts` returns for its service account.
    #[must_use]
    pub fn with_accounts(
        self,
        accounts: impl Fn(&'static str) -> Result<Client, BoxError> + Send + Sync + 'static,
    ) -> Context {
        Context { accounts: Some(Arc::new(accounts)), ..self }
    }

    /// Exports queue metrics.
    #[must_use]
    pub fn with_metrics(self, metrics: Arc<dyn QueueMetrics>) -> Context {
        Context { metrics: Some(metrics), ..self }
    }

    /// Uses another clock than the system's.
    #[must_use]
    pub fn with_clock(self, clock: Clock) -> Context {
        Context { clock, ..self }
    }

    /// The clock.
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// The time of day.
    pub fn now(&self) -> Instant {
        self.clock.now()
    }

    /// Cancelled when the controllers are to stop.
    pub fn shutdown(&self) -> &CancellationToken {
        &self.shutdown
    }

    /// The client that informers use.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Starts to set up a controller. `name` labels its queue and logs; `account` is its service account in `kube-system`.
    ///
    /// # Errors
    /// If the account's client cannot be created.
    pub fn controller<Key>(&self, name: &'static str, account: &'static str) -> Result<Controller<Key>, Error>
    where
        Key: Clone + Hash + Ord + fmt::Display + Send + Sync + 'static,
    {
        let client = match &self.accounts {
            Some(accounts) => accounts(account).map_err(|error| Error::Client(account, error))?,
            None => self.client.clone(),
        };
        Ok(Controller::new(self, name, client))
    }

    pub(super) fn queue<Key: Clone + Hash + Ord + Send + 'static>(&self, name: &'static str) -> Queue<Key> {
        let queue = Queue::new(RateLimit::for_controllers(), self.metrics.as_ref().map(|metrics| metrics.meter(name)));
        if let Some(metrics) = &self.metrics {
            let queue = queue.clone();
            metrics.observe_load(name, Box::new(move || queue.load()));
        }
        queue
    }

    /// The shared informer of a kind, started on first use.
    pub fn informer<K: ResourceKind>(&self) -> Informer<K> {
        Informer::from_untyped(self.untyped_informer(&resource::<K>()))
    }

    /// The shared informer of any resource, started on first use.
    pub fn untyped_informer(&self, resource: &Resource) -> cache::Informer {
        let mut informers = self.informers.lock();
        let informer = informers.entry(resource.clone()).or_insert_with(|| {
            let api = self.client.api(resource).keeping_unknown();
            self.start(cache::Informer::new(api, InformerOptions::default()), self.shutdown.clone())
        });
        informer.clone()
    }

    /// The shared informer of a resource, if a controller has started it.
    pub fn started_informer(&self, resource: &Resource) -> Option<cache::Informer> {
        self.informers.lock().get(resource).cloned()
    }

    /// A running informer of the selected objects in a namespace, or in all if that is empty. It is not shared.
    pub fn partial_informer<K: ResourceKind>(&self, namespace: &str, selection: Selection) -> Informer<K> {
        let api = Api::<K>::new(&self.client).within(namespace);
        let informer = Informer::new(&api, InformerOptions { selection, ..InformerOptions::default() });
        self.start(informer.untyped().clone(), self.shutdown.clone());
        informer
    }

    /// Runs an informer that is not shared until `stop`, which must be [`Context::shutdown`] or a child of it.
    pub fn start(&self, informer: cache::Informer, stop: CancellationToken) -> cache::Informer {
        let running = informer.clone();
        self.tasks.spawn_boxed(async move { running.run(stop).await });
        informer
    }

    /// A recorder of events from `component`, sent by `client` until shutdown.
    pub fn recorder(&self, component: &str, client: &Client) -> Recorder {
        let (recorder, reporter) = events::recorder(client, component);
        self.tasks.spawn(reporter.run(self.shutdown.clone()));
        recorder
    }

    /// Waits until informers and recorders have stopped, after shutdown.
    pub async fn stopped(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }
}
