//! One member with the large keys and the updates of [`aged`](super::aged): a watch resumes over that history, and it is compacted.
//!
//! A scenario of its own, because a compaction would change what the later steps of `aged` measure.

use std::time::Duration;

use fairlead_proto::etcd::etcdserverpb as pb;
use tokio::time::{Instant, timeout};

use super::aged::{LARGE_KEYS, create_large, updates};
use super::bystander::with_delay;
use super::calls::{compact, patient_client};
use super::usage::settle;
use super::{Steps, bulk, client, put, time};
use crate::Error;
use crate::connect::channel;
use crate::sample::Sample;
use crate::target::Running;
use crate::workload::fill::{bounds, key};
use crate::workload::watch::open_with;

const QUIET: &str = "quiet";
const EVENT_WITHIN: Duration = Duration::from_secs(120);

pub(super) async fn run(running: &Running, steps: &mut Steps) -> Result<(), Error> {
    let (mut kv, length) = (patient_client(running).await?, steps.settings.length);
    let revisions = create_large(&mut kv, steps.scaled(LARGE_KEYS)).await?;
    if let Some(why) = updates(running, &revisions, steps).await?.sample().invalid {
        return Err(Error::Unable(why));
    }
    let last = bulk(&mut kv, 1, &mut |at| put(key(QUIET, at), "x".into())).await?[0];
    settle(running, length).await?;
    steps.optional("updated-watch", Box::pin(resume(running, revisions[0], last))).await;
    let step = async { with_delay(client(running).await?, length / 5, Box::pin(compact(&mut kv))).await };
    steps.optional("updated-compact", Box::pin(step)).await;
    Ok(())
}

/// Times a watch of the quiet prefix from `start_revision` until its only event, which is at revision `last`.
async fn resume(running: &Running, start_revision: i64, last: i64) -> Result<Sample, Error> {
    let (channel, (key, range_end)) = (channel(&running.endpoints[0]).await?, bounds(QUIET));
    let (create, begun) =
        (pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() }, Instant::now());
    let mut watching = open_with(channel, create).await.map_err(Error::request("watch"))?;
    let response = timeout(EVENT_WITHIN, watching.events.message()).await.unwrap_or(Ok(None));
    let events = response.map_err(Error::request("watch"))?.unwrap_or_default().events;
    match &events[..] {
        [event] if event.kv.as_ref().is_some_and(|kv| kv.mod_revision == last) => Ok(time(begun.elapsed())),
        _ => Err(Error::Unable(format!("the watch sent {} events instead of that of revision {last}", events.len()))),
    }
}
