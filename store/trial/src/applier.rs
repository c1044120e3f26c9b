//! Applies the committed part of the log to the state, loads snapshots, and purges the log.
//!
//! Guarantees: the log is purged only up to what the state has flushed, and a snapshot's files stay until then. An entry that
//! cannot be applied stops the trial, but not the follower.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use fairlead_store::storage::log::{self, Log, LogId};

use crate::compare::Touched;
use crate::directory::absent;
use crate::follower;
use crate::shared::{Shared, blocking};
use crate::state::State;
use crate::wire::Snapshot;

/// The state is flushed, and the log purged, after this time or this many bytes of entries.
const FLUSH_INTERVAL: Duration = Duration::from_secs(30);
const FLUSH_BYTES: usize = 64 << 20;
/// How long a conversion may delay the exit.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// What this process has done.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) entries: u64,
    pub(crate) snapshots: u64,
    /// The time of the last snapshot's conversion.
    pub(crate) conversion: Duration,
}

pub(crate) struct Machine {
    state: Option<State>,
    /// The revision that the state had when it was loaded. Only later ones are this process's work.
    pub(crate) loaded_revision: i64,
    /// What entries have changed since a comparison began. A snapshot ends that comparison.
    pub(crate) touched: Option<Touched>,
    flushed: Instant,
    unflushed_bytes: usize,
}

impl Machine {
    pub(crate) fn state(&self) -> io::Result<&State> {
        self.state.as_ref().ok_or_else(|| io::Error::other("there is no state yet"))
    }
}

#[derive(Clone)]
pub(crate) struct Applier {
    shared: Arc<Shared>,
    log: Log,
    machine: Arc<Mutex<Machine>>,
    /// Gives the machine to those who wait in turn, which its own lock does not.
    turn: Arc<tokio::sync::Mutex<()>>,
    counts: Arc<Mutex<Counts>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Applier {
    pub(crate) fn new(shared: Arc<Shared>, log: Log) -> Applier {
        let machine =
            Machine { state: None, loaded_revision: 0, touched: None, flushed: Instant::now(), unflushed_bytes: 0 };
        Applier { shared, log, machine: Arc::new(Mutex::new(machine)), turn: Arc::default(), counts: Arc::default() }
    }

    pub(crate) fn counts(&self) -> Counts {
        *lock(&self.counts)
    }

    /// Runs `work` between two batches of entries.
    pub(crate) async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Machine) -> io::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let (_turn, machine) = (self.turn.lock().await, Arc::clone(&self.machine));
        blocking(move || work(&mut lock(&machine))).await.map_err(|error| error.to_string())
    }

    /// Applies until the trial stops.
    pub(crate) async fn run(self) {
        let mut progress = self.shared.progress.subscribe();
        while !self.shared.stopping.is_cancelled() {
            let is_behind = progress.wait_for(|it| it.committed > it.applied.unwrap_or(0)).await.map(|it| it.committed);
            let (Ok(committed), this) = (is_behind, self.clone()) else { return };
            let purged = match self.with(move |machine| this.advance(machine, committed)).await {
                Ok(Some(flushed)) => self.log.purge(flushed).await.map_err(|error| error.to_string()),
                advanced => advanced.map(drop),
            };
            if let Err(error) = purged {
                return self.shared.stop(format!("Fairlead cannot apply etcd's log: {error}"));
            }
        }
    }

    /// Loads a state or applies one batch. Returns the entry up to which the log may be purged.
    fn advance(&self, machine: &mut Machine, committed: u64) -> io::Result<Option<LogId>> {
        let purged = self.log.state().purged.unwrap_or(LogId { term: 0, index: 0 });
        let Some(state) = machine.state.as_mut().filter(|state| state.applied().index >= purged.index) else {
            return self.load(machine, purged).map(|()| None);
        };
        let entries = match follower::read(&self.log, state.applied().index + 1, committed) {
            // A snapshot has just replaced the log.
            Err(log::Error::Purged { .. }) => return Ok(None),
            entries => entries.map_err(io::Error::other)?,
        };
        if let Some(touched) = &mut machine.touched {
            entries.iter().for_each(|entry| touched.note(entry));
        }
        state.apply(&entries)?;
        lock(&self.counts).entries += entries.len() as u64;
        self.shared.progress.send_modify(|it| it.applied = Some(state.applied().index));
        machine.unflushed_bytes += entries.iter().map(|entry| entry.data.len()).sum::<usize>();
        if machine.unflushed_bytes < FLUSH_BYTES && machine.flushed.elapsed() < FLUSH_INTERVAL {
            return Ok(None);
        }
        state.flush()?;
        (machine.flushed, machine.unflushed_bytes) = (Instant::now(), 0);
        Ok(Some(state.applied()).filter(|applied| applied.index <= committed))
    }

    /// Makes a state from which the log that begins after `purged` can be applied.
    fn load(&self, machine: &mut Machine, purged: LogId) -> io::Result<()> {
        let (directory, begun) = (&self.shared.directory, Instant::now());
        (machine.state, machine.touched) = (None, None);
        let [database, metadata] = directory.snapshot(purged.index);
        let state = if database.try_exists()? && metadata.try_exists()? {
            let snapshot = Snapshot::parse(std::fs::read(metadata)?.into()).map_err(io::Error::other)?;
            absent(std::fs::remove_dir_all(directory.state()))?;
            let state = State::from_snapshot(&directory.state(), &database, &snapshot)?;
            let mut counts = lock(&self.counts);
            (counts.snapshots, counts.conversion) = (counts.snapshots + 1, begun.elapsed());
            state
        } else if purged.index == 0 {
            absent(std::fs::remove_dir_all(directory.state()))?;
            let version = self.shared.lock().record.version;
            State::empty(&directory.state(), version)?
        } else {
            State::open(&directory.state())?
        };
        if state.applied().index < purged.index {
            return Err(io::Error::other(format!(
                "the state lacks the entries up to {}, and so does the log",
                purged.index
            )));
        }
        state.flush()?;
        directory.discard_snapshots(purged.index)?;
        self.shared.progress.send_modify(|it| it.applied = Some(state.applied().index));
        (machine.loaded_revision, machine.state) = (state.revisions().0, Some(state));
        Ok(())
    }

    /// Closes the state, and returns how long it takes to open it again.
    pub(crate) async fn restart(&self) -> Result<Duration, String> {
        let path = self.shared.directory.state();
        self.with(move |machine| {
            machine.state.take().map_or(Ok(()), |state| state.flush())?;
            let begun = Instant::now();
            machine.state = Some(State::open(&path)?);
            Ok(begun.elapsed())
        })
        .await
    }

    /// Closes the state and the log, unless they are stuck.
    pub(crate) async fn close(self) {
        let closing = async {
            self.with(|machine| Ok(machine.state.take().map(drop))).await.ok();
            self.log.clone().close().await;
        };
        tokio::time::timeout(CLOSE_TIMEOUT, closing).await.ok();
    }
}

