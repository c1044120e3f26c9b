//! The archive's task on every member: it holds the log that is not archived, tries the destination, and writes while the member leads.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fairlead_destination::Destination;
use fairlead_task::SpawnBoxed as _;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::agreement::{RecordElsewhere, Vote, Votes, Wishes};
use super::host::{self, Host, Running};
use super::metrics::Metrics;
use super::writer::{Lasting, Writer};
use super::{Health, key_checks, probe};
use crate::base::config::Config;
use crate::base::simulated;
use crate::base::time::clock::SKEW_MAX;
use crate::raft::Feed;
use crate::rpc::Context;
use crate::storage::log::LogId;

/// How often the log is read. The entries are then still in its cache.
pub(super) const POLL: Duration = Duration::from_millis(100);

/// The longest pause after a failure.
const RETRY_MAX: Duration = Duration::from_secs(3);

/// How long a stop waits for the last segment.
const LAST_SEGMENT_MAX: Duration = Duration::from_secs(6);

/// A small request that makes no progress for so long is sent again, with the destination's own limit.
const STALL_MAX: Duration = Duration::from_secs(3);

/// How often the voters are asked for their flags and clocks.
const VOTE_EVERY: Duration = Duration::from_secs(2);

/// How long a new leader waits for the voters to look at the destination. They may get errors, or run 0.6.0.
const LOOK_MAX: Duration = Duration::from_secs(10);

/// How much older than two intervals the newest point may be.
const AGE_SLACK: Duration = Duration::from_secs(30);

/// Entries without a stamp that a follower sees in one term before it warns. One or two may precede the cluster version.
const UNSTAMPED_MAX: usize = 3;

/// A running archiver. Dropping it ends it.
#[derive(Default)]
pub(crate) struct Archiver {
    pub(crate) health: Arc<Health>,
    task: JoinSet<()>,
    stopping: CancellationToken,
}

/// What the parts of the archiver share.
pub(super) struct Member {
    pub(super) host: Arc<dyn Host>,
    pub(super) target: Target,
    /// Between two segments; zero without them.
    pub(super) interval: Duration,
    pub(super) backup_interval: Duration,
    pub(super) wishes: Wishes,
    /// The id of the cluster that this member's flags would found.
    pub(super) flags_id: Option<u64>,
    /// The source of its keys, if that can be read again.
    pub(super) key_file: Option<PathBuf>,
    pub(super) metrics: Metrics,
    pub(super) health: Arc<Health>,
}

/// The part of [`Member`] that blocking calls get. It keeps neither the log nor the state open.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) destination: Destination,
    pub(super) data_dir: PathBuf,
    /// Whether the data's disk can spare so many bytes.
    pub(super) can_spare: Arc<dyn Fn(u64) -> bool + Send + Sync>,
}

impl Target {
    /// Fails if the archive shares the data's disk, and `bytes` more would endanger writes.
    pub(super) fn require_room(&self, bytes: u64) -> io::Result<()> {
        let Some(path) = self.destination.local_path() else { return Ok(()) };
        let device = std::path::absolute(path)?.ancestors().find_map(|it| it.metadata().ok()).map(|it| it.dev());
        if !(self.can_spare)(bytes) && device == Some(self.data_dir.join("member").metadata()?.dev()) {
            return Err(io::Error::other("it is on the data's disk, which is nearly full"));
        }
        Ok(())
    }

    /// Runs a small request, so that one that hangs does not leave much unarchived.
    pub(super) fn quickly<T>(&self, request: &dyn Fn(&Destination) -> io::Result<T>) -> io::Result<T> {
        match request(&self.destination.with_stall_limit(STALL_MAX)) {
            Err(error) if error.kind() == io::ErrorKind::TimedOut => request(&self.destination),
            other => other,
        }
    }
}

/// Runs `work` on a thread that nothing joins, so that a hung destination cannot delay the member's exit.
pub(crate) fn detached<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> impl Future<Output = io::Result<T>> {
    let (done, result) = oneshot::channel();
    let spawned = spawn(Box::new(move || drop(done.send(work()))));
    async move {
        spawned?;
        result.await.map_err(io::Error::other)?
    }
}

fn spawn(work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
    if simulated::here() {
        work();
        return Ok(());
    }
    std::thread::Builder::new().name("archive".to_owned()).spawn(work).map(drop)
}

