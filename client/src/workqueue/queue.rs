//! The queue between those who notice and those who act.
//!
//! ```text
//!   add ─▶ dirty ──▶ order ──▶ get: processing ──▶ done ─┐
//!            ▲                                           │ dirty again meanwhile
//!            └───────────────────────────────────────────┘
//! ```
//!
//! Source: client-go `util/workqueue/{queue,metrics}.go`.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::hash::Hash;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use fairlead_cause::{Cause, Triggers};
use fairlead_sync::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::causes::Causes;
use super::delaying::Delays;
use super::rate_limit::{Limiter, RateLimit};

/// Is told how the queue gets on.
pub trait Meter: Send + Sync {
    /// A key was put in.
    fn added(&self);
    /// A worker has taken a key that waited so long.
    fn taken(&self, waited: Duration);
    /// A worker is done with a key after so long.
    fn done(&self, worked: Duration);
    /// A key has failed and comes again.
    fn retried(&self);
}

/// How much there is to do.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Load {
    /// Keys that wait for a worker.
    pub waiting: usize,
    /// How long keys have been worked on that are not done, all together.
    pub unfinished: Duration,
    /// The longest of these.
    pub longest: Duration,
}

/// Keys to look at; cheap to clone.
///
/// Promises: a key that is added is taken at least once afterwards; no two workers have the same key at the same time; a key
/// that is added while a worker has it is taken again when that one is done; a key added many times before it is taken is
/// taken once. Holds no key twice, so it is bounded by the number of objects.
/// Does not promise: an order, though it is first come, first served where nothing is added again; or that what a key
/// stands for is still there.
pub struct Queue<K: Clone + Hash + Ord> {
    shared: Arc<Shared<K>>,
}

struct Shared<K> {
    state: Mutex<State<K>>,
    changed: Notify,
    meter: Option<Arc<dyn Meter>>,
}

struct State<K> {
    order: VecDeque<K>,
    /// What is to be looked at, and since when. Holds all of `order`, and what is to come again.
    dirty: HashMap<K, Instant>,
    processing: HashMap<K, Instant>,
    delays: Delays<K>,
    limiter: Limiter<K>,
    causes: Causes<K>,
    closed: bool,
}

/// A key that one worker has; done when dropped.
pub struct Work<K: Clone + Hash + Ord> {
    key: K,
    queue: Queue<K>,
    triggers: Triggers,
    queued: Instant,
}

impl<K: Clone + Hash + Ord> Clone for Queue<K> {
    fn clone(&self) -> Self {
        Queue { shared: Arc::clone(&self.shared) }
    }
}

impl<K: Clone + Hash + Ord> fmt::Debug for Queue<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").field("waiting", &self.shared.state.lock().order.len()).finish_non_exhaustive()
    }
}

impl<K: Clone + Hash + Ord> Queue<K> {
    /// An empty queue.
    pub fn new(limit: RateLimit, meter: Option<Arc<dyn Meter>>) -> Queue<K> {
        let state = State {
            order: VecDeque::new(),
            dirty: HashMap::new(),
            processing: HashMap::new(),
            delays: Delays::default(),
            limiter: Limiter::new(limit),
            causes: Causes::new(),
            closed: false,
        };
        Queue { shared: Arc::new(Shared { state: Mutex::new(state), changed: Notify::new(), meter }) }
    }

    fn tell(&self, what: impl FnOnce(&dyn Meter)) {
        if let Some(meter) = &self.shared.meter {
            what(&**meter);
        }
    }

    /// The key is to be looked at.
    pub fn add(&self, key: K) {
        if self.shared.state.lock().add(key) {
            self.tell(|meter| meter.added());
            self.shared.changed.notify_one();
        }
    }

