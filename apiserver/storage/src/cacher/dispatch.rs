//! Hands changes to watchers, without one slow watcher holding back the others for long.
//!
//! ```text
//! change ─▶ offer to all whose scope it lies in ─┬─ room ─▶ done
//!                                                └─ full ─▶ blocked ─▶ wait, all together on one budget ─┬─ room ─▶ done
//!                                                                                                        └─ time up ─▶ closed
//! ```
//!
//! Promises: each watcher gets its scope's changes in order and without a gap, or is closed. A closed one resumes by revision.
//! Source: apiserver `storage/cacher/cacher.go` (`dispatchEvent`).

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock, Weak};

use fairlead_sync::Mutex;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tokio::time::{Instant, timeout_at};

use super::budget::Budget;
use crate::storage::{Change, Error, Revision, Scope};

/// Begins the scope of a node's watchers. No key begins so.
const NODE: &str = "\0node/";

/// Why a watcher's changes have ended.
pub(crate) type End = Arc<OnceLock<Error>>;

/// A change that waits for a watcher. Only the [history](super::history) keeps it in memory.
#[derive(Debug)]
pub(crate) struct Queued {
    pub(crate) revision: Revision,
    pub(crate) change: Weak<Change>,
}

impl Queued {
    pub(crate) fn of(change: &Arc<Change>) -> Self {
        Queued { revision: change.revision, change: Arc::downgrade(change) }
    }

    /// Whether it is no change, but from [`Outlets::request_bookmarks`].
    pub(crate) fn is_bookmark_request(&self) -> bool {
        self.revision == Revision::ZERO
    }
}

/// All watchers of a resource, by what they watch: those of one object or node cost nothing when another one changes.
#[derive(Debug)]
pub(crate) struct Outlets {
    /// The resource's own prefix.
    collection: Arc<str>,
    by_scope: HashMap<Box<str>, Vec<Outlet>>,
    next_id: u64,
    /// How many were closed because they were slow.
    closed: u64,
}

/// One watcher's end that takes changes.
#[derive(Clone, Debug)]
struct Outlet {
    id: u64,
    changes: mpsc::Sender<Queued>,
    end: End,
}

/// A watcher whose buffer was full, with what it has not got yet.
struct Blocked {
    scope: Box<str>,
    outlet: Outlet,
    pending: VecDeque<Queued>,
}

impl Outlets {
    pub(crate) fn new(collection: Arc<str>) -> Self {
        Outlets { collection, by_scope: HashMap::new(), next_id: 0, closed: 0 }
    }

    /// Adds a watcher, and returns what it is filed under and its id. One that selects a node's objects is filed under that node.
    pub(crate) fn add(
        &mut self,
        scope: &Scope,
        node: Option<&str>,
        changes: mpsc::Sender<Queued>,
        end: End,
    ) -> (Box<str>, u64) {
        self.next_id += 1;
        let outlet = Outlet { id: self.next_id, changes, end };
        let scope: Box<str> = node.map_or_else(|| scope.as_str().into(), |node| format!("{NODE}{node}").into());
        self.by_scope.entry(scope.clone()).or_default().push(outlet);
        (scope, self.next_id)
    }

    /// The scopes of the nodes that an object is on before and after a change. One that cannot be decoded may be on any.
    fn nodes_of(&self, change: &Change) -> Vec<String> {
        if matches!(change.current, Some(Err(_))) || matches!(change.previous, Some(Err(_))) {
            return self
                .by_scope
                .keys()
                .filter(|scope| scope.starts_with(NODE))
                .map(|scope| scope.to_string())
                .collect();
        }
        let objects = [&change.previous, &change.current].into_iter().flatten().flatten();
        let nodes = objects.filter_map(|object| object.attributes.node_name());
        let mut scopes: Vec<String> = nodes.map(|node| [NODE, node].concat()).collect();
        scopes.dedup();
        scopes
    }

    /// Forgets a watcher.
    pub(crate) fn remove(&mut self, scope: &str, id: u64) {
        if let Some(outlets) = self.by_scope.get_mut(scope) {
            outlets.retain(|outlet| outlet.id != id);
            if outlets.is_empty() {
                self.by_scope.remove(scope);
            }
        }
    }

    /// Closes a watcher that is too slow.
    fn close(&mut self, scope: &str, id: u64) {
        self.closed += 1;
        self.remove(scope, id);
    }

    /// How many were closed because they were slow.
    pub(crate) fn closed(&self) -> u64 {
        self.closed
    }

