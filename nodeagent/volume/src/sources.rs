//! The ConfigMaps and Secrets that a node's pods use. Each is watched by name, which is all that the Node authorizer allows,
//! once for all pods, and for as long as a pod uses it.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_api::status::Reason;
use fairlead_client::rest::{self, Client, Event, ListOptions, Selection, Watch};
use fairlead_client::typed::{Api, Cached};
use fairlead_errors::chain;
use fairlead_sync::Mutex;
use fairlead_typed::ResourceKind;
use tokio::sync::{Notify, watch};
use tokio_util::task::AbortOnDropHandle;

use crate::tokens::{NodeTokens, PodTokens};

/// The resource, the namespace and the name.
type Key = (&'static str, String, String);

/// The outer `None` lasts until the first response; the inner one is an object that does not exist.
type State = Option<Result<Option<Arc<Object>>, String>>;

const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// Repeats a request for about two seconds while it is forbidden: the authorizer may learn of a binding after the node does.
///
/// # Errors
/// The last error.
pub async fn retry_forbidden<T, F: Future<Output = Result<T, rest::Error>>>(
    request: impl Fn() -> F,
) -> Result<T, rest::Error> {
    for step in 0..9 {
        match request().await {
            Err(error) if error.reason() == Some(Reason::Forbidden) => {}
            result => return result,
        }
        tokio::time::sleep(Duration::from_millis(4 << step)).await;
    }
    request().await
}

#[derive(Debug, Default)]
struct Published {
    state: watch::Sender<State>,
    listeners: Mutex<Vec<Weak<Notify>>>,
}

impl Published {
    fn set(&self, result: Result<Option<Object>, String>) {
        let new = Some(result.map(|object| object.map(Arc::new)));
        if *self.state.borrow() == new || self.state.send_replace(new).is_none() {
            return;
        }
        self.listeners.lock().iter().filter_map(Weak::upgrade).for_each(|listener| listener.notify_one());
    }
}

#[derive(Debug)]
struct Watched {
    published: Arc<Published>,
    _task: AbortOnDropHandle<()>,
}

async fn follow(api: rest::Api, name: String, published: Arc<Published>) {
    let escaped = name.replace('\\', "\\\\").replace(',', "\\,").replace('=', "\\=");
    let selection = Selection { fields: format!("metadata.name={escaped}"), ..Selection::default() };
    let options = ListOptions { selection: selection.clone(), ..ListOptions::default() };
    let mut delay = Duration::from_millis(250);
    loop {
        match retry_forbidden(|| api.list(&options)).await {
            Ok(list) => {
                published.set(Ok(list.items.into_iter().next()));
                let mut watch = Watch::new(api.clone(), selection.clone(), list.resource_version);
                while let Ok(event) = watch.next().await {
                    delay = Duration::from_millis(250);
                    match event {
                        Event::Added(object) | Event::Modified(object) => published.set(Ok(Some(object))),
                        Event::Deleted(_) => published.set(Ok(None)),
                        Event::Bookmark { .. } => {}
                    }
                }
            }
            // What is known stays usable while the server is away.
            Err(_) if matches!(*published.state.borrow(), Some(Ok(_))) => {}
            Err(error) => published.set(Err(chain(&error))),
        }
        tokio::time::sleep(delay).await;
        delay = (delay * 2).min(RETRY_MAX);
    }
}

/// The watches of one node; cheap to clone.
#[derive(Clone, Debug)]
pub struct SourceCache {
    client: Client,
    watched: Arc<Mutex<HashMap<Key, Weak<Watched>>>>,
    tokens: Arc<Mutex<NodeTokens>>,
}

impl SourceCache {
    /// A cache that watches nothing yet.
    pub fn new(client: Client) -> SourceCache {
        SourceCache { client, watched: Arc::default(), tokens: Arc::default() }
    }

    /// Has all pods replace the tokens that they have requested before `key` was first given. Returns whether they have.
    pub fn set_token_key(&self, key: &str) -> bool {
        self.tokens.lock().set_key(key)
    }

    /// The view of one pod in `namespace`.
    pub fn for_pod(&self, namespace: &str) -> Sources {
        let (held, changed, tokens) = Default::default();
        Sources { cache: self.clone(), namespace: namespace.into(), held, changed, tokens }
    }

    fn watch<K: ResourceKind>(&self, key: &Key) -> Arc<Watched> {
        let mut all = self.watched.lock();
        if let Some(watched) = all.get(key).and_then(Weak::upgrade) {
            return watched;
        }
        all.retain(|_, watched| watched.strong_count() > 0);
        let published = Arc::<Published>::default();
        let api = Api::<K>::new(&self.client).within(&key.1).untyped().clone();
        let task = AbortOnDropHandle::new(fairlead_task::spawn(follow(api, key.2.clone(), published.clone())));
        let watched = Arc::new(Watched { published, _task: task });
        all.insert(key.clone(), Arc::downgrade(&watched));
        watched
    }
}

/// The objects that one pod has read; clones share them.
#[derive(Clone, Debug)]
pub struct Sources {
    cache: SourceCache,
    namespace: String,
    held: Arc<Mutex<HashMap<Key, Arc<Watched>>>>,
    changed: Arc<Notify>,
    pub(crate) tokens: Arc<PodTokens>,
}

impl Sources {
    pub(crate) fn client(&self) -> &Client {
        &self.cache.client
    }

    /// The value of [`SourceCache::set_token_key`].
    pub(crate) fn token_key(&self) -> String {
        self.cache.tokens.lock().subscribe(&self.tokens)
    }

    fn subscribe<K: ResourceKind>(&self, name: &str) -> watch::Receiver<State> {
        let mut held = self.held.lock();
        let watched = held.entry((K::PLURAL, self.namespace.clone(), name.into())).or_insert_with_key(|key| {
            let watched = self.cache.watch::<K>(key);
            let mut listeners = watched.published.listeners.lock();
            listeners.retain(|listener| listener.strong_count() > 0);
            listeners.push(Arc::downgrade(&self.changed));
            drop(listeners);
            watched
        });
        watched.published.state.subscribe()
    }

    /// An object in the pod's namespace; `None` if it is optional and does not exist.
    ///
    /// # Errors
    /// A message for the pod's status, if the object is required and missing, or cannot be read.
    pub async fn get<K: ResourceKind>(&self, name: &str, optional: Option<bool>) -> Result<Option<Cached<K>>, String> {
        let kind = K::KIND.to_lowercase();
        let mut state = self.subscribe::<K>(name);
        let first = async { state.wait_for(Option::is_some).await.ok().and_then(|state| state.clone()) };
        let Ok(Some(result)) = tokio::time::timeout(FIRST_RESPONSE_TIMEOUT, first).await else {
            return Err(format!("failed to sync {kind} cache: timed out waiting for the condition"));
        };
        match result? {
            None if optional != Some(true) => Err(format!("{kind} {name:?} not found")),
            object => Ok(object.map(|object| K::from_ref(&object).clone().into())),
        }
    }

    /// Waits until an object that was read has changed, or the key of tokens. Cancel safe.
    pub async fn changed(&self) {
        tokio::select! {
            () = self.changed.notified() => {}
            () = self.tokens.changed.notified() => {}
        }
    }

    /// Stops watching for this pod.
    pub fn release(&self) {
        self.held.lock().clear();
        self.tokens.clear();
    }
}
