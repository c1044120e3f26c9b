//! openraft's state machine: hands committed entries to apply, in groups, and answers their clients.
//!
//! Whatever touches the engine runs on a blocking thread, since a write stall, a cold read or a large delete must not delay
//! heartbeats and reads. Clients and watchers are woken from the runtime, where a wake-up costs no system call.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::answers::Answers;
use super::lineage;
use super::lineage::Lineage;
use super::snapshot::{Builder, SnapshotData};
use super::state_dir::StateDir;
use crate::base::metrics::Metrics;
use crate::base::simulated;
use crate::raft::base::types::{Entry, LogId, Payload, SnapshotMeta, StoredMembership, TypeConfig, log_id, term_of};
use crate::raft::base::wire;
use crate::state::apply::{self, Applier, Applying};
use crate::state::member;
use crate::state::watch::{Hub, INLINE_EVENTS_MAX, RevisionEvents};
use crate::storage::engine::{Engine, Family};
use crate::storage::meta;

type Entries = VecDeque<EntryResponder<TypeConfig>>;
type Responder = openraft::storage::ApplyResponder<TypeConfig>;
type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// Bytes of entries applied in one engine batch: bounds the time between two answers. [`Applying::is_full`] bounds the memory.
const APPLY_GROUP_BYTES_MAX: usize = 1 << 20;

/// Between two tries to write a group while the disk is full.
const NO_SPACE_RETRY: Duration = Duration::from_millis(100);

/// The applied state, as openraft sees it.
pub(crate) struct StateMachine {
    writer: Arc<Mutex<GroupWriter>>,
    hub: Hub,
    state: Arc<StateDir>,
    answers: Arc<Answers>,
    /// The next index after the last applied one.
    applied: watch::Sender<u64>,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    lineage: Arc<lineage::Shared>,
    built: Arc<Mutex<Option<SnapshotMeta>>>,
    metrics: Metrics,
}

/// The part of apply that blocks. One thread at a time has it.
struct GroupWriter {
    applier: Applier,
    answers: Arc<Answers>,
    lineage: Arc<lineage::Shared>,
    shutdown: CancellationToken,
}

/// What a group has done to the state.
struct Written {
    last: LogId,
    /// The entries that are left for the next group.
    rest: Entries,
    responders: Vec<Responder>,
    answers: Vec<(crate::state::command::BatchId, Vec<apply::Reply>)>,
    events: Vec<RevisionEvents>,
    membership: Option<StoredMembership>,
}

impl GroupWriter {
    /// Applies the first of `entries` in one batch, as many as it takes. While the disk is full, waits for space or for shutdown.
    fn write(&mut self, mut entries: Entries, begun: Instant) -> io::Result<Written> {
        fail::fail_point!("beforeApplyGroup");
        let mut applying = self.applier.begin();
        let (mut answers, mut responders) = (Vec::with_capacity(entries.len()), Vec::new());
        let (mut last, mut changed, mut lineage) = (None, None, None);
        while let Some((entry, responder)) = entries.pop_front() {
            extend_lineage(&self.lineage, &entry, &mut lineage)?;
            last = Some(entry.log_id);
            responders.extend(responder);
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(Payload(batch)) => {
                    let applied = apply_batch(&mut applying, &self.answers, entry.log_id, batch, begun);
                    answers.push(applied.map_err(fatal)?);
                }
                EntryPayload::Membership(membership) => {
                    fail::fail_point!("beforeApplyOneConfChange");
                    let stored = changed.insert(StoredMembership::new(Some(entry.log_id), membership));
                    applying.membership(wire::encode_stored_membership(stored));
                    let (id, seats) = (wire::membership_log_id(stored), wire::seats(stored.membership()));
                    let (members, batch) = applying.members();
                    member::membership_applied(id, seats, members, batch);
                }
            }
            if applying.is_full() {
                break;
            }
        }
        let last = last.expect("a group has an entry");
        if let Some(lineage) = lineage {
            applying.members().1.put(Family::Meta, meta::LINEAGE, lineage.encode());
        }
        let mut waited = false;
        let events = applying.write(term_of(&last), last.index(), &mut || {
            // A simulation has no other thread that could free space.
            if simulated::here() || self.shutdown.is_cancelled() {
                return false;
            }
            if !std::mem::replace(&mut waited, true) {
                tracing::error!(target: "apply", index = last.index(), "the disk is full: apply waits for free space");
            }
            std::thread::sleep(NO_SPACE_RETRY);
            true
        });
        let events = events.map_err(fatal)?;
        if waited {
            tracing::info!(target: "apply", index = last.index(), "the disk has free space again: apply continues");
        }
        Ok(Written { last, rest: entries, responders, answers, events, membership: changed })
    }
}

