//! A write reports a conflict only if its own precondition fails.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::status::Status;
use futures::future::join_all;

use crate::admission::{Plugin, Review};
use crate::endpoints::testing::Server;

const CLIENTS: usize = 12;

/// Makes concurrent requests all read before any of them writes.
#[derive(Debug)]
struct Slow;

#[async_trait]
impl Plugin for Slow {
    async fn validate(&self, _: &mut Review) -> Result<(), Status> {
        tokio::time::sleep(Duration::from_millis(10)).await;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_writes_conflict_only_with_a_resource_version() {
    const URL: &str = "/apis/apps/v1/namespaces/default/deployments";
    let deployment = "{metadata: {name: a}, spec: {selector: {matchLabels: {a: b}},
        template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}}}";
    for (method, subresource, media_type) in [
        ("PATCH", "/scale", "merge-patch+json"),
        ("PUT", "/scale", "json"),
        ("PATCH", "/status", "merge-patch+json"),
        ("PATCH", "", "merge-patch+json"),
    ] {
        for is_conditional in [false, true] {
            let server = Server::reviewed(|_| vec![Arc::new(Slow) as Arc<dyn Plugin>]);
            let created = server.yaml(&format!("POST {URL}"), deployment).await.json();
            let mut metadata = serde_json::json!({"name": "a"});
            if is_conditional {
                metadata["resourceVersion"] = created["metadata"]["resourceVersion"].clone();
            }
            let (request, header) =
                (format!("{method} {URL}/a{subresource}"), format!("content-type: application/{media_type}"));
            let write = async |replicas: usize| {
                let size = serde_json::json!({"replicas": replicas + 2});
                let body = serde_json::json!({"metadata": metadata, "spec": size, "status": size});
                server.send(&request, &[header.as_str()], &body.to_string()).await.code
            };
            let mut codes = join_all((0..CLIENTS).map(&write)).await;
            codes.sort_unstable();
            let others = if is_conditional { 409 } else { 200 };
            assert_eq!((codes[0], codes[1], codes[CLIENTS - 1]), (200, others, others), "{request}");
        }
    }
}
