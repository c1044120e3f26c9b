//! The writer: the single hand that changes the store, one group at a time.
//!
//! A group is everything that one log entry (or several) asks for, command by command, each its own revision, and reaches the
//! engine as one batch with whatever apply adds to it. Commands see what earlier ones of the group did.
//! Promises: the outcome is a function of the log alone, whatever is cached here and however far removal of compacted rows
//! has come on this member. A refused command changes nothing.
//! Does not: wait for anybody but the engine's write.
//! Source: etcd `server/storage/mvcc/kvstore_txn.go`, `server/etcdserver/txn/{put,delete,txn}.go`.

use std::cell::OnceCell;
use std::mem;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use fairlead_proto::encoded;
use fairlead_proto::served::etcdserverpb as pb;
use fairlead_proto::served::etcdserverpb::request_op::Request;
use fairlead_proto::served::etcdserverpb::response_op::Response;

use super::cost::Held;
use super::count::Counting;
use super::error::Error;
use super::fence::{Fenced, count_change};
use super::header_cache::HeaderCache;
use super::jumps::Jumps;
use super::key_range::KeyRange;
use super::layout::Layout;
use super::live::Live as _;
use super::overlay::{Overlaid, Overlay};
use super::record::KeyValue;
use super::revision::{FIRST_REVISION, State};
use super::size::Account;
use super::store::{Published, Shared};
use super::txn;
use super::view::View;
use crate::base::planted::{self, Bug};
use crate::base::simulated;
use crate::state::command::Refusal;
use crate::state::watch::{Event, RevisionEvents};
use crate::storage::engine::{self, Batch, Engine, Family, Op, Snapshot, schema};

/// A command's answer, or why it changed nothing; the outer error ends the process.
pub(crate) type Answer<T> = Result<Result<T, Refusal>, Error>;

/// The single writer's half of the store, owned by apply.
pub struct Writer {
    pub(crate) shared: Arc<Shared>,
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) state: State,
    pub(crate) headers: HeaderCache,
    pub(crate) layout: Layout,
}

impl Writer {
    /// Begins a group. One dropped without a commit leaves no trace.
    pub fn begin(&mut self) -> Group<'_> {
        self.shared.bulk_deletes.store(0, Ordering::Relaxed);
        fail::fail_point!("beforeStartDBTxn");
        Group {
            shared: &self.shared,
            engine: &*self.engine,
            snapshot: OnceCell::new(),
            fenced: OnceCell::new(),
            committed: &mut self.state,
            headers: &mut self.headers,
            headers_are_ahead: false,
            group: Changes { layout: self.layout, ..Changes::default() },
            committed_layout: &mut self.layout,
        }
        .started()
    }

    /// The revision after the last commit.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.state.revision
    }
}

/// What a group has done so far.
#[derive(Default)]
pub(crate) struct Changes {
    pub batch: Batch,
    pub overlay: Overlay,
    pub state: Option<State>,
    pub layout: Layout,
    /// Closed revisions. The end of a jump is one without events.
    pub events: Vec<RevisionEvents>,
    /// (written, live) of the size account after each of them.
    pub accounts: Vec<(i64, i64)>,
    /// Changes of the revision that is being made.
    pub open: Vec<Event>,
    /// See [`Group::set_responds`].
    pub omits_reads: bool,
    pub held: Held,
    /// Set if the group has made a jump.
    pub jumps: Option<Jumps>,
}

/// Commands applied together.
pub struct Group<'w> {
    pub(crate) shared: &'w Shared,
    pub(crate) engine: &'w dyn Engine,
    pub(crate) snapshot: OnceCell<Box<dyn Snapshot + 'w>>,
    /// The fences, and the revision up to which they hold. Only this group can move it on.
    fenced: OnceCell<Option<(i64, Arc<Fenced>)>>,
    pub(crate) committed: &'w mut State,
    committed_layout: &'w mut Layout,
    pub(crate) headers: &'w mut HeaderCache,
    /// The cache knows changes that are not committed.
    pub(crate) headers_are_ahead: bool,
    pub(crate) group: Changes,
}

