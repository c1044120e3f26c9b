//! The commands that wait on this member for an entry.
//!
//! While the next entry has room, a command is encoded into it at once, so a store without a backlog pays nothing for fairness.
//! Once it is full, commands wait by flow, and each later entry takes from the flows in turn. When too many bytes wait, the
//! longest flow loses its newest command.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::BytesMut;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::base::flow::{Client, Flow};
use crate::base::turns::Turns;
use crate::raft::base::trace::{Progress, Trace};
use crate::raft::storage::answers::Waiter;
use crate::state::apply::{Proposal, Reply, batches};
use crate::state::command::{HEADER_BYTES, Unserved};

/// How late tokio's timer may be.
const TIMER_SLACK: std::time::Duration = std::time::Duration::from_millis(2);
/// An entry is closed when it has this many bytes, so that one entry never starves apply.
const ENTRY_BYTES_MAX: usize = 1 << 20;

type Answer = oneshot::Receiver<Result<Reply, Unserved>>;

/// An entry that is being packed: room for the header, then encoded commands.
pub(super) struct Pack {
    pub(super) entry: BytesMut,
    pub(super) waiters: Vec<Waiter>,
    pub(super) progress: Arc<Progress>,
}

impl Default for Pack {
    fn default() -> Self {
        Self { entry: BytesMut::zeroed(HEADER_BYTES), waiters: Vec::new(), progress: Arc::default() }
    }
}

impl Pack {
    fn add(&mut self, command: &Proposal, bytes: usize, waiter: Waiter) {
        // So that the last record does not make a large entry move.
        self.entry.reserve(bytes + batches::RECORD_BYTES);
        command.encode(&mut self.entry);
        self.waiters.push(waiter);
    }

    fn has_room(&self) -> bool {
        self.entry.len() < ENTRY_BYTES_MAX
    }
}

/// A command for which the next entry had no room.
struct Waiting {
    command: Proposal,
    waiter: Waiter,
    progress: Arc<Progress>,
}

pub(super) struct Queue {
    state: Mutex<State>,
    filled: Notify,
    /// Bytes that may wait or be in flight (`proposals_inflight_bytes_max`).
    bytes_max: usize,
}

#[derive(Default)]
struct State {
    next: Pack,
    turns: Turns<Waiting>,
    /// Bytes waiting and in flight.
    bytes: usize,
}

impl State {
    /// The next entry is filled only now, so that a small command which came last is still in it.
    fn take(&mut self) -> Option<Pack> {
        while self.next.has_room()
            && let Some((waiting, bytes)) = self.turns.pop()
        {
            if waiting.waiter.is_closed() {
                self.bytes -= bytes;
            } else {
                waiting.progress.join(&self.next.progress);
                self.next.add(&waiting.command, bytes, waiting.waiter);
            }
        }
        (!self.next.waiters.is_empty()).then(|| std::mem::take(&mut self.next))
    }
}

