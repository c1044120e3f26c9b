//! Answers a query from one node's archive, merged by time. It reads only as fast as the client does.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, HashSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use fairlead_api::selector::Labels;
use fairlead_log_format::lines::Line;
use fairlead_log_query::{Frame, HEARTBEAT, Query};
use fairlead_sync::Mutex;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use regex::bytes::Regex;
use tokio::sync::Semaphore;

use crate::archive::{Cause, Content, Loss, Metadata, Piece, Source, Stream};
use crate::{Archive, SECOND, blocking, now};

const QUERIES_MAX: usize = 128;
const QUERIES_PER_NAMESPACE_MAX: usize = 32;
const THREADS_MAX: usize = 2;
/// A query yields its thread after this time or output.
const TURN_TIME: Duration = Duration::from_millis(50);
const TURN_BYTES: usize = 64 << 10;
/// A stream reads ahead this much, divided by the number of streams that do.
const READ_AHEAD_BYTES: usize = 2 << 20;
/// Pieces of a file that are collected for a query. The collector reads the rest of a flood.
const COLLECTED_PIECES_MAX: usize = 16;
const FOLLOW_PERIOD: Duration = Duration::from_millis(250);
/// A request follows for this long. It is authorized only when it begins.
const REQUEST_AGE_MAX: Duration = Duration::from_secs(300);
/// An older request gets no new streams: they may belong to a later namespace of the same name.
const NEW_STREAMS_AGE_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Limits {
    queries: Mutex<Vec<Weak<Query>>>,
    threads: Arc<Semaphore>,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { queries: Mutex::default(), threads: Arc::new(Semaphore::new(THREADS_MAX)) }
    }
}

impl Limits {
    fn admit(&self, query: &Arc<Query>) -> Result<(), String> {
        let mut queries = self.queries.lock();
        queries.retain(|query| query.strong_count() > 0);
        let same = queries.iter().filter_map(Weak::upgrade).filter(|other| other.namespace == query.namespace).count();
        if same >= QUERIES_PER_NAMESPACE_MAX || queries.len() >= QUERIES_MAX {
            return Err(format!(
                "a node serves at most {QUERIES_MAX} log queries at a time, and {QUERIES_PER_NAMESPACE_MAX} for one namespace"
            ));
        }
        queries.push(Arc::downgrade(query));
        Ok(())
    }
}

/// The unread lines `next..end` of a stream, after those in `ready`.
struct Cursor {
    stream: Arc<Stream>,
    next: u64,
    end: u64,
    /// Times and encoded frames.
    ready: VecDeque<(i64, Vec<u8>)>,
}

/// A round reads what the streams have at its start. Each stream passes through `uncollected`, `backwards` and `order`.
struct Search {
    archive: Arc<Archive>,
    query: Arc<Query>,
    authorized_at: tokio::time::Instant,
    is_expired: bool,
    selector: Labels,
    pattern: Option<Regex>,
    times: RangeInclusive<i64>,
    tail: Option<usize>,
    /// Where the previous round ended in each stream.
    ends: HashMap<String, u64>,
    round_began: Option<i64>,
    cursors: Vec<Cursor>,
    uncollected: Vec<Arc<Stream>>,
    /// Cursors that still move back to the start of the tail.
    backwards: Vec<usize>,
    /// The times of the latest matching lines.
    latest: BinaryHeap<Reverse<i64>>,
    /// Cursors by a time that is not after their next match.
    order: BinaryHeap<Reverse<(i64, usize)>>,
    reading_ahead: usize,
    /// The pods and containers that are named in a warning.
    warned: HashSet<String>,
    /// When the request arrived.
    arrived_at: i64,
    output: Vec<u8>,
}

fn encode(frame: &Frame) -> Vec<u8> {
    let mut bytes = serde_json::to_vec(frame).expect("a frame has only strings and numbers");
    bytes.push(b'\n');
    bytes
}

fn frame(stream: &Stream, number: u64, line: &Line<'_>) -> Frame {
    let (mut sent, metadata) = (fairlead_log_query::Line::default(), &stream.metadata);
    (sent.pod, sent.pod_uid, sent.container) = (metadata.pod.clone(), metadata.uid.clone(), metadata.name.clone());
    (sent.attempt, sent.stream_id, sent.number) = (metadata.attempt, stream.id.clone(), number);
    (sent.time, sent.is_stderr, sent.is_truncated) = (line.time, line.is_stderr, line.is_truncated);
    sent.text = String::from_utf8_lossy(line.text).into_owned();
    Frame::Line(sent)
}

