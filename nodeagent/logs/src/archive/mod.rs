//! The logs that one node retains, and the loop that collects them.
//!
//! Locks are taken in this order: `deleting`, a stream's state, then any one of the others. Async code takes only those others,
//! which are not held during I/O, and never that of the losses.

mod boot;
mod ledger;
mod losses;
mod metadata;
mod pool;
mod reclaim;
mod retention;
mod segments;
mod stream;
mod tail;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use fairlead_sync::Mutex;
use fairlead_typed::core_v1::Pod;
use tokio::sync::{Notify, watch};

pub(crate) use ledger::{Fate, Ledger};
pub(crate) use losses::{Cause, Loss, Losses};
pub(crate) use metadata::{EVENTS, Metadata, Source};
pub use reclaim::Shortage;
pub(crate) use segments::{Content, Piece};
pub(crate) use stream::Stream;

use crate::report::{Counters, Reason};
use crate::worker::Worker;
use crate::{blocking, files};

const POLL_PERIOD: Duration = Duration::from_secs(1);
/// The period of ageing, and of polling while nothing is collected.
const UPKEEP_PERIOD: Duration = Duration::from_secs(20);
/// The size limit is applied at least this often during a flood.
const PASS_TIME_MAX: Duration = Duration::from_millis(250);
/// The longest that collection delays the deletion of a file.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(10);
/// A ledger has a cursor per stream, so it is saved a second less often for each so many.
const STREAMS_PER_SAVE_SECOND: usize = 500;
/// With fewer lines between two upkeeps, spare buffers are freed.
const FLOOD_LINES_MIN: u64 = 10_000;
/// An hour of upkeeps. A container whose log directory is missing for longer is taken to have exited.
const ABSENCES_MAX: u64 = 180;

/// Settings of an [`Archive`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The node's name.
    pub node: String,
    /// Holds the archive. No other archive may use it.
    pub directory: PathBuf,
    /// The most space on disk.
    pub bytes_max: u64,
    /// How long a line is retained.
    pub age_max: Duration,
    /// Components' log files, and directories of them. They are collected only for a destination that selects them.
    pub component_logs: Vec<PathBuf>,
    /// The runtime is taken to drop lines without a report while the disk of its logs has less room. 0 if it reports them.
    pub runtime_room_bytes_min: u64,
}

impl Settings {
    /// 1 GiB for seven days.
    pub fn new(node: &str, directory: PathBuf) -> Settings {
        let age_max = Duration::from_secs(7 * 24 * 3600);
        Settings {
            node: node.to_owned(),
            directory,
            bytes_max: 1 << 30,
            age_max,
            component_logs: Vec::new(),
            runtime_room_bytes_min: 0,
        }
    }

    /// Lines before this time have expired.
    fn expired(&self) -> i64 {
        crate::now().saturating_sub(self.age_max.as_nanos().try_into().unwrap_or(i64::MAX))
    }
}

#[derive(Debug, Default)]
struct Index {
    by_id: BTreeMap<String, Arc<Stream>>,
    /// The streams that are not closed, by their log file.
    open: HashMap<PathBuf, Arc<Stream>>,
}

/// The logs that one node retains.
#[derive(Debug)]
pub struct Archive {
    pub(crate) settings: Settings,
    pub(crate) counters: Counters,
    /// Changes after lines were collected.
    pub(crate) collected: watch::Sender<u64>,
    pub(crate) searches: crate::search::Limits,
    /// Reads and encodes the batches of all destinations. It never waits for one.
    pub(crate) encoder: Worker,
    /// The IDs of the streams that could not be opened.
    pub(crate) unreadable: Vec<String>,
    index: Mutex<Index>,
    /// By the destination's UID.
    ledgers: Mutex<BTreeMap<String, Arc<Ledger>>>,
    deleting: Mutex<()>,
    wake: Notify,
}

/// Saves what is in memory when the collecting task is dropped.
struct FlushOnDrop<'a>(&'a Archive);

impl Drop for FlushOnDrop<'_> {
    fn drop(&mut self) {
        self.0.open_streams().iter().for_each(|stream| stream.flush(&self.0.counters));
        self.0.save_ledgers();
        if boot::is_shutting_down() {
            boot::mark_shut_down(&self.0.settings.directory);
        }
    }
}