/// Applies a batch of commands. It has replies only if a client of this process waits for them.
fn apply_batch(
    applying: &mut Applying<'_>,
    answers: &Answers,
    id: LogId,
    batch: Bytes,
    begun: Instant,
) -> Result<(crate::state::command::BatchId, Vec<apply::Reply>), apply::Error> {
    let (term, index) = (term_of(&id), id.index());
    match crate::state::command::decode_header(&mut batch.clone()) {
        Ok((id, _)) if answers.applying(&id, begun) => applying.proposals(term, index, batch),
        Ok((id, _)) => applying.without_replies(term, index, batch).map(|_| (id, Vec::new())),
        Err(source) => Err(apply::Error::Command { term, index, source }),
    }
}

/// Records the next entry of a group. `changed` is the lineage if the group has changed it. Fails if the entry is not the
/// leader's although its id is.
fn extend_lineage(lineage: &lineage::Shared, entry: &Entry, changed: &mut Option<Lineage>) -> io::Result<()> {
    let mut known = lineage.lock();
    let previous = known.applied.replace(entry.log_id);
    if known.own.apply(previous, entry) {
        *changed = Some(known.own.clone());
    }
    if changed.is_some()
        && let Some(term) = known.own.conflict(known.applied, &known.leader)
    {
        let cause = super::divergence::cause(term);
        return Err(io::Error::other(format!("the log differs from the leader's: {cause}; see docs/recovery.md")));
    }
    Ok(())
}

impl StateMachine {
    /// The state as it stands in the engine.
    pub(crate) fn new(
        applier: Applier,
        state: Arc<StateDir>,
        answers: Arc<Answers>,
        metrics: Metrics,
    ) -> io::Result<(Self, watch::Receiver<u64>)> {
        let (last_applied, membership) = read_state(&*state.engine())?;
        let (applied, follow) = watch::channel(last_applied.map_or(0, |id| id.index() + 1));
        let built = last_applied.map(|id| SnapshotMeta { last_log_id: Some(id), last_membership: membership.clone() });
        let built = Arc::new(Mutex::new(built));
        let hub = applier.hub().clone();
        let (lineage, shutdown) = (Arc::default(), CancellationToken::new());
        load_lineage(&state, &lineage)?;
        let writer = GroupWriter { applier, answers: Arc::clone(&answers), lineage: Arc::clone(&lineage), shutdown };
        let writer = Arc::new(Mutex::new(writer));
        let machine = Self { writer, hub, state, answers, applied, last_applied, membership, lineage, built, metrics };
        Ok((machine, follow))
    }

    /// Ends a wait for disk space at `shutdown`.
    pub(crate) fn until(self, shutdown: CancellationToken) -> Self {
        self.writer.lock().expect("no holder panics").shutdown = shutdown;
        self
    }

    pub(crate) fn lineage(&self) -> Arc<lineage::Shared> {
        Arc::clone(&self.lineage)
    }

    /// Runs `work` on a blocking thread.
    async fn with_writer<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut GroupWriter) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let writer = Arc::clone(&self.writer);
        simulated::write_stall().await;
        let done = simulated::blocking(move || work(&mut writer.lock().expect("apply ends with its first panic")));
        done.await.map_err(io::Error::other)?
    }

    async fn apply_all(&mut self, mut entries: Entries) -> io::Result<()> {
        while !entries.is_empty() {
            entries = self.apply_group(entries).await?;
        }
        Ok(())
    }

    /// Applies the first of `entries` in one batch, then answers. Returns the others.
    async fn apply_group(&mut self, entries: Entries) -> io::Result<Entries> {
        let begun = Instant::now();
        let Written { last, rest, responders, answers, events, membership } =
            self.with_writer(move |writer| writer.write(entries, begun)).await?;
        if events.iter().map(|revision| revision.events.len()).sum::<usize>() > INLINE_EVENTS_MAX {
            let hub = self.hub.clone();
            simulated::blocking(move || hub.publish(events)).await.map_err(io::Error::other)?;
        } else if !events.is_empty() {
            self.hub.publish(events);
        }
        if let Some(membership) = membership {
            self.membership = membership;
        }
        self.last_applied = Some(last);
        self.applied.send_replace(last.index() + 1);
        self.metrics.server.proposals_applied_total.set(i64::try_from(last.index() + 1).unwrap_or(i64::MAX));
        for (id, answers) in answers {
            self.answers.complete(id, answers);
        }
        self.answers.reached(term_of(&last));
        for responder in responders {
            responder.send(());
        }
        Ok(rest)
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.last_applied, last_membership: self.membership.clone() }
    }
}

