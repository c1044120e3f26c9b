//! The proposer: packs waiting commands into log entries, and sends each when the [`Window`] lets it, here or to the leader.
//!
//! Commands are encoded into the next entry as they arrive. It grows while it waits, so that the batch size follows the
//! load. Bounds: [`Queue`]'s bytes. [`Sender`] brings each batch into the log.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use bytes::BytesMut;
use futures::stream::{FuturesUnordered, StreamExt};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Writes;
use super::resend::{InFlightBatch, Sender};
use super::rules::{self, Submitted};
use super::window::{Distance, Window, gathering};
use crate::base::metrics::Server;
use crate::raft::base::trace::{Progress, Trace};
use crate::raft::storage::answers::Waiter;
use crate::state::apply::batches::{self, Tracked};
use crate::state::apply::{Proposal, Reply};
use crate::state::command::Unserved;
use crate::state::command::{HEADER_BYTES, encode_header};

/// How late tokio's timer may be.
const TIMER_SLACK: std::time::Duration = std::time::Duration::from_millis(2);
/// An entry is closed when it has this many bytes, so that one entry never starves apply.
const ENTRY_BYTES_MAX: usize = 1 << 20;

/// Bytes of proposals that wait or are in flight on one member (`proposals_inflight_bytes_max`).
pub(super) const INFLIGHT_BYTES_MAX: usize = 64 << 20;

/// The longest command body that fits in the queue, whatever `--max-request-bytes` is.
pub(super) const COMMAND_BYTES_MAX: usize = INFLIGHT_BYTES_MAX - 5;

/// The largest entry that a member can propose.
pub(crate) const LARGEST_ENTRY_BYTES: usize = HEADER_BYTES + INFLIGHT_BYTES_MAX + batches::RECORD_BYTES;

/// An entry that is being packed: room for the header, then encoded commands.
struct Pack {
    entry: BytesMut,
    waiters: Vec<Waiter>,
    progress: Arc<Progress>,
}

impl Pack {
    fn new() -> Self {
        Self { entry: BytesMut::zeroed(HEADER_BYTES), waiters: Vec::new(), progress: Arc::default() }
    }
}

/// Commands that wait for their turn.
pub(crate) struct Queue {
    packs: Mutex<Packs>,
    filled: Notify,
    /// Bytes that may wait or be in flight (`proposals_inflight_bytes_max`).
    bytes_max: usize,
}

#[derive(Default)]
struct Packs {
    waiting: VecDeque<Pack>,
    /// Bytes waiting and in flight.
    bytes: usize,
}

impl Queue {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { packs: Mutex::default(), filled: Notify::new(), bytes_max }
    }

    /// Queues a command; the receiver gets its answer.
    pub(crate) fn push(
        &self,
        command: &Proposal,
        trace: &Trace,
    ) -> Result<oneshot::Receiver<Result<Reply, Unserved>>, Unserved> {
        let (waiter, answer) = oneshot::channel();
        let mut packs = self.packs.lock().expect("no holder panics");
        let bytes = command.body_len() + 5;
        if packs.bytes + bytes > self.bytes_max {
            return Err(Unserved::TooManyRequests);
        }
        packs.bytes += bytes;
        let open = packs.waiting.back().is_some_and(|pack| pack.entry.len() < ENTRY_BYTES_MAX);
        if !open {
            packs.waiting.push_back(Pack::new());
        }
        let pack = packs.waiting.back_mut().expect("one was just made sure of");
        // So that the last record does not make a large entry move.
        pack.entry.reserve(bytes + batches::RECORD_BYTES);
        command.encode(&mut pack.entry);
        pack.waiters.push(waiter);
        trace.follow(&pack.progress);
        drop(packs);
        self.filled.notify_one();
        Ok(answer)
    }

    async fn next(&self) -> Pack {
        loop {
            let next = self.packs.lock().expect("no holder panics").waiting.pop_front();
            match next {
                Some(pack) => return pack,
                None => self.filled.notified().await,
            }
        }
    }

    /// The commands of the next entry, or `None` if it is full.
    fn open_commands(&self) -> Option<usize> {
        match self.packs.lock().expect("no holder panics").waiting.front() {
            Some(pack) => (pack.entry.len() < ENTRY_BYTES_MAX).then_some(pack.waiters.len()),
            None => Some(0),
        }
    }

    /// Waits until the next entry has `commands` or is full, but not beyond `deadline`.
    async fn gather(&self, commands: usize, deadline: Instant) {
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

    fn release(&self, bytes: usize) {
        self.packs.lock().expect("no holder panics").bytes -= bytes;
    }
}

/// A proposal under way: one that ends without an answer, also because its client gave it up, has failed.
pub(super) struct Pending<'a> {
    server: &'a Server,
    answered: bool,
}

impl<'a> Pending<'a> {
    pub(super) fn new(server: &'a Server) -> Self {
        server.proposals_pending.inc();
        Self { server, answered: false }
    }

