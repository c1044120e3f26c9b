//! The objects of all resources: the rules of reading and writing them, over storage.
//!
//! ```text
//! endpoints, objects ─▶ Stores ─▶ Store (one a resource) ─▶ Model: strategy, versions, columns
//!                                   │ create, update, delete
//!                                   ╰──▶ Cacher or Direct ─▶ Backend
//! ```
//!
//! Objects come in decoded, defaulted and in the version in which they are stored; they go out as the bytes that storage keeps,
//! and [`views`] are what readers make of these. A store begins, with its cache, when it is first asked for, and stays.
//! Does not: speak HTTP, or know who may do what ([`terms::Gate`] is told).
//! Source: apiserver `pkg/registry`.

mod adjust;
pub mod budget;
mod catalog;
mod codec;
pub mod conversions;
mod create;
mod delete;
pub mod deletion;
pub mod errors;
pub mod fence;
pub mod gauges;
pub mod metadata;
pub mod model;
mod namespace;
mod node_deletion;
mod objects;
mod recording;
mod reserve;
pub mod selector;
pub(crate) mod storage_version;
pub mod store;
pub mod terms;
mod unreadable;
pub mod update;
mod versioned;
pub mod views;
mod writing;

pub use fairlead_apiserver_base::world;

use std::sync::{Arc, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, Weak};
use std::time::Duration;

use fairlead_api::gvk::{GroupResource, GroupVersion};
use fairlead_api::object::Object;
use fairlead_api::schema::resources::{Resource, Storage as Stored};
use fairlead_api::schema::{Definition, Registry, Schema};
use fairlead_api::status::Status;
use fairlead_apiserver_base::recorder::Recorder;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use catalog::Catalog;
pub(crate) use catalog::Defined;
use codec::Codec;
use model::{Builtin, Model};
use recording::SharedRecorder;
use reserve::Allocating;
use store::{Parts, Store};
use views::Budget;
use world::{Real, World};

use crate::allocation::Allocation;
use crate::cacher::{self, Cacher};
use crate::metrics;
use crate::storage::encryption::{AtHand, Encryption};
use crate::storage::{self, Backend, Backlogs, Collection, Counted, Direct, Meter, Storage};

/// How stores work.
#[derive(Clone, Debug)]
pub struct Config {
    /// Below which key everything lies. Default `/registry`, as upstream's `--etcd-prefix`.
    pub root: String,
    /// How long events live. Default 1 h, as upstream's `--event-ttl`.
    pub event_ttl: Duration,
    /// How objects are sealed in the store. Default not at all, as without upstream's `--encryption-provider-config`.
    pub encryption: Option<Arc<Encryption>>,
    /// Bytes that views of objects may take, decoded ones aside. Default 64 MiB.
    pub views_bytes_max: usize,
    /// Bytes that decoded objects may take: those that were written or asked for last. Default 12 MiB.
    pub trees_bytes_max: usize,
    /// Each cache's bounds.
    pub cacher: cacher::Config,
    /// Where requests to the store are counted. Default where nobody looks.
    pub metrics: metrics::Storage,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            root: "/registry".to_owned(),
            event_ttl: Duration::from_secs(3_600),
            encryption: None,
            views_bytes_max: 64 << 20,
            trees_bytes_max: 12 << 20,
            cacher: cacher::Config::default(),
            metrics: metrics::Storage::default(),
        }
    }
}

/// The resources that are read without a watch cache, besides Events.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Uncached {
    /// These.
    Only(Vec<GroupResource>),
    /// Every resource.
    All,
}

/// What a write, or a read, comes to.
#[derive(Clone, Debug)]
pub enum Output {
    /// An object as storage has it.
    Stored(Arc<storage::Object>),
    /// An object that is stored nowhere, in the version in which it would be.
    Made(Object),
    /// No object.
    Status(Status),
}

/// A store that is open.
#[derive(Clone, Debug)]
struct Open {
    store: Arc<Store>,
    collection: Collection,
    /// Its cache, if it has one.
    cacher: Option<Cacher>,
    /// Ends that.
    end: CancellationToken,
}

