//! The client's side of a backup: saves one beside maintenance, and reads back a member that was restored from it.
//!
//! A restored member is recorded like any other, under an id from [`RESTORED_FROM`] on. Only I-14 and I-42 check it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use fairlead_etcd_client::{Channel, ConnectOptions, Error};
use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_store::offline::backup::either_form;
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use tokio::time::{sleep, timeout};

use super::{Seat, Session, watch};
use crate::history::admin::register;
use crate::history::archive::LEASES;
use crate::history::{Compact, MemberStep, RESTORED_FROM, Range, Request};
use crate::operate::{note_json, until_serving};
use crate::record::Recorder;

/// The prefix of ballast keys. It sorts after every key of the traffic.
pub(crate) const BALLAST: &str = "~ballast/";

const SAVE_WITHIN: Duration = Duration::from_secs(25);
/// The head start of the backup over the first compaction.
const HEAD_START: Duration = Duration::from_millis(5);
/// The pause between two rounds of compaction and defragmentation, and how long each call may take.
const MAINTAIN_EVERY: Duration = Duration::from_millis(60);
const MAINTAIN_WITHIN: Duration = Duration::from_secs(1);
/// The client stalls this long after the first chunk, and for a millisecond after every few chunks.
const STALL: Duration = Duration::from_millis(150);
const CHUNKS_PER_PAUSE: u64 = 16;
/// How long a restored member, which is alone and idle, may take for one request or for its whole history.
const RESTORED_TIMEOUT: Duration = Duration::from_secs(30);
/// Keys in one read: the response has to fit a line of the history.
const KEYS_MAX: i64 = 5_000;

/// A backup file.
#[derive(Clone, Debug)]
pub(crate) struct Saved {
    pub(crate) file: PathBuf,
    /// The revision that its member reported just before; the backup has to include it.
    at_least: i64,
}

impl Saved {
    /// A file that no member has sent.
    pub(crate) fn of(file: PathBuf) -> Saved {
        Saved { file, at_least: 0 }
    }

    /// The revision that a member restored from this backup has to serve. A restore reports an unreadable file.
    pub(crate) fn revision(&self) -> i64 {
        let header = either_form::read_header(&self.file);
        header.map_or(0, |header| header.revision).max(self.at_least)
    }
}

/// Saves a backup of a member, reading slowly, while the store is compacted and the member defragmented.
///
/// # Errors
/// When the member does not deliver a whole backup in time, or the file cannot be written.
pub(crate) async fn save(recorder: &Arc<Recorder>, seat: &Seat, file: PathBuf) -> anyhow::Result<Saved> {
    let connect = || seat.channel(ConnectOptions::default()).map(MaintenanceClient::<Channel>::new);
    let (mut source, mut maintenance) = (connect()?, connect()?);
    let mut session = Session::open(recorder, std::slice::from_ref(seat), 0, true, MAINTAIN_WITHIN)?;
    let present = || Request::Range(Range { key: "r/0".into(), serializable: true, ..Range::default() });
    let mut revision = session.ask(present()).await.revision().context("the member does not respond")?;
    let done = AtomicBool::new(false);
    let download = async {
        let at_least = source.status(pb::StatusRequest {}).await?.into_inner().header.unwrap_or_default().revision;
        let mut chunks = source.snapshot(pb::SnapshotRequest {}).await?.into_inner();
        let (mut out, mut count) = (File::create(&file)?, 0u64);
        while let Some(chunk) = chunks.message().await? {
            out.write_all(&chunk.blob)?;
            if count.is_multiple_of(CHUNKS_PER_PAUSE) {
                sleep(if count == 0 { STALL } else { Duration::from_millis(1) }).await;
            }
            count += 1;
        }
        anyhow::Ok(at_least)
    };
    let download = async {
        let downloaded = timeout(SAVE_WITHIN, download).await;
        done.store(true, Ordering::Relaxed);
        downloaded
    };
    let maintain = async {
        sleep(HEAD_START).await;
        while !done.load(Ordering::Relaxed) {
            session.ask(Request::Compact(Compact { revision, physical: false })).await;
            // Its outcome changes no key, and another fault may make it fail.
            timeout(MAINTAIN_WITHIN, maintenance.defragment(pb::DefragmentRequest {})).await.ok();
            sleep(MAINTAIN_EVERY).await;
            revision = session.ask(present()).await.revision().unwrap_or(revision);
        }
    };
    let (downloaded, ()) = tokio::join!(biased; download, maintain);
    Ok(Saved { at_least: downloaded.context("the backup took too long")??, file })
}

