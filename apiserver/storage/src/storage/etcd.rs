//! Storage's backend on any etcd v3 store.
//!
//! Needs plain etcd v3 only, so that a real etcd can stand in for our store. A write is one transaction: compare the key's
//! mod_revision, and those of others if the write hangs on them, then write or read back.
//! Our store also takes request IDs, with which the client sends a write again if its member is lost.
//! Does not: start compactions by itself ([`super::compactor`]).
//! Source: apiserver `storage/etcd3/store.go`, `storage/feature/feature_support_checker.go`.

mod contact;
#[cfg(test)]
mod slow_test;
mod timeline;
mod watch;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use fairlead_etcd_client::mvccpb::event::EventType;
use fairlead_etcd_client::pb::request_op::Request;
use fairlead_etcd_client::pb::response_op::Response;
use fairlead_etcd_client::{self as etcd, Client, Txn, compare, mvccpb, pb, reports_progress_in_order};
use fairlead_stall::Stall;
use fairlead_sync::Mutex;
use tokio::time::Instant;

use super::backend::{
    Backend, BackendWatch, Latest, Probed, Range, Ranged, RawChange, Summary, Swapped, Unchanged, Write,
};
use super::lease::{Lease, LeasePool};
use super::rounds::Rounds;
use super::{Error, Key, Record, Restores, Revision, Scope};
use contact::Contact;
use timeline::Timeline;
use watch::EtcdWatch;

/// etcd's words, which are part of its contract.
const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const FUTURE: &str = "etcdserver: mvcc: required revision is a future revision";
const TOO_LARGE: &str = "etcdserver: request is too large";
const ALARMS: [&str; 2] = ["etcdserver: mvcc: database space exceeded", "etcdserver: corrupt cluster"];
/// Far above the limit, the transport refuses the request before the store sees it.
const MESSAGE_TOO_LARGE: &str = "grpc: received message larger than max";
/// A lease may expire, or be revoked by somebody, between its grant and its use.
const LEASE_NOT_FOUND: &str = "etcdserver: requested lease not found";

/// How long a healthy member may take to scan a range, before it begins its response.
const SCAN_PATIENCE: Duration = Duration::from_secs(60);

/// Keys in one page of a summary. The store reads their values too.
const SUMMARY_PAGE_KEYS: i64 = 1_000;

/// How long a request, a ping or a handshake may take: a little more than the outage that ends all watches.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(15);

/// The options for a client that gives up nothing on a store that is only slow.
#[must_use]
pub fn client_options() -> etcd::Options {
    let (timeout, defaults) = (RESPONSE_TIME_MAX, etcd::Options::default());
    let connect = etcd::ConnectOptions { timeout, keep_alive_timeout: timeout, ..defaults.connect };
    etcd::Options { connect, request_timeout: timeout, ..defaults }
}

/// An etcd v3 store.
#[derive(Debug)]
pub struct Etcd {
    client: Client,
    /// For ranges of many keys.
    scanning: Client,
    leases: Mutex<LeasePool>,
    /// Who asks when a key was last changed.
    rounds: Rounds<Bytes, Latest>,
    /// Whether any watch has got progress.
    has_got_progress: Arc<AtomicBool>,
    timeline: Arc<Timeline>,
    contact: Contact,
    /// A key that no object has, which is read to learn the store's revision.
    absent: Key,
}

impl Etcd {
    /// The store behind this client.
    #[must_use]
    pub fn new(client: Client) -> Self {
        let client = client.with_request_ids().with_watch_connections();
        Etcd {
            scanning: client.clone().with_stall_timeouts(SCAN_PATIENCE),
            client: client.with_stall_timeouts(Duration::ZERO),
            leases: Mutex::default(),
            rounds: Rounds::default(),
            has_got_progress: Arc::default(),
            timeline: Arc::default(),
            contact: Contact::default(),
            absent: Key::new("\0"),
        }
    }

    /// Reads no key outside `prefix`, so that the store's user needs no permission for any.
    pub fn within(self, prefix: &str) -> Self {
        Etcd { absent: Key::new(format!("{prefix}/\0")), ..self }
    }

    /// Reads after a refusal, so that the caller learns how far the store is.
    async fn too_large(&self, requested: Revision) -> Error {
        match self.revision().await {
            Ok(current) => Error::TooLargeRevision { requested, current },
            Err(error) => error,
        }
    }

