//! Holds every flag that `--help` presents as working to an effect on a running apiserver. Needs `etcd`.
//!
//! [`SCENARIOS`] assigns each flag to a scenario. A scenario starts apiservers with values other than the defaults and reports
//! what it saw through [`Checks`]. It fails if a flag's effect is missing, or if it did not check each of its flags.

mod audit;
mod authentication;
mod authorization;
mod cluster;
#[expect(dead_code, reason = "shared with the integration tests, which use all of it")]
#[path = "../../../tests/etcd/mod.rs"]
mod etcd;
mod harness;
mod journal;
mod kubelet;
mod overrides;
mod serving;
mod storage;

use std::collections::BTreeSet;

use crate::config::{Config, Request, working_flags};
use harness::Checks;

macro_rules! scenarios {
    ($($module:ident::$name:ident: $flags:literal,)*) => {
        /// The flags of each scenario, separated by white space.
        const SCENARIOS: &[&str] = &[$($flags),*];
        $(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() {
                let checks = Checks::new().await;
                $module::$name(&checks).await;
                checks.finish($flags);
            }
        )*
    };
}

scenarios! {
    serving::listener_flags: "bind-address secure-port permit-port-sharing tls-cert-file tls-private-key-file tls-sni-cert-key
        tls-cipher-suites tls-curve-preferences http2-max-streams-per-connection cors-allowed-origins
        strict-transport-security-directives goaway-chance shutdown-delay-duration tls-min-version disable-http2-serving
        request-timeout cert-dir",
    storage::etcd_connection_flags: "etcd-cafile etcd-certfile etcd-keyfile livez-grace-period etcd-healthcheck-timeout
        etcd-readycheck-timeout",
    storage::etcd_majority_flag: "etcd-require-majority",
    storage::watch_cache_flags: "watch-cache watch-cache-sizes",
    storage::etcd_login_flags: "etcd-username etcd-password-file",
    storage::storage_flags: "etcd-servers etcd-prefix etcd-compaction-interval event-ttl encryption-provider-config
        encryption-provider-config-automatic-reload min-request-timeout",
    authentication::credential_flags: "anonymous-auth client-ca-file token-auth-file enable-bootstrap-token-auth
        requestheader-client-ca-file requestheader-allowed-names requestheader-username-headers requestheader-uid-headers
        requestheader-group-headers requestheader-extra-headers-prefix authentication-token-webhook-config-file
        authentication-token-webhook-version authentication-token-webhook-cache-ttl",
    authentication::service_account_flags: "api-audiences service-account-issuer service-account-key-file
        service-account-signing-key-file service-account-jwks-uri service-account-lookup
        service-account-max-token-expiration service-account-extend-token-expiration",
    authentication::oidc_flags: "oidc-issuer-url oidc-client-id oidc-ca-file oidc-username-claim oidc-username-prefix
        oidc-groups-claim oidc-groups-prefix oidc-signing-algs oidc-required-claim",
    authorization::configuration_file_flags: "authentication-config authorization-config",
    authorization::webhook_and_limit_flags: "authorization-mode authorization-webhook-config-file
        authorization-webhook-version authorization-webhook-cache-authorized-ttl
        authorization-webhook-cache-unauthorized-ttl enable-priority-and-fairness max-requests-inflight
        max-mutating-requests-inflight",
    cluster::admission_flags: "enable-admission-plugins disable-admission-plugins admission-control
        admission-control-config-file allow-privileged default-not-ready-toleration-seconds
        default-unreachable-toleration-seconds",
    cluster::service_flags: "advertise-address service-cluster-ip-range service-node-port-range
        kubernetes-service-node-port endpoint-reconciler-type runtime-config",
    cluster::aggregation_flags: "proxy-client-cert-file proxy-client-key-file enable-aggregator-routing
        aggregator-reject-forwarding-redirect",
    journal::journal_flags: "journal-dir journal-max-size journal-max-age peer-advertise-ip peer-advertise-port",
    journal::tracing_flags: "tracing-config-file",
    kubelet::kubelet_flags: "kubelet-certificate-authority kubelet-client-certificate kubelet-client-key
        kubelet-preferred-address-types kubelet-port kubelet-timeout",
    audit::audit_file_flags: "audit-policy-file audit-log-path audit-log-maxsize audit-log-maxbackup audit-log-maxage
        audit-log-compress audit-log-mode",
    audit::audit_webhook_flags: "audit-webhook-config-file audit-webhook-initial-backoff audit-webhook-batch-max-wait
        audit-webhook-batch-throttle-enable",
    audit::audit_batch_flags: "audit-log-batch-max-size audit-log-batch-max-wait audit-log-batch-throttle-qps
        audit-webhook-batch-max-size audit-webhook-batch-throttle-qps",
    audit::audit_overflow_flags: "audit-log-batch-throttle-enable audit-log-batch-throttle-burst audit-log-batch-buffer-size
        audit-webhook-batch-throttle-burst audit-webhook-batch-buffer-size",
}

/// Flags with one supported value, and a value of upstream's that must be rejected.
const SINGLE_VALUE: [(&str, &str); 4] = [
    ("audit-log-format", "legacy"),
    ("audit-log-version", "audit.k8s.io/v1beta1"),
    ("audit-webhook-version", "audit.k8s.io/v1beta1"),
    ("audit-webhook-mode", "blocking"),
];

/// Flags that the binary applies, outside this crate. Only their way into the parsed request is checked here.
const OF_THE_BINARY: [&str; 3] = ["v", "logging-format", "version"];

fn parse(flag: &str) -> Result<Request, crate::config::Invalid> {
    Config::parse(["--etcd-servers=x", flag].map(Into::into))
}

#[test]
fn every_working_flag_has_a_check() {
    let scenarios = SCENARIOS.iter().flat_map(|flags| flags.split_whitespace());
    let checked: BTreeSet<&str> = scenarios.chain(SINGLE_VALUE.map(|(flag, _)| flag)).chain(OF_THE_BINARY).collect();
    let working: BTreeSet<&str> = working_flags().collect();
    let unmatched: Vec<_> = checked.symmetric_difference(&working).collect();
    assert!(unmatched.is_empty(), "marked as working without a check, or the reverse: {unmatched:?}");
}

#[test]
fn single_value_flags_reject_other_values() {
    for (flag, value) in SINGLE_VALUE {
        assert!(parse(&format!("--{flag}={value}")).unwrap_err().to_string().contains(flag));
    }
}

#[test]
fn flags_of_the_binary_reach_it() {
    assert!(matches!(parse("-v=4"), Ok(Request::Serve(config)) if config.verbosity == 4));
    assert!(matches!(parse("--logging-format=json"), Ok(Request::Serve(config)) if config.logs_json));
    assert!(matches!(parse("--version"), Ok(Request::Show(text)) if text.starts_with("Kubernetes v")));
}
