//! Flags of authentication: certificates, front proxies, webhooks, ServiceAccount tokens and OpenID Connect.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use super::harness::{Apiserver, Checks};
use crate::authn::jwt::testing::{key, pem};
use crate::authn::service_account::{Discovery, KeySet, Keys, PrivateKey};
use crate::remote::Remote;
use crate::remote::mock::{self, Ca, Call, Mock, eventually};

/// The user that the apiserver sees; null if it rejects the request.
async fn user(server: &Apiserver, client: &Remote, headers: &[(&str, &str)]) -> Value {
    let review = "{apiVersion: authentication.k8s.io/v1, kind: SelfSubjectReview}";
    let response = server.send(client, "POST /apis/authentication.k8s.io/v1/selfsubjectreviews", headers, review).await;
    assert!(matches!(response.code, 201 | 401), "{response:?}");
    response.json()["status"]["userInfo"].clone()
}

async fn user_of(server: &Apiserver, token: &str) -> Value {
    user(server, &server.client, &[("authorization", &format!("Bearer {token}"))]).await
}

/// Repeats a request until the webhook has had two calls about `subject`. Returns the time between them.
pub(super) async fn time_between_calls(webhook: &Mock, subject: &str, request: impl AsyncFn()) -> Option<Duration> {
    let times =
        || webhook.calls().iter().filter(|call| call.body.contains(subject)).map(|call| call.at).collect::<Vec<_>>();
    let is_called_again = eventually(async || {
        request().await;
        times().len() >= 2
    });
    is_called_again.await.then(|| times()[1] - times()[0])
}

pub(super) async fn credential_flags(checks: &Checks) {
    let webhook = Mock::https(&checks.ca, async |call: Call| {
        let mut review: Value = serde_json::from_str(&call.body).unwrap();
        review["status"] = json!({"authenticated": review["spec"]["token"] == "good", "user": {"username": "hooked"}});
        mock::json(review)
    })
    .await;
    checks.write_kubeconfig("webhook", &webhook);
    let proxies = Ca::new();
    checks.write("proxies.crt", proxies.pem());
    let server = checks
        .start(
            "--anonymous-auth=false --client-ca-file=$/ca.crt --enable-bootstrap-token-auth \
             --requestheader-client-ca-file=$/proxies.crt --requestheader-allowed-names=front \
             --requestheader-username-headers=X-Name --requestheader-uid-headers=X-Id --requestheader-group-headers=X-Team \
             --requestheader-extra-headers-prefix=X-More- --authentication-token-webhook-config-file=$/webhook \
             --authentication-token-webhook-version=v1 --authentication-token-webhook-cache-ttl=2s",
        )
        .await;
    checks.equal("anonymous-auth", server.send(&server.client, "GET /version", &[], "").await.code, 401);
    checks.equal("token-auth-file", &user_of(&server, "joe").await["uid"], "2");
    let ann = checks.client_with(&checks.ca.issue("ann", &[]));
    checks.equal("client-ca-file", &user(&server, &ann, &[]).await["username"], "ann");

    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: bootstrap-token-abcdef}, type: bootstrap.kubernetes.io/token, \
        stringData: {token-id: abcdef, token-secret: '0123456789abcdef', usage-bootstrap-authentication: 'true'}}";
    server.create("/api/v1/namespaces/kube-system/secrets", secret).await;
    let joins = async || user_of(&server, "abcdef.0123456789abcdef").await["username"] == "system:bootstrap:abcdef";
    checks.equal("enable-bootstrap-token-auth", eventually(joins).await, true);

    let headers = [("x-name", "bob"), ("x-id", "7"), ("x-team", "a"), ("x-more-key", "b"), ("x-remote-group", "c")];
    let through = async |ca: &Ca, name| user(&server, &checks.client_with(&ca.issue(name, &[])), &headers).await;
    let bob = through(&proxies, "front").await;
    checks.equal("requestheader-client-ca-file requestheader-username-headers", &bob["username"], "bob");
    checks.equal("requestheader-client-ca-file", &through(&checks.ca, "front").await["username"], "front");
    checks.equal("requestheader-allowed-names", through(&proxies, "other").await, Value::Null);
    checks.equal("requestheader-uid-headers", &bob["uid"], "7");
    checks.equal("requestheader-group-headers", &bob["groups"], &json!(["a", "system:authenticated"]));
    checks.equal("requestheader-extra-headers-prefix", &bob["extra"]["key"][0], "b");

    checks.equal("authentication-token-webhook-config-file", &user_of(&server, "good").await["username"], "hooked");
    let review: Value = serde_json::from_str(&webhook.calls()[0].body).unwrap();
    checks.equal("authentication-token-webhook-version", &review["apiVersion"], "authentication.k8s.io/v1");
    let gap =
        time_between_calls(&webhook, "stolen", async || assert!(user_of(&server, "stolen").await.is_null())).await;
    checks.that("authentication-token-webhook-cache-ttl", gap >= Some(Duration::from_secs(2)), gap);
    assert_eq!(webhook.accepted(), 1, "the webhook's connection is reused");
}

/// The header (0) or the claims (1) of a JWT.
fn segment(token: &str, index: usize) -> Value {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(index).unwrap()).unwrap()).unwrap()
}

