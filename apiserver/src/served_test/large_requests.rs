//! Small requests with many faults get short responses.

use crate::endpoints::testing::Server;

#[tokio::test(start_paused = true)]
async fn many_empty_containers_get_a_short_refusal() {
    let containers = vec!["{}"; 5_000].join(",");
    let template = format!(r#"{{"metadata":{{"labels":{{"a":"b"}}}},"spec":{{"initContainers":[{containers}]}}}}"#);
    let spec = format!(r#"{{"selector":{{"matchLabels":{{"a":"b"}}}},"template":{template}}}"#);
    let body = format!(r#"{{"metadata":{{"name":"a"}},"spec":{spec}}}"#);
    let request = "POST /apis/apps/v1/namespaces/default/deployments";
    let refused = Server::new().send(request, &["content-type: application/json"], &body).await;
    assert_eq!((refused.code, refused.json()["details"]["causes"].as_array().unwrap().len()), (422, 101));
    assert!(refused.text.contains("more errors are not shown") && refused.text.len() < 50_000, "{}", refused.text);
}

#[tokio::test(start_paused = true)]
async fn only_the_first_hundred_repeats_of_a_key_are_reported() {
    let server = Server::new();
    for (name, count, reported) in [("few", 3, 2), ("many", 5_000, 100)] {
        let body = format!("metadata: {{name: {name}}}\ndata:\n{}", "  a: b\n".repeat(count));
        let request = "POST /api/v1/namespaces/default/configmaps";
        let refused = server.yaml(&format!("{request}?fieldValidation=Strict"), &body).await;
        assert_eq!((refused.code, refused.text.matches("already set in map").count()), (400, reported));
        let created = server.yaml(request, &body).await;
        assert_eq!((created.code, created.warnings.len()), (201, reported));
    }
}
