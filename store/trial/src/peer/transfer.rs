//! Receives a snapshot: one framed message, and then etcd's database.
//!
//! While it sends, etcd's leader holds a read transaction and has no time limit. So a transfer that stalls, on the network or on
//! the disk, is aborted by closing the connection, and a process that is paused during one is killed. The leader sends again at
//! once, so the trial stops after a few failures.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fairlead_http::{Body, BoxError};
use http_body_util::BodyExt as _;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout, timeout_at};

use super::server::Rejection;
use crate::deadman::Deadman;
use crate::directory::absent;
use crate::follower::Inbox;
use crate::shared::{FREE_BYTES_MIN, Shared, blocking};
use crate::wire::{self, Decoder, Message};

/// How long one read or write may take.
const STALL_MAX: Duration = Duration::from_secs(10);
/// How long the process may be paused during a transfer.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// After its first minute, a transfer must average this many bytes a second.
const RATE_MIN: u64 = 1 << 20;
const RATE_GRACE: Duration = Duration::from_secs(60);
/// The file is synced and the free space checked after this many bytes, so that no single sync is long.
const SYNC_BYTES: u64 = 16 << 20;
const FAILURES_MAX: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct Transfers {
    /// Held from the first byte until the follower has taken the file.
    file: Arc<Mutex<()>>,
    failures: AtomicU32,
}

impl Transfers {
    pub(super) async fn receive(&self, shared: &Arc<Shared>, inbox: &Inbox, mut body: Body) -> Result<(), Rejection> {
        // A learner that is leaving needs no state. A voter must catch up to acknowledge its own removal.
        if shared.stopping.is_cancelled() && !shared.promoted.is_cancelled() {
            return Err(Rejection::Unavailable);
        }
        let file = Arc::clone(&self.file).try_lock_owned().map_err(|_| Rejection::Unavailable)?;
        let deadman = Deadman::arm(PAUSE_MAX).map_err(|_| Rejection::Unavailable)?;
        let work = async {
            let head =
                timeout(STALL_MAX, read_message(&mut body)).await.unwrap_or_else(|_| Err("it has stalled".into()));
            let (message, rest) = head.map_err(|error| {
                self.fail(shared, &format!("cannot read its message, which has etcd's keys of the v2 API: {error}"))
            })?;
            if message.kind != wire::SNAPSHOT || message.to != shared.id || !shared.is_peer(message.from) {
                return Err(Rejection::Malformed);
            }
            if let Err(error) = save(shared, rest, &mut body).await {
                let rejection = self.fail(shared, &error.to_string());
                // If it stays, the next transfer deletes it.
                timeout(Duration::from_secs(1), tokio::fs::remove_file(shared.directory.transfer())).await.ok();
                return Err(rejection);
            }
            let delivered = timeout(STALL_MAX, inbox.deliver(message, Some(file))).await;
            delivered.map_err(|_| self.fail(shared, "the trial's log has stalled"))
        };
        tokio::select! {
            result = work => result,
            _ = deadman.hold() => Err(Rejection::Unavailable),
        }
    }

    fn fail(&self, shared: &Shared, error: &str) -> Rejection {
        tracing::warn!(error, "aborted the transfer of a snapshot");
        if self.failures.fetch_add(1, Ordering::Relaxed) + 1 >= FAILURES_MAX {
            shared.stop(format!("{FAILURES_MAX} transfers of etcd's snapshot have failed; the last one: {error}"));
        }
        Rejection::Unavailable
    }
}

async fn next(body: &mut Body) -> Result<Option<Bytes>, BoxError> {
    Ok(body.frame().await.transpose()?.map(|frame| frame.into_data().unwrap_or_default()))
}

/// The message, and the bytes of the database that came with it.
async fn read_message(body: &mut Body) -> Result<(Message, Bytes), BoxError> {
    let mut decoder = Decoder::default();
    loop {
        decoder.push(&next(body).await?.ok_or("the body ends inside the message")?);
        if let Some(message) = decoder.take()? {
            return Ok((message, decoder.rest()));
        }
    }
}

/// Writes the database durably.
async fn save(shared: &Arc<Shared>, first: Bytes, body: &mut Body) -> Result<(), BoxError> {
    let stalled = |what: &'static str| move |_| format!("{what} has stalled for {} s", STALL_MAX.as_secs());
    let (begun, path) = (Instant::now(), shared.directory.transfer());
    // A new file, because a write of an aborted transfer may still be on its way to the old one.
    let create = blocking(move || absent(std::fs::remove_file(&path)).and_then(|()| std::fs::File::create_new(path)));
    let file = tokio::fs::File::from_std(timeout(STALL_MAX, create).await.map_err(stalled("the disk"))??);
    let mut file = tokio::io::BufWriter::with_capacity(1 << 20, file);
    let (mut chunk, mut received, mut synced) = (Some(first), 0, 0);
    while let Some(bytes) = chunk {
        timeout(STALL_MAX, file.write_all(&bytes)).await.map_err(stalled("the disk"))??;
        received += bytes.len() as u64;
        shared.lock().contact = std::time::Instant::now();
        let slow = begun + RATE_GRACE + Duration::from_secs(received / RATE_MIN);
        let arrived =
            timeout_at(slow, timeout(STALL_MAX, next(body))).await.map_err(|_| "it is slower than 1 MiB/s")?;
        chunk = arrived.map_err(stalled("the sender"))??;
        if chunk.is_none() || received - synced >= SYNC_BYTES {
            timeout(STALL_MAX, sync(shared, &mut file)).await.map_err(stalled("the disk"))??;
            synced = received;
        }
    }
    Ok(())
}

async fn sync(shared: &Arc<Shared>, file: &mut tokio::io::BufWriter<tokio::fs::File>) -> std::io::Result<()> {
    file.flush().await?;
    file.get_ref().sync_all().await?;
    let shared = Arc::clone(shared);
    blocking(move || {
        // A voter may use the last free space, because the cluster may need its acknowledgement.
        if shared.directory.free_bytes()? < FREE_BYTES_MIN && !shared.promoted.is_cancelled() {
            shared.note_full_disk();
            return Err(std::io::ErrorKind::StorageFull.into());
        }
        Ok(())
    })
    .await
}
