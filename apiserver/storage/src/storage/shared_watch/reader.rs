//! The task that reads one watch of the store into its recent changes, and checks that it keeps up.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use fairlead_sync::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::recent::Recent;
use super::signals::Signals;
use crate::recover;
use crate::storage::backend::{Backend, BackendWatch, Range, Update};
use crate::storage::restore::Restore;
use crate::storage::stream::{CHECK_RETRY, Silence, Stream};
use crate::storage::{Error, Revision, Scope};

/// The first check comes so long after the start. The store has rejected a compacted revision by then.
const FIRST_CHECK: Duration = Duration::from_secs(1);
/// The least time between two requests for progress, however many watchers want a bookmark.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Held by its subscriptions. The task ends with the last of them.
#[derive(Debug)]
pub(super) struct Reader {
    task: Arc<Task>,
    _running: AbortOnDropHandle<()>,
}

#[derive(Debug)]
struct Task {
    backend: Arc<dyn Backend>,
    scope: Scope,
    restore: Restore,
    start: Revision,
    recent: Mutex<Recent>,
    stream: Stream,
    /// Whether a check has passed.
    has_caught_up: AtomicBool,
    progress_wanted: Notify,
    signals: Arc<Signals>,
}

impl Reader {
    /// Reads the changes after `start`, and signals each, and its own end.
    pub(super) fn spawn(
        backend: Arc<dyn Backend>,
        scope: Scope,
        restore: Restore,
        start: Revision,
        signals: Arc<Signals>,
    ) -> Reader {
        let (recent, (stream, has_caught_up, progress_wanted)) = (Mutex::new(Recent::after(start)), Default::default());
        let task = Task { backend, scope, restore, start, recent, stream, has_caught_up, progress_wanted, signals };
        let task = Arc::new(task);
        Reader { _running: AbortOnDropHandle::new(fairlead_task::spawn(Arc::clone(&task).run())), task }
    }

    pub(super) fn reads(&self, scope: &Scope, restore: Restore) -> bool {
        self.task.scope == *scope && self.task.restore == restore
    }

    pub(super) fn start(&self) -> Revision {
        self.task.start
    }

    pub(super) fn recent(&self) -> MutexGuard<'_, Recent> {
        self.task.recent.lock()
    }

    pub(super) fn has_caught_up(&self) -> bool {
        self.task.has_caught_up.load(Ordering::Acquire)
    }

    /// Whether the store responds to requests for progress.
    pub(super) fn can_tell(&self) -> bool {
        self.task.stream.can_tell()
    }

    pub(super) fn request_progress(&self) {
        self.task.progress_wanted.notify_one();
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        // A subscription may wait for its place.
        self.task.signals.wake_all();
    }
}

impl Task {
    async fn run(self: Arc<Self>) {
        let assuming = async {
            self.stream.assume_trust(&*self.backend).await;
            std::future::pending().await
        };
        let end = tokio::select! {
            biased;
            never = assuming => never,
            end = recover::catching(self.read()) => end,
            () = self.check_regularly() => Some(Error::Ended),
        };
        self.recent.lock().end = Some(end.unwrap_or_else(|| Error::unavailable("reading the store's watch panicked")));
        self.signals.wake_all();
    }

    fn open(&self) -> Box<dyn BackendWatch> {
        let from = self.recent.lock().position.next();
        let mut watch = self.backend.watch(&self.scope, from);
        self.stream.attach(&mut *watch);
        watch
    }

    async fn read(&self) -> Error {
        let (mut watch, mut not_before) = (self.open(), Instant::now());
        loop {
            tokio::select! {
                biased;
                () = self.stream.reopen.notified() => {
                    tracing::warn!(scope = self.scope.as_str(), "the store's watch is silent although the store responds; opening another");
                    watch = self.open();
                }
                stepped = self.step(&mut *watch, &mut not_before) => {
                    if let Err(error) = stepped {
                        return error;
                    }
                }
            }
        }
    }

    /// Takes one update, or asks for progress.
    async fn step(&self, watch: &mut dyn BackendWatch, not_before: &mut Instant) -> Result<(), Error> {
        let wanted = async {
            sleep_until(*not_before).await;
            self.progress_wanted.notified().await;
        };
        let update = tokio::select! {
            biased;
            update = watch.next() => Some(update?),
            () = wanted => None,
        };
        match update {
            Some(Update::Changes(changes)) => {
                let mut recent = self.recent.lock();
                // They read only once this lock is free.
                self.signals.wake(changes.iter().map(|change| change.key.as_str()));
                recent.push(changes);
                if recent.take_turnover() {
                    self.signals.wake_all();
                }
            }
            Some(Update::Progress(revision)) if self.stream.is_progress_trusted() => {
                self.stream.got_progress();
                self.recent.lock().progressed(revision);
                self.signals.wake_all();
            }
            None if self.stream.is_progress_trusted() => {
                *not_before = Instant::now() + PROGRESS_INTERVAL_MIN;
                return watch.request_progress().await;
            }
            _ => return Ok(()),
        }
        // The subscriptions take these changes before the next push them out.
        tokio::task::yield_now().await;
        Ok(())
    }

    /// Returns when no stream delivers although the store responds.
    async fn check_regularly(&self) {
        sleep(FIRST_CHECK).await;
        let mut counted = None;
        while self.catches_up(&mut counted).await {
            self.has_caught_up.store(true, Ordering::Release);
            self.signals.wake_all();
            sleep(self.stream.take_pause()).await;
        }
    }

    /// Whether nothing has changed between the reader's position and `revision`. `counted` keeps the number of keys at a position,
    /// which a compaction may take from the store.
    async fn is_quiet_until(&self, revision: Revision, counted: &mut Option<(Revision, usize)>) -> Result<bool, Error> {
        let summary = self.stream.summary(&*self.backend, &self.scope, revision).await?;
        let position = self.recent.lock().position;
        let count = match counted.filter(|(at, _)| *at == position) {
            Some((_, count)) => count,
            None => {
                let range = Range { scope: &self.scope, start: None, limit: Some(1), revision: Some(position) };
                match self.backend.range(range).await {
                    // Only later deletions can be noticed.
                    Err(Error::Expired { .. }) => summary.count,
                    ranged => ranged?.count,
                }
            }
        };
        *counted = Some((position, count));
        Ok(summary.is_known_at(position, count))
    }

    async fn catches_up(&self, counted: &mut Option<(Revision, usize)>) -> bool {
        let (mut silence, mut target) = (Silence::default(), None);
        loop {
            let received = || (self.recent.lock().position, self.stream.state.monitor.bulk_bytes());
            let before = received();
            let probed = self.backend.probe().await.map(|probed| (probed.revision, probed.sent.elapsed()));
            self.progress_wanted.notify_one();
            sleep(CHECK_RETRY).await;
            let Ok((revision, response_time)) = probed else {
                silence = Silence::default();
                continue;
            };
            let position = self.recent.lock().position;
            let revision = *target.get_or_insert(revision);
            let has_reached = position >= revision;
            // A stream that cannot tell its progress still replays while something arrives.
            let may_be_quiet = !self.stream.can_tell() && received() == before && !self.stream.opening.is_running();
            let is_quiet =
                if !has_reached && may_be_quiet { self.is_quiet_until(revision, counted).await } else { Ok(false) };
            let Ok(is_quiet) = is_quiet else {
                (silence, target) = (Silence::default(), None);
                continue;
            };
            if (has_reached || is_quiet) && !self.stream.opening.is_running() {
                return true;
            }
            if silence.is_hopeless(&self.stream, position, response_time) {
                return false;
            }
        }
    }
}
