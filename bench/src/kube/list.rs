//! Lists of all pods of a namespace: in one answer as JSON or protobuf, as the Table that kubectl shows in pages of 500, or as
//! the stream of events with which an informer begins.
//!
//! Before it counts, a list is taken apart once: it must have every pod. After that each must be as long as that one, so that
//! the client reads and does nothing else. A latency is that of a whole list.
//! Source: kubectl `pkg/cmd/get/{get,table_printer}.go` (what it asks for), client-go `tools/cache/reflector.go` (the stream).

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use prost::Message;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tonic::Status;

use super::connection::{Connection, JSON, next};
use super::objects::text;
use super::pods::fill;
use crate::Error;
use crate::closed_loop::{Client, Done, ONE, Window, drive};
use crate::sample::Sample;
use crate::target::Running;

const PAGE: u64 = 500;
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
/// Before an object in protobuf.
const MAGIC: &[u8] = b"k8s\0";
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
/// Asks for everything as events, and then for a sign that this was all.
const STREAM: &str = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
const STREAM_ENDS: &str = "k8s.io/initial-events-end";
/// The metadata of a list lies within its first bytes.
const HEAD_BYTES: usize = 1024;
/// How much longer or shorter a list may be than the one that was counted, for each pod: ages in tables gain and lose a digit.
const BYTES_OFF_A_POD_MAX: f64 = 2.0;

/// How a list is asked for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Way {
    /// In one answer.
    Json,
    /// In one answer, in the form that Go's components ask for.
    Protobuf,
    /// Page after page.
    Table,
    /// As events.
    Stream,
}

/// What is read of a list or a Table, and of its entries only that they are there.
#[derive(Deserialize)]
struct Entries {
    #[serde(alias = "rows")]
    items: Vec<IgnoredAny>,
}

/// `runtime.Unknown`, around each object in protobuf.
#[derive(Message)]
struct Envelope {
    #[prost(bytes = "bytes", tag = "2")]
    raw: Bytes,
}

#[derive(Message)]
struct PodList {
    #[prost(bytes = "bytes", repeated, tag = "2")]
    items: Vec<Bytes>,
}

pub(super) struct Lister {
    connection: Connection,
    path: String,
    way: Way,
    pods: u64,
    /// How long the list is that was counted.
    bytes: u64,
}

/// What came of an answer: how long it was, and its beginning.
struct Read {
    bytes: u64,
    head: Vec<u8>,
}

impl Lister {
    /// One answer, of which `keep` bytes are kept.
    async fn read(&mut self, query: &str, keep: usize) -> Result<Read, Status> {
        let accept = match self.way {
            Way::Json | Way::Stream => JSON,
            Way::Protobuf => PROTOBUF,
            Way::Table => TABLE,
        };
        let path = format!("{}?{query}", self.path);
        let mut answer = self.connection.open(Method::GET, &path, accept, String::new()).await?;
        let mut read = Read { bytes: 0, head: Vec::new() };
        // A stream of events goes on when all pods were told, and the sign behind them.
        let mut lines_left = self.pods + 1;
        while let Some(piece) = next(&mut answer).await? {
            read.bytes += piece.len() as u64;
            let kept = piece.len().min(keep.saturating_sub(read.head.len()));
            read.head.extend_from_slice(&piece[..kept]);
            if matches!(self.way, Way::Stream) {
                lines_left = lines_left.saturating_sub(lines(&piece));
                if lines_left == 0 {
                    break;
                }
            }
        }
        Ok(read)
    }

    /// The whole list; `told` sees each answer. Its length.
    async fn list(&mut self, keep: usize, mut told: impl FnMut(&[u8])) -> Result<u64, Status> {
        let mut query = match self.way {
            Way::Json | Way::Protobuf => String::new(),
            Way::Table => format!("limit={PAGE}"),
            Way::Stream => STREAM.to_owned(),
        };
        let mut bytes = 0;
        loop {
            let read = self.read(&query, keep).await?;
            bytes += read.bytes;
            told(&read.head);
            let head = &read.head[..read.head.len().min(HEAD_BYTES)];
            match text(ascii(head), "continue").filter(|token| matches!(self.way, Way::Table) && !token.is_empty()) {
                Some(token) => query = format!("limit={PAGE}&continue={token}"),
                None => return Ok(bytes),
            }
        }
    }

