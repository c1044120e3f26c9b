//! openraft's state machine: hands committed entries to apply, in groups, and answers their clients.
//!
//! Whatever touches the engine runs on a blocking thread, since a write stall, a cold read or a large delete must not delay
//! heartbeats and reads. Clients and watchers are woken from the runtime, where a wake-up costs no system call.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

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
use crate::apply::{self, Applier};
use crate::engine::{Engine, Family};
use crate::metrics::Metrics;
use crate::raft::base::types::{Entry, LogId, Payload, SnapshotMeta, StoredMembership, TypeConfig, log_id, term_of};
use crate::raft::base::wire;
use crate::watch::{Hub, INLINE_EVENTS_MAX, RevisionEvents};
use crate::{member, meta, simulated};

type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// Bytes of entries applied in one engine batch: bounds the batch's memory and the time between two answers.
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
    shutdown: CancellationToken,
}

/// What a group has done to the state.
struct Written {
    answers: Vec<(apply::BatchId, Vec<apply::Reply>)>,
    events: Vec<RevisionEvents>,
    membership: Option<StoredMembership>,
}

impl GroupWriter {
    /// Applies entries up to `last` in one batch. While the disk is full, waits for space or for shutdown.
    fn write(
        &mut self,
        entries: Vec<Entry>,
        last: LogId,
        lineage: Option<Lineage>,
        begun: Instant,
    ) -> Result<Written, apply::Error> {
        fail::fail_point!("beforeApplyGroup");
        let mut applying = self.applier.begin();
        let (mut answers, mut changed) = (Vec::with_capacity(entries.len()), None);
        for entry in entries {
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(Payload(batch)) => {
                    let applied = applying.proposals(term_of(&entry.log_id), entry.log_id.index(), batch)?;
                    self.answers.applying(&applied.0, begun);
                    answers.push(applied);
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
        }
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
        })?;
        if waited {
            tracing::info!(target: "apply", index = last.index(), "the disk has free space again: apply continues");
        }
        Ok(Written { answers, events, membership: changed })
    }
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
        let writer = GroupWriter { applier, answers: Arc::clone(&answers), shutdown: CancellationToken::new() };
        let writer = Arc::new(Mutex::new(writer));
        let lineage = Arc::default();
        load_lineage(&state, &lineage)?;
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

    /// Returns the lineage if these entries change it. Fails if they are not the leader's although their ids are.
    fn extend_lineage(&self, entries: &[Entry]) -> io::Result<Option<Lineage>> {
        let (mut known, mut has_changed) = (self.lineage.lock(), false);
        for entry in entries {
            let previous = known.applied.replace(entry.log_id);
            has_changed |= known.own.apply(previous, entry);
        }
        if has_changed && let Some(term) = known.own.conflict(known.applied, &known.leader) {
            let cause = super::divergence::cause(term);
            return Err(io::Error::other(format!("the log differs from the leader's: {cause}; see docs/recovery.md")));
        }
        Ok(has_changed.then(|| known.own.clone()))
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

    /// Applies a group in one batch, then answers.
    async fn apply_group(&mut self, group: &mut Vec<EntryResponder<TypeConfig>>) -> io::Result<()> {
        let Some((last, _)) = group.last() else { return Ok(()) };
        let (last, begun) = (last.log_id, Instant::now());
        let (entries, responders): (Vec<_>, Vec<_>) = group.drain(..).unzip();
        let lineage = self.extend_lineage(&entries)?;
        let Written { answers, events, membership } =
            self.with_writer(move |writer| writer.write(entries, last, lineage, begun).map_err(fatal)).await?;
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
        for responder in responders.into_iter().flatten() {
            responder.send(());
        }
        Ok(())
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
        let (mut group, mut bytes) = (Vec::new(), 0);
        while let Some(next) = entries.try_next().await? {
            bytes += bytes_of(&next.0);
            group.push(next);
            if bytes >= APPLY_GROUP_BYTES_MAX {
                self.apply_group(&mut group).await?;
                bytes = 0;
            }
        }
        self.apply_group(&mut group).await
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
