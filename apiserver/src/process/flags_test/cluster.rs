//! Flags of admission, Services, served API versions and aggregation.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use fairlead_etcd_client::kv;
use serde_json::{Value, json};

use super::harness::{Apiserver, Checks, SETTLE};
use crate::remote::mock::{self, Call, Mock, eventually};

const PODS: &str = "/api/v1/namespaces/default/pods";
const SERVICES: &str = "/api/v1/namespaces/default/services";

fn pod(is_privileged: bool) -> String {
    let container = format!("{{name: c, image: 'i:1', securityContext: {{privileged: {is_privileged}}}}}");
    format!("{{apiVersion: v1, kind: Pod, metadata: {{name: a}}, spec: {{containers: [{container}]}}}}")
}

pub(super) async fn admission_flags(checks: &Checks) {
    checks.write("admission", "podNodeSelectorPluginConfig:\n  clusterDefaultNodeSelector: zone=a\n  other:\n");
    let server = checks
        .start(
            "--enable-admission-plugins=AlwaysPullImages,PodNodeSelector --disable-admission-plugins=ServiceAccount \
             --admission-control-config-file=$/admission --allow-privileged=false \
             --default-not-ready-toleration-seconds=11 --default-unreachable-toleration-seconds=12",
        )
        .await;
    let rejected = server.post(PODS, &pod(true)).await.json();
    let message =
        r#"Pod "a" is invalid: spec.containers[0].securityContext.privileged: Forbidden: disallowed by cluster policy"#;
    checks.equal("allow-privileged", (&rejected["code"], &rejected["message"]), (&json!(422), &json!(message)));

    let mut created = server.create(PODS, &pod(false)).await;
    let spec = &created["spec"];
    checks.equal("enable-admission-plugins", &spec["containers"][0]["imagePullPolicy"], "Always");
    checks.equal("disable-admission-plugins", &spec["serviceAccountName"], &Value::Null);
    checks.equal("admission-control-config-file", &spec["nodeSelector"]["zone"], "a");
    checks.equal("default-not-ready-toleration-seconds", &spec["tolerations"][0]["tolerationSeconds"], &json!(11));
    checks.equal("default-unreachable-toleration-seconds", &spec["tolerations"][1]["tolerationSeconds"], &json!(12));

    created["spec"]["ephemeralContainers"] =
        json!([{"name": "e", "image": "i", "securityContext": {"privileged": true}}]);
    let debugged = server.call("admin", &format!("PUT {PODS}/a/ephemeralcontainers"), &created.to_string()).await;
    let is_rejected =
        debugged.code == 422 && debugged.text.contains("spec.ephemeralContainers[0].securityContext.privileged");
    checks.that("allow-privileged", is_rejected, debugged);
    admission_webhook_reuses_its_connection(checks, &server).await;
    server.call("admin", &format!("DELETE {PODS}/a"), "").await;
    drop(server);

    // With the usual plugins, a pod needs a ServiceAccount.
    for (flag, code) in [("--allow-privileged=false", 422), ("", 201)] {
        let server = checks.start(&format!("--admission-control=AlwaysAdmit {flag}")).await;
        checks.equal("admission-control allow-privileged", server.post(PODS, &pod(true)).await.code, code);
    }
}

async fn admission_webhook_reuses_its_connection(checks: &Checks, server: &Apiserver) {
    let webhook = Mock::https(&checks.ca, async |call: Call| {
        let mut review: Value = serde_json::from_str(&call.body).unwrap();
        review["response"] = json!({"uid": review["request"]["uid"], "allowed": true});
        mock::json(review)
    })
    .await;
    let configuration = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration", "metadata": {"name": "w"},
        "webhooks": [{
            "name": "w.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"url": webhook.url, "caBundle": STANDARD.encode(checks.ca.pem())},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["secrets"]}],
        }],
    });
    server
        .create("/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations", &configuration.to_string())
        .await;
    let is_called_often = eventually(async || {
        let secret = "{apiVersion: v1, kind: Secret, metadata: {generateName: a}}";
        server.create("/api/v1/namespaces/default/secrets", secret).await;
        webhook.calls().len() >= 5
    });
    assert!(is_called_often.await);
    assert_eq!(webhook.accepted(), 1);
}

