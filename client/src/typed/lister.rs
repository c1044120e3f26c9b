//! Typed reads of an informer's cache.

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;

use fairlead_api::object::Object;
use fairlead_typed::Kind;
use fairlead_typed::core_v1::Pod;

use crate::cache::{self, Key};

/// An object shared with a cache; cheap to clone.
#[derive(Clone, PartialEq)]
pub struct Cached<K>(Arc<Object>, PhantomData<fn() -> K>);

impl<K: Kind> Cached<K> {
    pub(super) fn new(object: Arc<Object>) -> Cached<K> {
        Cached(object, PhantomData)
    }

    /// A copy that can be changed.
    pub fn to_mut(&self) -> K {
        K::clone(self)
    }
}

impl<K: Kind> From<K> for Cached<K> {
    fn from(object: K) -> Cached<K> {
        Cached::new(Arc::new(object.into_object()))
    }
}

impl<K: Kind> Deref for Cached<K> {
    type Target = K;

    fn deref(&self) -> &K {
        K::from_ref(&self.0)
    }
}

impl<K> fmt::Debug for Cached<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A way to look objects up, built on first use. Users of one informer share indexes by name.
#[derive(Debug)]
pub struct Index<K> {
    name: &'static str,
    values: fn(&K) -> Vec<String>,
}

impl<K> Index<K> {
    /// An index in which each object is found under the `values` computed from it.
    pub const fn new(name: &'static str, values: fn(&K) -> Vec<String>) -> Index<K> {
        Index { name, values }
    }
}

/// Reads the cached objects of one kind; cheap to clone. Results are sorted by key.
#[derive(Clone, Debug)]
pub struct Lister<K>(cache::Informer, PhantomData<fn() -> K>);

fn wrap<K: Kind>(objects: Vec<Arc<Object>>) -> Vec<Cached<K>> {
    objects.into_iter().map(Cached::new).collect()
}

impl<K: Kind> Lister<K> {
    pub(super) fn new(informer: cache::Informer) -> Lister<K> {
        Lister(informer, PhantomData)
    }

    /// The object with this key.
    pub fn get(&self, key: &Key) -> Option<Cached<K>> {
        self.0.lister().get(key).map(Cached::new)
    }

    /// The object with this name; the namespace is empty for a cluster-scoped kind.
    pub fn named(&self, namespace: &str, name: &str) -> Option<Cached<K>> {
        self.get(&Key::new(namespace, name))
    }

    /// All objects.
    pub fn list(&self) -> Vec<Cached<K>> {
        wrap(self.0.lister().list())
    }

    /// The objects in a namespace.
    pub fn within(&self, namespace: &str) -> Vec<Cached<K>> {
        wrap(self.0.lister().within(namespace))
    }

    /// The objects that an index has under `value`.
    pub fn indexed(&self, index: &Index<K>, value: &str) -> Vec<Cached<K>> {
        if !self.0.has_index(index.name) {
            let values = index.values;
            self.0.index(cache::Index::new(index.name, move |object| values(K::from_ref(object))));
        }
        wrap(self.0.lister().indexed(index.name, value))
    }

    /// The objects in `owner`'s namespace that it controls.
    pub fn controlled_by(&self, owner: &Object) -> Vec<Cached<K>> {
        self.by_controller(owner.namespace(), owner.uid())
    }

    /// The objects in a namespace that have no controller.
    pub fn orphans(&self, namespace: &str) -> Vec<Cached<K>> {
        self.by_controller(namespace, "")
    }

    fn by_controller(&self, namespace: &str, uid: &str) -> Vec<Cached<K>> {
        let index = Index::<K>::new("controller", |object| {
            vec![[object.namespace(), "/", object.controller().map_or("", |owner| owner.uid())].concat()]
        });
        self.indexed(&index, &[namespace, "/", uid].concat())
    }
}

impl Lister<Pod> {
    /// The pods bound to a node; those not bound yet for an empty name.
    pub fn on_node(&self, node: &str) -> Vec<Cached<Pod>> {
        self.indexed(&Index::new("node", |pod: &Pod| vec![pod.spec().node_name().to_owned()]), node)
    }
}
