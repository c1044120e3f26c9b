//! Updates compare quantities by value.

use crate::endpoints::testing::Server;

#[tokio::test(start_paused = true)]
async fn another_notation_of_a_quantity_is_stored_but_is_no_change() {
    let containers = "containers: [{name: c, image: i, args: [1Gi], resources: {limits: {memory: 1Gi}}}]";
    let template = format!(
        "selector: {{matchLabels: {{a: b}}}}, template: {{metadata: {{labels: {{a: b}}}}, spec: {{{containers}}}}}"
    );
    let job = format!("template: {{spec: {{restartPolicy: Never, {containers}}}}}");
    let server = Server::new();
    for (group, resource, spec, is_mutable) in [
        ("api", "pods", containers, false),
        ("apis/batch", "jobs", job.as_str(), false),
        ("apis/apps", "deployments", template.as_str(), true),
        ("apis/apps", "daemonsets", template.as_str(), true),
        ("apis/apps", "statefulsets", template.as_str(), true),
    ] {
        let url = format!("/{group}/v1/namespaces/default/{resource}");
        let created =
            server.yaml(&format!("POST {url}"), &format!("{{metadata: {{name: a}}, spec: {{{spec}}}}}")).await;
        let respelled = created.text.replace(r#""memory":"1Gi""#, r#""memory":"1073741824""#);
        let status = server.yaml(&format!("PUT {url}/a/status?dryRun=All"), &respelled).await;
        assert!(status.code == 200 && !status.text.contains("1073741824"), "{}", status.text);

        let updated = server.yaml(&format!("PUT {url}/a"), &respelled).await;
        assert!(updated.code == 200 && updated.text.contains("1073741824"), "{}", updated.text);
        assert_eq!(updated.json()["metadata"]["generation"], 1, "{resource}");
        // Another amount is a change, and so is another notation in a plain string.
        for (from, to) in [("1073741824", "1073741825"), ("1Gi", "1073741824")] {
            let changed = server.yaml(&format!("PUT {url}/a?dryRun=All"), &updated.text.replace(from, to)).await;
            let is_noticed =
                if is_mutable { changed.json()["metadata"]["generation"] == 2 } else { changed.code == 422 };
            assert!(is_noticed, "{}", changed.text);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_patch_of_metadata_is_no_change_to_embedded_json() {
    let (server, url) = (Server::new(), "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims");
    let claim = r#"{"metadata":{"name":"a"},
        "spec":{"devices":{"config":[{"opaque":{"driver":"example.com","parameters":{"b":1e30,"a":1}}}]}}}"#;
    assert_eq!(server.send(&format!("POST {url}"), &["content-type: application/json"], claim).await.code, 201);
    for (patch, code) in [(r#"{"metadata":{"labels":{"a":"b"}}}"#.to_owned(), 200), (claim.replace("30", "31"), 422)] {
        let patched =
            server.send(&format!("PATCH {url}/a"), &["content-type: application/merge-patch+json"], &patch).await;
        assert_eq!(patched.code, code, "{}", patched.text);
    }
}