#[cfg(test)]
mod tests {
    use fairlead_etcdfile::raftpb::Entry;

    use super::*;
    use crate::follower::{Follower, Inbox, create_log};
    use crate::shared::testing::{self, LEADER, ME};
    use crate::wire::{self, Message};

    #[tokio::test]
    async fn unknown_entry_stops_the_trial_but_not_the_acknowledgements() {
        let (shared, _directory) = testing::shared();
        std::fs::create_dir(shared.directory.log()).unwrap();
        create_log(Arc::clone(&shared.directory)).await.unwrap();
        let (follower, (inbox, received)) = (Follower::open(Arc::clone(&shared)).unwrap(), Inbox::new());
        let (sender, mut responses) = tokio::sync::mpsc::channel(8);
        shared.lock().streams.insert(LEADER, sender);
        let applying = tokio::spawn(Applier::new(Arc::clone(&shared), follower.log.clone()).run());
        tokio::spawn(follower.run(received));
        let mut acknowledged = async |index: u64, data: &'static [u8]| {
            let entries = vec![Entry { term: 1, index, data: data.into(), ..Entry::default() }];
            let head = Message { kind: wire::APPEND, to: ME, from: LEADER, term: 1, entries, ..Message::default() };
            let log_term = u64::from(index > 1);
            inbox.deliver(Message { log_term, index: index - 1, commit: index, ..head }, None).await;
            let response = Message::parse(responses.recv().await.unwrap().slice(8..)).unwrap();
            assert_eq!((response.index, response.reject), (index, false));
        };
        acknowledged(1, b"").await;
        shared.applied(1).await;
        // Field 12 of `InternalRaftRequest`, which no release has.
        acknowledged(2, b"\x62\x00").await;
        applying.await.unwrap();
        let reason = shared.lock().stop_reason.clone().unwrap();
        assert!(reason.contains("entry 2") && shared.progress().applied == Some(1), "{reason}");
        acknowledged(3, b"").await;
    }
}
