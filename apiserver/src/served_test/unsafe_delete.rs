//! Deleting an unreadable object with `ignoreStoreReadErrorWithClusterBreakingPotential`.

use std::sync::Arc;

use async_trait::async_trait;
use fairlead_client::fake::kms::Plugin;
use tokio_util::sync::CancellationToken;

use crate::authz::{Attributes, Authorizer, Decision, Target};
use crate::endpoints::testing::{Answer, Server};
use crate::registry::Config;
use crate::registry::terms::Gate;
use crate::storage::encryption::Encryption;
use crate::storage::memory::Memory;
use crate::storage::{Backend as _, Key, Write};

const OPTION: &str = "ignoreStoreReadErrorWithClusterBreakingPotential";
const PODS: &str = "/api/v1/namespaces/default/pods";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";

/// Grants the extra verb for objects named `a` in `default`.
#[derive(Debug)]
struct OnlyA;

#[async_trait]
impl Authorizer for OnlyA {
    async fn authorize(&self, asked: &Attributes) -> Decision {
        let Target::Resource(target) = &asked.target else { panic!("{asked:?}") };
        match (&*asked.verb, &*target.namespace, &*target.name) {
            ("unsafe-delete-ignore-read-errors", "default", "a") => Decision::Allow(String::new()),
            _ => Decision::NoOpinion("no rule".to_owned()),
        }
    }
}

fn server(memory: &Memory, encryption: Option<&Arc<Encryption>>) -> Server {
    let config = Config { encryption: encryption.cloned(), ..Config::default() };
    Server::configured(memory.clone(), config, |_| Gate::new(Vec::new(), Some(Arc::new(OnlyA)), &Default::default()))
}

/// Stores these bytes as a pod, and returns their revision.
async fn store(server: &Server, name: &str, value: &'static str) -> String {
    let key = Key::new(format!("/registry/pods/default/{name}"));
    server.memory.swap(&key, None, Write::Put { value: value.into(), ttl: None }).await.unwrap();
    server.memory.revision().await.unwrap().to_string()
}

async fn delete(server: &Server, path: &str, more: &str) -> Answer {
    server.yaml(&format!("DELETE {path}"), &format!("{{{OPTION}: true, {more}}}")).await
}

fn encryption_file(provider: &str) -> String {
    let resources = format!("[{{resources: [secrets], providers: [{provider}]}}]");
    format!("{{apiVersion: apiserver.config.k8s.io/v1, kind: EncryptionConfiguration, resources: {resources}}}")
}

fn encryption(provider: &str) -> Arc<Encryption> {
    Arc::new(Encryption::read(encryption_file(provider).as_bytes(), &Default::default()).unwrap())
}

