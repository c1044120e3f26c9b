//! The time in which we lead: kept by renewals, over by our own clock.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_errors::chain;
use fairlead_sync::Mutex;
use futures::future::BoxFuture;
use http::HeaderValue;
use tokio::sync::watch::{Receiver, Sender};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::Election;
use super::record::Record;
use super::rules::Leader;
use super::stuck::{self, Renewals};
use super::watch::{Notice, watch};
use crate::clock;
use crate::rest::{Activity, Api, Error, Permit};

/// The right to act, as long as it lasts; for [`crate::rest::Client::permitted`]. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Leadership(Arc<Right>);

#[derive(Debug)]
struct Right {
    leader: Mutex<Leader>,
    given_up: AtomicBool,
    /// When a write last ended with an unknown outcome.
    abandoned: Mutex<Option<Instant>>,
    fence: Option<HeaderValue>,
    holder: Option<HeaderValue>,
    /// Cancelled once the stored Lease no longer consents to a takeover, so that writes need not be fenced.
    unfenced: CancellationToken,
    /// The first and the last time at which a renewal is due ahead of its period. The first may precede the mark that the last is for.
    early_renewal: Sender<Option<(Instant, Instant)>>,
    renewals: Sender<Renewals>,
    work: Arc<Activity>,
}

impl Leadership {
    /// Whether we may act now. Asks the clock, not the network.
    pub fn is_valid(&self) -> bool {
        !self.0.given_up.load(Ordering::Acquire) && self.leader().is_valid(Instant::now())
    }

    fn leader(&self) -> MutexGuard<'_, Leader> {
        self.0.leader.lock()
    }

    pub(super) fn work(&self) -> &Activity {
        &self.0.work
    }

    pub(super) fn renewals(&self) -> Receiver<Renewals> {
        self.0.renewals.subscribe()
    }

    fn renewal_failed(&self, election: &Election, asked: Instant) {
        self.leader().renewal_failed(election, asked);
        self.0.renewals.send_modify(|renewals| renewals.disrupted = Instant::now());
    }

    fn until(&self) -> Instant {
        self.leader().until
    }

    /// Wakes the writes that wait to be sent unfenced, if they now may be.
    fn wake_unfenced(&self) {
        if !self.requires_fence() {
            self.0.unfenced.cancel();
        }
    }

    fn renew_by(&self, due: Instant) {
        self.0.early_renewal.send_modify(|early| {
            *early = Some(early.map_or((due, due), |(first, last)| (first.min(due), last.max(due))))
        });
    }

    fn withdraw_consent(&self) {
        if self.leader().withdraw_consent() {
            tracing::info!("a server does not fence writes; if this leader dies, its Lease will have to expire");
            self.renew_by(Instant::now());
        }
    }

    /// Holds a watch open, whose end tells the apiserver of our death. Contradicts it if that is wrong.
    async fn hold(self, leases: Api, election: Election, term: i64) {
        let tell = |notice| match notice {
            Notice::Unsupported => self.withdraw_consent(),
            notice => {
                let delay = self.leader().early_renewal(&notice, &election);
                if let Some(delay) = delay {
                    self.renew_by(Instant::now() + delay);
                }
            }
        };
        match watch(&leases, &election, Some(term), &tell).await {}
    }
}

impl Permit for Leadership {
    fn ask(&self) -> Result<Option<HeaderValue>, String> {
        match self.is_valid() {
            true => Ok(self.0.fence.clone()),
            false => Err("leadership was lost".to_owned()),
        }
    }

    fn holder(&self) -> Option<HeaderValue> {
        self.0.holder.clone()
    }

    fn write_abandoned(&self) {
        *self.0.abandoned.lock() = Some(Instant::now());
    }

    fn requires_fence(&self) -> bool {
        self.leader().requires_fence()
    }

    fn fence_refused(&self) -> BoxFuture<'_, ()> {
        self.withdraw_consent();
        Box::pin(async { drop(tokio::time::timeout_at(self.until(), self.0.unfenced.cancelled()).await) })
    }

    fn activity(&self) -> Option<Arc<Activity>> {
        Some(Arc::clone(&self.0.work))
    }
}