    async fn lease(&self, ttl: Duration) -> Result<i64, Error> {
        let asked = Instant::now();
        let ttl = match self.leases.lock().take(asked, ttl) {
            Lease::Reuse(id) => return Ok(id),
            Lease::Grant(ttl) => ttl,
        };
        // An unknown outcome leaves at worst a lease that nothing hangs on.
        let seconds = i64::try_from(ttl.as_secs()).unwrap_or(i64::MAX).max(1);
        let granted = self.client.lease_grant(seconds, 0).await;
        let granted = granted.map_err(|error| alarm(&error).unwrap_or_else(|| Error::unavailable(error)))?;
        self.leases.lock().granted(granted.id, asked, ttl);
        Ok(granted.id)
    }

    /// One transaction: writes if `key` was last changed at `expected`, and `others` are unchanged. `None` if one of those has.
    async fn write_if(
        &self,
        others: &[Unchanged],
        key: &Key,
        expected: Option<Revision>,
        write: Write,
    ) -> Result<Option<Swapped<Record>>, Error> {
        let write = self.write(key, write).await?;
        let all = || std::iter::once((key, expected)).chain(others.iter().map(|it| (&it.key, Some(it.revision))));
        let unchanged = |(key, revision): (&Key, Option<Revision>)| {
            compare::mod_revision(key.as_str().to_owned()).equals(revision.map_or(0, Revision::to_wire))
        };
        let read = |(key, _): (&Key, Option<Revision>)| etcd::kv::key(key.as_str().to_owned());
        let is_put = matches!(write, Request::RequestPut(_));
        let txn = Txn::new().when_all(all().map(unchanged)).then(write).otherwise_all(all().map(read)).build();
        let sent = self.timeline.sent();
        let response = self.client.txn(txn).await.map_err(|error| {
            if error.message() == LEASE_NOT_FOUND {
                *self.leases.lock() = LeasePool::default();
            }
            write_error(error)
        })?;
        self.timeline.check(if is_put && response.succeeded { sent.of_put() } else { sent }, response.header.as_ref());
        if response.succeeded {
            return Ok(Some(Swapped::Done(header_revision(response.header))));
        }
        let found = response.responses.into_iter().map(|op| match op.response {
            Some(Response::ResponseRange(range)) => range.kvs.into_iter().next().map(record).transpose(),
            _ => Err(Error::unavailable("the store's transaction response lacks a range result")),
        });
        let mut found: Vec<_> = found.collect::<Result<_, _>>()?;
        if found.len() != 1 + others.len() {
            return Err(Error::unavailable("the store's transaction response has an unexpected result"));
        }
        let current = found.remove(0);
        let revisions = found.iter().map(|found| found.as_ref().map(|record| record.revision));
        Ok(revisions.eq(others.iter().map(|other| Some(other.revision))).then_some(Swapped::Lost(current)))
    }

    async fn write(&self, key: &Key, write: Write) -> Result<Request, Error> {
        let key = key.as_str().to_owned().into();
        Ok(match write {
            Write::Delete => Request::RequestDeleteRange(pb::DeleteRangeRequest { key, ..Default::default() }),
            Write::Put { value, ttl } => {
                let lease = match ttl {
                    None => 0,
                    Some(ttl) => self.lease(ttl).await?,
                };
                Request::RequestPut(pb::PutRequest { key, value, lease, ..Default::default() })
            }
        })
    }
}

#[async_trait]
impl Backend for Etcd {
    async fn range(&self, range: Range<'_>) -> Result<Ranged, Error> {
        let request = pb::RangeRequest {
            key: range.start.unwrap_or(range.scope.as_str()).to_owned().into(),
            range_end: range.scope.end().into(),
            limit: range.limit.map_or(0, |limit| i64::try_from(limit).unwrap_or(i64::MAX)),
            revision: range.revision.map_or(0, Revision::to_wire),
            ..Default::default()
        };
        let requested = range.revision.unwrap_or_default();
        let sent = self.timeline.sent();
        let client = if matches!(range.scope, Scope::Object(_)) { &self.client } else { &self.scanning };
        let response = match client.range(request).await {
            Ok(response) => response,
            Err(error) if error.message() == FUTURE => return Err(self.too_large(requested).await),
            Err(error) => return Err(read_error(error, requested)),
        };
        if range.revision.is_none() {
            self.timeline.check(sent, response.header.as_ref());
        }
        self.timeline.record(sent.restore, Revision::ZERO, response.kvs.iter().max_by_key(|kv| kv.mod_revision));
        let records: Result<_, _> = response.kvs.into_iter().map(record).collect();
        Ok(Ranged {
            records: records?,
            count: usize::try_from(response.count).unwrap_or_default(),
            revision: header_revision(response.header),
        })
    }

