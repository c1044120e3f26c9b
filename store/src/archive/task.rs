//! The archive's task on every member: it holds the log that is not archived, and writes while the member leads.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::Duration;

use fairlead_destination::Destination;
use fairlead_task::SpawnBoxed as _;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::backups::Backups;
use super::metrics::Metrics;
use super::writer::Writer;
use crate::disk::Reserve;
use crate::log::LogId;
use crate::raft::Feed;
use crate::rpc::Context;

/// How often the log is read. The entries are then still in its cache.
const POLL: Duration = Duration::from_millis(100);

/// The longest pause after a failure.
const RETRY_MAX: Duration = Duration::from_secs(3);

/// How long a stop waits for the last segment.
const LAST_SEGMENT_MAX: Duration = Duration::from_secs(6);

/// Entries without a stamp that a follower sees in one term before it warns. One or two may precede the cluster version.
const UNSTAMPED_MAX: usize = 3;

/// A running archiver. Dropping it ends it.
#[derive(Default)]
pub(crate) struct Archiver {
    task: JoinSet<()>,
    stopping: CancellationToken,
}

/// What the parts of the archiver share.
pub(super) struct Member {
    pub(super) ctx: Context,
    pub(super) feed: Feed,
    pub(super) target: Target,
    pub(super) metrics: Metrics,
}

/// The part of [`Member`] that blocking calls get. It keeps neither the log nor the state open.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) destination: Destination,
    pub(super) data_dir: PathBuf,
    pub(super) reserve: Reserve,
}

impl Target {
    /// Fails if the archive shares the data's disk, and `bytes` more would endanger writes.
    pub(super) fn require_room(&self, bytes: u64) -> io::Result<()> {
        let Some(path) = self.destination.local_path() else { return Ok(()) };
        let device = std::path::absolute(path)?.ancestors().find_map(|it| it.metadata().ok()).map(|it| it.dev());
        if device == Some(self.data_dir.join("member").metadata()?.dev()) && !self.reserve.can_spare(bytes) {
            return Err(io::Error::other("it is on the data's disk, which is nearly full"));
        }
        Ok(())
    }
}

/// Runs `work` on a thread that nothing joins, so that a hung destination cannot delay the member's exit.
pub(super) fn detached<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> impl Future<Output = io::Result<T>> {
    let (done, result) = oneshot::channel();
    let work: Box<dyn FnOnce() + Send> = Box::new(move || drop(done.send(work())));
    let spawned = std::thread::Builder::new().name("archive".to_owned()).spawn(work);
    async move {
        spawned?;
        result.await.map_err(io::Error::other)?
    }
}

impl Archiver {
    /// Call before Raft runs, so that no unarchived entry is purged.
    pub(crate) fn start(ctx: &Context, feed: Feed, data_dir: PathBuf) -> prometheus::Result<Archiver> {
        let (mut archiver, options) = (Archiver::default(), &ctx.extras().options);
        let (metrics, interval) = (Metrics::register(ctx.metrics.registry())?, options.archive.interval);
        let Some(destination) = options.archive.destination.clone() else { return Ok(archiver) };
        metrics.interval.set(if interval.is_zero() { options.backup.interval } else { interval }.as_secs_f64());
        feed.enable(!interval.is_zero());
        let target = Target { destination, data_dir, reserve: ctx.disk.clone() };
        let (member, stopping) = (Member { ctx: ctx.clone(), feed, target, metrics }, archiver.stopping.clone());
        archiver.task.spawn_boxed(async move {
            tokio::select! {
                biased;
                () = member.write(&stopping) => {}
                () = member.hold_log() => {}
            }
        });
        Ok(archiver)
    }

    /// Archives what is left, unless that takes long.
    pub(crate) async fn stop(mut self) {
        self.stopping.cancel();
        if tokio::time::timeout(LAST_SEGMENT_MAX, self.task.join_next()).await.is_err() {
            tracing::warn!(target: "archive", "the destination is too slow for the last changes; they are not in the archive until a member leads again");
        }
        self.task.shutdown().await;
    }
}

impl Member {
    async fn hold_log(&self) {
        let (mut unstamped, mut count) = (None::<LogId>, 0);
        loop {
            let reserve = self.target.reserve.clone();
            let has_room = crate::simulated::blocking(move || reserve.can_spare(0)).await.unwrap_or(false);
            if let Some(id) = self.feed.follow(self.ctx.mvcc.revision(), has_room).filter(|id| Some(*id) != unstamped) {
                count = if unstamped.replace(id).is_some_and(|last| last.term == id.term) { count + 1 } else { 1 };
                if count == UNSTAMPED_MAX {
                    tracing::warn!(target: "archive", term = id.term, "the leader archives no changes; give every member the same --archive-to and --archive-interval");
                }
            }
            tokio::time::sleep(2 * POLL).await;
        }
    }

    async fn write(&self, stopping: &CancellationToken) {
        stopping.run_until_cancelled(self.ctx.ready()).await;
        let (mut writer, mut backups, mut pause) = (None, Backups::default(), POLL);
        loop {
            let is_stopping = stopping.is_cancelled();
            match self.step(&mut writer, &mut backups, is_stopping).await {
                Ok(()) => pause = POLL,
                Err(error) => {
                    self.metrics.failures.inc();
                    tracing::error!(target: "archive", destination = %self.target.destination, %error, "cannot archive");
                    pause = (2 * pause).min(RETRY_MAX);
                }
            }
            if is_stopping {
                return;
            }
            stopping.run_until_cancelled(tokio::time::sleep(pause)).await;
        }
    }

    /// After a failure the archive is listed again, because an upload may have succeeded all the same.
    async fn step(&self, kept: &mut Option<Writer>, backups: &mut Backups, is_stopping: bool) -> io::Result<()> {
        let term = self.feed.leading();
        let mut writer = match (kept.take().filter(|writer| writer.is_current(term)), term) {
            (Some(writer), _) => writer,
            (None, Some(term)) => Writer::resume(self, term, backups).await?,
            (None, None) => return Ok(()),
        };
        let is_last = is_stopping || term.is_none();
        writer.step(self, backups, is_last).await.inspect_err(|_| backups.make_room(self, writer.timeline()))?;
        *kept = (!is_last).then_some(writer);
        Ok(())
    }
}