    /// The key is to be looked at after a while; of several times the earliest counts.
    pub fn add_after(&self, key: K, wait: Duration) {
        /// A wait that is computed from an object's fields can exceed what the clock holds.
        const WAIT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
        if wait.is_zero() {
            return self.add(key);
        }
        let mut state = self.shared.state.lock();
        if !state.closed {
            state.causes.delayed(&key);
            state.delays.add(key, Instant::now() + wait.min(WAIT_MAX));
            drop(state);
            self.shared.changed.notify_one();
        }
    }

    /// The key has failed: it is to be looked at again, later each time.
    pub fn retry(&self, key: K) {
        self.shared.state.lock().causes.failed(&key);
        let wait = self.shared.state.lock().limiter.failed(key.clone());
        self.tell(|meter| meter.retried());
        self.add_after(key, wait);
    }

    /// All is well with the key: its next failure is the first.
    pub fn forget(&self, key: &K) {
        self.shared.state.lock().limiter.forget(key);
    }

    /// How often the key has failed since it was forgotten.
    pub fn failures(&self, key: &K) -> u32 {
        self.shared.state.lock().limiter.failures(key)
    }

    /// The next key, once there is one; `None` when the queue is closed and empty.
    ///
    /// # Cancel safety
    /// Nothing is lost when the future is dropped.
    pub async fn get(&self) -> Option<Work<K>> {
        loop {
            let next_due = {
                let mut state = self.shared.state.lock();
                let now = Instant::now();
                while let Some(key) = state.delays.pop_due(now) {
                    state.causes.due(&key);
                    if state.add(key) {
                        self.tell(|meter| meter.added());
                    }
                }
                if let Some((key, since)) = state.take(now) {
                    // Whoever waits has to look too: there may be more, and nobody else minds the delays.
                    if !state.order.is_empty() || state.delays.first().is_some() {
                        self.shared.changed.notify_one();
                    }
                    self.tell(|meter| meter.taken(now - since));
                    let triggers = state.causes.taken(&key);
                    return Some(Work { key, queue: self.clone(), triggers, queued: since });
                }
                if state.closed {
                    self.shared.changed.notify_one();
                    return None;
                }
                state.delays.first()
            };
            let changed = self.shared.changed.notified();
            match next_due {
                None => changed.await,
                Some(at) => drop(tokio::time::timeout_at(at, changed).await),
            }
        }
    }

    /// Takes nothing more in; workers get what is left, without what was to come later, and then `None`.
    pub fn close(&self) {
        let mut state = self.shared.state.lock();
        state.closed = true;
        state.delays = Delays::default();
        drop(state);
        self.shared.changed.notify_one();
    }

    /// How much there is to do.
    pub fn load(&self) -> Load {
        let (state, now) = (self.shared.state.lock(), Instant::now());
        let worked = state.processing.values().map(|since| now - *since);
        Load { waiting: state.order.len(), unfinished: worked.clone().sum(), longest: worked.max().unwrap_or_default() }
    }
}

impl<K: Clone + Hash + Ord> State<K> {
    /// Says whether the key was not waiting already.
    fn add(&mut self, key: K) -> bool {
        if !self.closed {
            self.causes.added(&key);
        }
        if self.closed || self.dirty.contains_key(&key) {
            return false;
        }
        if !self.processing.contains_key(&key) {
            self.order.push_back(key.clone());
        }
        self.dirty.insert(key, Instant::now());
        true
    }

    fn take(&mut self, now: Instant) -> Option<(K, Instant)> {
        let key = self.order.pop_front()?;
        let since = self.dirty.remove(&key).unwrap_or(now);
        self.processing.insert(key.clone(), now);
        Some((key, since))
    }
}

impl<K: Clone + Hash + Ord> Work<K> {
    /// The cause of a pass over this key that `controller` begins now. Run the pass in its [`Cause::scope`].
    pub fn cause(&self, controller: &str) -> Cause {
        let (cause, now) = (Cause::new([controller, " controller"].concat(), self.triggers.clone()), Instant::now());
        cause.step("queue", "", self.queued, Some(now));
        cause.step("pass", "", now, None);
        cause
    }
}