/// Applied id and membership in the engine.
pub(super) fn read_state(engine: &dyn Engine) -> io::Result<(Option<LogId>, StoredMembership)> {
    let snapshot = engine.snapshot();
    let applied = meta::applied(&*snapshot).map_err(io::Error::other)?.map(|(term, index)| log_id(term, index));
    let membership = meta::membership(&*snapshot).map_err(io::Error::other)?;
    let membership = membership.map(wire::decode_stored_membership).transpose().map_err(io::Error::other)?;
    Ok((applied, membership.unwrap_or_default()))
}

fn load_lineage(state: &StateDir, lineage: &lineage::Shared) -> io::Result<()> {
    let record = state.engine().get(Family::Meta, meta::LINEAGE).map_err(io::Error::other)?;
    let (applied, _) = read_state(&*state.engine())?;
    let mut known = lineage.lock();
    (known.own, known.applied) = (Lineage::decode(&record.unwrap_or_default()), applied);
    Ok(())
}

/// An error that ends the member: said once, with its causes; openraft would only say that apply failed.
fn fatal(error: apply::Error) -> io::Error {
    let cause = std::error::Error::source(&error).map(ToString::to_string);
    tracing::error!(target: "apply", %error, cause, "failed to apply a log entry; exiting");
    io::Error::other(error)
}

fn bytes_of(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(Payload(batch)) => batch.len(),
        _ => 64,
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let _work = self.state.disk_work.begin();
        let (mut group, mut bytes) = (Entries::new(), 0);
        while let Some(next) = entries.try_next().await? {
            bytes += bytes_of(&next.0);
            group.push_back(next);
            if bytes >= APPLY_GROUP_BYTES_MAX {
                self.apply_all(std::mem::take(&mut group)).await?;
                bytes = 0;
            }
        }
        self.apply_all(group).await
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Builder> {
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let (state, built) = (Arc::clone(&self.state), Arc::clone(&self.built));
        Builder { state, meta: self.meta(), built, disk: self.metrics.disk.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> Result<(), io::Error> {
        let SnapshotData::Staged(generation) = snapshot else {
            return Err(io::Error::other("a member cannot install its own state"));
        };
        let _work = self.state.disk_work.begin();
        self.metrics.server.snapshot_apply_in_progress_total.set(1);
        let (state, syncs) = (Arc::clone(&self.state), self.metrics.disk.snap_db_fsync_duration_seconds.clone());
        let lineage = self.lineage();
        let install = move |writer: &mut GroupWriter| {
            fail::fail_point!("raftBeforeApplySnap");
            let timer = syncs.start_timer();
            let engine = state.publish(generation).map_err(io::Error::other)?;
            timer.observe_duration();
            fail::fail_point!("raftAfterApplySnap");
            fail::fail_point!("applyBeforeOpenSnapshot");
            writer.applier.replace_engine(engine).map_err(fatal)?;
            load_lineage(&state, &lineage)?;
            read_state(&*state.engine())
        };
        (self.last_applied, self.membership) = self.with_writer(install).await?;
        *self.built.lock().expect("no holder panics") = Some(meta.clone());
        let next = self.last_applied.map_or(0, |id| id.index() + 1);
        self.answers.installed(next);
        self.answers.reached(self.last_applied.as_ref().map_or(0, term_of));
        self.applied.send_replace(next);
        self.metrics.server.snapshot_apply_in_progress_total.set(0);
        let index = self.last_applied.map(|id| id.index());
        tracing::info!(target: "raft", index, "installed a snapshot");
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let built = self.built.lock().expect("no holder panics").clone();
        Ok(built.map(|meta| Snapshot { meta, snapshot: SnapshotData::Here }))
    }
}
