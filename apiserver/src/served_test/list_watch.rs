//! What Kubernetes 1.37 added to lists and watches: gzip for streaming lists, and a selector of ResourceSlices.

use std::io::Read as _;

use axum::body::to_bytes;

use crate::endpoints::testing::Server;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const STREAMED: &str = "sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan";

#[tokio::test(start_paused = true)]
async fn only_a_streaming_list_is_compressed_and_only_on_request() {
    let server = Server::new();
    let map = format!("{{metadata: {{name: a}}, data: {{a: {}}}}}", "x".repeat(100_000));
    assert_eq!(server.yaml(&format!("POST {MAPS}"), &map).await.code, 201);
    let watch = async |query: &str, headers: &[&str]| {
        let (response, _) = server.begin(&format!("GET {MAPS}?watch=1&timeoutSeconds=1&{query}"), headers, "").await;
        let (head, body) = response.into_parts();
        assert_eq!(head.status, 200, "{query}");
        (head.headers, to_bytes(body, usize::MAX).await.unwrap())
    };
    for accept in ["accept: application/json", "accept: application/vnd.kubernetes.protobuf"] {
        let (plain_headers, plain) = watch(STREAMED, &[accept]).await;
        let (headers, compressed) = watch(STREAMED, &[accept, "accept-encoding: br, gzip"]).await;
        assert!(!plain_headers.contains_key("content-encoding"));
        assert!(headers["content-encoding"] == "gzip" && headers["vary"] == "Accept-Encoding", "{headers:?}");
        assert_eq!(headers["content-type"], plain_headers["content-type"]);
        let mut decoded = Vec::new();
        flate2::read::GzDecoder::new(&compressed[..]).read_to_end(&mut decoded).unwrap();
        assert!(decoded == plain && compressed.len() < plain.len() / 10, "{accept}");
    }
    for query in ["", "resourceVersion=1&allowWatchBookmarks=true"] {
        assert!(!watch(query, &["accept-encoding: gzip"]).await.0.contains_key("content-encoding"), "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn resource_slices_are_selected_by_their_pool() {
    const SLICES: &str = "/apis/resource.k8s.io/v1/resourceslices";
    let server = Server::new();
    let mut watch = server.watch(&format!("{SLICES}?watch=1&fieldSelector=spec.pool.name=two")).await;
    for (name, pool) in [("a", "one"), ("b", "two")] {
        let spec = format!("{{driver: a.io, allNodes: true, pool: {{name: {pool}, resourceSliceCount: 1}}}}");
        let created =
            server.yaml(&format!("POST {SLICES}"), &format!("{{metadata: {{name: {name}}}, spec: {spec}}}")).await;
        assert_eq!(created.code, 201, "{}", created.text);
    }
    assert_eq!(watch.short().await, "ADDED b");
    let list =
        server.yaml(&format!("GET {SLICES}?fieldSelector=spec.pool.name!=two,spec.driver=a.io"), "").await.json();
    assert_eq!(list["items"].as_array().unwrap().len(), 1);
    assert_eq!(list["items"][0]["metadata"]["name"], "a");
}
