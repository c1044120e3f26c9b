//! A watch of an etcd store that resumes only in the history it began in.
//!
//! Before a new stream is read, the latest put and deletion that were seen are read back at their revisions. Revisions that were
//! passed by progress alone have no such witness: the stream starts before them, and any event among them shows another history.
//! Promises: after a restore it returns [`Error::Expired`] and nothing else; progress is asked only of a member whose version
//! has it in order, since the client would drop the events that it overtakes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use fairlead_etcd_client::mvccpb::event::EventType;
use fairlead_etcd_client::{self as etcd, Client, WatchOptions, kv, mvccpb, pb, reports_progress_in_order};
use fairlead_stall::Stall;
use futures::future::{BoxFuture, OptionFuture};

use super::timeline::{Timeline, Witness};
use super::{COMPACTED, change, header_revision, read_error};
use crate::storage::backend::{BackendWatch, StreamState, Update};
use crate::storage::restore::{Restore, Restores};
use crate::storage::{Error, Revision, Scope};

/// Pause before the witnesses are read again when the store is unavailable. It doubles with each failure.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(25);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(200);
/// Pause before a member that is unavailable is asked for its version again.
const VERSION_RETRY: Duration = Duration::from_secs(1);
/// A larger witness outside the watch's scope is checked by key and revision only, or every watch would download it.
const FOREIGN_WITNESS_BYTES_MAX: usize = 32 << 10;

pub(super) struct EtcdWatch {
    watch: etcd::Watch,
    /// Without previous states.
    options: WatchOptions,
    client: Client,
    /// The first key of the scope.
    key: Bytes,
    timeline: Arc<Timeline>,
    restores: Restores,
    /// The latest restore when the watch began.
    restore: Restore,
    /// Everything up to this revision has been delivered.
    position: Revision,
    /// A new stream starts after this revision. No event lies between it and `position`.
    witnessed: Revision,
    /// The latest put that any request or watch had seen when this one last delivered something.
    put: Option<Witness>,
    /// The latest deletion that this watch has delivered.
    deletion: Option<Witness>,
    /// Whether the witnesses have been checked since the current stream was opened.
    is_verified: bool,
    /// Runs while there is no verified stream. Each response on the way to one is progress, unless a step is being repeated.
    stall: Stall,
    /// Whether a verification has failed since the last verified stream.
    is_repeating: bool,
    /// Steps that go on where a caller stopped waiting. On a slow link they might otherwise never end.
    opening: Option<BoxFuture<'static, (etcd::Watch, Result<(), etcd::Error>)>>,
    verifying: Option<BoxFuture<'static, Result<(), etcd::Error>>>,
    /// Asks for the version of the stream's member. Events do not wait for it.
    asking: Option<BoxFuture<'static, Result<Option<String>, etcd::Error>>>,
    /// What that has shown.
    is_trusted: bool,
    /// Whether progress is to be requested once the member is trusted.
    wants_progress: bool,
    /// Whether any watch of the store has got progress.
    has_got_progress: Arc<AtomicBool>,
    state: StreamState,
}

impl EtcdWatch {
    pub(super) fn new(
        client: &Client,
        timeline: &Arc<Timeline>,
        has_got_progress: &Arc<AtomicBool>,
        scope: &Scope,
        from: Revision,
    ) -> Self {
        let (key, range_end) = (Bytes::from(scope.as_str().to_owned()), scope.end().into());
        let options = WatchOptions::new(pb::WatchCreateRequest { key: key.clone(), range_end, ..Default::default() });
        let (restores, position) = (timeline.restores(), Revision::new(from.get().saturating_sub(1)));
        let restore = restores.latest();
        EtcdWatch {
            watch: client.watch(options.clone().with_previous()),
            options,
            client: client.clone(),
            key,
            timeline: Arc::clone(timeline),
            restores,
            restore,
            position,
            witnessed: position,
            put: timeline.record(restore, Revision::ZERO, None),
            deletion: None,
            is_verified: false,
            stall: Stall::default(),
            is_repeating: false,
            opening: None,
            verifying: None,
            asking: None,
            is_trusted: false,
            wants_progress: false,
            has_got_progress: Arc::clone(has_got_progress),
            state: StreamState::default(),
        }
    }

