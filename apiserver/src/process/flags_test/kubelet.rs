//! The `--kubelet-*` flags, with a mock in the place of a kubelet.

use std::time::{Duration, Instant};

use serde_json::json;

use super::harness::Checks;
use crate::remote::mock::{self, Mock, eventually};

const PODS: &str = "/api/v1/namespaces/default/pods";

pub(super) async fn kubelet_flags(checks: &Checks) {
    let usage = json!({"node": {"cpu": {"usageNanoCores": 5}, "memory": {"workingSetBytes": 2048}}});
    let kubelet = Mock::https(&checks.ca, move |_| std::future::ready(mock::json(&usage))).await;
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let client = checks.ca.issue("kubelet-client", &[]);
    checks.write_leaf("client", &client);
    let flags = format!(
        "--kubelet-certificate-authority=$/ca.crt --kubelet-client-certificate=$/client.crt --kubelet-client-key=$/client.key \
         --kubelet-preferred-address-types=ExternalIP --kubelet-port={} --kubelet-timeout=2s \
         --disable-admission-plugins=ServiceAccount",
        kubelet.port
    );
    let server = checks.start(&flags).await;
    let silent_port = silent.local_addr().unwrap().port();
    // The mock's certificate is not valid for `localhost`.
    for (name, host, port) in
        [("good", "127.0.0.1", 0), ("untrusted", "localhost", 0), ("silent", "127.0.0.1", silent_port)]
    {
        let addresses =
            json!([{"type": "InternalIP", "address": "127.0.0.2"}, {"type": "ExternalIP", "address": host}]);
        let status = json!({"addresses": addresses, "daemonEndpoints": {"kubeletEndpoint": {"Port": port}}});
        server.create("/api/v1/nodes", &json!({"metadata": {"name": name}, "status": status}).to_string()).await;
        let spec = json!({"nodeName": name, "containers": [{"name": "main", "image": "web"}]});
        server.create(PODS, &json!({"metadata": {"name": name}, "spec": spec}).to_string()).await;
    }

    let log = server.get("admin", &format!("{PODS}/good/log")).await;
    checks.that("kubelet-port kubelet-preferred-address-types", log.code == 200, &log);
    let call = kubelet.calls().remove(0);
    assert_eq!((call.path.as_str(), call.headers.get("authorization")), ("/containerLogs/default/good/main", None));
    let presented = call.client_certificate.as_ref();
    checks.equal("kubelet-client-certificate kubelet-client-key", presented, Some(client.certificate.der()));

    let rejected = server.get("admin", &format!("{PODS}/untrusted/log")).await;
    checks.that(
        "kubelet-certificate-authority",
        rejected.text.contains("tls: ") && kubelet.calls().len() == 1,
        &rejected,
    );
    assert_eq!(server.get("admin", &format!("{PODS}/untrusted/log?insecureSkipTLSVerifyBackend=true")).await.code, 200);

    let start = Instant::now();
    let late = server.get("admin", &format!("{PODS}/silent/log")).await;
    checks.that(
        "kubelet-timeout",
        late.text.contains("i/o timeout") && start.elapsed() < Duration::from_secs(5),
        &late,
    );

    // The nodes that fail are left out.
    let has_usage = async || {
        let items = &server.get("admin", "/apis/metrics.k8s.io/v1beta1/nodes").await.json()["items"];
        items[0]["usage"] == json!({"cpu": "5n", "memory": "2Ki"}) && items[1].is_null()
    };
    assert!(eventually(has_usage).await);
    assert_eq!(server.get("joe", "/apis/metrics.k8s.io/v1beta1/nodes").await.code, 403);
    assert_eq!(server.get("admin", &format!("{PODS}/good/log?tailLines=-1")).await.code, 422);
}
