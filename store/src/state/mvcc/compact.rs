//! Compaction: removing rows that no readable revision needs, in steps, beside apply.
//!
//! Apply has recorded compact revision C when the store stood at revision N (the ceiling). With B, the base revision, the one
//! up to which all is sorted out:
//!
//! ```text
//!      B             C             N            now
//! ─────┼─────────────┼─────────────┼─────────────┤
//!      │ clean up    │ copy        │ apply copies by itself
//! ```
//! - A change in (B, C] has replaced its previous version for good: that goes from Base, if it was there. A tombstone below C
//!   takes its grave with it.
//! - A change in (C, N] whose previous version lies in (B, C] leaves that version needed at C: it is copied to Base. Changes
//!   after N see C and copy for themselves.
//! - A value in (B, C] that is `apart` is copied to Base if it is live. Apply never copies those, so N moves up with the store
//!   until all of (B, C] has been looked at: one that was replaced meanwhile is then found by the rule above.
//! - Then B := C. Once a flush has made that durable, History below B is deleted. Open snapshots keep their rows, and the
//!   engine frees the disk when they close.
//! - On a disk without room for the copies, B comes closer to C in `stages` first.
//!
//! Rows exactly at B stay, tombstones included, because a watch may begin there (etcd issues 18089 and 19179).
//! Promises: any prefix of this, cut by a crash or not, leaves every revision from C on readable, and is taken up where it
//! stopped; no answer depends on how far it is. Source: etcd `server/storage/mvcc/kvstore_compaction.go`.

mod sorted;

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio_util::sync::CancellationToken;

use self::sorted::Sorted;
use super::compacted_hash::HistoryChecksum;
use super::count::build_fences;
use super::error::Error;
use super::key_row::read_grave;
use super::layout::Layout;
use super::revision::{Compaction, NEVER_COMPACTED, Revision};
use super::store::{Mvcc, Shared};
use super::view::View;
use super::{apart, stages};
use crate::base::planted::{self, Bug};
use crate::base::simulated;
use crate::storage::engine::schema;
use crate::storage::engine::{self, Batch, Engine, Family, Snapshot};

/// How long a full device is left alone before the next try.
const NO_SPACE_PAUSE: Duration = Duration::from_secs(1);

/// How long the engine is left to its flushes before it is asked again.
const BACKLOG_PAUSE: Duration = Duration::from_millis(5);

/// Bytes after which a step ends, so that writing what it copies does not hold up apply.
pub(super) const STEP_BYTES_MAX: usize = 1 << 20;

/// How far removal has come: the record `META_COMPACTION`. Each member's own, but it travels with a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Progress {
    /// Old versions up to here are in Base, and History above here is whole.
    pub base: i64,
    /// History below here is gone.
    pub removed: i64,
    /// The compaction under way.
    pub running: Option<Compaction>,
    /// Its next row of History.
    pub next: Revision,
}

impl Progress {
    const NONE: Progress =
        Progress { base: NEVER_COMPACTED, removed: NEVER_COMPACTED, running: None, next: Revision { main: 0, sub: 0 } };

    pub(crate) fn load(get: impl FnOnce(&[u8]) -> Result<Option<Bytes>, engine::Error>) -> Result<Progress, Error> {
        let Some(record) = get(schema::META_COMPACTION)? else { return Ok(Progress::NONE) };
        Progress::decode(record).ok_or_else(|| Error::undecodable(Family::Meta, schema::META_COMPACTION))
    }

    pub(super) fn save(&self, batch: &mut Batch) {
        let mut out = BytesMut::with_capacity(60);
        out.put_i64(self.base);
        out.put_i64(self.removed);
        out.put_slice(&schema::revision(self.next.main, self.next.sub));
        if let Some(running) = &self.running {
            running.encode(&mut out);
        }
        batch.put(Family::Meta, schema::META_COMPACTION, out);
    }

    fn decode(mut from: Bytes) -> Option<Progress> {
        let base = from.try_get_i64().ok()?;
        let removed = from.try_get_i64().ok()?;
        if from.len() < schema::REVISION_BYTES {
            return None;
        }
        let next = schema::read_revision(&from.split_to(schema::REVISION_BYTES))?.into();
        let running = if from.is_empty() { None } else { Some(Compaction::decode(&mut from)?) };
        (from.is_empty() && removed <= base).then_some(Progress { base, removed, running, next })
    }
}

/// How far a member has come with removing what has been compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Removal {
    /// The newest recorded compact revision; -1 where there has been none.
    pub scheduled: i64,
    /// Rows below it are gone.
    pub removed: i64,
    /// Between the first and the last step of sorting out what may go.
    pub is_under_way: bool,
}

/// How far removal has come in `snapshot`.
///
/// # Errors
/// Where the state cannot be read.
pub fn removal_of(snapshot: &dyn Snapshot) -> Result<Removal, Error> {
    let view = View::at(snapshot);
    view.sound()?;
    let scheduled = view.compaction().revision;
    let progress = Progress::load(|key| snapshot.get(Family::Meta, key))?;
    Ok(Removal { scheduled, removed: progress.removed, is_under_way: progress.running.is_some() })
}