/// All stores, one a resource.
#[derive(Debug)]
pub struct Stores {
    this: Weak<Stores>,
    backend: Arc<dyn Backend>,
    resources: Registry,
    config: Config,
    world: Arc<dyn World>,
    views: Arc<Budget>,
    conversions: budget::Budget,
    /// Bounds what is read from the store for single watchers, across all resources.
    backlogs: Arc<Backlogs>,
    /// Held for writing while the custom resources of `resources` change.
    catalog: RwLock<Catalog>,
    /// What gives Services their addresses and ports.
    allocation: Allocating,
    recorder: SharedRecorder,
    uncached: OnceLock<Uncached>,
    reads: OnceLock<metrics::Reads>,
    /// Signals that a custom resource was added or replaced.
    defined: watch::Sender<()>,
    shutdown: CancellationToken,
    feeds: TaskTracker,
}

impl Stores {
    /// Over a store of etcd's kind; `resources` may grow while it is used.
    pub fn new(backend: Arc<dyn Backend>, resources: Registry) -> Arc<Stores> {
        Stores::with(backend, resources, Config::default(), Arc::new(Real))
    }

    /// The same, told how to work, and with a world of its own.
    pub fn with(backend: Arc<dyn Backend>, resources: Registry, config: Config, world: Arc<dyn World>) -> Arc<Stores> {
        Arc::new_cyclic(|this| Stores {
            this: Weak::clone(this),
            backend,
            resources,
            views: Arc::new(Budget::new(config.trees_bytes_max, config.views_bytes_max)),
            conversions: budget::Budget::default(),
            config,
            world,
            backlogs: Arc::default(),
            catalog: RwLock::default(),
            allocation: Allocating::default(),
            recorder: SharedRecorder::default(),
            uncached: OnceLock::new(),
            reads: OnceLock::new(),
            defined: watch::Sender::default(),
            shutdown: CancellationToken::new(),
            feeds: TaskTracker::new(),
        })
    }

    /// The store below all resources.
    pub fn backend(&self) -> Arc<dyn Backend> {
        Arc::clone(&self.backend)
    }

    /// Which resources there are.
    pub fn resources(&self) -> &Registry {
        &self.resources
    }

    /// Gives Services addresses and ports from now on. It works on these stores itself; only the first one counts.
    pub fn allocate_with(&self, allocation: Arc<Allocation>) {
        let _ = self.allocation.set(allocation);
    }

    /// Reports all later writes to the change journal. Only the first call has an effect.
    pub fn record_with(&self, recorder: Arc<dyn Recorder>) {
        let _ = self.recorder.set(recorder);
    }

    /// Opens these resources without a watch cache. Only the first call has an effect.
    pub fn bypass_cache(&self, resources: Uncached) {
        let _ = self.uncached.set(resources);
    }

    /// Records metrics of the stores that are opened from now on. Only the first call has an effect.
    pub fn measure_with(&self, families: metrics::Reads) {
        let _ = self.reads.set(families);
    }

    /// Time and chance.
    pub fn world(&self) -> &dyn World {
        &*self.world
    }

    /// Ends all caches, and their watchers; returns when that is done.
    pub async fn close(&self) {
        self.shutdown.cancel();
        self.feeds.close();
        self.feeds.wait().await;
    }

    /// Adds a resource that is defined at run time, in all versions that are served, or replaces it: its watchers end, and come
    /// back.
    pub fn define(&self, resource: &GroupResource, versions: Vec<Resource>, model: Arc<dyn Model>) {
        let stored = versions.first().cloned();
        self.publish(resource, Defined::new(model, versions, stored));
    }

    /// Like [`Stores::define`], also for a resource that is served in no version.
    pub(crate) fn publish(&self, resource: &GroupResource, defined: Defined) {
        let served = defined.served.clone();
        let mut catalog = self.catalog_mut();
        catalog.insert(resource, defined);
        // The new versions come first, so that discovery, which reads without the lock, never misses the resource.
        self.resources.define(served);
        self.forget_unserved(&catalog, resource);
        drop(catalog);
        self.defined.send_replace(());
    }

