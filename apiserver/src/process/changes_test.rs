//! What counts as a change of an object, and what is looked up on its way in: found by sending the same random objects to
//! upstream's server and to ours.

use super::whole::Whole;

const OBJECTS: &str = "{apiVersion: v1, kind: Namespace, metadata: {name: a}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: a}}";

const PODS: &str = "/api/v1/namespaces/a/pods";

fn pod(spec: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: p}}, spec: {{containers: [{{name: c, image: i}}], {spec}}}}}"
    )
}

#[tokio::test(start_paused = true)]
async fn empty_lists_and_maps_are_no_change_whether_they_come_or_go() {
    let whole = Whole::new(&[], OBJECTS).await;
    for (kind, place) in [("Deployment", "deployments"), ("DaemonSet", "daemonsets"), ("StatefulSet", "statefulsets")] {
        let plain = format!(
            "{{apiVersion: apps/v1, kind: {kind}, metadata: {{name: x}}, spec: {{selector: {{matchLabels: {{a: b}}}}, \
             template: {{metadata: {{labels: {{a: b}}}}, spec: {{containers: [{{name: c, image: i}}]}}}}}}}}"
        );
        let wordy = plain
            .replace("matchLabels", "matchExpressions: [], matchLabels")
            .replace("image: i", "image: i, env: [], resources: {limits: {}}");
        let place = format!("/apis/apps/v1/namespaces/a/{place}");
        let created = whole.ask("admin", &format!("POST {place}"), &wordy).await;
        assert_eq!(created.code, 201, "{}", created.text);
        for again in [&plain, &wordy] {
            let replaced = whole.ask("admin", &format!("PUT {place}/x"), again).await;
            assert_eq!(replaced.json()["metadata"]["generation"], 1, "{}", replaced.text);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_empty_struct_is_a_change_where_its_absence_means_something_else() {
    let whole = Whole::new(&[], OBJECTS).await;
    assert_eq!(whole.ask("admin", &format!("POST {PODS}"), &pod("")).await.code, 201);
    for (spec, code) in [(r#"{"nodeSelector":{}}"#, 200), (r#"{"dnsConfig":{}}"#, 422)] {
        let patched = whole.ask("admin", &format!("PATCH+merge {PODS}/p"), &format!(r#"{{"spec":{spec}}}"#)).await;
        assert_eq!(patched.code, code, "{spec}: {}", patched.text);
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_that_nothing_can_have_is_not_found() {
    let whole = Whole::new(&[], OBJECTS).await;
    for (spec, code, reason, words) in [
        ("priorityClassName: ../a", 403, "Forbidden", "no PriorityClass with name ../a was found"),
        ("nodeName: /a", 422, "Invalid", "spec.nodeName: Invalid value"),
    ] {
        let refused = whole.ask("admin", &format!("POST {PODS}"), &pod(spec)).await;
        assert!(refused.is_refusal(code, reason, words), "{}", refused.text);
    }
}
