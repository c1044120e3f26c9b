//! A watch under its send limit, with a client that takes its time for each event.

use std::time::Duration;

use http_body_util::BodyExt as _;

use super::cutoff;
use super::idle::Activity;
use crate::endpoints::testing::Server;

#[tokio::test(start_paused = true)]
async fn watch_ends_in_order_after_its_deadline_unless_its_client_has_stopped_reading() {
    const PATH: &str = "/api/v1/namespaces";
    let server = Server::new();
    assert_eq!(server.yaml(&format!("POST {PATH}"), "{metadata: {name: a}}").await.code, 201);
    for (seconds_per_event, is_complete) in [(20, true), (40, false)] {
        let mut has_ended = false;
        cutoff::run(async {
            let (response, _) = server.begin(&format!("GET {PATH}?watch=1&timeoutSeconds=3"), &[], "").await;
            let mut body = cutoff::limited(response, Activity::new().begin()).into_body();
            while body.frame().await.transpose().unwrap().is_some() {
                tokio::time::sleep(Duration::from_secs(seconds_per_event)).await;
            }
            has_ended = true;
        })
        .await;
        assert_eq!(has_ended, is_complete);
    }
}