    pub(super) fn answered(mut self) {
        self.answered = true;
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.server.proposals_pending.dec();
        if !self.answered {
            self.server.proposals_failed_total.inc();
        }
    }
}

/// Runs until shutdown.
pub(crate) async fn run(writes: Arc<Writes>, shutdown: CancellationToken) {
    let writes = &*writes;
    let sender = Sender::default();
    let mut window = Window::default();
    let mut in_flight = FuturesUnordered::new();
    let mut batch = 0;
    let mut last_sent = Instant::now();
    let mut wanted = None;
    let mut stopped = std::pin::pin!(shutdown.cancelled());
    loop {
        let pause = window.pause(&|| distance(writes, &sender).unwrap_or_default());
        let next = async move {
            if let Some(due) = pause.map(|pause| last_sent + pause).filter(|due| *due > Instant::now()) {
                tokio::time::sleep_until(due).await;
            }
            if let Some((commands, deadline)) = wanted {
                writes.queue.gather(commands, deadline).await;
            }
            writes.queue.next().await
        };
        tokio::select! {
            biased;
            () = &mut stopped => return,
            Some((bytes, commands, took)) = in_flight.next() => {
                window.ended(bytes, took);
                writes.queue.release(bytes);
                let waiting = writes.queue.open_commands().filter(|_| pause.is_none() && in_flight.is_empty());
                let more = waiting.zip(gathering(commands, took));
                wanted = more.map(|(waiting, (more, wait))| (waiting + more, Instant::now() + wait));
            }
            pack = next, if pause.is_some() => {
                let bytes = pack.entry.len() - HEADER_BYTES;
                let commands = pack.waiters.len();
                wanted = None;
                if pack.waiters.iter().all(Waiter::is_closed) {
                    writes.queue.release(bytes);
                    continue;
                }
                (batch, last_sent) = (batch + 1, Instant::now());
                window.sent(bytes);
                let registered = sender.register(batch);
                in_flight.push(async move {
                    propose(writes, registered, pack).await;
                    (bytes, commands, last_sent.elapsed())
                });
            }
        }
    }
}

/// `None` unless a leader is known that takes several batches at once. This member's own distance from a majority stands in
/// for the leader's.
fn distance(writes: &Writes, sender: &Sender) -> Option<Distance> {
    let term = writes.leadership.named_term().filter(|term| !sender.is_unbound(term.number))?;
    let membership = Arc::clone(&writes.replica.raft.server_metrics().borrow_watched().membership_config);
    let mut voters: Vec<_> = membership.voter_ids().filter_map(|id| writes.peers.least_round_trip(id)).collect();
    voters.sort_unstable();
    let quorum = *voters.get(membership.voter_ids().count() / 2)?;
    Some(Distance { leader: writes.peers.least_round_trip(term.leader)?, quorum })
}

/// Brings one batch into the log, and waits until it is applied here or its outcome stays unknown.
async fn propose(writes: &Writes, in_flight: InFlightBatch<'_>, mut pack: Pack) {
    let batch = in_flight.batch;
    pack.progress.taken();
    writes.replica.answers.sweep();
    let count = u32::try_from(pack.waiters.len()).expect("an entry has few commands");
    let mut header = BytesMut::with_capacity(HEADER_BYTES);
    encode_header(writes.replica.answers.id(batch), count, &mut header);
    pack.entry[..HEADER_BYTES].copy_from_slice(&header);
    let is_tracked = rules::tracks(writes.replica.cluster_version());
    if is_tracked {
        // The cluster version can be seen just before its entry counts as applied.
        let since = writes.replica.applied().max(1);
        Tracked { id: writes.replica.answers.id(batch), since }.add_to(&mut pack.entry);
    }
    let entry = (pack.entry.freeze(), is_tracked);
    let applied = writes.replica.answers.expect(batch, pack.waiters, pack.progress);
    match writes.replica.within_budget(std::pin::pin!(in_flight.submit(writes, entry, applied))).await {
        Ok(Submitted::Resolved | Submitted::Unknown) => {}
        Ok(Submitted::Dead) => writes.replica.answers.refuse(batch, &Unserved::Stopped),
        // It has happened, and what it would have answered is not known here.
        Ok(Submitted::Covered) => writes.replica.answers.refuse(batch, &Unserved::Timeout),
        // The clients' own deadlines are no later than this one.
        Err(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use fairlead_proto::served::etcdserverpb as pb;

    use super::*;
    use crate::state::command::Command;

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
                    queue.push(&put, &Trace::default()).unwrap();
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
        queue.push(&Proposal::Command(Command::Put(pb::PutRequest::default())), &Trace::default()).unwrap();
        let wait = Duration::from_micros(300);
        queue.gather(12, begun + wait).await;
        assert!(begun.elapsed() <= wait, "{:?}", begun.elapsed());
    }
}
