//! A model of a cluster for the real archiver: one log and one state that all members share, and a clock for each.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::{BufMut as _, Bytes, BytesMut};
use fairlead_proto::served::etcdserverpb as pb;
use tempfile::NamedTempFile;
use tokio::time::Instant;

use crate::archive::agreement::{Vote, Wishes};
use crate::archive::host::{Host, Status};
use crate::archive::record::Owner;
use crate::base::simulated;
use crate::base::time::Time;
use crate::base::time::clock::Clock;
use crate::offline::migration;
use crate::raft::{History, Lineage, seed};
use crate::state::apply::stamp::Stamp;
use crate::state::apply::{Answer, Applier, Proposal, offline_applier};
use crate::state::command::{BatchId, Command, encode_header};
use crate::state::member::{self, version};
use crate::state::mvcc::Mvcc;
use crate::storage::engine::mem::MemEngine;
use crate::storage::engine::{Engine, Family};
use crate::storage::log::{Entry, LogId};
use crate::storage::meta;

/// The true time, on the runtime's paused clock.
#[derive(Clone, Copy)]
pub(super) struct Truth(pub(super) Instant);

impl Truth {
    pub(super) fn now(self) -> Time {
        Time(1_800_000_000_000_000).plus(self.0.elapsed().as_micros() as i64)
    }
}

/// What a restore has put on the disks.
#[derive(Clone)]
pub(super) struct Restored {
    pub(super) file: PathBuf,
    pub(super) revision: i64,
    pub(super) parent: Option<String>,
}

pub(super) struct State {
    epoch: u64,
    restored: Option<Restored>,
    engine: Arc<dyn Engine>,
    pub(super) mvcc: Mvcc,
    applier: Applier,
    log: Vec<Entry>,
    lineage: BytesMut,
    pub(super) term: u64,
    pub(super) leader: Option<usize>,
    /// The leader keeps its term meanwhile.
    pub(super) lacks_quorum: bool,
    archived: u64,
    /// The first entry that the archiver holds.
    kept: u64,
    /// If set, the first entry that the log has. Each new entry then purges all that the archiver does not hold.
    purged: Option<u64>,
    /// The true time at which the store reached each revision.
    pub(super) revisions: Vec<(Time, i64)>,
}

impl State {
    pub(super) fn new(epoch: u64, restored: Option<Restored>) -> State {
        let engine: Arc<dyn Engine> = Arc::new(MemEngine::new());
        if let Some(Restored { file, revision, .. }) = &restored {
            migration::load_snapshot(file, &*engine, Some(*revision), None).unwrap();
        }
        let (mvcc, applier) = offline_applier(&engine).unwrap();
        let (log, lineage, revisions) = (Vec::new(), BytesMut::new(), vec![(Time(0), mvcc.revision())]);
        let (term, leader, lacks_quorum, archived, kept, purged) = Default::default();
        State {
            epoch,
            restored,
            engine,
            mvcc,
            applier,
            log,
            lineage,
            term,
            leader,
            lacks_quorum,
            archived,
            kept,
            purged,
            revisions,
        }
    }

    /// Purges the whole log, held or not, and returns its end.
    pub(super) fn overflow(&mut self) -> u64 {
        *self.purged.insert(self.log.len() as u64)
    }

    /// What a copy of the disks has.
    pub(super) fn copy(&self) -> State {
        let mut copy = State::new(self.epoch, self.restored.clone());
        for entry in &self.log {
            copy.term = entry.id.term;
            copy.append(entry.payload.clone());
        }
        State { lineage: self.lineage.clone(), archived: self.archived, revisions: self.revisions.clone(), ..copy }
    }

    pub(super) fn elect(&mut self, leader: usize) {
        (self.term, self.leader) = (self.term + 1, Some(leader));
        self.lineage.put_u64(self.term);
        self.lineage.put_u64(self.log.len() as u64);
        self.lineage.put_u32(1 + (simulated::number() % 1_000_000) as u32);
        self.append(seed::blank_entry());
    }

    fn append(&mut self, payload: Bytes) -> Option<Answer> {
        let id = LogId { term: self.term, index: self.log.len() as u64 };
        self.log.push(Entry { id, payload: payload.clone() });
        self.purged = self.purged.map(|purged| if self.kept >= purged { self.kept } else { id.index + 1 });
        let mut applying = self.applier.begin();
        let replies =
            (payload != seed::blank_entry()).then(|| applying.proposals(id.term, id.index, payload).unwrap().1);
        applying.commit(id.term, id.index).unwrap();
        Some(replies?.pop()?.answer)
    }

    /// A leader without an archive gives no `time`.
    fn propose(&mut self, proposals: &[Proposal], time: Option<Time>) -> Option<Answer> {
        let mut entry = BytesMut::new();
        encode_header(BatchId { member: 1, boot: simulated::number(), batch: 1 }, proposals.len() as u32, &mut entry);
        proposals.iter().for_each(|it| it.encode(&mut entry));
        let stamp = time.map(|time| Stamp { time, archived: self.archived, revision: self.mvcc.revision() });
        self.append(stamp.map_or_else(|| entry.clone().freeze(), |it| it.add_to(&entry)))
    }

    /// The revision of the last write before a true time.
    pub(super) fn revision_at(&self, time: Time) -> i64 {
        self.revisions[self.revisions.partition_point(|it| it.0 <= time) - 1].1
    }
}

