//! Reads a resource's state for the cache, in pages bounded by bytes.
//!
//! A page that fails is read again; the others are kept. A long load also follows the resource's changes, and lays them over its
//! pages. The pages may then be of any revision that those changes have reached, so a compaction does not restart the load, and
//! the cache starts with no backlog.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::feed::Pause;
use super::shared::Shared;
use crate::storage::backend::{Range, Ranged, Update};
use crate::storage::{Decoded, Error, Key, Revision, current, decode};

/// When a load begins to follow changes, and how often it then asks a silent store for its progress.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);
/// A page is decoded in this many steps, between which the next page is received.
const DECODING_STEPS: usize = 16;

/// A resource's objects at one revision.
pub(super) struct Loaded {
    pub(super) objects: BTreeMap<Key, Decoded>,
    pub(super) revision: Revision,
}

/// # Errors
/// When the first page fails, or the store compacts changes that the load needs.
pub(super) async fn load(shared: &Shared) -> Result<Loaded, Error> {
    let begun = Instant::now();
    let loaded = read_state(shared).await;
    match (&shared.counts().meter, &loaded) {
        (Some(meter), Ok(_)) => meter.loaded(begun.elapsed()),
        (Some(meter), Err(_)) => meter.load_failed(),
        (None, _) => {}
    }
    loaded
}

async fn read_state(shared: &Shared) -> Result<Loaded, Error> {
    shared.listed();
    let first = page(shared, None, None).await?;
    let (position, mut changes) = (watch::Sender::new(first.revision), BTreeMap::new());
    let mut objects = tokio::select! {
        biased;
        objects = pages(shared, first, &position) => objects?,
        error = follow(shared, &position, &mut changes) => return Err(error),
    };
    for (key, state) in changes {
        match state {
            Some(object) => objects.insert(key, object),
            None => objects.remove(&key),
        };
    }
    Ok(Loaded { objects, revision: *position.borrow() })
}

async fn page(shared: &Shared, start: Option<&str>, revision: Option<Revision>) -> Result<Ranged, Error> {
    let range = Range { scope: &shared.collection().everything(), start, limit: None, revision };
    shared.direct().page_size().read(shared.backend(), range).await
}

async fn pages(
    shared: &Shared,
    mut read: Ranged,
    position: &watch::Sender<Revision>,
) -> Result<BTreeMap<Key, Decoded>, Error> {
    let (mut objects, mut revision, codec) = (Vec::new(), read.revision, shared.codec());
    loop {
        let last = read.records.last().filter(|_| read.count > read.records.len()).map(|last| last.key.clone());
        let has_more = last.is_some();
        let next = async {
            let Some(last) = last else { return Ok(None) };
            page_after(shared, &last, &mut revision, position).await.map(Some)
        };
        let decoding = async {
            for records in read.records.chunks(read.records.len() / DECODING_STEPS + 1) {
                objects.extend(records.iter().map(|record| (record.key.clone(), decode(&*codec, record))));
                if has_more {
                    tokio::task::yield_now().await;
                }
            }
        };
        match futures::future::join(next.boxed(), decoding).await.0? {
            Some(next) => read = next,
            None => return Ok(objects.into_iter().collect()),
        }
    }
}

/// Reads the page after `last` at `revision`, which moves up to `position` if it has been compacted.
async fn page_after(
    shared: &Shared,
    last: &Key,
    revision: &mut Revision,
    position: &watch::Sender<Revision>,
) -> Result<Ranged, Error> {
    let (start, mut pause) = (format!("{last}\0"), Pause::default());
    loop {
        match page(shared, Some(&start), Some(*revision)).await {
            Err(error @ Error::Expired { .. }) => {
                let mut position = position.subscribe();
                let later = timeout(3 * FOLLOW_INTERVAL, position.wait_for(|position| position > revision)).await;
                *revision = *later.ok().and_then(Result::ok).ok_or(error)?;
            }
            Err(Error::Unavailable { source }) => {
                let collection = shared.collection().prefix();
                tracing::warn!(%collection, error = %source, "watch cache failed to read a page from the store; retrying");
                pause.wait().await;
            }
            result => return result,
        }
    }
}

/// Records the latest state of each key that changes after `position`, and advances that.
async fn follow(
    shared: &Shared,
    position: &watch::Sender<Revision>,
    changes: &mut BTreeMap<Key, Option<Decoded>>,
) -> Error {
    sleep(FOLLOW_INTERVAL).await;
    let mut watch = shared.backend().watch(&shared.collection().everything(), position.borrow().next());
    watch.omit_previous();
    watch.report_state(shared.currency().stream.state.clone());
    loop {
        let reached = match timeout(FOLLOW_INTERVAL, watch.next()).await {
            Ok(Ok(Update::Changes(raws))) => {
                changes.extend(raws.iter().map(|raw| (raw.key.clone(), current(&*shared.codec(), raw))));
                raws.last().map(|raw| raw.revision)
            }
            Ok(Ok(Update::Progress(revision))) => shared.is_progress_trusted().then_some(revision),
            Ok(Err(error)) => return error,
            Err(_) if !shared.is_progress_trusted() => None,
            Err(_) => match watch.request_progress().await {
                Ok(()) => None,
                Err(error) => return error,
            },
        };
        position.send_modify(|position| *position = reached.unwrap_or_default().max(*position));
    }
}