/// How a term has ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Loss {
    /// The Lease is in another term, with this holder. That is our own identity if only its transitions were changed.
    #[error("a new term has begun, in which {0:?} is the leader")]
    Replaced(String),
    /// No renewal went well in time.
    #[error("the lease could not be renewed in time")]
    Late,
}

/// A term as leader.
#[derive(Debug)]
pub struct Term {
    leases: Api,
    election: Election,
    lease: Object,
    next_renewal: Instant,
    leadership: Leadership,
    _hold: Option<AbortOnDropHandle<()>>,
}

impl Term {
    pub(super) fn new(leases: Api, election: Election, lease: Object, asked: Instant) -> Term {
        let record = Record::of(&lease);
        let Record { transitions, is_fenced, .. } = record;
        let fence = format!("{}/{}/{transitions}", election.namespace, election.name);
        let holder: String = form_urlencoded::byte_serialize(election.identity.as_bytes()).collect();
        let right = Right {
            leader: Mutex::new(Leader::new(&record, &election, asked)),
            given_up: AtomicBool::new(false),
            abandoned: Mutex::default(),
            fence: election.fenced.then(|| HeaderValue::from_str(&fence).ok()).flatten(),
            holder: HeaderValue::try_from(holder).ok(),
            unfenced: CancellationToken::new(),
            early_renewal: Sender::new(None),
            renewals: Sender::new(Renewals { sent: asked, disrupted: asked }),
            work: Arc::default(),
        };
        let (leadership, next_renewal) = (Leadership(Arc::new(right)), asked + election.retry_period);
        leadership.wake_unfenced();
        let hold = is_fenced.then(|| leadership.clone().hold(leases.clone(), election.clone(), transitions));
        let _hold = hold.map(|hold| AbortOnDropHandle::new(fairlead_task::spawn(hold)));
        Term { leases, election, lease, next_renewal, leadership, _hold }
    }

    /// The right that goes with it.
    pub fn permit(&self) -> &Leadership {
        &self.leadership
    }

    /// The Lease as we wrote it last.
    pub fn lease(&self) -> &Object {
        &self.lease
    }