pub(super) async fn service_account_flags(checks: &Checks) {
    const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
    let (signing, older) = (pem(384), pem(256));
    checks.write("signing.key", &signing);
    checks.write("older.key", &older);
    let server = checks
        .start(
            "--api-audiences=api --service-account-issuer=https://issuer.example \
             --service-account-signing-key-file=$/signing.key --service-account-key-file=$/signing.key \
             --service-account-key-file=$/older.key --service-account-jwks-uri=https://keys.example/jwks \
             --service-account-lookup=false --service-account-max-token-expiration=2h \
             --service-account-extend-token-expiration=false",
        )
        .await;
    server.create(ACCOUNTS, "{apiVersion: v1, kind: ServiceAccount, metadata: {name: default}}").await;
    let pod = "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: c, image: i}]}}";
    server.create("/api/v1/namespaces/default/pods", pod).await;
    let issue = async |spec: &str| {
        let request = format!("{{apiVersion: authentication.k8s.io/v1, kind: TokenRequest, spec: {{{spec}}}}}");
        server.create(&format!("{ACCOUNTS}/default/token"), &request).await["status"]["token"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let lifetime =
        |token: &str| segment(token, 1)["exp"].as_i64().unwrap() - segment(token, 1)["iat"].as_i64().unwrap();

    let token = issue("expirationSeconds: 86400").await;
    checks.equal("service-account-issuer", &segment(&token, 1)["iss"], "https://issuer.example");
    checks.equal("service-account-signing-key-file", &segment(&token, 0)["alg"], "ES384");
    checks.equal("service-account-max-token-expiration", lifetime(&token), 7_200);
    for (audience, is_accepted) in [("api", true), ("https://issuer.example", false)] {
        let token = issue(&format!("audiences: ['{audience}']")).await;
        checks.equal("api-audiences", !user_of(&server, &token).await.is_null(), is_accepted);
    }
    let injected = issue("expirationSeconds: 3607, boundObjectRef: {apiVersion: v1, kind: Pod, name: a}").await;
    checks.equal("service-account-extend-token-expiration", lifetime(&injected), 3_607);
    let discovery = server.get("admin", "/.well-known/openid-configuration").await.json();
    checks.equal("service-account-jwks-uri", &discovery["jwks_uri"], "https://keys.example/jwks");

    let older = PrivateKey::read(older.as_bytes()).unwrap();
    for (key, is_accepted) in [(&older, true), (&key(), false)] {
        let resigned = key.sign(&segment(&token, 1)).unwrap();
        checks.equal("service-account-key-file", !user_of(&server, &resigned).await.is_null(), is_accepted);
    }
    let without_secret = json!({
        "iss": "kubernetes/serviceaccount", "sub": "system:serviceaccount:default:gone",
        "kubernetes.io/serviceaccount/namespace": "default", "kubernetes.io/serviceaccount/secret.name": "gone",
        "kubernetes.io/serviceaccount/service-account.name": "gone", "kubernetes.io/serviceaccount/service-account.uid": "1",
    });
    let seen = user_of(&server, &older.sign(&without_secret).unwrap()).await;
    checks.equal("service-account-lookup", &seen["username"], "system:serviceaccount:default:gone");
    assert!(user_of(&server, &key().sign(&without_secret).unwrap()).await.is_null(), "the signature still counts");
}

pub(super) async fn oidc_flags(checks: &Checks) {
    let key = key();
    let keys = Keys::new(KeySet { signing: key.clone(), trusted: vec![key.public.clone()] });
    let issuer = Mock::https(&checks.ca, move |call: Call| {
        let host = call.headers["host"].to_str().unwrap();
        let documents = Discovery::new(&format!("https://{host}"), "", host, keys.clone()).unwrap();
        std::future::ready(mock::json(if call.path.ends_with("jwks") {
            documents.keys()
        } else {
            documents.configuration()
        }))
    })
    .await;
    let server = checks
        .start(&format!(
            "--oidc-issuer-url={} --oidc-client-id=cluster --oidc-ca-file=$/ca.crt --oidc-username-claim=login \
             --oidc-username-prefix=u: --oidc-groups-claim=teams --oidc-groups-prefix=g: --oidc-signing-algs=ES256 \
             --oidc-required-claim=org=us",
            issuer.url
        ))
        .await;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let with = async |claim: &str, value: Value| {
        let mut claims = json!({"iss": issuer.url, "aud": "cluster", "exp": now + 3_600, "login": "ann", "teams": ["a"], "org": "us"});
        claims[claim] = value;
        user_of(&server, &key.sign(&claims).unwrap()).await
    };
    let ann = with("sub", json!("1")).await;
    // By default, neither the issuer's certificate nor an ES256 signature is accepted.
    checks.equal("oidc-ca-file oidc-signing-algs oidc-username-claim oidc-username-prefix", &ann["username"], "u:ann");
    checks.equal("oidc-groups-claim oidc-groups-prefix", &ann["groups"][0], "g:a");
    for (flag, claim) in [("oidc-issuer-url", "iss"), ("oidc-client-id", "aud"), ("oidc-required-claim", "org")] {
        checks.equal(flag, with(claim, json!("https://other.example")).await, Value::Null);
    }
    assert!(with("nbf", json!(now + 200)).await.is_null(), "the token is not valid yet");
}
