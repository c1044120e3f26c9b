//! The lease service: follows this member's leadership, and on the leader proposes the end of expired leases.
//!
//! Promises: nothing is proposed before leadership of the term was proved again after the lease had expired (etcd#15247),
//! and what is proposed has no effect in another term. It sleeps until the next expiry; nothing is scanned.
//! Bounds: `revokes_per_proof_max`, `revoked_keys_max`.
//! Does not: remove leases or keys; apply does. Source: etcd `server/etcdserver/server.go` (revokeExpiredLeases).

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fairlead_task::SpawnBoxed as _;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::checkpoint;
use super::config::Config;
use super::lessor::Lessor;
use crate::base::planted::{self, Bug};
use crate::base::simulated;
use crate::state::command::{Command, Unserved};
use crate::state::command::{Outcome, Refusal};
use crate::state::mvcc::Mvcc;

/// What leases need of the replicated log.
#[tonic::async_trait]
pub trait Leadership: Send + Sync + 'static {
    /// The term that this member leads, as far as it knows; `None` where it does not lead.
    fn leads(&self) -> watch::Receiver<Option<u64>>;

    /// Proves that this member still leads `term`, and that everything committed before the call has been applied here.
    async fn confirm(&self, term: u64) -> bool;

    /// Replicates a command and waits until this member has applied it.
    ///
    /// # Errors
    /// [`Unserved`]: it may still be applied.
    async fn propose(&self, command: Command) -> Result<Result<Outcome, Refusal>, Unserved>;

    /// Replicates checkpoints, and returns when this member has applied them or will not in this term. They must not be
    /// forwarded: another leader may have renewed their leases.
    ///
    /// # Errors
    /// [`Unserved`].
    async fn checkpoint(&self, checkpoints: Command) -> Result<(), Unserved> {
        self.propose(checkpoints).await.map(drop)
    }
}

/// No timer sleeps longer: some leases last for centuries.
const SLEEP_MAX: Duration = Duration::from_secs(3600);

/// Groups of expired leases that are being ended at once: the next need not wait for the last one's commit.
const ENDING_MAX: usize = 2;

/// The service.
pub struct Expiry {
    mvcc: Mvcc,
    lessor: Arc<Mutex<Lessor>>,
    leadership: Arc<dyn Leadership>,
    config: Config,
    expired_total: prometheus::IntCounter,
}

impl Expiry {
    /// A service over `lessor`. `expired_total` counts leases ended by it.
    #[must_use]
    pub fn new(
        mvcc: Mvcc,
        lessor: Arc<Mutex<Lessor>>,
        leadership: Arc<dyn Leadership>,
        config: Config,
        expired_total: prometheus::IntCounter,
    ) -> Expiry {
        Expiry { mvcc, lessor, leadership, config, expired_total }
    }