/// What a step has come to.
pub(crate) enum Step {
    /// There is more to do, after this many rows of History.
    More(usize),
    /// The base revision is durable in this engine, so the rows below it may go.
    Flushed(Arc<dyn Engine>),
    /// Some values of an earlier format were moved apart.
    Migrated,
    /// Nothing to do until the next compaction.
    Idle,
}

/// The background service: removes compacted rows, and builds fences where they are missed. One a store.
pub struct Compactor {
    shared: Arc<Shared>,
}

impl Mvcc {
    /// Removes what has been compacted, in a state without a running compactor. Blocks.
    pub(crate) fn finish_compaction(&self) -> Result<(), Error> {
        run_to_end(&self.shared)
    }

    /// Does one step of [`Mvcc::finish_compaction`]. Returns whether there was one.
    pub(crate) fn advance_compaction(&self) -> Result<bool, Error> {
        match step(&self.shared)? {
            Step::More(_) | Step::Migrated => Ok(true),
            Step::Flushed(engine) => remove(&self.shared, &engine).map(|()| true),
            Step::Idle => Ok(false),
        }
    }

    /// The service that removes compacted rows.
    #[must_use]
    pub fn compactor(&self) -> Compactor {
        Compactor { shared: self.shared.clone() }
    }

    /// Waits until rows that `revision` compacted are removed on this member, as `physical` asks for.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn physical_done(&self, revision: i64) {
        let mut removed = self.shared.removed.subscribe();
        // The sender lives in `self`, so the only end of this wait is the revision.
        if removed.wait_for(|removed| *removed >= revision).await.is_err() {
            tracing::debug!(revision, "mvcc: the store closed before a compaction was done");
        }
    }
}

impl Compactor {
    /// Removes what compactions leave, and builds fences, until `shutdown`.
    ///
    /// # Errors
    /// What ends the process.
    pub async fn run(self, shutdown: CancellationToken) -> Result<(), Error> {
        let metrics = self.shared.config.metrics.clone();
        let (mut begun, mut rows_since_pause) = (None, 0);
        loop {
            if self.shared.fences_wanted.swap(false, Ordering::AcqRel) {
                match self.blocking(build_fences).await {
                    Ok(true) => {}
                    Ok(false) => self.shared.fences_wanted.store(true, Ordering::Release),
                    // Counts do without them, and the engine reports its damage.
                    Err(error) => tracing::warn!(%error, "mvcc: failed to build the index for counts"),
                }
            }
            while self.shared.published().engine.is_backlogged(Family::Base) && !shutdown.is_cancelled() {
                tokio::time::sleep(BACKLOG_PAUSE).await;
            }
            let step_begun = Instant::now();
            let pause = match self.blocking(step).await {
                Ok(Step::More(rows)) => {
                    begun.get_or_insert(step_begun);
                    metrics.compaction_step.observe(millis(step_begun));
                    // Large values end a step early. The pause is for a number of rows, as in etcd.
                    rows_since_pause += rows;
                    if rows_since_pause < self.shared.config.compact_step_rows_max && !shutdown.is_cancelled() {
                        continue;
                    }
                    rows_since_pause = 0;
                    self.shared.config.compact_step_pause
                }
                Ok(Step::Flushed(engine)) => match self.blocking(move |shared| remove(shared, &engine)).await {
                    Ok(()) => {
                        let (begun, revision) = (begun.take().unwrap_or(step_begun), *self.shared.removed.borrow());
                        tracing::info!("compact-revision" = revision, took = ?begun.elapsed(), "finished scheduled compaction");
                        metrics.compaction.observe(millis(begun));
                        metrics.compaction_last.set(unix_seconds());
                        Duration::ZERO
                    }
                    Err(Error::Engine(engine::Error::NoSpace { .. })) => NO_SPACE_PAUSE,
                    Err(error) => return Err(error),
                },
                Ok(Step::Migrated) => self.shared.config.compact_step_pause,
                Ok(Step::Idle) => {
                    tokio::select! {
                        biased;
                        () = shutdown.cancelled() => return Ok(()),
                        () = self.shared.work_due.notified() => {}
                    }
                    Duration::ZERO
                }
                Err(Error::Engine(engine::Error::NoSpace { operation })) => {
                    tracing::warn!(operation, "mvcc: compaction failed because the disk is full; retrying");
                    NO_SPACE_PAUSE
                }
                Err(error) => return Err(error),
            };
            tokio::select! {
                biased;
                () = shutdown.cancelled() => return Ok(()),
                // Not in place of an event: the pause leaves disk and core to apply, as etcd's does.
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Shared) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let shared = self.shared.clone();
        match simulated::blocking(move || work(&shared)).await {
            Ok(done) => done,
            Err(stopped) if stopped.is_panic() => std::panic::resume_unwind(stopped.into_panic()),
            Err(_) => Err(Error::Engine(engine::Error::Io {
                operation: "compaction",
                reason: "the runtime is shutting down".to_owned(),
            })),
        }
    }
}

fn millis(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1e3
}

fn unix_seconds() -> i64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
}

