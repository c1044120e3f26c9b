//! openraft's log storage on `store::log`.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use futures::{Stream, StreamExt, stream};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};

use super::disk_work::DiskWork;
use super::observed::Observed;
use super::voting::Voting;
use crate::base::simulated;
use crate::raft::base::types::{Entry, EntryPayload, LogId, TypeConfig, Vote, log_id, term_of};
use crate::raft::base::wire;
use crate::storage::log::{self, Log};

/// Bytes of entries read for one append to a peer, and for one step of apply.
const READ_BYTES_MAX: usize = 1 << 20;

/// The log, as openraft reads and writes it.
#[derive(Clone)]
pub(crate) struct LogStore {
    pub(crate) log: Log,
    pub(crate) observed: Arc<Observed>,
    pub(crate) voting: Arc<Voting>,
    pub(crate) disk_work: DiskWork,
}

fn to_log(id: &LogId) -> log::LogId {
    log::LogId { term: term_of(id), index: id.index() }
}

pub(crate) fn from_log(id: log::LogId) -> LogId {
    log_id(id.term, id.index)
}

fn failed(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::other(error)
}

impl LogStore {
    /// Entries of [from, to) up to [`READ_BYTES_MAX`], at least one. From memory, or else on a blocking thread.
    async fn read(&self, from: u64, to: u64) -> io::Result<Vec<Entry>> {
        if from >= to {
            return Ok(Vec::new());
        }
        let read = match self.log.read_cached(from, to, READ_BYTES_MAX) {
            Some(entries) => entries,
            None => {
                simulated::read_delay().await;
                let (log, work) = (self.log.clone(), self.disk_work.begin());
                let read = simulated::blocking(move || {
                    // It ends with the read, even if nobody polls for the result.
                    let _work = work;
                    log.read(from, to, READ_BYTES_MAX)
                });
                read.await.map_err(io::Error::other)?.map_err(failed)?
            }
        };
        let entry = |entry: log::Entry| wire::entry_from_body(from_log(entry.id), entry.payload).map_err(failed);
        read.into_iter().map(entry).collect()
    }

    /// The half-open range that `range` means in this log.
    fn bounds(&self, range: &impl RangeBounds<u64>) -> (u64, u64) {
        let from = match range.start_bound() {
            Bound::Included(from) => *from,
            Bound::Excluded(from) => from + 1,
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(to) => to + 1,
            Bound::Excluded(to) => *to,
            Bound::Unbounded => u64::MAX,
        };
        let end = self.log.state().last.map_or(0, |last| last.index + 1);
        (from, to.min(end))
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (mut from, to) = self.bounds(&range);
        let mut all = Vec::new();
        while from < to {
            all.extend(self.read(from, to).await?);
            from = all.last().map_or(to, |last: &Entry| last.log_id.index() + 1);
        }
        Ok(all)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        self.read(start, end).await
    }

    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = self.bounds(&range);
        let store = self.clone();
        let steps = stream::unfold(Some(from), move |next| {
            let store = store.clone();
            async move {
                let from = next.filter(|from| *from < to)?;
                match store.read(from, to).await {
                    Ok(entries) => {
                        let next = entries.last().map(|last| last.log_id.index() + 1);
                        Some((entries.into_iter().map(Ok).collect::<Vec<_>>(), next))
                    }
                    Err(error) => Some((vec![Err(error)], None)),
                }
            }
        });
        Box::pin(steps.flat_map(stream::iter))
    }

    /// Until a restarted member hears a leader, openraft does not learn who won the stored term. It would give that leader a
    /// lease, which delays the first election, and which can only be ended for the whole term. The leader's first message starts
    /// an ordinary lease. No member has the id 0, so nobody else gets a vote in that term.
    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        let stored = self.log.state().vote.map(|vote| wire::decode_vote(vote).map_err(failed)).transpose()?;
        let is_unheard = self.observed.position().leader.is_none();
        Ok(stored.map(|vote| if vote.committed && is_unheard { Vote::new(vote.leader_id.term, 0) } else { vote }))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let state = self.log.state();
        let last_purged_log_id = state.purged.map(from_log);
        Ok(LogState { last_purged_log_id, last_log_id: state.last.or(state.purged).map(from_log) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.observed.saving_vote(vote);
        self.voting.save(*vote).await.map_err(failed)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.observed.committing(committed);
        if let Some(id) = committed {
            self.log.save_committed(to_log(&id));
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.log.state().committed.map(from_log))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entry = |entry: Entry| {
            if matches!(entry.payload, EntryPayload::Membership(_)) {
                self.observed.appending_membership(entry.log_id.index());
            }
            log::Entry { id: to_log(&entry.log_id), payload: wire::entry_body(&entry.payload) }
        };
        let entries = entries.into_iter().map(entry).collect();
        let done = move |result: Result<(), Arc<log::Error>>| {
            callback.io_completed(result.map_err(|error| io::Error::other(error.to_string())));
        };
        // Bounds what is not durable yet; only a disk that has stalled makes this wait.
        self.log.room().await;
        self.log.append(entries, Box::new(done));
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        self.log.truncate_after(last_log_id.as_ref().map(to_log)).await.map_err(failed)
    }

    async fn purge(&mut self, id: LogId) -> Result<(), io::Error> {
        self.log.purge(to_log(&id)).await.map_err(failed)
    }
}