    /// Runs until `shutdown`.
    pub async fn run(self, shutdown: CancellationToken) {
        let mut leads = self.leadership.leads();
        loop {
            let term = *leads.borrow_and_update();
            let work = async {
                match term {
                    Some(term) => self.lead(term).await,
                    None => self.follow().await,
                }
            };
            tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                changed = leads.changed() => if changed.is_err() { return },
                () = work => {}
            }
        }
    }

    async fn follow(&self) {
        self.lessor().demote();
        std::future::pending().await
    }

    async fn lead(&self, term: u64) {
        let sooner = self.lessor().sooner();
        self.lessor().promote(Instant::now(), self.config.extension);
        tracing::info!(target: "lease", term, leases = self.lessor().len(), "became leader; starting lease expiry");
        let mut inflight = JoinSet::new();
        let mut checkpointing = JoinSet::new();
        let mut pause = Instant::now();
        loop {
            while inflight.try_join_next().is_some() {}
            let now = Instant::now();
            let (next_expiry, next_checkpoint) = self.next();
            if next_checkpoint.is_some_and(|due| due <= now) && checkpointing.is_empty() {
                checkpointing.spawn_boxed(self.checkpoint(term));
            }
            let has_room = inflight.len() < ENDING_MAX;
            if next_expiry.is_some_and(|due| due <= now) && has_room && pause <= now {
                if planted::is(Bug::ExpiryUnconfirmed) || self.leadership.confirm(term).await {
                    let ids = self.lessor().expired(Instant::now(), self.config.revokes_per_proof_max);
                    inflight.spawn_boxed(self.end(ids, term));
                } else {
                    pause = Instant::now() + self.config.retry_after;
                }
                continue;
            }
            let expiry = next_expiry.map(|due| due.max(pause));
            let checkpoint = next_checkpoint.filter(|_| checkpointing.is_empty());
            let due = expiry.filter(|_| has_room).into_iter().chain(checkpoint).min().unwrap_or(now + SLEEP_MAX);
            tokio::select! {
                _ = inflight.join_next(), if !inflight.is_empty() => {}
                _ = checkpointing.join_next(), if !checkpointing.is_empty() => {}
                () = sooner.notified() => {}
                () = sleep_until(due.min(now + SLEEP_MAX)) => {}
            }
        }
    }

    /// Proposes the ends of leases that this member found expired as leader of `term`, one batch after the other.
    fn end(&self, ids: Vec<i64>, term: u64) -> impl Future<Output = ()> + Send + 'static {
        let (lessor, leadership) = (Arc::clone(&self.lessor), Arc::clone(&self.leadership));
        let (expired_total, retry_after) = (self.expired_total.clone(), self.config.retry_after);
        let mvcc = self.mvcc.clone();
        let keys_max = self.config.revoked_keys_max;
        async move {
            let batches = simulated::blocking(move || batches(&mvcc, ids, keys_max)).await;
            for batch in batches.expect("counting keys does not panic") {
                let ends = batch.iter().map(|&id| leadership.propose(Command::LeaseExpire { id, term }));
                let outcomes = futures::future::join_all(ends).await;
                expired_total.inc_by(outcomes.iter().filter(|outcome| matches!(outcome, Ok(Ok(_)))).count() as u64);
                if let Some((id, Err(error))) = batch.iter().zip(&outcomes).find(|(_, outcome)| outcome.is_err()) {
                    tracing::warn!(target: "lease", lease = %format_args!("{id:016x}"), %error, "failed to revoke expired leases");
                }
                // Without effect where it was applied: the lease is gone.
                let retry = Instant::now() + retry_after;
                let mut lessor = lessor.lock().expect("no holder panics");
                batch.iter().for_each(|id| lessor.not_ended(*id, retry));
            }
        }
    }

    fn next(&self) -> (Option<Instant>, Option<Instant>) {
        let lessor = self.lessor();
        if lessor.is_ageing(Instant::now()) { (lessor.next_expiry(), lessor.next_checkpoint()) } else { (None, None) }
    }

    fn checkpoint(&self, term: u64) -> impl Future<Output = ()> + Send + 'static {
        let (lessor, leadership) = (Arc::clone(&self.lessor), Arc::clone(&self.leadership));
        let (per_entry_max, retry_after) = (self.config.checkpoints_per_entry_max, self.config.retry_after);
        async move {
            // Until then, an earlier leader's renewal may be missing here.
            if leadership.confirm(term).await {
                checkpoint::propose_due(&lessor, &leadership, per_entry_max).await;
            } else {
                tokio::time::sleep(retry_after).await;
            }
        }
    }

    fn lessor(&self) -> MutexGuard<'_, Lessor> {
        self.lessor.lock().expect("no holder panics")
    }
}

/// Splits `ids` into batches of at most `keys_max` keys. A lease with more is a batch of its own.
fn batches(mvcc: &Mvcc, ids: Vec<i64>, keys_max: usize) -> Vec<Vec<i64>> {
    mvcc.read(|view| {
        let mut batches: Vec<Vec<i64>> = Vec::new();
        let mut room = 0;
        for id in ids {
            // Apply meets the same error, and reports it.
            let keys = view.count_lease_keys(id, keys_max).unwrap_or(keys_max);
            match batches.last_mut() {
                Some(batch) if keys <= room => batch.push(id),
                _ => {
                    batches.push(vec![id]);
                    room = keys_max;
                }
            }
            room -= keys;
        }
        batches
    })
}
