//! Queues of what was read from the store for single watchers, bounded in bytes across all of them.
//!
//! When the sum passes the bound, the queue that has gone unread for longest is emptied and its watch ends. One queue counts for a
//! quarter of the bound at most, so that a large initial state can be delivered at all.
//! Does not: bound the changes of one watcher ([`super::read_ahead`] does).

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use fairlead_sync::Mutex;
use tokio::sync::Notify;

use super::backend::{RawChange, Update};
use super::{Error, Event};

/// Default bound on the bytes in all queues.
const BYTES_MAX: usize = 256 << 20;

/// What waits for a watcher.
#[derive(Debug)]
pub(super) enum Item {
    /// Part of the initial state.
    Initial(Event),
    Update(Update),
    /// The reader has stopped after the previous item.
    Paused,
    Failed(Error),
}

impl Item {
    fn bytes(&self) -> usize {
        let held = match self {
            Item::Initial(Event::Added(object)) => object.bytes(),
            Item::Update(Update::Changes(changes)) => changes.iter().map(RawChange::bytes).sum(),
            _ => 0,
        };
        size_of::<Item>() + held
    }
}

/// The queues of all watchers that share one bound.
#[derive(Debug)]
pub struct Backlogs {
    bytes_max: usize,
    pool: Mutex<Pool>,
}

#[derive(Debug, Default)]
struct Pool {
    queues: HashMap<u64, Queue>,
    /// The sum of what the queues count for.
    bytes: usize,
    /// A counter for ids and for the order of reads.
    clock: u64,
}

#[derive(Debug, Default)]
struct Queue {
    items: VecDeque<Item>,
    bytes: usize,
    /// The part of `bytes` that is counted in the pool.
    counted: usize,
    /// The clock when it was last read or last became non-empty.
    unread_since: u64,
    /// Why the watch has ended, if the queue was emptied.
    evicted: Option<Error>,
}

impl Default for Backlogs {
    fn default() -> Self {
        Backlogs::new(BYTES_MAX)
    }
}

impl Backlogs {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Backlogs { bytes_max, pool: Mutex::default() }
    }

    /// A new, empty queue.
    pub(super) fn open(self: &Arc<Self>) -> Backlog {
        let mut pool = self.pool.lock();
        pool.clock += 1;
        let id = pool.clock;
        pool.queues.insert(id, Queue::default());
        Backlog { backlogs: Arc::clone(self), id, pushed: Notify::new() }
    }

    /// Bytes in all queues.
    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.pool.lock().queues.values().flat_map(|queue| &queue.items).map(Item::bytes).sum()
    }

    /// Changes one queue, which is passed with the current clock, and keeps the sum up to date.
    fn change<T>(&self, pool: &mut Pool, id: u64, change: impl FnOnce(&mut Queue, u64) -> T) -> T {
        pool.clock += 1;
        let queue = pool.queues.get_mut(&id).expect("a queue lives as long as its handle");
        let result = change(queue, pool.clock);
        let counted = queue.bytes.min(self.bytes_max / 4);
        pool.bytes = pool.bytes - std::mem::replace(&mut queue.counted, counted) + counted;
        result
    }

    /// Empties queues until the sum is within the bound; returns their items, to be dropped outside the lock.
    fn evict(&self, pool: &mut Pool) -> Vec<VecDeque<Item>> {
        let mut evicted = Vec::new();
        while pool.bytes > self.bytes_max {
            let waiting = pool.queues.iter().filter(|(_, queue)| queue.bytes > 0);
            let Some((&id, _)) = waiting.min_by_key(|(_, queue)| queue.unread_since) else { break };
            evicted.push(self.change(pool, id, |queue, _| {
                queue.evicted = Some(match queue.items.front() {
                    // Resuming from the last event would skip the rest of the state.
                    Some(Item::Initial(event)) => {
                        Error::Expired { requested: event.revision(), compacted: None, continue_token: None }
                    }
                    _ => Error::TooSlow,
                });
                queue.bytes = 0;
                std::mem::take(&mut queue.items)
            }));
        }
        evicted
    }
}

/// One watcher's queue.
#[derive(Debug)]
pub(super) struct Backlog {
    backlogs: Arc<Backlogs>,
    id: u64,
    pushed: Notify,
}

impl Backlog {
    /// Appends items; returns the bytes now queued, or `None` if the queue has been evicted.
    pub(super) fn push(&self, items: impl IntoIterator<Item = Item>) -> Option<usize> {
        let mut items: VecDeque<Item> = items.into_iter().collect();
        let bytes: usize = items.iter().map(Item::bytes).sum();
        let mut pool = self.backlogs.pool.lock();
        let queued = self.backlogs.change(&mut pool, self.id, |queue, now| {
            if queue.items.is_empty() {
                queue.unread_since = now;
            }
            queue.evicted.is_none().then(|| {
                queue.items.append(&mut items);
                queue.bytes += bytes;
                queue.bytes
            })
        });
        let evicted = self.backlogs.evict(&mut pool);
        drop(pool);
        drop(evicted);
        self.pushed.notify_one();
        queued
    }

    /// The next item, if there is one.
    pub(super) fn pop(&self) -> Option<Item> {
        self.backlogs.change(&mut self.backlogs.pool.lock(), self.id, |queue, now| {
            let Some(item) = queue.items.pop_front() else { return queue.evicted.clone().map(Item::Failed) };
            (queue.bytes, queue.unread_since) = (queue.bytes - item.bytes(), now);
            if queue.items.is_empty() {
                queue.items.shrink_to(16);
            }
            Some(item)
        })
    }

    /// Returns when something may have been pushed since [`Backlog::pop`] found nothing.
    pub(super) async fn pushed(&self) {
        self.pushed.notified().await;
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        let mut pool = self.backlogs.pool.lock();
        let queue = pool.queues.remove(&self.id);
        pool.bytes -= queue.as_ref().map_or(0, |queue| queue.counted);
        drop(pool);
    }
}
