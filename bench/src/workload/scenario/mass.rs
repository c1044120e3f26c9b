//! One request removes a million keys from three members with default timeouts, while a watcher follows those keys and another
//! lease is kept alive.
//!
//! An election, the loss of the other lease, a failed request, or events that are missing or not in one revision make Fairlead's
//! sample invalid. Another program keeps its figures, and these are noted as its errors.

use std::convert::Infallible;
use std::time::Duration;

use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_proto::etcd::etcdserverpb::lease_client::LeaseClient;
use fairlead_proto::etcd::mvccpb::Event;
use fairlead_proto::etcd::mvccpb::event::EventType;
use tokio::time::{Instant, interval, sleep, timeout};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::IntervalStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::Channel;

use super::bystander::with_delay;
use super::calls::{delete_range, patient_client, status};
use super::usage::{heaps, settle};
use super::{Steps, bulk, client, leased_put, time, whole};
use crate::Error;
use crate::connect::{channel, patient_channel};
use crate::sample::{Figure, Sample};
use crate::target::Running;
use crate::values::{Random, value};
use crate::workload::fill::{bounds, key};
use crate::workload::watch::{Watching, open};

const SET: &str = "mass";
const KEYS: u64 = 1_000_000;
const VALUE_BYTES: usize = 16;
const KEYS_LEASE: pb::LeaseGrantRequest = pb::LeaseGrantRequest { id: 1, ttl: 3_600 };
const OTHER_LEASE: pb::LeaseGrantRequest = pb::LeaseGrantRequest { id: 2, ttl: 5 };
/// A third of the TTL, as etcd's client has it.
const RENEW_INTERVAL: Duration = Duration::from_millis(OTHER_LEASE.ttl as u64 * 1_000 / 3);
const HEAP_INTERVAL: Duration = Duration::from_millis(10);
const EVENTS_WITHIN: Duration = Duration::from_secs(300);

/// The request that removes the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Removal {
    Delete,
    Revoke,
}

pub(super) async fn run(
    running: &mut Running,
    steps: &mut Steps,
    removal: Removal,
    is_ours: bool,
) -> Result<(), Error> {
    let (keys, length) = (steps.scaled(KEYS), steps.settings.length);
    let (name, lease) = match removal {
        Removal::Delete => ("mass-delete", 0),
        Removal::Revoke => ("mass-revoke", KEYS_LEASE.id),
    };
    let mut leases = LeaseClient::new(channel(&running.endpoints[0]).await?);
    leases.lease_grant(KEYS_LEASE).await.map_err(Error::request("grant a lease"))?;
    let mut random = Random::new(1);
    let mut write = |at| leased_put(key(SET, at), value(&mut random, VALUE_BYTES), lease);
    bulk(&mut client(running).await?, keys, &mut write).await?;
    settle(running, length).await?;
    running.arrange().await?;

    let (leader, pids) = (&running.endpoints[0], running.pids());
    let watching = open(channel(leader).await?, bounds(SET)).await.map_err(Error::request("watch"))?;
    leases.lease_grant(OTHER_LEASE).await.map_err(Error::request("grant a lease"))?;
    let _renewing = AbortOnDropHandle::new(fairlead_task::spawn(keep_alive(channel(leader).await?)));
    let (term, before) = (highest_term(running).await?, heaps(&pids)?);
    let (mut faults, mut peaks) = (Vec::new(), before.clone());
    let step = Box::pin(remove(running, removal, watching, keys, &mut faults));
    let mut sample = tokio::select! {
        sample = with_delay(client(running).await?, length, step) => sample?,
        Err(error) = track_peaks(&pids, &mut peaks) => return Err(error),
    };

    let term_after = highest_term(running).await?;
    if term_after != term {
        faults.push(format!("the term went from {term} to {term_after}"));
    }
    let other = leases.lease_time_to_live(pb::LeaseTimeToLiveRequest { id: OTHER_LEASE.id, keys: false }).await;
    if other.map_err(Error::request("read the other lease"))?.into_inner().granted_ttl == 0 {
        faults.push("the other lease was lost".to_owned());
    }
    let growth = peaks.iter().zip(before).map(|(peak, before)| peak - before).max().unwrap_or_default();
    sample = sample.with(Figure::Memory, growth as f64 / keys as f64);
    steps.record(name, Ok(with_faults(sample, &faults, is_ours)));
    Ok(())
}

