//! The end of a run on an external store: the final reads, and the removal of its keys and leases.

use std::collections::HashSet;
use std::time::Duration;

use fairlead_etcd_client::{Client, Error, kv};
use futures::future::{join_all, select_ok};
use tokio::time::{Instant, sleep};

use super::Subject as _;
use super::preflight::Endpoint;
use super::run::Context;
use crate::history::{Answer, Code, Put, Range, Request};
use crate::traffic::etcd::{Session, Told};

/// Keys of one final read, whose response has to fit a line of the history.
const PAGE_KEYS: i64 = 500;
/// Of more leases than this most have expired, and one list is cheaper than revoking each.
const REVOKED_UNLISTED_MAX: usize = 256;
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Reads at the oldest revision that it can find. That proves to the checkers which revisions no other client has compacted.
pub(super) async fn read_oldest(context: &Context) {
    let Some(endpoint) = context.endpoints.first() else { return };
    let (seats, timeout) = (std::slice::from_ref(&endpoint.seat), context.settings.load_timeout);
    let mut session = Session::open(&context.recorder, seats, 0, true, timeout).expect("the seat has a channel");
    let mut read =
        async |revision| session.ask(Request::Range(Range { key: "~".to_owned(), revision, ..Range::default() })).await;
    let Some(newest) = read(0).await.revision() else { return };
    let mut revision = context.endpoints.iter().map(|it| it.header.revision).max().unwrap_or(newest);
    while matches!(read(revision).await, Told::Failed(it) if it.code == Code::Compacted) && revision + 1 < newest {
        revision = revision.midpoint(newest);
    }
}

/// Writes once and reads all of the run's keys through each endpoint. Returns the last write's revision if all served.
pub(super) async fn audit(context: &Context, patience: Duration) -> Option<i64> {
    let each: Vec<_> = context.endpoints.iter().map(|endpoint| audit_one(context, endpoint, patience)).collect();
    join_all(each).await.into_iter().try_fold(0, |last: i64, revision| Some(last.max(revision?)))
}

async fn audit_one(context: &Context, endpoint: &Endpoint, patience: Duration) -> Option<i64> {
    let (seats, timeout) = (std::slice::from_ref(&endpoint.seat), context.settings.client.request_timeout);
    let mut session = Session::open(&context.recorder, seats, 0, true, timeout).expect("the seat has a channel");
    let deadline = Instant::now() + patience;
    loop {
        // A store that takes no writes may still show that it has lost some.
        if read_all(&mut session).await.is_some() {
            let put = Put { key: format!("~end/{}", context.recorder.client()), value: "end".into(), ..Put::default() };
            if let Some(revision) = session.ask(Request::Put(put)).await.revision() {
                return Some(revision);
            }
        }
        if Instant::now() >= deadline || context.stop.is_cancelled() {
            context.doubt(format!("{} did not serve the final reads and write", endpoint.seat.url));
            return None;
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Only a read without a limit shows that a key is absent, so each page is read again with its end.
///
/// Leaves out the keys from `~` on, which the other endpoints' audits write meanwhile.
async fn read_all(session: &mut Session) -> Option<()> {
    let mut rest = Range { key: "\0".to_owned(), end: Some("~".to_owned()), ..Range::default() };
    loop {
        let page = session.ask(Request::Range(Range { limit: PAGE_KEYS, ..rest.clone() })).await.ok()?;
        let Answer::Range(mut page) = page.answer else { return None };
        let Some(last) = page.kvs.pop().filter(|last| page.more && last.key > rest.key) else {
            return session.ask(Request::Range(rest)).await.ok().map(drop);
        };
        session.ask(Request::Range(Range { end: Some(last.key.clone()), ..rest.clone() })).await.ok()?;
        rest.key = last.key;
    }
}

/// Removes the prefix and the leases, waiting for a store that is still recovering from a fault. An error says what is left.
pub(super) async fn clean_up(
    endpoints: &[Endpoint],
    prefix: &str,
    mut leases: Vec<i64>,
    patience: Duration,
) -> Result<(), String> {
    let deadline = Instant::now() + patience;
    while let Err(error) = remove(endpoints, prefix, &mut leases).await {
        if Instant::now() >= deadline {
            return Err(format!("cannot remove {prefix}: {error}; remove it with `etcdctl del --prefix`"));
        }
        sleep(RETRY_PAUSE).await;
    }
    Ok(())
}

/// Uses the first endpoint that serves.
async fn remove(endpoints: &[Endpoint], prefix: &str, leases: &mut Vec<i64>) -> Result<(), Error> {
    let each: Vec<_> = endpoints.iter().map(|it| fairlead_task::boxed(delete(&it.client, prefix))).collect();
    let (client, _) = select_ok(each).await?;
    // The member has just applied the delete, so its list is current. The user may lack the right to ask for it.
    if leases.len() > REVOKED_UNLISTED_MAX
        && let Ok(listed) = client.leases().await
    {
        let existing: HashSet<i64> = listed.leases.iter().map(|lease| lease.id).collect();
        leases.retain(|lease| existing.contains(lease));
    }
    while let Some(&lease) = leases.last() {
        match client.lease_revoke(lease).await {
            Err(error) if !error.message().contains("lease not found") => return Err(error),
            _ => leases.pop(),
        };
    }
    // Again, for writes that were in flight.
    delete(client, prefix).await.map(drop)
}

async fn delete<'c>(client: &'c Client, prefix: &str) -> Result<&'c Client, Error> {
    client.delete_range(kv::delete_prefix(prefix.to_owned())).await.map(|_| client)
}
