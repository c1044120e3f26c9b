//! Runs the Raft rules on the log: it takes the peers' messages, stores what they change, and then responds.
//!
//! Guarantees: no response leaves before the term, the vote, the entries and the snapshot behind it are durable. After a failed
//! write it never responds again. It does not depend on the state machine, so it goes on when that has failed.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use fairlead_etcdfile::raftpb;
use fairlead_store::storage::log::{self, Log, LogId, RealDisk};
use prost::Message as _;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::directory::{Directory, absent};
use crate::raft::{Durable, Raft, Write};
use crate::shared::{Shared, blocking};
use crate::wire::{MESSAGE_BYTES_MAX, Message};

/// Messages that wait for the follower, in number and in bytes. When it is full, the streams are not read; etcd then drops
/// messages and sends them again later.
const INBOX_MESSAGES_MAX: usize = 1_024;
const INBOX_BYTES_MAX: usize = MESSAGE_BYTES_MAX;
/// Entries that are read from the log at a time, in bytes.
pub(crate) const READ_BYTES_MAX: usize = 4 << 20;

#[derive(Debug)]
pub(crate) struct Received {
    message: Message,
    /// The right to [`Directory::transfer`], which has the message's database.
    transfer: Option<OwnedMutexGuard<()>>,
    _room: OwnedSemaphorePermit,
}

/// The follower's queue.
#[derive(Clone, Debug)]
pub(crate) struct Inbox {
    sender: mpsc::Sender<Received>,
    room: Arc<Semaphore>,
}

impl Inbox {
    pub(crate) fn new() -> (Inbox, mpsc::Receiver<Received>) {
        let (sender, receiver) = mpsc::channel(INBOX_MESSAGES_MAX);
        (Inbox { sender, room: Arc::new(Semaphore::new(INBOX_BYTES_MAX)) }, receiver)
    }

    /// Waits for room. A snapshot without its database is dropped, and so is everything once the follower has failed.
    pub(crate) async fn deliver(&self, message: Message, transfer: Option<OwnedMutexGuard<()>>) {
        if (message.kind == crate::wire::SNAPSHOT) != transfer.is_some() {
            return;
        }
        let bytes = message.encoded_len() + message.entries.len() * size_of::<raftpb::Entry>();
        let bytes = u32::try_from(bytes.min(INBOX_BYTES_MAX)).unwrap_or(u32::MAX);
        if let Ok(room) = Arc::clone(&self.room).acquire_many_owned(bytes).await {
            self.sender.send(Received { message, transfer, _room: room }).await.ok();
        }
    }
}

fn open_log(directory: &Directory, config: log::Config) -> io::Result<Log> {
    let disk = Arc::new(RealDisk::new(&directory.log(), true)?);
    Log::open(&directory.log(), disk, config, log::Metrics::default()).map_err(io::Error::other)
}

/// Creates the log of a new member. Its mark at index 0 tells it from a log that was lost.
pub(crate) async fn create_log(directory: Arc<Directory>) -> io::Result<()> {
    let config = log::Config { fatal: Arc::new(|_| {}), ..log::Config::default() };
    let log = blocking(move || open_log(&directory, config)).await?;
    let reset = log.reset(LogId { term: 0, index: 0 }).await;
    log.close().await;
    reset.map_err(io::Error::other)
}

/// Decodes entries of the log.
pub(crate) fn read(log: &Log, from: u64, through: u64) -> Result<Vec<raftpb::Entry>, log::Error> {
    let decode = |entry: log::Entry| {
        let (&kind, _) = entry.payload.split_first().unwrap_or((&u8::MAX, &[]));
        let data = entry.payload.slice(entry.payload.len().min(1)..);
        raftpb::Entry { kind: kind.into(), term: entry.id.term, index: entry.id.index, data }
    };
    Ok(log.read(from, through + 1, READ_BYTES_MAX)?.into_iter().map(decode).collect())
}

/// The type in one byte, and the data. A type that does not fit becomes 255, which is unknown too.
fn encode(entry: &raftpb::Entry) -> log::Entry {
    let payload = [&[u8::try_from(entry.kind).unwrap_or(u8::MAX)], &entry.data[..]].concat();
    log::Entry { id: LogId { term: entry.term, index: entry.index }, payload: payload.into() }
}

pub(crate) struct Follower {
    shared: Arc<Shared>,
    pub(crate) log: Log,
    raft: Raft,
}

