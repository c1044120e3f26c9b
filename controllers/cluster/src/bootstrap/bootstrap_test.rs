//! The bootstrap signer and the token cleaner against the API server in memory.

use fairlead_harness::{Cluster, crash_after_every_write};
use fairlead_typed::Bytes;
use fairlead_typed::core_v1::{ConfigMap, Secret};

use super::signer::signature;
use crate::support::start;

fn token(cluster: &Cluster, id: &str, signs: &str, expiration: &str) {
    let fields = [
        ("token-id", id),
        ("token-secret", "0123456789abcdef"),
        ("usage-bootstrap-signing", signs),
        ("expiration", expiration),
    ];
    let secret =
        Secret::named("kube-system", &format!("bootstrap-token-{id}")).with_type("bootstrap.kubernetes.io/token");
    cluster.create(secret.with_data(fields.map(|(key, value)| (key, Bytes(value.into())))));
}

#[test]
fn the_signature_is_the_one_that_upstream_writes() {
    // Written by kube-controller-manager 1.34.3 for this content and token.
    assert_eq!(
        signature("config", "abcdef", "0123456789abcdef"),
        "eyJhbGciOiJIUzI1NiIsImtpZCI6ImFiY2RlZiJ9..bTeHbksnlLJBm7Vi0Ei2oppeiyS8yaqjp8xiz72--Bs"
    );
}

#[tokio::test(start_paused = true)]
async fn valid_tokens_sign_until_they_expire_through_crashes() {
    let outcome = crash_after_every_write(async |cluster| {
        let data = [("kubeconfig", "config"), ("jws-kubeconfig-stale0", "x")];
        cluster.create(ConfigMap::named("kube-public", "cluster-info").with_data(data));
        token(cluster, "always", "true", "");
        token(cluster, "minute", "true", "2030-01-01T01:01:00+01:00");
        token(cluster, "nosign", "false", "");
        token(cluster, "broken", "true", "tomorrow");
        let other = Secret::named("kube-system", "other");
        cluster.create(other.with_data([("expiration", Bytes("2020-01-01T00:00:00Z".into()))]));
        let _running = start(cluster, &["bootstrap-signer", "token-cleaner"], &[]);
        let mut seen = Vec::new();
        for _ in 0..2 {
            cluster.advance(40).await;
            let info = cluster.get::<ConfigMap>("kube-public/cluster-info");
            assert_eq!(
                info.data().get("jws-kubeconfig-always").unwrap(),
                signature("config", "always", "0123456789abcdef")
            );
            let ids: Vec<_> = info.data().iter().filter_map(|(key, _)| key.strip_prefix("jws-kubeconfig-")).collect();
            seen.push(format!("{} of {}", ids.join(","), cluster.list::<Secret>().len()));
        }
        seen
    })
    .await;
    assert_eq!(outcome, ["always,minute of 4", "always of 3"]);
}
