//! One client that sends every kind of request to one endpoint, on keys, locks and elections that no other client uses.
//!
//! The random load sends some kinds rarely, and its locks are contended. A healthy store serves all of a sweep at once.

use std::sync::Arc;
use std::time::Duration;

use fairlead_etcd_client::Error;

use super::lock::fenced_write;
use super::{Seat, Session, watch};
use crate::history::{
    Answer, Campaign, Delete, Grant, Held, KeepAlive, Lock, Put, Range, Request, Resign, Revoke, Target, TimeToLive,
    Unlock,
};
use crate::record::Recorder;

/// The load's workers take the lease IDs below this, a million each.
const FIRST_LEASE: i64 = 900_000_000;
/// Seconds. Long enough for a sweep at the lowest rate.
const HELD_TTL: i64 = 60;
/// Seconds.
const ABANDONED_TTL: i64 = 4;
/// The range of the keys that are attached to a lease, apart from those of locks and elections.
const LEASED_KEYS: (&str, &str) = ("l/", "l0");

pub(crate) struct Sweeper {
    session: Session,
    recorder: Arc<Recorder>,
    seat: Seat,
    /// The last ID that was used. It also makes keys and values unique.
    lease: i64,
    /// The TTL that the store granted to the lease that has been abandoned.
    pub(crate) abandoned_ttl: Option<i64>,
}

impl Sweeper {
    pub(crate) fn new(recorder: &Arc<Recorder>, seat: &Seat, timeout: Duration) -> Result<Sweeper, Error> {
        let session = Session::open(recorder, std::slice::from_ref(seat), 0, true, timeout)?;
        let lease = FIRST_LEASE + seat.member.cast_signed() * 1_000_000;
        Ok(Sweeper { session, recorder: Arc::clone(recorder), seat: seat.clone(), lease, abandoned_ttl: None })
    }

    /// Returns whether every request succeeded. A failure skips only the requests that depend on it.
    pub(crate) async fn sweep(&mut self) -> bool {
        if self.abandoned_ttl.is_none() {
            self.abandoned_ttl = self.abandon_lease().await;
        }
        self.lease += 1;
        let served = [self.keys().await, self.leases().await, watch::idle(&self.recorder, &self.seat).await];
        self.abandoned_ttl.is_some() && !served.contains(&false)
    }

    /// Whether a read shows that all leases with keys are gone, the load's too.
    pub(crate) async fn are_leases_gone(&mut self) -> bool {
        let (key, end) = (LEASED_KEYS.0.to_owned(), Some(LEASED_KEYS.1.to_owned()));
        let read = self.send(Request::Range(Range { key, end, limit: 1, ..Range::default() })).await;
        matches!(read, Some(Answer::Range(found)) if found.kvs.is_empty())
    }

    async fn send(&mut self, request: Request) -> Option<Answer> {
        self.session.ask(request).await.ok().map(|response| response.answer)
    }

    async fn abandon_lease(&mut self) -> Option<i64> {
        self.lease += 1;
        let lease = self.lease;
        let Answer::Granted(granted) = self.send(Request::Grant(Grant { lease, ttl: ABANDONED_TTL })).await? else {
            return None;
        };
        let key = format!("{}{lease}/a", LEASED_KEYS.0);
        self.send(Request::Put(Put { key, value: format!("s{lease}"), lease, ..Put::default() })).await?;
        Some(granted.ttl)
    }

    async fn keys(&mut self) -> bool {
        let key = format!("sweep/{}", self.lease);
        let put = |value: &str| Request::put(key.clone(), format!("{value}{}", self.lease));
        let create = Request::guarded(key.clone(), Target::Version(0), vec![put("t")], Vec::new());
        let update = put("p");
        let is_created = matches!(self.send(create).await, Some(Answer::Txn(txn)) if txn.succeeded);
        let Some(revision) = self.session.ask(update).await.revision() else { return false };
        let mut is_served = is_created;
        for (revision, serializable) in [(revision, false), (0, false), (0, true)] {
            let read = Range { key: key.clone(), revision, serializable, ..Range::default() };
            is_served &= self.send(Request::Range(read)).await.is_some();
        }
        self.send(Request::Delete(Delete { key, ..Delete::default() })).await.is_some() && is_served
    }

    async fn leases(&mut self) -> bool {
        let lease = self.lease;
        if self.send(Request::Grant(Grant { lease, ttl: HELD_TTL })).await.is_none() {
            return false;
        }
        let renewed = self.send(Request::KeepAlive(KeepAlive { lease })).await;
        let left = self.send(Request::TimeToLive(TimeToLive { lease })).await;
        let served = [
            matches!(renewed, Some(Answer::KeptAlive(renewed)) if renewed.ttl > 0),
            matches!(left, Some(Answer::TimeToLive(left)) if left.remaining >= 0),
            self.lock().await.is_some(),
            self.election().await.is_some(),
            self.send(Request::Revoke(Revoke { lease })).await.is_some(),
        ];
        !served.contains(&false)
    }

    async fn lock(&mut self) -> Option<Answer> {
        let (name, lease) = (format!("lock/{}", self.lease), self.lease);
        let held = self.acquire(Request::Lock(Lock { name: name.clone(), lease })).await?;
        let written = self.send(fenced_write(&name, &held, &format!("s{lease}"))).await;
        self.send(Request::Unlock(Unlock { key: held.key })).await.and(written)
    }

    async fn election(&mut self) -> Option<Answer> {
        let (name, lease) = (format!("election/{}", self.lease), self.lease);
        let held = self.acquire(Request::Campaign(Campaign { name, lease, value: format!("s{lease}") })).await?;
        self.send(Request::Resign(Resign { key: held.key, token: held.token })).await
    }

    async fn acquire(&mut self, request: Request) -> Option<Held> {
        if let Answer::Held(held) = self.send(request).await? { Some(held) } else { None }
    }
}