impl Archive {
    /// Reads the index of what an earlier process has retained. It blocks. A stream that cannot be read is reported and left alone.
    ///
    /// # Errors
    /// If the directory cannot be listed.
    pub fn open(settings: Settings) -> io::Result<Arc<Archive>> {
        let (mut index, mut unreadable) = (Index::default(), Vec::new());
        let counters = Counters::new(Losses::open(settings.directory.join("losses")));
        for (id, directory) in files::entries(&settings.directory.join("streams"))? {
            match Stream::open(id.clone(), &directory, &counters).map(Arc::new) {
                Ok(stream) => {
                    index.open.extend((!stream.is_closed()).then(|| (stream.metadata.path.clone(), stream.clone())));
                    index.by_id.insert(id, stream);
                }
                Err(error) => {
                    tracing::warn!(path = %directory.display(), %error, "cannot read retained logs");
                    counters.errors.fetch_add(1, SeqCst);
                    unreadable.extend((error.kind() != io::ErrorKind::NotADirectory).then_some(id));
                }
            }
        }
        let streams: Vec<_> = index.by_id.values().cloned().collect();
        counters.losses.infer(&streams, settings.expired());
        if boot::was_interrupted(&settings.directory) {
            streams.iter().for_each(|stream| stream.recover_from_power_failure(&counters));
            counters.losses.save();
        }
        if let Err(error) = boot::mark_running(&settings.directory) {
            tracing::warn!(path = %settings.directory.display(), %error, "cannot record that logs are being collected");
        }
        let ledgers = files::entries(&settings.directory.join("destinations"))?.into_iter();
        let ledgers = ledgers
            .filter(|(uid, _)| !uid.contains('.'))
            .map(|(uid, path)| (uid, Arc::new(Ledger::open(path, &streams))));
        Ok(Arc::new(Archive {
            ledgers: Mutex::new(ledgers.collect()),
            index: Mutex::new(index),
            settings,
            counters,
            unreadable,
            collected: watch::Sender::new(0),
            searches: Default::default(),
            encoder: Worker::default(),
            deleting: Mutex::default(),
            wake: Notify::new(),
        }))
    }

    /// Collects the log of a container from now on. To be called again when the container has exited. It does no I/O.
    pub fn track(&self, pod: &Pod, container: &str, attempt: u32, id: &str, log: &Path, has_exited: bool) {
        let stream = self.stream_of(log, &|| Metadata::of_container(pod, container, attempt, id, log));
        stream.has_exited.store(has_exited, SeqCst);
    }

    fn stream_of(&self, log: &Path, metadata: &dyn Fn() -> Metadata) -> Arc<Stream> {
        let mut index = self.index.lock();
        if let Some(stream) = index.open.get(log) {
            return stream.clone();
        }
        let metadata = metadata();
        let id = metadata.stream_id();
        let stream = Arc::new(match index.by_id.get(&id) {
            Some(damaged) if damaged.metadata.source.is_none() => damaged.repaired(metadata),
            Some(closed) => return closed.clone(),
            None => Stream::new(id.clone(), self.stream_directory(&id), metadata, self.unreadable.contains(&id)),
        });
        index.by_id.insert(id, stream.clone());
        index.open.insert(log.to_owned(), stream.clone());
        self.wake.notify_one();
        stream
    }

    /// Stores the rest of a pod's log directory, a container's log or a rotated file, which the caller then deletes. It never
    /// waits for a destination.
    #[fairlead_task::compiled_once]
    pub async fn drain(self: Arc<Self>, path: PathBuf) {
        blocking(move || self.drain_until(&path, Instant::now() + DRAIN_TIME_MAX)).await;
    }

    pub(crate) fn drain_until(&self, path: &Path, deadline: Instant) {
        for stream in self.open_streams() {
            let log = &stream.metadata.path;
            let rotated = (*log == path.with_extension("")).then_some(path);
            if rotated.is_none() && !log.starts_with(path) {
                continue;
            }
            let lines = stream.drain(rotated, deadline, &self.counters);
            if lines > 0 {
                tracing::warn!(path = %log.display(), lines, "a log file is deleted before all of it is collected");
                self.counters.add_dropped(Reason::NotCollected, lines);
                self.ledgers().iter().for_each(|ledger| ledger.miss(&stream, lines));
            }
        }
        self.index.lock().open.retain(|_, stream| !stream.is_closed());
        self.wake.notify_one();
    }

    /// Deletes half of the archive, sent or not, and returns whether there was anything. It blocks. See [`Archive::reclaim`].
    pub fn give_up_half(&self) -> bool {
        self.shrink_to(&|bytes| bytes / 2, Reason::DiskPressure)
    }

    /// Collects logs and applies the limits. It never returns.
    #[fairlead_task::compiled_once]
    pub async fn run(self: Arc<Self>) {
        let (_flush, collector) = (FlushOnDrop(&self), Worker::default());
        let (mut next_upkeep, mut next_save, mut lines_before) = (Instant::now(), Instant::now(), 0);
        loop {
            let (now, count) = (Instant::now(), self.index.lock().by_id.len());
            let (needs_upkeep, needs_save) = (now >= next_upkeep, now >= next_save);
            if needs_upkeep {
                next_upkeep = now + UPKEEP_PERIOD;
                let lines = self.counters.lines.load(SeqCst) + self.ledgers().iter().map(|it| it.sent()).sum::<u64>();
                if lines.abs_diff(std::mem::replace(&mut lines_before, lines)) < FLOOD_LINES_MIN {
                    pool::release();
                }
            }
            if needs_save {
                next_save = now + Duration::from_secs((1 + count / STREAMS_PER_SAVE_SECOND) as u64);
            }
            let (archive, has_ledgers) = (self.clone(), !self.ledgers.lock().is_empty());
            let pass = move || {
                if needs_upkeep {
                    archive.upkeep();
                }
                if needs_save {
                    archive.save_ledgers();
                }
                archive.collect()
            };
            if count == 0 && !has_ledgers {
                self.wake.notified().await;
            } else if !collector.run(pass).await {
                let is_idle = !has_ledgers && self.index.lock().open.is_empty();
                drop(
                    tokio::time::timeout(if is_idle { UPKEEP_PERIOD } else { POLL_PERIOD }, self.wake.notified()).await,
                );
            }
        }
    }

