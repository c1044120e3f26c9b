//! A bulk API that only counts how often each numbered line arrives.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use fairlead_http::server::{Handler, Server};
use fairlead_http::{Body, BoxError};
use fairlead_task::SpawnBoxed as _;
use http_body_util::BodyExt as _;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// Precedes a line's number, which a space ends.
pub(crate) const MARK: &str = "seq=";

pub(crate) struct Sink {
    seen: Vec<AtomicBool>,
    pub(crate) distinct: AtomicUsize,
    pub(crate) unexpected: AtomicUsize,
}

impl Sink {
    pub(crate) fn new(lines: usize) -> Sink {
        Sink { seen: (0..lines).map(|_| false.into()).collect(), distinct: 0.into(), unexpected: 0.into() }
    }

    fn respond(&self, body: &[u8]) -> String {
        let item = |at: usize| {
            let digits = body[at + MARK.len()..].split(|byte| *byte == b' ').next();
            let seen = digits.and_then(|digits| self.seen.get(str::from_utf8(digits).ok()?.parse::<usize>().ok()?));
            let count =
                if seen.is_some_and(|seen| !seen.swap(true, Relaxed)) { &self.distinct } else { &self.unexpected };
            count.fetch_add(1, Relaxed);
            r#"{"create":{"status":201}}"#
        };
        format!(
            r#"{{"errors":false,"items":[{}]}}"#,
            memchr::memmem::find_iter(body, MARK).map(item).collect::<Vec<_>>().join(",")
        )
    }

    pub(crate) async fn serve(self: Arc<Sink>, listener: TcpListener) {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let sink = self.clone();
            let handler = Handler::new(move |request| {
                let sink = sink.clone();
                async move {
                    let body = request.into_body().collect().await?.to_bytes();
                    Ok::<_, BoxError>(http::Response::new(Body::from(sink.respond(&body))))
                }
            });
            connections
                .spawn_boxed(async move { drop(Server::default().serve_http1(Box::new(stream), handler).await) });
        }
    }
}
