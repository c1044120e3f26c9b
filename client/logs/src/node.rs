//! Reads one node's response, and resumes it after a break when following.

use std::collections::HashMap;
use std::time::Duration;

use fairlead_client::rest::{self, Client};
use fairlead_errors::chain;
use tokio::sync::mpsc::Sender;
use tokio::time::{sleep, timeout};

use crate::{Frame, Item, Query};

const SILENCE_MAX: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_secs(2);
const RENEWAL_DELAY: Duration = Duration::from_millis(100);
/// More than the longest line with every byte escaped.
const FRAME_BYTES_MAX: usize = 2 << 20;
/// A resumed query starts this many nanoseconds early, because a line is collected some time after it is written.
const OVERLAP: i64 = 60_000_000_000;
/// Streams whose position is remembered. A node retains fewer.
const STREAMS_MAX: usize = 20_000;

pub(crate) struct NodeReader {
    client: Client,
    query: Query,
    node: String,
    /// For the lines that existed at the start. Dropped after the last of them.
    backlog: Option<Sender<Item>>,
    live: Sender<Item>,
    /// The last number and the greatest time of each stream's lines.
    seen: HashMap<String, (u64, i64)>,
    has_caught_up: bool,
    is_failing: bool,
}

async fn in_time<T>(request: impl Future<Output = Result<T, rest::Error>>) -> Result<T, String> {
    let result = timeout(SILENCE_MAX, request).await.map_err(|_| format!("no response for {SILENCE_MAX:?}"))?;
    result.map_err(|error| error.status().map_or_else(|| chain(&error), |status| status.message.clone()))
}

impl NodeReader {
    pub(crate) fn new(
        client: &Client,
        query: &Query,
        node: &str,
        backlog: Option<Sender<Item>>,
        live: Sender<Item>,
    ) -> NodeReader {
        let (client, query, node) = (client.clone(), query.clone(), node.to_owned());
        NodeReader { client, query, node, backlog, live, seen: HashMap::new(), has_caught_up: false, is_failing: false }
    }

    pub(crate) async fn run(mut self) {
        loop {
            if let Err(cause) = self.read().await
                && !std::mem::replace(&mut self.is_failing, true)
            {
                self.warn(format!("cannot read its logs: {cause}")).await;
            }
            self.backlog = None;
            if !self.query.follow {
                return;
            }
            sleep(if self.is_failing { RETRY_DELAY } else { RENEWAL_DELAY }).await;
        }
    }

    async fn send(&self, item: Item) {
        // The receiver's owner aborts this task.
        drop(self.backlog.as_ref().unwrap_or(&self.live).send(item).await);
    }

    async fn warn(&self, message: String) {
        self.send(Item::Warning { node: self.node.clone(), message }).await;
    }

    async fn read(&mut self) -> Result<(), String> {
        let request = self.client.stream_raw(self.query.path(), self.query.parameters(&self.node), "application/json");
        let (mut chunks, mut frame) = (in_time(request).await?, Vec::new());
        while let Some(chunk) = in_time(chunks.next()).await.map_err(|_| "the connection broke or stalled")? {
            for part in chunk.split_inclusive(|byte| *byte == b'\n') {
                frame.extend_from_slice(part);
                if frame.len() > FRAME_BYTES_MAX {
                    return Err("the response has an oversized line".to_owned());
                }
                if part.ends_with(b"\n") {
                    let decoded: Frame =
                        serde_json::from_slice(&frame).map_err(|error| format!("malformed response: {error}"))?;
                    if self.query.follow && decoded == Frame::Expired {
                        return Ok(());
                    }
                    self.accept(decoded).await;
                    frame.clear();
                }
            }
            if self.has_caught_up && !self.query.follow {
                return Ok(());
            }
        }
        Err("the response ended early".to_owned())
    }

    async fn accept(&mut self, frame: Frame) {
        match frame {
            Frame::Line(mut line) => {
                let seen = self.seen.get(&line.stream_id).copied();
                // After a power failure, later lines get the numbers of those that were lost.
                if seen.is_some_and(|(number, time)| line.number <= number && line.time <= time) {
                    return;
                }
                if self.query.follow && self.seen.len() < STREAMS_MAX {
                    self.seen.insert(
                        line.stream_id.clone(),
                        (line.number, seen.map_or(line.time, |(_, time)| time.max(line.time))),
                    );
                }
                line.node.clone_from(&self.node);
                self.send(Item::Line(line)).await;
            }
            Frame::Warning(message) => self.warn(message).await,
            Frame::Searching | Frame::Expired => {}
            Frame::CaughtUp(time) => {
                // What the tail has left out must not come back.
                let resume = if self.query.tail.take().is_some() { time } else { time.saturating_sub(OVERLAP) };
                self.query.since = self.query.since.max(Some(resume));
                self.seen.retain(|_, (_, latest)| *latest >= resume);
                (self.backlog, self.has_caught_up, self.is_failing) = (None, true, false);
            }
        }
    }
}
