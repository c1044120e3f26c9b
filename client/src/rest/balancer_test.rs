//! A client behind a load balancer that leaves old connections alone, and watches that cannot resume.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use fairlead_api::status::Status;
use fairlead_http::Body;
use fairlead_http::server::{Handler, Server};
use http::Response;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::cache::{Change, Reflector, staleness_metric};

const SECOND: Duration = Duration::from_secs(1);

/// A client whose first `sick` connections respond with `code`, or never. Also returns the number of connections.
fn client(sick: usize, code: Option<u16>) -> (Client, Arc<AtomicUsize>) {
    let connections = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&connections);
    let pipe = move || {
        let code = if counted.fetch_add(1, Ordering::Relaxed) < sick { code } else { Some(200) };
        let handler = Handler::new(move |_| async move {
            let Some(code) = code else { return std::future::pending().await };
            Ok::<_, Infallible>(Response::builder().status(code).body(Body::empty()).unwrap())
        });
        let (near, far) = tokio::io::duplex(1 << 16);
        fairlead_task::spawn(Server::default().serve_http2(Box::new(far), handler));
        Ok(near)
    };
    (Client::piped(Arc::new(pipe), Options { rate: 0.0, ..Options::default() }).unwrap(), connections)
}

/// Sends one request a second. Returns the second at which one first succeeds, within a minute.
async fn first_success(client: &Client, is_watch: bool) -> Option<u64> {
    let start = Instant::now();
    for second in 0..60 {
        tokio::time::sleep_until(start + second * SECOND).await;
        let request = async {
            match is_watch {
                true => client.stream_raw("/".into(), String::new(), "*/*").await.is_ok(),
                false => client.get_raw("/".into(), String::new(), "*/*").await.is_ok(),
            }
        };
        if timeout(SECOND, request).await == Ok(true) {
            return Some(second.into());
        }
    }
    None
}

#[tokio::test(start_paused = true)]
async fn client_leaves_a_connection_that_only_fails_or_hangs() {
    for is_watch in [false, true] {
        for (code, second) in [(Some(500), 1), (Some(504), 1), (Some(429), 3), (None, 3)] {
            assert_eq!(first_success(&client(1, code).0, is_watch).await, Some(second), "{code:?}");
        }
        assert_eq!(first_success(&client(8, Some(500)).0, is_watch).await, Some(16));
        for (code, expected) in [(404, 1), (409, 1), (429, 11), (500, 12)] {
            let (client, connections) = client(usize::MAX, Some(code));
            assert_eq!(first_success(&client, is_watch).await, None);
            assert_eq!(connections.load(Ordering::Relaxed), expected, "{code}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn caller_that_backs_off_gets_past_two_failing_connections_within_five_seconds() {
    let (client, start) = (client(2, Some(500)).0, Instant::now());
    // As the node agent does with a pod's status.
    let mut pause = Duration::from_millis(50);
    while client.get_raw("/".into(), String::new(), "*/*").await.is_err() {
        sleep(pause).await;
        pause *= 2;
    }
    assert!(start.elapsed() < 5 * SECOND, "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn idle_connection_to_a_server_that_hangs_is_closed_before_it_is_needed() {
    let server = crate::fake::Server::new([]);
    let (link, first) = (server.link(), CancellationToken::new());
    let (hangs, connections) = (first.clone(), AtomicUsize::new(0));
    let pipe = move || {
        let (near, mut far) = tokio::io::duplex(1 << 16);
        let mut upstream = link.connect()?;
        let hangs =
            if connections.fetch_add(1, Ordering::Relaxed) == 0 { hangs.clone() } else { CancellationToken::new() };
        fairlead_task::spawn(async move {
            hangs.run_until_cancelled(tokio::io::copy_bidirectional(&mut far, &mut upstream)).await;
            std::future::pending::<()>().await;
        });
        Ok(near)
    };
    let client = Client::piped(Arc::new(pipe), Options::default()).unwrap();
    let get = || client.get_raw("/api".into(), String::new(), "*/*");
    get().await.unwrap();
    first.cancel();
    sleep(17 * SECOND).await;
    timeout(SECOND, get()).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn informer_lists_again_if_resuming_fails_but_not_while_the_server_is_unavailable() {
    const THINGS: Resource = Resource::namespaced("balancer.test", "v1", "things", "Thing");
    let staleness = || {
        let line = r#"fairlead_informer_staleness_seconds{group="balancer.test",resource="things"} "#;
        staleness_metric().split_once(line).map(|(_, rest)| rest.lines().next().unwrap().parse::<f64>().unwrap())
    };
    for (status, lists_again) in [(Status::internal("undecodable"), true), (Status::too_many_requests("", 1), false)] {
        let server = crate::fake::Server::new([THINGS]);
        let mut reflector = Reflector::new(server.client(1).api(&THINGS), Selection::default());
        reflector.next().await;
        let version = server.client(2).api(&THINGS).list(&ListOptions::default()).await.unwrap().resource_version;
        // Only a watch that resumes has nothing between these parameters.
        server.refuse(Some((&format!("resourceVersion={version}&timeoutSeconds"), status)));
        server.cut();
        let next = tokio::select! {
            change = reflector.next() => Some(change),
            () = sleep(60 * SECOND) => None,
        };
        assert_eq!(matches!(next, Some(Change::Replaced(_))), lists_again, "{:?}", server.requests(""));
        assert_eq!(staleness(), Some(if lists_again { 0.0 } else { 60.0 }));
        drop(reflector);
        assert_eq!(staleness(), None);
    }
}