    /// Takes a list apart and keeps its length.
    async fn count(&mut self) -> Result<(), Error> {
        let (mut pods, way) = (0, self.way);
        let bytes = self.list(usize::MAX, |answer| pods += count(way, answer)).await;
        self.bytes = bytes.map_err(Error::request("list pods"))?;
        match pods == self.pods {
            true => Ok(()),
            false => Err(Error::Unable(format!("a list has {pods} of {} pods", self.pods))),
        }
    }
}

impl Client for Lister {
    async fn step(&mut self) -> Result<Done, Status> {
        let bytes = self.list(HEAD_BYTES, |_| {}).await?;
        if bytes.abs_diff(self.bytes) as f64 <= BYTES_OFF_A_POD_MAX * self.pods as f64 {
            return Ok(ONE);
        }
        Err(Status::data_loss(format!("a list has {bytes} bytes; when it had all pods it had {}", self.bytes)))
    }
}

/// The part before the first byte that is not ASCII.
fn ascii(bytes: &[u8]) -> &[u8] {
    &bytes[..bytes.iter().position(|byte| !byte.is_ascii()).unwrap_or(bytes.len())]
}

fn lines(piece: &[u8]) -> u64 {
    piece.iter().filter(|byte| **byte == b'\n').count() as u64
}

/// Pods in an answer; 0 where it is not what was asked for.
fn count(way: Way, answer: &[u8]) -> u64 {
    let count = match way {
        Way::Json | Way::Table => serde_json::from_slice::<Entries>(answer).ok().map(|list| list.items.len()),
        Way::Protobuf => answer.strip_prefix(MAGIC).and_then(|answer| {
            let list = Envelope::decode(answer).ok()?.raw;
            Some(PodList::decode(list).ok()?.items.len())
        }),
        Way::Stream => {
            let events = answer.trim_ascii_end().split(|byte| *byte == b'\n').rev();
            let mut events = events.map(String::from_utf8_lossy);
            let is_whole = events.next().is_some_and(|last| last.contains(STREAM_ENDS));
            is_whole.then(|| events.filter(|event| event.starts_with(r#"{"type":"ADDED""#)).count())
        }
    };
    count.unwrap_or_default() as u64
}

/// Serves one list of the pods at `path`, and checks that it is complete.
pub(super) async fn once(target: &Running, path: String, way: Way, pods: u64) -> Result<Lister, Error> {
    let connection = target.apiserver()?.connect().await?;
    let mut lister = Lister { connection, path, way, pods, bytes: 0 };
    lister.count().await?;
    Ok(lister)
}

pub(super) async fn measure(target: &Running, way: Way, pods: u64, window: Window) -> Result<Sample, Error> {
    let lister = once(target, fill(target, pods).await?.1, way, pods).await?;
    // That was warm enough, and the first one must count: it may take longer than all the time there is.
    Ok(drive(target, vec![lister], Window { warm: Duration::ZERO, ..window }).await?.sample())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_are_counted_in_every_form() {
        let list = PodList { items: vec![Bytes::from_static(b"a"), Bytes::from_static(b"b")] };
        let envelope = Envelope { raw: list.encode_to_vec().into() };
        let protobuf = [MAGIC, &envelope.encode_to_vec()].concat();
        let stream = format!(
            "{}\n{}\n{{\"type\":\"BOOKMARK\",\"annotations\":{{\"{STREAM_ENDS}\":\"true\"}}}}\n",
            r#"{"type":"ADDED","object":{}}"#, r#"{"type":"ADDED","object":{}}"#
        );
        assert_eq!(count(Way::Protobuf, &protobuf), 2);
        assert_eq!(count(Way::Stream, stream.as_bytes()), 2);
        assert_eq!(count(Way::Json, br#"{"metadata":{},"items":[{"a":1},{}]}"#), 2);
        assert_eq!(count(Way::Table, br#"{"columnDefinitions":[],"rows":[{"cells":[]},{}]}"#), 2);
    }

    #[test]
    fn an_answer_in_another_form_has_no_pods() {
        for way in [Way::Json, Way::Protobuf, Way::Table, Way::Stream] {
            assert_eq!(count(way, b"{\"type\":\"ADDED\"}\n"), 0, "{way:?}");
        }
    }
}