    /// Gives each stream a turn until all are read or the time is up. Returns whether there is more.
    pub(crate) fn collect(&self) -> bool {
        let (ledgers, begun) = (self.ledgers(), Instant::now());
        let is_wanted = |source| source == Source::Pods || ledgers.iter().any(|ledger| ledger.wants(source));
        if is_wanted(Source::Components) || is_wanted(Source::Events) {
            self.track_components();
        }
        let mut streams = self.open_streams();
        streams.retain(|stream| stream.metadata.source.is_some_and(is_wanted));
        self.report_full_disk(&streams);
        loop {
            streams.retain(|stream| stream.collect(&self.counters));
            if streams.is_empty() || begun.elapsed() >= PASS_TIME_MAX {
                break;
            }
        }
        let lines = self.counters.lines.load(SeqCst);
        if self.collected.send_if_modified(|known| std::mem::replace(known, lines) != lines) {
            self.shrink_to(&|_| self.settings.bytes_max, Reason::BufferFull);
        }
        !streams.is_empty()
    }

    /// The logs of all pods are below one directory.
    fn report_full_disk(&self, streams: &[Arc<Stream>]) {
        let running =
            streams.iter().filter(|it| it.metadata.source == Some(Source::Pods) && !it.has_exited.load(SeqCst));
        let disk = running.clone().find_map(|stream| rustix::fs::statvfs(stream.metadata.path.parent()?).ok());
        let room = disk.filter(|disk| disk.f_blocks > 0).map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        if room.is_some_and(|bytes| bytes < self.settings.runtime_room_bytes_min) {
            // It can stay full until just before the next poll.
            let until = crate::now() + POLL_PERIOD.as_nanos() as i64;
            running.for_each(|stream| self.counters.losses.add(stream, Cause::DiskFull, until));
        }
    }

    fn track_components(&self) {
        for path in &self.settings.component_logs {
            let inside = files::entries(path).into_iter().flatten().map(|(_, path)| path);
            for log in inside
                .filter(|it| it.extension().is_some_and(|it| it == "log"))
                .chain(path.is_file().then(|| path.clone()))
            {
                self.stream_of(&log, &|| Metadata::of_component(&self.settings.node, &log));
            }
        }
    }

    pub(crate) fn upkeep(&self) {
        for stream in self.open_streams() {
            // Something else has removed the directory. A running container gets a new one when its log is reopened.
            let is_gone =
                stream.metadata.path.ancestors().nth(2).is_some_and(|pod| matches!(pod.try_exists(), Ok(false)));
            if !is_gone || stream.metadata.source != Some(Source::Pods) {
                stream.absences.store(0, SeqCst);
            } else if stream.has_exited.load(SeqCst) || stream.absences.fetch_add(1, SeqCst) >= ABSENCES_MAX {
                self.drain_until(&stream.metadata.path, Instant::now() + DRAIN_TIME_MAX);
            }
        }
        self.expire();
        self.shrink_to(&|_| self.settings.bytes_max, Reason::BufferFull);
    }

    fn stream_directory(&self, id: &str) -> PathBuf {
        self.settings.directory.join("streams").join(id)
    }

    /// In the order of their IDs.
    pub(crate) fn streams(&self) -> Vec<Arc<Stream>> {
        self.index.lock().by_id.values().cloned().collect()
    }

    fn open_streams(&self) -> Vec<Arc<Stream>> {
        self.index.lock().open.values().cloned().collect()
    }

    pub(crate) fn ledgers(&self) -> Vec<Arc<Ledger>> {
        self.ledgers.lock().values().cloned().collect()
    }

    pub(crate) fn save_ledgers(&self) {
        self.ledgers().iter().for_each(|ledger| ledger.save());
        self.counters.losses.save();
    }

    pub(crate) fn ledger(&self, uid: &str) -> Arc<Ledger> {
        let new = || Arc::new(Ledger::open(self.settings.directory.join("destinations").join(uid), &[]));
        let ledger = self.ledgers.lock().entry(uid.to_owned()).or_insert_with(new).clone();
        self.wake.notify_one();
        ledger
    }

    /// Deletes the ledgers of destinations that no longer exist.
    pub(crate) fn retain_ledgers(&self, exists: &dyn Fn(&str) -> bool) {
        let gone: Vec<_> = self.ledgers.lock().extract_if(.., |uid, _| !exists(uid)).collect();
        gone.iter().for_each(|(_, ledger)| ledger.delete());
    }
}

#[cfg(test)]
mod archive_test;
#[cfg(test)]
mod losses_test;
