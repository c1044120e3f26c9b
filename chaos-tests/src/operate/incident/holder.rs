//! Clients that hold a lock throughout an incident, and never stop trying to renew its lease.

use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use futures::future::try_join_all;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::{Script, until_ok};
use crate::history::admin::register;
use crate::history::incident::{KEPT_LEASE, KeptLease};
use crate::history::{Answer, Grant, KeepAlive, Lock, Range, Request, Revoke};
use crate::operate::call::{RETRY_AFTER, note_json};
use crate::traffic::etcd::{Seat, Session};

const RENEWALS_PER_TTL: u32 = 8;
/// The traffic's lease ids are lower.
const LEASES_FROM: u64 = 1 << 48;

pub(crate) struct Holder {
    session: Session,
    kept: KeptLease,
}

/// Tries once to grant a lease with a new id.
pub(super) async fn grant(script: &Script<'_>, session: &mut Session, ttl: Duration) -> Option<i64> {
    let lease = (LEASES_FROM + (script.fault << 24) + script.puts.fetch_add(1, Ordering::Relaxed)) as i64;
    session.ask(Request::Grant(Grant { lease, ttl: ttl.as_secs() as i64 })).await.ok().map(|_| lease)
}

/// One holder for each list of members. It moves to the next of them after a failure.
pub(super) async fn acquire_all(
    script: &Script<'_>,
    lists: &[Vec<usize>],
    ttl: Duration,
    when: &str,
) -> Result<Vec<Holder>> {
    // All start again if one fails, because the others do not renew yet.
    let holders: Vec<Holder> = loop {
        let tried = try_join_all(lists.iter().map(|members| acquire(script, members, ttl, when))).await?;
        match tried.into_iter().collect() {
            Some(holders) => break holders,
            None => sleep(RETRY_AFTER).await,
        }
    };
    for holder in &holders {
        note_json(&script.operator.recorder, register(KEPT_LEASE, script.fault), &holder.kept);
    }
    Ok(holders)
}

async fn acquire(script: &Script<'_>, members: &[usize], ttl: Duration, when: &str) -> Result<Option<Holder>> {
    let seats: Vec<Seat> = members.iter().map(|member| script.seat(*member).clone()).collect();
    let mut session = Session::open(&script.operator.recorder, &seats, 0, false, ttl / 4)?;
    let Some(lease) = grant(script, &mut session, ttl).await else { return Ok(None) };
    let locked = session.ask(Request::Lock(Lock { name: format!("lock/kept-{lease}"), lease })).await.ok();
    let Some(Answer::Held(held)) = locked.map(|response| response.answer) else { return Ok(None) };
    let when = format!("at the members {:?} {when}", seats.iter().map(|seat| seat.member).collect::<Vec<_>>());
    Ok(Some(Holder { session, kept: KeptLease { lease, ttl_ms: ttl.as_millis() as u64, key: held.key, when } }))
}

impl Holder {
    /// Of a lock or an election that the session has won.
    pub(crate) fn new(session: Session, kept: KeptLease) -> Holder {
        Holder { session, kept }
    }

    /// Renews until a renewal is answered after `stop`. Then reads the lock's key and revokes the lease.
    pub(crate) async fn hold(self, stop: &CancellationToken) {
        let Holder { mut session, kept: KeptLease { lease, ttl_ms, key, .. } } = self;
        let interval = Duration::from_millis(ttl_ms) / RENEWALS_PER_TTL;
        loop {
            let (next, is_last) = (Instant::now() + interval, stop.is_cancelled());
            if session.ask(Request::KeepAlive(KeepAlive { lease })).await.ok().is_some() && is_last {
                break;
            }
            sleep_until(next).await;
        }
        until_ok(&mut session, || Request::Range(Range { key: key.clone(), ..Range::default() })).await;
        session.ask(Request::Revoke(Revoke { lease })).await;
    }
}