impl Archiver {
    /// Call before Raft runs, so that no unarchived entry is purged.
    pub(crate) fn start(ctx: &Context, feed: Feed, config: &Config) -> prometheus::Result<Archiver> {
        let mut archiver = Archiver::default();
        let (metrics, interval) = (Metrics::register(ctx.metrics.registry())?, config.archive.interval);
        let Some(destination) = config.archive.destination.clone() else { return Ok(archiver) };
        if !config.archive.recipients.is_empty()
            && let Err(error) =
                crate::offline::migration::Origin::note_keys(&*feed.engine(), &config.archive.recipients)
        {
            tracing::warn!(target: "archive", %error, "cannot note the keys for the first backups");
        }
        feed.enable(!interval.is_zero());
        let (data_dir, reserve) = (config.data_dir.clone(), ctx.disk.clone());
        let host = Arc::new(Running {
            ctx: ctx.clone(),
            feed,
            owner: host::owner(&config.name, &data_dir),
            data_dir: data_dir.clone(),
        });
        let member = Member {
            host: host.clone(),
            target: Target { destination, data_dir, can_spare: Arc::new(move |bytes| reserve.can_spare(bytes)) },
            interval,
            backup_interval: config.backup.interval,
            wishes: Wishes::of(config),
            flags_id: crate::state::data_dir::founder_ids(config).map(|ids| crate::state::member::cluster_id(&ids)),
            key_file: config.archive.key_file.clone().filter(|path| path.is_file()),
            metrics,
            health: Arc::clone(&archiver.health),
        };
        member.metrics.interval.set(member.cadence().as_secs_f64());
        let stopping = archiver.stopping.clone();
        archiver.task.spawn_boxed(async move {
            let run = async {
                stopping.run_until_cancelled(host.ctx.ready()).await;
                member.run(&stopping).await;
            };
            tokio::select! {
                biased;
                () = run => {}
                () = hold_log(&host) => {}
                () = probe::report_contact(&host.feed, &member.health) => {}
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

async fn hold_log(host: &Running) {
    let (mut unstamped, mut count) = (None::<LogId>, 0);
    loop {
        let reserve = host.ctx.disk.clone();
        let has_room = simulated::blocking(move || reserve.log_has_room()).await.unwrap_or(false);
        if let Some(id) = host.feed.follow(host.ctx.mvcc.revision(), has_room).filter(|id| Some(*id) != unstamped) {
            count = if unstamped.replace(id).is_some_and(|last| last.term == id.term) { count + 1 } else { 1 };
            if count == UNSTAMPED_MAX {
                tracing::warn!(target: "archive", term = id.term, "the leader archives no changes; give every member the same --archive-to and --archive-interval");
            }
        }
        tokio::time::sleep(2 * POLL).await;
    }
}

impl Member {
    /// How often the newest point should advance.
    fn cadence(&self) -> Duration {
        if self.interval.is_zero() { self.backup_interval } else { self.interval }
    }

    /// [`Target::quickly`], on a thread of its own.
    pub(super) fn quickly<T: Send + 'static>(
        &self,
        request: impl Fn(&Destination) -> io::Result<T> + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> {
        let target = self.target.clone();
        detached(move || target.quickly(&request))
    }

    /// Returns after the last segment.
    pub(super) async fn run(&self, stopping: &CancellationToken) {
        self.health.update(|it| it.report.has_changes = !self.interval.is_zero());
        let Some(first) = stopping.run_until_cancelled(self.vote()).await else { return };
        let (sender, votes) = watch::channel(first);
        let voting = async {
            loop {
                tokio::time::sleep(VOTE_EVERY).await;
                sender.send_replace(self.vote().await);
            }
        };
        let assessing = async {
            loop {
                let report = self.health.assess(self.host.now(), 2 * self.cadence() + AGE_SLACK);
                self.metrics.problems.set(report.problems.len() as i64);
                self.metrics.warnings.set(report.warnings.len() as i64);
                tokio::time::sleep(2 * POLL).await;
            }
        };
        tokio::select! {
            biased;
            () = self.write(&votes, stopping) => {}
            () = voting => {}
            () = probe::run(self) => {}
            () = key_checks::run(self) => {}
            () = assessing => {}
        }
    }

    /// Asks the voters, and corrects the clock.
    async fn vote(&self) -> Votes {
        let own = Vote { wishes: self.wishes.clone(), offset: Some(0), ..Vote::default() };
        let votes = Votes(std::iter::once(Some(own)).chain(self.host.ask_voters().await).collect());
        let (offset, mut warnings) = (votes.clock_offset(), Vec::new());
        offset.inspect(|offset| self.host.clock().correct(self.host.own_time(), *offset));
        let differs = |it: &i64| u128::from(it.unsigned_abs()) > SKEW_MAX.as_micros();
        if let Some(offset) = offset.or(votes.offsets().into_iter().find(differs)).filter(differs) {
            let (seconds, side) = (offset.abs() / 1_000_000, if offset > 0 { "behind" } else { "ahead of" });
            let other = if votes.clock_offset().is_some() {
                "the majority's, which the archive uses"
            } else {
                "another voter's"
            };
            let warning = format!("this member's clock is {seconds} s {side} {other}");
            if !self.health.read(|it| it.vote_warnings.iter().any(|it| it.contains("clock"))) {
                tracing::warn!(target: "archive", "{warning}");
            }
            warnings.push(warning);
        }
        warnings.extend(votes.dissent(&self.wishes));
        self.health.update(|it| it.vote_warnings = warnings);
        votes
    }

    async fn write(&self, votes: &watch::Receiver<Votes>, stopping: &CancellationToken) {
        let (mut writer, mut lasting, mut pause) = (None, Lasting::new(), POLL);
        loop {
            let (is_stopping, votes) = (stopping.is_cancelled(), votes.borrow().clone());
            let result = self.step(&mut writer, &mut lasting, &votes, is_stopping).await;
            self.note_outcome(&result, writer.is_some());
            pause = if result.is_ok() { POLL } else { (2 * pause).min(RETRY_MAX) };
            // After a change of leader, the next one does the work.
            let error = result.err().filter(|_| is_stopping || self.host.status().leading.is_some());
            if let Some(error) = &error {
                self.metrics.failures.inc();
                tracing::error!(target: "archive", destination = %self.target.destination, %error, "cannot archive; see docs/runbooks/failing-archive.md");
            }
            self.health.update(|it| it.write_error = error.map(|it| it.to_string()));
            if is_stopping {
                return;
            }
            stopping.run_until_cancelled(tokio::time::sleep(pause)).await;
        }
    }

    /// Keeps what decides a hand-over. A step without an error or a writer has not used the destination.
    fn note_outcome(&self, result: &io::Result<()>, has_writer: bool) {
        let (now, is_leading) = (Instant::now(), self.host.status().leading.is_some());
        self.health.update(|it| match result.as_ref().map_err(|error| error.get_ref()?.downcast_ref()) {
            Ok(()) if has_writer => (it.reached, it.refused, it.failed_uploads) = (Some(now), None, None),
            Err(Some(RecordElsewhere(seen))) => it.refused = Some(*seen),
            Err(None) if is_leading => {
                it.failed_uploads = Some((it.failed_uploads.map_or(now, |(since, _)| since), now));
            }
            Ok(()) | Err(None) => {}
        });
    }

    async fn step(
        &self,
        kept: &mut Option<Writer>,
        lasting: &mut Lasting,
        votes: &Votes,
        is_stopping: bool,
    ) -> io::Result<()> {
        let status = self.host.status();
        lasting.first_led = lasting.first_led.or(status.led).or(status.leading);
        lasting.record_cache.refresh(&*self.host);
        self.health
            .update(|it| it.leading_since = status.leading.map(|_| it.leading_since.unwrap_or_else(Instant::now)));
        let is_new = self.health.read(|it| it.leading_since.is_some_and(|since| since.elapsed() < LOOK_MAX));
        let waits = is_new && !is_stopping && lasting.record_cache.agreed().is_some() && !votes.have_looked();
        let mut writer = match (kept.take().filter(|writer| writer.is_current(self, status.leading)), status.leading) {
            (Some(writer), _) => writer,
            (None, Some(_)) if waits => return Ok(()),
            (None, Some(term)) => Writer::resume(self, term, lasting, votes).await?,
            (None, None) => {
                self.metrics.time.set(0.0);
                self.health.update(|it| it.newest = None);
                return Ok(());
            }
        };
        let is_last = is_stopping || status.leading.is_none();
        let result = writer.step(self, lasting, votes, is_last).await;
        *kept = (!is_last && !matches!(result, Ok(false))).then_some(writer);
        result.map(drop)
    }

    /// Logs and counts the losses that are new. If they are `all`, those that are not among them have expired or are back.
    pub(super) fn report_losses(&self, losses: Vec<String>, are_all: bool) {
        let new: Vec<&String> =
            self.health.read(|it| losses.iter().filter(|loss| !it.losses.contains(*loss)).collect());
        self.metrics.gaps.inc_by(new.len().min(1) as u64);
        for loss in new {
            tracing::error!(target: "archive", destination = %self.target.destination, "the destination lacks changes that were archived: {loss}");
        }
        self.health.update(|it| {
            it.losses.retain(|_| !are_all);
            it.losses.extend(losses);
        });
    }

    pub(super) fn report_deletion(&self, deleted: io::Result<usize>) {
        match &deleted {
            Ok(count) => self.metrics.deleted.inc_by(*count as u64),
            Err(error) => {
                self.metrics.failures.inc();
                tracing::warn!(target: "archive", %error, "cannot delete expired files");
            }
        }
        self.health.update(|it| it.expiry_error = deleted.err().map(|it| it.to_string()));
    }
}
