//! Sets a controller up and runs its workers.

use std::fmt::{self, Display};
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use fairlead_errors::chain;
use fairlead_task::BoxFuture;
use fairlead_task::SpawnBoxed as _;
use fairlead_typed::ResourceKind;
use tokio::task::JoinSet;

use super::writer::{Cache, Writer};
use super::{Context, Error};
use crate::cache::{self, Processor};
use crate::events::Recorder;
use crate::planted::{self, Bug};
use crate::rest::Client;
use crate::typed::{Delta, Informer, Lister};
use crate::workqueue::Queue;

/// When to reconcile a key again, apart from events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Never.
    Done,
    /// After this time.
    After(Duration),
    /// With exponential back-off, as after an error.
    Retry,
}

/// A controller's logic.
pub trait Reconciler: Send + Sync + 'static {
    /// What its queue holds.
    type Key;

    /// Moves the cluster toward the desired state of one key. One worker has a key at a time. The future is dropped at shutdown.
    ///
    /// It is not called while one of the controller's caches holds an undecodable object with this key.
    fn reconcile(&self, key: &Self::Key, writer: &Writer) -> impl Future<Output = Result<Next, Error>> + Send;
}

/// A [`Reconciler`] as a trait object, so that controllers with the same type of key share one reconcile loop.
trait DynReconciler<Key>: Send + Sync {
    fn reconcile_boxed<'a>(&'a self, key: &'a Key, writer: &'a Writer) -> BoxFuture<'a, Result<Next, Error>>;
}

impl<R: Reconciler> DynReconciler<R::Key> for R {
    fn reconcile_boxed<'a>(&'a self, key: &'a R::Key, writer: &'a Writer) -> BoxFuture<'a, Result<Next, Error>> {
        Box::pin(self.reconcile(key, writer))
    }
}

type Handler = Box<dyn FnMut(cache::Delta) + Send>;

/// A controller that is being set up.
pub struct Controller<Key: Clone + Hash + Ord> {
    context: Context,
    name: &'static str,
    client: Client,
    queue: Queue<Key>,
    caches: Vec<Cache>,
    handlers: Vec<(cache::Informer, Handler)>,
}

impl<Key: Clone + Hash + Ord> fmt::Debug for Controller<Key> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Controller").field("name", &self.name).finish_non_exhaustive()
    }
}

