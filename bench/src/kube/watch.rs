//! Watch fan-out: a thousand clients watch the same namespace, and one writer updates an object there flat out.
//!
//! Both targets get the same number of updates, and the clock runs until the last watcher has seen the last of them. An update
//! carries its number and the time at which it was sent: each watcher must see every number, in order, and knows how long the
//! event was under way. Watches share connections, as those of Go's client do; those that the server ends go on, and are told.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use hyper::body::Incoming;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::connection::{Connection, JSON, next};
use super::objects::{fresh_namespace, text};
use crate::Error;
use crate::closed_loop::{all, fan_out_sample};
use crate::latency::Latencies;
use crate::sample::Sample;
use crate::target::Running;

/// The object that changes, a ConfigMap.
const NAME: &str = "news";
/// The key of its only value.
const KEY: &str = "sent";
/// Events a second of the length that is asked for. More length is more updates.
const EVENTS_PER_SECOND: u64 = 100_000;
const UPDATES_MIN: u64 = 10;
/// A watch that the server has ended so often is given up.
const ENDS_MAX: u64 = 100;
/// How long after the last update an event may come.
const DRAIN_WITHIN: Duration = Duration::from_secs(60);

fn news(number: u64, epoch: Instant) -> String {
    format!(r#"{{"metadata":{{"name":"{NAME}"}},"data":{{"{KEY}":"{number}-{}"}}}}"#, epoch.elapsed().as_nanos())
}

/// The number of an event, and when it was sent.
fn read(event: &[u8]) -> Option<(u64, Duration)> {
    let (number, sent) = text(event, KEY)?.split_once('-')?;
    Some((number.parse().ok()?, Duration::from_nanos(sent.parse().ok()?)))
}

struct Watcher {
    connection: Connection,
    /// Where the objects are.
    objects: Arc<str>,
    events: Incoming,
    /// The beginning of an event whose end is still to come.
    begun: Vec<u8>,
    /// The last one that counted, or the object before the first.
    latest: Bytes,
    seen: u64,
    latencies: Latencies,
    /// How often the server has ended the watch, and what was heard of it first.
    ends: u64,
    first_end: Option<String>,
}

impl Watcher {
    /// Watches what comes after the object `latest`.
    async fn open(mut connection: Connection, objects: Arc<str>, latest: Bytes) -> Result<Watcher, Status> {
        let (events, latencies) = (watch(&mut connection, &objects, &latest).await?, Latencies::default());
        let (begun, seen, ends, first_end) = (Vec::new(), 0, 0, None);
        Ok(Watcher { connection, objects, events, begun, latest, seen, latencies, ends, first_end })
    }

    /// Counts events until it has seen so many. Where the server ends the watch it goes on behind the last one, as informers do.
    async fn follow(mut self, updates: u64, epoch: Instant) -> Watcher {
        while self.seen < updates && self.ends < ENDS_MAX {
            let ended = match next(&mut self.events).await {
                Ok(Some(piece)) => {
                    self.take(&piece, epoch);
                    continue;
                }
                Ok(None) => Status::aborted("the server closed a watch"),
                Err(status) => status,
            };
            self.end(&ended);
            match watch(&mut self.connection, &self.objects, &self.latest).await {
                Ok(events) => self.events = events,
                Err(refusal) => self.end(&refusal),
            }
        }
        self
    }

    fn end(&mut self, status: &Status) {
        self.ends += 1;
        self.begun.clear();
        self.first_end.get_or_insert_with(|| format!("{:?}: {}", status.code(), status.message()));
    }

    fn take(&mut self, piece: &Bytes, epoch: Instant) {
        let now = epoch.elapsed();
        for line in piece.split_inclusive(|byte| *byte == b'\n') {
            match (line.ends_with(b"\n"), self.begun.is_empty()) {
                (true, true) => self.count(piece.slice_ref(line), now),
                (true, false) => {
                    let event = [&std::mem::take(&mut self.begun), line].concat();
                    self.count(event.into(), now);
                }
                (false, _) => self.begun.extend_from_slice(line),
            }
        }
    }

    /// Only the next one counts: whoever misses one sees none any more.
    fn count(&mut self, event: Bytes, now: Duration) {
        if let Some((_, sent)) = read(&event).filter(|(number, _)| *number == self.seen + 1) {
            self.seen += 1;
            self.latencies.record(now.saturating_sub(sent));
            self.latest = event;
        }
    }
}

/// Asks for all changes after an object's.
async fn watch(connection: &mut Connection, objects: &str, after: &[u8]) -> Result<Incoming, Status> {
    let revision = text(after, "resourceVersion").unwrap_or_default();
    connection.open(Method::GET, &format!("{objects}?watch=1&resourceVersion={revision}"), JSON, String::new()).await
}

/// Opens all watches, from the object `made` on.
async fn open(target: &Running, watchers: usize, objects: &str, made: &Bytes) -> Result<Vec<Watcher>, Error> {
    let objects: Arc<str> = objects.into();
    let connections = target.apiserver()?.connections(watchers).await?;
    let opening = |connection| Watcher::open(connection, Arc::clone(&objects), made.clone());
    all(connections.into_iter().map(opening)).await.map_err(Error::request("watch"))
}

/// Sends so many updates, each as soon as the last is answered.
async fn write(mut connection: Connection, object: &str, updates: u64, epoch: Instant) -> Result<Latencies, Status> {
    let mut took = Latencies::default();
    for number in 1..=updates {
        let asked = Instant::now();
        connection.ask(Method::PUT, object, news(number, epoch)).await?;
        took.record(asked.elapsed());
    }
    Ok(took)
}

pub(super) async fn measure(target: &Running, watchers: usize, length: Duration) -> Result<Sample, Error> {
    let mut connection = target.apiserver()?.connect().await?;
    let namespace = fresh_namespace(&mut connection, "watch").await.map_err(Error::request("create a namespace"))?;
    let (objects, epoch) = (format!("/api/v1/namespaces/{namespace}/configmaps"), Instant::now());
    connection.followed(&objects).await.map_err(Error::request("list objects"))?;
    let made =
        connection.ask(Method::POST, &objects, news(0, epoch)).await.map_err(Error::request("create an object"))?;
    let opened = open(target, watchers, &objects, &made).await?;

    let updates = (length.as_secs_f64() * EVENTS_PER_SECOND as f64 / watchers as f64) as u64;
    let updates = updates.max(UPDATES_MIN);
    let (begun, cpu) = (Instant::now(), target.cpu_seconds()?);
    let mut tasks: JoinSet<_> = opened.into_iter().map(|watcher| watcher.follow(updates, epoch)).collect();
    let written = write(connection, &format!("{objects}/{NAME}"), updates, epoch).await;
    let written = written.map_err(Error::request("update an object"))?;
    let (mut sample, mut delivered) = (Sample::default(), Latencies::default());
    let deadline = Instant::now() + DRAIN_WITHIN;
    while let Ok(Some(done)) = timeout_at(deadline, tasks.join_next()).await {
        let watcher = done.expect("a watcher does not panic");
        sample.operations += watcher.seen;
        sample.errors += watcher.ends;
        sample.first_error = sample.first_error.or(watcher.first_end);
        delivered.add(&watcher.latencies);
    }
    let (seconds, events) = (begun.elapsed().as_secs_f64(), sample.operations);
    let cpu = target.cpu_seconds()?.zip(cpu).map(|(after, before)| after - before);
    sample.missing = (updates * watchers as u64).saturating_sub(events);
    Ok(fan_out_sample(sample, seconds, cpu, &delivered, &written))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_tells_its_number_and_its_time() {
        let epoch = Instant::now();
        let event = format!("{{\"type\":\"MODIFIED\",\"object\":{}}}\n", news(7, epoch));
        let (number, sent) = read(event.as_bytes()).unwrap();
        assert!(number == 7 && sent <= epoch.elapsed());
        assert_eq!(read(br#"{"type":"ERROR","object":{"code":410}}"#), None);
    }
}
