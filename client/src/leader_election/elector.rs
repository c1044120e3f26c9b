//! Stands for election until it is won.

use std::time::Duration;

use fairlead_api::object::Object;
use tokio::time::Instant;

use super::Election;
use super::record::Record;
use super::term::Term;
use crate::clock;
use crate::rest::{Api, Client, Error, Resource, chain};

const LEASES: Resource = Resource::namespaced("coordination.k8s.io", "v1", "leases", "Lease");

/// A candidate.
#[derive(Debug)]
pub struct Elector {
    pub(super) leases: Api,
    pub(super) election: Election,
    /// What the Lease said last, and when we first saw it say so.
    seen: Option<(Record, Instant)>,
    /// When we first found the Lease deleted.
    missing_since: Option<Instant>,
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
        Elector { leases: client.api(&LEASES).within(&election.namespace), election, seen: None, missing_since: None }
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
        loop {
            let asked = Instant::now();
            match tokio::time::timeout(self.election.attempt_timeout(), self.claim()).await {
                Ok(Ok(Some(lease))) => {
                    let term = Term::new(self.leases.clone(), self.election.clone(), lease, asked);
                    if term.permit().is_valid() {
                        tracing::info!(
                            lease = self.election.name,
                            identity = self.election.identity,
                            "acquired the leader lease"
                        );
                        return term;
                    }
                }
                Ok(Ok(None)) => {}
                Ok(Err(error)) => {
                    tracing::warn!(
                        lease = self.election.name,
                        error = chain(&error),
                        "failed to acquire the leader lease"
                    )
                }
                Err(_) => tracing::warn!(lease = self.election.name, "timed out acquiring the leader lease"),
            }
            tokio::time::sleep(self.pause()).await;
        }
    }

    /// Up to a fifth more than the period, so that candidates do not ask in step.
    fn pause(&self) -> Duration {
        let period = self.election.retry_period;
        self.leases.client().chance().between(period, period.mul_f64(1.2))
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
        let since = match &self.seen {
            // Only that it changes counts, and not the times in it: they are from another clock.
            Some((seen, since)) if *seen == record => *since,
            _ => self.seen.insert((record.clone(), Instant::now())).1,
        };
        // It is the holder who says how long it may act.
        if self.is_held(&record, since) {
            return Ok(None);
        }
        record.claimed(&self.election, clock::now()).write(&mut lease);
        won(self.leases.update(&lease).await)
    }

    /// Creates the Lease. Deleting it does not end its holder's term, so a holder that we have seen gets its time to recreate it.
    async fn create(&mut self) -> Result<Option<Object>, Error> {
        let since = *self.missing_since.get_or_insert_with(Instant::now);
        let record = match &self.seen {
            Some((last, _)) if self.is_held(last, since) => return Ok(None),
            Some((last, _)) => last.claimed(&self.election, clock::now()),
            None => Record::first(&self.election, clock::now()),
        };
        won(self.leases.create(&record.lease(&self.election)).await)
    }

    /// Whether another candidate may still act on a record that was last renewed before `since`.
    fn is_held(&self, record: &Record, since: Instant) -> bool {
        !record.holder.is_empty() && record.holder != self.election.identity && since.elapsed() < record.duration
    }
}

fn won(written: Result<Object, Error>) -> Result<Option<Object>, Error> {
    match written {
        Ok(lease) => Ok(Some(lease)),
        Err(error) if error.is_conflict() || error.is_already_exists() => Ok(None),
        Err(error) => Err(error),
    }
}
