//! Fencing of writes by a Lease epoch, through the HTTP handlers.

use std::sync::Arc;

use super::fenced_delete::Deposing;
use crate::endpoints::testing::Server;
use crate::registry::Config;
use crate::registry::terms::Gate;
use crate::storage::Key;
use crate::storage::memory::Memory;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const THIRD: &str = "fairlead-lease-epoch: kube-system/boss/3";

/// Somebody renews the Lease, or takes it.
async fn lead(server: &Server, holder: &str, transitions: u8) {
    let body = format!(r#"{{"spec":{{"holderIdentity":"{holder}","leaseTransitions":{transitions}}}}}"#);
    assert_eq!(write(server, &format!("PATCH {LEASES}/boss"), &[], &body).await.0, 200);
}

async fn write(server: &Server, request: &str, headers: &[&str], body: &str) -> (u16, String) {
    let kind = match request.starts_with("PATCH") {
        true => "content-type: application/merge-patch+json",
        false => "content-type: application/yaml",
    };
    let answer = server.send(request, &[&[kind], headers].concat(), body).await;
    (answer.code, answer.text)
}

#[tokio::test(start_paused = true)]
async fn whatever_a_former_leader_writes_is_refused_by_every_apiserver() {
    let (server, body) = (Server::new(), |name: &str| format!("{{metadata: {{name: {name}}}, data: {{x: one}}}}"));
    assert_eq!(server.yaml(&format!("POST {LEASES}"), "{metadata: {name: boss}}").await.code, 201);
    lead(&server, "a", 3).await;
    assert_eq!(write(&server, &format!("POST {MAPS}"), &[THIRD], &body("a")).await.0, 201);
    // A renewal is no election.
    lead(&server, "again", 3).await;
    assert_eq!(write(&server, &format!("PATCH {MAPS}/a"), &[THIRD], r#"{"data":{"x":"two"}}"#).await.0, 200);

    let other = Server::on(&server);
    assert_eq!(write(&other, &format!("PATCH {MAPS}/a"), &[THIRD], r#"{"data":{"x":"three"}}"#).await.0, 200);
    lead(&server, "b", 4).await;
    for server in [&other, &server] {
        for (request, body) in [
            (format!("POST {MAPS}"), body("b")),
            (format!("PUT {MAPS}/a"), body("a")),
            (format!("PATCH {MAPS}/a"), r#"{"data":{"x":"four"}}"#.to_owned()),
            (format!("DELETE {MAPS}/a"), String::new()),
        ] {
            let (code, text) = write(server, &request, &[THIRD], &body).await;
            assert_eq!(code, 409, "{request}: {text}");
            assert!(text.contains("no longer the leader") && text.contains("leaseTransitions 4"), "{text}");
        }
    }
    let left = server.send(&format!("GET {MAPS}"), &[], "").await.json();
    assert_eq!((left["items"].as_array().unwrap().len(), &left["items"][0]["data"]["x"]), (1, &"three".into()));
    for (header, name) in [(&[][..], "c"), (&["fairlead-lease-epoch: kube-system/boss/4"], "d")] {
        assert_eq!(write(&server, &format!("POST {MAPS}"), header, &body(name)).await.0, 201, "{header:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_former_leader_is_refused_before_its_request_is_looked_into() {
    let server = Server::new();
    assert_eq!(server.yaml(&format!("POST {LEASES}"), "{metadata: {name: boss}}").await.code, 201);
    let eviction = "{apiVersion: policy/v1, kind: Eviction, metadata: {name: absent}}";
    for (transitions, code) in [(3, 404), (4, 409)] {
        lead(&server, "a", transitions).await;
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        let (found, text) =
            write(&server, "POST /api/v1/namespaces/default/pods/absent/eviction", &[THIRD], eviction).await;
        assert_eq!(found, code, "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn nobody_leads_by_a_lease_that_is_not_there() {
    let (server, body) = (Server::new(), "{metadata: {name: a}}");
    for (epoch, code) in [("kube-system/boss/0", 409), ("kube-system/boss", 400), ("boss/x", 400), ("a/b/c/1", 400)] {
        let header = format!("fairlead-lease-epoch: {epoch}");
        let (found, text) = write(&server, &format!("POST {MAPS}"), &[&header], body).await;
        assert_eq!(found, code, "{epoch}: {text}");
    }
}

#[tokio::test(start_paused = true)]
async fn another_holder_fences_a_leader_although_the_transitions_match() {
    let (server, post, body) = (Server::new(), format!("POST {MAPS}"), "{metadata: {generateName: a}}");
    assert_eq!(server.yaml(&format!("POST {LEASES}"), "{metadata: {name: boss}}").await.code, 201);
    for (holder, code) in [("a/ü =&", 201), ("b", 409), ("", 409), ("a/ü =&", 201)] {
        lead(&server, holder, 3).await;
        let (found, text) = write(&server, &post, &[THIRD, "fairlead-lease-holder: a%2F%C3%BC+%3D%26"], body).await;
        assert_eq!((found, text.contains("no longer the leader")), (code, code == 409), "{holder}: {text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leaders_transaction_compares_the_crd_too() {
    let crd = Key::new("/registry/apiextensions.k8s.io/customresourcedefinitions/bags.x.io");
    for (removed, code) in [(None, 201), (Some(crd), 429)] {
        let memory = Memory::default();
        let backend = Arc::new(Deposing(memory.clone(), removed));
        let server = Server::through(backend, memory, Config::default(), |_| Gate::default());
        let _definitions = server.follow_definitions();
        server.define(&super::large_requests::bags("{}")).await;
        assert_eq!(server.yaml(&format!("POST {LEASES}"), "{metadata: {name: boss}}").await.code, 201);
        lead(&server, "a", 3).await;
        let bag = "{apiVersion: x.io/v1, kind: Bag, metadata: {name: a}}";
        let (found, text) = write(&server, "POST /apis/x.io/v1/bags", &[THIRD], bag).await;
        assert_eq!(found, code, "{text}");
    }
}
