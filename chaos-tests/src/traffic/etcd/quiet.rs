//! The quiet client beside a neighbour: it leads an election, renews a Lease as Kubernetes does, and puts and lists ten keys.
//!
//! It only sends and records requests. The checkers of I-41, I-94 and I-95 read them. Its watches are the run's scribes.
//! Source: client-go `tools/leaderelection` (the periods), and the defaults of kube-scheduler.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use fairlead_task::SpawnBoxed as _;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::{Seat, Session, Told};
use crate::history::admin::register;
use crate::history::external::GAPS;
use crate::history::incident::{KEPT_LEASE, KeptLease};
use crate::history::neighbour::{DEAD_LOCKS, LEASE_KEY, RENEW_DEADLINE, SMALL_KEYS};
use crate::history::{Answer, Campaign, Grant, Lock, Range, Request, Revoke, Target, Txn};
use crate::operate::{Holder, note_json};
use crate::record::Recorder;

const ELECTION: &str = "/registry/elections/quiet";
const ELECTION_TTL: Duration = Duration::from_secs(5);
const RETRY_PERIOD: Duration = Duration::from_secs(2);
/// Long enough to measure a slow request.
const TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(100);
const KEYS: u64 = 10;
/// The lease ids of the traffic and of incidents are lower.
const LEASES_FROM: i64 = 1 << 52;

/// So many holders die in each [`LOCK_PERIOD`], evenly spaced, so that some lease ends within any backlog of expiries.
const LOCKS: u32 = 6;
const LOCK_PERIOD: Duration = Duration::from_secs(3);
const HOLDER_TTL_SECONDS: i64 = 2;
const WAITER_TTL_SECONDS: i64 = 120;

/// A pause of the suite that takes this much longer than it should is recorded.
const STALL_MIN: Duration = Duration::from_millis(250);

/// A running quiet client. Dropping it stops it; an operation in flight stays open in the history.
pub(crate) struct Quiet {
    stop: CancellationToken,
    /// The election and the Lease, which end by themselves after `stop`.
    leaders: JoinSet<()>,
    _probes: JoinSet<()>,
}

impl Quiet {
    /// Wins the election and creates the keys at these members, on behalf of a fault. With `dead_locks`, holders of locks die.
    pub(crate) async fn start(recorder: &Arc<Recorder>, seats: &[Seat], fault: u64, dead_locks: bool) -> Result<Quiet> {
        let session = |timeout| Session::open(recorder, seats, 0, false, timeout);
        let mut first = session(TIMEOUT)?;
        let puts = (0..KEYS).map(|key| Request::put(format!("{SMALL_KEYS}{key}"), format!("q{key}")));
        let create = Request::Txn(Txn { success: puts.collect(), ..Txn::default() });
        first.ask(create).await.ok().context("cannot create the keys")?;
        let kept = campaign(&mut first).await?;
        note_json(recorder, register(KEPT_LEASE, fault), &kept);

        let (stop, mut leaders, mut probes) = (CancellationToken::new(), JoinSet::new(), JoinSet::new());
        let (holder, stopped) = (Holder::new(session(ELECTION_TTL / 4)?, kept), stop.clone());
        leaders.spawn_boxed(async move { holder.hold(&stopped).await });
        leaders.spawn_boxed(renew_lease(session(RENEW_DEADLINE / 2)?, stop.clone()));
        probes.spawn_boxed(put_and_list(first));
        probes.spawn_boxed(record_stalls(Arc::clone(recorder)));
        for turn in (0..LOCKS).filter(|_| dead_locks) {
            probes.spawn_boxed(abandon_locks(session(TIMEOUT)?, turn));
        }
        Ok(Quiet { stop, leaders, _probes: probes })
    }

    /// Stops once the history shows whether the election and the Lease were kept.
    pub(crate) async fn stop(self) {
        self.stop.cancel();
        self.leaders.join_all().await;
    }
}

