//! A backup as a stream of blobs, and its digest as the last one.
//!
//! One thread reads the state, and another hashes. A stream that fails has no digest, so it is no backup.
//! A backup in [`Format::Zstd`] has its digest inside, and no known size: `remaining_bytes` is 0, and the last blob is empty.
//! Source: etcd `server/etcdserver/api/v3rpc/maintenance.go` (32 KiB blobs, `remaining_bytes` counting down to 0).

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fairlead_etcdfile::digest::{self, Hasher};
use fairlead_proto::served::etcdserverpb as pb;
use futures::{Stream, stream};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::Context;
use crate::base::simulated;
use crate::state::snapshot_file;

/// Backups that a member streams at once. Each has a thread, and up to 64 MiB to sort keys.
pub(super) const STREAMS_MAX: usize = 16;

/// A client that takes nothing for this long loses its stream, which keeps compacted files on the disk.
const STALL_MAX: Duration = Duration::from_secs(600);

/// Bytes of a blob.
const BLOB_BYTES: usize = 32 * 1024;

/// Bytes that are hashed at once: a whole number of blobs.
const CHUNK_BYTES: usize = 32 * BLOB_BYTES;

/// Chunks that wait for each step.
const CHUNKS_MAX: usize = 2;

/// The longest time that writing the file takes in a simulation, where blocking work takes none by itself.
const SIMULATED_WRITE_MS_MAX: u64 = 500;

/// Bytes of the digest at the file's end.
const DIGEST_BYTES: u64 = 32;

/// The metadata that requests a format. The response repeats it, which etcd and releases up to 0.5.0 do not.
pub(super) const FORMAT_KEY: &str = "fairlead-snapshot-format";

/// The format of a streamed backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    /// A bbolt database and its SHA-256.
    Etcd,
    /// A [`snapshot_file`] inside zstd.
    Zstd,
}

impl Format {
    pub(super) fn requested(metadata: &MetadataMap) -> Result<Format, Status> {
        match metadata.get(FORMAT_KEY) {
            None => Ok(Format::Etcd),
            Some(name) if name == "zstd" => Ok(Format::Zstd),
            Some(name) => Err(Status::invalid_argument(format!("unknown snapshot format {name:?}"))),
        }
    }
}

/// Makes snapshot files for clients.
pub(crate) trait Snapshots: Send + Sync + 'static {
    /// The state as of now in a file of its own (`store::snapshot_file`'s form), at its start, already unlinked: dropping
    /// it frees the space. Blocks.
    ///
    /// # Errors
    /// Where the state cannot be read or the file not be written.
    fn create(&self) -> io::Result<File>;

    /// [`Snapshots::create`] in two steps: this one is quick and may fix the state to be saved; the returned one blocks.
    fn begin(self: Arc<Self>) -> Box<dyn FnOnce() -> io::Result<File> + Send> {
        Box::new(move || self.create())
    }

    /// Like [`Snapshots::begin`], in the form that clients receive. With `into`, that empty file is filled and returned.
    fn begin_backup(self: Arc<Self>, into: Option<File>) -> Box<dyn FnOnce() -> io::Result<File> + Send> {
        let create = self.begin();
        let Some(mut into) = into else { return create };
        Box::new(move || {
            io::copy(&mut create()?, &mut into)?;
            into.rewind()?;
            Ok(into)
        })
    }

    /// Like [`Snapshots::begin_backup`], for a backup that is sent and not kept.
    fn begin_stream(self: Arc<Self>) -> StreamBackup {
        let create = self.begin_backup(None);
        Box::new(move |announce, out| {
            let mut file = create()?;
            digest::verify(&mut file, &mut |_| {})
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            let bytes = file.stream_position()? - DIGEST_BYTES;
            announce(bytes);
            file.rewind()?;
            io::copy(&mut file.take(bytes), out).map(drop)
        })
    }

    /// Streams the whole file of [`Snapshots::create`] inside zstd. Announces the size 0, because it is unknown.
    fn begin_compressed_stream(self: Arc<Self>) -> StreamBackup {
        let create = self.begin();
        Box::new(move |announce, out| {
            let (mut file, mut out) = (create()?, snapshot_file::encoder(out)?);
            announce(0);
            io::copy(&mut file, &mut out)?;
            out.finish().map(drop)
        })
    }
}

/// Announces the size of a backup without its digest, and then writes those bytes. Blocks.
pub(crate) type StreamBackup = Box<dyn FnOnce(&mut dyn FnMut(u64), &mut dyn Write) -> io::Result<()> + Send>;

/// Cuts what is written into chunks.
struct Chunks {
    open: BytesMut,
    full: mpsc::Sender<Bytes>,
}

