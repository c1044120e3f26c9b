//! Watches: a swarm that opens at revisions around the present one, and a scribe for each member that follows everything.
//!
//! Every response is recorded as it came. A watch that breaks goes on as a new one that says which it resumes. The scribes
//! watch the whole store from its first revision: they settle what clients do not know, and show that a member's watch goes
//! on over whatever is done to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use fairlead_etcd_client::{Channel, ConnectOptions, Error};
use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_task::SpawnBoxed as _;
use pb::watch_client::WatchClient;
use pb::watch_create_request::FilterType;
use pb::watch_request::RequestUnion;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status, Streaming};

use super::{Scope, Seat, Standing, Worker, wire};
use crate::history::{Batch, Canceled, CloseCause, Closed, Created, Open, Progress, Range, Request, WatchStep};
use crate::record::Recorder;

/// How long a server may take to say that a watch exists (etcd's robustness tests: 500 ms).
const CREATED_WITHIN: Duration = Duration::from_millis(500);
/// The limit on an external store, which may be far away, and where a late watch counts as a failure.
const EXTERNAL_CREATED_WITHIN: Duration = Duration::from_secs(2);
/// A scribe has to have one on a member that is slow, too.
const SCRIBE_CREATED_WITHIN: Duration = Duration::from_secs(5);
/// Between two tries of a scribe.
const SCRIBE_PAUSE: Duration = Duration::from_millis(200);
/// Requests of one stream that the connection has not taken yet.
const REQUESTS_BUFFERED_MAX: usize = 8;
/// How far around the present revision a watch begins (etcd's robustness tests).
const AROUND: u64 = 100;
/// How long a watch of the swarm is followed.
const FOLLOW_MS: (u64, u64) = (300, 6_000);
/// How long a watch is followed that only wants to see where it begins.
const LOOK: Duration = Duration::from_millis(100);
/// Shorter than the time that a single member needs to elect itself.
const REOPEN_PAUSE: Duration = Duration::from_millis(5);
/// Prefixes that traffic writes to; the empty one is everything.
const PREFIXES: [&str; 7] = ["r/", "c/", "list/", "l/", "t/", "/registry/pods/", ""];

/// A watch that exists at a server. Dropped before it has ended, it is recorded as closed by its client.
struct Following {
    recorder: Arc<Recorder>,
    number: u64,
    over: bool,
    requests: mpsc::Sender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
    fragment: bool,
    scope: Option<Arc<Scope>>,
}

/// How following a watch has ended.
enum Ended {
    /// The time is over; the watch is still there.
    Time,
    /// The server has given it up, the stream has ended.
    Gone { compacted: bool },
}

fn channel(seat: &Seat) -> Result<Channel, Error> {
    seat.channel(ConnectOptions { timeout: Duration::from_secs(1), ..ConnectOptions::default() })
}

