//! Tokens made and known again, and all the ways in which one must not be.

use std::sync::atomic::{AtomicI64, Ordering};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Map, Object};
use fairlead_api::status::Status;
use fairlead_api::time::Instant;
use fairlead_api::user::User;
use serde_json::json;

use super::claims::{ACCOUNTS, NODES, PODS, SECRETS};
use super::*;
use crate::answer::Answer;
use crate::authn::CREDENTIAL_ID;
use crate::authn::jwt::testing::key;
use crate::objects::memory::Memory;
use crate::objects::testing::{create, object};
use crate::request::Info;

const OBJECTS: &str = "
{apiVersion: v1, kind: ServiceAccount, metadata: {name: bot, namespace: a, uid: uid-bot}, secrets: [{name: old}]}
---
{apiVersion: v1, kind: Pod, metadata: {name: web, namespace: a, uid: uid-web},
 spec: {serviceAccountName: bot, nodeName: one, containers: [{name: c}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: other, namespace: a}, spec: {serviceAccountName: eve, containers: [{name: c}]}}
---
{apiVersion: v1, kind: Secret, metadata: {name: key, namespace: a, uid: uid-key}}
---
{apiVersion: v1, kind: Node, metadata: {name: one, uid: uid-one}}
";

/// Time as the test sets it.
#[derive(Debug)]
struct Clock(AtomicI64);

impl World for Clock {
    fn now(&self) -> Instant {
        Instant { seconds: self.0.load(Ordering::Relaxed), nanos: 0 }
    }

    fn random(&self) -> u128 {
        7
    }
}

struct Cluster {
    objects: Memory,
    clock: Arc<Clock>,
    requests: TokenRequests,
    accounts: ServiceAccounts,
}

async fn cluster() -> Cluster {
    let (objects, clock, key) = (Memory::default(), Arc::new(Clock(AtomicI64::new(1_700_000_000))), key());
    create(&objects, OBJECTS).await;
    let (url, audiences) = ("https://us".to_owned(), vec!["https://us".to_owned()]);
    let keys =
        Keys::new(KeySet { trusted: vec![super::super::jwt::testing::key().public, key.public.clone()], signing: key });
    let accounts = ServiceAccounts {
        issuers: vec![url.clone(), "https://formerly".to_owned()],
        keys: keys.clone(),
        audiences: audiences.clone(),
        objects: Arc::new(objects.clone()),
        world: Arc::clone(&clock) as Arc<dyn World>,
    };
    let requests = TokenRequests {
        issuer: Issuer { url, keys },
        audiences,
        expiration_seconds_max: None,
        extend: true,
        objects: Arc::new(objects.clone()),
        world: Arc::clone(&clock) as Arc<dyn World>,
    };
    Cluster { objects, clock, requests, accounts }
}

impl Cluster {
    async fn request(&self, name: &str, spec: &str) -> Result<Object, Status> {
        let info = Info { namespace: "a".into(), name: name.into(), ..Info::default() };
        let request = object(&format!("{{apiVersion: authentication.k8s.io/v1, kind: TokenRequest, spec: {spec}}}"));
        self.requests.answer(&info, &Arc::default(), request).await
    }

    async fn token(&self, spec: &str) -> String {
        let answer = self.request("bot", spec).await.unwrap();
        answer.fields.map("status").unwrap().text("token").unwrap().to_owned()
    }

    /// The user, or why not; for nobody's tokens an empty reason.
    async fn known(&self, token: &str) -> Result<User, String> {
        let known = self.accounts.know(token, &self.accounts.audiences).await.map_err(|refused| refused.reason)?;
        known.map(|known| known.authenticated.user).ok_or_else(String::new)
    }

    fn wait(&self, seconds: i64) {
        self.clock.0.fetch_add(seconds, Ordering::Relaxed);
    }
}

#[tokio::test]
async fn a_token_is_known_with_all_that_it_is_bound_to() {
    let cluster = cluster().await;
    let token = cluster.token("{boundObjectRef: {kind: Pod, apiVersion: v1, name: web, uid: uid-web}}").await;
    let user = cluster.known(&token).await.unwrap();
    assert_eq!((user.name.as_str(), user.uid.as_str()), ("system:serviceaccount:a:bot", "uid-bot"));
    assert_eq!(user.groups, ["system:serviceaccounts", "system:serviceaccounts:a"]);
    let extra: Vec<_> = user.extra.iter().map(|(key, values)| format!("{key}={}", values.join(","))).collect();
    assert_eq!(
        extra,
        [
            format!("{CREDENTIAL_ID}=JTI=00000000-0000-4000-8000-000000000007"),
            "authentication.kubernetes.io/node-name=one".to_owned(),
            "authentication.kubernetes.io/node-uid=uid-one".to_owned(),
            "authentication.kubernetes.io/pod-name=web".to_owned(),
            "authentication.kubernetes.io/pod-uid=uid-web".to_owned(),
        ]
    );
}

#[tokio::test]
async fn the_payload_reads_as_upstreams() {
    let cluster = cluster().await;
    let token = cluster
        .token("{audiences: [x], expirationSeconds: 600, boundObjectRef: {kind: Secret, apiVersion: v1, name: key}}")
        .await;
    let payload = base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(token.split('.').nth(1).unwrap()).unwrap();
    assert_eq!(
        String::from_utf8(payload).unwrap(),
        r#"{"aud":["x"],"exp":1700000600,"iat":1700000000,"iss":"https://us","jti":"00000000-0000-4000-8000-000000000007","kubernetes.io":{"namespace":"a","secret":{"name":"key","uid":"uid-key"},"serviceaccount":{"name":"bot","uid":"uid-bot"}},"nbf":1700000000,"sub":"system:serviceaccount:a:bot"}"#
    );
}

#[tokio::test]
async fn a_token_ends_with_its_time() {
    let cluster = cluster().await;
    let token = cluster.token("{expirationSeconds: 600}").await;
    cluster.wait(660);
    assert!(cluster.known(&token).await.is_ok(), "a minute is nothing between clocks");
    cluster.wait(1);
    assert_eq!(cluster.known(&token).await.unwrap_err(), "service account token has expired");
    cluster.wait(-1_000);
    assert_eq!(cluster.known(&token).await.unwrap_err(), "service account token is not valid yet");
}

#[tokio::test]
async fn a_pods_token_for_the_apiserver_outlives_its_hour_and_is_reported() {
    let cluster = cluster().await;
    let token =
        cluster.token("{expirationSeconds: 3607, boundObjectRef: {kind: Pod, apiVersion: v1, name: web}}").await;
    cluster.wait(3_700);
    let known = cluster.accounts.know(&token, &[]).await.unwrap().unwrap();
    let said = "subject: system:serviceaccount:a:bot, seconds after warning threshold: 93";
    assert_eq!(known.annotations, [("authentication.k8s.io/stale-token".to_owned(), said.to_owned())]);
    cluster.wait(365 * 24 * 3_600);
    assert!(cluster.known(&token).await.is_err());
}

#[tokio::test]
async fn a_token_ends_with_what_it_is_bound_to() {
    for (kind, name, resource, namespace) in [
        ("Pod", "web", PODS, "a"),
        ("Secret", "key", SECRETS, "a"),
        ("Node", "one", NODES, ""),
        ("ServiceAccount", "bot", ACCOUNTS, "a"),
    ] {
        let cluster = cluster().await;
        let bound = format!("{{boundObjectRef: {{kind: {kind}, apiVersion: v1, name: {name}}}}}");
        let token = cluster.token(if kind == "ServiceAccount" { "{}" } else { &bound }).await;
        assert!(cluster.known(&token).await.is_ok(), "{kind}");
        let mut again = (*cluster.objects.get(&resource, namespace, name).await.unwrap().unwrap()).clone();
        cluster.objects.delete(&resource, namespace, name, "").await.unwrap();
        assert!(cluster.known(&token).await.is_err(), "{kind} is gone");
        again.set_uid("another");
        cluster.objects.create(&resource, again).await.unwrap();
        let why = cluster.known(&token).await.unwrap_err();
        assert!(why.contains("UID (another) does not match"), "{kind} is another: {why}");
    }
}

#[tokio::test]
async fn forged_foreign_and_malformed_tokens_are_refused() {
    let cluster = cluster().await;
    let good = json!({
        "iss": "https://us", "sub": "system:serviceaccount:a:bot", "aud": ["https://us"],
        "kubernetes.io": {"namespace": "a", "serviceaccount": {"name": "bot", "uid": "uid-bot"}},
    });
    let with = |field: &str, value: serde_json::Value| {
        let mut claims = good.clone();
        claims[field] = value;
        claims
    };
    let signed = |claims: &serde_json::Value| cluster.requests.issuer.keys.current().signing.sign(claims).unwrap();
    assert!(cluster.known(&signed(&good)).await.is_ok());
    assert!(cluster.known(&signed(&with("iss", json!("https://formerly")))).await.is_ok());
    for (token, expected) in [
        (key().sign(&good).unwrap(), "invalid signature, no keys found"),
        (
            signed(&with("aud", json!(["https://them"]))),
            r#"token audiences ["https://them"] is invalid for the target audiences ["https://us"]"#,
        ),
        (signed(&with("iss", json!("https://them"))), ""),
        (signed(&with("kubernetes.io", json!({}))), "serviceaccount \"\" not found"),
        (signed(&json!({"iss": "kubernetes/serviceaccount"})), "sub claim is missing"),
        ("a.b.c".to_owned(), ""),
        (String::new(), ""),
    ] {
        assert_eq!(cluster.known(&token).await, Err(expected.to_owned()), "{token}");
    }
    let token = signed(&good);
    let (head, _) = token.rsplit_once('.').unwrap();
    assert!(cluster.known(&format!("{head}.{}", "A".repeat(86))).await.is_err());
}

#[tokio::test]
async fn bad_requests_are_refused_with_upstreams_words() {
    let cluster = cluster().await;
    for (name, spec, expected) in [
        ("none", "{}", r#"serviceaccounts "none" not found"#),
        (
            "bot",
            "{expirationSeconds: 10}",
            r#"TokenRequest.authentication.k8s.io "" is invalid: spec.expirationSeconds: Invalid value: 10: may not specify a duration less than 10 minutes"#,
        ),
        (
            "bot",
            "{boundObjectRef: {kind: Pod, apiVersion: v1, name: other}}",
            r#"cannot bind token for serviceaccount "bot" to pod running with different serviceaccount name."#,
        ),
        ("bot", "{boundObjectRef: {kind: Pod, apiVersion: v1, name: gone}}", r#"pods "gone" not found"#),
        (
            "bot",
            "{boundObjectRef: {kind: Deployment, apiVersion: apps/v1, name: x}}",
            "cannot bind token to object of type apps/v1, Kind=Deployment",
        ),
        (
            "bot",
            "{boundObjectRef: {kind: Secret, apiVersion: v1, name: key, uid: other}}",
            concat!(
                r#"Operation cannot be fulfilled on Secret "key": the UID in the bound object reference (other) does not match "#,
                "the UID in record. The object might have been deleted and then recreated"
            ),
        ),
    ] {
        assert_eq!(cluster.request(name, spec).await.unwrap_err().message, expected, "{name} {spec}");
    }
}

#[tokio::test]
async fn a_token_in_a_secret_is_known_as_long_as_it_lies_there() {
    let cluster = cluster().await;
    let token = cluster.requests.issuer.keys.current().signing.sign(&json!({
        "iss": "kubernetes/serviceaccount", "sub": "system:serviceaccount:a:bot",
        "kubernetes.io/serviceaccount/namespace": "a",
        "kubernetes.io/serviceaccount/secret.name": "old",
        "kubernetes.io/serviceaccount/service-account.name": "bot",
        "kubernetes.io/serviceaccount/service-account.uid": "uid-bot",
    }));
    let token = token.unwrap();
    assert_eq!(cluster.known(&token).await.unwrap_err(), "Token has been invalidated");
    let mut secret = object("{apiVersion: v1, kind: Secret, metadata: {name: old, namespace: a}}");
    let data: Map = [("token", STANDARD.encode(&token))].into_iter().collect();
    secret.fields.insert("data", data);
    cluster.objects.create(&SECRETS, secret).await.unwrap();
    let known = cluster.accounts.know(&token, &[]).await.unwrap().unwrap();
    assert_eq!((known.authenticated.user.name.as_str(), known.warnings.len()), ("system:serviceaccount:a:bot", 1));

    let secrets = GroupResource::of("", "secrets");
    let mut secret = (*cluster.objects.get(&secrets, "a", "old").await.unwrap().unwrap()).clone();
    assert!(secret.labels().any(|label| label == ("kubernetes.io/legacy-token-last-used", "2023-11-14")));
    let other: Map = [("token", STANDARD.encode("another"))].into_iter().collect();
    secret.fields.insert("data", other);
    cluster.objects.update(&secrets, "", secret).await.unwrap();
    assert_eq!(cluster.known(&token).await.unwrap_err(), "Token does not match server's copy");
}