    async fn latest(&self, key: &Key) -> Result<Latest, Error> {
        self.rounds.ask(key.as_str().to_owned().into(), |keys| latest(&self.client, &self.timeline, keys)).await
    }

    async fn count(&self, scope: &Scope) -> Result<usize, Error> {
        let request = pb::RangeRequest {
            key: scope.as_str().to_owned().into(),
            range_end: scope.end().into(),
            count_only: true,
            ..Default::default()
        };
        let response = self.client.range(request).await.map_err(|error| read_error(error, Revision::ZERO))?;
        Ok(usize::try_from(response.count).unwrap_or_default())
    }

    async fn summary(&self, scope: &Scope, revision: Revision) -> Result<Summary, Error> {
        let (mut summary, mut key) = (Summary::default(), Bytes::from(scope.as_str().to_owned()));
        loop {
            let (range_end, limit, at) = (scope.end().into(), SUMMARY_PAGE_KEYS, revision.to_wire());
            let request =
                pb::RangeRequest { key, range_end, limit, revision: at, keys_only: true, ..Default::default() };
            let page = self.scanning.range(request).await.map_err(|error| read_error(error, revision))?;
            summary.count += page.kvs.len();
            let revisions = page.kvs.iter().map(|kv| Revision::from_wire(kv.mod_revision));
            summary.changed = revisions.fold(summary.changed, Revision::max);
            let Some(last) = page.kvs.last().filter(|_| page.more) else { return Ok(summary) };
            key = [&last.key[..], b"\0"].concat().into();
        }
    }

    async fn swap(&self, key: &Key, expected: Option<Revision>, write: Write) -> Result<Swapped<Record>, Error> {
        Ok(self.write_if(&[], key, expected, write).await?.expect("no other key was compared"))
    }

    async fn swap_while(
        &self,
        others: &[Unchanged],
        key: &Key,
        expected: Option<Revision>,
        write: Write,
    ) -> Result<Option<Swapped<Record>>, Error> {
        self.write_if(others, key, expected, write).await
    }

    fn watch(&self, scope: &Scope, from: Revision) -> Box<dyn BackendWatch> {
        Box::new(EtcdWatch::new(&self.client, &self.timeline, &self.has_got_progress, scope, from))
    }

    async fn revision(&self) -> Result<Revision, Error> {
        self.latest(&self.absent).await.map(|latest| latest.revision)
    }

    async fn compact(&self, revision: Revision) -> Result<(), Error> {
        let request = pb::CompactionRequest { revision: revision.to_wire(), physical: false };
        match self.client.compact(request).await {
            Ok(_) => Ok(()),
            Err(error) if error.message() == COMPACTED => Err(expired(revision, None)),
            Err(error) if error.message() == FUTURE => Err(self.too_large(revision).await),
            Err(error) => Err(write_error(error)),
        }
    }

    /// As any one member has it. A watch asks the member of each of its streams, and gets no progress from one that is too old.
    async fn is_progress_trusted(&self) -> bool {
        self.client.status().await.is_ok_and(|status| reports_progress_in_order(&status.version))
    }

    fn restores(&self) -> Restores {
        self.timeline.restores()
    }

    async fn probe(&self) -> Result<Probed, Error> {
        let read = async {
            let request = pb::RangeRequest { keys_only: true, ..etcd::kv::key(self.absent.as_str().to_owned()) };
            let sent = self.timeline.sent();
            let response = self.client.range(request).await;
            let header = response.map_err(|error| read_error(error, Revision::ZERO))?.header;
            self.timeline.check(sent, header.as_ref());
            Ok(header_revision(header))
        };
        self.contact.probe(&self.timeline.outage, read).await
    }

    fn outage(&self) -> Stall {
        self.timeline.outage.clone()
    }
}

/// What the store says of these keys, in one request.
async fn latest(client: &Client, timeline: &Timeline, keys: Vec<Bytes>) -> Result<Vec<Latest>, Error> {
    let sent = timeline.sent();
    let range = |key: &Bytes| pb::RangeRequest { key: key.clone(), keys_only: true, ..Default::default() };
    let found = match keys.as_slice() {
        [one] => client.range(range(one)).await.map(|found| (found.header, vec![found.kvs])),
        many => {
            let txn = Txn::new().then_all(many.iter().map(range)).build();
            client.txn(txn).await.map(|found| {
                let kvs = found.responses.into_iter().map(|each| match each.response {
                    Some(Response::ResponseRange(range)) => range.kvs,
                    _ => Vec::new(),
                });
                (found.header, kvs.collect())
            })
        }
    };
    let (header, found) = found.map_err(|error| read_error(error, Revision::ZERO))?;
    timeline.check(sent, header.as_ref());
    let revision = header_revision(header);
    let changed = |kvs: Vec<mvccpb::KeyValue>| kvs.first().map(|kv| Revision::from_wire(kv.mod_revision));
    Ok(found.into_iter().map(|kvs| Latest { changed: changed(kvs), revision }).collect())
}

