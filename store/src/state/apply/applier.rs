//! The applier: takes entries in log order, changes the state in one batch per group, and tells the watch hub.
//!
//! ```text
//! entry ─▶ commands ─▶ mvcc group ─┐
//!                 └──▶ leases, members, alarms ─┴─▶ one batch with the applied id ─▶ engine ─▶ tables, hub, answers
//! ```
//! Promises: a function of the log alone (no clock, no random number, no local quota or compaction progress decides what a
//! command does); an invalid command is an answer, a broken engine ends the process. Does not: know openraft.

mod jumps;
mod tables;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fairlead_proto::served::etcdserverpb as pb;

pub use self::tables::Tables;
use super::batches::{Batches, Tracked};
use super::proposal::{Answer, Proposal, Reply};
use super::requests::{self, Attempt, Kept, Requests};
use super::stopwatch::Stopwatch;
use super::tally::{self, Tally};
use super::{entry, fence};
use crate::base::metrics::Metrics;
use crate::base::planted::{self, Bug};
use crate::state::alarm;
use crate::state::auth::{self, Auth, Identity};
use crate::state::command::{self, BatchId, Command, Outcome, Refusal};
use crate::state::lease;
use crate::state::member::{self, Members, version};
use crate::state::mvcc::{self, Group, Mvcc, Writer};
use crate::state::watch::{Hub, RevisionEvents};
use crate::storage::engine::{self, Batch, Engine, Family};
use crate::storage::meta;

/// What ends the member: the state cannot be written, or an entry cannot be understood.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The engine failed.
    #[error(transparent)]
    Engine(#[from] engine::Error),
    /// The MVCC store found its own records broken.
    #[error(transparent)]
    Mvcc(#[from] mvcc::Error),
    /// The entry is from a newer binary, or corrupt.
    #[error("entry {index} of term {term} cannot be applied")]
    Command {
        /// Its term.
        term: u64,
        /// Its index.
        index: u64,
        /// What is wrong with it.
        #[source]
        source: command::Error,
    },
    /// A table could not be loaded from the state.
    #[error("failed to load {what} from the database: {reason}")]
    Load {
        /// Which table.
        what: &'static str,
        /// Why.
        reason: String,
    },
}

/// Rejects a cluster version that is newer than this binary: the log may hold entries that it cannot apply.
fn supported(cluster_version: u32) -> Result<u32, Error> {
    if cluster_version <= version::CURRENT {
        return Ok(cluster_version);
    }
    let reason = format!("it is {cluster_version} and this binary has version {}; start a newer one", version::CURRENT);
    Err(Error::Load { what: "the cluster version", reason })
}

fn load_auth(auth: &Auth, engine: &dyn Engine) -> Result<(), Error> {
    auth.reload(&*engine.snapshot()).map_err(|reason| Error::Load { what: "users and roles", reason })
}

fn loaded<'a>(batches: &'a mut Option<Batches>, group: &Group<'_>) -> Result<&'a mut Batches, Error> {
    Ok(match batches {
        Some(batches) => batches,
        unloaded => unloaded.insert(Batches::load(group.view().snapshot())?),
    })
}

/// One entry's answers, for the member that proposed it.
pub type Answers = (BatchId, Vec<Result<Outcome, Refusal>>);

/// The single writer.
pub struct Applier {
    writer: Writer,
    mvcc: Mvcc,
    tables: Tables,
    hub: Hub,
    tally: Tally,
    slow: Duration,
    published: Published,
    auth: Auth,
    /// Loaded when an entry first needs it.
    requests: Option<Requests>,
    /// Likewise.
    batches: Option<Batches>,
}

/// Called for each member that publishes itself: id and incarnation.
pub(crate) type Published = Box<dyn Fn(u64, u64) + Send + Sync>;

impl Applier {
    /// The writer of `mvcc`, its tables, and the hub that hears of changes. A group that takes longer than `slow` is logged
    /// (`--warning-apply-duration`).
    pub fn new(
        mvcc: Mvcc,
        writer: Writer,
        tables: Tables,
        hub: Hub,
        metrics: &Metrics,
        slow: Duration,
        published: Published,
    ) -> Applier {
        tables.writers.restart(mvcc.revision());
        let (tally, auth) = (Tally::new(metrics), Auth::default());
        Applier { writer, mvcc, tables, hub, tally, slow, published, auth, requests: None, batches: None }
    }

    /// Keeps `auth` equal to the state, from which it is loaded now.
    pub(crate) fn with_auth(self, auth: Auth, engine: &dyn Engine) -> Result<Applier, Error> {
        load_auth(&auth, engine)?;
        Ok(Applier { auth, ..self })
    }

    pub(crate) fn hub(&self) -> &Hub {
        &self.hub
    }

    /// Starts a group of entries that take effect together.
    pub fn begin(&mut self) -> Applying<'_> {
        let Applier { writer, tables, hub, tally, slow, published, auth, requests, batches, .. } = self;
        let watch = Stopwatch::start(*slow);
        Applying { group: writer.begin(), tables, hub, tally, watch, published, auth, requests, batches }
    }

    /// Takes over a state that was installed as a snapshot: counters, tables and caches are read from it, and watchers go
    /// on from their own next revision.
    ///
    /// # Errors
    /// [`Error`]; the member must end.
    pub(crate) fn replace_engine(&mut self, engine: Arc<dyn Engine>) -> Result<(), Error> {
        fail::fail_point!("applyAfterOpenSnapshot");
        // First, so that the new data is never read with the old permissions.
        if !planted::is(Bug::AuthNotReloaded) {
            load_auth(&self.auth, &*engine)?;
        }
        self.mvcc.replace_engine(&mut self.writer, Arc::clone(&engine))?;
        self.tables.reload(&*engine)?;
        self.tables.writers.restart(self.mvcc.revision());
        (self.requests, self.batches) = (None, None);
        for (member, incarnation) in meta::incarnations(&*engine.snapshot())? {
            (self.published)(member, incarnation);
        }
        self.hub.rebase(self.mvcc.revision());
        Ok(())
    }
}