impl Chunks {
    fn close_chunk(&mut self) -> io::Result<()> {
        let chunk = std::mem::take(&mut self.open).freeze();
        simulated::send(&self.full, chunk).map_err(|_| io::Error::new(io::ErrorKind::BrokenPipe, "the client is gone"))
    }
}

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = CHUNK_BYTES - self.open.len();
        let bytes = &bytes[..bytes.len().min(room)];
        self.open.reserve(room);
        self.open.extend_from_slice(bytes);
        if self.open.len() == CHUNK_BYTES {
            self.close_chunk()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Begins a backup, and returns its stream once its size is known.
pub(super) async fn open(
    ctx: &Context,
    permit: OwnedSemaphorePermit,
    format: Format,
) -> Result<impl Stream<Item = Result<pb::SnapshotResponse, Status>> + use<>, Status> {
    let begun = Instant::now();
    let (write, hasher) = match format {
        Format::Etcd => (ctx.snapshots.clone().begin_stream(), Some(Hasher::default())),
        Format::Zstd => (ctx.snapshots.clone().begin_compressed_stream(), None),
    };
    if simulated::here() {
        tokio::time::sleep(Duration::from_millis(simulated::number() % SIMULATED_WRITE_MS_MAX)).await;
    }
    let ((announce, announced), (full, chunks)) = (oneshot::channel(), mpsc::channel(simulated::room(CHUNKS_MAX)));
    let writer = fairlead_task::spawn(simulated::blocking(move || {
        let (_permit, mut announce, mut out) = (permit, Some(announce), Chunks { open: BytesMut::new(), full });
        write(&mut |bytes| _ = announce.take().map(|announce| announce.send(bytes)), &mut out)?;
        out.close_chunk()
    }));
    let written = async { writer.await?? };
    let Ok(bytes) = announced.await else {
        return Err(failed(&written.await.err().unwrap_or_else(|| io::Error::other("it has no size"))));
    };
    let size = (format == Format::Etcd).then_some(bytes + DIGEST_BYTES);
    tracing::info!(bytes = size, ?format, "sending a snapshot to a client");
    let (to_client, hashed) = mpsc::channel(CHUNKS_MAX);
    let digest = fairlead_task::spawn(async move {
        let digest = hash(chunks, to_client, hasher).await?;
        written.await.map(|()| digest)
    });
    let sending = Sending { ctx: ctx.clone(), hashed, chunk: Bytes::new(), remaining: bytes, digest, begun };
    Ok(stream::try_unfold(Some(sending), |sending| async move {
        let Some(mut sending) = sending else { return Ok(None) };
        Ok(Some(match sending.blob().await {
            Some(response) => (response, Some(sending)),
            None => (sending.finish().await.map_err(|error| failed(&error))?, None),
        }))
    }))
}

/// Passes the chunks on, and returns their digest, which is empty without a `hasher`.
async fn hash(
    mut chunks: mpsc::Receiver<Bytes>,
    to_client: mpsc::Sender<Bytes>,
    mut hasher: Option<Hasher>,
) -> io::Result<Bytes> {
    while let Some(chunk) = chunks.recv().await {
        if !matches!(timeout(STALL_MAX, to_client.send(chunk.clone())).await, Ok(Ok(()))) {
            return Err(io::Error::other("the client has stopped reading"));
        }
        if let Some(mut taken) = hasher.take() {
            let update = move || {
                taken.update(&chunk);
                taken
            };
            hasher = Some(simulated::blocking(update).await?);
        }
    }
    Ok(hasher.map_or_else(Bytes::new, |hasher| Bytes::copy_from_slice(&hasher.finish())))
}

struct Sending {
    ctx: Context,
    hashed: mpsc::Receiver<Bytes>,
    /// What is left of the last chunk.
    chunk: Bytes,
    /// Bytes before the digest that are still to be sent.
    remaining: u64,
    digest: tokio::task::JoinHandle<io::Result<Bytes>>,
    begun: Instant,
}

impl Sending {
    async fn blob(&mut self) -> Option<pb::SnapshotResponse> {
        while self.chunk.is_empty() {
            self.chunk = self.hashed.recv().await?;
        }
        let blob = self.chunk.split_to(self.chunk.len().min(BLOB_BYTES));
        self.remaining = self.remaining.saturating_sub(blob.len() as u64);
        Some(self.response(blob))
    }

    async fn finish(mut self) -> io::Result<pb::SnapshotResponse> {
        let digest = (&mut self.digest).await??;
        let took = self.begun.elapsed();
        self.ctx.metrics.disk.backend_snapshot_duration_seconds.observe(took.as_secs_f64());
        tracing::info!(took_ms = took.as_millis() as u64, "sent the snapshot");
        Ok(self.response(digest))
    }

    fn response(&self, blob: Bytes) -> pb::SnapshotResponse {
        pb::SnapshotResponse {
            header: None,
            remaining_bytes: self.remaining,
            blob,
            version: self.ctx.cluster_version(),
        }
    }
}

fn failed(error: &io::Error) -> Status {
    tracing::warn!(%error, "failed to send a snapshot to a client");
    let message = format!("the snapshot failed: {error}");
    if error.kind() == io::ErrorKind::InvalidData { Status::data_loss(message) } else { Status::internal(message) }
}
