//! The routes' statuses, and transfers that stall.

use fairlead_store::storage::log::LogId;
use futures::StreamExt as _;
use prost::Message as _;

use super::*;
use crate::shared::testing::{self, LEADER, ME};
use crate::wire::{self, Snapshot};

fn request(line: &str, cluster: &str, body: Body) -> Request<Body> {
    let (method, path) = line.split_once(' ').unwrap();
    Request::builder().method(method).uri(path).header(CLUSTER_ID, cluster).header(RAFT_TO, "b").body(body).unwrap()
}

#[tokio::test]
async fn only_members_of_the_cluster_are_heard_and_no_hash_is_served() {
    let ((shared, _directory), (inbox, mut received)) = (testing::shared(), Inbox::new());
    let routes = Routes::new(shared, inbox);
    let from = |from| Message { from, to: ME, term: 1, ..Message::link_heartbeat() }.encode_to_vec();
    for (line, cluster, body, status) in [
        ("GET /members/hashkv", "c", vec![], 404),
        ("GET /version", "", vec![], 200),
        ("POST /raft", "d", from(LEADER), 412),
        ("GET /version", "", vec![], 404),
        ("POST /raft", "c", from(7), 404),
        ("POST /raft", "c", vec![0xff], 400),
        ("POST /raft/snapshot", "c", vec![0xff; 8], 503),
        ("POST /raft/snapshot", "d", vec![], 412),
        ("GET /raft/stream/message/7", "c", vec![], 404),
        ("GET /raft/stream/message/a", "d", vec![], 412),
        ("GET /raft/stream/message/a", "c", vec![], 200),
        ("POST /raft", "c", from(LEADER), 204),
    ] {
        let response = respond(Some(&routes), request(line, cluster, body.into())).await;
        assert_eq!((response.status().as_u16(), received.try_recv().is_ok()), (status, status == 204), "{line}");
        assert_eq!(response.headers()[SERVER_VERSION], "3.5.30");
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_transfer_is_aborted_and_the_third_stops_the_trial() {
    let ((shared, _directory), (inbox, mut received)) = (testing::shared(), Inbox::new());
    let routes = Routes::new(Arc::clone(&shared), inbox);
    let snapshot = Snapshot::encode(LogId { term: 1, index: 9 }, &[LEADER], &[ME]);
    let head = Message { kind: wire::SNAPSHOT, from: LEADER, to: ME, term: 1, snapshot, ..Message::default() }.frame();
    for attempt in 1..=3 {
        let parts = futures::stream::iter([head.clone(), "data".into()]).chain(futures::stream::pending());
        let stalled = request("POST /raft/snapshot", "c", Body::from_stream(parts.map(Ok::<_, Infallible>)));
        assert_eq!(respond(Some(&routes), stalled).await.status(), 503);
        assert_eq!((shared.stopping.is_cancelled(), shared.directory.transfer().exists()), (attempt == 3, false));
    }
    assert!(shared.lock().stop_reason.as_ref().unwrap().ends_with("the sender has stalled for 10 s"));
    received.try_recv().unwrap_err();
}

#[tokio::test]
async fn the_third_snapshot_whose_message_is_too_large_stops_the_trial() {
    let ((shared, _directory), (inbox, _received)) = (testing::shared(), Inbox::new());
    let routes = Routes::new(Arc::clone(&shared), inbox);
    for attempt in 1..=3 {
        let length = (MESSAGE_BYTES_MAX as u64 + 1).to_be_bytes().to_vec();
        respond(Some(&routes), request("POST /raft/snapshot", "c", length.into())).await;
        assert_eq!(shared.stopping.is_cancelled(), attempt == 3);
    }
    assert!(shared.lock().stop_reason.as_ref().unwrap().contains("v2 API"));
}