/// Does the next piece of work, from what the engine says has been done.
pub(crate) fn step(shared: &Shared) -> Result<Step, Error> {
    let published = shared.published();
    let engine = &*published.engine;
    let snapshot = engine.snapshot();
    let view = View::at(&*snapshot);
    view.sound()?;
    let recorded = view.compaction();
    let mut progress = Progress::load(|key| snapshot.get(Family::Meta, key))?;
    let mut running = match progress.running {
        Some(running) => running,
        None if progress.removed < progress.base => {
            drop(snapshot);
            engine.flush()?;
            return Ok(Step::Flushed(published.engine.clone()));
        }
        None if recorded.revision > progress.base => {
            progress.next = Revision { main: progress.base.max(0), sub: 0 };
            stages::next(shared, &view, progress.base)?
        }
        None => return Ok(if apart::migrate(shared, engine, &view)? { Step::Migrated } else { Step::Idle }),
    };
    let since = Layout::load(|key| snapshot.get(Family::Meta, key))?.indexed_since();
    if !running.is_stage()
        && progress.next.main <= running.revision
        && since.is_some_and(|since| since <= running.revision)
    {
        running.ceiling = view.revision();
    }
    let checksum = match progress.running {
        // The history that a stage has removed is missing from the checksum.
        _ if running.is_stage() || progress.base > running.prior => None,
        None => Some(HistoryChecksum::new(&running)),
        Some(_) => HistoryChecksum::load(&*snapshot, running.revision, Some(progress.next))?,
    };
    let sorted = Sorted::up_to(&view, &progress, &running, checksum, shared.config.compact_step_rows_max)?;
    let mut batch = sorted.batch;
    stages::require_room(shared, &batch)?;
    if let Some(checksum) = sorted.checksum {
        checksum.save(sorted.next, &mut batch);
    }
    let done = sorted.next.is_none();
    match sorted.next {
        Some(next) => progress = Progress { running: Some(running), next, ..progress },
        None => progress = Progress { base: running.revision, running: None, ..progress },
    }
    progress.save(&mut batch);
    fail::fail_point!("compactBeforeCommitBatch");
    if done {
        fail::fail_point!("compactBeforeSetFinishedCompact");
    }
    {
        // A grave is looked at and taken in one hold: apply may be digging it anew.
        let _gate = shared.gate.lock().unwrap_or_else(PoisonError::into_inner);
        let held = Instant::now();
        let rows: Vec<Bytes> = sorted.graves.iter().map(|(row, _)| row.clone()).collect();
        for ((row, dug), now) in sorted.graves.iter().zip(engine.get_many(Family::Graves, &rows)?) {
            if now.map(|now| read_grave(row, &now)).transpose()?.is_some_and(|now| now.revision == *dug) {
                batch.delete(Family::Graves, row.clone());
            }
        }
        engine.write(batch)?;
        shared.reads.invalidate();
        shared.config.metrics.compaction_hold.observe(millis(held));
    }
    shared.config.metrics.compaction_versions.inc_by(sorted.removed);
    fail::fail_point!("compactAfterCommitBatch");
    if done {
        fail::fail_point!("compactAfterSetFinishedCompact");
    }
    Ok(Step::More(sorted.rows))
}

pub(super) fn base_row(revision: Revision) -> Bytes {
    Bytes::copy_from_slice(&schema::revision(revision.main, revision.sub))
}

/// Drops History below the base revision that is durable. Files go at once, so a crash must not bring back one that needs them.
pub(crate) fn remove(shared: &Shared, engine: &Arc<dyn Engine>) -> Result<(), Error> {
    let mut progress = Progress::load(|key| engine.get(Family::Meta, key))?;
    let durable = Progress::load(|key| engine.get_durable(Family::Meta, key))?.base;
    let kept_from = durable.max(0) + i64::from(planted::is(Bug::CompactedTooFar));
    let (from, to) = (schema::revision(0, 0), schema::revision(kept_from, 0));
    // The engine frees the disk when the open snapshots close. Closing the cached one first lets that happen at once; closing
    // it again below covers a read in between, whose snapshot would stay open for as long as the store is idle.
    shared.reads.invalidate();
    engine.drop_files(Family::History, &from, &to)?;
    let mut batch = Batch::default();
    progress.removed = progress.removed.max(durable);
    progress.save(&mut batch);
    engine.write(batch)?;
    engine.compact_soon(Family::History, &from, &to);
    engine.compress_soon();
    shared.reads.invalidate();
    if Arc::ptr_eq(&shared.published().engine, engine) {
        shared.removed.send_replace(progress.removed);
    }
    Ok(())
}

/// Does all there is to do; for tests and tools, where nobody reads beside it.
///
/// # Errors
/// What ends the process.
pub(crate) fn run_to_end(shared: &Shared) -> Result<(), Error> {
    loop {
        match step(shared)? {
            Step::More(_) | Step::Migrated => {}
            Step::Flushed(engine) => remove(shared, &engine)?,
            Step::Idle => return Ok(()),
        }
    }
}