    /// Removes the versions of a custom resource that the catalog does not serve.
    fn forget_unserved(&self, catalog: &Catalog, resource: &GroupResource) {
        for old in self.resources.tables().iter().filter(|old| old.resource.group_resource() == *resource) {
            if !catalog.defined(resource).is_some_and(|defined| defined.serves(&old.resource)) {
                self.resources.forget(&old.resource.group_version, &old.resource.name);
            }
        }
    }

    /// Returns when a resource is served.
    pub(crate) async fn served(&self, version: &GroupVersion, resource: &str) {
        let mut defined = self.defined.subscribe();
        while self.resources.tables().resource(version, resource).is_none() {
            defined.changed().await.expect("the sender is ours");
        }
    }

    /// Takes away what was defined at run time.
    pub fn forget(&self, resource: &GroupResource) {
        let mut catalog = self.catalog_mut();
        if catalog.defined(resource).is_some() {
            catalog.remove(resource);
            self.forget_unserved(&catalog, resource);
        }
    }

    /// The nature of what is defined at run time; `None` for built-in kinds.
    pub fn custom(&self, resource: &GroupResource) -> Option<Arc<dyn Model>> {
        self.catalog().defined(resource).map(|defined| Arc::clone(&defined.model))
    }

    fn catalog(&self) -> RwLockReadGuard<'_, Catalog> {
        self.catalog.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn catalog_mut(&self) -> RwLockWriteGuard<'_, Catalog> {
        self.catalog.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// All that are open, with what their caches hold, if they have any.
    pub fn all(&self) -> Vec<(GroupResource, Arc<Store>, Option<cacher::Stats>)> {
        let open = self.catalog().open.clone();
        // What lies where another resource lies is that one's.
        let own = open.into_iter().filter(|(name, open)| name.group == open.store.kind().group);
        own.map(|(name, open)| (name, open.store, open.cacher.as_ref().map(Cacher::stats))).collect()
    }

    /// What the cache of a resource holds; `None` if it has none, or nobody has asked for it yet.
    pub fn stats(&self, resource: &GroupResource) -> Option<cacher::Stats> {
        self.catalog().open.get(resource)?.cacher.as_ref().map(Cacher::stats)
    }

    /// The caches that are open, by resource.
    pub fn caches(&self) -> Vec<(GroupResource, Cacher)> {
        let catalog = self.catalog();
        let caches = catalog.open.iter().filter_map(|(name, open)| Some((name.clone(), open.cacher.clone()?)));
        let mut caches: Vec<_> = caches.collect();
        caches.sort_by(|(a, _), (b, _)| (&a.group, &a.resource).cmp(&(&b.group, &b.resource)));
        caches
    }

    /// Bytes of what readers have made of cached objects, about.
    pub(crate) fn views_bytes(&self) -> usize {
        self.views.bytes()
    }

    /// The store of a resource, opened if it is not; `None` when the resource is not stored.
    /// For a custom resource it is the store of the CRD's current state, however old `resource` is, and `None` after its deletion.
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    pub fn of(&self, resource: &Resource) -> Option<Arc<Store>> {
        resource.storage.as_ref()?;
        self.named(&resource.group_resource(), Some(resource))
    }

    /// What a URL names. A custom resource comes with its store, and both are of the same state of the CRD.
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    pub fn resolve(&self, version: &GroupVersion, resource: &str) -> Option<(Arc<Definition>, Option<Arc<Store>>)> {
        let find = || self.resources.tables().resource(version, resource).cloned();
        let definition = find()?;
        if definition.ty.is_some() {
            return Some((definition, None));
        }
        let name = definition.resource.group_resource();
        if let Some(open) = self.catalog().open.get(&name) {
            return Some((find()?, Some(Arc::clone(&open.store))));
        }
        let mut catalog = self.catalog_mut();
        let definition = find()?;
        let store = self.open_in(&mut catalog, &name, None);
        Some((definition, store))
    }

    /// The store of that name, opened if it is not. `builtin` describes a built-in resource, which need not be served.
    fn named(&self, name: &GroupResource, builtin: Option<&Resource>) -> Option<Arc<Store>> {
        let open = self.catalog().open.get(name).map(|open| Arc::clone(&open.store));
        open.or_else(|| self.open_in(&mut self.catalog_mut(), name, builtin))
    }