impl Search {
    fn selects(&self, metadata: &Metadata) -> bool {
        let query = &self.query;
        metadata.source == Some(Source::Pods)
            && metadata.namespace == query.namespace
            && !(1..query.namespace_revision).contains(&metadata.revision)
            && (query.pod.is_empty() || query.pod == metadata.pod)
            && (query.container.is_empty() || query.container == metadata.name)
            && (query.owner.is_empty() || metadata.owners.contains(&query.owner))
            && metadata.has_labels(&self.selector)
    }

    /// For streams without a revision: a line belongs to an earlier namespace if both it and its pod are older, so one slow clock hides nothing.
    fn is_in_namespace(&self, pod_created: i64, time: i64) -> bool {
        self.query.namespace_created.is_none_or(|created| pod_created.max(time / SECOND) >= created)
    }

    fn matches(&self, stream: &Stream, line: &Line<'_>) -> bool {
        self.is_in_namespace(stream.metadata.created, line.time)
            && self.times.contains(&line.time)
            && self.pattern.as_ref().is_none_or(|pattern| pattern.is_match(line.text))
    }

    fn begin_round(&mut self) {
        let streams = self.archive.streams();
        self.ends.retain(|id, _| streams.binary_search_by(|stream| stream.id.cmp(id)).is_ok());
        self.uncollected = streams.into_iter().filter(|stream| self.selects(&stream.metadata)).collect();
        self.times = self.query.since.unwrap_or(i64::MIN)..=self.query.until.unwrap_or(i64::MAX);
        self.round_began = Some(now());
        if self.query.follow && self.query.since > self.round_began {
            self.warn_once("every pod", "are left out until the node's clock reaches the query's start");
        }
    }

    /// The namespace of these logs is unknown, so every query is warned, without details.
    fn warn_of_unreadable_logs(&mut self) {
        let hidden = self.archive.streams().iter().filter(|stream| stream.hides_lines(*self.times.start())).count();
        if let count @ 1.. = hidden + self.archive.unreadable.len() {
            self.output
                .extend(encode(&Frame::Warning(format!("{count} logs of unknown pods are damaged or unreadable"))));
        }
    }

    fn warn_once(&mut self, log: &str, problem: &str) {
        if self.warned.insert(log.to_owned()) {
            self.output.extend(encode(&Frame::Warning(format!("lines of {log} {problem}"))));
        }
    }

    /// At the end of a round, when the start of a tail is known.
    fn warn_of_losses(&mut self, has_caught_up: bool) {
        let (losses, reads_backlog) = (&self.archive.counters.losses, !has_caught_up && self.tail != Some(0));
        let is_read = |pod_created, until| until >= *self.times.start() && self.is_in_namespace(pod_created, until);
        let unknown = losses.of_unknown_pods(&self.query.namespace).filter(|until| reads_backlog && is_read(0, *until));
        // Lines that are deleted later have been sent, or their cursor reports them.
        let is_new = |loss: &Loss| loss.cause != Cause::Deleted && loss.recorded_at >= self.arrived_at;
        let known = losses.matching(&|loss| {
            (reads_backlog || is_new(loss))
                && self.selects(&loss.metadata)
                && is_read(loss.metadata.created, loss.until)
        });
        let time = |until: i64| jiff::Timestamp::from_second(until / SECOND + 1).unwrap_or_default();
        for Loss { metadata, cause, until, .. } in known {
            let what = match cause {
                Cause::Deleted => "were deleted to make room",
                Cause::NotCollected => "may be missing: a file was deleted before it was collected",
                Cause::NotWritten => "are missing: the log says where and why",
                Cause::NotSynced => "may be missing: the node went down before they were on its disk",
                Cause::DiskFull => "may be missing: the runtime's disk was full",
            };
            self.warn_once(&format!("{}/{}", metadata.pod, metadata.name), &format!("before {} {what}", time(until)));
        }
        if let Some(until) = unknown {
            self.warn_once("any pod", &format!("before {} may be missing", time(until)));
        }
    }