    /// Closes all watchers, for this reason.
    pub(crate) fn end_all(&mut self, reason: &Error) {
        for outlet in self.by_scope.drain().flat_map(|(_, outlets)| outlets) {
            outlet.end.get_or_init(|| reason.clone());
        }
    }

    /// Has every watcher that wants bookmarks send one now. One whose buffer is full is about to send newer revisions anyway.
    pub(crate) fn request_bookmarks(&self) {
        for outlet in self.by_scope.values().flatten() {
            outlet.changes.try_send(Queued { revision: Revision::ZERO, change: Weak::new() }).ok();
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.by_scope.values().map(Vec::len).sum()
    }

    /// First pass: nobody is waited for. A watcher that is full once keeps its place: what follows queues behind.
    fn offer(&mut self, changes: &[Arc<Change>]) -> Vec<Blocked> {
        let mut blocked: Vec<Blocked> = Vec::new();
        for change in changes {
            let (all, parent, key) = (&*self.collection, change.key.parent(), change.key.as_str());
            // Without namespaces the parent is the collection itself.
            let scopes = [Some(all), (parent != all).then_some(parent), Some(key)];
            let nodes = self.nodes_of(change);
            for scope in scopes.into_iter().flatten().chain(nodes.iter().map(String::as_str)) {
                let Some(outlets) = self.by_scope.get_mut(scope) else { continue };
                outlets.retain(|outlet| offer(scope, outlet, change, &mut blocked));
            }
        }
        blocked
    }
}

/// One change for one watcher; returns whether the watcher is still there.
fn offer(scope: &str, outlet: &Outlet, change: &Arc<Change>, blocked: &mut Vec<Blocked>) -> bool {
    if let Some(waiting) = blocked.iter_mut().find(|blocked| blocked.outlet.id == outlet.id) {
        waiting.pending.push_back(Queued::of(change));
        return true;
    }
    match outlet.changes.try_send(Queued::of(change)) {
        Ok(()) => true,
        Err(TrySendError::Closed(_)) => false,
        Err(TrySendError::Full(change)) => {
            let pending = VecDeque::from([change]);
            blocked.push(Blocked { scope: scope.into(), outlet: outlet.clone(), pending });
            true
        }
    }
}

/// Hands these changes to all whom they concern.
pub(crate) async fn dispatch(outlets: &Mutex<Outlets>, changes: &[Arc<Change>], budget: &mut Budget) {
    let blocked = outlets.lock().offer(changes);
    if blocked.is_empty() {
        return;
    }
    let begun = Instant::now();
    let deadline = begun + budget.left(begun);
    for waiting in blocked {
        let (scope, id, end) = (waiting.scope.clone(), waiting.outlet.id, Arc::clone(&waiting.outlet.end));
        if !deliver(waiting, deadline).await {
            end.get_or_init(|| Error::TooSlow);
            outlets.lock().close(&scope, id);
        }
    }
    budget.spend(begun.elapsed());
}

/// Second pass, for one watcher; returns whether it has got everything. Once the time is up only those are served that have
/// room at once.
async fn deliver(mut blocked: Blocked, deadline: Instant) -> bool {
    while let Some(change) = blocked.pending.pop_front() {
        if let Err(TrySendError::Full(change)) = blocked.outlet.changes.try_send(change) {
            let sent = timeout_at(deadline, blocked.outlet.changes.send(change)).await;
            if !matches!(sent, Ok(Ok(()))) {
                return false;
            }
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::storage::{Attributes, Collection, Decoded, Key, Object};

    fn collection() -> Collection {
        Collection::new("/registry", "things")
    }

    fn change(key: &str, revision: u64) -> Arc<Change> {
        Arc::new(Change::new(Key::new(format!("/registry/things/{key}")), Revision::new(revision), None, None))
    }

    struct Watcher {
        changes: mpsc::Receiver<Queued>,
        end: End,
    }

    impl Watcher {
        fn new(outlets: &Mutex<Outlets>, scope: &Scope, buffer: usize) -> Self {
            let (sender, changes) = mpsc::channel(buffer);
            let end = End::default();
            outlets.lock().add(scope, None, sender, Arc::clone(&end));
            Watcher { changes, end }
        }

        fn got(&mut self) -> Vec<u64> {
            std::iter::from_fn(|| self.changes.try_recv().ok()).map(|change| change.revision.get()).collect()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_watcher_gets_its_scopes_changes_and_no_others() {
        let outlets = Mutex::new(Outlets::new(Arc::clone(collection().prefix())));
        let mut all = Watcher::new(&outlets, &collection().everything(), 9);
        let mut namespace = Watcher::new(&outlets, &collection().namespace("a").unwrap(), 9);
        let mut object = Watcher::new(&outlets, &Scope::Object(collection().object(Some("a"), "x").unwrap()), 9);
        let mut budget = Budget::full(Instant::now());
        let changes = [change("a/x", 1), change("a/y", 2), change("b/x", 3), change("cluster-scoped", 4)];
        dispatch(&outlets, &changes, &mut budget).await;
        assert_eq!((all.got(), namespace.got(), object.got()), (vec![1, 2, 3, 4], vec![1, 2], vec![1]));
        drop(object);
        dispatch(&outlets, &[change("a/x", 5)], &mut budget).await;
        assert_eq!(outlets.lock().len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_watchers_are_closed_on_one_budget_and_the_others_have_everything() {
        let outlets = Mutex::new(Outlets::new(Arc::clone(collection().prefix())));
        let mut quick = Watcher::new(&outlets, &collection().everything(), 9);
        let slow: Vec<_> = (0..20).map(|_| Watcher::new(&outlets, &collection().everything(), 1)).collect();
        let mut budget = Budget::full(Instant::now());
        let begun = Instant::now();
        dispatch(&outlets, &[change("a/x", 1), change("a/x", 2)], &mut budget).await;
        // The timer's resolution is a millisecond.
        assert!(begun.elapsed() <= Duration::from_millis(101), "not once for each: {:?}", begun.elapsed());
        assert_eq!(quick.got(), [1, 2]);
        for mut watcher in slow {
            assert_eq!(watcher.got(), [1]);
            assert!(matches!(watcher.end.get(), Some(Error::TooSlow)));
            assert!(watcher.changes.recv().await.is_none(), "it is closed");
        }
        assert_eq!(outlets.lock().len(), 1);
        // The budget is spent, but for what has come back meanwhile.
        let _slow = Watcher::new(&outlets, &collection().everything(), 1);
        let begun = Instant::now();
        dispatch(&outlets, &[change("a/x", 3), change("a/x", 4)], &mut budget).await;
        assert!(begun.elapsed() <= Duration::from_millis(6), "{:?}", begun.elapsed());
        assert_eq!(quick.got(), [3, 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_watcher_that_is_slow_once_is_waited_for() {
        let outlets = Mutex::new(Outlets::new(Arc::clone(collection().prefix())));
        let mut watcher = Watcher::new(&outlets, &collection().everything(), 1);
        let mut budget = Budget::full(Instant::now());
        let changes = [change("a/x", 1), change("a/x", 2), change("a/x", 3)];
        let taking = async {
            let mut got = Vec::new();
            while got.len() < 3 {
                tokio::time::sleep(Duration::from_millis(20)).await;
                got.extend(watcher.got());
            }
            got
        };
        let ((), got) = tokio::join!(dispatch(&outlets, &changes, &mut budget), taking);
        assert_eq!((got, watcher.end.get().is_none()), (vec![1, 2, 3], true));
    }

    #[tokio::test(start_paused = true)]
    async fn a_nodes_watcher_is_offered_only_what_is_or_was_on_it() {
        let outlets = Mutex::new(Outlets::new(Arc::clone(collection().prefix())));
        let (sender, changes) = mpsc::channel(9);
        let mut watcher = Watcher { changes, end: End::default() };
        let (scope, id) = outlets.lock().add(&collection().everything(), Some("a"), sender, End::default());
        let key = || Key::new("/registry/things/n/x".to_owned());
        let on = |node: &str| {
            let fields = [("spec.nodeName".into(), node.into())].into();
            let attributes = Attributes { name: "x".into(), fields, ..Attributes::default() };
            let (encoded, seal, memo) = Default::default();
            Some(Ok(Arc::new(Object { key: key(), revision: Revision::ZERO, encoded, attributes, seal, memo })))
        };
        let states = [None, on(""), on("a"), on("a"), on("b"), on("b"), on("a"), None];
        let change = |(revision, pair): (u64, &[Option<Decoded>])| {
            Arc::new(Change::new(key(), Revision::new(revision), pair[1].clone(), pair[0].clone()))
        };
        let changes: Vec<_> = (1..).zip(states.windows(2)).map(change).collect();
        dispatch(&outlets, &changes, &mut Budget::full(Instant::now())).await;
        assert_eq!(watcher.got(), [2, 3, 4, 6, 7]);
        outlets.lock().remove(&scope, id);
        assert_eq!(outlets.lock().len(), 0);
    }
}
