//! Flags of authorization, of the structured configuration files, and of the limits on requests in flight.

use std::time::Duration;

use serde_json::{Value, json};

use super::authentication::time_between_calls;
use super::harness::Checks;
use crate::remote::mock::{self, Call, Mock, eventually};

pub(super) async fn configuration_file_flags(checks: &Checks) {
    const HEAD: &str = "apiVersion: apiserver.config.k8s.io/v1\nkind";
    let anonymous = "jwt:\nanonymous: {enabled: true, conditions: [{path: /livez/ping}]}";
    checks.write("authentication", format!("{HEAD}: AuthenticationConfiguration\n{anonymous}"));
    let authorizers = "authorizers: [{type: AlwaysAllow, name: all}]";
    checks.write("authorization", format!("{HEAD}: AuthorizationConfiguration\n{authorizers}"));
    let server = checks.spawn("--authentication-config=$/authentication --authorization-config=$/authorization");
    for (request, code) in [("GET /livez/ping", 200), ("GET /version", 401)] {
        checks.equal("authentication-config", server.send(&server.client, request, &[], "").await.code, code);
    }
    checks.equal("authorization-config", server.get("joe", "/metrics").await.code, 200);
}

pub(super) async fn webhook_and_limit_flags(checks: &Checks) {
    // Allows `/metrics` alone, and never responds about `/stall`.
    let webhook = Mock::https(&checks.ca, async |call: Call| {
        if call.body.contains("/stall") {
            std::future::pending::<()>().await;
        }
        let mut review: Value = serde_json::from_str(&call.body).unwrap();
        review["status"] = json!({"allowed": call.body.contains("/metrics")});
        mock::json(review)
    })
    .await;
    checks.write_kubeconfig("webhook", &webhook);
    let server = checks.spawn(
        "--authorization-mode=Webhook --authorization-webhook-config-file=$/webhook --authorization-webhook-version=v1 \
         --authorization-webhook-cache-authorized-ttl=3s --authorization-webhook-cache-unauthorized-ttl=1s \
         --enable-priority-and-fairness=false --max-requests-inflight=1 --max-mutating-requests-inflight=1",
    );
    for (flag, path, code, seconds) in [
        ("authorization-webhook-cache-authorized-ttl", "/metrics", 200, 3),
        ("authorization-webhook-cache-unauthorized-ttl", "/version", 403, 1),
    ] {
        let request = async || {
            checks.equal(
                "authorization-mode authorization-webhook-config-file",
                server.get("joe", path).await.code,
                code,
            );
        };
        let gap = time_between_calls(&webhook, path, request).await;
        checks.that(flag, gap >= Some(Duration::from_secs(seconds)), gap);
    }
    let review: Value = serde_json::from_str(&webhook.calls()[0].body).unwrap();
    checks.equal("authorization-webhook-version", &review["apiVersion"], "authorization.k8s.io/v1");
    assert_eq!(webhook.accepted(), 1, "the webhook's connection is reused");
    let response = server.get("joe", "/version").await;
    checks.equal("enable-priority-and-fairness", response.header("x-kubernetes-pf-flowschema-uid"), "");

    for (flag, method, other) in
        [("max-requests-inflight", "GET", "POST"), ("max-mutating-requests-inflight", "POST", "GET")]
    {
        let path = format!("/stall/{method}");
        let second = async {
            assert!(eventually(async || webhook.calls().iter().any(|call| call.body.contains(&path))).await);
            let code = async |method: &str| server.call("joe", &format!("{method} /version"), "").await.code;
            // The other kind has its own limit, which the previous round may still hold.
            (code(method).await, eventually(async || code(other).await == 403).await)
        };
        let first = format!("{method} {path}");
        tokio::select! {
            response = server.call("joe", &first, "") => panic!("{response:?}"),
            codes = second => checks.equal(flag, codes, (429, true)),
        }
    }
}