    fn add_cursor(&mut self, stream: Arc<Stream>) {
        let is_behind = (0..COLLECTED_PIECES_MAX).all(|_| stream.collect(&self.archive.counters)) && !self.query.follow;
        let failure = stream.failure().map(|error| format!("cannot be collected: {error}"));
        if let Some(problem) = failure.or(is_behind.then(|| "are still being collected".to_owned())) {
            self.warn_once(&format!("{}/{}", stream.metadata.pod, stream.metadata.name), &problem);
        }
        // A client resumes at this time. That of a tail must not bring back the lines that the tail has left out.
        if self.tail.is_none() {
            self.round_began = self.round_began.min(Some(stream.uncollected_since()));
        }
        let (index, end) = (self.cursors.len(), stream.end());
        let start = self.ends.insert(stream.id.clone(), end).unwrap_or_else(|| stream.start());
        if start < end && self.tail != Some(0) {
            self.backwards.extend(self.tail.map(|_| index));
            self.order.push(Reverse((i64::MIN, index)));
            self.cursors.push(Cursor { stream, next: self.tail.map_or(start, |_| end), end, ready: VecDeque::new() });
        }
    }

    /// Moves a cursor back by one piece, and raises the earliest time to that of the tail's first line so far.
    fn step_back(&mut self, index: usize) {
        let Cursor { ref stream, next, .. } = self.cursors[index];
        let (start, tail) = (stream.start(), self.tail.unwrap_or_default());
        // Reading forwards reports the error.
        let piece =
            stream.read(next - 1, &self.times).unwrap_or(Piece { numbers: start..next, content: Content::Damaged });
        let mut is_before = false;
        if let Content::Lines(lines) = &piece.content {
            for (_, line) in (piece.numbers.start..next).zip(lines.iter()) {
                is_before |= line.time < *self.times.start();
                self.latest.extend(self.matches(stream, &line).then_some(Reverse(line.time)));
                if self.latest.len() > tail {
                    self.latest.pop();
                }
            }
        }
        if let Some(Reverse(first)) = self.latest.peek().filter(|_| self.latest.len() == tail) {
            self.times = *first..=*self.times.end();
        }
        self.cursors[index].next = piece.numbers.start.max(start);
        self.backwards.extend((piece.numbers.start > start && !is_before).then_some(index));
    }

    /// Reads one piece. Returns the time of the cursor's next match if it has found one. A cursor that is not yet `is_due` keeps
    /// no lines, so that memory does not grow with the number of past pods.
    fn read_ahead(&mut self, index: usize, is_due: bool) -> Option<i64> {
        let Cursor { ref stream, next, end, .. } = self.cursors[index];
        let stream = stream.clone();
        let (resume, problem) = match stream.read(next, &self.times) {
            Ok(Piece { numbers, content: Content::Lines(lines) }) => {
                let (mut resume, mut first, mut ready) = (numbers.end, None, VecDeque::new());
                let mut quota = if is_due { READ_AHEAD_BYTES / (self.reading_ahead + 1) } else { 0 };
                for (number, line) in (numbers.start..end)
                    .zip(lines.iter())
                    .filter(|(number, line)| *number >= next && self.matches(&stream, line))
                {
                    first.get_or_insert(line.time);
                    if quota == 0 {
                        resume = number;
                        break;
                    }
                    let encoded = encode(&frame(&stream, number, &line));
                    quota = quota.saturating_sub(encoded.len());
                    ready.push_back((line.time, encoded));
                }
                self.reading_ahead += usize::from(!ready.is_empty());
                self.cursors[index] = Cursor { stream, next: resume, end, ready };
                return first;
            }
            Ok(Piece { numbers, content: Content::Absent }) => {
                (numbers.end, (next < stream.start()).then(|| "were deleted before they were read".to_owned()))
            }
            Ok(Piece { numbers, content: Content::Damaged }) => {
                self.archive.counters.errors.fetch_add(1, Relaxed);
                (numbers.end, Some("are in a damaged block".to_owned()))
            }
            Err(error) => (end, Some(format!("cannot be read: {error}"))),
        };
        if let Some(problem) = problem {
            let (pod, container, count) = (&stream.metadata.pod, &stream.metadata.name, resume - next);
            self.output.extend(encode(&Frame::Warning(format!("{count} lines of {pod}/{container} {problem}"))));
        }
        self.cursors[index].next = resume;
        None
    }

