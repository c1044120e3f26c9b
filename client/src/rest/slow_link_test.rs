//! Large lists and events on a slow link: time limits measure lack of progress, not size.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fairlead_http::server::{Handler, Server};
use futures::stream::{self, StreamExt as _};
use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::cache::{Change, Reflector};

const THINGS: Resource = Resource::cluster("example.com", "v1", "things", "Thing");
const COUNT: usize = 40;

/// The response to a query, from [`COUNT`] objects of 100 kB. A streaming list has only the first.
fn respond(query: &str) -> String {
    const KIND: &str = r#""apiVersion":"example.com/v1","kind":"Thing""#;
    let thing = |name| format!(r#"{{{KIND},"metadata":{{"name":"{name}"}},"x":"{}"}}"#, "x".repeat(100_000));
    if query.contains("watch=") {
        let end = r#"{"resourceVersion":"5","annotations":{"k8s.io/initial-events-end":"true"}}"#;
        let event = |kind, object| format!("{{\"type\":\"{kind}\",\"object\":{object}}}\n");
        return event("ADDED", thing(0)) + &event("BOOKMARK", format!(r#"{{{KIND},"metadata":{end}}}"#));
    }
    let number = |name| query.split('&').find_map(|pair| pair.strip_prefix(name)?.parse::<usize>().ok());
    let from = number("continue=").unwrap_or(0);
    let to = COUNT.min(from + number("limit=").unwrap_or(COUNT));
    let next = if to < COUNT { to.to_string() } else { String::new() };
    let items = (from..to).map(thing).collect::<Vec<_>>().join(",");
    format!(
        r#"{{"apiVersion":"example.com/v1","kind":"ThingList","metadata":{{"continue":"{next}"}},"items":[{items}]}}"#
    )
}

/// A server that sends `rate` bytes a second, and cuts off each response after `seconds`.
fn slow(rate: usize, seconds: usize) -> Api {
    let service = move |request: http::Request<Incoming>| {
        let text = respond(request.uri().query().unwrap_or_default());
        let chunks: Vec<Bytes> = text.as_bytes().chunks(rate).map(Bytes::copy_from_slice).collect();
        let frames = stream::iter(chunks).enumerate().then(move |(second, chunk)| async move {
            sleep(Duration::from_secs(1)).await;
            if second < seconds { Ok(Frame::data(chunk)) } else { Err(std::io::Error::other("timed out")) }
        });
        std::future::ready(Ok::<_, Infallible>(http::Response::new(StreamBody::new(frames.boxed()))))
    };
    let pipe = move || {
        let (ours, theirs) = tokio::io::duplex(1 << 16);
        fairlead_task::spawn(Server::default().serve_http2(Box::new(theirs), Handler::new(service)));
        Ok(ours)
    };
    Client::piped(Arc::new(pipe), Options::default()).unwrap().api(&THINGS)
}

#[tokio::test(start_paused = true)]
async fn list_outlasts_the_time_limit_unless_it_only_trickles() {
    let (options, limit, started) = (ListOptions::default(), Options::default().request_time_max, Instant::now());
    assert!(matches!(slow(500, usize::MAX).list(&options).await, Err(Error::Unanswered { .. })));
    assert_eq!(started.elapsed(), limit);
    assert_eq!(slow(20_000, usize::MAX).list(&options).await.unwrap().items.len(), COUNT);
    assert!(started.elapsed() > 4 * limit);
}

#[tokio::test(start_paused = true)]
async fn list_that_the_server_cuts_off_is_read_in_smaller_pages() {
    for as_of in [AsOf::Now, AsOf::NotOlderThan("3".into())] {
        let list = slow(20_000, 60).pages(&ListOptions { as_of, ..ListOptions::default() }, false).await.unwrap();
        assert!(list.items.iter().map(|thing| thing.name().parse::<usize>().unwrap()).eq(0..COUNT));
    }
}

#[tokio::test(start_paused = true)]
async fn streaming_list_waits_for_an_event_that_keeps_arriving() {
    let mut reflector = Reflector::new(slow(1_000, usize::MAX), Selection::default());
    let change = timeout(Duration::from_secs(110), reflector.next()).await.unwrap();
    assert!(matches!(change, Change::Replaced(things) if things.len() == 1));
}
