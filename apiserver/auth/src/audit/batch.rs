//! A queue before a slow sink: events go in one by one and come out in batches, on a task of their own.
//!
//! Promises: a full queue loses the newest event and says so, and never holds up a request; at the end what is queued is
//! still sent. Source: apiserver `plugin/pkg/audit/buffered/buffered.go`.

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use super::{Line, Sink};

/// How batches are made.
#[derive(Clone, Debug, PartialEq)]
pub struct Options {
    /// Events that may wait.
    pub queue_events_max: usize,
    /// Events of one batch.
    pub batch_events_max: usize,
    /// How long the first event of a batch waits for others.
    pub wait_max: Duration,
    /// Batches a second, on average; `None` is no limit.
    pub rate: Option<f64>,
    /// Batches that may go at once after a pause.
    pub burst: u32,
}

/// Sends batches.
#[async_trait]
pub trait Send: fmt::Debug + std::marker::Send + Sync {
    /// Sends one, trying again as it sees fit.
    ///
    /// # Errors
    /// Why the batch is lost.
    async fn send(&self, lines: Vec<Line>) -> Result<(), String>;
}

/// The queue's entrance.
#[derive(Clone, Debug)]
pub struct Batch {
    name: &'static str,
    queue: mpsc::Sender<Line>,
}

impl Sink for Batch {
    fn name(&self) -> &'static str {
        self.name
    }

    fn take(&self, line: &Line) -> Result<(), String> {
        self.queue.try_send(Line::clone(line)).map_err(|_| "audit buffer queue blocked".to_owned())
    }
}

/// The queue's way out, a task: run it.
#[derive(Debug)]
pub struct Batches {
    lines: mpsc::Receiver<Line>,
    options: Options,
    to: Box<dyn Send>,
}

/// A queue and the task that empties it.
pub fn batch(name: &'static str, options: Options, to: impl Send + 'static) -> (Batch, Batches) {
    let (queue, lines) = mpsc::channel(options.queue_events_max.max(1));
    (Batch { name, queue }, Batches { lines, options, to: Box::new(to) })
}

impl Batches {
    /// Runs until `shutdown`, and then until the queue is empty.
    pub async fn run(mut self, shutdown: CancellationToken) {
        let mut throttle = Throttle::new(&self.options);
        while let Some(batch) = self.next(&shutdown).await {
            throttle.wait().await;
            let count = batch.len();
            if let Err(error) = self.to.send(batch).await {
                tracing::error!(events = count, error, "failed to deliver a batch of audit events; dropping it");
            }
        }
    }

    async fn next(&mut self, shutdown: &CancellationToken) -> Option<Vec<Line>> {
        let first = tokio::select! {
            biased;
            first = self.lines.recv() => first?,
            () = shutdown.cancelled() => return None,
        };
        let (mut batch, deadline) = (vec![first], Instant::now() + self.options.wait_max);
        while batch.len() < self.options.batch_events_max {
            let next = tokio::select! {
                biased;
                next = timeout_at(deadline, self.lines.recv()) => next.ok().flatten(),
                () = shutdown.cancelled() => None,
            };
            let Some(next) = next else { break };
            batch.push(next);
        }
        Some(batch)
    }
}

/// A bucket of tokens, one a batch.
struct Throttle {
    interval: Duration,
    burst: u32,
    /// When the bucket was empty, by what has been taken out of it since.
    empty_at: Instant,
}

impl Throttle {
    fn new(options: &Options) -> Throttle {
        let interval = options.rate.map_or(Duration::ZERO, |rate| Duration::from_secs_f64(1.0 / rate.max(0.001)));
        let (burst, now) = (options.burst.max(1), Instant::now());
        Throttle { interval, burst, empty_at: now.checked_sub(interval * burst).unwrap_or(now) }
    }

    async fn wait(&mut self) {
        let full = self.interval * self.burst;
        let now = Instant::now();
        // More than a full bucket does not gather.
        self.empty_at = self.empty_at.max(now.checked_sub(full).unwrap_or(self.empty_at)) + self.interval;
        sleep_until(self.empty_at).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    #[derive(Clone, Debug, Default)]
    struct Batches(Arc<Mutex<Vec<usize>>>);

    #[async_trait]
    impl Send for Batches {
        async fn send(&self, lines: Vec<Line>) -> Result<(), String> {
            self.0.lock().unwrap().push(lines.len());
            Ok(())
        }
    }

    fn options() -> Options {
        Options {
            queue_events_max: 10,
            batch_events_max: 4,
            wait_max: Duration::from_secs(30),
            rate: Some(1.0),
            burst: 1,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn events_go_out_in_batches_and_the_last_ones_at_shutdown() {
        let (sent, shutdown) = (Batches::default(), CancellationToken::new());
        let (queue, task) = batch("webhook", options(), sent.clone());
        let task = fairlead_task::spawn(task.run(shutdown.clone()));
        for _ in 0..10 {
            queue.take(&"event".into()).unwrap();
        }
        assert!(queue.take(&"event".into()).is_err(), "the queue is full");
        tokio::time::sleep(Duration::from_secs(20)).await;
        assert_eq!(*sent.0.lock().unwrap(), [4, 4]);
        shutdown.cancel();
        task.await.unwrap();
        assert_eq!(*sent.0.lock().unwrap(), [4, 4, 2]);
    }
}
