//! An API server in memory, for tests of what stands on the client: small, exact in what it does, and breakable on command.
//!
//! It speaks HTTP/2 over pipes, so that a test can pause the clock: nothing waits for a network. Objects have uids, resource
//! versions, finalizers and deletion as upstream's; lists, watches with bookmarks and streamed states, merge patches, `status` and
//! `finalize`, and aggregated discovery work. History can be compacted, requests refused, and each client's [`Link`] cut, closed
//! or slowed down. Everything that was asked for is written down ([`Server::requests`]).
//! `fairlead-harness` builds its server, which has the real rules of each kind, on the same [`objects`] and [`wire`].
//! Does not: validate, default, select, or know who asks. Only in tests and with the feature `fake`.

mod handle;
pub mod kms;
mod link;
pub mod objects;
mod store;
pub mod wire;

use std::sync::Arc;

use fairlead_api::object::Object;
use fairlead_api::status::Status;
use fairlead_sync::Mutex;
use tokio::sync::watch;

use crate::cache::Key;
use crate::rest::{Client, Resource};
pub use link::Link;
use store::Store;

/// The server; cheap to clone.
#[derive(Clone)]
pub struct Server(Arc<Shared>);

struct Shared {
    store: Mutex<Store>,
    /// The store's revision: whoever watches waits for it to rise.
    revision: watch::Sender<usize>,
    links: Mutex<Vec<Link>>,
    log: Mutex<Log>,
}

#[derive(Default)]
struct Log {
    requests: Vec<String>,
    /// Requests whose line holds all words of the text are answered so.
    refused: Option<(String, Status)>,
    /// Whether streamed states do not say where they end.
    endless: bool,
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server").field("revision", &*self.0.revision.borrow()).finish_non_exhaustive()
    }
}

impl Server {
    /// A server of these resources, without objects.
    pub fn new(resources: impl IntoIterator<Item = Resource>) -> Server {
        let store = Store::new(resources.into_iter().collect());
        let revision = watch::Sender::new(store.objects.revision());
        Server(Arc::new(Shared { store: Mutex::new(store), revision, links: Mutex::default(), log: Mutex::default() }))
    }

    /// A way to the server that can be broken.
    pub fn link(&self) -> Link {
        let link = Link::new(self.clone());
        self.0.links.lock().push(link.clone());
        link
    }

    /// A client, without a limit on its rate.
    pub fn client(&self, seed: u64) -> Client {
        self.link().client(seed)
    }

    /// Cuts all connections, as a restart does.
    pub fn cut(&self) {
        self.0.links.lock().iter().for_each(Link::cut);
    }

    /// Whether connections can be made; cuts those that are, when not.
    pub fn set_reachable(&self, reachable: bool) {
        self.0.links.lock().iter().for_each(|link| link.set_reachable(reachable));
    }

    /// Answers so to requests whose line holds all these words; `None` ends that.
    pub fn refuse(&self, refused: Option<(&str, Status)>) {
        self.0.log.lock().refused = refused.map(|(words, status)| (words.to_owned(), status));
    }

    /// Leaves out the bookmark behind streamed states, as some servers did.
    pub fn set_endless(&self, endless: bool) {
        self.0.log.lock().endless = endless;
    }

    /// What was asked for so far and holds all these words, as in `GET /api/v1/pods?limit=500`.
    pub fn requests(&self, words: &str) -> Vec<String> {
        self.0.log.lock().requests.iter().filter(|line| wire::has_words(line, words)).cloned().collect()
    }

    /// Removes a resource from discovery, and responds with 404 to new requests for it.
    pub fn stop_serving(&self, resource: &Resource) {
        self.0.store.lock().served.retain(|each| each != resource);
    }

    /// Forgets all changes up to now: who has not seen them has to list.
    pub fn compact(&self) {
        self.0.store.lock().compact();
    }

    /// Puts an object in, or changes the one there is; as a client's write, but for conflicts.
    pub fn put(&self, object: Object) -> Object {
        self.change(|store| store.put(object))
    }

    /// Deletes an object as a client would who says nothing more.
    ///
    /// # Panics
    /// When there is none.
    pub fn delete(&self, resource: &Resource, key: &Key) {
        self.change(|store| store.delete(resource, key, &Default::default()).expect("there is such an object"));
    }

    /// An object as it is.
    pub fn get(&self, resource: &Resource, key: &Key) -> Option<Object> {
        self.0.store.lock().objects.get(resource, key).ok()
    }

    /// All objects of a resource.
    pub fn list(&self, resource: &Resource) -> Vec<Object> {
        self.0.store.lock().objects.list(resource).cloned().collect()
    }

    fn change<T>(&self, how: impl FnOnce(&mut Store) -> T) -> T {
        let mut store = self.0.store.lock();
        let done = how(&mut store);
        self.0.revision.send_replace(store.objects.revision());
        done
    }
}