    fn step_forward(&mut self, time: i64, index: usize) {
        let cursor = &mut self.cursors[index];
        let next_time = if let Some((_, encoded)) = cursor.ready.pop_front() {
            self.output.extend(encoded);
            if cursor.ready.is_empty() {
                (self.reading_ahead, cursor.ready) = (self.reading_ahead - 1, VecDeque::new());
            }
            cursor.ready.front().map(|(time, _)| *time)
        } else if cursor.next < cursor.end {
            self.read_ahead(index, time > i64::MIN)
        } else {
            return;
        };
        self.order.push(Reverse((next_time.map_or(time, |next| next.max(i64::MIN + 1)), index)));
    }

    /// If this turn has ended the round, returns a time that no unsent line is before.
    fn turn(&mut self, has_caught_up: bool) -> Option<i64> {
        let begun = Instant::now();
        if self.round_began.is_none() {
            self.begin_round();
            if !has_caught_up {
                self.warn_of_unreadable_logs();
            }
            let has_new = self.uncollected.iter().any(|stream| !self.ends.contains_key(&stream.id));
            let age_max = if has_new { NEW_STREAMS_AGE_MAX } else { REQUEST_AGE_MAX };
            if has_caught_up && self.authorized_at.elapsed() >= age_max {
                self.is_expired = true;
                return None;
            }
        }
        while self.output.len() < TURN_BYTES && begun.elapsed() < TURN_TIME {
            if let Some(stream) = self.uncollected.pop() {
                self.add_cursor(stream);
            } else if let Some(index) = self.backwards.pop() {
                self.step_back(index);
            } else if let Some(Reverse((time, index))) = self.order.pop() {
                self.step_forward(time, index);
            } else {
                self.warn_of_losses(has_caught_up);
                (self.tail, self.cursors, self.latest) = Default::default();
                return self.round_began.take();
            }
        }
        None
    }
}

/// The next bytes of the response, and the search unless they are the last.
async fn next_chunk(mut search: Box<Search>, mut has_caught_up: bool) -> (Vec<u8>, Option<(Box<Search>, bool)>) {
    let begun = Instant::now();
    while search.output.is_empty() {
        if has_caught_up && search.round_began.is_none() {
            tokio::time::sleep(FOLLOW_PERIOD).await;
        }
        let permit = search.archive.searches.threads.clone().acquire_owned().await;
        let (ended, returned, _) = blocking(move || (search.turn(has_caught_up), search, permit)).await;
        search = returned;
        if search.is_expired {
            return (encode(&Frame::Expired), None);
        }
        if begun.elapsed() >= HEARTBEAT || ended.is_some() && !(has_caught_up && search.output.is_empty()) {
            search.output.extend(encode(&ended.map_or(Frame::Searching, Frame::CaughtUp)));
        }
        has_caught_up |= ended.is_some();
    }
    (std::mem::take(&mut search.output), (search.query.follow || !has_caught_up).then_some((search, has_caught_up)))
}

/// The response to a request for the logs of `pod`, or of `*`. Without an archive it has no lines.
///
/// # Errors
/// If the parameters are invalid, or there are too many queries.
pub fn search(
    archive: Option<Arc<Archive>>,
    namespace: &str,
    pod: &str,
    parameters: &str,
) -> Result<BoxStream<'static, Vec<u8>>, String> {
    let query = Arc::new(Query::from_request(namespace, pod, parameters)?);
    let (selector, pattern) = query.compile()?;
    let Some(archive) = archive else {
        let beat = |count: usize| async move {
            tokio::time::sleep(if count == 0 { Duration::ZERO } else { HEARTBEAT }).await;
            encode(&Frame::CaughtUp(now()))
        };
        return Ok(futures::stream::iter(0..if query.follow { usize::MAX } else { 1 }).then(beat).boxed());
    };
    archive.searches.admit(&query)?;
    let search = Box::new(Search {
        archive,
        authorized_at: tokio::time::Instant::now(),
        is_expired: false,
        selector,
        pattern,
        times: 0..=0,
        tail: query.tail,
        query,
        ends: HashMap::new(),
        round_began: None,
        cursors: Vec::new(),
        uncollected: Vec::new(),
        backwards: Vec::new(),
        latest: BinaryHeap::new(),
        order: BinaryHeap::new(),
        reading_ahead: 0,
        warned: HashSet::new(),
        arrived_at: now(),
        output: Vec::new(),
    });
    let next = |state: Option<(Box<Search>, bool)>| async move {
        let (search, has_caught_up) = state?;
        Some(next_chunk(search, has_caught_up).await)
    };
    Ok(futures::stream::unfold(Some((search, false)), next).boxed())
}
