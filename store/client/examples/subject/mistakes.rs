//! Four common mistakes, written on the client's low-level calls. Each works until the right fault comes. Do not copy them.

use std::collections::BTreeMap;

use bytes::Bytes;
use fairlead_etcd_client::mvccpb::KeyValue;
use fairlead_etcd_client::mvccpb::event::EventType;
use fairlead_etcd_client::pb::watch_create_request::FilterType;
use fairlead_etcd_client::{Client, Error, KeepAlive, Txn, Update, compare, kv, pb};
use tokio::time::{sleep, timeout};

use super::{REPORT_INTERVAL, Replica, Stopped, TTL, WRITE_INTERVAL};

/// Checks that it leads, and then writes. A write that is delayed arrives after those of the successor.
pub(crate) async fn unfenced_write(replica: &Replica) -> Stopped {
    loop {
        let term = replica.campaign().await?;
        while timeout(WRITE_INTERVAL, term.lost()).await.is_err() {
            // The mistake: this is the client's put, not the term's.
            if replica.client.put(replica.new_state(term.token())).await.is_ok() {
                replica.report.act(&replica.election, term.token())?;
            }
        }
    }
}

/// Takes "all older keys are gone" for a win, and announces itself at once. A candidate whose lease ended while it waited does
/// so too, beside the real leader.
pub(crate) async fn unchecked_campaign(replica: &Replica) -> Stopped {
    loop {
        let Ok((mut keep_alive, key, token)) = wait_for_older_keys(replica).await else {
            sleep(WRITE_INTERVAL).await;
            continue;
        };
        // The mistake: nothing has checked that the key still exists. Only the later writes do.
        if replica.client.put(replica.new_state(token)).await.is_ok() {
            replica.report.act(&replica.election, token)?;
        }
        while timeout(WRITE_INTERVAL, keep_alive.lost()).await.is_err() {
            let write = Txn::new().when(compare::create_revision(key.clone()).equals(token));
            match replica.client.txn(write.then(replica.new_state(token)).build()).await {
                Ok(response) if response.succeeded => replica.report.act(&replica.election, token)?,
                Ok(_) => break,
                Err(error) => eprintln!("cannot write the state: {error}"),
            }
        }
    }
}

/// Joins the queue, and returns the candidate's lease, key and token when no older key is left.
async fn wait_for_older_keys(replica: &Replica) -> Result<(KeepAlive, String, i64), Error> {
    let (client, queue) = (&replica.client, format!("{}/", replica.election));
    let lease = client.lease_grant(TTL.as_secs().cast_signed(), 0).await?.id;
    let (keep_alive, key) = (client.keep_alive(lease).await?, format!("{queue}{lease:x}"));
    let put = client.put(pb::PutRequest { lease, ..kv::put(key.clone(), std::process::id().to_string()) }).await?;
    let token = revision(put.header);
    loop {
        let older = client.range(pb::RangeRequest { max_create_revision: token - 1, ..kv::prefix(queue.clone()) });
        let older = older.await?;
        let Some(last) = older.kvs.iter().max_by_key(|kv| kv.create_revision) else {
            return Ok((keep_alive, key, token));
        };
        let deletion = kv::watch_key(last.key.clone()).from(revision(older.header)).without(FilterType::Noput);
        // After a compaction too, the next read shows what is left.
        client.watch(deletion).next().await.ok();
    }
}

/// Opens each watch without a revision. What changed while it had none is missed.
pub(crate) async fn watch_from_now(replica: &Replica) -> Stopped {
    let mut cache = HandmadeCache::default();
    cache.add_list(&replica.client, &replica.data).await;
    loop {
        // The mistake: `.from(cache.revision + 1)` is missing.
        let mut watch = replica.client.watch(kv::watch_prefix(replica.data.clone()));
        watch.open().await?;
        while watch.is_open() {
            if let Ok(Ok(Some(update))) = timeout(REPORT_INTERVAL, watch.receive()).await {
                cache.apply(update);
            }
            replica.report.cache(cache.revision, cache.keys.values())?;
        }
    }
}

/// Lists again after a compaction, into the same map. Keys that were deleted meanwhile stay.
pub(crate) async fn relist_keeps_deleted(replica: &Replica) -> Stopped {
    let mut cache = HandmadeCache::default();
    loop {
        // The mistake: `cache.keys.clear()` is missing.
        cache.add_list(&replica.client, &replica.data).await;
        let mut watch = replica.client.watch(kv::watch_prefix(replica.data.clone()).from(cache.revision + 1));
        loop {
            replica.report.cache(cache.revision, cache.keys.values())?;
            let next = watch.next();
            tokio::pin!(next);
            let update = loop {
                match timeout(REPORT_INTERVAL, &mut next).await {
                    Ok(update) => break update,
                    Err(_) => replica.report.cache(cache.revision, cache.keys.values())?,
                }
            };
            let Ok(update) = update else { break };
            cache.apply(update);
        }
    }
}

#[derive(Default)]
struct HandmadeCache {
    revision: i64,
    keys: BTreeMap<Bytes, KeyValue>,
}

impl HandmadeCache {
    async fn add_list(&mut self, client: &Client, prefix: &str) {
        let list = loop {
            match client.range(kv::prefix(prefix.to_owned())).await {
                Ok(list) => break list,
                Err(error) => eprintln!("cannot list {prefix}: {error}"),
            }
            sleep(REPORT_INTERVAL).await;
        };
        self.revision = revision(list.header);
        self.keys.extend(list.kvs.into_iter().map(|kv| (kv.key.clone(), kv)));
    }

    fn apply(&mut self, update: Update) {
        let Update::Events { events, .. } = update else { return };
        for event in events {
            let Some(kv) = event.kv else { continue };
            self.revision = self.revision.max(kv.mod_revision);
            if event.r#type == EventType::Delete as i32 {
                self.keys.remove(&kv.key);
            } else {
                self.keys.insert(kv.key.clone(), kv);
            }
        }
    }
}

fn revision(header: Option<pb::ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}
