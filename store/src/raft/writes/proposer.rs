//! The proposer: packs waiting commands into log entries, and sends each when the [`Window`] lets it, here or to the leader.
//!
//! The next entry grows in the queue while it waits, so that the batch size follows the load.
//! [`Sender`] brings each batch into the log.

use std::sync::Arc;

use bytes::BytesMut;
use futures::stream::{FuturesUnordered, StreamExt};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Writes;
use super::queue::Pack;
use super::resend::{InFlightBatch, Sender};
use super::rules::{self, Submitted};
use super::window::{Distance, Window, gathering};
use crate::base::metrics::Server;
use crate::raft::storage::answers::Waiter;
use crate::state::apply::batches::{self, Tracked};
use crate::state::command::Unserved;
use crate::state::command::{HEADER_BYTES, encode_header};

/// Bytes of proposals that wait or are in flight on one member (`proposals_inflight_bytes_max`).
pub(super) const INFLIGHT_BYTES_MAX: usize = 64 << 20;

/// The longest command body that fits in the queue, whatever `--max-request-bytes` is.
pub(super) const COMMAND_BYTES_MAX: usize = INFLIGHT_BYTES_MAX - 5;

/// The largest entry that a member can propose.
pub(crate) const LARGEST_ENTRY_BYTES: usize = HEADER_BYTES + INFLIGHT_BYTES_MAX + batches::RECORD_BYTES;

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