impl Follower {
    /// Opens the log that [`create_log`] has made. Blocks.
    pub(crate) fn open(shared: Arc<Shared>) -> io::Result<Follower> {
        let (failed, full) = (Arc::clone(&shared), Arc::clone(&shared));
        let config = log::Config {
            fatal: Arc::new(move |error| failed.stop(format!("cannot write the log: {error}"))),
            no_space: Arc::new(move |is_full| {
                if is_full {
                    full.note_full_disk();
                }
            }),
            ..log::Config::default()
        };
        let log = open_log(&shared.directory, config)?;
        Follower::over(shared, log)
    }

    fn over(shared: Arc<Shared>, log: Log) -> io::Result<Follower> {
        let state = log.state();
        let purged = state.purged.ok_or_else(|| io::Error::other("its files are missing"))?;
        let committed = state.committed.filter(|committed| committed.index > purged.index).unwrap_or(purged);
        let (last, mut terms) = (state.last.unwrap_or(purged).index, VecDeque::new());
        while committed.index + (terms.len() as u64) < last {
            let entries = read(&log, committed.index + terms.len() as u64 + 1, last).map_err(io::Error::other)?;
            terms.extend(entries.iter().map(|entry| entry.term));
        }
        let durable = Durable::decode(state.vote.unwrap_or_default())?;
        let follower = Follower { raft: Raft::new(shared.id, durable, committed, terms), shared, log };
        follower.publish();
        Ok(follower)
    }

    /// Follows until the inbox is closed or a write fails.
    pub(crate) async fn run(mut self, mut inbox: mpsc::Receiver<Received>) {
        let mut batch = Vec::new();
        while inbox.recv_many(&mut batch, INBOX_MESSAGES_MAX).await > 0 {
            match self.store(std::mem::take(&mut batch)).await {
                Ok(responses) => self.send(&responses),
                Err(error) => return self.shared.stop(format!("cannot follow etcd's log: {error}")),
            }
        }
    }

    /// Returns the responses once everything behind them is durable.
    async fn store(&mut self, batch: Vec<Received>) -> Result<Vec<Message>, fairlead_http::BoxError> {
        let (mut responses, mut synced, mut rooms) = (Vec::new(), None, Vec::new());
        for Received { message, transfer, _room } in batch {
            rooms.push(_room);
            let (before, snapshot) = (self.raft.durable, message.snapshot.clone());
            let step = self.raft.step(message, Instant::now())?;
            if self.raft.durable.is_promoted {
                self.shared.note_promotion();
            }
            if self.raft.durable != before {
                self.log.save_vote(self.raft.durable.encode_to_vec().into()).await?;
            }
            match step.write {
                Some(Write::Entries { after, entries }) => {
                    let (done, waiting) = oneshot::channel();
                    self.log.truncate_after(Some(after)).await?;
                    self.log.append(entries.iter().map(encode).collect(), Box::new(|result| drop(done.send(result))));
                    // The last append's result stands for the earlier ones.
                    synced = Some(waiting);
                }
                Some(Write::Snapshot(at)) => {
                    self.keep_transfer(at.index, snapshot).await?;
                    self.log.reset(at).await?;
                    synced = None;
                }
                None if transfer.is_some() => absent(tokio::fs::remove_file(self.shared.directory.transfer()).await)?,
                None => {}
            }
            responses.extend(step.response);
        }
        if let Some(synced) = synced {
            synced.await??;
        }
        self.log.save_committed(self.raft.committed);
        self.publish();
        Ok(responses)
    }

    async fn keep_transfer(&self, index: u64, snapshot: Bytes) -> io::Result<()> {
        let directory = Arc::clone(&self.shared.directory);
        blocking(move || directory.keep_transfer(index, &snapshot)).await
    }

    fn publish(&self) {
        if self.raft.durable.is_promoted {
            self.shared.note_promotion();
        }
        let now = (self.raft.committed.index, self.raft.leader_commit);
        self.shared.progress.send_if_modified(|it| {
            let before = (it.committed, it.leader_commit);
            (it.committed, it.leader_commit) = now;
            before != now
        });
    }

    /// A response is dropped if its member has no stream, or does not read it. Raft allows that.
    fn send(&self, responses: &[Message]) {
        let mut inner = self.shared.lock();
        for response in responses {
            let is_sent =
                inner.streams.get(&response.to).is_some_and(|stream| stream.try_send(response.frame()).is_ok());
            if is_sent && self.raft.leader.is_some_and(|(leader, _)| leader == response.to) {
                inner.contact = Instant::now();
            }
        }
    }
}

#[cfg(test)]
#[path = "follower_test.rs"]
mod tests;
