//! What every service needs: the doors of the other rooms, the limits and the metrics.

mod stopping;

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fairlead_proto::served::etcdserverpb as pb;
use futures::{Stream, StreamExt as _};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tokio_util::task::TaskTracker;
use tonic::{Code, Status};

use self::stopping::Stopping;
use super::durations::Durations;
use super::joining::Hold;
use super::leaderless::LeaderWait;
use super::sharing::{Origin, Sharing};
use super::snapshot_stream::Snapshots;
use super::status::STOPPED;
use crate::base::config::Config;
use crate::base::flow;
use crate::base::metrics::Metrics;
use crate::base::simulated;
use crate::raft::{Consensus, Handle};
use crate::state::alarm::Alarms;
use crate::state::apply::Tables;
use crate::state::auth::{self, Access, Auth, Credentials};
use crate::state::member::Members;
use crate::state::mvcc::{Mvcc, Ranged, View};
use crate::state::quota::{Quota, Writers};
use crate::state::watch::Hub;
use crate::storage::disk::Reserve;

/// How long after its start a member holds serializable reads until it has caught up.
const RECOVERY_WAIT_MAX: Duration = Duration::from_secs(5);

/// How large, how many, how long.
#[derive(Clone, Debug)]
pub(crate) struct Limits {
    /// Bytes of an encoded request (`--max-request-bytes`; etcd's default 1.5 MiB).
    pub request_bytes_max: usize,
    /// Operations of a transaction (`--max-txn-ops`; etcd's default 128).
    pub txn_ops_max: usize,
    /// Keys that a later chunk of a RangeStream may read on the runtime's own threads; a larger one goes to the blocking threads.
    pub read_inline_keys_max: i64,
    /// Such larger reads of one flow at once; more of them wait their turn.
    pub ranges_per_flow_max: usize,
    /// A client with so many bytes of large responses unsent starts no further large read.
    pub unsent_bytes_max: usize,
    /// A unary call that takes longer is logged (`--warning-unary-request-duration`; etcd's default 300 ms).
    pub slow_request: Duration,
    /// `--election-timeout` (etcd's default 1 s): without a leader for three of them, calls that need one are refused.
    pub election_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            request_bytes_max: 1_572_864,
            txn_ops_max: 128,
            read_inline_keys_max: 64,
            ranges_per_flow_max: 4,
            unsent_bytes_max: 256 << 20,
            slow_request: Duration::from_millis(300),
            election_timeout: Duration::from_secs(1),
        }
    }
}

impl Limits {
    /// Bytes of a gRPC message from a client: etcd leaves 512 KiB of room above a request.
    #[must_use]
    pub(crate) fn receive_bytes_max(&self) -> usize {
        self.request_bytes_max + 512 * 1024
    }

    /// The shortest TTL of a lease, in seconds: one and a half elections.
    #[must_use]
    pub(crate) fn lease_ttl_min(&self) -> i64 {
        i64::try_from(self.election_timeout.as_millis().saturating_mul(3).div_ceil(2000)).unwrap_or(i64::MAX)
    }

    /// etcd's budget for a request: 5 s for the disks and two elections.
    #[must_use]
    pub(crate) fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_timeout
    }
}

/// This member's leases, as it has applied them.
pub(crate) trait Leases: Send + Sync + 'static {
    /// Their ids, by expiry.
    fn ids_by_expiry(&self) -> Vec<i64>;

    fn count(&self) -> usize;
}

impl Leases for Tables {
    fn ids_by_expiry(&self) -> Vec<i64> {
        self.lessor.lock().expect("no holder panics").ids_by_expiry()
    }

    fn count(&self) -> usize {
        self.lessor.lock().expect("no holder panics").len()
    }
}

/// What a [`Context`] is made of.
pub(crate) struct Parts {
    /// The member's settings.
    pub config: Config,
    /// Users, roles and tokens.
    pub auth: Auth,
    /// This member's Raft node.
    pub node: Handle,
    /// The replicated log.
    pub consensus: Arc<dyn Consensus>,
    /// The key space.
    pub mvcc: Mvcc,
    /// Committed events.
    pub hub: Hub,
    /// Leases, for listing.
    pub leases: Arc<dyn Leases>,
    /// Backups for clients.
    pub snapshots: Arc<dyn Snapshots>,
    /// Members by id.
    pub members: Members,
    /// Active alarms.
    pub alarms: Alarms,
    /// How large the state may grow.
    pub quota: Quota,
    /// Which prefixes were written lately.
    pub writers: Writers,
    /// What is kept free of the device.
    pub disk: Reserve,
    /// Bounds.
    pub limits: Limits,
    /// All metrics.
    pub metrics: Metrics,
    /// Randomness, for the ids of leases.
    pub rng: std::sync::Mutex<StdRng>,
    /// Cancelled when the member stops: streams end with "server stopped".
    pub shutdown: CancellationToken,
}

