//! The queues of one priority level: who waits where, and whose turn it is. Pure; time is an argument.
//!
//! ```text
//! flow ─▶ its hand of queues ─▶ the one with the least work in it
//! seat free ─▶ of all queues the head that would be done first, had each queue always had its equal part
//! ```
//! Progress is that equal part, in seat-seconds. A queue's next request starts, virtually, where its last one ended, but never
//! before it came: an idle queue saves nothing up. Work is guessed when a request is dispatched and corrected when it is done.
//! Promises: a flow that floods fills its hand and nobody else's, all but surely; at most `seats` are in use, but for a
//! request that alone is wider than that.
//! Source: fair queuing for server requests, KEP-1040; apiserver `pkg/util/flowcontrol/fairqueuing/queueset`.

use std::collections::VecDeque;

use tokio::time::Instant;

use super::level::{Response, Shape};

/// Seconds that a request is guessed to take.
const SECONDS_GUESSED: f64 = 0.003;
/// Queues in one hand; more are of no use.
const HAND_MAX: usize = 8;

/// A request that has its seats.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket {
    queue: Option<usize>,
    seats: u32,
    started: Instant,
}

/// A request's place in a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    queue: usize,
    number: u64,
}

/// What becomes of a request at first.
#[derive(Debug)]
pub(super) enum Arrival {
    /// It has its seats.
    Started(Ticket),
    /// It waits.
    Waits(Place),
    /// There is no room, for this reason.
    Refused(&'static str),
}

#[derive(Debug)]
struct Waiting<T> {
    who: T,
    number: u64,
    seats: u32,
    /// Progress when it came.
    came: f64,
}

#[derive(Debug)]
struct Queue<T> {
    waiting: VecDeque<Waiting<T>>,
    executing: u32,
    seats: u32,
    /// Where, in progress, its next request starts.
    next: f64,
}

impl<T> Queue<T> {
    fn is_busy(&self) -> bool {
        self.executing > 0 || !self.waiting.is_empty()
    }

    fn seats_waiting(&self) -> u32 {
        self.waiting.iter().map(|each| each.seats).sum()
    }

    /// Before a request comes: an idle queue begins anew.
    fn wake(&mut self, progress: f64) {
        if !self.is_busy() {
            self.next = progress;
        }
    }

    fn bound(&mut self) {
        if let Some(first) = self.waiting.front() {
            self.next = self.next.max(first.came);
        }
    }
}

/// A queue as it is seen from outside.
pub(super) struct Look<'q, T> {
    /// Who waits in it, and the seats that each wants.
    pub(super) waiting: Vec<(&'q T, u32)>,
    pub(super) executing: u32,
    pub(super) seats: u32,
    /// Where its next request starts.
    pub(super) next: f64,
    /// What those who wait are guessed to take.
    pub(super) work: f64,
}

/// See above. `T` is whoever is to be told that it may start.
#[derive(Debug)]
pub(super) struct Queues<T> {
    response: Response,
    limit: u32,
    queues: Vec<Queue<T>>,
    executing: u32,
    used: u32,
    waiting: usize,
    progress: f64,
    at: Instant,
    numbers: u64,
    /// The queue that was served last; the next one has the first look.
    last: usize,
}

fn work(seats: u32) -> f64 {
    f64::from(seats) * SECONDS_GUESSED
}

impl<T> Queues<T> {
    pub(super) fn new(response: Response, limit: u32, now: Instant) -> Queues<T> {
        let mut queues = Queues {
            response,
            limit,
            queues: Vec::new(),
            executing: 0,
            used: 0,
            waiting: 0,
            progress: 0.0,
            at: now,
            numbers: 0,
            last: 0,
        };
        queues.set(response, now);
        queues
    }

    /// Changes what becomes of those who come. Who waits keeps its place.
    pub(super) fn set(&mut self, response: Response, now: Instant) {
        self.advance(now);
        self.response = response;
        if let Response::Queue(Shape { queues, .. }) = response {
            while self.queues.len() < queues {
                self.queues.push(Queue { waiting: VecDeque::new(), executing: 0, seats: 0, next: self.progress });
            }
        }
    }

    /// Changes the number of seats; [`dispatch`](Queues::dispatch) afterwards.
    pub(super) fn set_limit(&mut self, limit: u32, now: Instant) {
        self.advance(now);
        self.limit = limit;
    }

    /// All queues, in order.
    pub(super) fn look(&self) -> impl Iterator<Item = Look<'_, T>> {
        self.queues.iter().map(|queue| Look {
            waiting: queue.waiting.iter().map(|each| (&each.who, each.seats)).collect(),
            executing: queue.executing,
            seats: queue.seats,
            next: queue.next,
            work: work(queue.seats_waiting()),
        })
    }

    /// Requests that wait, and those that are under way.
    pub(super) fn load(&self) -> (usize, u32) {
        (self.waiting, self.executing)
    }

    /// Seats that are in use or wanted.
    pub(super) fn demand(&self) -> u32 {
        match self.waiting {
            0 => self.used,
            _ => self.used + self.queues.iter().map(Queue::seats_waiting).sum::<u32>(),
        }
    }

    /// Whether a request of one seat would have to wait.
    pub(super) fn is_full(&self) -> bool {
        matches!(self.response, Response::Queue(_)) && (self.waiting > 0 || !self.has_room(1))
    }

    fn has_room(&self, seats: u32) -> bool {
        self.used + seats <= self.limit || seats > self.limit && self.executing == 0
    }