pub(super) async fn service_flags(checks: &Checks) {
    const SHARED: &str = "--service-cluster-ip-range=10.9.0.0/24 --service-node-port-range=2000-2001 \
        --kubernetes-service-node-port=2000";
    // The advertised addresses are only written into objects.
    let server = checks.start(&format!("{SHARED} --advertise-address=192.0.2.1 --runtime-config=batch/v1=false")).await;
    let own = server.get("admin", &format!("{SERVICES}/kubernetes")).await.json();
    checks.equal("service-cluster-ip-range", &own["spec"]["clusterIP"], "10.9.0.1");
    checks.equal("kubernetes-service-node-port", &own["spec"]["ports"][0]["nodePort"], &json!(2000));
    let service = "{apiVersion: v1, kind: Service, metadata: {name: a}, spec: {type: NodePort, ports: [{port: 80}]}}";
    let created = server.create(SERVICES, service).await;
    checks.equal("service-node-port-range", &created["spec"]["ports"][0]["nodePort"], &json!(2001));
    checks.equal("runtime-config", server.get("admin", "/apis/batch/v1/jobs").await.code, 404);

    let endpoints = async || {
        server.get("admin", "/api/v1/namespaces/default/endpoints/kubernetes").await.json()["subsets"][0]["addresses"]
            .clone()
    };
    let expected = json!([{"ip": "192.0.2.1"}]);
    checks.equal("advertise-address", eventually(async || endpoints().await == expected).await, true);
    let _unlisted =
        checks.start(&format!("{SHARED} --advertise-address=192.0.2.2 --endpoint-reconciler-type=none")).await;
    tokio::time::sleep(SETTLE).await;
    checks.equal("endpoint-reconciler-type", endpoints().await, expected);
}

pub(super) async fn aggregation_flags(checks: &Checks) {
    const VERSION: &str = "/apis/example.com/v1";
    let backend = Mock::https(&checks.ca, async |call: Call| match call.path.ends_with("/moved") {
        true => http::Response::builder().status(302).header("location", "/elsewhere").body(Bytes::new()).ok(),
        false => mock::json("{}"),
    })
    .await;
    let identity = checks.ca.issue("front-proxy", &[]);
    checks.write_leaf("proxy", &identity);
    // Written past validation, which rejects endpoints on loopback.
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": "mock", "namespace": "default", "labels": {"kubernetes.io/service-name": "mock"}},
        "endpoints": [{"addresses": ["127.0.0.1"]}], "ports": [{"name": "https", "port": backend.port}],
    });
    checks.store.put(kv::put("/registry/endpointslices/default/mock", slice.to_string())).await.unwrap();
    let server = checks
        .start(
            "--proxy-client-cert-file=$/proxy.crt --proxy-client-key-file=$/proxy.key --enable-aggregator-routing \
             --aggregator-reject-forwarding-redirect=false",
        )
        .await;
    // A headless Service can be reached only through its endpoints.
    let service = "{apiVersion: v1, kind: Service, metadata: {name: mock}, spec: {clusterIP: None, ports: [{name: https, port: 443}]}}";
    server.create(SERVICES, service).await;
    let api_service = json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": "v1.example.com"},
        "spec": {
            "group": "example.com", "version": "v1", "groupPriorityMinimum": 2000, "versionPriority": 10,
            "service": {"namespace": "default", "name": "mock"}, "caBundle": STANDARD.encode(checks.ca.pem()),
        },
    });
    server.create("/apis/apiregistration.k8s.io/v1/apiservices", &api_service.to_string()).await;
    let is_routed = eventually(async || server.get("admin", &format!("{VERSION}/things")).await.code == 200).await;
    checks.equal("enable-aggregator-routing", is_routed, true);
    let presented = backend.calls().pop().and_then(|call| call.client_certificate);
    checks.equal("proxy-client-cert-file proxy-client-key-file", presented.as_ref(), Some(identity.certificate.der()));
    checks.equal(
        "aggregator-reject-forwarding-redirect",
        server.get("admin", &format!("{VERSION}/moved")).await.code,
        302,
    );
}