fn change(event: mvccpb::Event) -> Result<RawChange, Error> {
    let is_delete = event.r#type == EventType::Delete as i32;
    let kv = event.kv.ok_or_else(|| Error::unavailable("a watch event from the store has no key"))?;
    let created = !is_delete && kv.create_revision == kv.mod_revision;
    let previous = event.prev_kv.map(record).transpose()?;
    let Record { key, revision, value } = record(kv)?;
    Ok(RawChange { key, revision, value: (!is_delete).then_some(value), previous, created })
}

fn record(kv: mvccpb::KeyValue) -> Result<Record, Error> {
    let key = std::str::from_utf8(&kv.key).map_err(Error::unavailable)?;
    Ok(Record { key: Key::new(key), revision: Revision::from_wire(kv.mod_revision), value: kv.value })
}

fn header_revision(header: Option<pb::ResponseHeader>) -> Revision {
    Revision::from_wire(header.map_or(0, |header| header.revision))
}

fn expired(requested: Revision, compacted: Option<Revision>) -> Error {
    Error::Expired { requested, compacted, continue_token: None }
}

fn read_error(error: etcd::Error, requested: Revision) -> Error {
    match &error {
        etcd::Error::Compacted { compact_revision } => expired(requested, Some(Revision::from_wire(*compact_revision))),
        _ if error.message() == COMPACTED => expired(requested, None),
        _ => Error::unavailable(error),
    }
}

fn alarm(error: &etcd::Error) -> Option<Error> {
    ALARMS.into_iter().find(|message| error.message() == *message).map(|message| Error::Alarm { message })
}

fn write_error(error: etcd::Error) -> Error {
    if let Some(alarm) = alarm(&error) {
        return alarm;
    }
    match &error {
        _ if error.message() == TOO_LARGE || error.message().starts_with(MESSAGE_TOO_LARGE) => Error::RequestTooLarge,
        _ if error.is_outcome_unknown() => Error::OutcomeUnknown { source: Arc::new(error.into()) },
        _ => Error::unavailable(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_tells_creation_from_update_and_deletion() {
        let kv = |create, modified, value: &'static str| mvccpb::KeyValue {
            key: "k".into(),
            create_revision: create,
            mod_revision: modified,
            value: value.into(),
            ..Default::default()
        };
        let event = |kind: EventType, kv, prev_kv| mvccpb::Event { r#type: kind as i32, kv: Some(kv), prev_kv };
        let created = change(event(EventType::Put, kv(2, 2, "a"), None)).unwrap();
        assert!(created.created && created.value.is_some() && created.previous.is_none());
        let updated = change(event(EventType::Put, kv(2, 3, ""), Some(kv(2, 2, "a")))).unwrap();
        assert_eq!((updated.created, updated.value.as_deref()), (false, Some(&b""[..])), "an empty value is a value");
        assert_eq!(updated.previous.unwrap().revision, Revision::new(2));
        let deleted = change(event(EventType::Delete, kv(0, 4, ""), Some(kv(2, 3, "b")))).unwrap();
        assert_eq!((deleted.created, deleted.value, deleted.revision), (false, None, Revision::new(4)));
    }

    #[test]
    fn an_alarm_keeps_its_words_and_leaves_the_outcome_open() {
        for message in ALARMS {
            let refused = etcd::Error::Refused { endpoint: String::new(), code: 8.into(), message: message.to_owned() };
            let error = write_error(refused);
            assert_eq!((error.to_string().as_str(), error.is_outcome_unknown()), (message, true));
        }
    }

    #[test]
    fn a_message_that_the_transport_refuses_is_too_large_and_a_busy_store_is_not() {
        for (message, is_too_large) in [
            (TOO_LARGE, true),
            ("grpc: received message larger than max (2500000 vs. 2097152)", true),
            ("etcdserver: too many requests", false),
        ] {
            // ResourceExhausted, in all three cases.
            let code = 8.into();
            let refused = etcd::Error::Refused { endpoint: String::new(), code, message: message.to_owned() };
            assert_eq!(matches!(write_error(refused), Error::RequestTooLarge), is_too_large, "{message}");
        }
    }
}
