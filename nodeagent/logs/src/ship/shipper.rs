//! The loop of one destination: fill a batch, send it, and decide for each line.
//!
//! A line is dropped only if the server rejects that very line. Every other failure is retried for as long as the archive has it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fairlead_client::rest::Client;
use reqwest::{Method, StatusCode};
use tokio::time::{Instant, sleep, timeout};

use super::batch::{Batch, Item, Outcome};
use super::connection::{Access, Connection};
use super::{bulk, push};
use crate::destination::Spec;
use crate::report::Reason;
use crate::{Archive, blocking, lock, now};

/// Below the 1 MiB that nginx accepts by default.
const BATCH_BYTES_MAX: usize = 960 << 10;
const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(15);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);
/// How often the Secret and the Service are read again, and the index template is checked. A failure does so too.
const REFRESH_PERIOD: Duration = Duration::from_secs(60);
const ACCESS_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Shipper {
    name: String,
    generation: i64,
    client: Option<Client>,
    batch: Batch,
    /// The next request. Its buffer is reused while there is a backlog.
    body: Bytes,
    connection: Option<Connection>,
    refresh_at: Instant,
    /// Lowered when the server rejects a request, and raised again with each success.
    request_bytes: usize,
    delay: Duration,
}

/// Returns a warning if shipping has to go on without the template. An existing one is left as it is.
async fn ensure_template(connection: &Connection, spec: &Spec) -> Result<Option<String>, String> {
    let path = format!("/_index_template/{}", spec.index_prefix());
    let mut response = connection.send(Method::GET, &path, Bytes::new()).await?;
    if response.status == StatusCode::NOT_FOUND {
        response = connection.send(Method::PUT, &path, bulk::template(spec).into()).await?;
    }
    match response.status.as_u16() {
        200..300 => Ok(None),
        400 | 403..=405 => Ok(Some(format!("cannot install the index template: {}", response.summary()))),
        _ => Err(response.summary()),
    }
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
        lock(&ledger.notes).warning.clear();
        Shipper {
            name: name.to_owned(),
            generation,
            client,
            batch: Batch { archive: archive.clone(), ledger, epoch, spec, items: Vec::new(), turn: String::new() },
            body: Bytes::new(),
            connection: None,
            refresh_at: Instant::now(),
            request_bytes: BATCH_BYTES_MAX,
            delay: RETRY_DELAY_MIN,
        }
    }

    pub(super) async fn run(mut self) -> Infallible {
        let archive = self.batch.archive.clone();
        let mut collected = archive.collected.subscribe();
        loop {
            collected.mark_unchanged();
            let (count, returned) = archive.encoder.run(move || (self.prepare(), self)).await;
            self = returned;
            let is_full = self.batch.items.iter().map(Item::size).sum::<usize>() >= BATCH_BYTES_MAX;
            let result = self.attempt(count).await;
            self.report(result.as_ref().err());
            if result.is_err() {
                sleep(self.delay).await;
                (self.refresh_at, self.delay) = (Instant::now(), RETRY_DELAY_MAX.min(self.delay * 2));
                continue;
            }
            self.delay = RETRY_DELAY_MIN;
            if !is_full && self.batch.items.is_empty() {
                (self.batch.items, self.body) = Default::default();
                drop(timeout(REFRESH_PERIOD, collected.changed()).await);
            }
        }
    }

    fn report(&self, error: Option<&String>) {
        let (mut notes, destination) = (lock(&self.batch.ledger.notes), self.name.as_str());
        match error {
            Some(error) if notes.error.is_empty() => tracing::warn!(destination, error, "cannot ship logs; retrying"),
            None if !notes.error.is_empty() => tracing::info!(destination, "shipping logs again"),
            _ => {}
        }
        notes.failed_requests += u64::from(error.is_some());
        (notes.error, notes.observed_generation) = (error.cloned().unwrap_or_default(), self.generation);
    }

    /// Encodes the next request, and returns how many of the batch's lines it has.
    fn prepare(&mut self) -> usize {
        self.batch.fill(BATCH_BYTES_MAX);
        let mut bytes = 0;
        let fits = |item: &&Item| {
            bytes += item.size();
            bytes - item.size() < self.request_bytes
        };
        let count = self.batch.items.iter().take_while(fits).count();
        let mut buffer = Vec::from(std::mem::take(&mut self.body));
        buffer.clear();
        buffer.reserve(bytes.next_power_of_two());
        self.body = self.encode(count, buffer);
        count
    }

    fn encode(&self, count: usize, mut body: Vec<u8>) -> Bytes {
        let Batch { items, spec, archive, .. } = &self.batch;
        let encoded = match spec.protocol.is_bulk() {
            true => bulk::encode(&items[..count], spec, &archive.settings.node, &mut body),
            false => push::encode(&items[..count], spec.protocol, &mut body),
        };
        encoded.expect("a vector takes all writes");
        body.into()
    }

    async fn refresh(&mut self) -> Result<(), String> {
        let access = match &self.client {
            Some(client) => timeout(ACCESS_TIMEOUT, Access::read(client, &self.batch.spec)).await,
            None => Ok(Ok(Access::default())),
        };
        match (access.unwrap_or_else(|_| Err("the apiserver does not respond".to_owned())), &self.connection) {
            (Ok(access), Some(connection)) if access == connection.access => {}
            (Ok(access), _) => {
                let spec = self.batch.spec.clone();
                self.connection = Some(blocking(move || Connection::new(&spec, access)).await?);
            }
            // Logs matter most while the control plane is down.
            (Err(error), Some(_)) => lock(&self.batch.ledger.notes).warning = error,
            (Err(error), None) => return Err(error),
        }
        if let Some(connection) = self.connection.as_ref().filter(|_| self.batch.spec.protocol.is_bulk())
            && let Some(warning) = ensure_template(connection, &self.batch.spec).await?
        {
            lock(&self.batch.ledger.notes).warning = warning;
        }
        self.refresh_at = Instant::now() + REFRESH_PERIOD;
        Ok(())
    }

    /// An error means that nothing was achieved.
    async fn attempt(&mut self, count: usize) -> Result<(), String> {
        if Instant::now() >= self.refresh_at {
            self.refresh().await?;
        }
        let Some(connection) = self.connection.as_ref().filter(|_| count > 0) else { return Ok(()) };
        let (items, spec) = (&self.batch.items[..count], &self.batch.spec);
        let is_bulk = spec.protocol.is_bulk();
        let path = if is_bulk { bulk::PATH } else { push::path(spec.protocol) };
        let half = items[..count / 2].iter().map(Item::size).sum::<usize>().max(1);
        // A server may close the connection on a large body, and a slow link may time out on it.
        let response =
            connection.send(Method::POST, path, self.body.clone()).await.inspect_err(|_| self.request_bytes = half)?;
        let outcomes = match response.status.as_u16() {
            200..300 if is_bulk => bulk::outcomes(items, &response.body, spec, now())?,
            200..300 => push::outcomes(count, &response.body)?,
            status @ (400 | 413) if status == 413 || !is_bulk => {
                // If a request without lines fares the same, no line is to blame.
                if connection.send(Method::POST, path, self.encode(0, Vec::new())).await?.status == response.status {
                    return Err(response.summary());
                }
                if count > 1 {
                    self.request_bytes = half;
                    return Ok(());
                }
                vec![Outcome::Dropped(
                    if status == 413 { Reason::TooLarge } else { Reason::Rejected },
                    response.summary(),
                )]
            }
            status => {
                // A search server also responds so to a body that is large for its heap.
                if status == 429 {
                    self.request_bytes = half;
                }
                self.delay = self.delay.max(response.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX));
                return Err(response.summary());
            }
        };
        if response.status.is_success() {
            self.request_bytes = BATCH_BYTES_MAX.min((self.request_bytes + items[0].size()) * 5 / 4);
        }
        self.apply(outcomes)
    }

    /// Lines to be tried again stay in the batch, and new ones join them.
    fn apply(&mut self, outcomes: Vec<Outcome>) -> Result<(), String> {
        let (mut outcomes, mut notes) = (outcomes.into_iter(), lock(&self.batch.ledger.notes));
        let (mut sent, mut dropped, mut has_progress, mut error) = (0, Vec::new(), false, None);
        self.batch.items.retain_mut(|item| {
            let Some(outcome) = outcomes.next() else { return true };
            let (stream, stays) =
                (&item.origin.stream.metadata, matches!(outcome, Outcome::Retry(_) | Outcome::Simplify(_)));
            let about = |what: &str, cause: &str| {
                let name = format!("{}/{}/{}", stream.namespace, stream.pod, stream.name);
                format!("{what} a line of {}: {cause}", name.trim_start_matches('/'))
            };
            has_progress |= !matches!(outcome, Outcome::Retry(_));
            match outcome {
                Outcome::Sent => sent += 1,
                Outcome::Retry(cause) => error = Some(cause),
                Outcome::Simplify(cause) => {
                    notes.warning = about("simplified", &cause);
                    notes.simplified_lines += u64::from(item.rejections == 0);
                    item.rejections += 1;
                }
                Outcome::Dropped(reason, cause) => {
                    notes.warning = about("dropped", &cause);
                    dropped.push(reason);
                }
            }
            stays
        });
        drop(notes);
        self.batch.settle(sent, &dropped);
        error.filter(|_| !has_progress).map_or(Ok(()), Err)
    }
}