struct Shared {
    parts: Parts,
    sharing: Sharing,
    tasks: TaskTracker,
    /// Until when serializable reads are held; `None`: they are not.
    held_until: watch::Sender<Option<Instant>>,
    /// Cancelled once the member has recovered.
    ready: CancellationToken,
    durations: Durations,
    hold: Hold,
    leader_wait: LeaderWait,
    stopping: Stopping,
}

/// The parts, shared. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Context {
    shared: Arc<Shared>,
    /// Of the call that this clone serves.
    caller: Credentials,
    origin: Origin,
}

impl Context {
    /// Shares `parts`.
    #[must_use]
    pub(crate) fn new(parts: Parts) -> Context {
        let shared = Shared {
            sharing: Sharing::new(&parts.limits),
            tasks: TaskTracker::new(),
            held_until: watch::Sender::new(None),
            ready: CancellationToken::new(),
            durations: Durations::new(&parts.metrics),
            hold: Hold::new(),
            leader_wait: LeaderWait::new(parts.consensus.watch_leader()),
            stopping: Stopping::new(&parts.shutdown),
            parts,
        };
        Context { shared: Arc::new(shared), caller: Credentials::default(), origin: Origin::default() }
    }

    /// A context whose reads and writes are authorized as the sender of `request`.
    pub(super) fn for_caller<T>(&self, request: &tonic::Request<T>) -> Context {
        let caller = Credentials::of(request.metadata().as_ref(), request.extensions());
        let origin = Origin::of(self.auth.claimed_name(&caller), request.extensions());
        Context { shared: Arc::clone(&self.shared), caller, origin }
    }

    /// The same caller for a call that lasts. Its token is not looked at again, and its user's rights always are.
    pub(super) fn lasting(&self) -> Context {
        self.with_caller(self.auth.resolve(&self.caller))
    }

    /// The same caller, whom an earlier check has identified as `user`.
    pub(super) fn for_user(&self, user: auth::Identity) -> Context {
        self.with_caller(self.caller.verified(user))
    }

    pub(super) fn with_caller(&self, caller: Credentials) -> Context {
        Context { shared: Arc::clone(&self.shared), caller, origin: self.origin.clone() }
    }

    /// Ends `responses` with an error as soon as the caller no longer passes `check`.
    pub(super) fn while_permitted<T, S, F>(
        &self,
        responses: S,
        check: F,
    ) -> impl Stream<Item = Result<T, Status>> + use<T, S, F>
    where
        S: Stream<Item = Result<T, Status>>,
        F: Fn(&Access) -> Result<(), auth::Error>,
    {
        let ctx = self.lasting();
        responses.map(move |response| {
            let response = response?;
            check(&ctx.access()?)?;
            Ok(response)
        })
    }

    /// On a member that is still starting, catches up before auth is taken to be off.
    pub(super) async fn confirm_auth_state(&self) -> Result<(), Status> {
        if !self.auth.is_enabled() && !self.shared.ready.is_cancelled() {
            self.consensus.read_barrier().await?;
        }
        Ok(())
    }

    /// Waits until a starting member has caught up. Without a quorum, one that has served before goes on with the state it
    /// has, so that it can be backed up after a disaster.
    pub(crate) async fn confirm_state_is_whole(&self) -> Result<(), Status> {
        self.reads_released().await;
        if self.shared.ready.is_cancelled() || self.has_served() {
            return Ok(());
        }
        Err(Status::unavailable("fairlead: this member has not caught up with its cluster yet"))
    }

    /// Whether this member has published itself to its cluster, in this run or an earlier one.
    pub(super) fn has_served(&self) -> bool {
        let own = self.consensus.status().member;
        self.members.list().iter().any(|it| it.id == own && !it.client_ur_ls.is_empty())
    }

    pub(crate) fn hold(&self) -> &Hold {
        &self.shared.hold
    }

    pub(super) fn leader_wait(&self) -> &LeaderWait {
        &self.shared.leader_wait
    }

    pub(crate) fn stopping(&self) -> &Stopping {
        &self.shared.stopping
    }

    /// What the caller may do now.
    pub(super) fn access(&self) -> Result<Access, auth::Error> {
        self.auth.access(&self.caller)
    }

