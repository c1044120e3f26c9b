//! The loop of one destination: read lines, send them, and settle those that are done.
//!
//! A line is dropped only if it is shown to be at fault. Every other failure is retried for as long as the archive has it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::rest::Client;
use tokio::time::{Instant, sleep, timeout_at};

use super::backlog::Backlog;
use super::blame::Controls;
use super::holds::{Holds, backoff};
use super::item::{Item, Outcome};
use super::sender::{Outage, REFRESH_PERIOD, Sender};
use crate::Archive;
use crate::archive::{Fate, Stream};
use crate::destination::Spec;

const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);
/// How soon lines are read again that could not be read, or that a stack trace may still continue.
const REREAD_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Shipper {
    name: String,
    generation: i64,
    backlog: Arc<Backlog>,
    sender: Sender,
    holds: Holds,
    controls: Controls,
    /// The ID of the stream that had the last turn.
    turn: String,
    /// The warning of held streams, which ends with its cause.
    hold_warning: Option<String>,
}

impl Shipper {
    pub(super) fn new(
        archive: &Arc<Archive>,
        client: Option<Client>,
        (name, uid, generation): (&str, &str, i64),
        spec: Spec,
    ) -> Shipper {
        let ledger = archive.ledger(uid);
        let epoch = ledger.begin(name, spec.filter.clone());
        ledger.notes.lock().warning.clear();
        let backlog = Arc::new(Backlog { archive: archive.clone(), ledger, epoch, spec });
        Shipper {
            name: name.to_owned(),
            generation,
            sender: Sender::new(backlog.clone(), client),
            backlog,
            holds: Holds::default(),
            controls: Controls::default(),
            turn: String::new(),
            hold_warning: None,
        }
    }

    pub(super) async fn run(mut self) -> Infallible {
        let (mut collected, mut outages) = (self.backlog.archive.collected.subscribe(), 0_u32);
        loop {
            collected.mark_unchanged();
            match self.round().await {
                Ok(idle_until) => {
                    outages = 0;
                    self.report(None);
                    if let Some(until) = idle_until {
                        self.sender.body = Default::default();
                        drop(timeout_at(until, collected.changed()).await);
                    }
                }
                Err(Outage { cause, retry_after }) => {
                    self.report(Some(cause));
                    sleep(backoff(outages).max(retry_after.min(RETRY_AFTER_MAX))).await;
                    outages = outages.saturating_add(1);
                }
            }
        }
    }

    /// Sends one request for the streams that are not held, and one for a held one. If there was nothing to send, it returns
    /// when to look again.
    async fn round(&mut self) -> Result<Option<Instant>, Outage> {
        let (mut streams, ledger) = (self.backlog.archive.streams(), self.backlog.ledger.clone());
        self.controls.retain(&streams);
        self.holds.retain(&|stream| ledger.first_unsent(stream).is_some());
        streams.retain(|stream| ledger.first_unsent(stream).is_some() && !self.holds.has(stream));
        let next = streams.partition_point(|stream| stream.id <= self.turn);
        streams.rotate_left(next);
        let idle_time = if streams.is_empty() { REFRESH_PERIOD } else { REREAD_DELAY };
        let items = self.read(streams, usize::MAX).await;
        self.sender.connect().await?;
        let is_idle = items.is_empty();
        if let Some(last) = items.last() {
            self.turn.clone_from(&last.origin.stream.id);
            self.ship(items).await?;
        }
        let until = Instant::now() + idle_time;
        match self.holds.next() {
            Some((due, stream, bytes)) if due <= Instant::now() => {
                match self.read(vec![stream.clone()], bytes).await {
                    items if items.is_empty() => self.holds.retain(&|held| held.id != stream.id),
                    items => self.ship(items).await?,
                }
                Ok(None)
            }
            next => Ok(is_idle.then(|| next.map_or(until, |(due, ..)| due.min(until)))),
        }
    }