impl<Key: Clone + Hash + Ord + Display + Send + Sync + 'static> Controller<Key> {
    /// A controller that acts through `client`. [`Context::controller`] gives one that acts as a service account.
    pub fn new(context: &Context, name: &'static str, client: Client) -> Self {
        let queue = context.queue(name);
        Controller { context: context.clone(), name, client, queue, caches: Vec::new(), handlers: Vec::new() }
    }

    /// Gives it another name in logs and in the journal. Its queue keeps the first one.
    #[must_use]
    pub fn logged_as(self, name: &'static str) -> Self {
        Controller { name, ..self }
    }

    /// Its queue.
    pub fn queue(&self) -> &Queue<Key> {
        &self.queue
    }

    /// Its client.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// A recorder of events from `component`.
    pub fn recorder(&self, component: &str) -> Recorder {
        self.context.recorder(component, &self.client)
    }

    /// Reads the shared cache of a kind. The controller waits for it to sync, and for its own writes to reach it.
    pub fn lister<K: ResourceKind>(&mut self) -> Lister<K> {
        let informer = self.context.informer::<K>();
        self.reads(informer.untyped(), true);
        informer.lister()
    }

    /// Like [`Controller::lister`], and calls `handler` for each change once all the controller's caches have synced.
    pub fn watch<K: ResourceKind>(&mut self, handler: impl FnMut(Delta<K>, &Queue<Key>) + Send + 'static) -> Lister<K> {
        self.handle(&self.context.informer(), handler);
        self.lister()
    }

    /// Like [`Controller::watch`], for [`Context::partial_informer`]. Only writes to objects in its cache are waited for.
    pub fn watch_partial<K: ResourceKind>(
        &mut self,
        informer: &Informer<K>,
        handler: impl FnMut(Delta<K>, &Queue<Key>) + Send + 'static,
    ) -> Lister<K> {
        self.reads(informer.untyped(), false);
        self.handle(informer, handler);
        informer.lister()
    }

    fn reads(&mut self, informer: &cache::Informer, is_complete: bool) {
        let resource = informer.api().resource();
        let is_same = |cache: &Cache| cache.is_complete && cache.informer.api().resource() == resource;
        if !(is_complete && self.caches.iter().any(is_same)) {
            self.caches.push(Cache { informer: informer.clone(), is_complete });
        }
    }

    fn handle<K: ResourceKind>(
        &mut self,
        informer: &Informer<K>,
        mut handler: impl FnMut(Delta<K>, &Queue<Key>) + Send + 'static,
    ) {
        let queue = self.queue.clone();
        let handler = move |delta| handler(Delta::from_untyped(delta), &queue);
        self.handlers.push((informer.untyped().clone(), Box::new(handler)));
    }

    /// Runs until shutdown. Workers start when every handler has seen its first list.
    ///
    /// # Errors
    /// If a worker or a handler panics.
    pub async fn run(self, workers: usize, reconciler: impl Reconciler<Key = Key>) -> Result<(), Error> {
        self.run_dyn(workers, Arc::new(reconciler)).await
    }

    #[fairlead_task::compiled_once]
    async fn run_dyn(self, workers: usize, reconciler: Arc<dyn DynReconciler<Key>>) -> Result<(), Error> {
        let Controller { context, name, client, queue, caches, handlers } = self;
        let caches: Arc<[Cache]> = caches.into();
        let mut processor = Processor::default();
        let mut tasks = JoinSet::new();
        let running = async {
            let waits = !planted::is(Bug::ActsBeforeSync);
            for cache in caches.iter().filter(|_| waits) {
                cache.informer.synced().await;
            }
            for (informer, handler) in handlers {
                let changes = informer.every_change();
                let mut synced = changes.synced();
                processor.add(changes, handler);
                // The channel closes if the handler panics, which `join` reports below.
                let _ = synced.wait_for(|synced| *synced || !waits).await;
            }
            for _ in 0..workers.max(1) {
                tasks.spawn_boxed(work(
                    name,
                    queue.clone(),
                    client.clone(),
                    Arc::clone(&caches),
                    Arc::clone(&reconciler),
                ));
            }
            tokio::select! {
                _ = tasks.join_next() => {}
                Err(_) = processor.join() => {}
            }
        };
        let failed = context.shutdown().run_until_cancelled(running).await;
        tasks.shutdown().await;
        queue.close();
        failed.map_or(Ok(()), |()| Err(Error::Panicked(name)))
    }
}

async fn work<Key: Clone + Hash + Ord + Display + Send + Sync + 'static>(
    name: &'static str,
    queue: Queue<Key>,
    client: Client,
    caches: Arc<[Cache]>,
    reconciler: Arc<dyn DynReconciler<Key>>,
) {
    // Keys whose writes have not reached the caches. They stay taken from the queue, so no worker gets them.
    let mut waiting = JoinSet::new();
    while let Some(key) = queue.get().await {
        let writer = Writer::new(client.clone(), Arc::clone(&caches));
        let placeholder = caches.iter().find_map(|cache| cache.informer.placeholder(&*key));
        let result = match placeholder {
            Some(object) => Err(Error::undecodable(&object)),
            None => key.cause(name).scope(reconciler.reconcile_boxed(&key, &writer)).await,
        };
        match result {
            Ok(Next::Done) => queue.forget(&key),
            Ok(Next::After(delay)) => {
                queue.forget(&key);
                queue.add_after(key.clone(), delay);
            }
            Ok(Next::Retry) => queue.retry(key.clone()),
            Err(error) => {
                if matches!(&error, Error::Request(error) if error.is_conflict() || error.is_not_found()) {
                    tracing::debug!(controller = name, key = %*key, error = chain(&error), "the object changed; retrying");
                } else {
                    tracing::warn!(controller = name, key = %*key, error = chain(&error), "reconcile failed; retrying");
                }
                queue.retry(key.clone());
            }
        }
        while waiting.try_join_next().is_some() {}
        if writer.has_written() && !planted::is(Bug::OwnWritesIgnored) {
            waiting.spawn_boxed(async move {
                match planted::is(Bug::OwnWritesWaitExpires) {
                    true => drop(tokio::time::timeout(Duration::from_secs(1), writer.cached()).await),
                    false => writer.cached().await,
                }
                drop(key);
            });
        }
        // A reconcile that finds nothing to do never waits, and must not starve other tasks.
        tokio::task::coop::consume_budget().await;
    }
}