impl<K: Clone + Hash + Ord> Deref for Work<K> {
    type Target = K;

    fn deref(&self) -> &K {
        &self.key
    }
}

impl<K: Clone + Hash + Ord> Drop for Work<K> {
    fn drop(&mut self) {
        let mut state = self.queue.shared.state.lock();
        state.causes.done(&self.key);
        let since = state.processing.remove(&self.key);
        if state.dirty.contains_key(&self.key) {
            state.order.push_back(self.key.clone());
            self.queue.shared.changed.notify_one();
        }
        drop(state);
        self.queue.tell(|meter| meter.done(since.map_or(Duration::ZERO, |since| since.elapsed())));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use fairlead_task::SpawnBoxed as _;
    use tokio::time::timeout;

    use super::*;

    fn queue() -> Queue<u32> {
        Queue::new(RateLimit::default(), None)
    }

    const SOON: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn no_two_workers_have_a_key_and_no_news_is_lost() {
        let queue = queue();
        queue.add(1);
        queue.add(1);
        let first = queue.get().await.unwrap();
        queue.add(1);
        assert!(timeout(SOON, queue.get()).await.is_err(), "a second worker got the key");
        drop(first);
        assert_eq!(**queue.get().await.as_ref().unwrap(), 1);
        assert!(timeout(SOON, queue.get()).await.is_err(), "the key came a third time");
    }

    #[tokio::test(start_paused = true)]
    async fn a_thousand_keys_go_through_many_workers_each_one_at_a_time() {
        let queue = queue();
        let busy = Arc::new(Mutex::new(HashSet::new()));
        let mut workers = tokio::task::JoinSet::new();
        for _ in 0..8 {
            let (queue, busy) = (queue.clone(), Arc::clone(&busy));
            workers.spawn_boxed(async move {
                let mut done = 0;
                while let Some(work) = queue.get().await {
                    assert!(busy.lock().insert(*work), "{} has two workers", *work);
                    tokio::time::sleep(Duration::from_millis(u64::from(*work % 7))).await;
                    assert!(busy.lock().remove(&work));
                    done += 1;
                }
                done
            });
        }
        for round in 0..10 {
            (0..1_000).for_each(|key| queue.add(key));
            (0..50).for_each(|key| queue.add_after(key, Duration::from_millis(round)));
            tokio::time::sleep(Duration::from_millis(round * 40)).await;
        }
        queue.close();
        let done: usize = workers.join_all().await.into_iter().sum();
        assert!(done >= 1_000, "{done}");
        assert_eq!(queue.load(), Load::default());
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_comes_when_it_is_due_even_while_others_wait_for_later_ones() {
        let queue = queue();
        let started = Instant::now();
        queue.add_after(9, Duration::from_secs(60));
        let waiter = fairlead_task::spawn({
            let queue = queue.clone();
            async move { queue.get().await.map(|work| *work) }
        });
        tokio::task::yield_now().await;
        queue.add_after(1, Duration::from_secs(2));
        assert_eq!(waiter.await.unwrap(), Some(1));
        assert_eq!(started.elapsed().as_secs(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_key_comes_later_each_time() {
        let queue = queue();
        let started = Instant::now();
        for _ in 0..3 {
            queue.retry(1);
            drop(queue.get().await);
        }
        let waited = started.elapsed();
        assert!(waited >= Duration::from_millis(35) && waited < Duration::from_millis(45), "{waited:?}");
        queue.forget(&1);
        assert_eq!(queue.failures(&1), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_closed_queue_gives_what_is_left_to_all_who_wait() {
        let queue = queue();
        queue.add(1);
        queue.close();
        queue.add(2);
        assert_eq!(queue.get().await.map(|work| *work), Some(1));
        for _ in 0..3 {
            assert!(queue.get().await.is_none());
        }
    }
}
