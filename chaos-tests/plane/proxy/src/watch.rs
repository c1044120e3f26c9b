//! Watch streams: each event is decoded, recorded, and delivered as the rules allow.
//!
//! Events keep their order unless a rule reorders them: whatever follows a withheld or delayed event waits behind it.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use fairlead_api::body::Form;
use fairlead_api::media;
use fairlead_plane_history::{Content, Side, Watch, WatchStep};
use http::Response;
use http::header::CONTENT_TYPE;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

use crate::content::content_digest;
use crate::exchange::{Body, Exchange};
use crate::frames::{self, Frames};
use crate::injected::Active;
use crate::record;
use crate::rule::{Action, Candidate, EventType, Failure};

/// With this much held back, the apiserver's stream is no longer read.
const QUEUED_BYTES_MAX: usize = 16 << 20;

type Sender = mpsc::Sender<io::Result<Frame<Bytes>>>;

/// Something for the client.
#[derive(Clone)]
enum Output {
    Event(Bytes, WatchStep),
    End,
    Reset,
}

impl Output {
    fn step(&self) -> WatchStep {
        match self {
            Output::Event(_, step) => step.clone(),
            Output::End | Output::Reset => WatchStep::End,
        }
    }

    fn len(&self) -> usize {
        if let Output::Event(bytes, _) = self { bytes.len() } else { 0 }
    }
}

/// What a queued output waits for.
#[derive(Clone)]
enum Gate {
    Open,
    Time(Instant),
    Release(Arc<Active>),
}

/// The stream has ended for the client, and that is recorded.
struct Finished;

struct Pump<'a> {
    exchange: &'a Exchange,
    form: Form,
    sender: Sender,
    queue: VecDeque<(Gate, Output)>,
    queued_bytes: usize,
    /// An event that waits to be overtaken.
    overtaken: Option<(Arc<Active>, Output)>,
    server_ended: bool,
    /// Of the event that was received last. The apiserver's side of an event is recorded before the next one is read.
    content: Content,
}

/// The response for the client, and the future that feeds its body.
pub(crate) fn intercept(
    exchange: &Exchange,
    response: Response<Incoming>,
) -> (Response<Body>, impl Future<Output = ()> + Send) {
    let media_type = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let form = media::content_type(media_type, &[Form::Json, Form::Protobuf]);
    let (parts, body) = response.into_parts();
    let Some(form) = form else {
        return (Response::from_parts(parts, body.map_err(io::Error::other).boxed()), pump(None));
    };
    let (sender, receiver) = mpsc::channel(1);
    let state = Pump {
        exchange,
        form,
        sender,
        queue: VecDeque::new(),
        queued_bytes: 0,
        overtaken: None,
        server_ended: false,
        content: Content::default(),
    };
    (Response::from_parts(parts, StreamBody::new(ReceiverStream::new(receiver)).boxed()), pump(Some((state, body))))
}