    /// Supervises the clients that have this term's permit; await it beside [`Term::keep`]. When they have made no progress for
    /// 5 s, renewals move to a new connection. The future ends when most of their watches have then failed for `patience`
    /// while no renewal has: the leader should stop its work, [release](Term::release) the Lease, and let another replica try.
    pub fn stuck(&self, patience: Duration) -> BoxFuture<'static, ()> {
        Box::pin(stuck::stuck(self.leadership.clone(), self.leases.client().clone(), patience))
    }

    /// Renews until that is no longer possible. When it returns, the permit is gone already.
    ///
    /// # Cancel safety
    /// The future may be dropped and asked for again; the permit lasts meanwhile as long as it would.
    #[fairlead_task::compiled_once]
    pub async fn keep(&mut self) -> Loss {
        let loss = loop {
            let until = self.leadership.until();
            self.until_due(self.next_renewal.min(until)).await;
            let asked = Instant::now();
            if asked >= until {
                break Loss::Late;
            }
            match tokio::time::timeout_at(until.min(asked + self.election.attempt_timeout()), self.renew()).await {
                Ok(Ok(None)) => {
                    self.leadership.leader().renewal_succeeded(&Record::of(&self.lease), &self.election, asked);
                    self.leadership.wake_unfenced();
                    self.leadership.0.renewals.send_modify(|renewals| renewals.succeeded(asked, &self.election));
                }
                Ok(Ok(Some(other))) => break Loss::Replaced(other),
                Ok(Err(error)) => {
                    self.leadership.renewal_failed(&self.election, asked);
                    tracing::warn!(
                        lease = self.election.name,
                        error = chain(&error),
                        "failed to renew the leader lease"
                    );
                }
                Err(_) => {
                    self.leadership.renewal_failed(&self.election, asked);
                    tracing::warn!(lease = self.election.name, "renewal of the Lease timed out");
                }
            }
            self.next_renewal = asked + self.election.retry_period;
        };
        self.leadership.0.given_up.store(true, Ordering::Release);
        tracing::error!(lease = self.election.name, identity = self.election.identity, %loss, "lost the leader lease");
        loss
    }

    /// Waits until `latest`, or until an early renewal is due.
    async fn until_due(&self, latest: Instant) {
        let mut early = self.leadership.0.early_renewal.subscribe();
        loop {
            let due = early.borrow_and_update().map_or(latest, |(first, _)| first.min(latest));
            if tokio::time::timeout_at(due, early.changed()).await.is_err() {
                break;
            }
        }
        let still_due = |(_, last)| (last > Instant::now()).then_some((last, last));
        self.leadership.0.early_renewal.send_modify(|early| *early = early.and_then(still_due));
    }

    /// The holder of `lease`, if this term is over by it.
    fn successor(&self, lease: &Object) -> Option<String> {
        let record = Record::of(lease);
        self.leadership.leader().is_replaced(&record, &self.election).then_some(record.holder)
    }

    /// `Some` is the holder of a later term.
    async fn renew(&mut self) -> Result<Option<String>, Error> {
        match self.leases.update(&self.renewed()).await {
            Ok(lease) => self.lease = lease,
            // Somebody has written to it: an admission hook, a person, another leader, or a renewal of ours that timed out.
            Err(error) if error.is_conflict() || error.is_not_found() => return self.renew_changed().await,
            Err(error) => return Err(error),
        }
        Ok(self.successor(&self.lease))
    }

    /// Renews a Lease that was changed or deleted since our last write, unless it is in another term.
    async fn renew_changed(&mut self) -> Result<Option<String>, Error> {
        self.lease = match self.leases.get(&self.election.name).await {
            Ok(lease) => {
                if let Some(holder) = self.successor(&lease) {
                    return Ok(Some(holder));
                }
                self.lease = lease;
                self.leases.update(&self.renewed()).await?
            }
            // With the same number of transitions, which our fence names.
            Err(error) if error.is_not_found() => {
                self.leases.create(&Record::of(&self.renewed()).lease(&self.election)).await?
            }
            Err(error) => return Err(error),
        };
        Ok(self.successor(&self.lease))
    }

    fn renewed(&self) -> Object {
        let mut renewed = self.lease.clone();
        let record = self.leadership.leader().renewal(&Record::of(&renewed), &self.election, clock::now());
        record.write(&mut renewed);
        renewed
    }

    /// Gives the Lease up, so that another need not wait. To be called when all that the term allowed has stopped.
    /// If a write ended with an unknown outcome within the lease duration, the Lease is left to expire instead.
    ///
    /// # Errors
    /// When the Lease cannot be written; it then ends by itself.
    #[fairlead_task::compiled_once]
    pub async fn release(mut self) -> Result<(), Error> {
        if !self.leadership.is_valid() {
            return Ok(());
        }
        self.leadership.0.given_up.store(true, Ordering::Release);
        let abandoned = *self.leadership.0.abandoned.lock();
        if abandoned.is_some_and(|at| at.elapsed() < self.election.lease_duration) {
            tracing::info!(
                lease = self.election.name,
                "leaving the Lease to expire, because the outcome of a write is unknown"
            );
            return Ok(());
        }
        tokio::time::timeout(self.election.retry_period, self.write_release()).await.unwrap_or(Ok(()))
    }

    async fn write_release(&mut self) -> Result<(), Error> {
        loop {
            Record::of(&self.lease).released(clock::now()).write(&mut self.lease);
            match self.leases.update(&self.lease).await {
                // A renewal that was dropped in flight may have taken effect.
                Err(error) if error.is_conflict() => self.lease = self.leases.get(&self.election.name).await?,
                written => return written.map(drop),
            }
            if Record::of(&self.lease).holder != self.election.identity {
                return Ok(());
            }
        }
    }
}
