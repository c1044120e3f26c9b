//! Leader election, which also serves as a lock.
//!
//! Each candidate has the key `NAME/LEASE`, with its lease's ID in hex, and the oldest key leads. These are etcd's keys, so the
//! Election and Lock services, `etcdctl elect` and Go's `concurrency` package compete in the same election.
//!
//! Guarantees: a [`Term`] is returned only for a key that existed and was the oldest at [`Term::revision`]. Each attempt has a
//! lease of its own, and its key goes only with that lease, so no clean-up can remove the key of another attempt.
//! Does not: keep two processes from believing that they lead. Only writes through the term are fenced.
//! Source: etcd `client/v3/concurrency/election.go`, for the keys.

mod session;
mod term;

use std::time::Duration;

use bytes::Bytes;
use tonic::Code;

use super::backoff::Backoff;
use super::error::Error;
use super::mvccpb::KeyValue;
use super::planted::{self, Bug};
use super::{Cache, Client, Snapshot, kv, pb};
use session::Session;
pub use term::{Deposed, Term};

impl Client {
    /// Waits until this caller leads the election `name`, however long that takes. [`Client::observe`] shows `value` to others.
    ///
    /// A leader that stops renewing its lease is replaced after `ttl`, which is rounded up to whole seconds and to the store's
    /// minimum. A candidate that loses its lease or its key while it waits joins the queue again, at the end.
    ///
    /// # Errors
    /// Only [permanent](Error::is_permanent) ones, such as a missing permission. Others are retried.
    ///
    /// # Cancel safety
    /// The candidate's lease is revoked in the background, which removes it from the queue.
    pub async fn campaign(
        &self,
        name: impl Into<Bytes>,
        value: impl Into<Bytes>,
        ttl: Duration,
    ) -> Result<Term, Error> {
        self.campaign_under(prefix(&name.into()), value.into(), ttl).await
    }

    #[fairlead_task::compiled_once]
    async fn campaign_under(&self, prefix: Bytes, value: Bytes, ttl: Duration) -> Result<Term, Error> {
        if prefix == "/" {
            // Every key that begins with a slash would be a candidate.
            let message = "the name of an election must not be empty".to_owned();
            return Err(Error::Refused { endpoint: "the client".to_owned(), code: Code::InvalidArgument, message });
        }
        let mut backoff = Backoff::new();
        loop {
            match self.attempt_campaign(&prefix, &value, ttl).await {
                Ok(term) => return Ok(term),
                Err(error) => backoff.after("campaign", error).await?,
            }
        }
    }

    async fn attempt_campaign(&self, prefix: &Bytes, value: &Bytes, ttl: Duration) -> Result<Term, Error> {
        let session = Session::open(self, ttl).await?;
        let lease = session.lease();
        let key = Bytes::from([&prefix[..], format!("{lease:x}").as_bytes()].concat());
        let winning = async {
            // If the outcome is unknown, the attempt ends, and the key goes with the lease whenever the put arrives.
            let put = self.put(pb::PutRequest { lease, ..kv::put(key.clone(), value.clone()) }).await?;
            let token = put.header.map_or(0, |header| header.revision);
            // Its first list follows the put, so a snapshot without the key shows a deletion.
            let queue = self.cache(prefix.clone());
            let revision = self.until_oldest(&queue, &key, token).await?;
            Ok::<_, Error>((queue, token, revision))
        };
        let (queue, token, revision) = tokio::select! {
            biased;
            deposed = session.ended(), if !planted::is(Bug::UncheckedCampaign) => return Err(deposed.into()),
            won = winning => won?,
        };
        Ok(Term::begin(self.clone(), session, queue, key, token, revision))
    }

    /// Returns a revision at which `key` existed and was the oldest in the queue.
    async fn until_oldest(&self, queue: &Cache, key: &Bytes, token: i64) -> Result<i64, Error> {
        let is_first = |snapshot: &Snapshot| snapshot.iter().all(|kv| kv.create_revision >= token);
        if planted::is(Bug::UncheckedCampaign) {
            return queue.until(|snapshot| is_first(snapshot).then(|| snapshot.revision())).await;
        }
        queue.until(|snapshot| (is_first(snapshot) || !has_key(snapshot, key, token)).then_some(())).await?;
        // The cache may be far behind, as after a pause. No older key can appear, but this one can have gone.
        let read = self.range(kv::key(key.clone())).await?;
        match read.kvs.first() {
            Some(own) if own.create_revision == token => Ok(read.header.map_or(0, |header| header.revision)),
            _ => Err(Deposed::KeyDeleted.into()),
        }
    }

    /// Follows the leader of the election `name`, without taking part.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    #[must_use]
    pub fn observe(&self, name: impl Into<Bytes>) -> Observer {
        Observer { queue: self.cache(prefix(&name.into())), has_reported: false, reported: None }
    }
}

fn prefix(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

fn has_key(queue: &Snapshot, key: &[u8], token: i64) -> bool {
    queue.get(key).is_some_and(|kv| kv.create_revision == token)
}

/// Follows the leader of an election. What it reports may already be out of date.
#[derive(Debug)]
pub struct Observer {
    queue: Cache,
    has_reported: bool,
    reported: Option<KeyValue>,
}

impl Observer {
    /// The leader's key, with its value and with its token as `create_revision`; `None` if there is no candidate.
    ///
    /// The first call returns the present leader. Later ones wait for another leader or value, and skip those in between.
    ///
    /// # Errors
    /// [`Error::CacheStopped`].
    ///
    /// # Cancel safety
    /// Nothing is lost.
    #[fairlead_task::compiled_once]
    pub async fn next(&mut self) -> Result<Option<KeyValue>, Error> {
        let changed = |snapshot: &Snapshot| {
            let leader = snapshot.iter().min_by_key(|kv| kv.create_revision);
            (!self.has_reported || leader != self.reported.as_ref()).then(|| leader.cloned())
        };
        self.reported = self.queue.until(changed).await?;
        self.has_reported = true;
        Ok(self.reported.clone())
    }
}