    async fn read(&self, streams: Vec<Arc<Stream>>, bytes_max: usize) -> Vec<Item> {
        let (backlog, bytes_max) = (self.backlog.clone(), bytes_max.min(self.sender.request_bytes));
        let items = match streams.is_empty() {
            true => Vec::new(),
            false => self.backlog.archive.encoder.run(move || backlog.read(&streams, bytes_max)).await,
        };
        self.backlog.ledger.set_oldest_time(items.iter().map(|item| item.time).chain(self.holds.oldest_time()).min());
        items
    }

    /// Returns whether the request was rejected as a whole.
    async fn send(&mut self, items: &mut Vec<Item>, is_one_stream: bool) -> Result<bool, Outage> {
        let status = self.sender.send(items).await?;
        if status.is_none() {
            items.chunk_by_mut(Item::has_stream_of).for_each(|items| self.controls.observe(items));
        }
        if is_one_stream && (status.is_none() || items.len() == 1) {
            let failures = self.holds.failures(&items[0].origin.stream);
            self.controls.test(&self.backlog, &mut self.sender, items, (status, failures)).await?;
        }
        Ok(status.is_some())
    }

    async fn ship(&mut self, mut items: Vec<Item>) -> Result<(), Outage> {
        let is_one_stream = items[0].has_stream_of(&items[items.len() - 1]);
        let result = self.send(&mut items, is_one_stream).await;
        for items in items.chunk_by(Item::has_stream_of) {
            let first = &items[0];
            if self.settle(items) {
                self.holds.advance(items);
            } else if is_one_stream
                && let (Ok(is_whole), Outcome::Retry(cause) | Outcome::Rejected(_, cause)) = (&result, &first.outcome)
            {
                if *is_whole && items.len() > 1 {
                    self.holds.halve(items);
                } else {
                    self.holds.fail(first, cause.clone());
                    self.backlog.ledger.notes.lock().failed_requests += 1;
                    self.report(None);
                }
                continue;
            }
            if items.iter().any(|item| !matches!(item.outcome, Outcome::Sent | Outcome::Unsent)) {
                self.holds.isolate(first);
            }
        }
        result.map(drop)
    }

    /// Takes one stream's items, and returns whether any is done.
    fn settle(&self, items: &[Item]) -> bool {
        let (stream, mut fates, mut simplified, mut dropped) = (&items[0].origin.stream, Vec::new(), 0, None);
        for item in items {
            match &item.outcome {
                Outcome::Sent => {
                    fates.push((item.numbers.clone(), Fate::Sent));
                    simplified += u64::from(item.rejections > 0) * item.lines();
                }
                Outcome::Dropped(reason, cause) => {
                    fates.push((item.numbers.clone(), Fate::Dropped(*reason)));
                    dropped = Some(cause);
                }
                _ => {}
            }
        }
        if let Some(cause) = dropped {
            self.backlog.warn(format!("dropped a line of {}: {cause}", stream.metadata));
        }
        self.backlog.ledger.notes.lock().simplified_lines += simplified;
        self.backlog.ledger.settle(self.backlog.epoch, stream, &fates);
        !fates.is_empty()
    }

    fn report(&mut self, mut error: Option<String>) {
        let (mut notes, destination) = (self.backlog.ledger.notes.lock(), self.name.as_str());
        notes.failed_requests += u64::from(error.is_some());
        if self.hold_warning.take().is_some_and(|warning| warning == notes.warning) {
            notes.warning.clear();
        }
        match self.holds.problem() {
            Some((problem, true)) => error = error.or(Some(problem)),
            Some((problem, false)) => notes.warning.clone_from(self.hold_warning.insert(problem)),
            None => {}
        }
        match &error {
            Some(error) if notes.error.is_empty() => tracing::warn!(destination, error, "cannot ship logs; retrying"),
            None if !notes.error.is_empty() => tracing::info!(destination, "shipping logs again"),
            _ => {}
        }
        (notes.error, notes.observed_generation) = (error.unwrap_or_default(), self.generation);
    }
}
