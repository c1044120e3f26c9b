//! Paces the writes of controllers and nodes, so that heartbeats and people's requests find the CPU and the store free.
//!
//! Seats do not suffice: a level has hundreds, the exempt level any number, and all that execute share one run queue and one
//! queue of the store. So each level executes one [`Window`] of paced writes. The others wait without a seat, in a queue for each
//! client, and the clients take turns.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use fairlead_sync::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::Refused;
use super::window::{BusyClock, Window};

/// Permits beyond the window, for clients with no other write in flight.
pub(super) const RESERVE: usize = 8;
/// A client floods when its queue has not been empty for this long while the CPU is the bottleneck.
const FLOODS_AFTER: Duration = Duration::from_secs(1);

/// A user, and the distinguisher of its flow.
pub(super) type ClientName<'a> = (&'a str, &'a str);

/// How many writes may wait.
#[derive(Clone, Copy, Debug)]
pub(super) struct QueueLimits {
    pub(super) client: usize,
    /// Clients with an empty queue are admitted up to twice this.
    pub(super) level: usize,
}

/// The permits of one priority level.
#[derive(Debug)]
pub(super) struct Pacer {
    hasher: RandomState,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    window: Window,
    /// Those with a write that waits or executes.
    clients: HashMap<u64, Client>,
    /// Those with a write that waits, in the order of their turns.
    turns: VecDeque<u64>,
    /// Permits in use, of the window and of the reserve.
    executing: usize,
    reserved: usize,
    waiting: usize,
    arrivals: u64,
}

#[derive(Debug, Default)]
struct Client {
    /// Writes that wait or execute.
    writes: usize,
    /// By number of arrival.
    queue: BTreeMap<u64, oneshot::Sender<()>>,
    queued_since: Option<Instant>,
}

/// A write's place in its queue, and then its permit. Dropping it gives up either.
#[derive(Debug)]
pub(crate) struct Permit {
    pacer: Arc<Pacer>,
    client: u64,
    arrival: u64,
    is_reserved: bool,
    /// When the write got its seat.
    pub(super) started: Option<Instant>,
}

impl Pacer {
    pub(super) fn new(clock: BusyClock) -> Arc<Pacer> {
        let (window, clients, turns) = (Window::new(clock), HashMap::new(), VecDeque::new());
        let state = State { window, clients, turns, executing: 0, reserved: 0, waiting: 0, arrivals: 0 };
        Arc::new(Pacer { hasher: RandomState::new(), state: Mutex::new(state) })
    }

    /// Waits for a permit until the deadline.
    pub(super) async fn acquire(
        self: &Arc<Self>,
        client: ClientName<'_>,
        limits: QueueLimits,
        deadline: Instant,
    ) -> Result<Permit, Refused> {
        let (permit, turn) = self.arrive(self.hasher.hash_one(client), limits)?;
        match turn {
            Some(turn) => timeout_at(deadline, turn).await.map(|_| permit).map_err(|_| Refused::NoTime),
            None => Ok(permit),
        }
    }

    fn arrive(
        self: &Arc<Self>,
        key: u64,
        limits: QueueLimits,
    ) -> Result<(Permit, Option<oneshot::Receiver<()>>), Refused> {
        let state = &mut *self.state.lock();
        let queued = state.clients.get(&key).map_or(0, |client| client.queue.len());
        if queued >= limits.client || state.waiting / if queued == 0 { 2 } else { 1 } >= limits.level {
            return Err(Refused::NoRoom("queue-full"));
        }
        let client = state.clients.entry(key).or_default();
        client.writes += 1;
        state.arrivals += 1;
        let (mut is_reserved, mut turn) = (false, None);
        if state.executing < state.window.size() {
            state.executing += 1;
        } else if client.writes == 1 && state.reserved < RESERVE {
            state.reserved += 1;
            is_reserved = true;
        } else {
            if queued == 0 {
                client.queued_since = Some(Instant::now());
                state.turns.push_back(key);
            }
            let (sender, receiver) = oneshot::channel();
            client.queue.insert(state.arrivals, sender);
            state.waiting += 1;
            turn = Some(receiver);
        }
        Ok((Permit { pacer: Arc::clone(self), client: key, arrival: state.arrivals, is_reserved, started: None }, turn))
    }

    pub(super) fn is_flooded_by(&self, client: ClientName<'_>) -> bool {
        let state = self.state.lock();
        let since = state.clients.get(&self.hasher.hash_one(client)).and_then(|client| client.queued_since);
        state.window.is_cpu_bound() && since.is_some_and(|since| since.elapsed() >= FLOODS_AFTER)
    }
}

impl State {
    fn dispatch(&mut self) {
        while self.executing < self.window.size()
            && let Some(key) = self.turns.pop_front()
        {
            let client = self.clients.get_mut(&key).expect("a client stays while it has a write");
            let (_, sender) = client.queue.pop_first().expect("only a client that waits has a turn");
            if client.queue.is_empty() {
                client.queued_since = None;
            } else {
                self.turns.push_back(key);
            }
            self.waiting -= 1;
            self.executing += 1;
            // A write that has just given up is about to drop its permit.
            sender.send(()).ok();
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let state = &mut *self.pacer.state.lock();
        if let Some(started) = self.started {
            state.window.record(started.elapsed(), state.executing + state.waiting);
        }
        let client = state.clients.get_mut(&self.client).expect("a client stays while it has a write");
        if client.queue.remove(&self.arrival).is_some() {
            state.waiting -= 1;
            if client.queue.is_empty() {
                client.queued_since = None;
                state.turns.retain(|key| *key != self.client);
            }
        } else if self.is_reserved {
            state.reserved -= 1;
        } else {
            state.executing -= 1;
        }
        client.writes -= 1;
        if client.writes == 0 {
            state.clients.remove(&self.client);
        }
        state.dispatch();
    }
}