async fn create_secret(server: &Server) -> String {
    let created = server.yaml(&format!("POST {SECRETS}"), "{metadata: {name: a, finalizers: [a.io/hold]}}").await;
    assert_eq!(created.code, 201, "{}", created.text);
    created.json()["metadata"]["resourceVersion"].as_str().unwrap().to_owned()
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_object_is_deleted_and_its_resource_can_be_listed_again() {
    const INVALID: &str =
        r#"{"kind":"Pod","apiVersion":"v1","metadata":{"name":"a","finalizers":["a.io/b"]},"spec":{"priority":"x"}}"#;
    for value in ["garbage", "", "k8s:enc:aescbc:v1:lost:0123", INVALID] {
        let server = server(&Memory::default(), None);
        store(&server, "a", value).await;
        assert_eq!(delete(&server, &format!("{PODS}/a"), "dryRun: [All]").await.code, 200, "{value}");
        let (response, call) = server.begin(&format!("DELETE {PODS}/a?{OPTION}=true"), &[], "").await;
        assert_eq!(response.status(), 200, "{value}");
        assert_eq!(call.annotations(), [("apiserver.k8s.io/unsafe-delete-ignore-read-error".into(), String::new())]);
        assert_eq!(server.yaml(&format!("GET {PODS}"), "").await.json()["items"], serde_json::json!([]), "{value}");
        assert_eq!(delete(&server, &format!("{PODS}/a"), "").await.code, 404);
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_deleted_unless_all_conditions_hold() {
    let server = server(&Memory::default(), None);
    create_secret(&server).await;
    store(&server, "a", "garbage").await;
    let before = store(&server, "b", "garbage").await;
    let (a, b, secret) = (format!("{PODS}/a"), format!("{PODS}/b"), format!("{SECRETS}/a"));
    let (a, b, secret) = (a.as_str(), b.as_str(), secret.as_str());
    for (path, more, code, message) in [
        (b, "", 403, "not permitted to do \"unsafe-delete-ignore-read-errors\", reason: no rule"),
        (secret, "", 409, "unsafe deletion is not allowed because the object is decodable from storage"),
        (secret, "dryRun: [All]", 409, "decodable from storage"),
        (PODS, "", 422, "is not allowed with DELETECOLLECTION"),
        (a, "propagationPolicy: Orphan", 422, "cannot be set together with .propagationPolicy"),
        (a, "orphanDependents: false", 422, "cannot be set together with .orphanDependents"),
        (a, "gracePeriodSeconds: 0", 422, "cannot be set together with .gracePeriodSeconds"),
        (a, "preconditions: {uid: x}", 422, "cannot be set together with .preconditions"),
    ] {
        let answer = delete(&server, path, more).await;
        assert!(answer.code == code && answer.json()["message"].as_str().unwrap().contains(message), "{answer:?}");
    }
    assert_eq!(server.yaml(&format!("DELETE {a}"), &format!("{{{OPTION}: false}}")).await.code, 500);
    assert_eq!(delete(&Server::on(&server), a, "").await.code, 500, "without an authorizer");
    let eviction = format!("{{metadata: {{name: a}}, deleteOptions: {{{OPTION}: true}}}}");
    let evicted = server.yaml(&format!("POST {a}/eviction"), &eviction).await;
    assert!(evicted.code == 422 && evicted.text.contains("can not be set for pod eviction"), "{evicted:?}");
    assert_eq!(server.memory.revision().await.unwrap().to_string(), before);
}

#[tokio::test(start_paused = true)]
async fn watchers_that_may_hold_the_object_are_sent_to_list() {
    let server = server(&Memory::default(), None);
    let version = store(&server, "a", "garbage").await;
    let url = |selector| format!("{PODS}?watch=1&timeoutSeconds=9&resourceVersion={version}&fieldSelector={selector}");
    let (all, of_node) = (server.watch(&url("")).await, server.watch(&url("spec.nodeName=n")).await);
    let mut of_another = server.watch(&url("metadata.name=b")).await;
    let deleted = delete(&server, &format!("{PODS}/a"), "").await.json();
    assert_eq!(
        (&deleted["status"], &deleted["details"]),
        (&"Success".into(), &serde_json::json!({"name": "a", "kind": "Pod"}))
    );
    let replayed = Server::on(&server).watch(&url("")).await;
    for mut watch in [all, of_node, replayed] {
        assert_eq!(watch.next().await.unwrap()["object"]["code"], 410);
    }
    assert_eq!(of_another.short().await, "END");
}

#[tokio::test(start_paused = true)]
async fn an_object_whose_key_was_removed_is_deleted_although_the_cache_has_it() {
    let provider = |name| format!("{{aescbc: {{keys: [{{name: {name}, secret: MDEyMzQ1Njc4OWFiY2RlZg==}}]}}}}");
    let encryption = encryption(&provider("one"));
    let server = server(&Memory::default(), Some(&encryption));
    create_secret(&server).await;
    let mut watch = server.watch(&format!("{SECRETS}?watch=1")).await;
    assert_eq!(watch.short().await, "ADDED a");
    encryption.replace(encryption_file(&provider("two")).as_bytes()).unwrap();
    assert_eq!(delete(&server, &format!("{SECRETS}/a"), "").await.code, 200);
    assert_eq!(watch.short().await, "DELETED a");
}

#[tokio::test]
async fn an_outage_of_the_kms_provider_makes_no_object_deletable() {
    let (plugin, folder, end) = (Plugin::new("one"), tempfile::tempdir().unwrap(), CancellationToken::new());
    let socket = folder.path().join("kms.sock");
    fairlead_task::spawn(plugin.serve(&socket, end.clone()).unwrap());
    let provider =
        format!("{{kms: {{apiVersion: v2, name: k, endpoint: 'unix://{}', timeout: 30s}}}}", socket.display());
    let (memory, writing) = (Memory::default(), encryption(&provider));
    let writer = server(&memory, Some(&writing));
    tokio::select! {
        () = writing.follow(end.clone()) => panic!("it has ended"),
        _ = create_secret(&writer) => {}
    }
    let reader = server(&memory, Some(&encryption(&provider)));
    plugin.set_broken(true);
    assert_eq!(delete(&reader, &format!("{SECRETS}/a"), "").await.code, 503);
    plugin.set_broken(false);
    assert_eq!(delete(&reader, &format!("{SECRETS}/a"), "").await.code, 409, "its failure is not remembered");
    end.cancel();
}