/// The id in the history of the member that is restored from the `index`th backup of a run.
pub(crate) fn restored_id(index: usize) -> u64 {
    RESTORED_FROM + index as u64
}

/// Records what a restored member holds: its keys at the backup's revision and at earlier ones, every event that is not
/// compacted, and its keys again after a compaction.
///
/// # Errors
/// When the member's URL cannot be used.
pub(crate) async fn read_back(recorder: &Arc<Recorder>, seat: &Seat, saved: &Saved) -> Result<(), Error> {
    let revision = saved.revision();
    // Logs in, if the backup has auth enabled. The reads below report a member that does not serve.
    timeout(RESTORED_TIMEOUT, until_serving(seat)).await.ok();
    recorder.member(seat.member, MemberStep::Status { applied: 0, revision, term: 0 });
    let mut session = Session::open(recorder, std::slice::from_ref(seat), 0, true, RESTORED_TIMEOUT)?;
    let read = |end: &str, revision| {
        let (key, end) = ("\0".to_owned(), Some(end.to_owned()));
        Request::Range(Range { key, end, revision, limit: KEYS_MAX, ..Range::default() })
    };
    session.ask(read("\0", revision)).await;
    let oldest = oldest_revision(seat.channel(ConnectOptions::default())?, 1, revision).await;
    for past in [oldest, oldest.midpoint(revision), (revision - 1).max(oldest)] {
        session.ask(read(BALLAST, past)).await;
    }
    watch::replay(recorder, seat, oldest, revision, RESTORED_TIMEOUT).await?;
    if revision > oldest {
        session.ask(Request::Compact(Compact { revision, physical: true })).await;
        session.ask(read(BALLAST, revision)).await;
    }
    Ok(())
}

/// Records the leases of a member that was restored from an archive, and its keys at the end of its jump.
/// Later revisions lack the keys of leases that have expired since.
///
/// # Errors
/// When the member does not list its leases.
pub(crate) async fn read_bumped(recorder: &Arc<Recorder>, seat: &Seat) -> anyhow::Result<()> {
    let channel = seat.channel(ConnectOptions::default())?;
    let listed = timeout(RESTORED_TIMEOUT, leases(channel.clone())).await;
    let (newest, leases) = listed.context("list the leases")?.context("list the leases")?;
    note_json(recorder, register(LEASES, seat.member), &leases);
    let (key, end, revision) = ("\0".to_owned(), Some("\0".to_owned()), oldest_revision(channel, 1, newest).await);
    let mut session = Session::open(recorder, std::slice::from_ref(seat), 0, true, RESTORED_TIMEOUT)?;
    session.ask(Request::Range(Range { key, end, revision, limit: KEYS_MAX, ..Range::default() })).await;
    Ok(())
}

/// A member's revision, and the granted TTL of each lease that has not expired.
async fn leases(channel: Channel) -> Result<(i64, BTreeMap<i64, i64>), tonic::Status> {
    let (mut client, mut leases) = (LeaseClient::<Channel>::new(channel), BTreeMap::new());
    let listed = client.lease_leases(pb::LeaseLeasesRequest {}).await?.into_inner();
    for pb::LeaseStatus { id } in listed.leases {
        let left = client.lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: false }).await?.into_inner();
        leases.extend((left.ttl >= 0).then_some((id, left.granted_ttl)));
    }
    Ok((listed.header.unwrap_or_default().revision, leases))
}

/// The oldest revision from `first` to `newest` after which none is compacted or skipped, by bisection.
pub(crate) async fn oldest_revision(channel: Channel, first: i64, newest: i64) -> i64 {
    let mut kv = KvClient::<Channel>::new(channel);
    let (mut low, mut high) = (first, newest.max(first));
    while low < high {
        let revision = low.midpoint(high);
        let request = pb::RangeRequest { key: "r/0".into(), revision, serializable: true, ..Default::default() };
        match timeout(RESTORED_TIMEOUT, kv.range(request)).await {
            Ok(Err(status)) if status.message().contains("has been compacted") => low = revision + 1,
            _ => high = revision,
        }
    }
    low
}