    fn open_in(&self, catalog: &mut Catalog, name: &GroupResource, builtin: Option<&Resource>) -> Option<Arc<Store>> {
        // Another request may have been faster.
        if let Some(open) = catalog.open.get(name) {
            return Some(Arc::clone(&open.store));
        }
        let (defined, tables) = (catalog.defined(name), self.resources.tables());
        let served = || tables.iter().map(|each| &each.resource).find(|each| each.group_resource() == *name);
        let resource = match defined {
            Some(defined) => defined.stored.as_ref()?,
            None => builtin.filter(|resource| Schema::builtin().kind(&resource.kind).is_some()).or_else(served)?,
        };
        let stored = resource.storage.as_ref()?;
        let collection = Collection::new(&self.config.root, &stored.prefix);
        // A resource may be stored where another one is, as events are.
        let shared = catalog.open.values().find(|open| open.collection == collection).cloned();
        let open = shared.unwrap_or_else(|| self.open_store(resource, stored, collection, defined));
        catalog.open.insert(name.clone(), open.clone());
        Some(open.store)
    }

    fn open_store(
        &self,
        resource: &Resource,
        stored: &Stored,
        collection: Collection,
        custom: Option<&Defined>,
    ) -> Open {
        let kind = stored.version.kind(resource.kind.kind.clone());
        let (model, ty): (Arc<dyn Model>, _) = match custom {
            Some(defined) => (Arc::clone(&defined.model), None),
            None => {
                let name = GroupResource { group: kind.group.clone(), resource: resource.name.clone().into() };
                (Arc::new(Builtin::new(&name, &kind)), Schema::builtin().kind(&kind))
            }
        };
        // Events lie where the legacy group has them, whoever shows them.
        let lies_as = GroupResource { group: kind.group.clone(), resource: resource.name.clone().into() };
        let seal = self.config.encryption.as_ref().map(|encryption| encryption.of(&lies_as));
        let meter = self.reads.get().map(|families| Meter::new(families, &lies_as));
        let codec = Codec::new(Arc::clone(&model), kind.clone(), ty).sealed(seal.clone()).metered(meter);
        let backend = Arc::new(Counted::new(Arc::clone(&self.backend), &self.config.metrics, &lies_as));
        let backend: Arc<dyn Backend> = match &seal {
            Some(seal) => Arc::new(AtHand::new(backend, Arc::clone(seal))),
            None => backend,
        };
        let is_event = kind.group.is_empty() && kind.kind == "Event";
        let is_service = kind.group.is_empty() && kind.kind == "Service";
        let is_node = kind.group.is_empty() && kind.kind == "Node";
        let direct =
            Direct::sharing(backend, Arc::new(codec.clone()), Arc::clone(&self.backlogs)).of_collection(&collection);
        let end = self.shutdown.child_token();
        let is_uncached = self.uncached.get().is_some_and(|uncached| match uncached {
            Uncached::Only(resources) => resources.contains(&lies_as),
            Uncached::All => true,
        });
        let cacher = (!is_event && !is_uncached)
            .then(|| Cacher::over(direct.clone(), collection.clone(), self.config.cacher.clone()));
        let cacher = cacher.map(|(cacher, feed)| {
            self.feeds.spawn(feed.run(end.clone()));
            cacher
        });
        let storage: Arc<dyn Storage> = match &cacher {
            Some(cacher) => Arc::new(cacher.clone()),
            // Events are many and read seldom: they are not cached.
            None => Arc::new(direct),
        };
        let store = Arc::new(Store(Parts {
            model,
            codec,
            kind,
            collection: collection.clone(),
            is_namespaced: resource.namespaced,
            ttl: is_event.then_some(self.config.event_ttl),
            storage,
            views: Arc::clone(&self.views),
            conversions: self.conversions.clone(),
            world: Arc::clone(&self.world),
            allocation: is_service.then(|| Arc::clone(&self.allocation)),
            deletion_records: is_node.then(|| Weak::clone(&self.this)),
            recorder: Arc::clone(&self.recorder),
            followed: cacher.is_some().then(Default::default),
            tenure: custom.map(|defined| defined.tenure(&collection, end.clone())),
        }));
        Open { store, collection, cacher, end }
    }
}
