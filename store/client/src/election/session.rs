//! The lease of one attempt to lead: renewed until the attempt ends for any reason, and then revoked.
//!
//! Guarantees: the first reason to end is final. The task that revokes outlives a dropped session, by one TTL at most.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::Code;

use super::Deposed;
use crate::backoff::Backoff;
use crate::error::{Effect, Error};
use crate::{Client, KeepAlive, Lost};

#[derive(Debug)]
pub(super) struct Session {
    lease: i64,
    end: End,
    task: JoinHandle<Result<(), Error>>,
}

/// Whether a session has ended, and why. Clones share it.
#[derive(Clone, Debug)]
struct End(watch::Sender<Option<Deposed>>);

impl End {
    fn set(&self, reason: Deposed) {
        self.0.send_modify(|first| _ = first.get_or_insert(reason));
    }

    async fn wait(&self) -> Deposed {
        let reason = self.0.subscribe().wait_for(Option::is_some).await.ok().and_then(|reason| *reason);
        reason.expect("the sender is ours, and a reason is set")
    }
}

impl Session {
    /// A lease that is granted but not returned has no key, and is left to expire.
    pub(super) async fn open(client: &Client, ttl: Duration) -> Result<Session, Error> {
        let seconds = i64::try_from(ttl.as_nanos().div_ceil(1_000_000_000)).unwrap_or(i64::MAX);
        let granted = client.lease_grant(seconds.max(1), 0).await?;
        let (keep_alive, end) = (client.keep_alive(granted.id).await?, End(watch::Sender::new(None)));
        let ttl = Duration::from_secs(granted.ttl.unsigned_abs());
        let task = fairlead_task::spawn(hold(client.clone(), keep_alive, ttl, end.clone()));
        Ok(Session { lease: granted.id, end, task })
    }

    pub(super) fn lease(&self) -> i64 {
        self.lease
    }

    pub(super) fn end(&self, reason: Deposed) {
        self.end.set(reason);
    }

    /// Ends the session when `cause` returns. Its task ends with the session.
    pub(super) fn end_when(&self, cause: impl Future<Output = Deposed> + Send + 'static) {
        let end = self.end.clone();
        drop(fairlead_task::spawn(async move {
            tokio::select! {
                reason = cause => end.set(reason),
                _ = end.wait() => {}
            }
        }));
    }

    /// Why the session has ended, if it has.
    pub(super) fn reason(&self) -> Option<Deposed> {
        *self.end.0.borrow()
    }

    pub(super) async fn ended(&self) -> Deposed {
        self.end.wait().await
    }

    /// Ends the session, and waits until its lease is revoked.
    pub(super) async fn close(mut self) -> Result<(), Error> {
        self.end(Deposed::KeyDeleted);
        (&mut self.task).await.unwrap_or_else(|error| Err(Error::Cancelled { reason: error.to_string() }))
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.end(Deposed::KeyDeleted);
    }
}

async fn hold(client: Client, mut keep_alive: KeepAlive, ttl: Duration, end: End) -> Result<(), Error> {
    let lease = keep_alive.lease();
    tokio::select! {
        _ = end.wait() => {}
        lost = keep_alive.lost() => end.set(match lost {
            Lost::Expired => Deposed::NotRenewed,
            Lost::Gone => Deposed::KeyDeleted,
        }),
    }
    drop(keep_alive);
    // Also after a loss by the local clock: the store may have extended the lease, and the successor would have to wait.
    let revoked = timeout(ttl, revoke(&client, lease)).await;
    revoked.unwrap_or_else(|_| Err(Error::no_answer_in_time(Effect::Write, "the store")))
}

/// Repeating this is safe, because the store chooses a new ID for each lease.
async fn revoke(client: &Client, lease: i64) -> Result<(), Error> {
    let mut backoff = Backoff::new();
    loop {
        match client.lease_revoke(lease).await {
            Err(error) if error.code() != Some(Code::NotFound) => backoff.after("revoke a lease", error).await?,
            _ => return Ok(()),
        }
    }
}
