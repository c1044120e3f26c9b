//! The task behind a cache: it lists, watches from the list's revision, and lists again when the history is gone.
//!
//! Guarantees: only whole revisions are published. Progress is requested only from a member that sends it after its events.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use super::PROGRESS_INTERVAL;
use super::state::State;
use crate::backoff::Backoff;
use crate::error::Error;
use crate::planted::{self, Bug};
use crate::{Client, Update, Watch, kv, pb, reports_progress_in_order};

/// A revision that a caller waits for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wanted {
    pub(super) revision: i64,
    /// The caller has waited for so long that an event is unlikely to bring it.
    pub(super) is_overdue: bool,
}

pub(super) struct Feed {
    pub(super) client: Client,
    pub(super) prefix: Bytes,
    pub(super) state: watch::Sender<State>,
    pub(super) wanted: mpsc::Receiver<Wanted>,
}

/// A cache's watch.
struct Stream {
    watch: Watch,
    /// Whether the member that serves it now reports progress in order, once that is known.
    has_progress: Option<bool>,
}

impl Feed {
    pub(super) async fn run(mut self) {
        let Err(error) = self.maintain().await;
        tracing::error!(prefix = ?self.prefix, %error, "cache has stopped");
        self.state.send_modify(|state| state.failure = Some(Arc::new(error)));
    }

    async fn maintain(&mut self) -> Result<Infallible, Error> {
        let mut backoff = Backoff::new();
        loop {
            if let Err(error) = self.list().await {
                backoff.after("list the keys of a cache", error).await?;
                continue;
            }
            let listed = self.revision();
            let ended = self.follow().await;
            if self.revision() > listed {
                backoff = Backoff::new();
            }
            if let Err(error) = ended {
                backoff.after("watch the keys of a cache", error).await?;
            }
        }
    }

    fn revision(&self) -> i64 {
        self.state.borrow().revision()
    }

    /// Reads all pages at the revision of the first, and publishes them together. A compaction in between fails it.
    async fn list(&self) -> Result<(), Error> {
        let mut request = pb::RangeRequest { limit: self.client.page_size, ..kv::prefix(self.prefix.clone()) };
        let (mut listed, mut first) = (Vec::new(), None);
        loop {
            let page = self.client.range(request.clone()).await?;
            let revision = *first.get_or_insert(page.header.map_or(0, |header| header.revision));
            let next = page.kvs.last().filter(|_| page.more).map(|last| [&last.key[..], b"\0"].concat());
            listed.extend(page.kvs);
            let Some(next) = next else {
                self.state.send_modify(|state| state.replace(revision, listed));
                return Ok(());
            };
            request.key = next.into();
            request.revision = if planted::is(Bug::PagesAtLatestRevision) { 0 } else { revision };
        }
    }

    /// Applies events until the watch fails, or until only a new list can bring a revision that a caller waits for.
    async fn follow(&mut self) -> Result<(), Error> {
        let watch = self.client.watch(kv::watch_prefix(self.prefix.clone()).with_progress());
        let mut stream = Stream { watch, has_progress: None };
        loop {
            if !stream.watch.is_open() {
                // Not from the next revision: if that one is compacted, older releases of etcd omit its deletions (etcd#18089).
                stream.watch.restart_from(self.revision());
                stream.has_progress = None;
                stream.watch.open().await?;
            }
            tokio::select! {
                biased;
                update = stream.watch.receive() => match update? {
                    Some(Update::Events { events, .. }) => self.state.send_modify(|state| state.apply(events)),
                    Some(Update::Progress { revision }) => self.state.send_modify(|state| state.advance(revision)),
                    None => {}
                },
                Some(wanted) = self.wanted.recv() => {
                    if wanted.revision > self.revision() && self.needs_list(&mut stream, wanted).await {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Requests progress if that is safe. Otherwise returns whether a list is due, and would reach the revision.
    async fn needs_list(&self, stream: &mut Stream, wanted: Wanted) -> bool {
        if stream.has_progress.is_none() {
            stream.has_progress =
                match timeout(self.client.options.read_attempt_timeout, stream.watch.member_version()).await {
                    Ok(Ok(version)) => Some(version.as_deref().is_some_and(reports_progress_in_order)),
                    Ok(Err(error)) if error.is_permanent() => Some(false),
                    Ok(Err(_)) | Err(_) => None,
                };
        }
        if stream.has_progress == Some(true) {
            // The caller repeats a request that fails.
            timeout(PROGRESS_INTERVAL, stream.watch.request_progress()).await.ok();
            return false;
        }
        if !wanted.is_overdue {
            return false;
        }
        let first_key = kv::prefix(self.prefix.clone()).key;
        let read = self.client.range(pb::RangeRequest { count_only: true, ..kv::key(first_key) }).await;
        read.is_ok_and(|read| read.header.is_some_and(|header| header.revision >= wanted.revision))
    }
}