async fn campaign(session: &mut Session) -> Result<KeptLease> {
    let (lease, ttl) = (LEASES_FROM, ELECTION_TTL.as_secs() as i64);
    session.ask(Request::Grant(Grant { lease, ttl })).await.ok().context("cannot get a lease")?;
    let campaign = Campaign { name: ELECTION.to_owned(), lease, value: "quiet".to_owned() };
    let Some(Answer::Held(held)) = session.ask(Request::Campaign(campaign)).await.ok().map(|it| it.answer) else {
        bail!("cannot win the election");
    };
    let when = "for an election beside a neighbour".to_owned();
    Ok(KeptLease { lease, ttl_ms: ELECTION_TTL.as_millis() as u64, key: held.key, when })
}

/// After `stop`, it goes on until a renewal succeeds or the Lease is lost.
async fn renew_lease(mut session: Session, stop: CancellationToken) {
    let (mut revision, mut failing_since) = (0, None);
    for round in 0u64.. {
        let begun = Instant::now();
        let put = Request::put(LEASE_KEY.to_owned(), format!("renewal {round}"));
        let get = Request::get(LEASE_KEY.to_owned());
        let renewal = Request::guarded(LEASE_KEY.to_owned(), Target::Mod(revision), vec![put], vec![get]);
        let since = *failing_since.get_or_insert(begun);
        let response = session.ask(renewal).await.ok();
        match response.as_ref().map(|it| (it.revision, &it.answer)) {
            Some((now, Answer::Txn(done))) if done.succeeded => (revision, failing_since) = (now, None),
            // An earlier attempt has taken effect after its timeout.
            Some((_, conflict)) => {
                revision = conflict.shown().first().map_or(0, |kv| kv.mod_revision);
                continue;
            }
            None => {}
        }
        if stop.is_cancelled() && (failing_since.is_none() || since.elapsed() > RENEW_DEADLINE + PAUSE) {
            return;
        }
        sleep_until(begun + RETRY_PERIOD).await;
    }
}

async fn put_and_list(mut session: Session) {
    let list = Range { key: SMALL_KEYS.to_owned(), end: Some(format!("{SMALL_KEYS}~")), ..Range::default() };
    for round in KEYS.. {
        let put = Request::put(format!("{SMALL_KEYS}{}", round % KEYS), format!("q{round}"));
        for request in [put, Request::Range(list.clone())] {
            session.ask(request).await;
            sleep(PAUSE).await;
        }
    }
}

async fn abandon_locks(mut session: Session, turn: u32) {
    let mut ticks = interval_at(Instant::now() + LOCK_PERIOD * turn / LOCKS, LOCK_PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    for number in (i64::from(turn)..).step_by(LOCKS as usize) {
        ticks.tick().await;
        let (holder, waiter) = (LEASES_FROM + 2 * number + 1, LEASES_FROM + 2 * number + 2);
        let lock = |lease| Request::Lock(Lock { name: format!("{DEAD_LOCKS}{number}"), lease });
        let grant = |lease, ttl| Request::Grant(Grant { lease, ttl });
        if session.ask(grant(waiter, WAITER_TTL_SECONDS)).await.ok().is_some()
            && session.ask(grant(holder, HOLDER_TTL_SECONDS)).await.ok().is_some()
            && session.ask(lock(holder)).await.ok().is_some()
        {
            while session.ask(lock(waiter)).await == Told::Unknown {
                sleep(PAUSE).await;
            }
        }
        session.ask(Request::Revoke(Revoke { lease: waiter })).await;
    }
}

/// A delay that the suite has caused itself must not count against the store.
async fn record_stalls(recorder: Arc<Recorder>) {
    loop {
        let due = recorder.now() + PAUSE.as_nanos() as u64;
        sleep(PAUSE).await;
        let now = recorder.now();
        if Duration::from_nanos(now.saturating_sub(due)) >= STALL_MIN {
            note_json(&recorder, register(GAPS, format!("{due}-{now}")), &true);
        }
    }
}