    /// Returns when a stream is open and the store is known to continue our history.
    async fn connect(&mut self) -> Result<(), Error> {
        let mut pause = RETRY_PAUSE_MIN;
        loop {
            if self.restores.latest() != self.restore {
                return Err(self.restores.expired(self.position));
            }
            if !self.watch.is_open() {
                (self.is_verified, self.verifying, self.is_trusted, self.asking) = (false, None, false, None);
                self.stall.begin();
                let opening = self.opening.get_or_insert_with(|| {
                    let mut watch = std::mem::replace(&mut self.watch, self.client.watch(self.options.clone()));
                    watch.restart_from(self.witnessed.next().to_wire());
                    watch.set_monitor(self.state.monitor.clone());
                    Box::pin(async move {
                        let opened = watch.open().await;
                        (watch, opened)
                    })
                });
                let (watch, opened) = opening.await;
                (self.asking, self.watch, self.opening) = (Some(watch.member_version()), watch, None);
                opened.or_else(|error| self.failed(error))?;
            } else if self.is_verified {
                return Ok(());
            } else {
                let verifying = self.verifying.get_or_insert_with(|| {
                    let stall = if self.is_repeating { Stall::default() } else { self.stall.clone() };
                    let (timeline, witnesses) = (Arc::clone(&self.timeline), [self.put.clone(), self.deletion.clone()]);
                    Box::pin(verify(self.client.clone(), timeline, self.restore, self.key.clone(), witnesses, stall))
                });
                let verified = verifying.await;
                (self.verifying, self.is_repeating) = (None, verified.is_err());
                match verified {
                    Ok(()) => {
                        self.is_verified = true;
                        self.stall.end();
                    }
                    Err(error) if error.is_transient() => {
                        tokio::time::sleep(pause).await;
                        pause = RETRY_PAUSE_MAX.min(2 * pause);
                    }
                    Err(error) => return Err(Error::unavailable(error)),
                }
            }
        }
    }

    /// Takes the response to `asking`.
    fn learn(&mut self, version: Result<Option<String>, etcd::Error>) {
        /// Every watch would report the same.
        static REPORTED: Once = Once::new();
        if version.as_ref().is_err_and(etcd::Error::is_transient) {
            let again = self.watch.member_version();
            self.asking = Some(Box::pin(async move {
                tokio::time::sleep(VERSION_RETRY).await;
                again.await
            }));
            return;
        }
        // Some releases of etcd report their status only to root.
        self.is_trusted = matches!(&version, Ok(Some(version)) if reports_progress_in_order(version));
        self.asking = None;
        if !self.is_trusted {
            REPORTED.call_once(|| {
                tracing::info!(?version, "the progress notifications of a store member cannot be trusted; consistent reads bypass the watch caches that it serves");
            });
        }
        self.state.has_got_progress.fetch_or(self.has_got_progress.load(Ordering::Relaxed), Ordering::Relaxed);
        self.state.is_trusted.send_replace(Some(self.is_trusted));
    }

    async fn send_progress_request(&mut self) -> Result<(), Error> {
        if !(self.wants_progress && self.is_trusted) {
            return Ok(());
        }
        let requested = self.watch.request_progress().await;
        self.wants_progress = false;
        requested.or_else(|error| self.failed(error))
    }

    /// What an ended stream means: nothing, if it is compacted only where it was started early.
    fn failed(&mut self, error: etcd::Error) -> Result<(), Error> {
        if matches!(error, etcd::Error::Compacted { .. }) && self.witnessed < self.position {
            self.witnessed = self.position;
            return Ok(());
        }
        Err(read_error(error, self.position.next()))
    }

    fn progress(&mut self, revision: Revision) -> Option<Update> {
        self.has_got_progress.store(true, Ordering::Relaxed);
        // From a stream that was started early, at a member that lags.
        if self.witnessed < self.position && revision < self.position {
            return None;
        }
        self.position = self.position.max(revision);
        self.put = self.timeline.record(self.restore, revision, None);
        let latest_put = self.put.as_ref().map_or(Revision::ZERO, |put| put.revision);
        self.witnessed = self.witnessed.max(latest_put.min(self.position));
        Some(Update::Progress(revision))
    }

