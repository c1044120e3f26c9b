//! One page of the keys and directories below a prefix.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use bytes::Bytes;
use fairlead_etcd_client::mvccpb::KeyValue;
use fairlead_etcd_client::pb::RangeRequest;
use fairlead_etcd_client::{Client, kv};
use futures::future::{join_all, try_join_all};
use maud::{Html, html};

use super::{breadcrumbs, describe_lease, encode, link, parameter};
use crate::problem::Result;
use crate::view::View;
use crate::{lock, ui};

const ENTRIES_MAX: usize = 100;
const VALUES_AT_ONCE: usize = 10;

enum Entry {
    Directory(Bytes),
    Key(KeyValue),
}

/// The lease of each key of the page, by key and revision. Since etcd 3.7, a range without values has no leases either, so each
/// revision is read whole, once.
#[derive(Default)]
pub(super) struct Leases(Mutex<BTreeMap<(Bytes, i64), i64>>);

impl Leases {
    /// Completes the keys. One that has been deleted meanwhile stays as it was listed.
    async fn fill(&self, client: &Client, keys: &mut [&mut KeyValue]) -> Result<()> {
        let known = std::mem::take(&mut *lock(&self.0));
        for batch in keys.chunks_mut(VALUES_AT_ONCE) {
            let mut reads = Vec::new();
            for listed in batch.iter_mut() {
                reads.push(complete(client, listed, &known));
            }
            try_join_all(reads).await?;
        }
        *lock(&self.0) = keys.iter().map(|each| ((each.key.clone(), each.mod_revision), each.lease)).collect();
        Ok(())
    }
}

async fn complete(client: &Client, listed: &mut KeyValue, known: &BTreeMap<(Bytes, i64), i64>) -> Result<()> {
    if let Some(lease) = known.get(&(listed.key.clone(), listed.mod_revision)) {
        listed.lease = *lease;
    } else if let Some(whole) =
        client.range(RangeRequest { serializable: true, ..kv::key(listed.key.clone()) }).await?.kvs.pop()
    {
        *listed = KeyValue { value: Bytes::new(), ..whole };
    }
    Ok(())
}

/// The entries from `after` on, and where the next page begins.
async fn entries(client: &Client, prefix: &Bytes, after: Bytes) -> Result<(Vec<Entry>, Option<Bytes>)> {
    let mut request =
        RangeRequest { serializable: true, keys_only: true, limit: ENTRIES_MAX as i64, ..kv::prefix(prefix.clone()) };
    request.key = request.key.max(after);
    let (mut entries, mut has_more) = (Vec::new(), true);
    while has_more {
        let response = client.range(request.clone()).await?;
        has_more = response.more;
        for listed in response.kvs {
            if listed.key < request.key {
                continue;
            }
            if entries.len() == ENTRIES_MAX {
                return Ok((entries, Some(request.key)));
            }
            // A leading slash does not make a directory of its own.
            if let Some(slash) = (prefix.len().max(1)..listed.key.len()).find(|at| listed.key[*at] == b'/') {
                request.key = kv::prefix_end(&listed.key[..=slash]);
                entries.push(Entry::Directory(listed.key.slice(..=slash)));
            } else {
                request.key = [&listed.key[..], b"\0"].concat().into();
                entries.push(Entry::Key(listed));
            }
        }
    }
    Ok((entries, None))
}

pub(super) async fn render(view: &View, client: &Client, leases: &Leases) -> Result<Html> {
    let (prefix, after) = (parameter(view, "prefix"), parameter(view, "after"));
    let count = RangeRequest { serializable: true, count_only: true, ..kv::prefix(prefix.clone()) };
    let (total, is_first) = (client.range(count).await?.count, after.is_empty());
    let (mut entries, next) = entries(client, &prefix, after).await?;
    let mut keys: Vec<_> =
        entries.iter_mut().filter_map(|entry| if let Entry::Key(key) = entry { Some(key) } else { None }).collect();
    leases.fill(client, &mut keys).await?;
    let ids: BTreeSet<i64> = keys.iter().map(|key| key.lease).filter(|id| *id != 0).collect();
    let reads: Vec<_> = ids.iter().map(|id| describe_lease(client, *id)).collect();
    let described: BTreeMap<i64, String> = ids.iter().copied().zip(join_all(reads).await).collect();
    let start = prefix.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
    let rows = html! {
        @for entry in &entries { tr { @match entry {
            Entry::Directory(path) => { td.folder colspan="4" { (link("prefix", path, start)) } },
            Entry::Key(each) => {
                td { (link("key", &each.key, if each.key.len() > start { start } else { 0 })) }
                td { (each.mod_revision) } td { (each.version) } td { (described.get(&each.lease).map_or("–", String::as_str)) }
            },
        } } }
    };
    let first = format!("/keys?{}", encode("prefix", &prefix));
    let otherwise = if total == 0 { "No key has this prefix." } else { "This page is empty now." };
    Ok(html! {
        section.card {
            h2 { (breadcrumbs(&prefix, "prefix")) }
            (ui::table(&["Key", "Revision", "Version", "Lease"], rows, otherwise))
            footer {
                span { "Keys: " (total) }
                @if !prefix.is_empty() { a.button href={ "/keys?" (encode("key", &prefix)) } { "History of this exact key" } }
                @if !is_first { a.button href=(first) { "First page" } }
                @if let Some(next) = next { a.button href={ (first) "&" (encode("after", &next)) } { "Next" } }
            }
        }
    })
}