    /// As [`read`](Context::read), with the caller's permissions. They are taken after the view, so they are not older.
    pub(super) async fn read_as_caller<T: Send + 'static>(
        &self,
        scanned: Option<Bytes>,
        f: impl FnOnce(&View<'_>, &Access) -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        let Some(prefix) = scanned else {
            let _open = Open::new(&self.metrics);
            return self.mvcc.read(|view| f(view, &self.access()?));
        };
        let ctx = self.clone();
        let read = self.read(Some(prefix.clone()), move |view| {
            let begun = std::time::Instant::now();
            let result = f(view, &ctx.access()?)?;
            ctx.count(prefix, |counts| counts.read_micros += begun.elapsed().as_micros() as u64);
            Ok(result)
        });
        read.await?
    }

    /// Reads a range that the caller may read; returns the view's revision with it.
    pub(super) async fn read_range(&self, large: bool, r: pb::RangeRequest) -> Result<(i64, Ranged), Status> {
        self.read_as_caller(large.then(|| flow::shared_prefix(&r.key)), move |view, access| {
            access.read(&r.key, &r.range_end)?;
            Ok((view.revision(), view.range(&r)?))
        })
        .await
    }

    /// Resolves once the member has [`recovered`](Context::recovered).
    pub(crate) fn ready(&self) -> WaitForCancellationFutureOwned {
        self.shared.ready.clone().cancelled_owned()
    }

    pub(super) fn durations(&self) -> &Durations {
        &self.shared.durations
    }

    /// Holds serializable reads from now on, until this member has [`recovered`](Context::recovered) or five seconds have passed.
    pub(crate) fn hold_reads(&self) {
        self.shared.held_until.send_replace(Some(Instant::now() + RECOVERY_WAIT_MAX));
    }

    /// This member has applied all that was committed before it started.
    pub(crate) fn recovered(&self) {
        self.shared.held_until.send_replace(None);
        self.shared.ready.cancel();
    }

    /// Waits until a serializable read shows no less than this member has shown before it was started: what is applied is
    /// durable later than it is seen. Not for ever, since such reads are for when there is no quorum.
    pub(super) async fn reads_released(&self) {
        let Some(until) = *self.shared.held_until.borrow() else { return };
        let mut held = self.shared.held_until.subscribe();
        // Either way the read is served.
        tokio::time::timeout_at(until, held.wait_for(Option::is_none)).await.ok();
    }

    /// Reads on a view of now: here if the read is small. A large one names the prefix that it `scanned`, and runs on a
    /// blocking thread when the turn of that flow has come.
    ///
    /// # Errors
    /// Where the member is stopping.
    ///
    /// # Cancel safety
    /// A dropped large read runs to its end and its answer is lost.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        scanned: Option<Bytes>,
        f: impl FnOnce(&View<'_>) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let open = Open::new(&self.metrics);
        let Some(prefix) = scanned else { return Ok(self.mvcc.read(f)) };
        let flow = self.flow(prefix);
        // Boxed, so that the wait does not enlarge the future of every small read.
        let turn = Box::pin(self.turn_to_read(&flow)).await;
        let mvcc = self.mvcc.clone();
        let read = simulated::blocking(move || {
            let _held = (open, turn);
            mvcc.read(f)
        });
        read.await.map_err(|error| if error.is_panic() { Status::internal("a read panicked") } else { STOPPED.into() })
    }

    /// An id for a lease whose client leaves the choice: positive, as etcd's are.
    #[must_use]
    pub(crate) fn lease_id(&self) -> i64 {
        self.rng.lock().expect("no holder of the lock panics").random_range(1..=i64::MAX)
    }

    /// What calls leave behind them: to be closed and awaited when the member stops.
    #[must_use]
    pub(crate) fn tasks(&self) -> &TaskTracker {
        &self.shared.tasks
    }

    /// Counts the end of a client's stream of requests, unless the client ended it or is gone.
    pub(super) fn stream_failed(&self, api: &str, status: &Status) {
        if !matches!(status.code(), Code::Cancelled | Code::Unknown | Code::Unavailable) {
            self.metrics.network.server_stream_failures_total.with_label_values(&["receive", api]).inc();
        }
    }

    pub(super) fn sharing(&self) -> &Sharing {
        &self.shared.sharing
    }

    /// Where the call comes from. Without a caller, that is this member.
    pub(super) fn origin(&self) -> &Origin {
        &self.origin
    }
}

/// A read in progress, counted as etcd counts open read transactions.
struct Open(prometheus::IntGauge);

impl Open {
    fn new(metrics: &Metrics) -> Open {
        metrics.mvcc.db_open_read_transactions.inc();
        Open(metrics.mvcc.db_open_read_transactions.clone())
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl Deref for Context {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.shared.parts
    }
}