    /// `current` is the store's revision.
    fn events(&mut self, current: Revision, events: Vec<mvccpb::Event>) -> Result<Option<Update>, Error> {
        let revision = |event: &mvccpb::Event| Revision::from_wire(event.kv.as_ref().map_or(0, |kv| kv.mod_revision));
        let (Some(first), Some(last)) = (events.first(), events.last()) else { return Ok(None) };
        if revision(first) <= self.position {
            self.timeline.diverged(self.restore, current, "it has a change at a revision that had none before");
            return Ok(None);
        }
        (self.position, self.witnessed) = (revision(last), revision(last));
        let latest = |kind: EventType| events.iter().rfind(|event| event.r#type == kind as i32)?.kv.as_ref();
        self.put = self.timeline.record(self.restore, self.position, latest(EventType::Put));
        if let Some(deleted) = latest(EventType::Delete) {
            self.deletion = Some(Witness::deletion(deleted));
        }
        Ok(Some(Update::Changes(events.into_iter().map(change).collect::<Result<_, _>>()?)))
    }
}

/// Compares the store with what was seen of it, and reports any difference to the timeline. Each response advances `stall`,
/// first that which has opened the stream.
async fn verify(
    client: Client,
    timeline: Arc<Timeline>,
    restore: Restore,
    scope: Bytes,
    witnesses: [Option<Witness>; 2],
    stall: Stall,
) -> Result<(), etcd::Error> {
    stall.advance();
    let sent = timeline.sent();
    let request = pb::RangeRequest { count_only: true, ..kv::key(scope.clone()) };
    let header = client.range(request).await?.header;
    timeline.check(sent, header.as_ref());
    let current = header_revision(header);
    for witness in witnesses.into_iter().flatten() {
        stall.advance();
        let keys_only = witness.bytes > FOREIGN_WITNESS_BYTES_MAX && !witness.key.starts_with(&scope);
        let revision = witness.revision.to_wire();
        let request = pb::RangeRequest { revision, keys_only, ..kv::key(witness.key.clone()) };
        let holds = witness.revision <= current
            && match client.range(request).await {
                Ok(found) if keys_only => found.kvs.first().is_some_and(|kv| kv.mod_revision == revision),
                Ok(found) => witness.holds(found.kvs.first()),
                Err(error) if error.message() == COMPACTED => true,
                Err(error) => return Err(error),
            };
        if !holds {
            timeline.diverged(restore, current, "a change that was seen before is not in its history");
        }
    }
    Ok(())
}

#[async_trait]
impl BackendWatch for EtcdWatch {
    async fn next(&mut self) -> Result<Update, Error> {
        loop {
            self.connect().await?;
            self.send_progress_request().await?;
            let received = tokio::select! {
                biased;
                Some(version) = OptionFuture::from(self.asking.as_mut()) => {
                    self.learn(version);
                    continue;
                }
                received = self.watch.receive() => received,
            };
            let update = match received {
                Ok(Some(etcd::Update::Progress { revision })) => self.progress(Revision::from_wire(revision)),
                Ok(Some(etcd::Update::Events { revision, events })) => {
                    self.events(Revision::from_wire(revision), events)?
                }
                Ok(None) => None,
                Err(error) => self.failed(error).map(|()| None)?,
            };
            if let Some(update) = update {
                return Ok(update);
            }
        }
    }

    fn omit_previous(&mut self) {
        (self.watch, self.opening) = (self.client.watch(self.options.clone()), None);
    }

    fn report_to(&mut self, stall: Stall) {
        self.stall = stall;
    }

    fn report_state(&mut self, state: StreamState) {
        self.state = state;
    }

    async fn request_progress(&mut self) -> Result<(), Error> {
        self.wants_progress = true;
        self.connect().await?;
        self.send_progress_request().await
    }
}