impl<'w> Group<'w> {
    fn started(mut self) -> Self {
        self.group.state = Some(*self.committed);
        fail::fail_point!("afterStartDBTxn");
        self
    }

    /// The revision after the last change.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.state().revision
    }

    /// The compact revision after the last change.
    #[must_use]
    pub fn compact_revision(&self) -> i64 {
        self.state().compaction.revision
    }

    /// The size account after the last change.
    #[must_use]
    pub fn sizes(&self) -> super::Sizes {
        self.state().account.sizes()
    }

    /// What goes to the engine with the group: apply adds its own records.
    pub fn batch(&mut self) -> &mut Batch {
        &mut self.group.batch
    }

    /// Notes that this group raises the cluster version.
    pub(crate) fn cluster_version_raised(&mut self, version: u32) {
        let revision = self.revision();
        self.group.layout.raise(version, revision, &mut self.group.batch);
    }

    /// Puts a key.
    ///
    /// # Errors
    /// What ends the process.
    pub fn put(&mut self, r: &pb::PutRequest, lease_exists: &dyn Fn(i64) -> bool) -> Answer<pb::PutResponse> {
        if r.lease != 0 && !lease_exists(r.lease) {
            return Ok(Err(Refusal::LeaseNotFound));
        }
        let response = self.put_one(r)?;
        self.close_revision();
        Ok(response)
    }

    /// Deletes a key or a range.
    ///
    /// # Errors
    /// What ends the process.
    pub fn delete_range(&mut self, r: &pb::DeleteRangeRequest) -> Answer<pb::DeleteRangeResponse> {
        let response = self.delete_keys(r)?;
        self.close_revision();
        Ok(Ok(response))
    }

    /// Runs a transaction. Headers within are filled, the outer one is not.
    ///
    /// # Errors
    /// What ends the process.
    pub fn txn(&mut self, r: &pb::TxnRequest, lease_exists: &dyn Fn(i64) -> bool) -> Answer<pb::TxnResponse> {
        let path = {
            let before = self.overlaid();
            let path = txn::decide(&before, r)?;
            if let Err(refusal) = txn::check_puts(&before, r, &path, lease_exists)? {
                return Ok(Err(refusal));
            }
            if let Err(error) = txn::check_ranges(&before, r, &path) {
                return Ok(Err(error.into_refusal()?));
            }
            path
        };
        let response = self.run(r, &mut path.into_iter(), &mut txn::Room::new(self.state().account.live))?;
        self.close_revision();
        Ok(Ok(response))
    }

    /// Deletes all keys attached to `lease`, in their order, in one revision, and says how many there were. The lease's own
    /// record is apply's.
    ///
    /// # Errors
    /// What ends the process.
    pub fn revoke(&mut self, lease: i64) -> Result<i64, Error> {
        // Counted as they are found, because the scan alone can outlast an election timeout.
        let committed = self.view().lease_keys_while(lease, b"", &mut || {
            self.shared.bulk_deletes.fetch_add(1, Ordering::Relaxed);
            true
        })?;
        let counted = committed.len();
        let keys = self.with_changes(lease, committed);
        self.shared.bulk_deletes.fetch_add(keys.len().saturating_sub(counted), Ordering::Relaxed);
        self.delete_attached(lease, &keys)?;
        self.close_revision();
        Ok(i64::try_from(keys.len()).unwrap_or(i64::MAX))
    }

    /// The committed `keys` of `lease`, as this group has changed them.
    fn with_changes(&self, lease: i64, mut keys: Vec<Bytes>) -> Vec<Bytes> {
        keys.retain(|key| self.group.overlay.last(key).is_none());
        keys.extend(self.group.overlay.attached_to(lease).cloned());
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// Records a compaction: rows that `revision` does not need are invisible from here on, and removed in the background.
    ///
    /// # Errors
    /// What ends the process.
    pub fn compact(&mut self, revision: i64) -> Answer<()> {
        let state = *self.state();
        let jumps = self.overlaid().jumps()?;
        if revision <= state.compaction.revision || jumps.skips(revision) {
            return Ok(Err(Refusal::Compacted));
        }
        if revision > state.revision {
            return Ok(Err(Refusal::FutureRevision));
        }
        fail::fail_point!("compactBeforeCommitScheduledCompact");
        let (written, live) = self.account_at(jumps.origin(revision))?;
        let state = self.state_mut();
        state.compaction =
            super::revision::Compaction { revision, ceiling: state.revision, prior: state.compaction.revision };
        state.account.compact(written, live);
        Ok(Ok(()))
    }

    /// Writes the group, publishes its revision, and returns its events for the hub.
    ///
    /// # Errors
    /// What ends the process: the engine's state is unknown then.
    pub fn commit(self) -> Result<Vec<RevisionEvents>, engine::Error> {
        self.commit_retrying(&mut || false)
    }

    /// Like [`Group::commit`]. While the disk is full, the write is repeated as long as `retry` returns `true`.
    pub(crate) fn commit_retrying(
        mut self,
        retry: &mut dyn FnMut() -> bool,
    ) -> Result<Vec<RevisionEvents>, engine::Error> {
        debug_assert!(self.group.open.is_empty(), "every command closes its revision");
        fail::fail_point!("beforeCommit");
        let defragmented = self.shared.take_defragmented();
        let state = self.state_mut();
        if defragmented {
            state.account.defragment();
        }
        let state = *state;
        let mut batch = mem::take(&mut self.group.batch);
        fail::fail_point!("commitBeforePreCommitHook");
        if state != *self.committed {
            batch.put(Family::Meta, schema::META_MVCC, state.encode());
        }
        fail::fail_point!("commitAfterPreCommitHook");
        if !batch.ops.is_empty() {
            while let Err(error) = self.write(&batch, state.revision) {
                if !matches!(error, engine::Error::NoSpace { .. }) || !retry() {
                    return Err(error);
                }
            }
        }
        fail::fail_point!("afterCommit");
        let last_closed = self.group.events.last().map_or(self.committed.revision, |closed| closed.revision);
        assert_eq!(state.revision, last_closed, "each revision has its events");
        if let Some(jumps) = self.group.jumps.take() {
            self.shared.publish_jumps(jumps);
        }
        let compacted = state.compaction != self.committed.compaction;
        *self.committed = state;
        let is_new_format = mem::replace(self.committed_layout, self.group.layout) != self.group.layout;
        self.headers_are_ahead = false;
        fail::fail_point!("beforeWritebackBuf");
        self.shared.publish(&state, compacted || is_new_format);
        fail::fail_point!("afterWritebackBuf");
        if compacted {
            fail::fail_point!("compactAfterCommitScheduledCompact");
        }
        Ok(mem::take(&mut self.group.events))
    }

    /// Writes the batch, measured: some tens of nanoseconds for a group.
    fn write(&self, batch: &Batch, revision: i64) -> Result<(), engine::Error> {
        let metrics = &self.shared.config.metrics;
        let begun = Instant::now();
        // Against removal's look at a grave before it takes it, and against new fences; readers never touch this.
        let _gate = self.shared.gate.lock().unwrap_or_else(PoisonError::into_inner);
        let admitted = Instant::now();
        if simulated::here() {
            // The engine in memory copies each family that is written beside an open snapshot.
            self.shared.reads.invalidate();
        }
        if planted::is(Bug::AppliedApart) {
            write_in_two(self.engine, batch.clone())?;
        } else {
            self.engine.write_borrowed(batch)?;
        }
        let written = Instant::now();
        self.keep_fences(revision)?;
        self.shared.reads.invalidate();
        let ended = Instant::now();
        metrics.commit_wait.observe((admitted - begun).as_secs_f64());
        metrics.commit_write.observe((written - admitted).as_secs_f64());
        metrics.commit_count.observe((ended - written).as_secs_f64());
        metrics.commit.observe((ended - begun).as_secs_f64());
        Ok(())
    }

    pub(crate) fn state(&self) -> &State {
        self.group.state.as_ref().expect("a group starts with a state")
    }

    pub(crate) fn state_mut(&mut self) -> &mut State {
        self.group.state.as_mut().expect("a group starts with a state")
    }

    /// What was committed before the group, under the group's compact revision.
    pub(crate) fn view(&self) -> View<'_> {
        let snapshot = self.snapshot.get_or_init(|| self.engine.snapshot());
        View::new(&**snapshot, State { revision: self.committed.revision, ..*self.state() })
    }

    /// The store as the next command, or the rest of a transaction, sees it.
    pub(crate) fn overlaid(&self) -> Overlaid<'_> {
        let revision = self.state().revision + i64::from(!self.group.open.is_empty());
        let jumps = self.group.jumps.as_ref();
        let fenced =
            self.fenced.get_or_init(|| self.shared.published().fenced.clone().map(|it| (it.valid_through(), it)));
        let below = self.view().counting_with(Counting { shared: self.shared, fenced: fenced.as_ref() });
        Overlaid { below, overlay: &self.group.overlay, headers: self.headers, jumps, revision }
    }

    fn run(
        &mut self,
        r: &pb::TxnRequest,
        path: &mut dyn Iterator<Item = bool>,
        room: &mut txn::Room,
    ) -> Result<pb::TxnResponse, Error> {
        let succeeded = path.next().expect("the path has one choice for each transaction on it");
        let mut responses = Vec::new();
        for op in txn::branch(r, succeeded) {
            let response = match &op.request {
                Some(Request::RequestRange(_)) if self.group.omits_reads => None,
                Some(Request::RequestRange(range)) => {
                    let response = room.answer_range(&self.overlaid(), range)?;
                    self.group.held.add_records(&response.kvs);
                    Some(Response::ResponseRange(response))
                }
                Some(Request::RequestPut(put)) => {
                    let mut response = self.put_one(put)?.unwrap_or_default();
                    response.header = Some(txn::header_at(self.revision() + 1));
                    Some(Response::ResponsePut(response))
                }
                Some(Request::RequestDeleteRange(delete)) => {
                    let mut response = self.delete_keys(delete)?;
                    let changed = i64::from(!self.group.open.is_empty());
                    response.header = Some(txn::header_at(self.revision() + changed));
                    Some(Response::ResponseDeleteRange(response))
                }
                Some(Request::RequestTxn(inner)) => {
                    Some(Response::ResponseTxn(txn::with_empty_header(self.run(inner, path, room)?)))
                }
                None => None,
            };
            responses.push(pb::ResponseOp { response });
        }
        Ok(pb::TxnResponse { header: None, succeeded, responses })
    }

    fn put_one(&mut self, r: &pb::PutRequest) -> Answer<pb::PutResponse> {
        let with_kv = r.prev_kv && !self.group.omits_reads;
        let reads = with_kv || r.ignore_value || r.ignore_lease;
        let prior = self.prior(&r.key, reads)?;
        let before = prior.kv().cloned();
        let (mut value, mut lease) = (&r.value[..], r.lease);
        if r.ignore_value || r.ignore_lease {
            let Some(before) = &before else { return Ok(Err(Refusal::KeyNotFound)) };
            let read = KeyValue::read(before).ok_or_else(|| Error::undecodable(Family::Latest, &r.key))?;
            value = if r.ignore_value { read.value } else { value };
            lease = if r.ignore_lease { read.lease } else { lease };
        }
        self.write_put(&r.key, value, lease, prior);
        let prev_kv = before.filter(|_| with_kv).map(encoded::KeyValue);
        self.group.held.add_records(prev_kv.as_slice());
        Ok(Ok(pb::PutResponse { header: None, prev_kv }))
    }

    fn delete_keys(&mut self, r: &pb::DeleteRangeRequest) -> Result<pb::DeleteRangeResponse, Error> {
        let (keys, with_kv) = (KeyRange::new(&r.key, &r.range_end), r.prev_kv && !self.group.omits_reads);
        let removed = match &keys {
            KeyRange::One(key) => self.delete_one(key, with_kv)?.into_iter().collect(),
            KeyRange::Span(..) => self.delete_span(&keys, with_kv)?,
        };
        let deleted = i64::try_from(removed.len()).unwrap_or(i64::MAX);
        let prev_kvs: Vec<_> = removed.into_iter().flatten().map(encoded::KeyValue).collect();
        self.group.held.add_records(&prev_kvs);
        Ok(pb::DeleteRangeResponse { header: None, deleted, prev_kvs })
    }

    /// Ends the revision of a command that changed something.
    fn close_revision(&mut self) {
        if self.group.open.is_empty() {
            return;
        }
        let events = mem::take(&mut self.group.open);
        let state = self.state_mut();
        state.revision += 1;
        let revision = state.revision;
        let Account { written, live, .. } = state.account;
        self.group.accounts.push((written, live));
        self.group.events.push(RevisionEvents { revision, events });
    }

    /// Publishes fences that know of the group.
    fn keep_fences(&self, revision: i64) -> Result<(), engine::Error> {
        let published = self.shared.published();
        let events = || self.group.events.iter().flat_map(|revision| &revision.events);
        let Some(fenced) = &published.fenced else {
            self.shared.applied_without_fences(events().count(), self.state().keys.unwrap_or(0));
            return Ok(());
        };
        if !events().any(|event| count_change(event.kind).is_some()) {
            fenced.still_valid(revision);
            return Ok(());
        }
        let (mut fences, mut touched) = (fenced.fences.clone(), Vec::new());
        fences.count_events(&self.group.events, &mut touched);
        fences.rebalance(&touched, || self.engine.snapshot())?;
        let fenced = Some(Arc::new(Fenced::new(fences, revision)));
        self.shared.update_published(|now| Published { engine: now.engine.clone(), fenced });
        Ok(())
    }

    /// (written, live) of the size account after `revision`.
    fn account_at(&self, revision: i64) -> Result<(i64, i64), Error> {
        if revision <= FIRST_REVISION {
            return Ok((0, 0));
        }
        if let Ok(closed) = self.group.events.binary_search_by_key(&revision, |closed| closed.revision) {
            return Ok(self.group.accounts[closed]);
        }
        let State { compaction, account, .. } = *self.state();
        if revision == self.committed.revision {
            return Ok((self.committed.account.written, self.committed.account.live));
        }
        // A jump may begin at a revision whose rows are gone.
        if revision <= compaction.revision {
            return Ok((account.compact_written, account.compact_live));
        }
        self.view().account_at(revision)
    }
}

impl Drop for Group<'_> {
    fn drop(&mut self) {
        if self.headers_are_ahead {
            self.headers.clear();
        }
    }
}

/// What is applied, and how far that is.
fn write_in_two(engine: &dyn Engine, batch: Batch) -> Result<(), engine::Error> {
    // The table of batches says how far too. Written with the data, it would make a replay skip clients' writes.
    let is_position = |key: &[u8]| key == schema::META_APPLIED || key.starts_with(crate::storage::meta::BATCHES);
    let is_applied = |op: &Op| matches!(op, Op::Put(Family::Meta, key, _) if is_position(key));
    let (applied, rest) = batch.ops.into_iter().partition(is_applied);
    engine.write(Batch { ops: rest })?;
    engine.write(Batch { ops: applied })
}
