//! Stands for election until it is won.

use fairlead_api::object::Object;
use fairlead_errors::chain;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Election;
use super::record::Record;
use super::rules::{self, Candidate};
use super::term::Term;
use super::watch::{Notice, watch};
use crate::clock;
use crate::planted::{self, Bug};
use crate::rest::{Api, Client, Error, Resource};

const LEASES: Resource = Resource::namespaced("coordination.k8s.io", "v1", "leases", "Lease");

/// A candidate.
#[derive(Debug)]
pub struct Elector {
    pub(super) leases: Api,
    pub(super) election: Election,
    candidate: Candidate,
    /// When we first found the Lease deleted.
    missing_since: Option<Instant>,
    /// When the Lease becomes free, if the last attempt found it held.
    free_at: Option<Instant>,
}

impl Elector {
    /// A candidate that asks through `client`, which should have its own connections and rate, so that no load delays a
    /// renewal.
    ///
    /// # Panics
    /// When a leader would act longer than the others wait, or renew too rarely.
    pub fn new(client: &Client, election: Election) -> Elector {
        assert!(election.renew_deadline < election.lease_duration, "a leader has to stop before the others begin");
        assert!(election.retry_period < election.renew_deadline, "a leader has to renew before it must stop");
        let leases = client.api(&LEASES).within(&election.namespace);
        Elector { leases, election, candidate: Candidate::default(), missing_since: None, free_at: None }
    }

    /// Lets others [take over](super::takeover) as soon as this process seems dead. Implies [`Election::fenced`].
    ///
    /// The next leader may then begin while this one's permit is still valid. So it is only for a leader whose every effect
    /// is a write of an object, through a client that has the term's permit.
    #[must_use]
    pub fn allowing_takeover(mut self) -> Elector {
        (self.election.fenced, self.candidate.allows_takeover) = (true, true);
        self
    }

    /// Waits until we are the leader.
    ///
    /// # Cancel safety
    /// When the future is dropped we may have become the leader all the same, for one lease.
    #[fairlead_task::compiled_once]
    pub async fn acquire(&mut self) -> Term {
        tracing::info!(
            lease = self.election.name,
            identity = self.election.identity,
            "attempting to acquire the leader lease"
        );
        if let Some(term) = self.attempt().await {
            return term;
        }
        let (leases, election, changed) = (self.leases.clone(), self.election.clone(), Notify::new());
        let tell = |notice| {
            if matches!(notice, Notice::Changed(_)) && !planted::is(Bug::LeaseEventsIgnored) {
                changed.notify_one();
            }
        };
        let contend = async {
            loop {
                drop(tokio::time::timeout_at(self.next_attempt(), changed.notified()).await);
                if let Some(term) = self.attempt().await {
                    return term;
                }
            }
        };
        tokio::select! {
            biased;
            term = contend => term,
            never = watch(&leases, &election, None, &tell) => match never {},
        }
    }

    async fn attempt(&mut self) -> Option<Term> {
        let asked = Instant::now();
        self.free_at = None;
        let claimed = tokio::time::timeout(self.election.attempt_timeout(), self.claim()).await;
        let Election { name, identity, .. } = &self.election;
        match claimed {
            Ok(Ok(Some(lease))) => {
                let term = Term::new(self.leases.clone(), self.election.clone(), lease, asked);
                if term.permit().is_valid() {
                    tracing::info!(lease = name, identity, "acquired the leader lease");
                    return Some(term);
                }
            }
            Ok(Ok(None)) => {}
            Ok(Err(error)) => tracing::warn!(lease = name, error = chain(&error), "failed to acquire the leader lease"),
            Err(_) => tracing::warn!(lease = name, "timed out acquiring the leader lease"),
        }
        None
    }

    /// Polling goes on beside the watch, which may lag or be forbidden. The period varies, so that candidates do not ask in step.
    fn next_attempt(&self) -> Instant {
        let period = self.election.retry_period;
        let poll = Instant::now() + self.leases.client().chance().between(period, period.mul_f64(1.2));
        self.free_at.map_or(poll, |free_at| free_at.min(poll))
    }

    /// Takes the Lease if nobody has it. `None` when somebody does, or was faster.
    async fn claim(&mut self) -> Result<Option<Object>, Error> {
        let mut lease = match self.leases.get(&self.election.name).await {
            Ok(lease) => lease,
            Err(error) if error.is_not_found() => return self.create().await,
            Err(error) => return Err(error),
        };
        self.missing_since = None;
        let record = Record::of(&lease);
        self.free_at = self.candidate.observe(&record, &self.election, Instant::now());
        if self.free_at.is_some() {
            return Ok(None);
        }
        self.candidate.claim(&record, &self.election, clock::now()).write(&mut lease);
        won(self.leases.update(&lease).await)
    }

    /// Creates the Lease. Deleting it does not end its holder's term, so a holder that we have seen gets its time to recreate it.
    async fn create(&mut self) -> Result<Option<Object>, Error> {
        let since = *self.missing_since.get_or_insert_with(Instant::now);
        let record = match self.candidate.seen.clone() {
            // A mark does not count here, since no compare-and-swap would show that it still stands.
            Some((last, _)) if self.is_held(&last, since + last.duration) => return Ok(None),
            Some((last, _)) => self.candidate.claim(&last, &self.election, clock::now()),
            None => {
                let mut first = Record::first(&self.election, clock::now());
                first.is_fenced = self.candidate.allows_takeover;
                first
            }
        };
        won(self.leases.create(&record.lease(&self.election)).await)
    }

    /// Whether another candidate holds the Lease and `until` is still to come. Notes that time for the next attempt.
    fn is_held(&mut self, record: &Record, until: Instant) -> bool {
        let is_held = rules::is_held(record, &self.election, until, Instant::now());
        self.free_at = is_held.then_some(until);
        is_held
    }
}

fn won(written: Result<Object, Error>) -> Result<Option<Object>, Error> {
    match written {
        Ok(lease) => Ok(Some(lease)),
        Err(error) if error.is_conflict() || error.is_already_exists() => Ok(None),
        Err(error) => Err(error),
    }
}