    /// Moves progress on: the seats that could be in use, in equal parts for all queues that are busy.
    fn advance(&mut self, now: Instant) {
        let seconds = now.saturating_duration_since(self.at).as_secs_f64();
        self.at = now;
        if seconds > 0.0 && self.executing > 0 {
            let busy = self.queues.iter().filter(|queue| queue.is_busy()).count();
            if busy > 0 {
                self.progress += seconds * f64::from(self.demand().min(self.limit)) / busy as f64;
            }
        }
    }

    /// A request of `flow` comes, `seats` wide. `who` makes whoever is told later, if it has to wait.
    pub(super) fn arrive(&mut self, now: Instant, flow: u64, seats: u32, who: impl FnOnce() -> T) -> Arrival {
        self.advance(now);
        let shape = match self.response {
            Response::Queue(shape) => shape,
            Response::Exempt => return Arrival::Started(self.start(now, None, seats)),
            Response::Reject if self.has_room(seats) => return Arrival::Started(self.start(now, None, seats)),
            Response::Reject => return Arrival::Refused("concurrency-limit"),
        };
        let index = self.choose(flow, shape);
        self.queues[index].wake(self.progress);
        if self.waiting == 0 && self.has_room(seats) {
            self.queues[index].next += work(seats);
            return Arrival::Started(self.start(now, Some(index), seats));
        }
        if self.queues[index].waiting.len() >= shape.length_max {
            return Arrival::Refused("queue-full");
        }
        self.numbers += 1;
        let (number, came) = (self.numbers, self.progress);
        self.queues[index].waiting.push_back(Waiting { who: who(), number, seats, came });
        self.queues[index].bound();
        self.waiting += 1;
        Arrival::Waits(Place { queue: index, number })
    }

    /// Of the flow's hand, the queue with the least work waiting; of equals, another one each time.
    fn choose(&self, flow: u64, Shape { queues, hand, .. }: Shape) -> usize {
        let mut dealt = [0; HAND_MAX];
        let hand = deal(flow, queues, &mut dealt[..hand.min(HAND_MAX)]);
        let turn = self.numbers as usize % hand.len();
        let (late, early) = hand.split_at(turn);
        let load = |index: &&usize| (self.queues[**index].seats_waiting(), self.queues[**index].seats);
        *early.iter().chain(late).min_by_key(load).expect("a hand has a card")
    }

    fn start(&mut self, now: Instant, queue: Option<usize>, seats: u32) -> Ticket {
        self.executing += 1;
        self.used += seats;
        if let Some(queue) = queue.map(|index| &mut self.queues[index]) {
            queue.executing += 1;
            queue.seats += seats;
        }
        Ticket { queue, seats, started: now }
    }

    /// All that may start now.
    pub(super) fn dispatch(&mut self, now: Instant) -> Vec<(T, Ticket)> {
        self.advance(now);
        let mut started = Vec::new();
        while self.waiting > 0 && self.used < self.limit {
            let Some(index) = self.next() else { break };
            let queue = &mut self.queues[index];
            if !(self.used + queue.waiting[0].seats <= self.limit || self.executing == 0) {
                // It waits for seats, and others with it: a wide request would never find them all free otherwise.
                break;
            }
            let Some(Waiting { who, seats, .. }) = queue.waiting.pop_front() else { break };
            queue.next += work(seats);
            queue.bound();
            self.waiting -= 1;
            self.last = index;
            started.push((who, self.start(now, Some(index), seats)));
        }
        started
    }

    /// The queue whose first request would be done first.
    fn next(&self) -> Option<usize> {
        let count = self.queues.len();
        let done = |index: &usize| {
            let queue = &self.queues[*index];
            queue.waiting.front().map_or(f64::INFINITY, |first| queue.next + work(first.seats))
        };
        let order = (1..=count).map(|step| (self.last + step) % count);
        order.filter(|index| !self.queues[*index].waiting.is_empty()).min_by(|a, b| done(a).total_cmp(&done(b)))
    }

    /// A request no longer wants to wait; whether it still did.
    pub(super) fn leave(&mut self, now: Instant, place: Place) -> bool {
        self.advance(now);
        let queue = &mut self.queues[place.queue];
        let Some(at) = queue.waiting.iter().position(|each| each.number == place.number) else { return false };
        queue.waiting.remove(at);
        queue.bound();
        self.waiting -= 1;
        true
    }

    /// A request is done; [`dispatch`](Queues::dispatch) afterwards.
    pub(super) fn finish(&mut self, now: Instant, ticket: Ticket) {
        self.advance(now);
        self.executing -= 1;
        self.used -= ticket.seats;
        if let Some(queue) = ticket.queue.map(|index| &mut self.queues[index]) {
            queue.executing -= 1;
            queue.seats -= ticket.seats;
            let seconds = now.saturating_duration_since(ticket.started).as_secs_f64();
            queue.next += f64::from(ticket.seats) * (seconds - SECONDS_GUESSED);
            queue.bound();
        }
    }
}

/// Deals `hand.len()` different queues of `deck` by a flow's number.
///
/// Each card is the next digit of the number in a mixed radix, counted among those that are still in the deck.
/// Source: apiserver `pkg/util/shufflesharding`.
fn deal(flow: u64, deck: usize, hand: &mut [usize]) -> &[usize] {
    let mut rest = flow;
    for place in 0..hand.len() {
        let left = (deck - place) as u64;
        let mut card = (rest % left) as usize;
        rest /= left;
        // Count past the cards that are gone, the lowest first.
        let (gone, _) = hand.split_at_mut(place);
        gone.sort_unstable();
        for other in gone.iter() {
            card += usize::from(card >= *other);
        }
        hand[place] = card;
    }
    hand
}

#[cfg(test)]
mod queues_test;
