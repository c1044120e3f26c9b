//! A way to a peer on which a streaming call cannot outlast its caller.
//!
//! When a caller drops its response, hyper keeps the request's stream, task and buffers until the peer has read what is left.
//! A peer whose disk hangs never does, and still responds to pings. So the connection is closed if that takes too long.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tonic::body::Body;
use tonic::transport::Channel;
use tower::Service as _;

use super::client::Dial;
use super::way::Way;
use crate::base::config::Url;
use crate::base::net::fabric::Failure;
use crate::base::net::{Connector, Hangup};

/// How long the transport may keep the request of a call that has ended.
const LINGER_MAX: Duration = Duration::from_secs(5);

/// Makes a line to a peer URL, lazily.
pub(super) type DialLine = Arc<dyn Fn(&str) -> Line + Send + Sync>;

/// Makes the lines that carry streams.
#[derive(Clone)]
pub(crate) struct Dials {
    /// For appends and read rounds.
    pub(super) streams: DialLine,
    pub(super) snapshots: DialLine,
}

impl Dials {
    /// Lines over sockets.
    pub(crate) fn over(connector: &Connector) -> Self {
        let dial = |open: fn(&Connector, &Url) -> (Channel, Hangup)| -> DialLine {
            let connector = connector.clone();
            Arc::new(move |url| {
                // Every URL in the membership was checked before it got there; one that is none is never reached.
                let (channel, hangup) = open(&connector, &Url::parse(url).unwrap_or_else(|_| Url::localhost(0)));
                Line { way: Way::Connection(channel), hangup: Some(hangup) }
            })
        };
        Self { streams: dial(Connector::stream_channel), snapshots: dial(Connector::snapshot_channel) }
    }

    /// Lines that cannot be closed.
    pub(crate) fn of(dial: &Dial) -> Self {
        let dial = Arc::clone(dial);
        let streams: DialLine = Arc::new(move |url| Line::from(dial(url)));
        Self { snapshots: Arc::clone(&streams), streams }
    }

    /// For unary calls, which hyper resets by itself.
    pub(crate) fn unary(&self) -> Dial {
        let streams = Arc::clone(&self.streams);
        Arc::new(move |url| streams(url).way)
    }
}

/// A way, and what closes its connection. Clones share both.
#[derive(Clone)]
pub(super) struct Line {
    pub(super) way: Way,
    hangup: Option<Hangup>,
}

impl From<Way> for Line {
    fn from(way: Way) -> Self {
        Self { way, hangup: None }
    }
}

impl Line {
    /// Call once the way is ready.
    pub(super) fn call(&mut self, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Failure>> {
        let Some(hangup) = self.hangup.clone() else { return self.way.call(request).boxed() };
        let (held, released) = oneshot::channel();
        let response = self.way.call(request.map(|body| carrying(body, held)));
        response.map_ok(|response| response.map(|body| carrying(body, Call(Some((released, hangup)))))).boxed()
    }
}

/// A body that drops `value` when it is dropped.
fn carrying(body: Body, value: impl Send + 'static) -> Body {
    Body::new(body.map_err(move |error| {
        let _carried = &value;
        error
    }))
}

/// Dropped with the response. The receiver resolves when the transport has dropped the request.
struct Call(Option<(oneshot::Receiver<Infallible>, Hangup)>);

impl Drop for Call {
    fn drop(&mut self) {
        let Some((mut released, hangup)) = self.0.take() else { return };
        if released.try_recv() == Err(TryRecvError::Empty) && tokio::runtime::Handle::try_current().is_ok() {
            drop(fairlead_task::spawn(async move {
                if tokio::time::timeout(LINGER_MAX, released).await.is_err() {
                    tracing::debug!(target: "raft", "closing the connection to a peer that has stopped reading");
                    hangup.close();
                }
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use fairlead_http::server::Listener;
    use futures::{StreamExt as _, stream};
    use http_body::Frame;
    use http_body_util::StreamBody;
    use tokio_util::sync::CancellationToken;
    use tower::ServiceExt as _;

    use super::*;
    use crate::base::config::Tls;

    /// Repeats `bytes` for ever, or never yields if there are none.
    fn endless(bytes: Option<Bytes>) -> Body {
        let frames = stream::iter(bytes).cycle().chain(stream::pending());
        Body::new(StreamBody::new(frames.map(|bytes| Ok::<_, Infallible>(Frame::data(bytes)))))
    }

    #[tokio::test]
    async fn a_call_that_the_peer_does_not_read_ends_on_both_sides_and_the_next_one_connects() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (served, sent, stop) = (CancellationToken::new(), CancellationToken::new(), CancellationToken::new());
        let serving = served.clone();
        let peer = tower::service_fn(move |request: Request<_>| {
            let unread = (request, serving.clone().drop_guard());
            async { Ok::<_, Infallible>(Response::new(carrying(endless(None), unread))) }
        });
        fairlead_task::spawn(Listener::Tcp(listener).serve(peer, &stop));
        let mut line = (Dials::over(&Connector::new(&Tls::default(), &[]).unwrap()).snapshots)(&url);
        let mut call = async |body| {
            line.way.ready().await.unwrap();
            line.call(Request::post("/").body(body).unwrap()).await.unwrap()
        };

        drop(call(carrying(endless(Some(vec![0; 1 << 20].into())), sent.clone().drop_guard())).await);
        let ended = futures::future::join(sent.cancelled(), served.cancelled());
        tokio::time::timeout(10 * LINGER_MAX, ended).await.expect("the call has ended");
        assert!(call(Body::empty()).await.status().is_success());
        stop.cancel();
    }
}