/// Times the request until it has returned and the watcher has every event. The events count even if the request timed out.
async fn remove(
    running: &Running,
    removal: Removal,
    mut watching: Watching,
    keys: u64,
    faults: &mut Vec<String>,
) -> Result<Sample, Error> {
    let mut kv = patient_client(running).await?;
    let mut leases = LeaseClient::new(patient_channel(&running.endpoints[0]).await?);
    let (mut deletes, begun) = (Deletes::new(keys), Instant::now());
    let request = async {
        match removal {
            Removal::Delete => delete_range(&mut kv, whole(SET), keys).await.map(drop),
            Removal::Revoke => {
                let response = leases.lease_revoke(pb::LeaseRevokeRequest { id: KEYS_LEASE.id }).await;
                response.map(drop).map_err(Error::request("revoke the lease"))
            }
        }
    };
    let events = async {
        while deletes.count < keys {
            match watching.events.message().await.map_err(|status| Error::request("watch")(status).to_string())? {
                Some(response) if response.canceled => {
                    return Err(format!("watch cancelled: {}", response.cancel_reason));
                }
                Some(response) => response.events.iter().try_for_each(|event| deletes.add(event))?,
                None => return Err("the watch stream ended".to_owned()),
            }
        }
        Ok(())
    };
    let (response, events) = tokio::join!(request, timeout(EVENTS_WITHIN, events));
    let took = begun.elapsed();
    faults.extend(response.err().map(|error| error.to_string()));
    let why = events.unwrap_or_else(|_| Err(format!("waited for {EVENTS_WITHIN:?}"))).err();
    faults.extend(why.map(|why| format!("the watcher got {} of {keys} events: {why}", deletes.count)));
    Ok(time(took))
}

/// Checks that events delete each key once, and all in one revision.
struct Deletes {
    seen: Vec<bool>,
    count: u64,
    revision: Option<i64>,
}

impl Deletes {
    fn new(keys: u64) -> Deletes {
        Deletes { seen: vec![false; keys as usize], count: 0, revision: None }
    }

    fn add(&mut self, event: &Event) -> Result<(), String> {
        let kv = event.kv.as_ref().filter(|_| event.r#type() == EventType::Delete).ok_or("an event is no delete")?;
        let first = *self.revision.get_or_insert(kv.mod_revision);
        if kv.mod_revision != first {
            return Err(format!("they are in revisions {first} and {}", kv.mod_revision));
        }
        let key = String::from_utf8_lossy(&kv.key);
        match key.rsplit('/').next().and_then(|at| self.seen.get_mut(at.parse::<usize>().ok()?)) {
            Some(seen) if !*seen => *seen = true,
            _ => return Err(format!("key {key} is repeated or unknown")),
        }
        self.count += 1;
        Ok(())
    }
}

/// Renews the other lease, on a new stream after any error.
async fn keep_alive(channel: Channel) {
    let mut leases = LeaseClient::new(channel);
    loop {
        let requests = IntervalStream::new(interval(RENEW_INTERVAL));
        let requests = requests.map(|_| pb::LeaseKeepAliveRequest { id: OTHER_LEASE.id });
        if let Ok(mut responses) = leases.lease_keep_alive(requests).await {
            while let Ok(Some(_)) = responses.get_mut().message().await {}
        }
        sleep(RENEW_INTERVAL / 10).await;
    }
}

async fn track_peaks(pids: &[u32], peaks: &mut [u64]) -> Result<Infallible, Error> {
    loop {
        peaks.iter_mut().zip(heaps(pids)?).for_each(|(peak, heap)| *peak = heap.max(*peak));
        sleep(HEAP_INTERVAL).await;
    }
}

async fn highest_term(running: &Running) -> Result<u64, Error> {
    let mut term = 0;
    for url in &running.endpoints {
        term = term.max(status(url).await?.raft_term);
    }
    Ok(term)
}

fn with_faults(mut sample: Sample, faults: &[String], is_ours: bool) -> Sample {
    if faults.is_empty() {
        return sample;
    }
    if is_ours {
        // An invalid sample loses its figures, and they help to find the cause.
        let figures = sample.figures.iter().map(|(figure, value)| format!("{value:.0} {}", figure.label("")));
        sample.invalid = Some(format!("{} ({})", faults.join("; "), figures.collect::<Vec<_>>().join(", ")));
    } else {
        sample.errors += faults.len() as u64;
        sample.first_error = Some(faults.join("; "));
    }
    sample
}

#[cfg(test)]
mod tests {
    use fairlead_proto::etcd::mvccpb::KeyValue;

    use super::*;

    fn event(kind: EventType, at: u64, mod_revision: i64) -> Event {
        let kv = KeyValue { key: key(SET, at).into(), mod_revision, ..Default::default() };
        Event { r#type: kind.into(), kv: Some(kv), ..Default::default() }
    }

    #[test]
    fn events_must_delete_each_key_once_in_one_revision() {
        let mut deletes = Deletes::new(3);
        deletes.add(&event(EventType::Delete, 2, 7)).unwrap();
        for (kind, at, revision) in
            [(EventType::Delete, 2, 7), (EventType::Delete, 3, 7), (EventType::Delete, 0, 8), (EventType::Put, 0, 7)]
        {
            deletes.add(&event(kind, at, revision)).unwrap_err();
        }
        deletes.add(&event(EventType::Delete, 0, 7)).unwrap();
        assert_eq!(deletes.count, 2);
    }

    #[test]
    fn a_fault_invalidates_only_our_sample() {
        let (sample, faults) = (time(Duration::from_secs(2)), ["the other lease was lost".to_owned()]);
        assert_eq!(with_faults(sample.clone(), &[], true).invalid, None);
        assert_eq!(with_faults(sample.clone(), &faults, true).invalid.unwrap(), "the other lease was lost (2000 ms)");
        let theirs = with_faults(sample, &faults, false);
        assert_eq!((theirs.invalid, theirs.errors, theirs.first_error), (None, 1, Some(faults[0].clone())));
    }
}