/// A stream in another encoding, such as CBOR, has no pump and passes through.
async fn pump(stream: Option<(Pump<'_>, Incoming)>) {
    let Some((mut pump, mut body)) = stream else { return };
    let mut frames = Frames::new(pump.form);
    while pump.step(&mut body, &mut frames).await.is_ok() {}
}

async fn opened(gate: Option<Gate>) {
    match gate {
        None => std::future::pending().await,
        Some(Gate::Open) => {}
        Some(Gate::Time(instant)) => tokio::time::sleep_until(instant).await,
        Some(Gate::Release(rule)) => rule.ended().await,
    }
}

impl Pump<'_> {
    async fn step(&mut self, body: &mut Incoming, frames: &mut Frames) -> Result<(), Finished> {
        let front = self.queue.front().map(|(gate, _)| gate.clone());
        let overtaken = self.overtaken.as_ref().map(|(rule, _)| Gate::Release(rule.clone()));
        tokio::select! {
            biased;
            () = self.sender.closed() => Err(self.abandon()),
            () = opened(front) => self.deliver_front().await,
            () = opened(overtaken) => {
                self.queue_overtaken();
                Ok(())
            }
            chunk = body.frame(), if !self.server_ended && self.queued_bytes < QUEUED_BYTES_MAX => match chunk {
                None => self.pass(Output::End).await,
                Some(Err(_)) => self.pass(Output::Reset).await,
                Some(Ok(chunk)) => {
                    frames.push(&chunk.into_data().unwrap_or_default());
                    loop {
                        match frames.next() {
                            Ok(Some(frame)) => self.receive(frame).await?,
                            Ok(None) => return Ok(()),
                            Err(_) => {
                                self.record(WatchStep::Undecodable, Side::Server);
                                return self.pass(Output::Reset).await;
                            }
                        }
                    }
                }
            },
        }
    }

    fn record(&self, step: WatchStep, side: Side) {
        let is_received = side.is_sent() && matches!(step, WatchStep::Event(..) | WatchStep::Error { .. });
        let content = if is_received { &self.content } else { &Content::default() };
        self.exchange.connection.route.shared.record(Watch { id: self.exchange.id, side, step }, content);
    }

    /// The proxy or the client ends the stream, so it ends on the apiserver's side too.
    fn abandon(&self) -> Finished {
        self.record(WatchStep::End, if self.server_ended { Side::Client } else { Side::Both });
        Finished
    }

    fn enqueue(&mut self, gate: Gate, output: Output) {
        self.queued_bytes += output.len();
        self.queue.push_back((gate, output));
    }

    fn enqueue_error(&mut self, failure: Failure) {
        let status = failure.status(&self.exchange.info);
        self.enqueue(Gate::Open, Output::Event(frames::error_event(self.form, &status), record::error_step(&status)));
        self.enqueue(Gate::Open, Output::End);
    }

    fn queue_overtaken(&mut self) {
        if let Some((_, output)) = self.overtaken.take() {
            self.enqueue(Gate::Open, output);
        }
    }

    async fn deliver_front(&mut self) -> Result<(), Finished> {
        let Some((gate, output)) = self.queue.pop_front() else { return Ok(()) };
        self.queued_bytes -= output.len();
        if matches!(gate, Gate::Release(rule) if rule.is_discarded()) {
            (self.queue, self.queued_bytes) = (VecDeque::new(), 0);
            self.enqueue_error(Failure::Gone);
            return Ok(());
        }
        self.deliver(output, Side::Client).await
    }

    async fn deliver(&self, output: Output, side: Side) -> Result<(), Finished> {
        let route = &self.exchange.connection.route;
        route.shared.rules.connected(&route.client).await;
        let Ok(slot) = self.sender.reserve().await else { return Err(self.abandon()) };
        match output {
            Output::Event(bytes, step) => {
                self.record(step, side);
                slot.send(Ok(Frame::data(bytes)));
                Ok(())
            }
            Output::End => Err(self.abandon()),
            Output::Reset => {
                let finished = self.abandon();
                slot.send(Err(io::Error::other("the watch stream was reset")));
                Err(finished)
            }
        }
    }

    /// Passes on what the apiserver sent, behind all that is waiting.
    async fn pass(&mut self, output: Output) -> Result<(), Finished> {
        self.queue_overtaken();
        if self.queue.is_empty() {
            return self.deliver(output, Side::Both).await;
        }
        self.record(output.step(), Side::Server);
        self.server_ended = !matches!(output, Output::Event(..));
        self.enqueue(Gate::Open, output);
        Ok(())
    }

    async fn receive(&mut self, frame: Bytes) -> Result<(), Finished> {
        let Some((event, object)) = frames::decode_event(self.form, &frame) else {
            return self.pass(Output::Event(frame, WatchStep::Undecodable)).await;
        };
        let step = record::watch_step(event, &object);
        self.content = match step {
            WatchStep::Error { .. } => record::error_content(&object),
            _ => Content::from_iter([content_digest(&object)]),
        };
        let output = Output::Event(frame, step.clone());
        if let (WatchStep::Event(..), Some((rule, _))) = (&step, &self.overtaken) {
            rule.count_effect();
            self.record(step, Side::Server);
            self.enqueue(Gate::Open, output);
            self.queue_overtaken();
            return Ok(());
        }
        let route = &self.exchange.connection.route;
        let (namespace, name) = (object.namespace(), object.name());
        let candidate = Candidate { namespace, name, event: Some(event), ..self.exchange.candidate() };
        let Some(rule) = route.shared.rules.select(candidate, |action| acts_on(action, &step)) else {
            return self.pass(output).await;
        };
        self.queue_overtaken();
        self.record(step, Side::Server);
        self.apply(rule, event, output);
        Ok(())
    }

    fn apply(&mut self, rule: Arc<Active>, event: EventType, output: Output) {
        match rule.action() {
            Action::ReorderEvents => {
                self.overtaken = Some((rule, output));
                return;
            }
            // The effect of a stale cache is a stale list, or a change that is withheld.
            Action::StaleCache { .. } if event == EventType::Bookmark => {
                return self.enqueue(Gate::Release(rule), output);
            }
            Action::WithholdEvents | Action::WithholdInitialEventsEnd | Action::StaleCache { .. } => {
                self.enqueue(Gate::Release(rule.clone()), output);
            }
            Action::DelayEvents(delay) => self.enqueue(Gate::Time(Instant::now() + delay), output),
            Action::DuplicateEvents => {
                self.enqueue(Gate::Open, output.clone());
                self.enqueue(Gate::Open, output);
            }
            Action::CorruptEvents => {
                self.enqueue(
                    Gate::Open,
                    Output::Event(frames::corrupt_event(self.form, event), WatchStep::Undecodable),
                );
            }
            Action::ErrorEvent(failure) => self.enqueue_error(failure),
            Action::HalfOpenWatch => self.enqueue(Gate::Release(rule.clone()), Output::Reset),
            Action::CloseWatch => self.enqueue(Gate::Open, Output::Reset),
            // Dropped.
            _ => {}
        }
        rule.count_effect();
    }
}

fn acts_on(action: Action, step: &WatchStep) -> bool {
    let (rv, is_change, ends_initial_events) = match step {
        WatchStep::Event(_, item) => (item.rv, true, false),
        WatchStep::Bookmark { rv, initial_events_end } => (*rv, false, *initial_events_end),
        _ => return false,
    };
    match action {
        Action::DropEvents
        | Action::WithholdEvents
        | Action::DelayEvents(_)
        | Action::DuplicateEvents
        | Action::ReorderEvents
        | Action::CorruptEvents => is_change,
        Action::ErrorEvent(_) | Action::HalfOpenWatch | Action::CloseWatch => true,
        Action::DropBookmarks => !is_change && !ends_initial_events,
        Action::WithholdInitialEventsEnd => ends_initial_events,
        Action::StaleCache { revision } => rv > revision,
        _ => false,
    }
}