impl Queue {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { state: Mutex::default(), filled: Notify::new(), bytes_max }
    }

    /// Queues a command. The receiver gets its reply, or `TooManyRequests` if it has lost its place.
    pub(super) fn push(&self, command: Proposal, client: &Client, trace: &Trace) -> Answer {
        let (waiter, answer) = oneshot::channel();
        let bytes = command.body_len() + 5;
        let mut state = self.lock();
        state.bytes += bytes;
        if state.turns.len() == 0 && state.next.has_room() && state.bytes <= self.bytes_max {
            state.next.add(&command, bytes, waiter);
            trace.follow(&state.next.progress);
        } else {
            let progress = Arc::default();
            trace.follow(&progress);
            let flow = Flow { client: client.clone(), prefix: command.prefix() };
            state.turns.push(flow, Waiting { command, waiter, progress }, bytes);
            while state.bytes > self.bytes_max
                && let Some((shed, bytes)) = state.turns.shed()
            {
                state.bytes -= bytes;
                shed.waiter.send(Err(Unserved::TooManyRequests)).ok();
            }
        }
        drop(state);
        self.filled.notify_one();
        answer
    }

    pub(super) async fn next(&self) -> Pack {
        loop {
            let next = self.lock().take();
            match next {
                Some(pack) => return pack,
                None => self.filled.notified().await,
            }
        }
    }

    /// The commands of the next entry, or `None` if it is full.
    pub(super) fn open_commands(&self) -> Option<usize> {
        let State { next, turns, .. } = &*self.lock();
        (next.entry.len() + turns.bytes() < ENTRY_BYTES_MAX).then_some(next.waiters.len() + turns.len())
    }

    /// Waits until the next entry has `commands` or is full, but not beyond `deadline`.
    pub(super) async fn gather(&self, commands: usize, deadline: Instant) {
        let gathered = async |commands| {
            while self.open_commands().is_some_and(|open| open < commands) {
                self.filled.notified().await;
            }
        };
        gathered(commands.min(1)).await;
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return;
        }
        // tokio's timer rounds up by as much as a whole commit takes. A thread is exact, and too costly while many commands come.
        if left < TIMER_SLACK && self.open_commands() == Some(1) && !crate::base::simulated::here() {
            tokio::select! {
                biased;
                () = gathered(commands) => {}
                _ = fairlead_task::spawn_blocking(move || std::thread::sleep(left)) => {}
            }
        } else {
            tokio::time::timeout_at(deadline, gathered(commands)).await.ok();
        }
    }

    /// An entry of `bytes` is no longer in flight.
    pub(super) fn release(&self, bytes: usize) {
        self.lock().bytes -= bytes;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder panics")
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use fairlead_proto::served::etcdserverpb as pb;

    use super::*;
    use crate::raft::writes::proposer::INFLIGHT_BYTES_MAX;
    use crate::state::command::Command;

    fn push(queue: &Queue, key: &'static str, value_bytes: usize) -> Answer {
        let put = pb::PutRequest { key: key.into(), value: vec![0; value_bytes].into(), ..Default::default() };
        queue.push(Proposal::Command(Command::Put(put)), &Client::Local, &Trace::default())
    }

    async fn keys_of_next(queue: &Queue) -> Vec<bytes::Bytes> {
        let pack = queue.next().await;
        let mut commands = pack.entry.freeze().slice(HEADER_BYTES..);
        pack.waiters.iter().map(|_| Proposal::decode(&mut commands).unwrap().prefix()).collect()
    }

    #[tokio::test]
    async fn a_small_write_waits_for_one_entry_and_abandoned_ones_are_dropped() {
        let queue = Queue::new(INFLIGHT_BYTES_MAX);
        let mut flood: Vec<_> = (0..100).map(|_| push(&queue, "/flood/1", 400_000)).collect();
        let _quiet = push(&queue, "/quiet/1", 10);
        assert_eq!(keys_of_next(&queue).await, ["/flood/"; 3]);
        flood.truncate(4);
        assert_eq!(keys_of_next(&queue).await, ["/quiet/", "/flood/"]);
        assert!(queue.lock().bytes < 5 * 400_000);
    }

    #[tokio::test]
    async fn a_full_queue_refuses_the_newest_write_of_its_longest_flow() {
        let queue = Queue::new(4 * ENTRY_BYTES_MAX);
        let mut flood: Vec<_> = (0..5).map(|_| push(&queue, "/flood/1", 1_000_000)).collect();
        let mut other = push(&queue, "/other/1", 500_000);
        let refused = |answer: &mut Answer| answer.try_recv() == Ok(Err(Unserved::TooManyRequests));
        assert_eq!(flood.iter_mut().map(refused).collect::<Vec<_>>(), [false, false, false, true, true]);
        assert!(!refused(&mut other));
    }

    #[tokio::test(start_paused = true)]
    async fn gathering_ends_with_enough_commands_a_full_entry_or_the_deadline() {
        let ms = Duration::from_millis;
        for (commands, value_bytes, took) in [(3, 1, 30), (3, ENTRY_BYTES_MAX, 10), (9, 1, 55)] {
            let queue = Queue::new(INFLIGHT_BYTES_MAX);
            let begun = Instant::now();
            let put = Command::Put(pb::PutRequest { value: vec![0; value_bytes].into(), ..Default::default() });
            let put = Proposal::Command(put);
            let clients = async {
                loop {
                    tokio::time::sleep(ms(10)).await;
                    drop(queue.push(put.clone(), &Client::Member, &Trace::default()));
                }
            };
            tokio::select! {
                () = queue.gather(commands, begun + ms(55)) => assert_eq!(begun.elapsed(), ms(took)),
                () = clients => {}
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lone_command_after_a_burst_does_not_wait_for_the_timers_next_millisecond() {
        let queue = Queue::new(INFLIGHT_BYTES_MAX);
        let begun = Instant::now();
        let _answer = push(&queue, "/a/1", 0);
        let wait = Duration::from_micros(300);
        queue.gather(12, begun + wait).await;
        assert!(begun.elapsed() <= wait, "{:?}", begun.elapsed());
    }
}