/// A group being applied; dropping it without commit leaves the state as it was, but not the tables: the member must end.
pub struct Applying<'a> {
    group: Group<'a>,
    tables: &'a Tables,
    hub: &'a Hub,
    tally: &'a Tally,
    watch: Stopwatch,
    published: &'a Published,
    auth: &'a Auth,
    requests: &'a mut Option<Requests>,
    batches: &'a mut Option<Batches>,
}

impl Applying<'_> {
    /// Applies one entry's commands.
    ///
    /// # Errors
    /// [`Error`]; the member must end.
    pub fn entry(&mut self, term: u64, index: u64, body: Bytes) -> Result<Answers, Error> {
        let (id, replies) = self.proposals(term, index, body)?;
        Ok((id, replies.into_iter().filter_map(Reply::into_outcome).collect()))
    }

    /// Applies an entry for which no client waits here, without reading its ranges and `prev_kv`. Returns the revision after it.
    pub(crate) fn without_replies(&mut self, term: u64, index: u64, body: Bytes) -> Result<i64, Error> {
        self.group.set_responds(false);
        let applied = self.proposals(term, index, body);
        self.group.set_responds(true);
        applied.map(|_| self.group.revision())
    }

    /// Whether the group is to be written before the next entry. An entry is never split: a replay would skip its rest.
    pub(crate) fn is_full(&mut self) -> bool {
        self.group.is_full()
    }

    /// Applies one entry's proposals. A batch that is skipped has no replies.
    pub(crate) fn proposals(&mut self, term: u64, index: u64, mut body: Bytes) -> Result<(BatchId, Vec<Reply>), Error> {
        fail::fail_point!("beforeApplyOneEntryNormal");
        let bad = |source| Error::Command { term, index, source };
        if let Some(tracked) = Tracked::of(&body) {
            let batches = loaded(self.batches, &self.group)?;
            if !batches.admit(tracked, index, self.group.batch()) {
                tracing::info!(target: "apply", index, "skipped a batch of writes that was sent again");
                return Ok((tracked.id, Vec::new()));
            }
        }
        let (id, count) = command::decode_header(&mut body).map_err(bad)?;
        let mut answers = Vec::with_capacity(count.min(4096) as usize);
        for _ in 0..count {
            let answer = match Proposal::decode(&mut body).map_err(bad)? {
                proposal if self.tables.members.fence().is_set() && !fence::admits(&proposal) => Answer::Fenced,
                Proposal::Fence(next) => self.fence(next, index)?,
                Proposal::Jump(jump) => self.jump(jump)?,
                Proposal::Command(command) => self.command_of(None, None, term, command)?,
                Proposal::Stamped(identity, command) => self.command_of(Some(identity), None, term, command)?,
                Proposal::Once(id, identity, command) => {
                    let attempt = Attempt::new(id, identity.as_ref(), index);
                    self.command_of(identity, Some(attempt), term, command)?
                }
                Proposal::Auth(change) => {
                    let operation = change.name();
                    let answer = self.auth.apply(change, index, self.group.batch());
                    self.tally.auth_took(operation, answer.is_ok(), self.watch.lap());
                    Answer::Auth(answer)
                }
                Proposal::Cluster(change) => {
                    Answer::Cluster(member::apply(change, &self.tables.members, self.group.batch()))
                }
            };
            answers.push(Reply { revision: self.group.revision(), index, answer });
        }
        Tracked::take(&mut body);
        super::stamp::Stamp::take(&mut body);
        if let Some(raised) = entry::cluster_version(body).map_err(bad)? {
            self.raise_cluster_version(supported(raised)?, id);
        }
        Ok((id, answers))
    }

    /// Whether [`Applying::proposals`] would skip this entry.
    pub(crate) fn skips(&mut self, entry: &Bytes) -> Result<bool, Error> {
        let Some(tracked) = Tracked::of(entry) else { return Ok(false) };
        Ok(loaded(self.batches, &self.group)?.skips(tracked))
    }

    fn raise_cluster_version(&mut self, version: u32, id: BatchId) {
        if version > self.tables.members.cluster_version() {
            let record = Bytes::copy_from_slice(&version.to_be_bytes());
            self.group.batch().put(Family::Meta, Bytes::from_static(meta::CLUSTER_VERSION), record);
            self.tables.members.set_cluster_version(version);
            if version >= version::REQUEST_IDS && self.tables.members.request_epoch().is_none() {
                // The proposer's boot number is random.
                let epoch = id.boot.max(1);
                self.group.batch().put(Family::Meta, requests::EPOCH, epoch.to_be_bytes().to_vec());
                self.tables.members.set_request_epoch(epoch);
            }
            self.group.cluster_version_raised(version);
            tracing::info!(target: "apply", version, "raised the cluster version");
        }
    }

    /// The table of members and the group's batch, for what a membership entry changes.
    pub(crate) fn members(&mut self) -> (&Members, &mut Batch) {
        (&self.tables.members, self.group.batch())
    }

    /// Notes a membership that an entry has set.
    pub fn membership(&mut self, record: Bytes) {
        self.group.batch().put(Family::Meta, Bytes::from_static(meta::MEMBERSHIP), record);
    }

    /// Writes everything, with the last entry's id, and tells the watchers.
    ///
    /// # Errors
    /// [`Error::Engine`]; the member must end.
    pub fn commit(self, term: u64, index: u64) -> Result<(), Error> {
        let hub = self.hub;
        let events = self.write(term, index, &mut || false)?;
        if !events.is_empty() {
            hub.publish(events);
        }
        Ok(())
    }

    /// Writes everything, with the last entry's id, and returns the events that the caller must publish to the hub. While
    /// the disk is full, the write is repeated as long as `retry` returns `true`.
    pub(crate) fn write(
        mut self,
        term: u64,
        index: u64,
        retry: &mut dyn FnMut() -> bool,
    ) -> Result<Vec<RevisionEvents>, Error> {
        let applied = meta::encode_applied(term, index);
        self.group.batch().put(Family::Meta, Bytes::from_static(meta::APPLIED), applied);
        let events = self.group.commit_retrying(retry)?;
        self.tables.writers.note(&events);
        self.watch.stop(self.tally, index);
        Ok(events)
    }

    /// Applies a command if its user may run it, and its request ID allows it.
    fn command_of(
        &mut self,
        identity: Option<Identity>,
        attempt: Option<Attempt>,
        term: u64,
        command: Command,
    ) -> Result<Answer, Error> {
        if let Some(denial) = self.denial(identity, &command)? {
            return Ok(Answer::Denied(denial));
        }
        if let Some(attempt) = attempt {
            let requests = match &mut *self.requests {
                Some(requests) => requests,
                unloaded => unloaded.insert(Requests::load(self.group.view().snapshot())?),
            };
            if let Some(skipped) = requests.skip(attempt) {
                return Ok(Answer::Skipped(skipped));
            }
        }
        let operation = tally::operation(&command);
        let outcome = self.command(term, &command)?;
        if let Some((attempt, requests)) = attempt.zip(self.requests.as_mut()) {
            requests.record(attempt, self.group.revision(), Kept::of(&command, &outcome), self.group.batch());
        }
        self.tally.took(operation, &outcome, self.watch.lap());
        Ok(Answer::Command(outcome))
    }

    fn denial(&self, identity: Option<Identity>, command: &Command) -> Result<Option<auth::Error>, Error> {
        if !self.auth.is_enabled() {
            return Ok(None);
        }
        let access = self.auth.access_of(identity);
        let leases = match access.command(command) {
            Ok(leases) => leases,
            Err(denial) => return Ok(Some(denial)),
        };
        let next_denied = |key: &Bytes| access.first_unwritable(key).unwrap_or_else(|_| Some(key.clone()));
        for lease in leases {
            if let Err(denial) = access.write_keys(self.group.find_lease_key(lease, &next_denied)?.as_slice()) {
                return Ok(Some(denial));
            }
        }
        Ok(None)
    }

    fn command(&mut self, term: u64, command: &Command) -> Result<Result<Outcome, Refusal>, Error> {
        if let Some(refusal) = self.refuse(command) {
            return Ok(Err(refusal));
        }
        let lessor = &self.tables.lessor;
        let exists = |id: i64| lessor.lock().expect("no holder panics").exists(id);
        Ok(match command {
            Command::Put(put) => self.group.put(put, &exists)?.inspect(|_| self.tally.put(put)).map(Outcome::Put),
            Command::DeleteRange(delete) => {
                let response = self.group.delete_range(delete)?;
                response.inspect(|_| self.tally.delete()).map(Outcome::DeleteRange)
            }
            Command::Txn(txn) => {
                let response = self.group.txn(txn, &exists)?;
                response.inspect(|response| self.tally.txn(txn, response)).map(Outcome::Txn)
            }
            Command::Compact(compact) => self.group.compact(compact.revision)?.map(|()| Outcome::Compact),
            Command::LeaseGrant(grant) => self.lease_grant(grant),
            Command::LeaseRevoke(revoke) => self.lease_revoke(revoke.id)?,
            // A leader that was deposed meanwhile may not have seen a renewal: what it found expired does not count.
            Command::LeaseExpire { term: found_in, .. } if !lease::expiry_counts(*found_in, term) => {
                Ok(Outcome::LeaseRevoke)
            }
            Command::LeaseExpire { id, .. } => self.lease_revoke(*id)?,
            Command::LeaseCheckpoint(checkpoint) => self.lease_checkpoint(checkpoint),
            Command::Alarm(alarm) => Ok(Outcome::Alarm(self.alarm(alarm))),
            Command::MemberPublish { member, incarnation } => self.member_publish(member.clone(), *incarnation),
        })
    }

    /// What an active alarm refuses.
    fn refuse(&self, command: &Command) -> Option<Refusal> {
        let alarms = &self.tables.alarms;
        if alarms.corrupt() && !matches!(command, Command::Alarm(_) | Command::MemberPublish { .. }) {
            return Some(Refusal::Corrupt);
        }
        let grows = match command {
            Command::Put(_) | Command::LeaseGrant(_) => true,
            Command::Txn(txn) => crate::state::quota::txn_cost(txn) > 0,
            _ => false,
        };
        (grows && alarms.no_space()).then_some(Refusal::NoSpace)
    }

    fn lease_grant(&mut self, grant: &pb::LeaseGrantRequest) -> Result<Outcome, Refusal> {
        let mut lessor = self.tables.lessor.lock().expect("no holder panics");
        if !lessor.grant(grant.id, grant.ttl, tokio::time::Instant::now()) {
            return Err(Refusal::LeaseExists);
        }
        let (key, value) = lease::record(grant.id, grant.ttl, 0);
        self.group.batch().put(Family::Leases, key, value);
        self.tally.lease_granted(grant.ttl);
        Ok(Outcome::LeaseGrant { id: grant.id, ttl: grant.ttl })
    }

    fn lease_revoke(&mut self, id: i64) -> Result<Result<Outcome, Refusal>, Error> {
        if !self.tables.lessor.lock().expect("no holder panics").revoke(id) {
            return Ok(Err(Refusal::LeaseNotFound));
        }
        self.tally.lease_revoked(self.group.revoke(id)?);
        self.group.batch().delete(Family::Leases, lease::key(id));
        Ok(Ok(Outcome::LeaseRevoke))
    }

    fn lease_checkpoint(&mut self, request: &pb::LeaseCheckpointRequest) -> Result<Outcome, Refusal> {
        let mut lessor = self.tables.lessor.lock().expect("no holder panics");
        for checkpoint in &request.checkpoints {
            if let Some(granted) = lessor.checkpointed(checkpoint.id, checkpoint.remaining_ttl) {
                let (key, value) = lease::record(checkpoint.id, granted, checkpoint.remaining_ttl);
                self.group.batch().put(Family::Leases, key, value);
            }
        }
        Ok(Outcome::LeaseCheckpoint)
    }

    fn alarm(&mut self, request: &pb::AlarmRequest) -> Vec<pb::AlarmMember> {
        let (alarms, kind) = (&self.tables.alarms, request.alarm());
        let member = request.member_id;
        let key = alarm::key(member, kind);
        let changed = match request.action() {
            pb::alarm_request::AlarmAction::Get => false,
            pb::alarm_request::AlarmAction::Activate => {
                self.group.batch().put(Family::Alarms, key, Bytes::new());
                alarms.activate(member, kind);
                // etcd answers an activation with the alarm, also when it was active already.
                true
            }
            pb::alarm_request::AlarmAction::Deactivate => {
                self.group.batch().delete(Family::Alarms, key);
                alarms.deactivate(member, kind)
            }
        };
        let alarm = pb::AlarmMember { member_id: member, alarm: request.alarm };
        changed.then_some(alarm).into_iter().collect()
    }

    fn member_publish(&mut self, member: pb::Member, incarnation: u64) -> Result<Outcome, Refusal> {
        let id = member.id;
        if member::publish(member, incarnation, &self.tables.members, self.group.batch()) {
            (self.published)(id, incarnation);
        }
        Ok(Outcome::MemberPublish)
    }
}
