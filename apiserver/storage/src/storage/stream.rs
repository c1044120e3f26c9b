//! What is known of a long-lived watch's stream, and what happens when it falls silent although the store responds.
//!
//! An open stream proves nothing: its member may have stopped applying entries, or its connection may be lost. All limits grow
//! with the store's response time, and any part of a large response is progress.
//!
//! A stream that cannot be asked for its progress is compared with a [`Summary`] of its keys, which tells a quiet resource from
//! a silent stream. That misses only an object that has come and gone.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fairlead_etcd_client::WatchMonitor;
use fairlead_stall::Stall;
use fairlead_sync::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::backend::{Backend, BackendWatch, Summary};
use super::outage::OUTAGE_PATIENCE;
use super::{Error, Revision, Scope};

/// The time between the checks of a stream.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// After a summary, the next check waits so many times its duration longer, so that a large resource does not occupy the store.
const SUMMARY_PAUSES: u32 = 10;
/// The time between the attempts of one check.
pub(crate) const CHECK_RETRY: Duration = Duration::from_millis(250);
/// How long a stream may be silent, beyond the store's response time, before another is opened.
const SILENCE: Duration = Duration::from_secs(4);
/// Round trips from noticing a silent stream to the first progress of the next.
const ROUND_TRIPS: u32 = 8;

/// What a [`BackendWatch`] tells of its stream. Clones share it.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct StreamState {
    /// Whether the progress of the member that serves it can be trusted; `None` until that is known.
    pub(crate) is_trusted: watch::Sender<Option<bool>>,
    /// Whether the store has ever responded to a request for progress. etcd's gRPC proxy drops them.
    pub(crate) has_got_progress: Arc<AtomicBool>,
    pub(crate) monitor: WatchMonitor,
}

/// One reader's stream, and those that replace it.
#[derive(Debug, Default)]
pub(crate) struct Stream {
    pub(crate) state: StreamState,
    /// Runs while the reader has no stream.
    pub(crate) opening: Stall,
    /// Asks the reader for another stream.
    pub(crate) reopen: Notify,
    /// The latest summary with its revision, and how long it took.
    summed_up: Mutex<(Option<(Revision, Summary)>, Duration)>,
}

impl Stream {
    pub(crate) fn attach(&self, watch: &mut dyn BackendWatch) {
        watch.report_to(self.opening.clone());
        watch.report_state(self.state.clone());
    }

    /// Takes the backend's word on progress, unless the stream has told.
    pub(crate) async fn assume_trust(&self, backend: &dyn Backend) {
        let is_trusted = backend.is_progress_trusted().await;
        self.state.is_trusted.send_if_modified(|known| known.is_none() && known.replace(is_trusted).is_none());
    }

    pub(crate) fn is_progress_trusted(&self) -> bool {
        *self.state.is_trusted.borrow() == Some(true)
    }

    pub(crate) fn got_progress(&self) {
        self.state.has_got_progress.store(true, Ordering::Relaxed);
    }

    /// The summary of the stream's scope at `revision`. The attempts of one check share it.
    pub(crate) async fn summary(
        &self,
        backend: &dyn Backend,
        scope: &Scope,
        revision: Revision,
    ) -> Result<Summary, Error> {
        let summed_up = || self.summed_up.lock();
        let known = summed_up().0;
        if let Some((_, summary)) = known.filter(|(at, _)| *at == revision) {
            return Ok(summary);
        }
        let started = Instant::now();
        let summary = backend.summary(scope, revision).await?;
        *summed_up() = (Some((revision, summary)), started.elapsed());
        Ok(summary)
    }

    /// To be called after each check: the time until the next.
    pub(crate) fn take_pause(&self) -> Duration {
        let (_, took) = std::mem::take(&mut *self.summed_up.lock());
        CHECK_INTERVAL + SUMMARY_PAUSES * took
    }

    /// Whether it can be asked how far a quiet watch is.
    pub(crate) fn can_tell(&self) -> bool {
        self.is_progress_trusted() && self.state.has_got_progress.load(Ordering::Relaxed)
    }
}

/// The time for which a stream has stayed behind a store that responds.
#[derive(Debug, Default)]
pub(crate) struct Silence {
    /// The reader's revision and the stream's bytes when last seen.
    seen: (Revision, u64),
    of_reader: Stall,
    /// Like `of_reader`, for the current stream alone.
    of_stream: Stall,
}

impl Silence {
    /// To be called after each probe that the reader, at `position`, has not reached. Asks for another stream when that is due,
    /// and returns whether the reader's watchers should go elsewhere.
    pub(crate) fn is_hopeless(&mut self, stream: &Stream, position: Revision, response_time: Duration) -> bool {
        let now = (position, stream.state.monitor.bulk_bytes());
        if std::mem::replace(&mut self.seen, now) != now {
            self.of_reader.end();
            self.of_stream.end();
        }
        self.of_reader.begin();
        let waiting = if stream.opening.is_running() {
            self.of_stream.end();
            &stream.opening
        } else {
            self.of_stream.begin();
            &self.of_stream
        };
        if waiting.takes_step(SILENCE + response_time, 1) {
            stream.state.monitor.avoid_connection();
            stream.reopen.notify_waiters();
        }
        self.of_reader.duration() >= OUTAGE_PATIENCE + ROUND_TRIPS * response_time
    }
}