/// A member's machine.
pub(super) struct Machine {
    /// The microseconds by which its clock is ahead.
    pub(super) offset: AtomicI64,
    pub(super) is_up: AtomicBool,
    pub(super) wishes: Wishes,
    pub(super) disk: u64,
    /// That of its last process.
    pub(super) health: Mutex<Arc<crate::archive::Health>>,
}

pub(super) struct Cluster {
    pub(super) truth: Truth,
    pub(super) state: Mutex<State>,
    pub(super) machines: Vec<Machine>,
    pub(super) scratch: PathBuf,
}

impl Cluster {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

/// One run of one member.
pub(super) struct Process {
    pub(super) cluster: Arc<Cluster>,
    pub(super) index: usize,
    pub(super) id: u32,
    pub(super) clock: Clock,
}

impl Process {
    /// One entry with `count` puts, each of a value that is in no other.
    pub(super) fn write(&self, count: usize, has_time: bool) {
        let put = |_| {
            let (key, value) = (format!("/{}", simulated::number() % 8), simulated::number().to_string());
            Proposal::Command(Command::Put(pb::PutRequest {
                key: key.into(),
                value: value.into(),
                ..Default::default()
            }))
        };
        let mut state = self.cluster.state();
        state.propose(&(0..count).map(put).collect::<Vec<_>>(), has_time.then(|| self.now()));
        let revision = state.mvcc.revision();
        state.revisions.push((self.cluster.truth.now(), revision));
    }

    fn machine(&self) -> &Machine {
        &self.cluster.machines[self.index]
    }
}

pub(super) fn export(cluster: &Cluster, directory: &Path) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::new_in(directory)?;
    migration::export(&*cluster.state().engine.snapshot(), file.as_file_mut()).map(|()| file)
}

#[tonic::async_trait]
impl Host for Process {
    fn status(&self) -> Status {
        let state = self.cluster.state();
        Status {
            leading: (state.leader == Some(self.index)).then_some(state.term),
            led: state.leader.filter(|_| !state.lacks_quorum).map(|_| state.term),
            cluster_version: version::CURRENT,
            cluster_id: 1,
            epoch: Some(state.epoch),
            revision: state.mvcc.revision(),
        }
    }

    fn owner(&self) -> Owner {
        let place = Some(self.machine().disk.to_string());
        Owner { member: format!("n{}", self.index), process: self.id, place, ..Owner::default() }
    }

    fn cluster_name(&self) -> String {
        "model".to_owned()
    }

    fn restored_from(&self) -> io::Result<Option<String>> {
        Ok(self.cluster.state().restored.as_ref().and_then(|it| it.parent.clone()))
    }

    fn earlier_timelines(&self) -> io::Result<Vec<String>> {
        Ok(Vec::from_iter(self.cluster.state().restored.as_ref().and_then(|it| migration::timeline_in(&it.file))))
    }

    fn origin(&self) -> io::Result<migration::Origin> {
        Ok(migration::Origin::default())
    }

    fn uptime(&self) -> Option<(String, std::time::Duration)> {
        Some((self.machine().disk.to_string(), self.cluster.truth.now().since(Time::default())))
    }

    fn own_time(&self) -> Time {
        self.cluster.truth.now().plus(self.machine().offset.load(Relaxed))
    }

    fn clock(&self) -> &Clock {
        &self.clock
    }

    async fn has_quorum(&self) -> bool {
        self.status().led.is_some()
    }

    async fn ask_voters(&self) -> Vec<Option<Vote>> {
        let vote = |it: &Machine| {
            let offset = Some(it.offset.load(Relaxed) - self.machine().offset.load(Relaxed));
            let seen = it.health.lock().unwrap().seen();
            it.is_up.load(Relaxed).then(|| Vote { wishes: it.wishes.clone(), offset, seen })
        };
        self.cluster.machines.iter().enumerate().filter(|it| it.0 != self.index).map(|it| vote(it.1)).collect()
    }

    fn record(&self) -> Bytes {
        self.cluster.state().engine.get(Family::Meta, meta::ARCHIVE).unwrap().unwrap_or_default()
    }

    async fn propose(&self, record: Bytes) -> io::Result<()> {
        let proposal = Proposal::Cluster(member::Change::replace_archive_record(record));
        match self.cluster.state().propose(&[proposal], Some(self.now())) {
            Some(Answer::Cluster(member::Answer::Accepted)) => Ok(()),
            other => Err(io::Error::other(format!("{other:?}"))),
        }
    }

    async fn position(&self) -> io::Result<(u64, i64)> {
        let state = self.cluster.state();
        Ok((state.log.len() as u64, state.mvcc.revision()))
    }

    async fn read(&self, from: u64, end: u64, _: usize) -> io::Result<Vec<Entry>> {
        let state = self.cluster.state();
        let entries = state.log.get(from as usize..end as usize).filter(|_| Some(from) >= state.purged);
        Ok(entries.unwrap_or_default().to_vec())
    }

    fn history(&self) -> History {
        let state = self.cluster.state();
        History { lineage: Lineage::decode(&state.lineage), applied: state.log.last().unwrap().id }
    }

    fn forced_at(&self) -> Option<u64> {
        None
    }

    fn archived(&self) -> u64 {
        self.cluster.state().archived
    }

    fn set_archived(&self, end: u64) {
        self.keep_from(end);
        let mut state = self.cluster.state();
        state.archived = state.archived.max(end);
    }

    fn keep_from(&self, next: u64) {
        let mut state = self.cluster.state();
        state.kept = state.kept.max(next);
    }

    fn export(&self) -> io::Result<(NamedTempFile, Time)> {
        Ok((export(&self.cluster, &self.cluster.scratch)?, self.now()))
    }
}
