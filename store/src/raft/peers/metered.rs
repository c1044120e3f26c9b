//! Calls between members, counted where they pass: bytes each way, failures, and whether the other end is there.
//!
//! [`Called`] wraps the way to a peer, [`Serving`] a service for peers. Both count what their messages take on the wire
//! before compression and framing of HTTP/2, as etcd counts its messages. A call that is given up before it was answered
//! has failed.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{Request, Response};
use http_body::{Frame, SizeHint};
use prometheus::IntCounter;
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::Service;

use super::contact::{Contact, Contacts};
use super::hello;
use super::hello::Caller;
use super::line::Line;
use crate::base::net::fabric::Failure;

/// The way to one peer, at the URL that its contact has selected.
#[derive(Clone)]
pub(crate) struct Called {
    /// One per URL; not empty.
    ways: Vec<Line>,
    /// Replaces them when the member's URLs are updated: openraft keeps its clients.
    updates: watch::Receiver<Vec<Line>>,
    /// The one that was last polled for readiness.
    url: usize,
    contact: Arc<Contact>,
}

impl Called {
    pub(super) fn new(mut updates: watch::Receiver<Vec<Line>>, contact: Arc<Contact>) -> Called {
        let ways = updates.borrow_and_update().clone();
        Called { ways, updates, url: 0, contact }
    }
}

impl Service<Request<Body>> for Called {
    type Response = Response<Body>;
    type Error = Failure;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Failure>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        if self.updates.has_changed().unwrap_or(false) {
            self.ways = self.updates.borrow_and_update().clone();
        }
        self.url = self.contact.url() % self.ways.len();
        let ready = ready!(self.ways[self.url].way.poll_ready(cx));
        if ready.is_err() {
            failed(&self.contact, self.ways.len());
            self.contact.is_lost();
        }
        Poll::Ready(ready)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        hello::put_version(request.headers_mut());
        let (contact, urls) = (Arc::clone(&self.contact), self.ways.len());
        let sent = contact.sent_bytes.clone();
        let answer = self.ways[self.url].call(request.map(|body| Counted::wrap(body, sent, None)));
        Box::pin(async move {
            let mut unanswered = Unanswered(Some(&contact), urls);
            let answer = answer.await;
            unanswered.0 = None;
            match answer {
                Ok(response) => {
                    contact.answered();
                    contact.set_version(hello::version(response.headers()));
                    if response.headers().contains_key(hello::REMOVED_KEY) {
                        contact.removed.cancel();
                    }
                    let received = contact.received_bytes.clone();
                    Ok(response.map(|body| Counted::wrap(body, received, Some(Arc::clone(&contact)))))
                }
                Err(error) => {
                    failed(&contact, urls);
                    contact.is_lost();
                    Err(error)
                }
            }
        })
    }
}

/// Counts a failed call to a peer that has so many URLs.
fn failed(contact: &Contact, urls: usize) {
    contact.sent_failures.inc();
    if urls > 1 {
        contact.probe_now.notify_one();
    }
}

/// Dropped while it holds the way to the peer, the call was given up.
struct Unanswered<'a>(Option<&'a Contact>, usize);

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        if let Some(contact) = self.0 {
            failed(contact, self.1);
        }
    }
}

/// A service that peers call.
#[derive(Clone)]
pub(crate) struct Serving<S> {
    service: S,
    contacts: Contacts,
}

impl<S> Serving<S> {
    pub(crate) fn new(service: S, contacts: Contacts) -> Serving<S> {
        Serving { service, contacts }
    }
}

impl<S: NamedService> NamedService for Serving<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for Serving<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let Some(contact) = request.extensions().get().map(|Caller(id)| self.contacts.to(*id)) else {
            return Box::pin(self.service.call(request));
        };
        contact.set_version(hello::version(request.headers()));
        let received = contact.received_bytes.clone();
        let broken = Some(Arc::clone(&contact));
        let answer = self.service.call(request.map(|body| Counted::wrap(body, received, broken)));
        Box::pin(async move {
            let sent = contact.sent_bytes.clone();
            let mut response = answer.await?;
            hello::put_version(response.headers_mut());
            Ok(response.map(|body| Counted::wrap(body, sent, None)))
        })
    }
}

/// A body whose bytes are counted.
struct Counted {
    body: Body,
    bytes: IntCounter,
    /// Whose failure it is when the body breaks off.
    from: Option<Arc<Contact>>,
}

impl Counted {
    fn wrap(body: Body, bytes: IntCounter, from: Option<Arc<Contact>>) -> Body {
        Body::new(Counted { body, bytes, from })
    }
}

impl http_body::Body for Counted {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        match &frame {
            Some(Ok(frame)) => {
                if let Some(data) = frame.data_ref() {
                    self.bytes.inc_by(data.len() as u64);
                }
            }
            Some(Err(_)) => {
                if let Some(from) = self.from.take() {
                    from.received_failures.inc();
                    from.is_lost();
                }
            }
            None => {}
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