fn create(open: &Open) -> pb::WatchRequest {
    let filters = [(open.no_put, FilterType::Noput), (open.no_delete, FilterType::Nodelete)];
    let create = pb::WatchCreateRequest {
        key: open.key.clone().into(),
        range_end: open.end.clone().unwrap_or_default().into(),
        start_revision: open.from,
        progress_notify: open.progress,
        prev_kv: open.previous,
        fragment: open.fragment,
        filters: filters.into_iter().filter(|(wanted, _)| *wanted).map(|(_, filter)| filter.into()).collect(),
        ..Default::default()
    };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

/// Opens a watch and records what comes of it; `None` when the server did not create it in time.
async fn open(
    recorder: &Arc<Recorder>,
    seat: &Seat,
    channel: Channel,
    mut open: Open,
    within: Duration,
) -> Option<Following> {
    let scope = seat.scope.clone();
    open.progress &= scope.as_ref().is_none_or(|scope| scope.progress);
    let within = if scope.is_some() { within.max(EXTERNAL_CREATED_WITHIN) } else { within };
    let mut sent = open.clone();
    if let Some(scope) = &scope {
        scope.range(&mut sent.key, &mut sent.end);
        scope.rate.acquire().await;
    }
    let number = recorder.watch_number();
    let (requests, outgoing) = mpsc::channel(REQUESTS_BUFFERED_MAX);
    requests.try_send(create(&sent)).expect("the channel is new and has room");
    let mut request = tonic::Request::new(ReceiverStream::new(outgoing));
    if open.require_leader {
        request.metadata_mut().insert("hasleader", tonic::metadata::MetadataValue::from_static("true"));
    }
    let fragment = open.fragment;
    recorder.watch(number, WatchStep::Open(open));
    let mut stub = WatchClient::<Channel>::new(channel).max_decoding_message_size(usize::MAX);
    let opening = async {
        let mut responses = stub.watch(request).await?.into_inner();
        let first = responses.message().await?;
        Ok::<_, Status>((responses, first))
    };
    match timeout(within, opening).await {
        Ok(Ok((responses, Some(first)))) => {
            let mut following =
                Following { recorder: Arc::clone(recorder), number, over: false, requests, responses, fragment, scope };
            if first.created {
                let revision = first.header.as_ref().map_or(0, |header| header.revision);
                recorder.watch(number, WatchStep::Created(Created { revision }));
            }
            // A refused watch is created and cancelled in one response.
            match first.canceled {
                true => {
                    canceled(recorder, number, &first);
                    following.over = true;
                    None
                }
                false => Some(following),
            }
        }
        Ok(Ok((_, None))) => closed(recorder, number, CloseCause::Server, "the stream has ended"),
        Ok(Err(status)) => closed(recorder, number, cause(&status), &status.to_string()),
        Err(_) => closed(recorder, number, CloseCause::Client, "not created in time"),
    }
}

fn closed<T>(recorder: &Recorder, number: u64, by: CloseCause, reason: &str) -> Option<T> {
    recorder.watch(number, WatchStep::Closed(Closed { by, reason: reason.to_owned() }));
    None
}

fn canceled(recorder: &Recorder, number: u64, response: &pb::WatchResponse) {
    let canceled = Canceled { compact_revision: response.compact_revision, reason: response.cancel_reason.clone() };
    recorder.watch(number, WatchStep::Canceled(canceled));
}

/// A status that the server sent has no source; the transport's have one.
fn cause(status: &Status) -> CloseCause {
    let by_transport = std::error::Error::source(status).is_some() || status.code() == Code::Unknown;
    if by_transport { CloseCause::Connection } else { CloseCause::Server }
}

impl Following {
    /// Records responses until `until`; tells `seen` of each revision up to which everything has come.
    async fn follow(&mut self, until: Instant, seen: impl FnMut(i64)) -> Ended {
        let ended = self.receive(until, seen).await;
        self.over = matches!(ended, Ended::Gone { .. });
        ended
    }

    async fn receive(&mut self, until: Instant, mut seen: impl FnMut(i64)) -> Ended {
        let recorder = &self.recorder;
        loop {
            let Ok(received) = timeout_at(until, self.responses.message()).await else { return Ended::Time };
            let response = match received {
                Ok(Some(response)) => response,
                Ok(None) => {
                    closed::<()>(recorder, self.number, CloseCause::Server, "the stream has ended");
                    return Ended::Gone { compacted: false };
                }
                Err(status) => {
                    closed::<()>(recorder, self.number, cause(&status), &status.to_string());
                    return Ended::Gone { compacted: false };
                }
            };
            let revision = response.header.as_ref().map_or(0, |header| header.revision);
            if response.canceled {
                canceled(recorder, self.number, &response);
                return Ended::Gone { compacted: response.compact_revision != 0 };
            }
            if response.events.is_empty() {
                if !response.created && !response.fragment {
                    recorder.watch(self.number, WatchStep::Progress(Progress { revision }));
                    seen(revision);
                }
                continue;
            }
            let last = response.events.last().and_then(|event| event.kv.as_ref()).map_or(0, |kv| kv.mod_revision);
            let mut events: Vec<_> = response.events.iter().map(wire::event).collect();
            if let Some(scope) = &self.scope {
                events.iter_mut().for_each(|event| scope.event(event));
            }
            let fragment = self.fragment && response.fragment;
            recorder.watch(self.number, WatchStep::Events(Batch { revision, fragment, events }));
            // What a fragment belongs to has not come whole yet.
            seen(if fragment { last - 1 } else { last });
        }
    }

    async fn ask_progress(&self) {
        match &self.scope {
            Some(scope) if !scope.progress => return,
            Some(scope) => scope.rate.acquire().await,
            None => {}
        }
        let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        // A full or closed channel: the stream is busy or over, which `follow` records.
        self.requests.try_send(pb::WatchRequest { request_union: Some(progress) }).unwrap_or_default();
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        if !self.over {
            closed::<()>(&self.recorder, self.number, CloseCause::Client, "");
        }
    }
}

fn pick_seat(worker: &mut Worker) -> Option<Seat> {
    let seats: Vec<&Seat> = worker.seats.iter().filter(|seat| seat.standing.has_clients()).collect();
    worker.random.pick(&seats).map(|seat| (*seat).clone())
}

/// The swarm's worker.
pub(super) async fn work(worker: &mut Worker) {
    loop {
        let Some(seat) = pick_seat(worker) else { return };
        let Ok(channel) = channel(&seat) else { return };
        let now = Request::Range(Range { key: "r/0".into(), serializable: true, ..Range::default() });
        let now = worker.session.ask(now).await.revision().unwrap_or(0);
        let mut open_as = draw(worker, seat.member, now);
        // A watch and up to two that go on for it.
        for _ in 0..3 {
            let Some(mut following) =
                open(&worker.recorder, &seat, channel.clone(), open_as.clone(), CREATED_WITHIN).await
            else {
                break;
            };
            let mut next = open_as.from;
            let time = Duration::from_millis(worker.random.between(FOLLOW_MS.0, FOLLOW_MS.1));
            let ended = swarm_follow(worker, &mut following, time, &mut next).await;
            let number = following.number;
            drop(following);
            if matches!(ended, Ended::Gone { compacted: true }) || next == 0 {
                break;
            }
            open_as = Open { from: next, resumes: Some(number), client: worker.recorder.client(), ..open_as };
        }
        worker.rest().await;
    }
}

/// Watches everything from a revision for a moment, at some member.
pub(super) async fn look_from(worker: &mut Worker, from: i64) {
    let Some(seat) = pick_seat(worker) else { return };
    let Ok(channel) = channel(&seat) else { return };
    let (client, member) = (worker.session.number(), seat.member);
    let everything = Open { client, member, key: "\0".to_owned(), end: Some("\0".to_owned()), from, ..Open::default() };
    if let Some(mut following) = open(&worker.recorder, &seat, channel, everything, CREATED_WITHIN).await {
        following.follow(Instant::now() + LOOK, |_| {}).await;
    }
}

/// Records a member's events of all keys, with previous values, from revision `from` until `to` is reached or `within` is over.
///
/// # Errors
/// When the member's URL cannot be used.
pub(super) async fn replay(
    recorder: &Arc<Recorder>,
    seat: &Seat,
    from: i64,
    to: i64,
    within: Duration,
) -> Result<(), Error> {
    let (client, member, key, end) = (recorder.client(), seat.member, "\0".to_owned(), Some("\0".to_owned()));
    let everything = Open { client, member, key, end, from, previous: true, ..Open::default() };
    let Some(mut following) = open(recorder, seat, channel(seat)?, everything, within).await else { return Ok(()) };
    let (until, mut reached) = (Instant::now() + within, 0);
    while reached < to && Instant::now() < until {
        if let Ended::Gone { .. } = following.follow(Instant::now() + LOOK, |seen| reached = reached.max(seen)).await {
            break;
        }
        following.ask_progress().await;
    }
    Ok(())
}

/// Opens watches of a key that require a leader, as etcdctl's do, until one has an event. Returns how many it opened.
///
/// # Errors
/// When the member's URL cannot be used.
pub(crate) async fn first_event(recorder: &Arc<Recorder>, seat: &Seat, key: &str) -> Result<u64, Error> {
    let (channel, member, mut opened) = (channel(seat)?, seat.member, 0);
    loop {
        let watch =
            Open { client: recorder.client(), member, key: key.to_owned(), require_leader: true, ..Open::default() };
        opened += 1;
        if let Some(mut following) = open(recorder, seat, channel.clone(), watch, Duration::MAX).await {
            let mut has_event = false;
            while let Ended::Time = following.follow(Instant::now() + LOOK, |_| has_event = true).await {
                if has_event {
                    return Ok(opened);
                }
            }
        }
        tokio::time::sleep(REOPEN_PAUSE).await;
    }
}

/// Watches a key that is never written, and requests progress if the scope allows that. Returns whether both were served.
pub(super) async fn idle(recorder: &Arc<Recorder>, seat: &Seat) -> bool {
    let Ok(channel) = channel(seat) else { return false };
    let watch = Open { client: recorder.client(), member: seat.member, key: "idle/".to_owned(), ..Open::default() };
    let Some(mut following) = open(recorder, seat, channel, watch, CREATED_WITHIN).await else { return false };
    let mut is_served = seat.scope.as_ref().is_some_and(|scope| !scope.progress);
    let until = Instant::now() + EXTERNAL_CREATED_WITHIN;
    while !is_served && !following.over && Instant::now() < until {
        following.ask_progress().await;
        following.follow(Instant::now() + LOOK, |_| is_served = true).await;
    }
    is_served
}

/// Follows for `time`, asking for progress now and then.
async fn swarm_follow(worker: &mut Worker, following: &mut Following, time: Duration, next: &mut i64) -> Ended {
    let until = Instant::now() + time;
    let asks = worker.random.chance(300);
    loop {
        let step = if asks { (Instant::now() + Duration::from_millis(50)).min(until) } else { until };
        let ended = following.follow(step, |revision| *next = (*next).max(revision + 1)).await;
        if matches!(ended, Ended::Gone { .. }) || Instant::now() >= until {
            return ended;
        }
        following.ask_progress().await;
    }
}

fn draw(worker: &mut Worker, member: u64, now: i64) -> Open {
    let random = &mut worker.random;
    let prefix = *random.pick(&PREFIXES).expect("there are prefixes");
    let around = i64::try_from(random.below(2 * AROUND + 1)).unwrap_or(0) - i64::try_from(AROUND).unwrap_or(0);
    let (key, end) = match prefix {
        "" => ("\0".to_owned(), "\0".to_owned()),
        prefix => (prefix.to_owned(), format!("{}{}", &prefix[..prefix.len() - 1], '0')),
    };
    let filtered = random.below(20);
    Open {
        client: worker.session.number(),
        member,
        key,
        end: Some(end),
        from: if now == 0 || random.chance(300) { 0 } else { (now + around).max(1) },
        previous: random.chance(500),
        fragment: random.chance(300),
        progress: random.chance(300),
        require_leader: random.chance(500),
        no_put: filtered == 0,
        no_delete: filtered == 1,
        resumes: None,
    }
}

/// How far a scribe has come.
#[derive(Debug)]
pub(crate) struct Scribe {
    /// Its member.
    pub(crate) member: u64,
    standing: Standing,
    revision: watch::Receiver<i64>,
}

/// The start and the end of a range.
type Keys = (&'static str, &'static str);

/// A scribe for each member.
#[derive(Debug)]
pub(crate) struct Scribes {
    pub(crate) each: Vec<Scribe>,
    stop: CancellationToken,
    tasks: JoinSet<()>,
}

impl Scribes {
    /// Starts one for each member.
    ///
    /// # Errors
    /// When a member's URL cannot be used.
    pub(crate) fn start(recorder: &Arc<Recorder>, seats: &[Seat]) -> Result<Scribes, Error> {
        Scribes::start_on(("\0", "\0"), recorder, seats)
    }

    /// The same for a range of keys.
    pub(crate) fn start_on(keys: Keys, recorder: &Arc<Recorder>, seats: &[Seat]) -> Result<Scribes, Error> {
        let mut scribes = Scribes { each: Vec::new(), stop: CancellationToken::new(), tasks: JoinSet::new() };
        for seat in seats {
            let (sender, revision) = watch::channel(0);
            scribes.each.push(Scribe { member: seat.member, standing: seat.standing.clone(), revision });
            let (recorder, seat, channel, stop) =
                (Arc::clone(recorder), seat.clone(), channel(seat)?, scribes.stop.clone());
            scribes.tasks.spawn_boxed(async move {
                // `None`: it was stopped, which is how it ends.
                stop.run_until_cancelled(write_down(keys, &recorder, &seat, channel, &sender))
                    .await
                    .unwrap_or_default();
            });
        }
        Ok(scribes)
    }

    /// Waits until all have come to `revision`; those that have not within `limit`.
    pub(crate) async fn reach(&mut self, revision: i64, limit: Duration) -> Vec<u64> {
        let until = Instant::now() + limit;
        let mut late = Vec::new();
        for scribe in self.each.iter_mut().filter(|scribe| scribe.standing.is_voter()) {
            let reached = timeout_at(until, scribe.revision.wait_for(|seen| *seen >= revision)).await;
            if !matches!(reached, Ok(Ok(_))) {
                late.push(scribe.member);
            }
        }
        late
    }

    pub(crate) async fn stop(mut self) {
        self.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
    }
}

async fn write_down(keys: Keys, recorder: &Arc<Recorder>, seat: &Seat, channel: Channel, seen: &watch::Sender<i64>) {
    let first = seat.scope.as_ref().map_or(1, |scope| scope.start_revision + 1);
    let (next, mut resumes, mut compacted) = (AtomicI64::new(first), None, false);
    loop {
        seat.standing.until_it_has_clients().await;
        let open_as = Open {
            client: recorder.client(),
            member: seat.member,
            key: keys.0.to_owned(),
            end: Some(keys.1.to_owned()),
            // Behind a compaction that it has missed, it begins anew at the present.
            from: if compacted { 0 } else { next.load(Ordering::Relaxed) },
            progress: true,
            resumes: resumes.filter(|_| !compacted),
            ..Open::default()
        };
        compacted = false;
        if let Some(mut following) = open(recorder, seat, channel.clone(), open_as, SCRIBE_CREATED_WITHIN).await {
            let for_ever = Instant::now() + Duration::from_secs(24 * 60 * 60);
            let ended = following.follow(for_ever, |revision| {
                next.fetch_max(revision + 1, Ordering::Relaxed);
                seen.send_if_modified(|seen| std::mem::replace(seen, revision.max(*seen)) < revision);
            });
            if let Ended::Gone { compacted: gone } = ended.await {
                compacted = gone;
            }
            resumes = Some(following.number);
        }
        tokio::time::sleep(SCRIBE_PAUSE).await;
    }
}
