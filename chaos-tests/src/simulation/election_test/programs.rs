//! What runs on the replicas' machines and on the operator's.

use std::time::Duration;

use fairlead_etcd_client::{Cache, Client, Error, Snapshot, Term, Txn, Update, kv, pb};
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::sleep;

use super::check::{DATA, ELECTION, Keys, Outcome, QUEUE, Record, Rule, STATE, Shared};
use crate::simulation::network::Host;

const TTL: Duration = Duration::from_secs(1);
const WRITE_INTERVAL: Duration = Duration::from_millis(200);
const WAIT_INTERVAL: Duration = Duration::from_millis(900);
const CHANGE_INTERVAL: Duration = Duration::from_millis(120);
const COMPACT_INTERVAL: Duration = Duration::from_millis(600);
const DATA_KEYS: u32 = 12;

struct Replica {
    host: Host,
    client: Client,
    cache: Cache,
    log: Shared,
}

pub(super) async fn replica(host: Host, client: Client, log: Shared, chance: StdRng) {
    let replica = Replica { host, cache: client.cache(DATA), client, log };
    let stopped = tokio::try_join!(replica.lead(chance), replica.mirror(), replica.catch_up());
    replica.log.push(Record::Broken((Rule::Recovery, format!("replica {host} has stopped: {stopped:?}"))));
}

impl Replica {
    async fn lead(&self, mut chance: StdRng) -> Result<(), Error> {
        loop {
            let term = self.client.campaign(ELECTION, self.host.to_string(), TTL).await?;
            self.log.push(Record::Won { replica: self.host, token: term.token(), revision: term.revision() });
            tokio::select! {
                _ = term.lost() => self.log.push(Record::Lost),
                written = self.write(&term, chance.random_range(2..12)) => written?,
            }
            if chance.random() {
                term.resign().await.ok();
            }
        }
    }

    async fn write(&self, term: &Term, count: u32) -> Result<(), Error> {
        self.wait_for(term.revision()).await?;
        for number in 0..count {
            let value = format!("{}:{number}", term.token());
            let outcome = match term.txn(Txn::new().then(kv::put(STATE, value.clone())).build()).await {
                Ok(response) => Outcome::Applied(response.header.unwrap_or_default().revision),
                Err(error) if error.is_outcome_unknown() => Outcome::Unknown,
                Err(_) => Outcome::Rejected,
            };
            self.log.push(Record::Wrote { value, outcome });
            sleep(WRITE_INTERVAL).await;
        }
        Ok(())
    }

    /// Builds a second copy of the prefix from the changes alone. On one replica it is slow, so that they are merged.
    async fn mirror(&self) -> Result<(), Error> {
        let (mut changes, mut keys, mut latest) = (self.cache.changes(), Keys::new(), 0);
        loop {
            let batch = changes.next().await?;
            let snapshot = self.cache.snapshot().await?;
            if batch.revision <= latest || snapshot.revision() < batch.revision {
                let what = format!("a batch at {} follows {latest}, with the cache at {snapshot:?}", batch.revision);
                self.log.push(Record::Broken((Rule::Changes, what)));
            }
            latest = batch.revision;
            self.record(&snapshot);
            for change in batch.changes {
                let known = match change.current.clone() {
                    Some(current) => keys.insert(change.key.clone(), current),
                    None => keys.remove(&change.key),
                };
                if known != change.previous || known == change.current {
                    self.log.push(Record::Broken((Rule::Changes, format!("{change:?} follows {known:?}"))));
                }
            }
            self.log.push(Record::Mirrored { replica: self.host, revision: latest, keys: keys.clone() });
            if self.host.is_multiple_of(3) {
                sleep(5 * CHANGE_INTERVAL).await;
            }
        }
    }

    /// Waits for revisions of the whole store, which events under the prefix need not bring.
    async fn catch_up(&self) -> Result<(), Error> {
        loop {
            sleep(WAIT_INTERVAL).await;
            if let Ok(read) = self.client.range(kv::key(STATE)).await {
                self.wait_for(read.header.unwrap_or_default().revision).await?;
            }
        }
    }

    async fn wait_for(&self, revision: i64) -> Result<(), Error> {
        let snapshot = self.cache.wait_for(revision).await?;
        if snapshot.revision() < revision {
            self.log.push(Record::Broken((Rule::Snapshot, format!("waited for {revision}, and got {snapshot:?}"))));
        }
        self.record(&snapshot);
        Ok(())
    }

    fn record(&self, snapshot: &Snapshot) {
        let keys = snapshot.iter().map(|kv| (kv.key.clone(), kv.clone())).collect();
        self.log.push(Record::Cached { replica: self.host, revision: snapshot.revision(), keys });
    }
}

pub(super) async fn operator(client: Client, log: Shared, chance: StdRng) {
    tokio::join!(watch_all(&client, &log), change(&client, &log, chance), compact(&client, &log));
}

async fn watch_all(client: &Client, log: &Shared) {
    let mut watch = client.watch(kv::watch_prefix("").from(1));
    loop {
        if let Update::Events { events, .. } = watch.next().await.expect("only what it has seen is compacted") {
            log.lock().extend_history(events);
        }
    }
}

/// Changes two keys in each revision, and now and then deletes a candidate's key. The history shows which writes took effect.
async fn change(client: &Client, log: &Shared, mut chance: StdRng) {
    while !log.lock().is_healed() {
        let first = chance.random_range(0..DATA_KEYS);
        let mut txn = Txn::new();
        for number in [first, (first + chance.random_range(1..DATA_KEYS)) % DATA_KEYS] {
            let key = format!("{DATA}{number}");
            txn = match chance.random_ratio(1, 3) {
                true => txn.then(kv::delete(key)),
                false => txn.then(kv::put(key, chance.random::<u16>().to_string())),
            };
        }
        let candidate = log.lock().latest(QUEUE).into_keys().nth(chance.random_range(0..3));
        txn = txn.then_all(candidate.filter(|_| chance.random_ratio(1, 25)).map(kv::delete));
        client.txn(txn.build()).await.ok();
        sleep(CHANGE_INTERVAL).await;
    }
}

async fn compact(client: &Client, log: &Shared) {
    while !log.lock().is_healed() {
        sleep(COMPACT_INTERVAL).await;
        let revision = log.lock().revision();
        client.compact(pb::CompactionRequest { revision, physical: false }).await.ok();
    }
}
